//! Logs each condition when it begins, when it becomes severe, and once a day while it lasts.

use hustings_core::MonotonicTime;
use hustings_core::conditions::Condition;
use std::collections::BTreeMap;
use std::time::Duration;

const LOG_AGAIN: Duration = Duration::from_hours(24);
/// A condition that returns within this time is not new, so that a value near its threshold does not fill the log.
const REMEMBERED: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(crate) struct ConditionLog {
    /// By kind, subject and severity: when it was logged, and when it was last present.
    known: BTreeMap<(String, String, bool), (MonotonicTime, MonotonicTime)>,
}

impl ConditionLog {
    pub(crate) fn tell(&mut self, now: MonotonicTime, present: &[Condition]) {
        for Condition { text, task_id, .. } in self.due(now, present) {
            match task_id.is_empty() {
                true => tracing::warn!("{text}"),
                false => tracing::warn!("{text} (hustings show {task_id})"),
            }
        }
    }

    fn due<'a>(&mut self, now: MonotonicTime, present: &'a [Condition]) -> Vec<&'a Condition> {
        self.known.retain(|_, (logged, seen)| {
            now.since(*logged) < LOG_AGAIN && now.since(*seen) < REMEMBERED
        });
        let is_new = |it: &&Condition| {
            let before = self.known.len();
            let key = (it.kind.clone(), it.subject.clone(), it.is_severe);
            self.known.entry(key).or_insert((now, now)).1 = now;
            self.known.len() > before
        };
        present.iter().filter(is_new).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hustings_core::conditions::Kind;

    #[test]
    fn a_condition_is_logged_when_it_begins_worsens_returns_and_daily() {
        let mut log = ConditionLog::default();
        let severity = |minute: u64| match minute {
            3..=5 | 1_500..=1_520 => None,
            1_530.. => Some(true),
            _ => Some(false),
        };
        let logged = (0..1_540).filter(|minute| {
            let of = |is_severe| Condition::new(Kind::Limit, "", is_severe, minute.to_string());
            let present = Vec::from_iter(severity(*minute).map(of));
            !log.due(MonotonicTime(minute * 60_000_000), &present).is_empty()
        });
        assert_eq!(Vec::from_iter(logged), [0, 1_440, 1_521, 1_530]);
    }
}
