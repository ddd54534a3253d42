//! The functions that a node has registered, and whether it runs functions and pickled arguments from clients.

use crate::ids::FunctionHash;
use crate::state::command::{Codec, TaskSpec};
use crate::state::schedules::Schedule;
use crate::task::Declaration;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The registry of one node.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    functions: BTreeMap<String, FunctionHash>,
    own_options: BTreeMap<String, Declaration>,
    allow_pickle: bool,
    /// A hash of the contents. Registries are compared often, and may contain many names.
    id: u128,
    /// Not part of the comparison, because schedules do not affect what a node can run.
    schedules: Vec<Arc<Schedule>>,
    declared_ms: u64,
    modules: BTreeSet<String>,
    project: Project,
}

/// The digest and the signatures that tell the code of one deploy from that of another.
#[derive(Clone, Debug, Default)]
pub struct Project {
    /// A digest of its modules; 0: unknown.
    pub code_version: u64,
    /// The parameters of each function, as text that only clients interpret.
    pub signatures: BTreeMap<String, String>,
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

    pub fn with_project(self, project: Project) -> Self {
        Registry { project, ..self }
    }

    pub fn project(&self) -> &Project {
        &self.project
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
    pub fn with_options(self, own_options: BTreeMap<String, Declaration>) -> Self {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        hasher.update(&self.id.to_le_bytes());
        for (name, own) in &own_options {
            hasher.update(format!("{name}{own:?}").as_bytes());
        }
        let id = if own_options.is_empty() { self.id } else { hasher.digest128() };
        Registry { own_options, id, ..self }
    }

    /// `None` if the function has only default options.
    pub(crate) fn declared(&self, name: &str) -> Option<&Declaration> {
        self.own_options.get(name)
    }

    pub(crate) fn declared_names(&self) -> impl Iterator<Item = &String> {
        self.own_options.keys()
    }

    pub fn own_options(&self, name: &str) -> Declaration {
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
