//! Declares each option of a task once: `name: Unit = field, Inheritance, OnRetry, Feature "words";`.
//!
//! `name` is the name in Python, and `field` that in `peer.proto` and in [`TaskSpec`], or `in` a part of it. The unit
//! is a variant of [`OptionValue`], `Present` for a flag that is a whole message, or `Hidden` if the table does not
//! show the option. An option that the first release lacks has a feature, and the words for it in a refusal.
//!
//! Descriptions and stored tasks list options in the order of the rows.

use super::TaskSpec;
use super::retries::{DEFAULT_MAX_BACKOFF_MS, NO_RULES};
use super::rows::*;
use crate::feature::{FIRST_LEVEL, Feature};
use crate::proto as pb;

/// The most shared parts of a task below [`Feature::ManyParts`].
const FEW_PARTS: usize = 256;

options! {
    workflow: Flag = workflow, Never, Kept, Workflows "a workflow";
    retries: Count = retries, Retries, Replaced;
    timeout: Millis = timeout_ms, Calls, Replaced;
    backoff: Millis = backoff_ms, Retries, Replaced;
    max_backoff: Millis = max_backoff_ms in retry_rules, RetryRules, Replaced;
    retry_on: Classes = retry_on in retry_rules, RetryRules, Replaced;
    no_retry_on: Classes = no_retry_on in retry_rules, RetryRules, Replaced;
    limit: Hidden = limit, Calls, Custom, TaskOptions "limit=";
    priority: Hidden = priority, Custom, Kept;
    delay: Millis = delay_ms in timing, Workflows, Kept;
    queue_timeout: Millis = queue_timeout_ms in timing, Workflows, Replaced;
    deadline: Millis = deadline_ms in timing, Workflows, Replaced;
    key: Hidden = key in dedup_key, Workflows, Kept;
    labels: Hidden = labels in needs, Custom, Custom;
    resources: Hidden = resources in needs, Custom, Custom;
    keep: Millis = keep_ms, Workflows, Kept, TaskOptions "keep=";
    idempotent: Flag = idempotent, Never, Kept;
    cache: Present = cache, Never, Kept, Cache "cache=";
    run_in: InThread = in_thread, Never, Kept;
    concurrency: Count = concurrency, Scheduler, Kept, SharedRunners "concurrency=";
    memory: Bytes = memory, Workflows, Replaced, TaskOptions "memory=";
    keep_arguments: Hidden = drop_arguments, Workflows, Kept, TaskOptions "keep_arguments=";
    client: Hidden = client, Never, Kept, Clients "";
}

impl TaskSpec {
    /// The lowest feature level that every member must know before this task may enter the log.
    pub fn level(&self) -> u32 {
        let mut level = FIRST_LEVEL;
        self.each_feature(|feature, _| level = level.max(feature.level()));
        level
    }

    /// What older releases do not know of this task, for people.
    pub(crate) fn newest_option(&self) -> Option<&'static str> {
        let mut newest = (FIRST_LEVEL, None);
        self.each_feature(|feature, words| {
            if feature.level() > newest.0 && !words.is_empty() {
                newest = (feature.level(), Some(words));
            }
        });
        newest.1
    }

    /// Visits the features that the task needs, with the words for each in a refusal, if it has any.
    fn each_feature(&self, mut visit: impl FnMut(Feature, &'static str)) {
        use Feature::*;
        let mut need = |is_needed: bool, feature, words| {
            if is_needed {
                visit(feature, words);
            }
        };
        self.features_of_rows(&mut need);
        let (parent, lineage) = (self.parent.as_deref(), self.lineage.as_deref());
        need(self.bundle.is_some(), Bundles, "code that travels with its tasks");
        need(!self.bundle_data().is_empty(), BundleData, "large files=");
        need(!self.inputs.is_empty(), TaskOptions, "waiting for other tasks");
        need(self.retry_rules.is_some(), TaskOptions, "retry_on=, no_retry_on= or max_backoff=");
        need(self.backoff_ms > DEFAULT_MAX_BACKOFF_MS, TaskOptions, "backoff= of more than 30 s");
        need(parent.is_some(), TaskOptions, "a task that submits tasks");
        need(!self.shared.is_empty(), TaskOptions, "arguments of this size");
        need(self.shared.len() > FEW_PARTS, ManyParts, "");
        need(lineage.is_some(), Journal, "");
        need(self.has_hints(), Reservations, "");
        need(parent.is_some_and(|it| it.is_by_value), Workflows, "");
        need(!self.explicit.is_empty(), ExplicitFields, "");
        need(parent.is_some_and(|it| it.has_stable_key), StableDigests, "");
        need(self.has_stable_digest(), StableDigests, "");
        need(lineage.is_some_and(|it| it.is_forced), ForcedResumes, "");
        need(self.has_key_parts(), CacheRecords, "");
        need(self.in_order, Clients, "");
        need(parent.is_some_and(|it| it.needs_deploys()), Deploys, "");
        need(self.text_id().is_some(), TextIds, "");
    }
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
