//! The functions that a node has registered, and whether it runs functions and pickled arguments from clients.

use crate::ids::FunctionHash;
use crate::proto as pb;
use crate::state::command::{Codec, TaskSpec};
use crate::state::schedules::Schedule;
use crate::task::{DEFAULT_PRIORITY, Limit, RetryRules, Timing, id_bytes};
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The registry of one node.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    functions: BTreeMap<String, FunctionHash>,
    own_options: BTreeMap<String, OwnOptions>,
    allow_pickle: bool,
    /// A hash of the contents. Registries are compared often, and may contain many names.
    id: u128,
    /// Not part of the comparison, because schedules do not affect what a node can run.
    schedules: Vec<Arc<Schedule>>,
    declared_ms: u64,
    modules: BTreeSet<String>,
}

/// Default options of a function's attempts, from its registration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OwnOptions {
    /// See [`TaskSpec::retries`].
    pub retries: u32,
    /// See [`TaskSpec::timeout_ms`].
    pub timeout_ms: u64,
    /// See [`TaskSpec::backoff_ms`].
    pub backoff_ms: u64,
    /// See [`TaskSpec::retry_rules`].
    pub retry_rules: Option<Box<RetryRules>>,
    /// See [`TaskSpec::limit`].
    pub limit: Option<Arc<Limit>>,
    /// Set for a workflow: a task with all options of its declaration.
    pub workflow: Option<Arc<TaskSpec>>,
    /// See [`TaskSpec::concurrency`].
    pub concurrency: u32,
    /// See [`TaskSpec::is_coroutine`].
    pub is_coroutine: bool,
}

impl OwnOptions {
    pub fn from_proto(declared: pb::Registered) -> Result<Self, String> {
        let limit = declared.limit.map(Limit::from_proto).map(Arc::new);
        let retry_rules = RetryRules {
            on: declared.retry_on,
            not_on: declared.no_retry_on,
            max_backoff_ms: declared.max_backoff_ms,
        }
        .boxed();
        limit.as_ref().map_or(Ok(()), |limit| limit.check())?;
        retry_rules.as_ref().map_or(Ok(()), |rules| rules.check())?;
        let pb::Registered { retries, timeout_ms, backoff_ms, concurrency, is_coroutine, .. } =
            declared;
        let declaration = |options| {
            let (task_id, codec) = (id_bytes([1; 16]), Codec::Json.to_proto());
            TaskSpec::from_proto(pb::TaskSpec { task_id, codec, ..options }).map(Arc::new)
        };
        let workflow = declared.workflow.map(declaration).transpose().map_err(|(_, why)| why)?;
        Ok(OwnOptions {
            retries,
            timeout_ms,
            backoff_ms,
            retry_rules,
            limit,
            workflow,
            concurrency,
            is_coroutine,
        })
    }

    /// The retries of a task, without its other options.
    pub fn retries_of(spec: &TaskSpec) -> Self {
        let (retries, backoff_ms, retry_rules) =
            (spec.retries, spec.backoff_ms, spec.retry_rules.clone());
        OwnOptions { retries, backoff_ms, retry_rules, ..OwnOptions::default() }
    }

    /// For a function of this name and hash.
    pub fn to_proto(&self, name: String, hash: Bytes) -> pb::Registered {
        let rules = self.retry_rules.as_deref().cloned().unwrap_or_default();
        pb::Registered {
            name,
            hash,
            retries: self.retries,
            timeout_ms: self.timeout_ms,
            backoff_ms: self.backoff_ms,
            limit: self.limit.as_deref().map(Limit::to_proto),
            retry_on: rules.on,
            no_retry_on: rules.not_on,
            max_backoff_ms: rules.max_backoff_ms,
            workflow: self.workflow.as_deref().map(TaskSpec::to_proto),
            concurrency: self.concurrency,
            is_coroutine: self.is_coroutine,
        }
    }

    /// Fills in the options that the task does not set.
    pub fn complete(self, spec: &TaskSpec) -> TaskSpec {
        let or = |given: u64, own: u64| if given == 0 { own } else { given };
        let spec = TaskSpec {
            retries: or(spec.retries.into(), self.retries.into()) as u32,
            timeout_ms: or(spec.timeout_ms, self.timeout_ms),
            backoff_ms: or(spec.backoff_ms, self.backoff_ms),
            retry_rules: spec.retry_rules.clone().or(self.retry_rules),
            own_options: false,
            limit: spec.limit.clone().or(self.limit),
            ..spec.clone()
        };
        let Some(own) = self.workflow else { return spec };
        TaskSpec {
            priority: if spec.priority == DEFAULT_PRIORITY { own.priority } else { spec.priority },
            timing: Timing {
                delay_ms: or(spec.timing.delay_ms, own.timing.delay_ms),
                queue_timeout_ms: or(spec.timing.queue_timeout_ms, own.timing.queue_timeout_ms),
                deadline_ms: or(spec.timing.deadline_ms, own.timing.deadline_ms),
            },
            dedup_key: spec.dedup_key.or_else(|| own.dedup_key.clone()),
            needs: spec.needs.or_else(|| own.needs.clone()),
            keep_ms: or(spec.keep_ms, own.keep_ms),
            memory: or(spec.memory, own.memory),
            drop_arguments: spec.drop_arguments || own.drop_arguments,
            ..spec
        }
    }
}

/// What a node must know to run a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Code {
    /// Name of the function.
    pub name: Arc<str>,
    /// Hash of a function that a client sent; 0: the function that nodes registered under the name.
    pub hash: FunctionHash,
    /// True if the arguments are pickled.
    pub pickled: bool,
}

impl Registry {
    /// `allow_pickle`: the node also runs functions and pickled arguments from clients.
    pub fn new(functions: BTreeMap<String, FunctionHash>, allow_pickle: bool) -> Self {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        hasher.update(&[u8::from(allow_pickle)]);
        for (name, hash) in &functions {
            hasher.update(&(name.len() as u64).to_le_bytes());
            hasher.update(name.as_bytes());
            hasher.update(&hash.to_bytes());
        }
        let id = hasher.digest128();
        Registry { functions, allow_pickle, id, ..Registry::default() }
    }

    /// Adds the schedules that the node's code declares, with the time of the declaration.
    pub fn declaring(self, schedules: Vec<Arc<Schedule>>, declared_ms: u64) -> Self {
        Registry { schedules, declared_ms, ..self }
    }

    /// Adds the modules of the functions. A schedule that its module does not declare is dropped.
    pub fn with_modules(self, modules: BTreeSet<String>) -> Self {
        Registry { modules, ..self }
    }

    pub fn modules(&self) -> &BTreeSet<String> {
        &self.modules
    }

    pub fn schedules(&self) -> &[Arc<Schedule>] {
        &self.schedules
    }

    /// Time of the declaration, in milliseconds since 1970.
    pub fn declared_ms(&self) -> u64 {
        self.declared_ms
    }

    /// Adds the default options of functions, by name.
    pub fn with_options(self, own_options: BTreeMap<String, OwnOptions>) -> Self {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        hasher.update(&self.id.to_le_bytes());
        for (name, own) in &own_options {
            hasher.update(name.as_bytes());
            let numbers =
                [own.retries.into(), own.timeout_ms, own.backoff_ms, own.concurrency.into()];
            numbers.iter().for_each(|number| hasher.update(&number.to_le_bytes()));
            if let Some(rules) = &own.retry_rules {
                hasher.update(format!("{rules:?}").as_bytes());
            }
            if let Some(workflow) = &own.workflow {
                hasher.update(format!("{workflow:?}").as_bytes());
            }
            if let Some(limit) = &own.limit {
                hasher.update(format!("{}: {limit}", limit.key).as_bytes());
            }
        }
        let id = if own_options.is_empty() { self.id } else { hasher.digest128() };
        Registry { own_options, id, ..self }
    }

    /// `None` if the function has only default options.
    pub(crate) fn declared(&self, name: &str) -> Option<&OwnOptions> {
        self.own_options.get(name)
    }

    pub fn own_options(&self, name: &str) -> OwnOptions {
        self.own_options.get(name).cloned().unwrap_or_default()
    }

    pub fn functions(&self) -> &BTreeMap<String, FunctionHash> {
        &self.functions
    }

    /// True if the node runs functions and pickled arguments from clients.
    pub fn allows_pickle(&self) -> bool {
        self.allow_pickle
    }

    /// True if the node can run a task that needs `code`.
    pub fn runs(&self, code: &Code) -> bool {
        if code.pickled && !self.allow_pickle {
            return false;
        }
        let is_sent = code.hash != FunctionHash(0);
        let means = |own: &FunctionHash| !is_sent || *own == code.hash;
        (is_sent && self.allow_pickle) || self.functions.get(&*code.name).is_some_and(means)
    }
}

impl PartialEq for Registry {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for Registry {}

impl PartialOrd for Registry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Registry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.id.cmp(&other.id)
    }
}

impl Code {
    pub fn of(spec: &TaskSpec) -> Self {
        let pickled = spec.codec == Codec::Pickle;
        Code { name: spec.function.name.as_str().into(), hash: spec.function.hash, pickled }
    }

    /// True if [`Code::of`] would return the same for `spec`.
    pub(crate) fn is_of(&self, spec: &TaskSpec) -> bool {
        let function = &spec.function;
        self.hash == function.hash
            && self.pickled == (spec.codec == Codec::Pickle)
            && *self.name == *function.name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registry(allow_pickle: bool) -> Registry {
        let functions = BTreeMap::from([("mail".to_owned(), FunctionHash(7))]);
        Registry::new(functions, allow_pickle)
    }

    #[test]
    fn a_node_runs_what_it_registered_and_clients_code_only_with_pickle() {
        let check = |name: &str, hash: u128, pickled: bool, strict: bool, trusting: bool| {
            let code = Code { name: name.into(), hash: FunctionHash(hash), pickled };
            assert_eq!(registry(false).runs(&code), strict, "{code:?}");
            assert_eq!(registry(true).runs(&code), trusting, "{code:?}");
        };
        check("mail", 0, false, true, true);
        check("mail", 7, false, true, true);
        check("mail", 8, false, false, true);
        check("mail", 0, true, false, true);
        check("export", 0, false, false, false);
        check("export", 9, false, false, true);
    }

    #[test]
    fn registries_are_the_same_if_they_say_the_same() {
        assert_eq!(registry(true), registry(true));
        assert_ne!(registry(true), registry(false));
        assert_ne!(registry(false), Registry::new(BTreeMap::new(), false));
    }
}
