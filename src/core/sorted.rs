//! Operations on sorted queues and sets.

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};

/// Inserts or removes `item`. Returns true if that changes the set.
pub(crate) fn set_membership<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) -> bool {
    if is_member { set.insert(item) } else { set.remove(&item) }
}

/// Like `binary_search_by_key`, but looks at both ends first: tasks come at one end and go at the other.
#[inline(always)]
pub(super) fn search<T, K: Ord + ?Sized>(
    sorted: &VecDeque<T>,
    key: &K,
    key_of: impl Fn(&T) -> &K,
) -> Result<usize, usize> {
    let Some(last) = sorted.back() else { return Err(0) };
    match key.cmp(key_of(last)) {
        Ordering::Greater => Err(sorted.len()),
        Ordering::Equal => Ok(sorted.len() - 1),
        Ordering::Less => match key.cmp(key_of(&sorted[0])) {
            Ordering::Less => Err(0),
            Ordering::Equal => Ok(0),
            Ordering::Greater => sorted.binary_search_by(|item| key_of(item).cmp(key)),
        },
    }
}
