//! Gives a submission what its client may not know: the rules of the feature level, and the options that its function
//! declares.

use crate::ids::FunctionHash;
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::command::{Command, TaskSpec};
use crate::task::{CALLS_LEVEL, Declaration};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Declarations in one command.
const DECLARATIONS: usize = 256;

impl Scheduler {
    pub(crate) fn with_rules(
        &self,
        state: &ClusterState,
        mut spec: Arc<TaskSpec>,
    ) -> Arc<TaskSpec> {
        // A retry keeps the rules and the options of its failed task.
        if spec.lineage.is_some() {
            return spec;
        }
        let parent = spec.parent.as_ref().and_then(|parent| state.live().get(&parent.task));
        let has_stored_rules =
            state.level() < CALLS_LEVEL || parent.is_some_and(|live| live.spec.has_stored_rules);
        if spec.has_stored_rules != has_stored_rules {
            Arc::make_mut(&mut spec).has_stored_rules = has_stored_rules;
        }
        if spec.function.hash == FunctionHash(0)
            && let Some(own) = self.declared(state, &spec.function.name)
        {
            let call = Arc::make_mut(&mut spec);
            own.fill(call);
            if own.0.is_coroutine && call.concurrency == 0 {
                let shares = !call.explicit.has("concurrency");
                (call.is_coroutine, call.concurrency) =
                    (true, if shares { own.0.concurrency } else { 0 });
            }
        }
        spec
    }

    /// The log answers while no node with this function is connected.
    fn declared<'a>(&'a self, state: &'a ClusterState, name: &str) -> Option<&'a Declaration> {
        let mut registries = self.workers.values().filter_map(|worker| worker.registry.as_ref());
        match registries.find(|registry| registry.functions().contains_key(name)) {
            Some(registry) => registry.declared(name),
            None => state.declarations().get(name),
        }
    }

    /// Writes the declarations to the log that differ from those of the connected nodes.
    pub(crate) fn log_declarations(&self, step: &mut Step) {
        if step.state.level() < CALLS_LEVEL {
            return;
        }
        let logged = step.state.declarations();
        let mut registries = Vec::from_iter(self.workers.values().flat_map(|it| &it.registry));
        registries.dedup();
        let names = registries.into_iter().flat_map(|it| it.declared_names()).chain(logged.keys());
        let changed = BTreeMap::from_iter(names.filter_map(|name| {
            let own = self.declared(step.state, name);
            (own != logged.get(name)).then(|| (name.clone(), own.cloned().unwrap_or_default()))
        }));
        let changed = Vec::from_iter(changed);
        step.out.propose(changed.chunks(DECLARATIONS).map(|part| Command::Declare(part.to_vec())));
    }
}
