//! Gives certificates to new nodes that have a token. This needs its own listener, since they have no certificate yet.
//! The listener serves only this call and limits the attempts per second.

use super::Reply;
use crate::clock::Clock;
use crate::membership::ClusterView;
use crate::net::acceptor::{Acceptor, TlsSource};
use crate::net::allowed_users::AllowedUsers;
use crate::net::listen::bind;
use crate::platform::lock;
use crate::proto as pb;
use crate::proto::enrolment_service_server::{EnrolmentService, EnrolmentServiceServer};
use crate::tls::authority::Authority;
use crate::tls::{Role, Tls, tokens};
use hustings_core::MonotonicTime;
use hustings_core::error::{Error, Result};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

/// Maximum number of attempts in a burst, and the time after which one more is allowed. The limits count all callers
/// together.
const TRIES: u32 = 10;
const ONE_MORE: Duration = Duration::from_secs(1);
/// Small limits: requests here are short and rare.
const CONNECTIONS: usize = 64;
const STREAMS_PER_CONNECTION: u32 = 4;
const MESSAGE_BYTES: usize = 4 << 10;
const HEADER_BYTES: u32 = 4 << 10;
const CALL: Duration = Duration::from_secs(10);

/// How a node gives certificates to other nodes.
#[derive(Clone, Debug)]
pub struct Enrolment {
    /// `host:port` of the enrolment listener; empty: the node only renews the certificates of members.
    pub listen: String,
    /// The folder of the certificate authority, with its key.
    pub authority: PathBuf,
}

pub struct EnrolmentServer {
    listener: TcpListener,
    secrecy: TlsSource,
    authority: Arc<Authority>,
}

/// Opens the authority and the enrolment listener, as far as they are wanted.
pub(crate) async fn open(
    wanted: Option<Enrolment>,
    tls: &Option<Arc<Tls>>,
) -> Result<(Option<Arc<Authority>>, Option<EnrolmentServer>)> {
    let Some(wanted) = wanted else { return Ok((None, None)) };
    let Some(tls) = tls.clone() else {
        let problem = "this node has no certificate itself; give it one (tls=DIR, --tls DIR)";
        return Err(Error::config("enrol", problem));
    };
    let authority = Arc::new(Authority::open_for(&wanted.authority, &tls.current().me.cluster)?);
    if wanted.listen.is_empty() {
        return Ok((Some(authority), None));
    }
    // Tokens name the address, so this one may be a wildcard.
    let listener = bind(&wanted.listen, true, true, None).await?.listener;
    let secrecy: TlsSource = Arc::new(move || tls.current().enrolling.clone());
    Ok((Some(authority.clone()), Some(EnrolmentServer { listener, secrecy, authority })))
}

impl EnrolmentServer {
    pub(crate) async fn serve(self, view: Arc<ClusterView>) {
        let doorway =
            Acceptor { connections: CONNECTIONS, handshakes: CONNECTIONS, ..Acceptor::NODE };
        let incoming = doorway.open(self.listener, Some(self.secrecy), AllowedUsers::Any);
        let clerk = Enroller { authority: self.authority, view, tries: Tries::new() };
        let service = EnrolmentServiceServer::new(clerk)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(64 << 10);
        let server = Server::builder()
            .max_concurrent_streams(STREAMS_PER_CONNECTION)
            .http2_max_header_list_size(HEADER_BYTES)
            .timeout(CALL)
            .max_connection_age(CALL)
            .add_service(service)
            .serve_with_incoming(incoming);
        let _ = server.await;
    }
}

struct Enroller {
    authority: Arc<Authority>,
    view: Arc<ClusterView>,
    tries: Tries,
}

#[tonic::async_trait]
impl EnrolmentService for Enroller {
    async fn enrol(&self, request: Request<pb::EnrolRequest>) -> Reply<pb::EnrolResponse> {
        if !self.tries.take() {
            let text = format!("more than {TRIES} tries in a row; try again in a few seconds");
            return Err(Status::resource_exhausted(text));
        }
        let request = request.into_inner();
        let taken =
            tokens::redeem(&self.authority, &request.token_id, &request.secret, &request.name);
        let subject = taken.map_err(|error| {
            tracing::warn!("refused a join token");
            match &error {
                Error::Auth { problem } => Status::unauthenticated(problem.clone()),
                Error::Config { .. } => Status::failed_precondition(error.to_string()),
                other => Status::internal(other.to_string()),
            }
        })?;
        if subject.role == Role::Worker {
            // Many workers start at once, and only guesses need a limit.
            self.tries.give_back();
            if self.view.holder_of(&subject.name).is_some() {
                let text =
                    format!("a member has the name {:?}; choose another --name", subject.name);
                return Err(Status::already_exists(text));
            }
        }
        let issued = self.authority.issue_for(&subject, &request.public_key);
        let certificate = issued.map_err(|e| Status::invalid_argument(e.to_string()))?;
        tracing::info!(
            node = subject.name.as_str(),
            "a node was given its certificate for a join token"
        );
        let authority = self.authority.certificate_pem.clone();
        Ok(Response::new(pb::EnrolResponse { certificate, authority }))
    }
}

/// Limits the rate of attempts.
struct Tries {
    clock: Clock,
    left: Mutex<(u32, MonotonicTime)>,
}

impl Tries {
    fn new() -> Self {
        let clock = Clock::start();
        let left = Mutex::new((TRIES, clock.now()));
        Tries { clock, left }
    }

    fn take(&self) -> bool {
        self.take_at(self.clock.now())
    }

    fn give_back(&self) {
        let mut left = lock(&self.left);
        left.0 = (left.0 + 1).min(TRIES);
    }

    fn take_at(&self, now: MonotonicTime) -> bool {
        let mut left = lock(&self.left);
        let grown = now.since(left.1).as_millis() / ONE_MORE.as_millis();
        if grown > 0 {
            let grown = u32::try_from(grown).unwrap_or(TRIES);
            *left = (left.0.saturating_add(grown).min(TRIES), now);
        }
        let allowed = left.0 > 0;
        left.0 = left.0.saturating_sub(1);
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::START;

    #[test]
    fn tries_are_limited_and_come_back_one_by_one() {
        let tries = Tries { clock: Clock::start(), left: Mutex::new((TRIES, START)) };
        let after = |millis| START.after(Duration::from_millis(millis));
        let taken = (0..100).filter(|_| tries.take_at(after(500))).count();
        assert_eq!(taken, TRIES as usize);
        assert!(tries.take_at(after(1_500)));
        assert!(!tries.take_at(after(1_600)));
        let taken = (0..100).filter(|_| tries.take_at(after(3_600_000))).count();
        assert_eq!(taken, TRIES as usize);
    }
}
