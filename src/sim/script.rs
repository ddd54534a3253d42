//! Faults and requests in a simulation, at given times.

use crate::disk::Defects;
use crate::invariants::{Fact, PaperFact};
use crate::nodes::Nodes;
use crate::world::{SimVoter, World};
use hustings_core::election::handover::HandoverReason;
use hustings_core::election::stalls::Failure;
use hustings_core::ids::{NodeId, TaskId};
use hustings_core::record::{Cause, Record};
use hustings_core::state::command::{Batch, Command};
use hustings_node::net::faults::LinkFault;
use hustings_node::platform::random::random_u64;
use hustings_node::platform::{lock, spawn};
use hustings_node::raft::planned::CALLBACKS_TIMEOUT;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// The node that an action affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Who {
    /// The leader at that time.
    Leader,
    /// The best-ranked other live voter at that time.
    Best,
    /// A random voter that runs, and neither leads nor lags at that time.
    Follower,
    Named(Arc<str>),
}

/// A fault, its end, or a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Ends a node without a shutdown.
    Kill(Who),
    /// Ends a node, which gets another address for its next start.
    Move(Who),
    /// Restarts a dead node.
    Restart(Who),
    /// Pauses a node.
    Freeze(Who),
    /// Resumes a paused node.
    Resume(Who),
    /// Disconnects groups of nodes from each other.
    Partition(Vec<Vec<Who>>),
    /// Disconnects a node from all others.
    Isolate(Who),
    /// Ends the faults of all links of a node, and its lag.
    Reconnect(Who),
    /// A voter campaigns at once, without a poll.
    Campaign(Who),
    /// The leader appends an entry. From it on, a voter gets this leader's heartbeats, but not its entries.
    Lag(Who),
    /// No call reaches a node, while its own calls are answered.
    Firewall(Who),
    /// A node loses the large packets that it sends: its entries, but not its heartbeats.
    Narrow(Who),
    /// Sets the fault of messages from one node to another; `None`: all nodes.
    Link(Option<Who>, Option<Who>, LinkFault),
    /// Sets the speed of a node's clock.
    ClockRate(Who, f64),
    /// Hands leadership to this voter, or to the best other one.
    Handover(Option<Who>),
    /// Removes a node from the voters.
    Unseat(Who),
    /// Makes a node a voter.
    Seat(Who),
    /// These nodes lose power at the same time; `None`: all voters.
    PowerCut(Option<Who>),
    /// Ends a node, and flips one bit on its disk.
    Rot(Who),
    /// Fills a node's disk.
    Full(Who),
    /// Lets the next sync of a node's disk fail.
    SyncError(Who),
    /// Sets the time of durable writes on a node's disk; zero: the normal time.
    SlowDisk(Who, Duration),
    /// No durable write to a node's disk returns, until the node is killed.
    HungDisk(Who),
    /// Copies the disk of a follower, and after this time restarts the node with that copy.
    Rollback(Who, Duration),
    /// Pauses all nodes for this time.
    Suspend(Duration),
    /// Ends all faults of links.
    Heal,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// Virtual time since the start.
    pub at: Duration,
    pub action: Action,
}

/// Performs actions and failures on the nodes of one world.
#[derive(Clone)]
pub(super) struct Director {
    pub(super) nodes: Nodes,
}

impl Director {
    pub(super) fn world(&self) -> &Arc<World> {
        &self.nodes.world
    }

    /// Performs `steps` in order of time. To restart or resume the leader means the last one that a step has stopped,
    /// and to reconnect it the last one that a step has isolated.
    pub(super) async fn play(self, mut steps: Vec<Step>) {
        steps.sort_by_key(|step| step.at);
        let (mut stopped, mut isolated) = (Who::Leader, Who::Leader);
        for step in steps {
            let now = self.world().elapsed();
            self.world().clock.sleep(step.at.saturating_sub(now)).await;
            let action = match step.action {
                Action::Restart(Who::Leader) => Action::Restart(stopped.clone()),
                Action::Resume(Who::Leader) => Action::Resume(stopped.clone()),
                action @ (Action::Kill(Who::Leader) | Action::Freeze(Who::Leader)) => {
                    stopped = self.name(&Who::Leader).map_or(stopped, Who::Named);
                    action
                }
                Action::Reconnect(Who::Leader) => Action::Reconnect(isolated.clone()),
                action @ (Action::Isolate(Who::Leader)
                | Action::Firewall(Who::Leader)
                | Action::Narrow(Who::Leader)) => {
                    isolated = self.name(&Who::Leader).map_or(isolated, Who::Named);
                    action
                }
                action => action,
            };
            if !self.is_possible(&action) {
                self.world().results().skipped.push(step.at);
            }
            self.perform(action).await;
        }
    }

    /// False if the action is about a leader or a best voter that does not exist now, or puts a node in two groups.
    fn is_possible(&self, action: &Action) -> bool {
        use Action::*;
        // A follower is drawn at random, and asking for one twice would change the run.
        let exists = |who: &Who| *who == Who::Follower || self.name(who).is_some();
        match action {
            Kill(who)
            | Move(who)
            | Freeze(who)
            | Isolate(who)
            | Campaign(who)
            | Firewall(who)
            | Narrow(who)
            | Unseat(who)
            | Seat(who)
            | Rot(who)
            | Full(who)
            | SyncError(who)
            | ClockRate(who, _)
            | SlowDisk(who, _)
            | HungDisk(who)
            | Rollback(who, _)
            | PowerCut(Some(who)) => exists(who),
            Lag(who) | Handover(Some(who)) => exists(who) && exists(&Who::Leader),
            Handover(None) => exists(&Who::Leader),
            Link(from, to, _) => from.iter().chain(to).all(exists),
            Partition(groups) => {
                let mut group_of = BTreeMap::new();
                let mut members =
                    (0..).zip(groups).flat_map(|(n, all)| all.iter().map(move |who| (n, who)));
                members.all(|(group, who)| {
                    *who == Who::Follower
                        || self
                            .name(who)
                            .is_some_and(|name| *group_of.entry(name).or_insert(group) == group)
                })
            }
            Restart(_) | Resume(_) | Reconnect(_) | PowerCut(None) | Suspend(_) | Heal => true,
        }
    }

    fn name(&self, who: &Who) -> Option<Arc<str>> {
        let living = self.world().living();
        let leader = living
            .iter()
            .filter(|(_, voter)| voter.consensus.view().leader == Some(voter.id))
            .max_by_key(|(_, voter)| voter.consensus.view().term);
        match who {
            Who::Named(name) => Some(name.clone()),
            Who::Leader => leader.map(|(name, _)| name.clone()),
            Who::Follower => {
                let (leader, lags) = (leader.map(|(_, voter)| voter.id), self.world().lags());
                let follows = |voter: &SimVoter| {
                    let lags = leader.is_some_and(|leader| lags.contains(&(leader, voter.id)));
                    Some(voter.id) != leader && !lags && !voter.instance.is_frozen()
                };
                let found: Vec<_> = living.iter().filter(|(_, voter)| follows(voter)).collect();
                let drawn = random_u64().checked_rem(found.len() as u64)?;
                found.get(drawn as usize).map(|(name, _)| name.clone())
            }
            Who::Best => {
                let (_, leader) = leader?;
                let table = leader.consensus.table();
                let best = table.iter().map(|row| row.node).find(|node| {
                    *node != leader.id && living.iter().any(|(_, voter)| voter.id == *node)
                });
                best.map(|node| self.world().name_of(node))
            }
        }
    }

    fn id(&self, who: &Who) -> Option<NodeId> {
        self.world().process_of(&self.name(who)?).map(|(id, ..)| id)
    }

    fn voter(&self, who: &Who) -> Option<SimVoter> {
        self.world().voter(&self.name(who)?)
    }

    /// Does nothing if the action names a node that does not exist now.
    pub(super) async fn perform(&self, action: Action) {
        self.try_perform(action).await;
    }

    async fn try_perform(&self, action: Action) -> Option<()> {
        let world = self.world();
        match action {
            Action::Kill(who) => _ = self.nodes.kill(&self.name(&who)?).await,
            Action::Move(who) => self.move_node(&self.name(&who)?).await,
            // A node that cannot start is treated as one that stays dead.
            Action::Restart(who) => _ = self.nodes.restart(&self.name(&who)?).await,
            Action::Freeze(who) => _ = self.nodes.freeze(&self.name(&who)?),
            Action::Resume(who) => _ = self.nodes.resume(&self.name(&who)?),
            Action::Partition(groups) => self.partition(&groups),
            Action::Isolate(who) => self.isolate(self.name(&who)?),
            Action::Reconnect(who) => self.repair_links(&self.name(&who)?),
            Action::Campaign(who) => self.campaign(&self.voter(&who)?),
            Action::Lag(who) => self.lag(&who).await,
            Action::Firewall(who) => self.obstruct(&self.name(&who)?, Failure::Calls),
            Action::Narrow(who) => self.obstruct(&self.name(&who)?, Failure::Entries),
            Action::Link(from, to, fault) => self.set_links(from.as_ref(), to.as_ref(), fault),
            Action::ClockRate(who, rate) => self.set_rate(&who, rate),
            Action::Handover(to) => self.hand_over(to.as_ref()),
            Action::Unseat(who) => self.nodes.change_seat(&self.name(&who)?, false),
            Action::Seat(who) => self.nodes.change_seat(&self.name(&who)?, true),
            Action::PowerCut(who) => self.cut_power(who.as_ref()).await,
            Action::Rot(who) => {
                let name = self.name(&who)?;
                if self.nodes.kill(&name).await
                    && let Some((id, disk)) = self.nodes.disk(&name)
                {
                    disk.rot(random_u64());
                    world.record_fault(id, id, Record::fault(Cause::ROT), 0.0);
                }
            }
            Action::Full(who) => self.with_disk(&who, Cause::FULL, 0.0, |it| it.full = true),
            Action::SyncError(who) => {
                self.with_disk(&who, Cause::SYNC_ERROR, 0.0, |it| it.sync_fails = true);
            }
            Action::SlowDisk(who, slow) => {
                let (value, slow) = (slow.as_secs_f64(), (!slow.is_zero()).then_some(slow));
                self.with_disk(&who, Cause::SLOW_DISK, value, |it| it.slow = slow);
            }
            Action::HungDisk(who) => self.hang_disk(&self.name(&who)?),
            Action::Rollback(who, age) => self.roll_back_later(self.name(&who)?, age),
            Action::Suspend(length) => drop(spawn(self.clone().suspend(length))),
            Action::Heal => {
                world.table.heal();
                world.lags().clear();
                lock(&world.obstructed).clear();
                world.record_fault(NodeId(0), NodeId(0), Record::fault(Cause::HEALED), 0.0);
            }
        }
        Some(())
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        let names = self.world().names().into_iter();
        names.filter_map(|name| self.world().process_of(&name).map(|(id, ..)| id))
    }

    fn partition(&self, groups: &[Vec<Who>]) {
        let ids: Vec<Vec<NodeId>> = groups
            .iter()
            .map(|group| group.iter().filter_map(|who| self.id(who)).collect())
            .collect();
        let names = |group: &Vec<NodeId>| {
            group.iter().map(|id| self.world().name_of(*id).to_string()).collect()
        };
        if self.world().table.partition(&ids).is_ok() {
            let fault = Record::partition(ids.iter().map(names).collect());
            self.world().record_fault(NodeId(0), NodeId(0), fault, 0.0);
        }
    }

    fn isolate(&self, name: Arc<str>) {
        let others = self.world().names().into_iter();
        let others = others.filter(|other| *other != name).map(Who::Named).collect();
        self.partition(&[vec![Who::Named(name)], others]);
    }

    fn campaign(&self, voter: &SimVoter) {
        if voter.instance.is_running() {
            self.world().note(Fact::Disturbed);
            self.world().note_for_paper(PaperFact::Interrupted { node: voter.id });
            voter.consensus.campaign();
        }
    }

    async fn lag(&self, who: &Who) {
        let (Some(leader), Some(voter)) = (self.voter(&Who::Leader), self.id(who)) else { return };
        self.world().lags().insert((leader.id, voter));
        let at_ms = self.world().elapsed().as_millis() as u64;
        // No task has this id, so the entry changes nothing.
        let entry = Batch { at_ms, commands: vec![Command::Cancel { task: TaskId(u128::MAX) }] };
        drop(leader.consensus.propose(leader.consensus.view().term, entry).await);
    }

    fn set_links(&self, from: Option<&Who>, to: Option<&Who>, fault: LinkFault) {
        let all = || self.ids().collect();
        let ids = |who: Option<&Who>| -> BTreeSet<NodeId> {
            who.map_or_else(all, |who| self.id(who).into_iter().collect())
        };
        let (speakers, listeners) = (ids(from), ids(to));
        for speaker in &speakers {
            for listener in listeners.iter().filter(|listener| *listener != speaker) {
                if self.world().table.set(*speaker, *listener, fault).is_ok() {
                    let (cause, value) = describe(&fault);
                    self.world().record_fault(*speaker, *listener, Record::fault(cause), value);
                }
            }
        }
    }

    fn set_rate(&self, who: &Who, rate: f64) {
        let Some(voter) = self.voter(who) else { return };
        voter.clock.set_rate(rate);
        self.name(who).iter().for_each(|name| self.nodes.nudge(name));
        self.world().record_fault(voter.id, voter.id, Record::fault(Cause::CLOCK), rate);
    }

    async fn cut_power(&self, who: Option<&Who>) {
        let all = || self.world().voters().into_iter().map(|(name, _)| name).collect();
        let names: Vec<Arc<str>> = who.map_or_else(all, |who| self.name(who).into_iter().collect());
        // All nodes end before anything else happens.
        for (_, voter) in self.world().living() {
            if names.len() > 1 {
                self.world().record_fault(voter.id, voter.id, Record::fault(Cause::POWER_CUT), 0.0);
            }
        }
        for name in names {
            self.nodes.cut_power(&name, random_u64()).await;
        }
    }

    fn roll_back_later(&self, name: Arc<str>, age: Duration) {
        let Some(image) = self.take_image(&name) else { return };
        let this = self.clone();
        spawn(async move {
            this.world().clock.sleep(age).await;
            this.roll_back(&name, image).await;
        });
    }

    fn with_disk(&self, who: &Who, what: Cause, value: f64, act: impl FnOnce(&mut Defects)) {
        let found = self.name(who).and_then(|name| self.nodes.disk(&name));
        if let Some((id, disk)) = found {
            disk.change_defects(act);
            self.world().record_fault(id, id, Record::fault(what), value);
        }
    }

    fn hand_over(&self, to: Option<&Who>) {
        let to = to.and_then(|who| self.id(who));
        if let Some(leader) = self.voter(&Who::Leader) {
            spawn(async move {
                // The next leader shows whether the transfer succeeded.
                let _ = leader
                    .consensus
                    .hand_over(to, HandoverReason::Requested, CALLBACKS_TIMEOUT)
                    .await;
            });
        }
    }

    pub(super) fn repair_disk(&self, name: &str) {
        if let Some((id, disk)) = self.nodes.disk(name) {
            disk.change_defects(|it| *it = Defects::default());
            self.world().record_fault(id, id, Record::fault(Cause::DISK_MENDED), 0.0);
        }
    }

    /// Ends all faults.
    pub(super) async fn repair_all(&self) {
        self.world().is_repaired.store(true, SeqCst);
        self.perform(Action::Heal).await;
        for name in self.world().names() {
            self.nodes.resume(&name);
            self.repair_disk(&name);
            if let Some((_, _, clock)) = self.world().process_of(&name) {
                clock.set_rate(1.0);
            }
            self.nodes.nudge(&name);
            // A node that cannot start is detected later, because it never catches up.
            let _ = self.nodes.restart(&name).await;
        }
    }
}

/// A fault of a link as text and value for the history.
fn describe(fault: &LinkFault) -> (Cause, f64) {
    match fault {
        LinkFault { cut: true, .. } => (Cause::CUT, 0.0),
        LinkFault { drop_ratio, .. } if *drop_ratio > 0.0 => (Cause::LOSSY, *drop_ratio),
        LinkFault { delay, jitter, .. } if !(*delay + *jitter).is_zero() => {
            (Cause::DELAYED, (*delay + *jitter / 2).as_secs_f64())
        }
        _ => (Cause::HEALED, 0.0),
    }
}
