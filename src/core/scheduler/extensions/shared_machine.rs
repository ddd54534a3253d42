//! Nodes that share one machine each have a part of it. A request that fits the machine but no node takes a whole node.

use crate::config::Limits;
use crate::state::ClusterState;
use crate::state::needs::{Needs, THOUSANDTHS};
use crate::task::TaskSpec;
use std::sync::Arc;

const MEMORY: &str = "memory";

/// Returns the task with needs that a node can meet, if the machine meets the original ones.
pub(crate) fn fit_to_nodes(
    state: &ClusterState,
    limits: &Limits,
    mut spec: Arc<TaskSpec>,
) -> Arc<TaskSpec> {
    if let Some(needs) =
        spec.needs.as_ref().and_then(|needs| fitted(state, limits.shared_cores, needs))
    {
        Arc::make_mut(&mut spec).needs = (!needs.is_plain()).then(|| Arc::new(needs));
    }
    spec
}

fn fitted(state: &ClusterState, cores: u32, needs: &Needs) -> Option<Needs> {
    let members = || state.members().values();
    if needs.slots > cores || members().any(|member| needs.is_met_by(member)) {
        return None;
    }
    let (mut rest, mut slots) = (Needs { slots: 1, ..needs.clone() }, needs.slots);
    // Unless the user has divided the memory among the nodes, each core stands for an equal share of it.
    if members().all(|member| !member.resources.contains_key(MEMORY))
        && let Some(amount) = rest.resources.remove(MEMORY)
    {
        let bytes = amount / THOUSANDTHS;
        let whole = members().map(|member| member.capacity.whole_memory()).max();
        let whole = whole.filter(|whole| bytes <= *whole)?;
        slots = slots.max((bytes * u64::from(cores)).div_ceil(whole) as u32);
    }
    let largest = members().filter(|member| rest.is_met_by(member)).map(|m| m.slots).max()?;
    Some(Needs { slots: slots.min(largest), ..rest })
}
