//! How much the state uses of each limit that fails or refuses work.

use super::acceptance::MAX_JOINED;
use super::active::ActiveTask;
use super::journal::{Journal, MAX_CALLS, MAX_SIGNALS, MAX_STEPS};
use super::limits::MAX_KEYS;
use super::schedules::MAX_SCHEDULES;
use super::{ClusterState, MAX_SNAPSHOT_BYTES};
use crate::conditions::Usage;
use crate::config::Limits;
use crate::values::table::Use;

const RAISE: &str = "raise the limit";

impl ClusterState {
    pub(crate) fn usage(&self, limits: &Limits) -> [Usage; 8] {
        let (store, rules) = (self.blobs(), self.rules());
        // Spare values make room by themselves.
        let stored = match self.lists_uploads() {
            true => store.bytes_for(Use::Work) + store.bytes_for(Use::Unread),
            false => store.bytes(),
        };
        [
            Usage {
                limit: "limits.queued_tasks",
                unit: "unfinished tasks",
                used: self.live().len() as u64,
                most: limits.queued_tasks,
                remedy: "add nodes, or raise the limit",
            },
            Usage {
                limit: "limits.queued_bytes",
                unit: "bytes of unfinished tasks and their journals",
                used: self.live_bytes() + self.function_bytes(),
                most: limits.queued_bytes,
                remedy: RAISE,
            },
            Usage {
                limit: "limits.blobs_bytes",
                unit: "bytes of large values of unfinished tasks and unread results",
                used: stored,
                most: limits.blobs_bytes,
                remedy: "read results sooner, or raise the limit",
            },
            Usage {
                limit: "limits.journal_bytes",
                unit: "bytes of results of children and journals of failed tasks",
                used: rules.map_or(0, |rules| self.journals().kept_bytes(rules)),
                most: rules.map_or(0, |rules| rules.journal_bytes),
                remedy: "return less from children, or raise the limit",
            },
            Usage {
                limit: "snapshot",
                unit: "bytes of state that a new or lagging voter can receive",
                used: self.snapshot_bytes(),
                most: MAX_SNAPSHOT_BYTES,
                remedy: "lower limits.outcome_bytes and limits.cache_bytes",
            },
            Usage {
                limit: "limits.members",
                unit: "members",
                used: self.members().len() as u64,
                most: limits.members,
                remedy: RAISE,
            },
            Usage {
                limit: "schedules",
                unit: "schedules",
                used: self.schedules().len() as u64,
                most: MAX_SCHEDULES as u64,
                remedy: "remove some",
            },
            Usage {
                limit: "keys",
                unit: "keys of limits among its unfinished tasks",
                used: self.limited_keys().len() as u64,
                most: MAX_KEYS as u64,
                remedy: "use fewer keys",
            },
        ]
    }

    pub(crate) fn usage_of(&self, live: &ActiveTask) -> [Usage; 3] {
        const NEXT_ROUND: &str = "let it submit its next round as a new task";
        let journal = self.journal_of(&live.spec);
        let (limit, unit, most) = match journal.and_then(Journal::workflow) {
            Some(_) => ("calls", "recorded calls", MAX_CALLS as u64),
            None => ("steps", "steps, sleeps and waits", u64::from(MAX_STEPS)),
        };
        let used = journal.map_or(0, Journal::entry_count) as u64;
        [
            Usage { limit, unit, used, most, remedy: NEXT_ROUND },
            Usage {
                limit: "signals",
                unit: "signals",
                used: journal.map_or(0, Journal::signal_count) as u64,
                most: MAX_SIGNALS as u64,
                remedy: NEXT_ROUND,
            },
            Usage {
                limit: "joins",
                unit: "submissions that joined it by its key",
                used: live.joined.len() as u64,
                most: MAX_JOINED as u64,
                remedy: "follow it by its id instead",
            },
        ]
    }
}
