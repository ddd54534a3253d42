//! Opens all listeners of a node before anything else starts, and serves them afterwards.

use crate::dashboard::{self, Scrape, Served};
use crate::net::access::Entrance;
use crate::net::address;
use crate::net::allowed_users::AllowedUsers;
use crate::net::listen::{self, Bound};
use crate::options::NodeOptions;
use crate::platform::spawn;
use crate::services::enrolment::{self, EnrolmentServer};
use crate::services::server::{self, Services};
use crate::tls::authority::Authority;
use crate::tls::files::has_only_authority;
use crate::tls::{Role, Tls};
use hustings_core::error::Result;
use std::sync::Arc;

/// The listeners of a node.
pub(crate) struct Listeners {
    pub tls: Option<Arc<Tls>>,
    /// Who may be at the other end of a connection without TLS.
    pub users: AllowedUsers,
    nodes: Listener,
    /// The clients' own listener.
    clients: Option<Listener>,
    pub authority: Option<Arc<Authority>>,
    enrolment: Option<EnrolmentServer>,
    http: dashboard::Listeners,
}

impl Listeners {
    pub(crate) async fn open(options: &mut NodeOptions) -> Result<Listeners> {
        let tls = match &options.tls {
            Some(folder) => Some(Tls::open_for_node(folder, &options.name)?),
            None => None,
        };
        let users = match tls {
            Some(_) => AllowedUsers::default(),
            None => AllowedUsers::from_environment()?,
        };
        let endpoints = &mut options.endpoints;
        if endpoints.page.is_some() && endpoints.page_tls.is_none() {
            endpoints.page_tls = options.tls.clone().filter(|folder| has_only_authority(folder));
        }
        let place = (options.listen.as_str(), options.advertise.as_deref());
        let nodes = open(place, "advertise", &tls).await?;
        let clients = match &options.clients {
            Some(own) => {
                let place = (own.listen.as_str(), own.advertise.as_deref());
                Some(open(place, "advertise_clients", &tls).await?)
            }
            None => None,
        };
        let (authority, enrolment) = enrolment::open(options.enrolment.clone(), &tls).await?;
        let http = dashboard::Listeners::bind(&options.endpoints, tls.is_some()).await?;
        Ok(Listeners { tls, users, nodes, clients, authority, enrolment, http })
    }

    /// Puts the bound ports into `options`, so that a restart listens at the same ones.
    pub(crate) fn pin(&self, options: &mut NodeOptions) {
        options.listen.clone_from(&self.nodes.bound.address);
        if let (Some(own), Some(clients)) = (&mut options.clients, &self.clients) {
            own.listen.clone_from(&clients.bound.address);
        }
        let (Served { metrics, page }, endpoints) = (self.served(), &mut options.endpoints);
        for (endpoint, bound) in [(&mut endpoints.metrics, metrics), (&mut endpoints.page, page)] {
            if let (Some(endpoint), Some(bound)) = (endpoint, bound) {
                endpoint.listen = bound;
            }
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

    /// The address for other nodes.
    pub(crate) fn address(&self) -> String {
        self.nodes.advertised.clone()
    }

    /// The address of the clients' own listener; empty if they have none.
    pub(crate) fn client_address(&self) -> String {
        self.clients.as_ref().map(|clients| clients.advertised.clone()).unwrap_or_default()
    }

    pub(crate) fn serve(self, services: &Services, scrape: Scrape) {
        self.http.serve(scrape);
        let serve = |bound: Bound, entrance| {
            let (tls, users) = (self.tls.clone(), self.users.clone());
            spawn(server::serve(services.clone(), bound.listener, tls, users, entrance));
        };
        match self.clients {
            Some(clients) => {
                serve(self.nodes.bound, Entrance::Nodes { clients: clients.advertised.into() });
                serve(clients.bound, Entrance::Clients { nodes: self.nodes.advertised.into() });
            }
            None => serve(self.nodes.bound, Entrance::Common),
        }
        if let Some(enrolment) = self.enrolment {
            spawn(enrolment.serve(services.peer.node.view.clone()));
        }
    }
}

/// A listener for gRPC, and the address to tell others.
struct Listener {
    bound: Bound,
    advertised: String,
}

/// Listens at `listen`. `field` is the option that errors name.
async fn open(
    (listen, advertised): (&str, Option<&str>),
    field: &str,
    tls: &Option<Arc<Tls>>,
) -> Result<Listener> {
    let advertised = advertised.map(address::check_one).transpose()?;
    let bound = listen::bind(listen, tls.is_some(), advertised.is_some(), Some(field)).await?;
    Ok(Listener { advertised: advertised.unwrap_or_else(|| bound.address.clone()), bound })
}
