//! A small HTTP server with limits for connections, sizes and times. The guard checks each request before the site
//! answers it.

use super::answer::{self, GUARDS};
use super::guard::{self, Names};
use crate::net::acceptor::{Arrival, arrivals};
use crate::net::allowed_users::AllowedUsers;
use crate::platform::spawn;
use axum::Router;
use axum::response::IntoResponse;
use futures::StreamExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};

/// Maximum number of connections of one listener. Further ones are closed at once.
pub(crate) const CONNECTIONS: usize = 64;
/// Longest time to receive a request's head.
const HEAD_TTL: Duration = Duration::from_secs(5);
/// Longest time for a request and its answer, except for streams.
const ANSWER_TTL: Duration = Duration::from_secs(30);
/// Buffer size in bytes, for a request's head and for an answer.
const BUFFER: usize = 16 << 10;
/// Maximum number of headers in a request.
const HEADERS: usize = 64;

/// Answers the requests on a listener.
#[derive(Clone)]
pub(crate) struct Site {
    /// Answers the requests that passed the guard. Each has its [`Line`] as an extension.
    pub routes: Router,
    /// The secret that actions need; `None` if the site is read-only.
    pub action_key: Option<String>,
}

/// Lets an answer control its connection.
#[derive(Default)]
pub(crate) struct Line {
    streams: AtomicBool,
    cut: Notify,
}

impl Line {
    /// Turns off the time limit: the connection lasts until [`Line::cut`].
    pub(crate) fn stream(&self) {
        self.streams.store(true, Ordering::Release);
    }

    /// Closes the connection because its reader is too slow.
    pub(crate) fn cut(&self) {
        self.cut.notify_one();
    }

    async fn over(&self) {
        tokio::time::sleep(ANSWER_TTL).await;
        if self.streams.load(Ordering::Acquire) {
            self.cut.notified().await;
        }
    }
}

/// Takes the place of the site for a user who is not allowed.
fn forbidden(refusal: String) -> Site {
    let refuse = async move || answer::sentence(StatusCode::FORBIDDEN, refusal);
    Site { routes: Router::new().fallback(refuse), action_key: None }
}

/// Serves until the node ends.
pub(crate) async fn serve(listener: TcpListener, site: Site, names: Names, users: AllowedUsers) {
    let seats = Arc::new(Semaphore::new(CONNECTIONS));
    let mut arrivals = arrivals(listener, users);
    while let Some(Arrival { stream, stranger, .. }) = arrivals.next().await {
        let Ok(seat) = seats.clone().try_acquire_owned() else { continue };
        let site = site.clone();
        spawn(async move {
            let site = match stranger {
                Some(stranger) => forbidden(stranger.refusal("page").await),
                None => site,
            };
            converse(stream, site, names).await;
            drop(seat);
        });
    }
}

/// Serves one request.
async fn converse(socket: TcpStream, site: Site, names: Names) {
    let line = Arc::new(Line::default());
    let routes = TowerToHyperService::new(site.routes);
    let service = service_fn(|request: Request<Incoming>| {
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(line.clone());
        let routed = guard::check(&parts, names, site.action_key.as_deref())
            .map(|()| routes.call(Request::from_parts(parts, body)));
        async move {
            let answer = match routed {
                Ok(answer) => answer.await?,
                Err(refused) => answer::refusal(refused),
            };
            Ok::<_, Infallible>((GUARDS, answer).into_response())
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_TTL)
        .max_buf_size(BUFFER)
        .max_headers(HEADERS)
        .keep_alive(false);
    let talk = http.serve_connection(TokioIo::new(socket), service);
    tokio::select! {
        biased;
        _ = talk => {}
        () = line.over() => {}
    }
}
