//! Assigns GPUs to attempts by number.

use hustings_core::state::needs::THOUSANDTHS;

/// The resource whose units are numbered.
pub(crate) const RESOURCE: &str = "gpu";

/// Maximum number of GPUs.
const MOST: u64 = 4_096;

/// The GPUs of a node.
pub(super) struct Gpus {
    names: Vec<String>,
    /// The free part of each GPU, in thousandths.
    free: Vec<u64>,
    all: u64,
}

/// The GPUs of an attempt: index and share in thousandths, and the names separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Given {
    parts: Vec<(usize, u64)>,
    pub(super) names: String,
}

impl Gpus {
    /// Creates GPUs for `thousandths`, with the names in `visible` (in the format of `CUDA_VISIBLE_DEVICES`) or numbers
    /// from 0.
    pub(super) fn new(thousandths: u64, visible: &str) -> Self {
        // Such a large amount does not stand for devices.
        let thousandths = if thousandths > MOST * THOUSANDTHS { 0 } else { thousandths };
        let mut visible = visible.split(',').map(str::trim).filter(|name| !name.is_empty());
        let count = thousandths.div_ceil(THOUSANDTHS) as usize;
        let name = |number: usize| visible.next().map_or_else(|| number.to_string(), str::to_owned);
        let mut free = vec![THOUSANDTHS; count];
        if let Some(last) = free.last_mut().filter(|_| thousandths % THOUSANDTHS > 0) {
            *last = thousandths % THOUSANDTHS;
        }
        Gpus { names: (0..count).map(name).collect(), free, all: thousandths }
    }

    /// Finds GPUs for an attempt: whole ones for whole numbers, and for a fraction the one with the smallest sufficient
    /// rest. `None`: not possible now.
    pub(super) fn find(&self, thousandths: u64) -> Option<Given> {
        // A node that lost GPUs may still receive tasks that need the earlier number.
        let thousandths = thousandths.min(self.all);
        let (whole, part) = ((thousandths / THOUSANDTHS) as usize, thousandths % THOUSANDTHS);
        let all_free = self.free.iter().enumerate().filter(|(_, free)| **free == THOUSANDTHS);
        let mut parts: Vec<_> = all_free.take(whole).map(|(at, free)| (at, *free)).collect();
        if parts.len() < whole {
            return None;
        }
        if part > 0 {
            let has_room = |(at, free): &(usize, &u64)| {
                **free >= part && !parts.iter().any(|(taken, _)| taken == at)
            };
            let tightest = self.free.iter().enumerate().filter(has_room).min_by_key(|(_, f)| **f);
            parts.push((tightest?.0, part));
        }
        let names: Vec<_> = parts.iter().map(|(at, _)| self.names[*at].as_str()).collect();
        Some(Given { names: names.join(","), parts })
    }

    pub(super) fn take(&mut self, given: &Given) {
        given.parts.iter().for_each(|(at, amount)| self.free[*at] -= amount);
    }

    pub(super) fn give_back(&mut self, given: &Given) {
        given.parts.iter().for_each(|(at, amount)| self.free[*at] += amount);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_is_given_out_twice() {
        let mut gpus = Gpus::new(3_000, "4, GPU-a");
        let first = gpus.find(2_000).expect("all are free");
        assert_eq!(first.names, "4,GPU-a");
        gpus.take(&first);
        let second = gpus.find(1_000).expect("one is free");
        assert_eq!(second.names, "2");
        gpus.take(&second);
        assert_eq!((gpus.find(1_000), gpus.find(1)), (None, None));
        gpus.give_back(&first);
        assert_eq!(gpus.find(1_000).expect("two are free").names, "4");
    }

    #[test]
    fn parts_share_one_and_leave_others_whole() {
        let mut gpus = Gpus::new(2_000, "");
        for (amount, expected) in [(500, "0"), (500, "0"), (600, "1")] {
            let given = gpus.find(amount).expect("there is room");
            gpus.take(&given);
            assert_eq!(given.names, expected);
        }
        assert_eq!(gpus.find(500), None);
    }

    #[test]
    fn a_node_that_has_fewer_than_it_is_asked_for_gives_all() {
        assert_eq!(Gpus::new(1_000, "").find(4_000).expect("its one").names, "0");
        assert_eq!(Gpus::new(0, "").find(1_000), Some(Given::default()));
    }
}
