//! Names the parts that slow the voters down: a disk, a link or a processor. Only people read this. A *delay* is the
//! measured time of one part.

use super::Elector;
use super::pace::OwnDelays;
use crate::ids::NodeId;
use std::time::Duration;

/// Checks after which a part counts as slow, or as quick again. A short peak of load is not worth a warning.
const CHECKS: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Part {
    Disk,
    /// Between this node and the voter.
    Link,
    Processor,
}

impl Part {
    /// A part is slow from this time on, and quick again below half of it.
    fn threshold(self) -> Duration {
        Duration::from_millis(match self {
            Part::Disk => 100,
            Part::Link => 50,
            Part::Processor => 30,
        })
    }
}

/// The measured time of one part of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    pub node: NodeId,
    pub part: Part,
    pub time: Duration,
    pub is_slow: bool,
}

impl Delay {
    /// A sentence about the voter `name`, as the voter `me` sees it.
    pub fn describe(&self, name: &str, me: &str) -> String {
        let (state, ms) =
            (if self.is_slow { "slow" } else { "quick again" }, self.time.as_millis());
        match self.part {
            Part::Disk => format!("the disk of {name} is {state}: a write takes {ms} ms"),
            Part::Link => {
                format!("the link between {me} and {name} is {state}: a round trip takes {ms} ms")
            }
            Part::Processor => {
                format!("the processor of {name} is {state}: the node waits {ms} ms for it")
            }
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slowness {
    /// From 0 to [`CHECKS`]. Each slow check adds one, and each other check subtracts one.
    count: u32,
    is_slow: bool,
}

impl Elector {
    /// The delays of this voter and of the others that answer it.
    pub fn delays(&self) -> Vec<Delay> {
        let heard = self.measured().into_iter().filter(|delay| !self.is_silent(delay.node));
        // A part that is quick now is not shown as slow while its checks are counted.
        heard
            .map(|it| Delay { is_slow: it.is_slow && it.time >= it.part.threshold() / 2, ..it })
            .collect()
    }

    /// Compares the delays with their thresholds, about once a second. Returns those that became slow or quick.
    pub fn check_slowness(&mut self) -> Vec<Delay> {
        let measured = self.measured();
        let is_busy = |node| {
            let processor =
                measured.iter().find(|it| (it.node, it.part) == (node, Part::Processor));
            processor.is_some_and(|it| it.time >= Part::Processor.threshold())
        };
        let (before, mut changed) = (std::mem::take(&mut self.slow_parts), Vec::new());
        for delay in &measured {
            let Delay { node, part, time, .. } = *delay;
            let Slowness { count, is_slow: was_slow } =
                before.get(&(node, part)).copied().unwrap_or_default();
            let threshold = part.threshold() / if was_slow { 2 } else { 1 };
            // A round trip includes the waits for both processors.
            let is_explained = part == Part::Link && (is_busy(node) || is_busy(self.me));
            let exceeds = time >= threshold && !is_explained;
            let count = if exceeds { (count + 1).min(CHECKS) } else { count.saturating_sub(1) };
            let is_slow = count == CHECKS || (was_slow && count > 0);
            let slowness = Slowness { count, is_slow };
            self.slow_parts.extend((count > 0).then_some(((node, part), slowness)));
            changed.extend((is_slow != was_slow).then_some(Delay { is_slow, ..*delay }));
        }
        changed
    }

    fn measured(&self) -> Vec<Delay> {
        let mut all = Vec::new();
        for &node in self.view.voters.iter() {
            let (OwnDelays { disk, processor }, link) = match self.paces.get(&node) {
                _ if node == self.me => (self.own_delays(), None),
                Some(pace) => (pace.reported, Some((Part::Link, pace.trips.median()))),
                None => continue,
            };
            for (part, time) in
                [(Part::Disk, disk), (Part::Processor, processor)].into_iter().chain(link)
            {
                let is_slow = self.slow_parts.get(&(node, part)).is_some_and(|it| it.is_slow);
                all.push(Delay { node, part, time, is_slow });
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MonotonicTime;
    use crate::config::Config;
    use crate::election::RaftView;

    fn voter() -> Elector {
        let mut voter = Elector::new(NodeId(1), &Config::default(), 1);
        let voters = (1..=3).map(NodeId).collect();
        voter.on_raft_changed(MonotonicTime(0), RaftView { voters, ..RaftView::default() });
        voter
    }

    /// What `checks` checks report while voter 2 has these times, in ms: round trip, disk, processor.
    fn reported(voter: &mut Elector, times: [u64; 3], checks: u32) -> Vec<String> {
        let [trip, disk, processor] = times.map(Duration::from_millis);
        for _ in 0..8 {
            voter.on_probed(NodeId(2), trip, OwnDelays { disk, processor });
        }
        let changes = (0..checks).flat_map(|_| voter.check_slowness());
        changes.map(|delay| delay.describe("b", "a")).collect()
    }

    #[test]
    fn each_part_is_named_with_its_time() {
        for (times, text) in [
            ([1, 300, 0], "the disk of b is slow: a write takes 300 ms"),
            ([80, 1, 0], "the link between a and b is slow: a round trip takes 80 ms"),
            ([450, 1, 400], "the processor of b is slow: the node waits 400 ms for it"),
        ] {
            assert_eq!(reported(&mut voter(), times, 20), [text]);
        }
    }

    #[test]
    fn neither_a_short_peak_nor_a_time_near_the_threshold_is_news() {
        let voter = &mut voter();
        assert!(reported(voter, [1, 300, 0], CHECKS - 1).is_empty());
        assert!(reported(voter, [1, 1, 0], CHECKS).is_empty());
        assert_eq!(reported(voter, [1, 110, 0], CHECKS).len(), 1);
        assert!(reported(voter, [1, 90, 0], 20).is_empty());
        assert_eq!(voter.delays().iter().filter(|delay| delay.is_slow).count(), 1);
        let quick = "the disk of b is quick again: a write takes 2 ms";
        assert_eq!(reported(voter, [1, 2, 0], CHECKS), [quick]);
    }
}
