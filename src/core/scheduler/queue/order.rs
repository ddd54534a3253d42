//! The order among the waiting tasks of one client, within a priority and a depth.
//!
//! Starting the longest tasks first is best for a fixed set (Graham, SIAM J. Appl. Math. 17(2), 1969). In a stream of
//! tasks it makes the short ones wait, so by default only tasks that arrive together count as a set.

use crate::state::active::ActiveTask;
use crate::task::rank::TURN_BITS;
use std::cmp::Reverse;

/// Tasks that were accepted, or became ready, within this time are a batch.
pub(crate) const BATCH_INTERVAL_MS: u64 = 50;
/// Every eighth task is the oldest, so that a large batch does not keep its short tasks waiting.
const OLDEST_EVERY: u64 = 8;
/// The longest head start, as a power of two in microseconds: twelve days.
const MAX_LENGTH: u32 = 40;
/// The oldest lines of a client that are compared.
const LOOKS: usize = 256;

/// The place of a task that has had a node before. Others go by their acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// Before all that have not, since it has had its turn.
    First,
    /// Behind all that are accepted by now. Otherwise retries, or workflows that poll, could take all turns.
    Last,
}

impl Turn {
    /// The turn in the task's [rank](crate::task::rank), when so many tasks are `accepted`.
    pub(crate) fn number(self, live: &ActiveTask, accepted: u64) -> u64 {
        const BEHIND: u64 = 1 << (TURN_BITS - 1);
        match self {
            _ if live.attempt == 0 => BEHIND + live.number,
            Turn::First => live.number,
            Turn::Last => BEHIND + accepted,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Accepted,
    /// The longest among the oldest task and those that were queued within [`BATCH_INTERVAL_MS`] of it.
    LongestOfBatch,
    /// A task passes those that arrived at most its expected duration before it.
    Longest,
}

/// The first task of a line.
#[derive(Clone, Copy)]
pub(super) struct Contender {
    pub line: u32,
    pub since_ms: u64,
    /// The expected duration in microseconds, as a power of two.
    pub length: u32,
    /// It neither passes nor is passed.
    pub in_order: bool,
}

impl Order {
    /// The order for a client that has had `turns` tasks.
    pub(super) fn for_turn(self, turns: u64) -> Order {
        if turns.is_multiple_of(OLDEST_EVERY) { Order::Accepted } else { self }
    }

    /// The line that goes first. `contenders` are in the order of their arrival.
    pub(super) fn choose(self, contenders: impl Iterator<Item = Contender>) -> Option<u32> {
        let mut contenders = contenders.take(LOOKS).take_while(|it| !it.in_order).peekable();
        let first_ms = contenders.peek()?.since_ms;
        let chosen = match self {
            Order::LongestOfBatch => contenders
                .take_while(|it| it.since_ms.abs_diff(first_ms) <= BATCH_INTERVAL_MS)
                .min_by_key(|it| Reverse(it.length)),
            Order::Longest => contenders.min_by_key(|it| {
                i128::from(it.since_ms) * 1_000 - (1 << it.length.min(MAX_LENGTH))
            }),
            Order::Accepted => contenders.next(),
        };
        chosen.map(|it| it.line)
    }
}
