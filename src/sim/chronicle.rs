//! Records each period of leadership: who led, why the leader changed, how long that took, and whether the best
//! possible voter won.

use crate::world::{SimVoter, World};
use hustings_core::election::RaftRole;
use hustings_core::ids::{NodeId, Term};
use hustings_core::record::{Record, RecordKind};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Why a period of leadership began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Cause {
    /// The cluster had no leader before.
    Founding,
    /// The previous leader handed over.
    Handover,
    /// The previous leader was lost.
    Failover,
    /// The previous leader had no fault, so its replacement is unexplained.
    Needless,
}

#[derive(Clone, Debug, PartialEq)]
pub struct LeadershipPeriod {
    pub term: Term,
    pub leader: NodeId,
    pub name: Arc<str>,
    /// Virtual time of the start.
    pub began: Duration,
    /// Virtual time at which the first write was acknowledged.
    pub accepted: Option<Duration>,
    pub cause: Cause,
    /// Virtual time at which the previous leader was lost or started to hand over.
    pub lost: Option<Duration>,
    /// The best-ranked voter that could win when the previous leader was lost. `None` if the survivors had no common
    /// ranking.
    pub best: Option<NodeId>,
    /// Terms since the previous period.
    pub terms: u64,
}

/// The loss or handover of the current leader, until the next one leads.
#[derive(Clone, Copy, Debug)]
struct Loss {
    at: Duration,
    best: Option<NodeId>,
    cause: Cause,
}

/// Collects the periods of leadership during a run.
#[derive(Default)]
pub(crate) struct Chronicle {
    reigns: Vec<LeadershipPeriod>,
    loss: Option<Loss>,
    stepped_down: Option<Duration>,
    /// The next leader is the first of a new cluster, whose terms may be lower.
    is_new_cluster: bool,
}

impl Chronicle {
    pub(super) fn on_record(&mut self, world: &World, node: NodeId, record: &Record) {
        match record.kind {
            RecordKind::BecameLeader => self.on_leader(world, node, record.term),
            RecordKind::HandoverStarted => {
                let at = world.elapsed();
                self.loss = Some(Loss { at, best: Some(record.subject), cause: Cause::Handover });
            }
            RecordKind::SteppedDown
                if self.reigns.last().is_some_and(|r| r.term == record.term) =>
            {
                self.stepped_down = Some(world.elapsed());
            }
            RecordKind::Fault => self.on_fault(world),
            _ => {}
        }
    }

    /// The first write of `term` was acknowledged.
    pub(super) fn on_accepted(&mut self, at: Duration, term: Term) {
        if let Some(reign) = self.reigns.iter_mut().rev().find(|reign| reign.term == term) {
            reign.accepted.get_or_insert(at);
        }
    }

    pub(super) fn on_new_cluster(&mut self) {
        self.is_new_cluster = true;
    }

    pub(super) fn take_reigns(&mut self) -> Vec<LeadershipPeriod> {
        std::mem::take(&mut self.reigns)
    }

    pub(super) fn last_term_led(&self) -> Option<Term> {
        self.reigns.last().map(|reign| reign.term)
    }

    /// If nobody leads now: why an election began, and when.
    pub(super) fn unfinished(&self, world: &World) -> Option<(Cause, Duration)> {
        match (self.reigns.last(), self.loss) {
            (None, _) => Some((Cause::Founding, Duration::ZERO)),
            (Some(reign), _) if still_leads(world, reign) => None,
            (_, Some(loss)) => Some((loss.cause, loss.at)),
            (_, None) => Some((Cause::Needless, self.stepped_down.unwrap_or(world.elapsed()))),
        }
    }

    fn on_leader(&mut self, world: &World, leader: NodeId, term: Term) {
        let is_first = std::mem::take(&mut self.is_new_cluster);
        let before = self.reigns.last().filter(|_| !is_first);
        if before.is_some_and(|reign| reign.term >= term) {
            return;
        }
        let loss = self.loss.take();
        self.stepped_down = None;
        let cause = match (before, loss) {
            (None, _) => Cause::Founding,
            (Some(_), Some(loss)) => loss.cause,
            (Some(_), None) => Cause::Needless,
        };
        let terms = term - before.map_or(0, |reign| reign.term);
        self.reigns.push(LeadershipPeriod {
            term,
            leader,
            name: world.name_of(leader),
            began: world.elapsed(),
            accepted: None,
            cause,
            lost: loss.map(|loss| loss.at),
            best: loss.and_then(|loss| loss.best),
            terms,
        });
    }

    fn on_fault(&mut self, world: &World) {
        let Some(reign) = self.reigns.last() else { return };
        if still_leads(world, reign) {
            self.loss = self.loss.filter(|loss| loss.cause == Cause::Handover);
        } else if self.loss.is_none_or(|loss| loss.cause == Cause::Handover) {
            let best = best_survivor(world, reign.leader);
            self.loss = Some(Loss { at: world.elapsed(), best, cause: Cause::Failover });
        }
    }
}

/// A leader that died and was started again leads no more.
fn still_leads(world: &World, reign: &LeadershipPeriod) -> bool {
    world.voter_of(reign.leader).is_some_and(|voter| {
        let view = voter.consensus.view();
        let leads_on = view.role == RaftRole::Leader && view.term == reign.term;
        leads_on && reaches_majority(world, &voter)
    })
}

fn in_touch(world: &World, a: NodeId, b: NodeId) -> bool {
    !world.table.fault(a, b).cut && !world.table.fault(b, a).cut
}

/// Healthy voters with working links to and from `voter`, including itself.
fn companions(world: &World, voter: &SimVoter) -> Vec<SimVoter> {
    let voters = voter.consensus.voters();
    let mut found = world.living();
    found.retain(|(_, other)| {
        let near = other.id == voter.id || in_touch(world, voter.id, other.id);
        voters.contains_key(&other.id) && other.instance.is_running() && near
    });
    found.into_iter().map(|(_, voter)| voter).collect()
}

fn reaches_majority(world: &World, voter: &SimVoter) -> bool {
    voter.instance.is_running()
        && companions(world, voter).len() > voter.consensus.voters().len() / 2
}

/// True if enough voters could vote for `voter` now.
fn can_win(world: &World, voter: &SimVoter) -> bool {
    let mine = voter.consensus.view().last_log;
    let companions = companions(world, voter);
    let granting = companions.iter().filter(|other| other.consensus.view().last_log <= mine);
    voter.instance.is_running() && granting.count() > voter.consensus.voters().len() / 2
}

/// The voter that a majority of the survivors ranks first among those that can win.
fn best_survivor(world: &World, lost: NodeId) -> Option<NodeId> {
    let survivors: Vec<SimVoter> = world
        .living()
        .into_iter()
        .map(|(_, voter)| voter)
        .filter(|voter| voter.id != lost && reaches_majority(world, voter))
        .collect();
    let able: Vec<NodeId> =
        survivors.iter().filter(|voter| can_win(world, voter)).map(|voter| voter.id).collect();
    let mut firsts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for voter in &survivors {
        let table = voter.consensus.table();
        let first = table.iter().find(|row| row.caught_up && able.contains(&row.node));
        if let Some(first) = first {
            *firsts.entry(first.node).or_default() += 1;
        }
    }
    firsts.into_iter().find(|(_, count)| *count > survivors.len() / 2).map(|(node, _)| node)
}
