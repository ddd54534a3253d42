//! Random failures of single nodes, and how each is repaired.

use crate::loads::{exponential, unit};
use crate::script::{Action, Director, Who};
use hustings_core::ids::NodeId;
use hustings_core::record::{Cause, Record};
use hustings_core::rng::SeededRng;
use hustings_node::net::faults::LinkFault;
use hustings_node::platform::lock;
use std::sync::Arc;
use std::time::Duration;
use strum::VariantArray;

/// The most that a failure of the kind `delay` adds to a message, one way.
const LONGEST_DELAY: Duration = Duration::from_millis(500);

/// Random failures: each node fails after an exponentially distributed time, and is repaired after another one.
#[derive(Clone, Debug, PartialEq)]
pub struct Failures {
    /// Mean time between failures of one node.
    pub mtbf: Duration,
    /// Mean time to repair.
    pub mttr: Duration,
    /// The kinds of failures, with equal probability.
    pub kinds: Vec<FailureKind>,
    /// True if a majority of the voters always stays healthy.
    pub spare_majority: bool,
    pub seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum FailureKind {
    /// The process dies and is restarted.
    Kill,
    /// The process is paused for a while.
    Freeze,
    /// The node is disconnected in both directions.
    Partition,
    /// The node is disconnected in one direction.
    OneWay,
    /// A tenth to a half of the node's messages are lost.
    Loss,
    /// The node's messages are late, by up to a heartbeat or up to half a second.
    Delay,
    /// The node's clock runs at half or double speed.
    Clock,
    /// Leadership is handed over, whatever the scores are.
    Handover,
    /// All voters lose power at the same time.
    PowerCut,
    /// The node loses power. Unsynced data may be there, missing or partly written.
    Torn,
    /// The node goes down, and a bit on its disk flips.
    Rot,
    /// The node's disk is full.
    Full,
    /// One sync of the node's disk fails.
    SyncError,
    /// Durable writes on the node's disk take 50 to 500 ms.
    SlowDisk,
    /// The process dies and is restarted at another address, which another node may have had.
    Move,
    /// All nodes are paused at the same time, as on one machine that is suspended.
    Suspend,
    /// No durable write to the node's disk returns.
    HungDisk,
    /// A follower restarts with a copy of its disk from a while ago.
    Rollback,
}

impl FailureKind {
    /// True if the failure needs a simulated disk.
    pub fn needs_disk(self) -> bool {
        use FailureKind as K;
        matches!(self, K::PowerCut | K::Torn | K::Rot | K::Full | K::SyncError | K::SlowDisk)
            || matches!(self, K::HungDisk | K::Rollback)
    }
}

/// Only one in this many power cuts and suspends happens, because each stops all voters.
const POWER_CUT_ONE_IN: usize = 4;

impl Director {
    /// Lets one node fail again and again until `until`.
    pub(super) async fn fail_by_chance(self, name: Arc<str>, failures: Failures, until: Duration) {
        let salt = xxhash_rust::xxh3::xxh3_64(name.as_bytes());
        let mut chance = SeededRng::seeded(failures.seed ^ salt);
        let world = self.world().clone();
        while world.elapsed() < until {
            world.clock.sleep(exponential(&mut chance, failures.mtbf)).await;
            if world.elapsed() >= until {
                return;
            }
            let kind = failures.kinds.get(chance.below(failures.kinds.len()));
            let Some(kind) = kind else { return };
            let harmless = matches!(kind, FailureKind::Handover | FailureKind::Clock);
            // If a majority of the disks loses data, the cluster may lose it too. So this failure always spares a
            // majority.
            let spared = failures.spare_majority || *kind == FailureKind::Rot;
            if !harmless && spared && !self.majority_stays_without(&name) {
                continue;
            }
            if matches!(kind, FailureKind::PowerCut | FailureKind::Suspend)
                && (failures.spare_majority || chance.below(POWER_CUT_ONE_IN) > 0)
            {
                continue;
            }
            if self.world().voter(&name).is_none() && (harmless || kind.needs_disk()) {
                continue;
            }
            self.fail(&name, *kind, &mut chance).await;
            let length = exponential(&mut chance, failures.mttr).min(failures.mttr * 10);
            match kind {
                FailureKind::Suspend => self.perform(Action::Suspend(length)).await,
                FailureKind::Rollback => {
                    self.perform(Action::Rollback(Who::Named(name.clone()), length)).await;
                }
                _ => {}
            }
            world.clock.sleep(length).await;
            self.repair(&name, *kind).await;
        }
    }

    /// True if the healthy voters without `name` are a majority. A node that returned without data counts only once it
    /// is a voter again and ready.
    fn majority_stays_without(&self, name: &Arc<str>) -> bool {
        let (world, voters) = (self.world(), self.world().voters());
        if !voters.iter().any(|(other, _)| other == name) {
            return true;
        }
        let whole = |id: NodeId| {
            let faults = voters.iter().map(|(_, other)| world.table.fault(id, other.id));
            faults.into_iter().all(|fault| fault == LinkFault::default())
        };
        let well = voters.iter().filter(|(other, voter)| {
            let seated = || voter.consensus.voters().contains_key(&voter.id);
            let is_ready = || {
                let has_values = world.count_values(|figures| figures.stored > 0);
                !has_values || world.place(other).is_none_or(|place| place.has_caught_up())
            };
            other != name
                && voter.instance.is_running()
                && whole(voter.id)
                && seated()
                && is_ready()
        });
        well.count() > voters.len() / 2
    }

    async fn fail(&self, name: &Arc<str>, kind: FailureKind, chance: &mut SeededRng) {
        let who = Who::Named(name.clone());
        let ms = Duration::from_millis;
        let none = LinkFault::default();
        let action = match kind {
            FailureKind::Kill => Action::Kill(who),
            FailureKind::Move => Action::Move(who),
            FailureKind::Freeze => Action::Freeze(who),
            FailureKind::Partition => Action::Isolate(who),
            FailureKind::OneWay => {
                let fault = LinkFault { cut: true, ..none };
                match chance.below(2) {
                    0 => Action::Link(Some(who), None, fault),
                    _ => Action::Link(None, Some(who), fault),
                }
            }
            FailureKind::Loss => {
                let fault = LinkFault { drop_ratio: 0.1 + 0.4 * unit(chance), ..none };
                Action::Link(Some(who), None, fault)
            }
            FailureKind::Delay => {
                let most = [ms(20), LONGEST_DELAY][chance.below(2)];
                let fault = LinkFault { delay: most / 10, jitter: most - most / 10, ..none };
                Action::Link(Some(who), None, fault)
            }
            FailureKind::Clock => Action::ClockRate(who, [0.5, 2.0][chance.below(2)]),
            FailureKind::Handover => Action::Handover(None),
            FailureKind::PowerCut => Action::PowerCut(None),
            FailureKind::Torn => Action::PowerCut(Some(who)),
            FailureKind::Rot => Action::Rot(who),
            FailureKind::Full => Action::Full(who),
            FailureKind::SyncError => Action::SyncError(who),
            FailureKind::HungDisk => Action::HungDisk(who),
            // These need their length, and end by themselves.
            FailureKind::Suspend | FailureKind::Rollback => return,
            FailureKind::SlowDisk => Action::SlowDisk(who, ms(50) + ms(450).mul_f64(unit(chance))),
        };
        self.perform(action).await;
    }

    async fn repair(&self, name: &Arc<str>, kind: FailureKind) {
        let who = Who::Named(name.clone());
        match kind {
            FailureKind::Kill | FailureKind::Move => self.perform(Action::Restart(who)).await,
            FailureKind::Freeze => self.perform(Action::Resume(who)).await,
            FailureKind::Clock => self.perform(Action::ClockRate(who, 1.0)).await,
            FailureKind::Handover | FailureKind::Suspend | FailureKind::Rollback => {}
            FailureKind::Torn
            | FailureKind::Rot
            | FailureKind::Full
            | FailureKind::SyncError
            | FailureKind::HungDisk
            | FailureKind::SlowDisk => {
                self.repair_disk(name);
                self.perform(Action::Restart(who)).await;
            }
            FailureKind::PowerCut => {
                for (name, _) in self.world().voters() {
                    self.perform(Action::Restart(Who::Named(name))).await;
                }
            }
            FailureKind::Partition
            | FailureKind::OneWay
            | FailureKind::Loss
            | FailureKind::Delay => self.repair_links(name),
        }
    }

    pub(super) fn repair_links(&self, name: &Arc<str>) {
        let Some((id, ..)) = self.world().process_of(name) else { return };
        self.world().lags().retain(|(_, voter)| *voter != id);
        lock(&self.world().obstructed).retain(|(node, _)| *node != id);
        for other in self.ids() {
            for (from, to) in [(id, other), (other, id)] {
                // Removing a fault never fails.
                let _ = self.world().table.set(from, to, LinkFault::default());
            }
        }
        self.world().record_fault(id, id, Record::fault(Cause::HEALED), 0.0);
    }
}
