//! The two HTTP servers of a node: metrics for Prometheus, and the dashboard. Both are read-only.
//!
//! ```text
//!   socket ──▶ server (limits, user) ──▶ guard (method, host, origin) ──▶ scrape, or page ──▶ feed ──▶ a client of the cluster
//! ```
//!
//! Each server has its own listener, on loopback by default, and accepts only GET and HEAD. A script
//! serves the page of its own cluster with the same server and guard; see `script.rs`.

mod answer;
mod description;
mod events;
mod feed;
mod files;
mod guard;
pub mod kept_rows;
mod page;
mod problems;
mod scrape;
mod script;
mod server;
mod trouble;
mod values;
mod work;

pub use description::describe;
pub use files::{MODULE, STYLE};
pub use problems::Problems;
pub(crate) use scrape::Scrape;
pub use script::{MAX_ACTION_BYTES, Question, ScriptServer};
pub use trouble::{QUESTIONS, Texts, Trouble, answer as answer_page};
pub use work::description;

use crate::client;
use crate::net::allowed_users::AllowedUsers;
use crate::net::listen::{listen_at, resolve};
use crate::platform::spawn;
use crate::tls::Tls;
use hustings_core::error::{Error, Result};
use page::About;
use server::Site;
use std::path::PathBuf;
use tokio::net::TcpListener;

/// Maximum length of the command that starts a node, in characters.
const MAX_COMMAND: usize = 1_000;

/// The address of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `host:port`; port 0 takes a free port.
    pub listen: String,
    /// Also allow addresses other than loopback, and all users. There is no encryption and no authentication.
    pub open: bool,
}

/// The HTTP servers that a node should have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// For Prometheus.
    pub metrics: Option<Endpoint>,
    /// The dashboard.
    pub page: Option<Endpoint>,
    /// The folder with a client certificate, which the dashboard needs if the cluster uses TLS.
    pub page_tls: Option<PathBuf>,
    /// The dashboard tells messages, tracebacks and output of failed tasks in any case. Otherwise it does so only where
    /// every program that reaches it can ask the node for them: it is not open, and the node has no TLS.
    pub page_failures: bool,
    /// Where it shows those, it shows arguments, results and signals too.
    pub page_values: bool,
    /// The command that starts a node again, shown where one is gone. `{name}` and `{host}` stand for the node's.
    pub page_start: Option<String>,
}

/// The bound listeners, before anything is served.
pub(crate) struct Listeners {
    metrics: Option<(TcpListener, bool)>,
    page: Option<(TcpListener, bool)>,
    page_users: AllowedUsers,
    page_tls: Option<PathBuf>,
    about: About,
}

/// The addresses of the running HTTP servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Served {
    /// For Prometheus.
    pub metrics: Option<String>,
    /// The dashboard.
    pub page: Option<String>,
}

impl Listeners {
    /// Binds the requested listeners.
    pub(crate) async fn bind(endpoints: &Endpoints, secret: bool) -> Result<Self> {
        check_page_tls(endpoints, secret)?;
        check_start(endpoints.page_start.as_deref())?;
        let page = bind("http", endpoints.page.as_ref()).await?;
        let is_private = endpoints.page.as_ref().is_some_and(|page| !page.open);
        let page_users =
            if is_private { AllowedUsers::from_environment()? } else { AllowedUsers::Any };
        let texts = match endpoints.page_failures || (is_private && !secret) {
            true if endpoints.page_values => Texts::Values,
            true => Texts::All,
            false if endpoints.page_values && page.is_some() => {
                return Err(Error::config(
                    "http_values",
                    "this page needs http_failures=True (--http-failures) too",
                ));
            }
            false => Texts::Classes,
        };
        Ok(Listeners {
            page_tls: endpoints.page_tls.clone(),
            metrics: bind("metrics", endpoints.metrics.as_ref()).await?,
            page,
            page_users,
            about: About { texts, start: endpoints.page_start.clone() },
        })
    }

    /// The bound addresses.
    pub(crate) fn served(&self) -> Served {
        let address = |bound: &Option<(TcpListener, bool)>| {
            bound.as_ref().and_then(|(listener, _)| Some(listener.local_addr().ok()?.to_string()))
        };
        Served { metrics: address(&self.metrics), page: address(&self.page) }
    }

    /// Serves as long as the node runs.
    pub(crate) fn serve(self, scrape: Scrape) {
        let address = scrape.node.me.address_for_clients().to_owned();
        if let Some((listener, open)) = self.metrics {
            spawn(scrape.metrics.clone().keep_up());
            // Prometheus uses host names. If metrics are open to the network, the check of names would protect nothing.
            let names = if open { guard::Names::Any } else { guard::Names::Loopback };
            let site = Site { routes: scrape.routes(), action_key: None };
            spawn(server::serve(listener, site, names, AllowedUsers::Any));
        }
        if let Some((listener, _)) = self.page {
            let routes = page::start(address, self.page_tls, self.about);
            let site = Site { routes, action_key: None };
            spawn(server::serve(listener, site, guard::Names::Loopback, self.page_users));
        }
    }
}

/// The dashboard is a client like any other. With TLS it needs a client certificate; the node's own does not allow
/// reading.
fn check_page_tls(endpoints: &Endpoints, secret: bool) -> Result<()> {
    let problem = match (&endpoints.page, &endpoints.page_tls, secret) {
        (Some(_), None, true) => {
            "inside TLS the page needs a client's certificate of its own: \
             hustings certs client page --ca CA --out DIR, and http_tls=DIR (--http-tls DIR)"
        }
        (None, Some(_), _) => "there is no page; give http='HOST:PORT' (--http HOST:PORT) too",
        (_, Some(_), false) => "the node speaks without TLS; leave it out, or give tls=DIR too",
        (Some(_), Some(folder), true) => match Tls::open(folder) {
            // An expired certificate is a condition. The page waits for a new one, and the cluster keeps its node.
            Err(Error::Auth { .. }) => return Ok(()),
            _ => return client::check_folder(folder),
        },
        (_, None, _) => return Ok(()),
    };
    Err(Error::config("http_tls", problem))
}

/// The command is shown for copying, so it is one line of text.
fn check_start(command: Option<&str>) -> Result<()> {
    let Some(command) = command else { return Ok(()) };
    let length = command.chars().count();
    if command.trim().is_empty() || length > MAX_COMMAND || command.chars().any(char::is_control) {
        let problem = format!(
            "give a command in one line of at most {MAX_COMMAND} characters (this has {length}), e.g. \
             'ssh {{host}} sudo systemctl start hustings@{{name}}'"
        );
        return Err(Error::config("http_start", problem));
    }
    Ok(())
}

async fn bind(field: &str, wanted: Option<&Endpoint>) -> Result<Option<(TcpListener, bool)>> {
    let Some(Endpoint { listen, open }) = wanted else { return Ok(None) };
    let address = resolve(listen)?;
    if !open && !address.ip().is_loopback() {
        let problem = format!(
            "{listen} is reachable from other machines, and whoever reaches it reads along, in plain text and without \
             a password; use 127.0.0.1:PORT, or say {field}_open=True (--{field}-open)"
        );
        return Err(Error::config(field, problem));
    }
    let bound = listen_at(address).await;
    let listener =
        bound.map_err(|e| Error::Bind { address: listen.clone(), reason: e.to_string() })?;
    Ok(Some((listener, *open)))
}
