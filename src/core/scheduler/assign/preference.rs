//! A task's preference among its candidates, and how that combines with the choice of the policy. An extension may give
//! each node a *weight*; the greatest is preferred.

use super::candidates::Candidates;
use super::placement::Policy;
use crate::ids::NodeId;
use crate::rng::SeededRng;
use crate::scheduler::nodes::WorkerState;
use std::cmp::Reverse;
use std::iter::once;

pub(crate) enum Preference<'a> {
    /// The policy decides.
    None,
    /// This node under every policy; without one, the task stays in the queue.
    Only(Option<NodeId>),
    /// A random idle node. The policy would choose the same node each time.
    AnyIdle,
    /// The idle node with the greatest weight, if that is greater than the weight of the policy's choice. With
    /// `may_wait`, a task that must wait anyway waits on the node with the greatest weight.
    ByWeight { weight: Box<dyn Fn(&WorkerState) -> u64 + 'a>, may_wait: bool },
}

impl Preference<'_> {
    /// The node that runs the task; `None`: the task stays in the queue.
    pub(crate) fn choose(
        self,
        policy: Policy,
        from: &Candidates<'_>,
        rng: &mut SeededRng,
    ) -> Option<NodeId> {
        match self {
            Preference::None => (policy.choose)(from, rng),
            Preference::Only(node) => node,
            Preference::AnyIdle => {
                let node = (policy.choose)(from, rng)?;
                let idle: Vec<NodeId> = from.idle().map(|worker| worker.member.id).collect();
                Some(idle.get(rng.below(idle.len())).copied().unwrap_or(node))
            }
            Preference::ByWeight { weight, may_wait } => {
                let chosen = from.workers.get(&(policy.choose)(from, rng)?)?;
                let may_wait = may_wait && !from.is_idle(chosen);
                let able = from.first().filter(|worker| {
                    from.is_idle(worker) || (may_wait && from.has_short_queue(worker))
                });
                let best = once(chosen).chain(able).min_by_key(|worker| Reverse(weight(worker)));
                best.map(|worker| worker.member.id)
            }
        }
    }
}
