//! Calls that share slots: each takes the part of a slot that its `concurrency` says, beside others of its group.
//!
//! The death of a runner is reported with the number of its calls, and the log then makes their groups smaller.

use super::TaskSpec;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The highest `concurrency`.
pub const MAX_CONCURRENCY: u32 = 100_000;
/// After their runner has died, calls run again in groups that are this many times smaller.
const REDUCTION: u32 = 4;

/// The part of a slot that a call takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share {
    /// Equal for calls that may be in one runner.
    pub group: u64,
    pub weight: u64,
}

impl Share {
    /// The weight of one slot. It is so large that rounding never makes room for another call.
    pub const WHOLE: u64 = 1 << 48;
}

impl TaskSpec {
    /// `None` if the task has its slots and its runner for itself.
    #[inline]
    pub fn share(&self) -> Option<Share> {
        if self.concurrency == 0 { None } else { self.find_share() }
    }

    fn find_share(&self) -> Option<Share> {
        let needs = self.needs.as_deref();
        if self.in_thread || needs.is_some_and(|n| n.slots > 1 || n.resources.contains_key("gpu")) {
            return None;
        }
        // All registered functions have the hash 0. One that a client sent brings its own globals, so it stays apart.
        // So do calls that may have killed a runner, and those with another limit of its memory.
        let mut group = u64::from(self.reduced_concurrency) ^ self.memory.rotate_left(32);
        group = xxh3_64_with_seed(&self.function.hash.to_bytes(), group);
        if let Some(bundle) = self.bundle_blob() {
            // A runner restores the files of its bundle for each script.
            let script = if self.parent.is_none() { self.session.0 as u64 } else { 0 };
            group = xxh3_64_with_seed(&bundle.id.0, group ^ script);
        }
        Some(Share { group, weight: Share::WHOLE / u64::from(self.group_size()) })
    }

    /// The most calls like this one in a runner.
    pub fn group_size(&self) -> u32 {
        if self.reduced_concurrency > 0 {
            self.reduced_concurrency
        } else {
            self.concurrency.max(1)
        }
    }

    /// The task was one of so many `calls` in a runner that died.
    pub(crate) fn reduce_group(&mut self, calls: u32) {
        self.reduced_concurrency = (self.group_size().min(calls) / REDUCTION).max(1);
    }
}

/// The slots that some calls take together.
#[derive(Clone, Debug, Default)]
pub struct Shares {
    weights: BTreeMap<u64, u128>,
    slots: u64,
    calls: usize,
}

impl Shares {
    pub fn slots(&self) -> u64 {
        self.slots
    }

    pub fn calls(&self) -> usize {
        self.calls
    }

    pub fn has_group(&self, share: Share) -> bool {
        self.weights.contains_key(&share.group)
    }

    /// True if the call needs no further slot.
    pub fn has_room(&self, share: Share) -> bool {
        let fits = |sum: &u128| slots_for(sum + u128::from(share.weight)) == slots_for(*sum);
        self.weights.get(&share.group).is_some_and(fits)
    }

    pub fn add(&mut self, share: Share) {
        self.slots += u64::from(!self.has_room(share));
        self.calls += 1;
        *self.weights.entry(share.group).or_default() += u128::from(share.weight);
    }

    pub fn remove(&mut self, share: Share) {
        let Some(sum) = self.weights.get_mut(&share.group) else { return };
        *sum = sum.saturating_sub(share.weight.into());
        if *sum == 0 {
            self.weights.remove(&share.group);
        }
        self.calls -= 1;
        self.slots -= u64::from(!self.has_room(share));
    }
}

fn slots_for(weight: u128) -> u128 {
    weight.div_ceil(Share::WHOLE.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_so_many_calls_take_one_slot() {
        for size in [1, 3, 200, u64::from(MAX_CONCURRENCY) - 1] {
            let (mut shares, share) =
                (Shares::default(), Share { group: 1, weight: Share::WHOLE / size });
            for calls in 1..=3 * size {
                shares.add(share);
                assert_eq!(shares.slots(), calls.div_ceil(size));
            }
            for calls in (0..3 * size).rev() {
                shares.remove(share);
                assert_eq!(shares.slots(), calls.div_ceil(size));
            }
            assert!(!shares.has_group(share));
        }
    }
}
