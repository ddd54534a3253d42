//! The nodes that a client knows, its channels to them, and the choice of the node to connect to.

use super::Shared;
use super::found::{Found, Respondent, leader_in, leads, names_leader, own_id, quorum_of};
use super::refused::why_not_admitted;
use crate::clock::Clock;
use crate::net::describe;
use crate::net::dialling::{self, Dialler};
use crate::net::leader_changes::LeaderChanges;
use crate::net::value_transport::Transfer;
use crate::platform::lock;
use crate::proto::client_service_client::ClientServiceClient;
use crate::proto::{self, StatusResponse};
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use hustings_core::MonotonicTime;
use hustings_core::client::Backoff;
use hustings_core::client::MAX_BODY;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{ClusterId, NodeId};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tonic::transport::Channel;

pub(super) type Grpc = ClientServiceClient<Channel>;

/// Maximum number of members to remember.
const MAX_MEMBERS: usize = 1_000;
/// Maximum number of nodes to ask at once.
const ASKED_AT_ONCE: usize = 16;
/// Timeout of a status request to a nearby node; the additional time for its distance is added.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a node may wait for news of a leader before it answers.
const ROUND: Duration = Duration::from_millis(100);
/// Once most nodes have answered in a search for the leader, the others have this much time left.
const STRAGGLERS: Duration = Duration::from_millis(20);
/// After this time without a leader, the client connects to any node that answers. That node forwards once there is a
/// leader.
const LEADERLESS_PATIENCE: Duration = Duration::from_millis(300);
/// The client follows an unrelated cluster at its addresses only after its own had no leader for this time.
const ABANDONED: Duration = Duration::from_secs(2);
/// Maximum size of a message: the upper bound of `limits.message_bytes`.
const MAX_MESSAGE: usize = 32 * MAX_BODY;
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Known addresses and the channels to them.
#[derive(Default)]
pub(super) struct Peers {
    /// The addresses that the user gave.
    seeds: Mutex<Vec<String>>,
    pub(super) dialler: Dialler,
    known: Mutex<Known>,
    channels: Mutex<HashMap<String, Grpc>>,
    /// Nodes that refuse this client, with the reason.
    refusals: Mutex<BTreeMap<String, String>>,
    refused: Notify,
    leader_changes: LeaderChanges,
    clock: Clock,
}

#[derive(Default)]
struct Known {
    /// The id of the cluster that told of the members and the leader.
    cluster: Bytes,
    /// The clusters whose log that one continues. Their lost voters may return, and elect a leader again.
    former: Vec<Bytes>,
    /// When a node of that cluster last knew a leader.
    led: Option<MonotonicTime>,
    members: Vec<String>,
    leader: Option<String>,
    turn: usize,
}

impl Peers {
    pub(crate) fn new(seeds: Vec<String>, dialler: Dialler) -> Self {
        dialler.routes().give(&seeds);
        Peers { seeds: Mutex::new(seeds), dialler, ..Default::default() }
    }

    /// Replaces the addresses that the user gave.
    pub(crate) fn set_seeds(&self, seeds: Vec<String>) {
        self.dialler.routes().give(&seeds);
        *lock(&self.seeds) = seeds;
    }

    pub(crate) fn seeds(&self) -> Vec<String> {
        lock(&self.seeds).clone()
    }

    /// The error of a node that refuses this client or that this client does not trust.
    pub(crate) fn refusal(&self) -> Option<Error> {
        let refusals = lock(&self.refusals);
        let (address, why) = refusals.iter().next()?;
        Some(Error::Auth { problem: format!("{address}: {why}") })
    }

    /// Returns once all nodes given at the start have refused this client.
    pub(crate) async fn refused_by_all(&self) -> Error {
        loop {
            let all = {
                let (seeds, refusals) = (self.seeds(), lock(&self.refusals));
                seeds.iter().all(|seed| refusals.contains_key(seed))
            };
            if let Some(error) = self.refusal().filter(|_| all) {
                return error;
            }
            self.refused.notified().await;
        }
    }

    /// Remembers a node that refuses this client.
    fn heed(&self, address: &str, status: &tonic::Status) {
        let Some(why) = why_not_admitted(status) else { return };
        let mut refusals = lock(&self.refusals);
        if refusals.len() < 2 * MAX_MEMBERS || refusals.contains_key(address) {
            refusals.insert(address.to_owned(), why);
        }
        drop(refusals);
        self.refused.notify_one();
    }

    /// All known addresses: first the probable leader, then the members, then the addresses given at the start.
    pub(crate) fn candidates(&self) -> Vec<String> {
        let (seeds, known) = (lock(&self.seeds), lock(&self.known));
        let all = known.leader.iter().chain(&known.members).chain(&*seeds);
        let mut seen = HashSet::new();
        all.filter(|address| seen.insert(address.as_str())).cloned().collect()
    }

    /// Runs a transfer with the node at `address`. If that leads now, the transfer fails as soon as another node does.
    pub(crate) async fn transfer<T>(
        &self,
        address: &str,
        transfer: impl Future<Output = Transfer<T>>,
    ) -> Transfer<T> {
        let leads = || lock(&self.known).leader.as_deref() == Some(address);
        let has_led = leads();
        self.leader_changes.limit(|| has_led && !leads(), transfer).await
    }

    /// True if the next call goes to a node on this machine.
    pub(crate) fn are_near(&self) -> bool {
        self.candidates().first().is_some_and(|address| self.dialler.is_near(address))
    }

    /// All known addresses, those given at the start first. For `pinned`.
    fn pinned_candidates(&self) -> Vec<String> {
        let seeds = self.seeds();
        let others = self.candidates().into_iter().filter(|address| !seeds.contains(address));
        seeds.iter().cloned().chain(others).collect()
    }

    /// A node other than `address`; a different one each time.
    pub(crate) fn another(&self, address: &str) -> Option<String> {
        let mut list = self.candidates();
        list.retain(|candidate| candidate != address);
        let mut known = lock(&self.known);
        known.turn = known.turn.wrapping_add(1);
        (!list.is_empty()).then(|| list.swap_remove(known.turn % list.len()))
    }

    /// True if the node at `address` belongs to this client's cluster, which may change here: to one that continues it,
    /// or to one that leads at an address that `is_given` by the user, since a cluster may be set up anew there.
    fn follows(&self, address: &str, is_given: bool, status: &StatusResponse) -> bool {
        let mut known = lock(&self.known);
        let (ours, theirs) = (known.cluster.clone(), &status.cluster_id);
        if ours.is_empty() || theirs.is_empty() || ours == theirs {
            return true;
        }
        // A recovery was undone if the former cluster has taken the place of the leader.
        if known.former.contains(theirs) && known.leader.as_deref() != Some(address) {
            return false;
        }
        let continues = status.standing.iter().any(|it| it.former_cluster_ids.contains(&ours));
        let is_abandoned = known.led.is_none_or(|at| self.clock.now().since(at) >= ABANDONED);
        let replaces =
            (is_given || known.former.contains(theirs)) && status.leader_node != 0 && is_abandoned;
        if !continues && !replaces {
            return false;
        }
        known.cluster = theirs.clone();
        known.former = if continues { vec![ours.clone()] } else { Vec::new() };
        // A client that has seen no leader has no accepted work to lose.
        if known.led.is_none() {
            return true;
        }
        let id = |bytes: &[u8]| ClusterId::from_bytes(bytes).unwrap_or_default();
        let (ours, theirs) = (id(&ours), id(theirs));
        match continues {
            true => tracing::warn!(
                "the cluster {ours} was recovered, and this client follows it as {theirs} at {address}; accepted work \
                 may be lost"
            ),
            false => tracing::warn!(
                "a new cluster ({theirs}) runs at {address}, and this client follows it; tasks and schedules of the \
                 cluster {ours} may be lost"
            ),
        }
        true
    }

    /// Remembers the members and the leader in a status.
    pub(crate) fn learn(&self, status: &StatusResponse) {
        let mut known = lock(&self.known);
        if known.cluster.is_empty() {
            known.cluster = status.cluster_id.clone();
        }
        if let Some(standing) = status.standing.as_ref().filter(|_| status.leader_node != 0) {
            known.former.clone_from(&standing.former_cluster_ids);
        }
        if status.leader_node != 0 {
            known.led = Some(self.clock.now());
        }
        let mut members: Vec<_> = status.members.iter().filter_map(|m| m.member.as_ref()).collect();
        // Voters first: one of them leads, and the others learn of it early.
        members.sort_by_key(|member| !member.voter);
        let addresses = members.iter().map(|member| &member.address).filter(|it| !it.is_empty());
        let addresses: Vec<String> = addresses.take(MAX_MEMBERS).cloned().collect();
        if !addresses.is_empty() {
            known.members = addresses;
        }
        if !status.members.is_empty() {
            // If two members claim an address, a voter has it.
            members.sort_by_key(|member| member.voter);
            let names = members.iter().map(|it| (it.address.clone(), it.name.as_str().into()));
            self.dialler.routes().names = names.collect();
        }
        if !status.leader_address.is_empty() {
            known.leader = Some(status.leader_address.clone());
            drop(known);
            self.leader_changes.notify();
        }
    }

    /// A client for `address`. It connects on first use and reconnects after errors.
    pub(crate) fn grpc(&self, address: &str) -> Result<Grpc> {
        let mut channels = lock(&self.channels);
        if let Some(grpc) = channels.get(address) {
            return Ok(grpc.clone());
        }
        if channels.len() >= 2 * MAX_MEMBERS {
            channels.clear();
        }
        let grpc = self.separate_grpc(address)?;
        channels.insert(address.into(), grpc.clone());
        Ok(grpc)
    }

    /// Lets later calls open new connections.
    pub(crate) fn forget_channels(&self) {
        lock(&self.channels).clear();
    }

    /// Like [`Peers::grpc`], with a connection that no other call uses. The shared one is not replaced, since the
    /// session's probes must use the connection of its streams.
    pub(crate) fn separate_grpc(&self, address: &str) -> Result<Grpc> {
        let endpoint = dialling::endpoint(address).map_err(|error| Error::InvalidAddress {
            value: address.into(),
            problem: error.to_string(),
        })?;
        let endpoint = endpoint
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        Ok(ClientServiceClient::new(self.dialler.lazily(&endpoint))
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE))
    }

    /// The status of the node at `address`.
    pub(crate) async fn status(
        &self,
        address: &str,
        most: Duration,
    ) -> Result<StatusResponse, String> {
        self.ask_status(address, proto::StatusRequest::default(), most).await
    }

    /// The status of the node at `address`. The node answers once it leads, or knows a leader of a term after `term`,
    /// or after `wait`.
    pub(crate) async fn await_leader(
        &self,
        address: &str,
        term: u64,
        wait: Duration,
    ) -> Result<StatusResponse, String> {
        let wait_ms = wait.as_millis() as u32;
        let question = proto::StatusRequest { after_term: term, wait_ms };
        self.ask_status(address, question, wait + STATUS_TIMEOUT).await
    }

    async fn ask_status(
        &self,
        address: &str,
        question: proto::StatusRequest,
        most: Duration,
    ) -> Result<StatusResponse, String> {
        let status = self.call_status(address, question, most).await?;
        let is_given = lock(&self.seeds).iter().any(|seed| seed == address);
        let is_ours = self.follows(address, is_given, &status);
        let is_strange = !is_ours && !is_given;
        if (is_strange || is_misplaced(address, &status)) && self.dialler.routes().mislead(address)
        {
            lock(&self.channels).remove(address);
        }
        if is_ours {
            self.learn(&status);
        } else if is_strange || status.leader_node != 0 {
            return Err("it belongs to another cluster now".to_owned());
        }
        lock(&self.refusals).remove(address);
        Ok(status)
    }

    /// The status of the node at `address`, of whichever cluster it is.
    pub(super) async fn call_status(
        &self,
        address: &str,
        question: proto::StatusRequest,
        most: Duration,
    ) -> Result<StatusResponse, String> {
        let mut grpc = self.grpc(address).map_err(|e| e.to_string())?;
        let (paths, call) =
            (&self.dialler.paths, Box::pin(async move { grpc.status(question).await }));
        let call = async {
            if question.wait_ms == 0 { paths.measure(address, call).await } else { call.await }
        };
        match paths.limit(address, most, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                self.heed(address, &status);
                Err(describe(&status))
            }
            Err(most) => Err(format!("no answer within {most:.1?}")),
        }
    }

    /// Asks all nodes. Returns early if one of them leads. Also returns the other answers, and a text about the nodes
    /// that did not answer.
    pub(crate) async fn ask_all(&self) -> (Option<Respondent>, Vec<Respondent>, String) {
        let ask = |address: String| async move { self.status(&address, STATUS_TIMEOUT).await };
        let pick = |answer: &Respondent| leads(&answer.status).then(|| answer.clone());
        // A leader answers later than the others, since it asks its quorum first.
        let stragglers = |found: &[Respondent]| (!names_leader(found)).then_some(STATUS_TIMEOUT);
        tokio::select! { biased;
            answers = self.gather(ask, stragglers, pick) => answers,
            leader = self.await_new_leader() => (Some(leader), Vec::new(), String::new()),
        }
    }

    /// Returns a leader that is elected while a silent node keeps a round of questions open.
    async fn await_new_leader(&self) -> Respondent {
        let mut term = None;
        tokio::time::sleep(ROUND).await;
        loop {
            let (found, others, _) = self.ask_hastily(term).await;
            term = term.or(others.iter().map(|other| other.status.term).min());
            if let Some(Found { address, .. }) = found
                && let Ok(status) = self.status(&address, STATUS_TIMEOUT).await
                && leads(&status)
            {
                return Respondent { address, status };
            }
            tokio::time::sleep(STRAGGLERS).await;
        }
    }

    /// Searches for a leader like [`Peers::ask_all`], but faster: once most nodes have answered, the others have little
    /// time. With `after`, each node answers when it knows a leader of a later term, or after [`ROUND`].
    async fn ask_hastily(&self, after: Option<u64>) -> (Option<Found>, Vec<Respondent>, String) {
        let ask = |address: String| async move {
            match after {
                Some(after) => self.await_leader(&address, after, ROUND).await,
                None => self.status(&address, STATUS_TIMEOUT).await,
            }
        };
        self.gather(ask, |_| Some(STRAGGLERS), |answer| leader_in(answer, after)).await
    }

    /// Asks all nodes until `pick` accepts an answer. Once most have answered, `stragglers` may limit the wait for
    /// the others.
    async fn gather<T, F>(
        &self,
        ask: impl Fn(String) -> F,
        stragglers: impl Fn(&[Respondent]) -> Option<Duration>,
        pick: impl Fn(&Respondent) -> Option<T>,
    ) -> (Option<T>, Vec<Respondent>, String)
    where
        F: Future<Output = Result<StatusResponse, String>>,
    {
        let candidates = self.candidates();
        let most = candidates.len() / 2;
        let mut answers = stream::iter(candidates)
            .map(|address| async { (address.clone(), ask(address).await) })
            .buffer_unordered(ASKED_AT_ONCE);
        let (mut found, mut silent) = (Vec::new(), Vec::new());
        loop {
            let next = answers.next();
            let next = match stragglers(&found).filter(|_| found.len() > most) {
                Some(left) => tokio::time::timeout(left, next).await.unwrap_or(None),
                None => next.await,
            };
            match next {
                Some((address, Ok(status))) => {
                    let respondent = Respondent { address, status };
                    if let Some(picked) = pick(&respondent) {
                        return (Some(picked), found, silent.join("; "));
                    }
                    found.push(respondent);
                }
                Some((address, Err(problem))) => silent.push(format!("{address}: {problem}")),
                None => break,
            }
        }
        silent.truncate(8);
        (None, found, silent.join("; "))
    }
}

impl Shared {
    /// Finds the node to connect to; tries until there is one. With `after`, accepts a leader of a later term as soon
    /// as one node knows it.
    pub(crate) async fn find_node(&self, after: Option<u64>) -> Found {
        let mut backoff = Backoff::default();
        let clock = Clock::start();
        let began = clock.now();
        let mut term = after;
        loop {
            let (asked, asked_term) = (clock.now(), term);
            let found = if self.options.pinned {
                self.find_pinned().await
            } else {
                let patient = clock.now().since(began) < LEADERLESS_PATIENCE;
                self.find_leader(patient, &mut term).await
            };
            match found {
                Ok(found) => {
                    // What hindered the search is over.
                    lock(&self.contact).trouble.clear();
                    return found;
                }
                Err(problem) => lock(&self.contact).trouble = problem,
            }
            // Nodes normally delay their answer until there is news. If they answered early, pause here instead.
            let kept = clock.now().since(asked) >= ROUND / 2;
            if term.is_none() || (term == asked_term && !kept) {
                let wait = lock(&self.identity).pause(&mut backoff);
                tokio::time::sleep(wait).await;
            }
        }
    }

    async fn find_pinned(&self) -> Result<Found, String> {
        let mut silent = Vec::new();
        for address in self.peers.pinned_candidates() {
            match self.peers.status(&address, STATUS_TIMEOUT).await {
                Ok(status) => return Ok((&Respondent { address, status }).into()),
                Err(problem) => silent.push(format!("{address}: {problem}")),
            }
        }
        silent.truncate(8);
        Err(silent.join("; "))
    }

    /// Searches for the leader once. Sets `term` to the highest term in the answers.
    async fn find_leader(&self, patient: bool, term: &mut Option<u64>) -> Result<Found, String> {
        let (leader, found, silent) = self.peers.ask_hastily(*term).await;
        *term = found.iter().map(|f| f.status.term).max();
        let is_led = leader.is_some() || names_leader(&found);
        lock(&self.contact).leaderless =
            (!is_led).then(|| quorum_of(found.iter().map(|f| &f.status)));
        if let Some(leader) = leader {
            return Ok(leader);
        }
        // The leader does not answer this client. Another node may reach it and forward calls.
        let answered: Vec<NodeId> = found.iter().map(|f| own_id(&f.status)).collect();
        let elsewhere = |f: &Respondent| {
            f.status.leader_node != 0 && !answered.contains(&NodeId(f.status.leader_node))
        };
        match found.iter().find(|f| elsewhere(f)).or(found.first()) {
            None => Err(silent),
            Some(node) if !patient => Ok(node.into()),
            Some(_) => Err(format!("{} nodes answer, none leads; {silent}", found.len())),
        }
    }
}

/// True if the node that answered at `address` has another one, and knows another member to have this one.
fn is_misplaced(address: &str, status: &StatusResponse) -> bool {
    let mut members = status.members.iter().filter_map(|m| m.member.as_ref());
    status.me.as_ref().is_some_and(|me| {
        me.address != address && members.any(|other| other.id != me.id && other.address == address)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(cluster: &'static [u8], leader_node: u64) -> StatusResponse {
        let cluster_id = Bytes::from_static(cluster);
        StatusResponse { cluster_id, leader_node, ..StatusResponse::default() }
    }

    #[test]
    fn only_a_transfer_with_the_leader_ends_when_that_is_replaced() {
        use futures::FutureExt;
        let peers = peers_of(b"a", 1);
        let lead = |address: &str| {
            peers.learn(&StatusResponse { leader_address: address.to_owned(), ..status(b"a", 1) });
        };
        let silent =
            |address| peers.transfer(address, std::future::pending::<Transfer<()>>()).boxed();
        lead("a:1");
        let mut transfers = [silent("a:1"), silent("b:1")];
        for (leader, ended) in [("a:1", [false; 2]), ("a:1", [false; 2]), ("c:1", [true, false])] {
            lead(leader);
            assert_eq!(transfers.each_mut().map(|it| it.now_or_never().is_some()), ended);
        }
    }

    fn peers_of(cluster: &'static [u8], leader_node: u64) -> Peers {
        let peers = Peers::new(vec!["given:1".to_owned()], Dialler::default());
        assert!(peers.follows("told:1", false, &status(cluster, 0)), "nothing is known yet");
        peers.learn(&status(cluster, leader_node));
        peers.learn(&status(b"", 0));
        peers
    }

    #[test]
    fn another_cluster_is_followed_only_if_it_leads_at_a_given_address() {
        for (is_given, cluster, leader, follows) in [
            (false, &b"a"[..], 0, true),
            (false, b"", 0, true),
            (false, b"b", 1, false),
            (true, b"b", 0, false),
            (true, b"b", 1, true),
        ] {
            let found = peers_of(b"a", 0).follows("host:1", is_given, &status(cluster, leader));
            assert_eq!(found, follows, "{is_given} {cluster:?} {leader}");
        }
    }

    #[test]
    fn a_cluster_that_has_a_leader_is_left_only_for_its_recovery() {
        let peers = peers_of(b"a", 1);
        assert!(!peers.follows("given:1", true, &status(b"b", 1)));
        let former_cluster_ids = vec![Bytes::from_static(b"a")];
        let standing = Some(proto::Standing { former_cluster_ids, ..Default::default() });
        assert!(peers.follows("told:1", false, &StatusResponse { standing, ..status(b"b", 0) }));
        lock(&peers.known).led = None;
        assert!(!peers.follows("given:1", true, &status(b"a", 1)), "there is no way back");
        assert!(peers.follows("given:1", true, &status(b"c", 1)));
    }
}
