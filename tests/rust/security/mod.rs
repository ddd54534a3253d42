//! Tests TLS between real nodes and clients: admission, roles, error messages, joining with tokens, and renewal of
//! certificates.

mod acceptor;
mod admission;
mod calls;
mod entrances;
mod joining;
mod renewal;
mod workers;

use crate::cluster::{PATIENCE, options};
use hustings_node::tls::Role;
use hustings_node::tls::authority::{Authority, Subject};
use hustings_node::{Entry, Node, NodeOptions};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// A temporary folder that is deleted on drop.
pub struct Place(PathBuf);

impl Place {
    pub fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("hustings-tls-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        Place(path)
    }

    pub fn at(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Creates a certificate authority in the folder `ca`.
pub fn authority(place: &Place) -> Authority {
    Authority::create(&place.at("ca")).unwrap()
}

/// Issues a certificate for one hour, in a folder with its name.
pub fn issue(ca: &Authority, place: &Place, role: Role, name: &str) -> PathBuf {
    issue_for(ca, &place.at(name), role, name, Duration::from_hours(1))
}

pub fn issue_for(
    ca: &Authority,
    folder: &Path,
    role: Role,
    name: &str,
    lasts: Duration,
) -> PathBuf {
    let hosts = if role == Role::Peer { vec!["127.0.0.1".to_owned()] } else { Vec::new() };
    let subject = Subject { role, name: name.to_owned(), hosts, lasts, token: None };
    ca.issue(&subject, folder).unwrap();
    folder.to_owned()
}

/// A node with a certificate, in a cluster of its own.
pub async fn alone(folder: &Path, name: &str) -> Arc<Node> {
    let node = Node::bind(secret(folder, name)).await.unwrap();
    node.enter(Entry { founders: vec![node.address().to_owned()], ..Entry::default() }).unwrap();
    node.wait_ready(PATIENCE).await.unwrap();
    node
}

pub fn secret(folder: &Path, name: &str) -> NodeOptions {
    NodeOptions { tls: Some(folder.to_owned()), ..options(name, 0.5) }
}
