//! Compares the stored options of a failed task with those that its function declares now.

use super::rows::OnRetry;
use super::{Declaration, OptionValue, TaskSpec};

impl Declaration {
    /// The task with the declared options for its attempts. A limit, labels and resources often belong to one call, so
    /// they stay unless the function declares that limit, or any needs.
    pub fn applied_to(&self, task: &TaskSpec) -> TaskSpec {
        let own = &*self.0;
        let limit =
            own.limit.clone().filter(|own| task.limit.as_ref().is_none_or(|it| it.key == own.key));
        let mut retry = TaskSpec {
            limit: limit.or_else(|| task.limit.clone()),
            needs: own.needs.clone().or_else(|| task.needs.clone()),
            ..task.clone()
        };
        retry.take_options(own, |row, _| row.on_retry == OnRetry::Replaced);
        retry
    }

    /// The options that [`Declaration::applied_to`] changes, such as `timeout=0.5 (now 60)`.
    pub fn differences(&self, task: &TaskSpec) -> Vec<String> {
        let pairs = shown(task).into_iter().zip(shown(&self.applied_to(task)));
        let differing = pairs.filter(|(stored, now)| stored != now);
        differing.map(|((name, stored), (_, now))| format!("{name}={stored} (now {now})")).collect()
    }
}

fn shown(task: &TaskSpec) -> Vec<(&'static str, String)> {
    let message = task.to_proto();
    let scaled = |value: u64, unit: f64| match value {
        0 => "None".to_owned(),
        _ => (value as f64 / unit).to_string(),
    };
    let text = |value| match value {
        OptionValue::Flag(flag) | OptionValue::InThread(flag) => flag.to_string(),
        OptionValue::Count(count) => count.to_string(),
        OptionValue::Bytes(bytes) => scaled(*bytes, 1.0),
        OptionValue::Millis(ms) => scaled(*ms, 1e3),
        OptionValue::Classes(names) => format!("{names:?}"),
    };
    let needs = task.needs.as_ref().map(|needs| needs.to_proto()).unwrap_or_default();
    let labels = needs.labels.iter().map(|it| (&it.name, &it.value));
    let resources = needs.resources.iter().map(|it| (&it.name, it.thousandths as f64 / 1e3));
    let hidden = [
        ("limit", task.limit.as_ref().map_or("None".to_owned(), |limit| limit.to_string())),
        ("cpu", needs.slots.max(1).to_string()),
        ("labels", format!("{:?}", Vec::from_iter(labels))),
        ("resources", format!("{:?}", Vec::from_iter(resources))),
    ];
    message.options().map(|(name, value)| (name, text(value))).chain(hidden).collect()
}
