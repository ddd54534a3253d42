//! The options that a function declares, and how they combine with those of a call.

use super::{Codec, DEFAULT_PRIORITY, FunctionRef, TaskSpec, id_bytes};
use crate::ids::{FunctionHash, SessionId, TaskId};
use crate::proto as pb;
use crate::state::needs::Needs;
use bytes::Bytes;
use std::sync::Arc;

/// A task needs an id, which a declaration does not have.
const ANY_ID: [u8; 16] = [1; 16];
/// The fields of `TaskSpec` in `peer.proto` that a declaration can fill. Only their names are stored.
const FIELDS: [&str; 18] = [
    "retries",
    "timeout_ms",
    "backoff_ms",
    "max_backoff_ms",
    "retry_on",
    "no_retry_on",
    "limit",
    "priority",
    "delay_ms",
    "queue_timeout_ms",
    "deadline_ms",
    "key",
    "labels",
    "resources",
    "keep_ms",
    "memory",
    "drop_arguments",
    "concurrency",
];

/// The fields that a call has set to zero or to their default. Without this record, zero means unset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExplicitFields([u8; FIELDS.len().div_ceil(8)]);

impl ExplicitFields {
    /// Names that no declaration fills are ignored.
    pub fn from_names(names: &[String]) -> Self {
        let mut found = Self::default();
        for at in names.iter().filter_map(|name| FIELDS.iter().position(|field| field == name)) {
            found.0[at / 8] |= 1 << (at % 8);
        }
        found
    }

    pub(super) fn names(self) -> Vec<String> {
        if self.is_empty() { Vec::new() } else { self.iter().map(str::to_owned).collect() }
    }

    fn iter(self) -> impl Iterator<Item = &'static str> {
        (0..FIELDS.len())
            .filter(move |at| self.0[at / 8] & (1 << (at % 8)) != 0)
            .map(|at| FIELDS[at])
    }

    pub(crate) fn has(self, name: &str) -> bool {
        debug_assert!(FIELDS.contains(&name));
        self.iter().any(|field| field == name)
    }

    pub(crate) fn is_empty(self) -> bool {
        self == Self::default()
    }

    fn fill<T: Clone + Default + PartialEq>(self, name: &str, given: &mut T, declared: &T) {
        if *given == T::default() && !self.has(name) {
            given.clone_from(declared);
        }
    }
}

/// The options of a registered function, as a task without arguments.
#[derive(Clone, Debug, PartialEq)]
pub struct Declaration(pub Arc<TaskSpec>);

impl Default for Declaration {
    fn default() -> Self {
        let function = FunctionRef { name: String::new(), hash: FunctionHash(0) };
        let id = TaskId(u128::from_be_bytes(ANY_ID));
        Declaration(Arc::new(TaskSpec::new(id, SessionId::default(), function)))
    }
}

impl Declaration {
    /// Keeps the options that other nodes get too.
    pub fn new(options: pb::TaskSpec) -> Result<Self, String> {
        Self::from_proto(Self::checked(options)?.to_proto(String::new(), Bytes::new()))
    }

    fn checked(options: pb::TaskSpec) -> Result<Self, String> {
        let (task_id, codec) = (id_bytes(ANY_ID), Codec::Json.to_proto());
        let spec = TaskSpec::from_proto(pb::TaskSpec { task_id, codec, ..options })?;
        spec.limit.as_ref().map_or(Ok(()), |limit| limit.check())?;
        spec.retry_rules.as_ref().map_or(Ok(()), |rules| rules.check())?;
        Ok(Declaration(Arc::new(spec)))
    }

    pub fn from_proto(declared: pb::Registered) -> Result<Self, String> {
        Self::checked(pb::TaskSpec {
            retries: declared.retries,
            timeout_ms: declared.timeout_ms,
            backoff_ms: declared.backoff_ms,
            limit: declared.limit.map(Box::new),
            retry_on: declared.retry_on,
            no_retry_on: declared.no_retry_on,
            max_backoff_ms: declared.max_backoff_ms,
            concurrency: declared.concurrency,
            is_coroutine: declared.is_coroutine,
            workflow: declared.workflow.is_some(),
            ..declared.workflow.or(declared.task).unwrap_or_default()
        })
    }

    /// For a function of this name and hash.
    pub fn to_proto(&self, name: String, hash: Bytes) -> pb::Registered {
        let spec = &self.0;
        let has_more = spec.memory > 0 || spec.needs.is_some() || spec.timing != Default::default();
        pb::Registered {
            name,
            hash,
            timeout_ms: spec.timeout_ms,
            limit: spec.limit.as_ref().map(|limit| limit.to_proto()),
            workflow: spec.workflow.then(|| spec.to_proto()),
            task: (has_more && !spec.workflow).then(|| spec.to_proto()),
            concurrency: spec.concurrency,
            is_coroutine: spec.is_coroutine,
            ..Self::retries_of(spec)
        }
    }

    /// The retries of a task, without its other options.
    pub fn retries_of(spec: &TaskSpec) -> pb::Registered {
        let rules = spec.retry_rules.as_deref().cloned().unwrap_or_default();
        pb::Registered {
            retries: spec.retries,
            backoff_ms: spec.backoff_ms,
            retry_on: rules.on,
            no_retry_on: rules.not_on,
            max_backoff_ms: rules.max_backoff_ms,
            ..Default::default()
        }
    }

    /// Fills in the options for retries that a call does not set. One rule of its own replaces all declared ones.
    pub(crate) fn fill_retries(&self, call: &mut TaskSpec) {
        let (own, set) = (&self.0, call.explicit);
        set.fill("retries", &mut call.retries, &own.retries);
        set.fill("backoff_ms", &mut call.backoff_ms, &own.backoff_ms);
        if let (None, Some(own)) = (&call.retry_rules, &own.retry_rules) {
            let mut rules = super::RetryRules::default();
            set.fill("retry_on", &mut rules.on, &own.on);
            set.fill("no_retry_on", &mut rules.not_on, &own.not_on);
            set.fill("max_backoff_ms", &mut rules.max_backoff_ms, &own.max_backoff_ms);
            call.retry_rules = rules.boxed();
        }
    }

    /// Fills in all options that a call does not set. Only workflows pass on those after `limit`.
    pub(crate) fn fill(&self, call: &mut TaskSpec) {
        self.fill_retries(call);
        let (own, set, timing) = (&self.0, call.explicit, &mut call.timing);
        set.fill("timeout_ms", &mut call.timeout_ms, &own.timeout_ms);
        set.fill("limit", &mut call.limit, &own.limit);
        if !own.workflow {
            return;
        }
        set.fill("delay_ms", &mut timing.delay_ms, &own.timing.delay_ms);
        set.fill("queue_timeout_ms", &mut timing.queue_timeout_ms, &own.timing.queue_timeout_ms);
        set.fill("deadline_ms", &mut timing.deadline_ms, &own.timing.deadline_ms);
        set.fill("key", &mut call.dedup_key, &own.dedup_key);
        set.fill("keep_ms", &mut call.keep_ms, &own.keep_ms);
        set.fill("memory", &mut call.memory, &own.memory);
        set.fill("drop_arguments", &mut call.drop_arguments, &own.drop_arguments);
        if let (None, Some(own)) = (&call.needs, &own.needs) {
            let mut needs = own.to_proto();
            needs.labels.retain(|_| !set.has("labels"));
            if set.has("resources") {
                (needs.slots, needs.resources) = (1, Vec::new());
            }
            call.needs =
                Needs::from_proto(needs).ok().map(Arc::new).filter(|needs| !needs.is_plain());
        }
        if call.priority == DEFAULT_PRIORITY && !set.has("priority") {
            call.priority = own.priority;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(filled(&[]), *declared.0);
        assert_eq!(TaskSpec { workflow: false, ..filled(&FIELDS) }, *Declaration::default().0);
        for name in FIELDS.into_iter().filter(|name| *name != "concurrency") {
            assert_ne!(filled(&[name]), *declared.0, "{name}");
        }
    }
}
