//! Opens all listeners of a node before anything else starts, and serves them afterwards.

use crate::dashboard::{self, Scrape, Served};
use crate::net::access::Entrance;
use crate::net::{address, listen};
use crate::options::NodeOptions;
use crate::platform::spawn;
use crate::services::enrolment::{self, EnrolmentServer};
use crate::services::server::{self, Services};
use crate::tls::authority::Authority;
use crate::tls::{Role, Tls};
use hustings_core::error::{Error, Result};
use std::sync::Arc;
use tokio::net::TcpListener;

/// The listeners of a node.
pub(crate) struct Listeners {
    pub tls: Option<Arc<Tls>>,
    listener: TcpListener,
    /// The address for other nodes.
    pub address: String,
    /// The clients' own listener and its address.
    clients: Option<(TcpListener, String)>,
    pub authority: Option<Arc<Authority>>,
    enrolment: Option<EnrolmentServer>,
    http: dashboard::Listeners,
}

impl Listeners {
    pub(crate) async fn open(options: &NodeOptions) -> Result<Listeners> {
        let tls = match &options.tls {
            Some(folder) => Some(Tls::open_for_node(folder, &options.name)?),
            None => None,
        };
        let place = (options.listen.as_str(), options.advertise.as_deref());
        let (listener, address) = open(place, "advertise", &tls).await?;
        let clients = match &options.clients {
            Some(own) => {
                let place = (own.listen.as_str(), own.advertise.as_deref());
                Some(open(place, "advertise_clients", &tls).await?)
            }
            None => None,
        };
        let (authority, enrolment) = enrolment::open(options.enrolment.clone(), &tls).await?;
        let http = dashboard::Listeners::bind(&options.endpoints, tls.is_some()).await?;
        Ok(Listeners { tls, listener, address, clients, authority, enrolment, http })
    }

    /// Puts the bound ports into `options`, so that a restart listens at the same ones.
    pub(crate) fn pin(&self, options: &mut NodeOptions) {
        let pin = |listen: &mut String, bound: Option<String>| {
            bound.into_iter().for_each(|bound| *listen = bound);
        };
        let bound = |listener: &TcpListener| Some(listener.local_addr().ok()?.to_string());
        pin(&mut options.listen, bound(&self.listener));
        if let (Some(own), Some((listener, _))) = (&mut options.clients, &self.clients) {
            pin(&mut own.listen, bound(listener));
        }
        let (Served { metrics, page }, endpoints) = (self.served(), &mut options.endpoints);
        for (endpoint, bound) in [(&mut endpoints.metrics, metrics), (&mut endpoints.page, page)] {
            endpoint.iter_mut().for_each(|endpoint| pin(&mut endpoint.listen, bound.clone()));
        }
    }

    /// True if the certificate allows no seat among the voters.
    pub(crate) fn is_worker(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.current().me.role == Role::Worker)
    }

    /// The addresses of the HTTP servers.
    pub(crate) fn served(&self) -> Served {
        self.http.served()
    }

    /// The address of the clients' own listener; empty if they have none.
    pub(crate) fn client_address(&self) -> String {
        self.clients.as_ref().map(|(_, address)| address.clone()).unwrap_or_default()
    }

    pub(crate) fn serve(self, services: &Services, scrape: Scrape) {
        self.http.serve(scrape);
        let serve = |listener, entrance| {
            let serving = server::serve(services.clone(), listener, self.tls.clone(), entrance);
            spawn(serving);
        };
        match self.clients {
            Some((listener, address)) => {
                serve(self.listener, Entrance::Nodes { clients: address.into() });
                serve(listener, Entrance::Clients { nodes: self.address.into() });
            }
            None => serve(self.listener, Entrance::Common),
        }
        if let Some(enrolment) = self.enrolment {
            spawn(enrolment.serve(services.peer.view.clone()));
        }
    }
}

/// Listens at `listen`. Returns the address to tell others: `advertised` if given. `field` is the option that errors
/// name.
async fn open(
    (listen, advertised): (&str, Option<&str>),
    field: &str,
    tls: &Option<Arc<Tls>>,
) -> Result<(TcpListener, String)> {
    let advertised = advertised.map(address::check_one).transpose()?;
    let bound = listen::bind(listen, tls.is_some(), advertised.is_some(), Some(field));
    let listener = bound.await?;
    let here = listener
        .local_addr()
        .map_err(|e| Error::Bind { address: listen.to_owned(), reason: e.to_string() })?;
    let address = advertised.unwrap_or_else(|| here.to_string());
    Ok((listener, address))
}
