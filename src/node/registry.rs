//! The functions and schedules that this node's own code registered. Clients cannot change them.

use crate::platform::lock;
use crate::platform::time_zones::TIME_ZONES;
use hustings_core::config::Limits;
use hustings_core::error::{Error, Result};
use hustings_core::ids::FunctionHash;
use hustings_core::registry::{Project, Registry};
use hustings_core::scheduler::extensions::calendar::Plan;
use hustings_core::state::command::{Function, FunctionRef, FunctionSource};
use hustings_core::state::schedules::{MAX_SCHEDULES, Schedule};
use hustings_core::task::Declaration;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// Registered functions by name, and schedules.
#[derive(Debug, Default)]
pub struct OwnFunctions {
    by_name: Mutex<BTreeMap<String, Arc<Function>>>,
    schedules: Mutex<Vec<Arc<Schedule>>>,
    /// When this node's code was loaded, in milliseconds since 1970.
    since_ms: Mutex<u64>,
    options: Mutex<BTreeMap<String, Declaration>>,
    project: Mutex<Project>,
    /// By function: the files that a new runner imports for it.
    files: Mutex<BTreeMap<String, Vec<PathBuf>>>,
    allow_pickle: bool,
}

impl OwnFunctions {
    /// An empty registry. With `allow_pickle`, the node also runs functions that clients send.
    pub fn new(allow_pickle: bool, since_ms: u64) -> Self {
        OwnFunctions { since_ms: since_ms.into(), allow_pickle, ..OwnFunctions::default() }
    }

    /// True if the node runs pickled functions and arguments of clients.
    pub(crate) fn allows_pickle(&self) -> bool {
        self.allow_pickle
    }

    /// Registers a function; replaces an earlier one with the same name.
    pub fn register(&self, name: String, source: FunctionSource, limits: &Limits) -> Result<()> {
        if source.size() as u64 > limits.function_bytes {
            return Err(Error::PayloadTooLarge {
                what: format!("function {name:?}"),
                size: source.size(),
                limit: limits.function_bytes as usize,
                setting: "limits.function_bytes",
            });
        }
        let mut by_name = lock(&self.by_name);
        let most = limits.functions as usize;
        if by_name.len() >= most && !by_name.contains_key(&name) {
            let problem = format!("{most} functions are registered here (limits.functions)");
            return Err(Error::config("register", problem));
        }
        by_name.insert(name.clone(), Arc::new(Function::new(name, source)));
        Ok(())
    }

    /// Declares a schedule; replaces an earlier one with the same name.
    pub fn declare(&self, schedule: Schedule) -> Result<()> {
        let invalid = |problem| Error::config("schedule", problem);
        schedule.check().map_err(invalid)?;
        Plan::new(&schedule.pace, TIME_ZONES).map_err(invalid)?;
        let mut schedules = lock(&self.schedules);
        if schedules.len() >= MAX_SCHEDULES {
            return Err(invalid(format!("this node declares {MAX_SCHEDULES} already")));
        }
        schedules.retain(|known| known.name != schedule.name);
        schedules.push(Arc::new(Schedule { declared_ms: *lock(&self.since_ms), ..schedule }));
        Ok(())
    }

    /// The code was loaded again, and has only the functions and schedules with these names.
    pub(crate) fn keep_only(&self, functions: &[String], schedules: &[String], now_ms: u64) {
        lock(&self.by_name).retain(|name, _| functions.contains(name));
        lock(&self.options).retain(|name, _| functions.contains(name));
        lock(&self.files).retain(|name, _| functions.contains(name));
        lock(&self.project).signatures.retain(|name, _| functions.contains(name));
        lock(&self.schedules).retain_mut(|schedule| {
            Arc::make_mut(schedule).declared_ms = now_ms;
            schedules.contains(&schedule.name)
        });
        *lock(&self.since_ms) = now_ms;
    }

    /// Sets the task options that a function declares for itself.
    pub(crate) fn set_options(&self, name: String, own: Declaration) {
        let mut options = lock(&self.options);
        match own == Declaration::default() {
            true => drop(options.remove(&name)),
            false => drop(options.insert(name, own)),
        }
    }

    pub(crate) fn set_files(&self, name: String, files: Vec<PathBuf>) {
        lock(&self.files).insert(name, files);
    }

    pub(crate) fn files(&self) -> BTreeSet<PathBuf> {
        lock(&self.files).values().flatten().cloned().collect()
    }

    /// Number of registered functions.
    pub(crate) fn count(&self) -> usize {
        lock(&self.by_name).len()
    }

    /// Adds signatures, and replaces the version of the code.
    pub(crate) fn update_project(&self, update: Project) {
        let mut project = lock(&self.project);
        project.code_version = update.code_version;
        project.signatures.extend(update.signatures);
    }

    pub(crate) fn code_version(&self) -> u64 {
        lock(&self.project).code_version
    }

    /// The registered function, if its name matches and the task asks for this version or for any.
    pub fn find(&self, function: &FunctionRef) -> Option<Arc<Function>> {
        let own = lock(&self.by_name).get(&function.name)?.clone();
        (function.hash == FunctionHash(0) || function.hash == own.hash).then_some(own)
    }

    /// The registry as the leader receives it.
    pub fn registry(&self) -> Registry {
        let own = lock(&self.by_name);
        let functions = own.iter().map(|(name, function)| (name.clone(), function.hash));
        let schedules = lock(&self.schedules).clone();
        let options = lock(&self.options).clone();
        let module = |function: &Arc<Function>| match &function.source {
            FunctionSource::Reference(text) => Some(text.split_once(':')?.0.to_owned()),
            FunctionSource::Pickled(_) | FunctionSource::Stored(_) => None,
        };
        Registry::new(functions.collect(), self.allow_pickle)
            .with_modules(own.values().filter_map(module).collect())
            .declaring(schedules, *lock(&self.since_ms))
            .with_options(options)
            .with_project(lock(&self.project).clone())
    }
}
