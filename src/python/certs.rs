//! The certificate authority for the command line.

use super::errors::raise;
use super::runtime::process;
use hustings_core::error::{Error, Result};
use hustings_node::net::enrolling;
use hustings_node::tls::authority::{Authority, Subject, hex};
use hustings_node::tls::{Identity, Role, Tls, tokens};
use pyo3::prelude::*;
use std::path::PathBuf;
use std::time::Duration;

fn told<T: Send>(py: Python<'_>, work: impl FnOnce() -> Result<T> + Send) -> PyResult<T> {
    py.detach(work).map_err(raise)
}

/// Creates an authority. Returns the id of its cluster and its fingerprint.
#[pyfunction]
pub(super) fn certs_init(py: Python<'_>, folder: PathBuf) -> PyResult<(String, String)> {
    told(py, || {
        let made = Authority::create(&folder)?;
        Ok((made.cluster.clone(), hex(&made.fingerprint())))
    })
}

/// Issues a certificate into `out` and returns its identity.
#[pyfunction]
pub(super) fn certs_issue(
    py: Python<'_>,
    authority: PathBuf,
    out: PathBuf,
    role: &str,
    name: &str,
    hosts: Vec<String>,
    days: u64,
) -> PyResult<String> {
    told(py, || {
        let known = role.parse::<Role>();
        let role = known.map_err(|_| Error::config("role", format!("{role:?} is none")))?;
        let subject = Subject::new(role, name, &hosts, days)?;
        Ok(Authority::open(&authority)?.issue(&subject, &out)?.uri())
    })
}

/// Creates a join token for a node with this name and these addresses. It admits for `life` seconds.
#[pyfunction]
pub(super) fn certs_token(
    py: Python<'_>,
    authority: PathBuf,
    name: &str,
    hosts: Vec<String>,
    days: u64,
    life: u64,
) -> PyResult<String> {
    told(py, || {
        let (subject, life) =
            (Subject::new(Role::Peer, name, &hosts, days)?, Duration::from_secs(life));
        Ok(tokens::create(&Authority::open(&authority)?, &subject, life)?.reveal())
    })
}

/// Creates a join token for any number of workers. It admits for `life` seconds; a certificate `lasts` so many.
#[pyfunction]
pub(super) fn certs_worker_token(
    py: Python<'_>,
    authority: PathBuf,
    lasts: u64,
    life: u64,
) -> PyResult<String> {
    told(py, || {
        let (lasts, life) = (Duration::from_secs(lasts), Duration::from_secs(life));
        let subject = Subject { lasts, ..Subject::new(Role::Worker, "workers", &[], 1)? };
        Ok(tokens::create(&Authority::open(&authority)?, &subject, life)?.reveal())
    })
}

/// Returns the id of each token of workers, and the end of its admission in seconds since 1970.
#[pyfunction]
pub(super) fn certs_tokens(py: Python<'_>, authority: PathBuf) -> PyResult<Vec<(String, u64)>> {
    told(py, || Ok(tokens::list(&Authority::open(&authority)?)))
}

/// Revokes the token of workers with this id.
#[pyfunction]
pub(super) fn certs_revoke(py: Python<'_>, authority: PathBuf, id: &str) -> PyResult<()> {
    told(py, || tokens::revoke(&Authority::open(&authority)?, id))
}

/// Returns cluster, role, name and expiry of the certificate in `folder`, after the same checks as a node makes.
#[pyfunction]
pub(super) fn certs_read(
    py: Python<'_>,
    folder: PathBuf,
) -> PyResult<(String, String, String, u64)> {
    let material = told(py, || Ok(Tls::open(&folder)?.current()))?;
    let Identity { cluster, role, name, .. } = material.me.clone();
    Ok((cluster, role.into_str().to_owned(), name, material.expires_s))
}

/// Gets a certificate for a token from the node at `address`. Blocks for at most a minute.
#[pyfunction]
pub(super) fn certs_enrol(
    py: Python<'_>,
    address: String,
    token: String,
    out: PathBuf,
    name: String,
) -> PyResult<()> {
    process(py)?.block_on(py, async move { enrolling::enrol(&address, &token, &name, &out).await })
}
