//! Faults: machines are killed, frozen and cut off, leaders change for no reason, and now and then everything is down.

use super::HoursSim;
use super::actions::Action;
use crate::driver::id_of;
use std::time::Duration;

/// Mean time between two blackouts, and their length.
pub(super) const BLACKOUTS: Duration = Duration::from_hours(15);
const BLACKOUT: Duration = Duration::from_hours(1);

impl HoursSim {
    pub(super) fn fail(&mut self, machine: usize) {
        self.plan_in_about(self.pace.calm, Action::Fault { machine });
        self.inject_fault(machine);
    }

    /// A fault of a leader, just when it matters.
    pub(super) fn strike(&mut self, leader: usize) {
        let after = Duration::from_micros(self.rng.below(6_000) as u64);
        self.cluster.plan(after, Action::Strike { machine: leader });
    }

    pub(super) fn inject_fault(&mut self, machine: usize) {
        let is_spared = self.cluster.now >= self.end || self.pace.only_leader() == Some(machine);
        if is_spared || !self.is_able(machine) || self.node(machine).side() != 0 {
            return;
        }
        let kind = match self.rng.below(10) {
            0..4 if !self.pace.keeps_process(machine) => "kills",
            0..7 => "freezes",
            7..9 => "partitions",
            _ => "handovers",
        };
        *self.run.faults.entry(kind).or_default() += 1;
        match kind {
            "kills" => self.kill(machine),
            "freezes" => self.machines[machine].frozen = true,
            "partitions" => self.cut_off(machine),
            _ => return self.replace_leader(),
        }
        let mean = match self.rng.below(100) {
            0 => 3_600,
            1..10 => 240,
            _ => 12,
        };
        self.plan_in_about(Duration::from_secs(mean), Action::Repair { machine });
        self.reconsider();
    }

    /// Moves a machine to one of two far sides, perhaps together with others.
    fn cut_off(&mut self, machine: usize) {
        self.cluster.set_side(id_of(machine), 1 + self.rng.below(2) as u8);
        self.react(machine);
    }

    pub(super) fn repair(&mut self, machine: usize) {
        if !self.node(machine).is_up() {
            self.start(machine);
        }
        self.cluster.set_side(id_of(machine), 0);
        self.machines[machine].frozen = false;
        for input in std::mem::take(&mut self.machines[machine].held) {
            self.take(machine, input);
        }
        self.react(machine);
        self.reconsider();
    }

    pub(super) fn repair_all(&mut self) {
        (0..self.permanent).for_each(|machine| self.repair(machine));
    }

    pub(super) fn black_out(&mut self) {
        self.plan_in_about(BLACKOUTS, Action::Blackout);
        if self.cluster.now >= self.end || self.pace.keeps_process(0) {
            return;
        }
        *self.run.faults.entry("blackouts").or_default() += 1;
        let dark = self.about(BLACKOUT);
        for machine in 0..self.permanent {
            self.kill(machine);
            let back = dark + self.about(Duration::from_secs(5));
            self.cluster.plan(back, Action::Repair { machine });
        }
        self.reconsider();
    }
}
