//! Lets decoded tasks share their equal parts. The labels of one task alone take more memory than the rest of it.

use super::{Bundle, Client, FunctionRef, Limit, TaskSpec};
use crate::state::needs::Needs;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Parts of one type that are remembered. With one more, all are forgotten.
const MAX_PARTS: usize = 1_024;
/// The same for clients and the keys of limits, which are small.
const MAX_CLIENTS: usize = 16_384;

#[derive(Debug, Default)]
pub struct Interner {
    functions: BTreeSet<Arc<FunctionRef>>,
    needs: BTreeSet<Arc<Needs>>,
    limits: BTreeSet<Arc<Limit>>,
    bundles: BTreeSet<Arc<Bundle>>,
    clients: BTreeSet<Arc<Client>>,
    limit_keys: BTreeSet<Arc<str>>,
}

impl Interner {
    /// Replaces parts of a task that was just decoded by equal ones of earlier tasks.
    pub fn intern(&mut self, spec: &mut Arc<TaskSpec>) {
        let Some(spec) = Arc::get_mut(spec) else { return };
        intern(&mut self.functions, Some(&mut spec.function), MAX_PARTS);
        intern(&mut self.needs, spec.needs.as_mut(), MAX_PARTS);
        intern(&mut self.limits, spec.limit.as_mut(), MAX_PARTS);
        intern(&mut self.bundles, spec.bundle.as_mut(), MAX_PARTS);
        intern(&mut self.clients, spec.client.as_mut(), MAX_CLIENTS);
    }

    /// The same for what a finished task keeps.
    pub(crate) fn intern_names(
        &mut self,
        client: Option<&mut Arc<Client>>,
        limit_key: Option<&mut Arc<str>>,
    ) {
        intern(&mut self.clients, client, MAX_CLIENTS);
        intern(&mut self.limit_keys, limit_key, MAX_CLIENTS);
    }
}

fn intern<T: Ord + ?Sized>(known: &mut BTreeSet<Arc<T>>, part: Option<&mut Arc<T>>, most: usize) {
    let Some(part) = part else { return };
    if let Some(equal) = known.get(part) {
        return *part = equal.clone();
    }
    if known.len() == most {
        known.clear();
    }
    known.insert(part.clone());
}
