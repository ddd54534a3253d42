//! Access control: a table says which role may make which call, and a layer checks it before any service. Calls that
//! are not in the table are refused.

use crate::platform::lock;
use crate::tls::{Identity, Role};
use futures::future::{Either, Ready, ready};
use hustings_core::error::Error;
use hustings_core::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use tokio::task::futures::TaskLocalFuture;
use tonic::Status;
use tonic::codegen::{Service, http};

/// The other end of a connection.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A process of an allowed user of this machine, without TLS.
    Local,
    /// A process of another user, without TLS. It may only check health, and otherwise gets this refusal.
    Stranger(Arc<str>),
    /// The holder of a certificate of this cluster.
    Known(Arc<Identity>),
    /// A TLS connection without a certificate.
    Nobody,
}

/// The permission of a role for one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grant {
    Never,
    /// Only to forward the call of a client.
    PassedOn,
    Always,
}

/// One row of the access table.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The path of the call without the leading slash.
    pub rpc: &'static str,
    /// Permissions in the order of the variants of [`Role`]: peer, worker, client, admin.
    pub(crate) grants: [Grant; 4],
}

use Grant::{Always, Never, PassedOn};

/// Calls of nodes that may vote.
const PEER: [Grant; 4] = [Always, Never, Never, Never];
/// Calls of all nodes.
const NODE: [Grant; 4] = [Always, Always, Never, Never];
/// Calls of scripts and admins. A node that does not lead forwards them.
const SCRIPT: [Grant; 4] = [PassedOn, PassedOn, Always, Always];
/// Calls of scripts and admins that a node never forwards.
const SCRIPT_HERE: [Grant; 4] = [Never, Never, Always, Always];
/// Calls open to every role.
const MEMBER: [Grant; 4] = [Always, Always, Always, Always];
/// Calls of admins. A voter that does not lead forwards them; the leader checks that it is a voter.
const OPERATOR: [Grant; 4] = [PassedOn, Never, Never, Always];
/// Calls of admins that a node never forwards.
const OPERATOR_HERE: [Grant; 4] = [Never, Never, Never, Always];

const fn row(rpc: &'static str, grants: [Grant; 4]) -> Row {
    Row { rpc, grants }
}

/// The access table.
pub const TABLE: &[Row] = &[
    row("hustings.v1.PeerService/RequestVote", PEER),
    row("hustings.v1.PeerService/Poll", PEER),
    row("hustings.v1.PeerService/Append", PEER),
    row("hustings.v1.PeerService/InstallSnapshot", PEER),
    row("hustings.v1.PeerService/TransferLeader", PEER),
    row("hustings.v1.PeerService/Heartbeat", PEER),
    row("hustings.v1.PeerService/Tether", PEER),
    row("hustings.v1.PeerService/Probe", PEER),
    row("hustings.v1.PeerService/Meet", PEER),
    row("hustings.v1.PeerService/Join", NODE),
    row("hustings.v1.PeerService/Leave", NODE),
    row("hustings.v1.PeerService/Renew", NODE),
    row("hustings.v1.PeerService/AssignTask", PEER),
    row("hustings.v1.PeerService/WorkRequest", NODE),
    row("hustings.v1.RelayService/Tunnel", MEMBER),
    row("hustings.v1.RelayService/Listen", NODE),
    row("hustings.v1.RelayService/Accept", NODE),
    row("hustings.v1.BlobService/Put", MEMBER),
    row("hustings.v1.BlobService/Get", MEMBER),
    row("hustings.v1.BlobService/Share", MEMBER),
    row("hustings.v1.BlobService/Uncache", MEMBER),
    row("hustings.v1.BlobService/UseStore", MEMBER),
    row("hustings.v1.BlobService/CheckCopies", PEER),
    row("hustings.v1.ClientService/Submit", SCRIPT),
    row("hustings.v1.ClientService/Outcomes", SCRIPT),
    row("hustings.v1.ClientService/Pull", SCRIPT),
    row("hustings.v1.ClientService/Cancel", SCRIPT),
    row("hustings.v1.ClientService/Status", SCRIPT_HERE),
    row("hustings.v1.ClientService/ListTasks", SCRIPT),
    row("hustings.v1.ClientService/ListFailed", SCRIPT),
    row("hustings.v1.ClientService/ListCache", SCRIPT),
    row("hustings.v1.ClientService/HoldCalls", SCRIPT),
    row("hustings.v1.ClientService/ClearCache", SCRIPT),
    row("hustings.v1.ClientService/Retry", SCRIPT),
    row("hustings.v1.ClientService/Requeue", SCRIPT),
    row("hustings.v1.ClientService/Explain", SCRIPT),
    row("hustings.v1.ClientService/Describe", SCRIPT),
    row("hustings.v1.ClientService/Summarize", SCRIPT),
    row("hustings.v1.ClientService/Inspect", SCRIPT_HERE),
    row("hustings.v1.ClientService/Watch", SCRIPT_HERE),
    row("hustings.v1.ClientService/Drain", OPERATOR_HERE),
    row("hustings.v1.ClientService/Undrain", OPERATOR_HERE),
    row("hustings.v1.ClientService/PauseFunction", OPERATOR),
    row("hustings.v1.ClientService/RestartRunners", OPERATOR_HERE),
    row("hustings.v1.ClientService/Handover", OPERATOR),
    row("hustings.v1.ClientService/RemoveMember", OPERATOR),
    row("hustings.v1.ClientService/MoveMember", OPERATOR),
    row("hustings.v1.ClientService/ChangeSchedule", SCRIPT),
    row("hustings.v1.ClientService/ListSchedules", SCRIPT),
    row("hustings.v1.ClientService/Steps", SCRIPT),
    row("hustings.v1.ClientService/SendSignal", SCRIPT),
    row("hustings.v1.ClientService/InjectFaults", OPERATOR_HERE),
    row("hustings.v1.ClientService/ForceNewCluster", OPERATOR_HERE),
    row("hustings.v1.ClientService/Backup", OPERATOR_HERE),
    row("grpc.health.v1.Health/Check", MEMBER),
    row("grpc.health.v1.Health/Watch", MEMBER),
    row("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", OPERATOR_HERE),
    row("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", OPERATOR_HERE),
];

const HEALTH: &str = "grpc.health.v1.Health";

/// Metadata key of a forwarded call; its value is the node that forwarded it. Such a call is not forwarded again.
pub const FORWARDED: &str = "hustings-forwarded";

/// The details of the refusal of an admin's call that another node would serve.
pub(crate) const ASK_A_VOTER: &[u8] = b"ask a voter";

/// True if `role` may make this call. `passed_on` is true for a forwarded call.
pub fn granted(role: Role, rpc: &str, passed_on: bool) -> bool {
    match TABLE.iter().find(|row| row.rpc == rpc).map(|row| row.grants[role as usize]) {
        Some(Always) => true,
        Some(PassedOn) => passed_on,
        Some(Never) | None => false,
    }
}

/// Who a listener is for.
#[derive(Clone, Debug)]
pub enum Entrance {
    /// Nodes and clients; the access table separates them.
    Common,
    /// Nodes only.
    Nodes {
        /// The address for clients, for error messages.
        clients: Arc<str>,
    },
    /// Clients and admins only.
    Clients {
        /// The address for nodes, for error messages.
        nodes: Arc<str>,
    },
}

impl Entrance {
    /// Refuses callers at the wrong listener and names the right one. With TLS, the caller's role decides; without, the
    /// service that it calls.
    fn check(&self, caller: &Caller, rpc: &str, passed_on: bool) -> Result<(), Status> {
        let (service, _) = rpc.split_once('/').unwrap_or((rpc, ""));
        // Nodes and clients both check health, transfer large payloads and open tunnels.
        let common =
            matches!(service, HEALTH | "hustings.v1.BlobService" | "hustings.v1.RelayService");
        let from_node = match caller {
            Caller::Known(them) => them.role.is_node(),
            Caller::Local if common => return Ok(()),
            Caller::Local => service == "hustings.v1.PeerService" || passed_on,
            Caller::Stranger(_) | Caller::Nobody => return Ok(()), // Refused below.
        };
        let problem = match self {
            Entrance::Nodes { clients } if !from_node => {
                format!("this listener is for nodes; clients reach this node at {clients}")
            }
            Entrance::Clients { nodes } if from_node => {
                format!("this listener is for clients; nodes reach this one at {nodes}")
            }
            _ => return Ok(()),
        };
        Err(denied(problem))
    }
}

fn check<B>(
    caller: &Caller,
    entrance: &Entrance,
    request: &http::Request<B>,
) -> Result<(), Status> {
    let rpc = request.uri().path().trim_start_matches('/');
    let passed_on = request.headers().contains_key(FORWARDED);
    entrance.check(caller, rpc, passed_on)?;
    let them = match caller {
        Caller::Local => return Ok(()),
        Caller::Stranger(_) if rpc.split('/').next() == Some(HEALTH) => return Ok(()),
        Caller::Stranger(refusal) => return Err(denied(refusal.to_string())),
        Caller::Nobody => {
            let problem = "the certificate says neither cluster nor role".to_owned();
            return Err(Status::unauthenticated(Error::Auth { problem }.to_string()));
        }
        Caller::Known(them) => them,
    };
    // If a script could mark its call as forwarded, its node would not forward the call to the leader.
    let pretends = passed_on && !them.role.is_node();
    if granted(them.role, rpc, passed_on) && !pretends {
        return Ok(());
    }
    let (role, name) = (them.role.into_str(), &them.name);
    let needed = Role::ALL.into_iter().filter(|role| granted(*role, rpc, false));
    let needed: Vec<&str> = needed.map(Role::into).collect();
    let rpc = rpc.rsplit('/').next().unwrap_or_default().escape_default();
    let who = match needed.is_empty() {
        true => "nobody may".to_owned(),
        false => format!("that needs one of: {}", needed.join(", ")),
    };
    let problem = format!(
        "{role} {name:?} may not call {rpc}; {who} (the role is in the certificate: hustings certs)"
    );
    Err(denied(problem))
}

tokio::task_local! {
    static CALLER: Caller;
}

/// The caller of the request that this async task serves.
pub fn caller() -> Caller {
    CALLER.try_with(Clone::clone).unwrap_or(Caller::Local)
}

/// The caller of that request, if it has the certificate of a worker.
pub(crate) fn calling_worker() -> Option<Arc<Identity>> {
    match caller() {
        Caller::Known(them) if them.role == Role::Worker => Some(them),
        _ => None,
    }
}

/// True if that request comes from a task of this node. Unlike every certificate, its identity names no cluster.
pub(crate) fn is_own_task() -> bool {
    matches!(caller(), Caller::Known(them) if them.cluster.is_empty())
}

/// The refusal of a call that the caller's certificate does not allow.
pub(crate) fn denied(problem: String) -> Status {
    tracing::warn!("refused a call: {problem}");
    Status::permission_denied(Error::Auth { problem }.to_string())
}

/// Refuses a node that gives another name than its certificate.
pub(crate) fn check_name(name: &str) -> Result<(), Status> {
    match caller() {
        Caller::Known(them) if them.name != name => Err(impostor(&them.name, name)),
        _ => Ok(()),
    }
}

fn impostor(theirs: &str, name: &str) -> Status {
    denied(format!(
        "the certificate of node {theirs:?} cannot speak for node {name:?}; start it under its name"
    ))
}

/// Maximum number of nodes whose certificate names are remembered.
const MAX_KNOWN: usize = 4_096;

/// The certificate name of each node: the name in the log if there is one, otherwise the first that was used.
#[derive(Debug, Default)]
pub(crate) struct PeerIdentities(Mutex<BTreeMap<NodeId, String>>);

impl PeerIdentities {
    /// Refuses a certificate that does not belong to `node`.
    pub(crate) fn check(&self, node: NodeId, by_log: Option<&str>) -> Result<(), Status> {
        let Caller::Known(them) = caller() else { return Ok(()) };
        let mut known = lock(&self.0);
        match by_log.or(known.get(&node).map(String::as_str)) {
            Some(name) if name != them.name => {
                let refusal = impostor(&them.name, name);
                if known.get(&node) == Some(&them.name) {
                    known.remove(&node);
                }
                Err(refusal)
            }
            _ if known.get(&node) == Some(&them.name) => Ok(()),
            _ => {
                if known.len() >= MAX_KNOWN {
                    known.pop_first();
                }
                known.insert(node, them.name.clone());
                Ok(())
            }
        }
    }

    /// True if the caller has no certificate; or if the log `is_busy`, and the last check gave `node` to this caller.
    pub(crate) fn may_skip(&self, node: NodeId, is_busy: impl FnOnce() -> bool) -> bool {
        let Caller::Known(them) = caller() else { return true };
        is_busy() && crate::platform::lock(&self.0).get(&node) == Some(&them.name)
    }
}

/// The service that checks access before the inner service.
#[derive(Clone, Debug)]
pub(crate) struct Gatekeeper<S> {
    pub inner: S,
    pub entrance: Entrance,
}

type Answered<R, E> = Ready<Result<http::Response<R>, E>>;

impl<S, B, R> Service<http::Request<B>> for Gatekeeper<S>
where
    S: Service<http::Request<B>, Response = http::Response<R>>,
    R: Default,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<Answered<R, S::Error>, TaskLocalFuture<Caller, S::Future>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let connection = request.extensions().get::<super::socket::Connection>();
        let caller = connection.map_or(Caller::Nobody, |it| it.caller.clone());
        match check(&caller, &self.entrance, &request) {
            Ok(()) => Either::Right(CALLER.scope(caller, self.inner.call(request))),
            Err(status) => Either::Left(ready(Ok(status.into_http()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// All calls that `proto/` declares, as paths.
    fn declared() -> BTreeSet<String> {
        let files = [
            include_str!("../../../proto/hustings/v1/peer.proto"),
            include_str!("../../../proto/hustings/v1/client.proto"),
            include_str!("../../../proto/hustings/v1/blob.proto"),
            include_str!("../../../proto/hustings/v1/relay.proto"),
        ];
        let mut found = BTreeSet::new();
        for text in files {
            let mut service = "";
            for line in text.lines().map(str::trim) {
                if let Some(rest) = line.strip_prefix("service ") {
                    service = rest.split(' ').next().unwrap();
                } else if let Some(rest) = line.strip_prefix("rpc ") {
                    let name = rest.split('(').next().unwrap();
                    found.insert(format!("hustings.v1.{service}/{name}"));
                }
            }
        }
        found
    }

    #[test]
    fn the_table_has_every_call_once_and_no_other() {
        let ours = TABLE.iter().map(|row| row.rpc).filter(|rpc| !rpc.starts_with("grpc."));
        let ours: Vec<String> = ours.map(str::to_owned).collect();
        assert_eq!(ours.iter().cloned().collect::<BTreeSet<_>>(), declared());
        assert_eq!(ours.len(), declared().len());
    }

    #[test]
    fn what_is_not_in_the_table_nobody_may_call() {
        for role in Role::ALL {
            for rpc in ["", "hustings.v1.PeerService/Reset", "hustings.v1.EnrolmentService/Enrol"] {
                assert!(!granted(role, rpc, false) && !granted(role, rpc, true), "{role:?} {rpc}");
            }
        }
    }

    #[test]
    fn each_listener_takes_its_own_callers_and_sends_the_others_on() {
        let nodes = Entrance::Nodes { clients: "here:2".into() };
        let clients = Entrance::Clients { nodes: "here:1".into() };
        let known = |role: Role| {
            let (name, (cluster, terms)) = ("x".to_owned(), Default::default());
            Caller::Known(Arc::new(Identity { cluster, role, name, terms }))
        };
        let append = "hustings.v1.PeerService/Append";
        let submit = "hustings.v1.ClientService/Submit";
        for (caller, rpc, passed_on, is_node) in [
            (known(Role::Peer), append, false, true),
            (known(Role::Peer), submit, true, true),
            (known(Role::Client), submit, false, false),
            (known(Role::Admin), "hustings.v1.BlobService/Put", false, false),
            (Caller::Local, append, false, true),
            (Caller::Local, submit, true, true),
            (Caller::Local, submit, false, false),
        ] {
            let words = |entrance: &Entrance| match entrance.check(&caller, rpc, passed_on) {
                Ok(()) => String::new(),
                Err(status) => status.message().to_owned(),
            };
            assert_eq!(words(&nodes).is_empty(), is_node, "{caller:?} {rpc}");
            assert_eq!(words(&clients).is_empty(), !is_node, "{caller:?} {rpc}");
            let told = if is_node { words(&clients) } else { words(&nodes) };
            assert!(told.ends_with(if is_node { "at here:1" } else { "at here:2" }), "{told}");
            assert!(words(&Entrance::Common).is_empty());
        }
        for rpc in ["grpc.health.v1.Health/Check", "hustings.v1.BlobService/Get"] {
            assert!(nodes.check(&Caller::Local, rpc, false).is_ok(), "{rpc}");
            assert!(clients.check(&Caller::Local, rpc, false).is_ok(), "{rpc}");
        }
    }

    #[test]
    fn no_call_of_an_operator_is_open_to_a_script() {
        let operators = [
            "Drain",
            "Undrain",
            "PauseFunction",
            "RestartRunners",
            "Handover",
            "RemoveMember",
            "MoveMember",
            "InjectFaults",
        ];
        for call in operators {
            let rpc = format!("hustings.v1.ClientService/{call}");
            assert!(!granted(Role::Client, &rpc, false) && !granted(Role::Client, &rpc, true));
            assert!(!granted(Role::Peer, &rpc, false), "{call}");
            assert!(!granted(Role::Worker, &rpc, false) && !granted(Role::Worker, &rpc, true));
            assert!(granted(Role::Admin, &rpc, false));
        }
    }

    #[test]
    fn the_manual_has_the_same_table() {
        let page = include_str!("../../../docs/security.md");
        let rows = page.lines().skip_while(|line| !line.starts_with("| call |")).skip(2);
        let mut told = BTreeSet::new();
        for row in rows.take_while(|line| line.starts_with('|')) {
            let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
            let (service, calls) = cells[0].split_once(": ").unwrap();
            told.extend(
                calls.split(", ").map(|call| format!("{service}/{call} {:?}", &cells[1..])),
            );
        }
        let word = |grant| match grant {
            Never => "no",
            PassedOn => "passed on",
            Always => "yes",
        };
        let call = |row: &Row| row.rpc.rsplit('.').next().unwrap();
        let table = TABLE.iter().map(|row| format!("{} {:?}", call(row), row.grants.map(word)));
        assert_eq!(told, table.collect());
    }
}
