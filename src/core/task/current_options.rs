//! Compares the stored options of a failed task with those that its function declares now.

use super::{Declaration, TaskSpec, Timing};

impl Declaration {
    /// The task with the declared options for its attempts. A limit, labels and resources often belong to one call, so
    /// they stay unless the function declares that limit, or any needs.
    pub fn applied_to(&self, task: &TaskSpec) -> TaskSpec {
        let own = &*self.0;
        let limit =
            own.limit.clone().filter(|own| task.limit.as_ref().is_none_or(|it| it.key == own.key));
        TaskSpec {
            retries: own.retries,
            timeout_ms: own.timeout_ms,
            backoff_ms: own.backoff_ms,
            retry_rules: own.retry_rules.clone(),
            timing: Timing { delay_ms: task.timing.delay_ms, ..own.timing },
            memory: own.memory,
            limit: limit.or_else(|| task.limit.clone()),
            needs: own.needs.clone().or_else(|| task.needs.clone()),
            ..task.clone()
        }
    }

    /// The options that [`Declaration::applied_to`] changes, such as `timeout=0.5 (now 60)`.
    pub fn differences(&self, task: &TaskSpec) -> Vec<String> {
        let pairs = shown(task).into_iter().zip(shown(&self.applied_to(task)));
        let differing = pairs.filter(|(stored, now)| stored != now);
        differing.map(|((name, stored), (_, now))| format!("{name}={stored} (now {now})")).collect()
    }
}

fn shown(task: &TaskSpec) -> [(&'static str, String); 13] {
    let scaled = |value: u64, unit: f64| match value {
        0 => "None".to_owned(),
        _ => (value as f64 / unit).to_string(),
    };
    let rules = task.retry_rules.as_deref().cloned().unwrap_or_default();
    let needs = task.needs.as_ref().map(|needs| needs.to_proto()).unwrap_or_default();
    let labels = needs.labels.iter().map(|it| (&it.name, &it.value));
    let resources = needs.resources.iter().map(|it| (&it.name, it.thousandths as f64 / 1e3));
    [
        ("retries", task.retries.to_string()),
        ("timeout", scaled(task.timeout_ms, 1e3)),
        ("backoff", scaled(task.backoff_ms, 1e3)),
        ("max_backoff", scaled(rules.max_backoff_ms, 1e3)),
        ("retry_on", format!("{:?}", rules.on)),
        ("no_retry_on", format!("{:?}", rules.not_on)),
        ("queue_timeout", scaled(task.timing.queue_timeout_ms, 1e3)),
        ("deadline", scaled(task.timing.deadline_ms, 1e3)),
        ("memory", scaled(task.memory, 1.0)),
        ("limit", task.limit.as_ref().map_or("None".to_owned(), |limit| limit.to_string())),
        ("cpu", needs.slots.max(1).to_string()),
        ("labels", format!("{:?}", Vec::from_iter(labels))),
        ("resources", format!("{:?}", Vec::from_iter(resources))),
    ]
}
