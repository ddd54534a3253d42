//! Measures how long machines are idle although there is work within their reach.

use hustings_core::MonotonicTime;
use hustings_core::load::Position;
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Starving {
    /// The machines from which each one may steal; `None`: all.
    neighbours: Option<Vec<Vec<usize>>>,
    /// Whether tasks wait on each machine.
    rich: Vec<bool>,
    /// Number of neighbours on which tasks wait. If all are neighbours, `rich_at_all` is used.
    rich_near: Vec<usize>,
    rich_at_all: usize,
    /// Machines that the leader may assign tasks to.
    reached: Vec<bool>,
    /// True if tasks are queued at the leader.
    waiting: bool,
    free: Vec<bool>,
    since: Vec<Option<MonotonicTime>>,
    /// The idle times that have ended.
    spells: Vec<Duration>,
    from: Option<MonotonicTime>,
}

impl Starving {
    /// Machines at `places` that may steal within `reach`.
    pub(crate) fn new(places: &[Position], reach: f64) -> Self {
        let count = places.len();
        let near = |i: usize| {
            let within = |j: &usize| *j != i && places[i].distance(&places[*j]) <= reach;
            (0..count).filter(within).collect()
        };
        Starving {
            neighbours: reach.is_finite().then(|| (0..count).map(near).collect()),
            rich: vec![false; count],
            rich_near: vec![0; count],
            reached: vec![false; count],
            free: vec![false; count],
            since: vec![None; count],
            ..Starving::default()
        }
    }

    /// Starts the measurement. Machines that are idle now count from now.
    pub(crate) fn begin(&mut self, now: MonotonicTime) {
        self.from = Some(now);
        self.spells.clear();
        for since in self.since.iter_mut().flatten() {
            *since = now;
        }
    }

    /// The leader has changed, and with it the machines within its reach.
    pub(crate) fn see_reach(&mut self, now: MonotonicTime, reached: Vec<bool>) {
        self.reached = reached;
        self.look_at_all(now);
    }

    /// Sets whether tasks are queued at the leader.
    pub(crate) fn see_waiting(&mut self, now: MonotonicTime, waiting: bool) {
        if self.waiting != waiting {
            self.waiting = waiting;
            self.look_at_all(now);
        }
    }

    /// Sets whether tasks wait on a machine, and whether it has a free slot.
    pub(crate) fn see_machine(
        &mut self,
        now: MonotonicTime,
        machine: usize,
        rich: bool,
        free: bool,
    ) {
        self.free[machine] = free;
        if self.rich[machine] != rich {
            self.rich[machine] = rich;
            let step = |count: usize| if rich { count + 1 } else { count.saturating_sub(1) };
            self.rich_at_all = step(self.rich_at_all);
            match self.neighbours.as_ref().map(|all| all[machine].clone()) {
                Some(near) => {
                    for other in near {
                        self.rich_near[other] = step(self.rich_near[other]);
                        self.look_at(now, other);
                    }
                }
                // Only the first and the last such machine change anything for others.
                None if self.rich_at_all <= 1 => self.look_at_all(now),
                None => {}
            }
        }
        self.look_at(now, machine);
    }

    fn look_at_all(&mut self, now: MonotonicTime) {
        (0..self.free.len()).for_each(|machine| self.look_at(now, machine));
    }

    fn look_at(&mut self, now: MonotonicTime, machine: usize) {
        let near = match self.neighbours {
            Some(_) => self.rich_near[machine],
            None => self.rich_at_all,
        };
        let work = near > 0 || (self.waiting && self.reached[machine]);
        match (self.free[machine] && work, self.since[machine]) {
            (true, None) => self.since[machine] = Some(now),
            (false, Some(since)) => {
                self.since[machine] = None;
                if self.from.is_some() && now > since {
                    self.spells.push(now.since(since));
                }
            }
            _ => {}
        }
    }

    /// All idle times, shortest first.
    pub(crate) fn end(mut self, now: MonotonicTime) -> Vec<Duration> {
        let open = self.since.iter().flatten().map(|since| now.since(*since));
        let mut spells: Vec<Duration> =
            self.spells.drain(..).chain(open).filter(|s| !s.is_zero()).collect();
        spells.sort_unstable();
        spells
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> MonotonicTime {
        MonotonicTime(ms * 1_000)
    }

    fn row(count: usize) -> Vec<Position> {
        (0..count).map(|i| Position { x: i as f64, y: 0.0 }).collect()
    }

    #[test]
    fn only_work_within_reach_makes_idleness_a_spell() {
        let mut starving = Starving::new(&row(4), 1.0);
        starving.begin(at(0));
        for machine in 1..4 {
            starving.see_machine(at(0), machine, false, true);
        }
        starving.see_machine(at(10), 0, true, false);
        starving.see_machine(at(13), 0, false, false);
        assert_eq!(starving.end(at(20)), [Duration::from_millis(3)]);
    }

    #[test]
    fn work_at_the_leader_counts_for_those_it_reaches() {
        let mut starving = Starving::new(&row(3), f64::INFINITY);
        starving.begin(at(0));
        starving.see_reach(at(0), vec![false, true, false]);
        (0..3).for_each(|machine| starving.see_machine(at(0), machine, false, true));
        starving.see_waiting(at(5), true);
        starving.see_machine(at(9), 1, false, false);
        starving.see_machine(at(9), 0, true, false);
        // Idle times that have not ended count too: the third machine could have taken work from the first.
        let spells = starving.end(at(10));
        assert_eq!(spells, [Duration::from_millis(1), Duration::from_millis(4)]);
    }
}
