//! Declares each option of a task once: `name: Unit = field, Inheritance, OnRetry;`.
//!
//! `name` is the name in Python, and `field` that in `peer.proto` and in [`TaskSpec`], or `in` a part of it. The unit
//! is a variant of [`OptionValue`], `Present` for a flag that is a whole message, or `Hidden` if the table does not
//! show the option.
//!
//! Descriptions and stored tasks list options in the order of the rows.

use super::TaskSpec;
use super::retries::NO_RULES;
use super::rows::*;
use crate::proto as pb;

options! {
    workflow: Flag = workflow, Never, Kept;
    retries: Count = retries, Retries, Replaced;
    timeout: Millis = timeout_ms, Calls, Replaced;
    backoff: Millis = backoff_ms, Retries, Replaced;
    max_backoff: Millis = max_backoff_ms in retry_rules, RetryRules, Replaced;
    retry_on: Classes = retry_on in retry_rules, RetryRules, Replaced;
    no_retry_on: Classes = no_retry_on in retry_rules, RetryRules, Replaced;
    limit: Hidden = limit, Calls, Custom;
    priority: Hidden = priority, Custom, Kept;
    delay: Millis = delay_ms in timing, Calls, Kept;
    queue_timeout: Millis = queue_timeout_ms in timing, Calls, Replaced;
    deadline: Millis = deadline_ms in timing, Calls, Replaced;
    key: Hidden = key in dedup_key, Calls, Kept;
    labels: Hidden = labels in needs, Custom, Custom;
    resources: Hidden = resources in needs, Custom, Custom;
    keep: Millis = keep_ms, Calls, Kept;
    idempotent: Flag = idempotent, Never, Kept;
    cache: Present = cache, Never, Kept;
    run_in: InThread = in_thread, Never, Kept;
    concurrency: Count = concurrency, Scheduler, Kept;
    memory: Bytes = memory, Calls, Replaced;
    keep_arguments: Hidden = drop_arguments, Calls, Kept;
    client: Hidden = client, Never, Kept;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::{Declaration, ExplicitFields};

    /// In the order of stored tasks.
    const FIELDS: &str = "retries timeout_ms backoff_ms max_backoff_ms retry_on no_retry_on limit \
        priority delay_ms queue_timeout_ms deadline_ms key labels resources keep_ms memory \
        drop_arguments concurrency";

    #[test]
    fn zero_is_filled_unless_the_call_has_set_it() {
        let labels = vec![pb::Label { name: "a".into(), value: "b".into() }];
        let options = pb::TaskSpec {
            retries: 1,
            timeout_ms: 1,
            backoff_ms: 1,
            max_backoff_ms: 1,
            retry_on: vec!["a.B".into()],
            no_retry_on: vec!["a.C".into()],
            limit: Some(Box::new(pb::Limit {
                key: "a".into(),
                concurrent: 1,
                ..Default::default()
            })),
            priority: Some(0),
            delay_ms: 1,
            queue_timeout_ms: 1,
            deadline_ms: 1,
            key: "a".into(),
            needs: Some(Box::new(pb::Needs { slots: 2, labels, ..Default::default() })),
            keep_ms: 1,
            memory: 1,
            drop_arguments: true,
            workflow: true,
            ..Default::default()
        };
        let declared = Declaration::new(options).unwrap();
        let filled = |names: &[&str]| {
            let explicit_fields: Vec<_> = names.iter().map(|name| name.to_string()).collect();
            let sent = pb::TaskSpec { explicit_fields, ..Declaration::default().0.to_proto() };
            let mut call = TaskSpec::from_proto(sent.clone()).unwrap();
            assert_eq!(call.to_proto(), sent);
            declared.fill(&mut call);
            TaskSpec { explicit: ExplicitFields::default(), workflow: true, ..call }
        };
        let fields = Vec::from_iter(FIELDS.split(' '));
        assert_eq!(filled(&[]), *declared.0);
        assert_eq!(TaskSpec { workflow: false, ..filled(&fields) }, *Declaration::default().0);
        for name in fields.into_iter().filter(|name| *name != "concurrency") {
            assert_ne!(filled(&[name]), *declared.0, "{name}");
        }
    }
}
