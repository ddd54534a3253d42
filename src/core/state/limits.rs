//! Limits for keys: how many attempts of the tasks with one key are live at once, and how many start in a second.
//!
//! Both are counted when the log is applied. So they hold for the whole cluster, and the next leader goes on where the
//! last one stopped.
//!
//! A *place* is the room for one live attempt. The *pace* is the least time between two starts, and the *gate* says
//! whether an attempt may start now. A key is *busy* while it has unfinished tasks, and otherwise *idle*.

use super::ClusterState;
use crate::messages::{Change, Refusal};
use crate::proto as pb;
use crate::shared_map::SharedMap;
use crate::state::needs::THOUSANDTHS;
use crate::task::{Limit, TaskSpec};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

/// Keys that unfinished tasks may have at once.
pub(crate) const MAX_KEYS: usize = 100_000;
/// When a client may submit again after `MAX_KEYS` is reached.
const KEYS_LATER: Duration = Duration::from_secs(1);
/// Starts may come this much earlier than their turn, so that a high rate does not need a log entry for each. Turns are
/// that much further apart, so that no second has more starts than allowed.
const SLACK_US: u64 = 20_000;
const SECOND_US: u64 = 1_000_000;
/// Keys that one entry may forget, so that no entry takes long.
const FORGET_PER_ENTRY: usize = 4_096;

/// The limits of all keys in use.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimitedKeys {
    by_key: SharedMap<Arc<str>, Arc<LimitedKey>>,
    /// Keys without tasks. They are remembered until another start would be allowed, in microseconds.
    idle: SharedMap<(u64, Arc<str>), ()>,
    /// The other keys, by the number of their tasks.
    busy: SharedMap<(Reverse<u64>, Arc<str>), ()>,
}

/// What the log knows about one key.
#[derive(Clone, Debug, PartialEq)]
pub struct LimitedKey {
    /// As the newest task says.
    pub limit: Arc<Limit>,
    /// Unfinished tasks.
    pub tasks: u64,
    /// Live attempts.
    pub live: u32,
    /// The earliest next start, in microseconds since 1970 by the clock of the log.
    next_us: u64,
    /// How often another limit came for this key.
    changes: u32,
}

/// Whether another attempt may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    Open,
    /// As many attempts as allowed are live.
    Full,
    /// Open again at this time, in milliseconds since 1970 by the clock of the log.
    Until(u64),
}

impl LimitedKey {
    fn new(limit: &Arc<Limit>) -> Self {
        LimitedKey { limit: limit.clone(), tasks: 0, live: 0, next_us: 0, changes: 0 }
    }

    /// `coming`: assignments that are proposed but not committed. Whoever keeps to the answer proposes none that the
    /// log would ignore.
    pub(crate) fn gate(&self, log_ms: u64, coming: u32) -> Gate {
        let Limit { concurrent, per_second, .. } = *self.limit;
        if concurrent > 0 && self.live.saturating_add(coming) >= concurrent {
            return Gate::Full;
        }
        if per_second == 0 {
            return Gate::Open;
        }
        let now_us = log_ms.saturating_mul(1_000);
        let coming_us = self.pace_us().saturating_mul(coming.into());
        let next_us = self.next_us.max(now_us.saturating_sub(SLACK_US)).saturating_add(coming_us);
        if next_us <= now_us { Gate::Open } else { Gate::Until(next_us.div_ceil(1_000)) }
    }

    /// The key as it will be after so many of its attempts have ended.
    pub(crate) fn without(&self, attempts: u32) -> Self {
        LimitedKey { live: self.live.saturating_sub(attempts), ..self.clone() }
    }

    fn count_task(&mut self, change: i64, busy: &mut SharedMap<(Reverse<u64>, Arc<str>), ()>) {
        busy.remove(&(Reverse(self.tasks), self.limit.key.clone()));
        self.tasks = self.tasks.saturating_add_signed(change);
        if self.tasks > 0 {
            busy.insert((Reverse(self.tasks), self.limit.key.clone()), ());
        }
    }

    /// Time between two starts.
    fn pace_us(&self) -> u64 {
        match self.limit.per_second {
            0 => 0,
            per_second => ((SECOND_US + SLACK_US) * THOUSANDTHS).div_ceil(per_second),
        }
    }

    fn start(&mut self, log_ms: u64) {
        self.live += 1;
        debug_assert!(self.limit.concurrent == 0 || self.live <= self.limit.concurrent);
        if self.limit.per_second > 0 {
            let now_us = log_ms.saturating_mul(1_000);
            self.next_us = self.next_us.max(now_us.saturating_sub(SLACK_US)) + self.pace_us();
        }
    }

    /// Number of attempts that could start within a second, given enough nodes.
    pub(crate) fn room(&self) -> usize {
        let Limit { concurrent, per_second, .. } = *self.limit;
        let places = (concurrent > 0).then(|| u64::from(concurrent.saturating_sub(self.live)));
        let starts = (per_second > 0).then(|| per_second.div_ceil(1_000));
        places.into_iter().chain(starts).min().map_or(usize::MAX, |room| room as usize)
    }

    pub(super) fn to_proto(&self) -> pb::LimitedKey {
        let LimitedKey { limit, next_us, changes, .. } = self;
        pb::LimitedKey { limit: Some(limit.to_proto()), next_us: *next_us, changes: *changes }
    }
}

impl LimitedKeys {
    pub fn get(&self, key: &str) -> Option<&LimitedKey> {
        self.by_key.get(key).map(|known| &**known)
    }

    pub fn values(&self) -> impl Iterator<Item = &LimitedKey> {
        self.by_key.values().map(|known| &**known)
    }

    /// The keys that have unfinished tasks, those with most first.
    pub fn busiest(&self) -> impl Iterator<Item = &LimitedKey> {
        self.busy.keys().filter_map(|(_, key)| self.get(key))
    }

    /// Live attempts of all keys.
    pub fn running(&self) -> usize {
        self.values().map(|known| known.live as usize).sum()
    }

    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// An unfinished task of a snapshot, with its live attempts.
    pub(super) fn take_task(&mut self, limit: &Arc<Limit>, live: u32) {
        let Some(known) = key_of(&mut self.by_key, limit) else { return };
        known.count_task(1, &mut self.busy);
        known.live += live;
    }

    /// A key of a snapshot. Its tasks came before.
    pub(super) fn take_key(&mut self, told: pb::LimitedKey) -> Result<(), String> {
        let limit: Arc<Limit> = read!(limit, told.limit, None);
        let Some(known) = key_of(&mut self.by_key, &limit) else { return Ok(()) };
        if known.tasks == 0 {
            self.idle.insert((told.next_us, limit.key.clone()), ());
        }
        (known.limit, known.next_us, known.changes) = (limit, told.next_us, told.changes);
        Ok(())
    }

    /// Counts the start of an attempt. Returns false if the limit does not allow it.
    pub(super) fn start(&mut self, limit: Option<&Arc<Limit>>, log_ms: u64) -> bool {
        let Some(known) = limit.and_then(|limit| self.by_key.get_mut(&limit.key)) else {
            return true;
        };
        let may_start = known.gate(log_ms, 0) == Gate::Open;
        if may_start {
            known.start(log_ms);
        }
        may_start
    }

    /// Forgets keys without tasks, once that allows no start that they would not.
    pub(super) fn expire(&mut self, log_ms: u64) {
        for _ in 0..FORGET_PER_ENTRY {
            let now_us = log_ms.saturating_mul(1_000);
            let over = |(next_us, _): &&(u64, Arc<str>)| next_us.saturating_add(SLACK_US) <= now_us;
            let Some(first) = self.idle.first_key().filter(over).cloned() else { return };
            self.idle.remove(&first);
            self.by_key.remove(&first.1);
        }
    }
}

/// The key of `limit`, which is added if it is new.
fn key_of<'a>(
    keys: &'a mut SharedMap<Arc<str>, Arc<LimitedKey>>,
    limit: &Arc<Limit>,
) -> Option<&'a mut LimitedKey> {
    if !keys.contains_key(&limit.key) {
        keys.insert(limit.key.clone(), Arc::new(LimitedKey::new(limit)));
    }
    keys.get_mut(&limit.key)
}

impl ClusterState {
    /// The limits of all keys in use.
    pub fn limited_keys(&self) -> &LimitedKeys {
        &self.limited_keys
    }

    /// Refuses a task whose key would be one too many.
    pub(super) fn lacks_key(&self, spec: &TaskSpec) -> Option<Refusal> {
        let limit = spec.limit.as_ref()?;
        let keys = &self.limited_keys.by_key;
        (keys.len() >= MAX_KEYS && !keys.contains_key(&limit.key)).then(|| Refusal::QueueFull {
            detail: format!(
                "the unfinished tasks have {MAX_KEYS} keys of limits, which is the most; use fewer keys, or wait until \
                 the tasks of some are done"
            ),
            retry_after: KEYS_LATER,
        })
    }

    /// Counts a new task. Its limit holds for the key from now on.
    pub(super) fn enter_limit(&mut self, spec: &TaskSpec, out: &mut Vec<Change>) {
        let Some(limit) = &spec.limit else { return };
        self.failures.note_limit(limit);
        let LimitedKeys { by_key, idle, busy } = &mut self.limited_keys;
        let Some(known) = key_of(by_key, limit) else { return };
        if known.tasks == 0 {
            idle.remove(&(known.next_us, limit.key.clone()));
        }
        known.count_task(1, busy);
        if known.limit != *limit {
            known.changes = known.changes.saturating_add(1);
            let last_us = known.next_us.saturating_sub(known.pace_us());
            let before = std::mem::replace(&mut known.limit, limit.clone());
            known.next_us = last_us.saturating_add(known.pace_us());
            let (after, changes) = (limit.clone(), known.changes);
            out.push(Change::LimitChanged { before, after, changes });
        }
    }

    /// Forgets a finished task, of which `live` attempts were live.
    pub(super) fn leave_limit(&mut self, spec: &TaskSpec, live: u32, out: &mut Vec<Change>) {
        let Some(limit) = &spec.limit else { return };
        self.end_attempts(spec, live, out);
        let LimitedKeys { by_key, idle, busy } = &mut self.limited_keys;
        let Some(known) = by_key.get_mut(&limit.key) else { return };
        known.count_task(-1, busy);
        if known.tasks == 0 {
            idle.insert((known.next_us, limit.key.clone()), ());
        }
    }

    /// Attempts of a task with a limit ended.
    pub(super) fn end_attempts(&mut self, spec: &TaskSpec, count: u32, out: &mut Vec<Change>) {
        let Some(limit) = spec.limit.as_ref().filter(|_| count > 0) else { return };
        if let Some(known) = self.limited_keys.by_key.get_mut(&limit.key) {
            known.live = known.live.saturating_sub(count);
            out.push(Change::PlaceFreed { key: limit.key.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{NodeId, SessionId, TaskId};
    use crate::state::cluster_state::tests::{A, B, Log, failure, spec, value};
    use crate::state::command::{AssignCause, Batch, Command};

    fn limit(key: &str, concurrent: u32, per_second: u64) -> Arc<Limit> {
        Arc::new(Limit { key: key.into(), concurrent, per_second })
    }

    fn limited(id: u128, limit: &Arc<Limit>) -> Arc<TaskSpec> {
        Arc::new(TaskSpec { limit: Some(limit.clone()), ..(*spec(id, 1)).clone() })
    }

    fn assign(log: &mut Log, id: u128, to: NodeId, cause: AssignCause) -> bool {
        let replaces = log.token(id);
        let changes = log.say(Command::Assign { task: TaskId(id), to, cause, replaces });
        changes.iter().any(|change| matches!(change, Change::Assigned { .. }))
    }

    fn known(log: &Log) -> &LimitedKey {
        log.state.limited_keys().get("k").unwrap()
    }

    #[test]
    fn no_more_attempts_are_live_than_allowed_whatever_ends_them() {
        let (mut log, two) = (Log::new(), limit("k", 2, 0));
        for id in 1..=5 {
            log.submit(&limited(id, &two), None);
        }
        let placed = |log: &mut Log, id, to| assign(log, id, to, AssignCause::Placed);
        assert!(placed(&mut log, 1, A) && placed(&mut log, 2, B));
        assert!(!placed(&mut log, 3, A), "the log itself refuses a third");
        assert!(assign(&mut log, 1, B, AssignCause::Stolen), "a theft takes no other place");
        assert_eq!((known(&log).live, known(&log).tasks), (2, 5));
        assert!(!assign(&mut log, 1, A, AssignCause::Copied), "a copy is another attempt");
        let (token, freed) = (log.token(1), Change::PlaceFreed { key: "k".into() });
        assert!(log.complete(1, token, B, failure()).contains(&freed));
        assert!(placed(&mut log, 3, A) && !placed(&mut log, 1, A));
        assert!(log.say(Command::Cancel { task: TaskId(3) }).contains(&freed));
        let token = log.token(2);
        assert!(log.complete(2, token, B, value("1")).contains(&freed));
        assert!(placed(&mut log, 4, A) && assign(&mut log, 4, B, AssignCause::Copied));
        assert_eq!((known(&log).live, known(&log).tasks), (2, 3));
        let token = log.token(4);
        log.complete(4, token, A, value("1"));
        assert_eq!((known(&log).live, known(&log).tasks), (0, 2), "both attempts are over");
        log.say(Command::Cancel { task: TaskId(1) });
        log.say(Command::Cancel { task: TaskId(5) });
        assert!(log.state.limited_keys().is_empty());
    }

    #[test]
    fn no_second_has_more_starts_than_allowed_and_hardly_fewer() {
        for per_second in [500, 1_000, 2_500, 10_000, 1_000_000] {
            let (mut log, limit) = (Log::new(), limit("k", 0, per_second));
            let (mut starts, begin_ms) = (Vec::new(), log.now_ms);
            while log.now_ms < begin_ms + 4_000 {
                let id = starts.len() as u128 + 1;
                let (spec, at_ms) = (limited(id, &limit), log.now_ms);
                let mut say = |command| {
                    let batch = Batch { at_ms, commands: vec![command] };
                    log.state.apply(log.state.applied() + 1, &batch)
                };
                say(Command::Submit { spec, to: Some(A) });
                if log.state.live()[&TaskId(id)].holder.is_some() {
                    starts.push(at_ms);
                } else {
                    let Gate::Until(until) = known(&log).gate(at_ms, 0) else { panic!("closed") };
                    assert!(until > at_ms);
                    let commands = vec![Command::Cancel { task: TaskId(id) }];
                    log.state.apply(log.state.applied() + 1, &Batch { at_ms, commands });
                    // The id is known now, so that the next round needs another one.
                    starts.push(0);
                    log.now_ms += 1;
                }
            }
            starts.retain(|at| *at > 0);
            let most = per_second.div_ceil(THOUSANDTHS) as usize;
            for (first, at) in starts.iter().enumerate() {
                let within = starts[first..].iter().take_while(|next| **next < at + 1_000);
                assert!(within.count() <= most, "{per_second}: {starts:?}");
            }
            let expected = (per_second * 4 / THOUSANDTHS) as usize;
            assert!(starts.len() * 100 >= expected * 95, "{per_second}: {}", starts.len());
        }
    }

    #[test]
    fn what_the_newest_task_says_holds_from_then_on() {
        let (mut log, slow, fast) = (Log::new(), limit("k", 1, 1), limit("k", 2, 1_000_000));
        log.submit(&limited(1, &slow), Some(A));
        log.submit(&limited(2, &slow), Some(B));
        assert!(log.state.live()[&TaskId(2)].holder.is_none());
        let changes = log.submit(&limited(3, &fast), None);
        let changed = Change::LimitChanged { before: slow.clone(), after: fast, changes: 1 };
        assert!(changes.contains(&changed));
        log.now_ms += 5;
        assert!(assign(&mut log, 2, B, AssignCause::Placed), "it waits no more for the old rate");
        let changes = log.submit(&limited(4, &slow), None);
        std::assert_matches!(changes[0], Change::LimitChanged { changes: 2, .. });
        log.submit(&limited(2, &limit("k", 9, 0)), None);
        assert_eq!(known(&log).limit, slow, "a task that is known changes nothing");
    }

    #[test]
    fn a_key_is_forgotten_once_its_next_start_would_be_allowed() {
        let (mut log, slow) = (Log::new(), limit("k", 0, 100));
        log.submit(&limited(1, &slow), Some(A));
        let token = log.token(1);
        log.complete(1, token, A, value("1"));
        log.now_ms += 9_000;
        log.submit(&limited(2, &slow), Some(A));
        assert!(log.state.live()[&TaskId(2)].holder.is_none(), "ten seconds are not over");
        log.say(Command::Cancel { task: TaskId(2) });
        assert_eq!(log.state.limited_keys().len(), 1);
        log.now_ms += 2_000;
        log.submit(&spec(3, 0), None);
        assert!(log.state.limited_keys().is_empty());
    }

    #[test]
    fn one_key_too_many_is_refused_until_another_is_free() {
        let mut state = ClusterState::default();
        let mut submit = |id: u128, key: u128| {
            let spec = limited(id, &limit(&key.to_string(), 1, 0));
            let commands = vec![Command::Submit { spec, to: None }];
            state.apply(id as u64, &Batch { at_ms: 1, commands }).pop()
        };
        let most = MAX_KEYS as u128;
        (1..=most).for_each(|id| drop(submit(id, id)));
        let Some(Change::Refused { refusal, session, .. }) = submit(most + 1, most + 1) else {
            panic!("it was taken")
        };
        assert_eq!(session, SessionId(9));
        let Refusal::QueueFull { detail, .. } = refusal else { panic!("{refusal:?}") };
        assert!(detail.contains("100000 keys") && detail.contains("use fewer"), "{detail}");
        std::assert_matches!(submit(most + 2, 1), Some(Change::Submitted { .. }));
    }
}
