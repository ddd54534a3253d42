//! Faults of whole machines: a suspend, a disk that hangs, and a disk that is rolled back. Each checks G23: time spent
//! suspended counts, and a leader whose disk hangs hands over.

use crate::bugs::Bug;
use crate::disk::{Defects, Down, SimulatedDisk};
use crate::script::Director;
use crate::world::{SimVoter, World};
use hustings_core::ids::{NodeId, Term};
use hustings_core::record::{Cause, Record};
use hustings_node::driver::Request;
use hustings_node::platform::{lock, spawn};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Over a suspend, the clock of the log may lose or gain this many milliseconds.
const CLOCK_TOLERANCE_MS: i64 = 1_000;
/// After a suspend, its effect on the clock of the log is checked if there is a leader within so many looks.
const LOOKS_AFTER_SUSPEND: u32 = 20;
/// Beyond the disk's timeout, a leader has this long to hand over.
const HANDOVER: Duration = Duration::from_secs(7);

/// A copy of a voter's disk.
pub(super) struct Image {
    node: NodeId,
    term: Term,
    disk: SimulatedDisk,
}

impl Director {
    /// Pauses all nodes for `length`, as on one machine that is suspended.
    pub(super) async fn suspend(self, length: Duration) {
        let world = self.world();
        let was_well = world.voters().iter().all(|(_, voter)| is_well(world, voter));
        let lag = log_lag_ms(world).await.filter(|_| was_well);
        if world.is_repaired.load(SeqCst) {
            return;
        }
        let faults = world.faults();
        world.record_fault(
            NodeId(0),
            NodeId(0),
            Record::fault(Cause::SUSPENDED),
            length.as_secs_f64(),
        );
        let mut asleep = world.names();
        asleep.retain(|name| self.nodes.freeze(name));
        world.clock.sleep(length).await;
        for name in &asleep {
            if let (Some(Bug::SuspendNotCounted), Some((.., clock))) =
                (world.bug, world.process_of(name))
            {
                clock.resume_unaware();
            }
            self.nodes.resume(name);
        }
        let own_faults = 1 + 2 * asleep.len() as u64;
        for _ in 0..LOOKS_AFTER_SUSPEND {
            world.clock.sleep(LOOK_EVERY).await;
            let (Some(before), Some(after)) = (lag, log_lag_ms(world).await) else { continue };
            if world.faults() == faults + own_faults && (after - before).abs() > CLOCK_TOLERANCE_MS
            {
                let lost = after - before;
                world.broken("G23", format!("the log lost {lost} ms over a suspend of {length:?}"));
            }
            return;
        }
    }

    /// Lets all writes to the disk of `name` hang until it is repaired.
    pub(super) fn hang_disk(&self, name: &str) {
        let Some((id, disk)) = self.nodes.disk(name) else { return };
        disk.change_defects(|it| it.hung = true);
        self.world().record_fault(id, id, Record::fault(Cause::HUNG_DISK), 0.0);
        let limit = self.nodes.config.limits.disk_timeout + HANDOVER;
        if let Some(voter) = self.world().voter(name) {
            spawn(expect_handover(self.world().clone(), voter, disk, limit));
        }
    }

    /// Copies the disk of `name`, as a snapshot of its machine does.
    pub(super) fn take_image(&self, name: &str) -> Option<Image> {
        let (voter, (node, disk)) = (self.world().voter(name)?, self.nodes.disk(name)?);
        Some(Image { node, term: voter.consensus.view().term, disk: disk.reopened(Down::Process) })
    }

    /// Restarts a follower with an earlier copy of its disk, if its leader can detect that: the term is the same, and
    /// all voters are well. Other rollbacks break Raft's assumptions.
    pub(super) async fn roll_back(&self, name: &Arc<str>, image: Image) {
        let world = self.world();
        let voters = world.voters();
        let is_steady = |(_, voter): &(Arc<str>, SimVoter)| {
            let view = voter.consensus.view();
            let has_leader = view.leader.is_some_and(|leader| leader != image.node);
            is_well(world, voter) && view.term == image.term && has_leader
        };
        let is_same = world.voter(name).is_some_and(|voter| voter.id == image.node);
        if world.is_repaired.load(SeqCst)
            || voters.len() < 3
            || !is_same
            || !voters.iter().all(is_steady)
        {
            return;
        }
        self.nodes.kill(name).await;
        self.nodes.replace_disk(name, image.disk);
        world.record_fault(image.node, image.node, Record::fault(Cause::ROLLED_BACK), 0.0);
        // A node that cannot start is detected later, because it never catches up.
        let _ = self.nodes.restart(name).await;
    }
}

impl World {
    /// True if a disk hangs, and its voter's `limits.disk_timeout_s` has not passed yet. A leader may then have its
    /// lease although it cannot commit.
    pub(crate) fn has_unnoticed_hung_disk(&self) -> bool {
        let mut disks = self.living().into_iter().filter_map(|(_, voter)| voter.disk);
        disks.any(|(disk, storage)| disk.defects().hung && !storage.health().is_hung())
    }
}

/// True if the voter has its seat and its large values, and neither it nor its links have a fault.
fn is_well(world: &World, voter: &SimVoter) -> bool {
    voter.instance.is_running()
        && !voter.clock.is_wrong()
        && lock(&world.obstructed).iter().all(|(node, _)| *node != voter.id)
        && voter.disk.as_ref().is_none_or(|(disk, _)| disk.defects() == Defects::default())
        && voter.consensus.voters().contains_key(&voter.id)
        && world.place_of(voter.id).is_none_or(|place| place.has_caught_up())
        && world.voters().iter().all(|(_, other)| world.is_link_sound(voter.id, other.id))
}

/// True if the voter is not paused and has a true clock, and at least two others are there, all of them well.
pub(super) fn is_replaceable(world: &World, voter: &SimVoter) -> bool {
    let voters = world.voters();
    let mut others = voters.iter().filter(|(_, other)| other.id != voter.id);
    !voter.instance.is_frozen()
        && !voter.clock.is_wrong()
        && voters.len() >= 3
        && others.all(|(_, other)| is_well(world, other))
}

/// How far the leader's clock of the log is behind the true time.
async fn log_lag_ms(world: &World) -> Option<i64> {
    let leader = world.places().into_iter().find(|it| it.leads() && !it.instance.is_frozen())?;
    let log_ms = leader.driver.ask(Request::LogTime).await.ok()?;
    Some((world.clock.today_us() / 1_000) as i64 - log_ms as i64)
}

async fn expect_handover(world: Arc<World>, voter: SimVoter, disk: SimulatedDisk, limit: Duration) {
    let Some((_, storage)) = &voter.disk else { return };
    let mut stayed = Duration::ZERO;
    while disk.defects().hung && !voter.instance.has_ended() {
        world.clock.sleep(LOOK_EVERY).await;
        let voters = world.voters();
        let others = voters.iter().filter(|(_, other)| other.id != voter.id);
        let view = voter.consensus.view();
        // With its hung disk it cannot learn of the term of its successor.
        let is_replaced = others
            .map(|(_, other)| other.consensus.view())
            .any(|other| other.ready && other.term > view.term);
        let could_hand_over = view.ready
            && !is_replaced
            && storage.health().oldest_operation().is_some()
            && is_replaceable(&world, &voter);
        stayed = if could_hand_over { stayed + LOOK_EVERY } else { Duration::ZERO };
        if stayed > limit {
            return world.broken("G23", format!("{} leads {stayed:?} with a hung disk", voter.id));
        }
    }
}
