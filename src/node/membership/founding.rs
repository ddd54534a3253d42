//! Founders call each other until one of them has started the log. Real and simulated nodes use this code.

use crate::clock::Clock;
use crate::membership::admission::Refused;
use crate::platform::lock;
use crate::raft::Consensus;
use hustings_core::config::Config;
use hustings_core::election::founding::{Founding, Introduction, Next, cluster_of, patience};
use hustings_core::error::{Error, Result};
use hustings_core::ids::ClusterId;
use hustings_core::state::command::Member;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// Pause between two rounds of calls.
pub const ROUND: Duration = Duration::from_millis(25);
/// Longest pause between two rounds.
pub const SLOW_ROUND: Duration = Duration::from_millis(500);
/// An empty node cannot tell its first start from a restart, so a majority of the founders is not enough.
pub(crate) const WITHOUT_FOUNDERS: &str = "A new cluster needs all its founders. To start without some, start the \
    others again with only their own addresses in --join and their number in --voters, and \
    add the rest later with --voter";

/// The state of founding a cluster. This node's calls and the calls of other founders change it.
#[derive(Debug, Default)]
pub struct FoundingState {
    founding: Mutex<Founding>,
    /// Notified when the other founders must be called at once.
    news: Notify,
    /// The addresses of the founders that did not answer the last calls; `None` unless this node is founding.
    missing: Mutex<Option<Vec<String>>>,
}

impl FoundingState {
    pub fn lock(&self) -> MutexGuard<'_, Founding> {
        // Plain values are valid even after a panic.
        lock(&self.founding)
    }

    /// The founders that this node waits for; `None` unless it is founding a cluster.
    pub(crate) fn missing(&self) -> Option<Vec<String>> {
        lock(&self.missing).clone()
    }

    /// Stores this node's score.
    pub fn on_score(&self, score: f64) {
        if self.lock().on_score(score) {
            self.news.notify_one();
        }
    }

    /// Another founder called `me` and introduced itself.
    pub fn on_called(&self, me: &Member, them: &Introduction) {
        if self.lock().on_called(me, them) {
            self.news.notify_one();
        }
    }
}

/// Connects a founder to the others.
pub trait FounderTransport: Sync {
    /// Introduces this founder to the one at `address` and returns the other's introduction.
    fn call(&self, address: &str) -> impl Future<Output = Result<Introduction, Refused>> + Send;
    /// The cluster that this founder belongs to.
    fn cluster(&self) -> Option<ClusterId>;
    /// Sets the cluster of this founder.
    fn belong(&self, cluster: ClusterId);
    /// Stores why a founder could not be reached, for messages.
    fn note(&self, trouble: String);
}

/// How founding ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founded {
    /// The log has started, or the cluster exists without this node.
    Join,
    /// This node must found again under a new id.
    StartOver,
}

/// A node that founds a cluster together with others.
pub struct Founder<'a, T> {
    pub me: Member,
    pub state: &'a FoundingState,
    pub consensus: &'a Arc<Consensus>,
    pub clock: &'a Clock,
    pub config: &'a Config,
    pub transport: T,
}

impl<T: FounderTransport> Founder<'_, T> {
    /// Returns once the log has started here or on another founder, or once the cluster turns out to exist without this
    /// node. Returns an error if neither is possible.
    pub async fn found(&self) -> Result<Founded> {
        let founded = self.meet().await;
        *lock(&self.state.missing) = None;
        founded
    }

    async fn meet(&self) -> Result<Founded> {
        let mut views = self.consensus.subscribe();
        let mut wait = ROUND;
        while !self.consensus.is_founded() {
            let cluster = self.transport.cluster();
            let addresses = self.state.lock().call(&self.me, cluster);
            let Some(answers) = self.call_all(&addresses).await? else { break };
            let now = self.clock.now();
            let next = self.state.lock().on_answers(now, &self.me, answers, self.config);
            let pause = match next {
                Next::Begin(list) => return self.begin(list).await.map(|()| Founded::Join),
                Next::Join => break,
                Next::StartOver if self.consensus.is_founded() => break,
                Next::StartOver => return Ok(Founded::StartOver),
                Next::NameInUse(address) => {
                    return Err(Error::NodeNameInUse { name: self.me.name.clone(), address });
                }
                Next::CallAgainBy(due) => due.since(now),
                Next::CallAgain => wait,
            };
            wait = (wait * 2).min(SLOW_ROUND);
            tokio::select! {
                biased;
                () = self.state.news.notified() => {}
                runs = views.wait() => if !runs {
                    break;
                },
                () = self.clock.sleep(pause) => {}
            }
        }
        Ok(Founded::Join)
    }

    /// Calls all founders and returns their answers; `None` if one of them belongs to another cluster than this node.
    /// Returns an error if one of them refuses permanently.
    async fn call_all(&self, addresses: &[String]) -> Result<Option<Vec<Introduction>>> {
        let calls = addresses.iter().map(|address| self.transport.call(address));
        let mut answers = Vec::new();
        let (mut missing, mut trouble) = (Vec::new(), String::new());
        for (address, answer) in addresses.iter().zip(futures::future::join_all(calls).await) {
            match answer {
                Ok(them) => answers.push(them),
                Err(Refused::Stranger(_)) => return Ok(None),
                Err(_) if !self.state.lock().addresses().contains(address) => {}
                Err(Refused::ForGood(error)) => return Err(error),
                // The process that had the id may be dead; the others will forget it soon.
                Err(Refused::InUse(_)) => {}
                Err(Refused::ForNow(why)) => {
                    missing.push(address.clone());
                    trouble = why;
                }
            }
        }
        if !missing.is_empty() {
            let founders = if missing.len() == 1 { "founder" } else { "founders" };
            let missing = missing.join(", ");
            let note =
                format!("it waits for the {founders} at {missing} ({trouble}). {WITHOUT_FOUNDERS}");
            self.transport.note(note);
        }
        *lock(&self.state.missing) = Some(missing);
        Ok(Some(answers))
    }

    /// The first founder on the list starts the log; the others wait for it.
    async fn begin(&self, list: Vec<Member>) -> Result<()> {
        self.transport.belong(cluster_of(list.iter().map(|member| member.id)));
        let tell = async {
            // The founder with the lowest address calls the others, so that they ask for the list at once.
            if list.iter().all(|member| self.me.address <= member.address) {
                let others = list.iter().filter(|member| member.id != self.me.id);
                let calls = others.map(|member| self.transport.call(&member.address));
                futures::future::join_all(calls).await;
            }
        };
        let log = async {
            let mut views = self.consensus.subscribe();
            let arrives = async { while !self.consensus.is_founded() && views.wait().await {} };
            let patience = self.clock.stretch(patience(&list, self.me.id));
            if tokio::time::timeout(patience, arrives).await.is_ok() {
                return Ok(());
            }
            let members = list.iter().map(|member| (member.id, member.clone()));
            self.consensus.found(members.collect()).await
        };
        futures::future::join(tell, log).await.1
    }
}
