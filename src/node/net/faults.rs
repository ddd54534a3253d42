//! Faults for tests: cut, lossy and slow links between nodes. gRPC and the simulated network both use this table.
//!
//! There are no faults unless a test sets one. A node accepts them over the network only with `allow_faults`. Killing
//! or stopping a process is not part of this module.
//!
//! In a simulation, one table serves all links. Otherwise each node has its own table with the directions that it sends
//! or receives in: it delays and drops what it sends, and ignores messages from nodes that are cut off.

use crate::platform::lock;
use crate::platform::random::{random_range, random_u64};
use hustings_core::error::{Error, Result, within};
use hustings_core::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Maximum number of faulty directions. Half of it is enough to cut a cluster of 100 nodes in two.
pub(crate) const MAX_RULES: usize = 10_000;
/// Longest delay of one message.
pub(crate) const MAX_DELAY: Duration = Duration::from_mins(1);

/// The fault of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkFault {
    /// No message arrives.
    pub cut: bool,
    /// Share of messages that are lost, from 0 to 1.
    pub drop_ratio: f64,
    /// Additional delay of every message.
    pub delay: Duration,
    /// Random additional delay, at most this long.
    pub jitter: Duration,
}

impl LinkFault {
    /// Returns an error if a value is out of bounds.
    pub fn check(&self) -> Result<()> {
        within("drop_ratio", self.drop_ratio, 0.0..=1.0)?;
        check_delay("delay_s", self.delay.as_secs_f64())?;
        check_delay("jitter_s", self.jitter.as_secs_f64()).map(drop)
    }
}

/// Converts a delay in seconds, unless it is out of bounds.
pub(crate) fn check_delay(field: &str, seconds: f64) -> Result<Duration> {
    within(field, seconds, 0.0..=MAX_DELAY.as_secs_f64()).map(Duration::from_secs_f64)
}

/// What happens to one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passage {
    /// The message arrives after this additional delay.
    After(Duration),
    /// The message is lost.
    Lost,
}

/// The faults by direction: (sender, receiver).
#[derive(Debug, Default)]
pub struct FaultTable {
    /// A map of plain values is valid even after a panic.
    rules: Mutex<BTreeMap<(NodeId, NodeId), LinkFault>>,
    /// Number of rules. Without rules, a message costs only one atomic read.
    count: AtomicUsize,
}

impl FaultTable {
    /// Replaces the fault of the direction `from` to `to`. The default fault removes the rule.
    pub fn set(&self, from: NodeId, to: NodeId, fault: LinkFault) -> Result<()> {
        fault.check()?;
        let mut rules = lock(&self.rules);
        if fault == LinkFault::default() {
            rules.remove(&(from, to));
        } else if rules.len() < MAX_RULES || rules.contains_key(&(from, to)) {
            rules.insert((from, to), fault);
        } else {
            let problem = format!("{MAX_RULES} directions are faulty already; heal() some first");
            return Err(Error::config("faults", problem));
        }
        self.count.store(rules.len(), Ordering::Release);
        Ok(())
    }

    /// True if there are no faults.
    pub(crate) fn is_quiet(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    /// Cuts all links between nodes of different groups, in both directions. Nodes in no group keep all their links.
    /// Directions that stay open keep their other faults.
    pub fn partition(&self, groups: &[Vec<NodeId>]) -> Result<()> {
        for (i, group) in groups.iter().enumerate() {
            let others = groups.iter().enumerate().filter(|(j, _)| *j != i).flat_map(|(_, g)| g);
            for to in others {
                for from in group {
                    let fault = self.fault(*from, *to);
                    self.set(*from, *to, LinkFault { cut: true, ..fault })?;
                }
            }
        }
        Ok(())
    }

    /// Removes all faults.
    pub fn heal(&self) {
        let mut rules = lock(&self.rules);
        rules.clear();
        self.count.store(0, Ordering::Release);
    }

    /// The present fault of the direction `from` to `to`.
    pub fn fault(&self, from: NodeId, to: NodeId) -> LinkFault {
        lock(&self.rules).get(&(from, to)).copied().unwrap_or_default()
    }

    /// All faults, for display.
    pub fn faults(&self) -> Vec<(NodeId, NodeId, LinkFault)> {
        lock(&self.rules).iter().map(|((from, to), fault)| (*from, *to, *fault)).collect()
    }

    /// Decides what happens to the next message from `from` to `to`.
    pub fn passage(&self, from: NodeId, to: NodeId) -> Passage {
        if self.is_quiet() {
            return Passage::After(Duration::ZERO);
        }
        let fault = self.fault(from, to);
        if fault.cut || (fault.drop_ratio > 0.0 && chance(fault.drop_ratio)) {
            return Passage::Lost;
        }
        let jitter = match fault.jitter.as_micros() as u64 {
            0 => Duration::ZERO,
            most => Duration::from_micros(random_range(0..=most)),
        };
        Passage::After(fault.delay + jitter)
    }
}

fn chance(ratio: f64) -> bool {
    ((random_u64() >> 11) as f64 / (1u64 << 53) as f64) < ratio
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    #[test]
    fn without_a_fault_everything_arrives_at_once() {
        assert_eq!(FaultTable::default().passage(A, B), Passage::After(Duration::ZERO));
    }

    #[test]
    fn a_cut_has_one_direction_and_a_partition_two() {
        let table = FaultTable::default();
        table.set(A, B, LinkFault { cut: true, ..LinkFault::default() }).unwrap();
        assert_eq!(table.passage(A, B), Passage::Lost);
        assert_eq!(table.passage(B, A), Passage::After(Duration::ZERO));
        table.heal();
        table.partition(&[vec![A], vec![B, C]]).unwrap();
        for (from, to) in [(A, B), (B, A), (A, C), (C, A)] {
            assert_eq!(table.passage(from, to), Passage::Lost);
        }
        assert_eq!(table.passage(B, C), Passage::After(Duration::ZERO));
        assert!(!table.is_quiet());
        table.heal();
        assert!(table.faults().is_empty() && table.is_quiet());
        table.set(A, B, LinkFault { cut: true, ..LinkFault::default() }).unwrap();
        table.set(A, B, LinkFault::default()).unwrap();
        assert!(table.is_quiet());
    }

    #[test]
    fn losses_and_delays_are_as_told() {
        let ms = Duration::from_millis;
        let table = FaultTable::default();
        let fault = LinkFault { drop_ratio: 0.3, delay: ms(5), jitter: ms(2), cut: false };
        table.set(A, B, fault).unwrap();
        let mut lost = 0;
        for _ in 0..10_000 {
            match table.passage(A, B) {
                Passage::Lost => lost += 1,
                Passage::After(d) => assert!((ms(5)..=ms(7)).contains(&d)),
            }
        }
        assert!((2_700..3_300).contains(&lost), "{lost}");
    }

    #[test]
    fn impossible_faults_are_refused_by_name() {
        let table = FaultTable::default();
        for ratio in [f64::NAN, -0.1, 1.1] {
            let fault = LinkFault { drop_ratio: ratio, ..LinkFault::default() };
            let text = table.set(A, B, fault).unwrap_err().to_string();
            assert!(text.starts_with("drop_ratio: "), "{text}");
        }
        let fault = LinkFault { delay: Duration::from_secs(61), ..LinkFault::default() };
        assert!(table.set(A, B, fault).unwrap_err().to_string().starts_with("delay_s: 61"));
    }
}
