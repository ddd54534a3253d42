//! The options that a function declares, and how they combine with those of a call.

use super::rows::Inheritance;
use super::table::ROWS;
use super::{Codec, DEFAULT_PRIORITY, FunctionRef, TaskSpec, id_bytes};
use crate::ids::{SessionId, TaskId};
use crate::proto as pb;
use crate::state::needs::Needs;
use bytes::Bytes;
use std::sync::Arc;

/// A task needs an id, which a declaration does not have.
const ANY_ID: [u8; 16] = [1; 16];

/// The fields of `TaskSpec` in `peer.proto` that a declaration can fill. Only their names are stored, in this order.
fn fields() -> impl Iterator<Item = &'static str> {
    let filled = ROWS.iter().filter(|row| row.inheritance < Inheritance::Scheduler);
    let by_scheduler = ROWS.iter().filter(|row| row.inheritance == Inheritance::Scheduler);
    filled.chain(by_scheduler).map(|row| row.field)
}

/// The fields that a call has set to zero or to their default. Without this record, zero means unset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExplicitFields([u8; ROWS.len().div_ceil(8)]);

impl ExplicitFields {
    /// Names that no declaration fills are ignored.
    pub fn from_names(names: &[String]) -> Self {
        let mut found = Self::default();
        for at in names.iter().filter_map(|name| fields().position(|field| field == name)) {
            found.0[at / 8] |= 1 << (at % 8);
        }
        found
    }

    pub(super) fn names(self) -> Vec<String> {
        if self.is_empty() { Vec::new() } else { self.iter().map(str::to_owned).collect() }
    }

    fn iter(self) -> impl Iterator<Item = &'static str> {
        let is_set = move |at: usize| self.0[at / 8] & (1 << (at % 8)) != 0;
        fields().enumerate().filter_map(move |(at, field)| is_set(at).then_some(field))
    }

    pub(crate) fn has(self, name: &str) -> bool {
        debug_assert!(fields().any(|field| field == name));
        !self.is_empty() && self.iter().any(|field| field == name)
    }

    pub(crate) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// The options of a registered function, as a task without arguments.
#[derive(Clone, Debug, PartialEq)]
pub struct Declaration(pub Arc<TaskSpec>);

impl Default for Declaration {
    fn default() -> Self {
        let id = TaskId(u128::from_be_bytes(ANY_ID));
        Declaration(Arc::new(TaskSpec::new(id, SessionId::default(), FunctionRef::default())))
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
        Ok(Declaration(Arc::new(TaskSpec { has_stored_rules: false, ..spec })))
    }

    pub fn from_proto(mut declared: pb::Registered) -> Result<Self, String> {
        let mut options = pb::TaskSpec {
            timeout_ms: declared.timeout_ms,
            limit: declared.limit.take().map(Box::new),
            concurrency: declared.concurrency,
            is_coroutine: declared.is_coroutine,
            workflow: declared.workflow.is_some(),
            ..declared.workflow.take().or(declared.task.take()).unwrap_or_default()
        };
        options.set_retries(&declared);
        Self::checked(options)
    }

    /// For a function of this name and hash.
    pub fn to_proto(&self, name: String, hash: Bytes) -> pb::Registered {
        let spec = &self.0;
        let has_more = spec.has_option(|row| row.inheritance == Inheritance::Calls)
            || spec.needs.is_some()
            || spec.priority != DEFAULT_PRIORITY;
        pb::Registered {
            name,
            hash,
            timeout_ms: spec.timeout_ms,
            limit: spec.limit.as_ref().map(|limit| limit.to_proto()),
            workflow: spec.workflow.then(|| spec.to_proto()),
            task: (has_more && !spec.workflow).then(|| spec.to_proto()),
            concurrency: spec.concurrency,
            is_coroutine: spec.is_coroutine,
            ..spec.retries_to_proto()
        }
    }

    /// Fills in the options that a call does not set, up to those with the `last` kind of inheritance.
    fn fill_up_to(&self, last: Inheritance, call: &mut TaskSpec) {
        let (set, has_rules) = (call.explicit, call.retry_rules.is_some());
        let first = if has_rules { Inheritance::Retries } else { Inheritance::RetryRules };
        call.take_options(&self.0, |row, is_zero| {
            is_zero && (first..=last).contains(&row.inheritance) && !set.has(row.field)
        });
    }

    /// Fills in the options for retries that a call does not set.
    pub(crate) fn fill_retries(&self, call: &mut TaskSpec) {
        self.fill_up_to(Inheritance::Retries, call);
    }

    /// Fills in all options that a call does not set and inherits.
    pub(crate) fn fill(&self, call: &mut TaskSpec) {
        let (own, set) = (&self.0, call.explicit);
        self.fill_up_to(Inheritance::Calls, call);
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
