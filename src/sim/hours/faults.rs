//! Faults: machines are killed, frozen and cut off, leaders change for no reason, and now and then everything is down.

use super::HoursSim;
use super::agenda::Happening;
use std::time::Duration;

/// Mean time between two faults of one machine.
const CALM: Duration = Duration::from_secs(900);
/// Mean time between two blackouts, and their length.
const BLACKOUTS: Duration = Duration::from_secs(15 * 3_600);
const BLACKOUT: Duration = Duration::from_secs(3_600);

impl HoursSim {
    pub(super) fn plan_fault(&mut self, machine: usize) {
        let at = self.now.after(self.about(CALM));
        self.agenda.add(at, Happening::Fault { machine });
    }

    pub(super) fn plan_blackout(&mut self) {
        let at = self.now.after(self.about(BLACKOUTS));
        self.agenda.add(at, Happening::Blackout);
    }

    pub(super) fn fail(&mut self, machine: usize) {
        self.plan_fault(machine);
        self.hurt(machine);
    }

    /// A fault of a leader, just when it matters.
    pub(super) fn strike(&mut self, leader: usize) {
        let at = self.now.after(Duration::from_micros(self.chance.below(6_000) as u64));
        self.agenda.add(at, Happening::Strike { machine: leader });
    }

    pub(super) fn hurt(&mut self, machine: usize) {
        let host = &mut self.machines[machine];
        if self.now >= self.end || !host.is_able() || host.side != 0 {
            return;
        }
        let kind = match self.chance.below(10) {
            0..4 => "kills",
            4..7 => "freezes",
            7..9 => "partitions",
            _ => "handovers",
        };
        *self.run.faults.entry(kind).or_default() += 1;
        match kind {
            "kills" => self.kill(machine),
            "freezes" => self.machines[machine].frozen = true,
            "partitions" => self.cut_off(machine),
            _ => return self.replace_chief(),
        }
        let mean = match self.chance.below(100) {
            0 => 3_600,
            1..10 => 240,
            _ => 12,
        };
        let back = self.now.after(self.about(Duration::from_secs(mean)));
        self.agenda.add(back, Happening::Mend { machine });
        self.reconsider();
    }

    /// Moves a machine to one of two far sides, perhaps together with others.
    fn cut_off(&mut self, machine: usize) {
        self.machines[machine].side = 1 + self.chance.below(2) as u8;
        let apart = |(_, (leader, worker)): &(&u64, &(usize, usize))| {
            self.machines[*leader].side != self.machines[*worker].side
        };
        let cut: Vec<u64> = self.streams.iter().filter(apart).map(|(stream, _)| *stream).collect();
        for stream in cut {
            self.end_stream(stream);
        }
    }

    pub(super) fn mend(&mut self, machine: usize) {
        let host = &mut self.machines[machine];
        host.side = 0;
        if !host.up {
            self.start(machine);
        } else if host.frozen {
            host.frozen = false;
            for input in std::mem::take(&mut host.held) {
                self.take(machine, input);
            }
        }
        self.reconsider();
    }

    pub(super) fn mend_all(&mut self) {
        (0..self.machines.len()).for_each(|machine| self.mend(machine));
    }

    pub(super) fn black_out(&mut self) {
        self.plan_blackout();
        if self.now >= self.end {
            return;
        }
        *self.run.faults.entry("blackouts").or_default() += 1;
        let dark = self.about(BLACKOUT);
        for machine in 0..self.machines.len() {
            if self.machines[machine].up {
                self.kill(machine);
            }
            let back = self.now.after(dark + self.about(Duration::from_secs(5)));
            self.agenda.add(back, Happening::Mend { machine });
        }
        self.reconsider();
    }
}
