//! Remembers *own* ids, which senders have given to their signals. A sender may repeat one when its round has ended.

use super::{Journal, MAX_SIGNALS};
use crate::ids::TaskId;
use crate::state::ClusterState;
use crate::state::journal_command::{Key, keys_from_proto, keys_to_proto};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// Ids that are kept with the outcome of a task.
const MAX_KEPT_SIGNAL_IDS: usize = 100;

/// The latest [`MAX_SIGNALS`] ids, oldest first. Most tasks have none, which takes one word.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::state) struct OwnSignalIds(Option<Box<Ids>>);

#[derive(Clone, Debug, Default, PartialEq)]
struct Ids {
    order: VecDeque<Key>,
    /// How often each id is in `order`. It is not stored.
    counts: BTreeMap<Key, u32>,
}

convert!(OwnSignalIds = Bytes, |it| keys_to_proto(it.iter()), |it, _| {
    let mut ids = OwnSignalIds::default();
    ids.extend(keys_from_proto::<Vec<_>>(&it)?);
    Ok(ids)
});

impl OwnSignalIds {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Key> {
        self.0.iter().flat_map(|ids| &ids.order)
    }

    pub(in crate::state) fn count(&self) -> usize {
        self.0.as_ref().map_or(0, |ids| ids.order.len())
    }

    pub(super) fn contains(&self, id: Key) -> bool {
        self.0.as_ref().is_some_and(|ids| ids.counts.contains_key(&id))
    }

    pub(super) fn extend(&mut self, new: impl IntoIterator<Item = Key>) {
        for id in new {
            let Ids { order, counts } = &mut **self.0.get_or_insert_default();
            if order.len() == MAX_SIGNALS
                && let Some(oldest) = order.pop_front()
                && let Some(count @ 2..) = counts.remove(&oldest)
            {
                counts.insert(oldest, count - 1);
            }
            order.push_back(id);
            *counts.entry(id).or_default() += 1;
            debug_assert!(counts.len() <= order.len() && order.len() <= MAX_SIGNALS);
        }
    }
}

impl Journal {
    /// The ids that stay with the outcome.
    pub(in crate::state) fn kept_signal_ids(&self) -> OwnSignalIds {
        let (all, mut kept) = (&self.own_signal_ids, OwnSignalIds::default());
        kept.extend(all.iter().skip(all.count().saturating_sub(MAX_KEPT_SIGNAL_IDS)).copied());
        kept
    }
}

impl ClusterState {
    /// True if the task has ended, and had received the signal with this id of its sender.
    pub fn has_ended_with_signal(&self, task: TaskId, signal: Key) -> bool {
        self.done_or_failed(task).is_some_and(|done| done.own_signal_ids.contains(signal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_known_until_its_last_occurrence_is_dropped() {
        let mut ids = OwnSignalIds::default();
        ids.extend([2, 1, 2].into_iter().chain(3..MAX_SIGNALS as u128).map(Key));
        for known in [[true, true], [false, true], [false, false]] {
            ids.extend([Key(0)]);
            assert_eq!([ids.contains(Key(1)), ids.contains(Key(2))], known);
        }
        assert_eq!((ids.count(), ids.iter().next()), (MAX_SIGNALS, Some(&Key(3))));
    }
}
