//! Explains what a suspended task waits for.

use super::explanation::{Explanation, Fact, seconds};
use crate::state::ClusterState;
use crate::state::active::ActiveTask;
use crate::state::journal_command::{EntryState, NEVER_MS};

/// Signals or children that are named.
const MAX_NAMED: usize = 5;
/// Runners name the entry of a step so while it waits for its next attempt, and add its last error.
const RETRY: &str = "retry ";

/// `None` unless the task is suspended or paused. `log_ms` is the time of the log's clock.
pub fn suspension(state: &ClusterState, live: &ActiveTask, log_ms: u64) -> Option<Explanation> {
    let journal = state.journal_of(&live.spec)?;
    if let Some(difference) = journal.difference() {
        let facts = vec![("difference", Fact::Text(difference.to_owned()))];
        return Some(Explanation::new("paused", paused_sentence(difference)).with_facts(facts));
    }
    let left = (live.ready_ms != NEVER_MS).then(|| seconds(live.ready_ms.saturating_sub(log_ms)));
    let mut facts: Vec<_> = left.map(|left| ("left_s", Fact::Number(left))).into_iter().collect();
    let until = left.map_or_else(String::new, |left| format!(", at most for another {left:.1} s"));
    if live.ready_ms <= log_ms || live.holder.is_some() {
        return None;
    }
    let waits = || journal.open().filter(|open| matches!(open.state, EntryState::Waiting { .. }));
    let (kind, sentence) = if !live.is_suspended {
        journal.workflow().filter(|_| live.spec.is_cleanup() && live.attempt == 0)?;
        ("delayed", format!("it waits until the running step has finished{until}"))
    } else if let Some(first) = waits().next() {
        facts.push(("signal", Fact::Text(first.name.clone())));
        let names = listed(waits().map(|wait| format!("{:?}", wait.name)));
        ("waiting", format!("it waits for the signal {names}{until}"))
    } else {
        let children = journal
            .open()
            .filter_map(|open| Some(format!("{} ({})", journal.child(open.key)?, open.name)));
        let (children, left) = (listed(children), left.unwrap_or_default());
        if !children.is_empty() {
            ("waiting", format!("it waits for its child {children}{until}"))
        } else if let Some(step) = journal.open().find(|open| open.name.starts_with(RETRY)) {
            ("delayed", format!("it waits another {left:.1} s for {}", step.name))
        } else {
            ("sleeping", format!("it sleeps for another {left:.1} s"))
        }
    };
    Some(Explanation::new(kind, sentence).with_facts(facts))
}

pub(super) fn paused_sentence(difference: &str) -> String {
    format!("it is paused until a node has code that fits its journal: {difference}")
}

fn listed(mut names: impl Iterator<Item = String>) -> String {
    let mut shown: Vec<_> = names.by_ref().take(MAX_NAMED).collect();
    shown.extend(names.next().map(|_| "others".to_owned()));
    shown.join(" or ")
}
