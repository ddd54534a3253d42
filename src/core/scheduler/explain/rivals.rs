//! Explains with whom a queued task competes: other clients, and wide tasks that have reserved a node.

use super::explanation::{Explanation, Fact};
use super::survey::whole;
use crate::registry::Code;
use crate::scheduler::Scheduler;
use crate::scheduler::nodes::TaskCost;
use crate::state::needs::Needs;
use crate::task::TaskSpec;

pub(super) fn about_rivals(leader: &Scheduler, spec: &TaskSpec, answer: &mut Explanation) {
    let cost = TaskCost::of(spec, Default::default(), Code::of(spec).into());
    let clients = leader.pending.accounts.waiting_beside(cost.account);
    if clients > 1 {
        let name = spec.client_name();
        answer.sentence += &format!("; {clients} clients share the slots, and its own is {name}");
        answer.facts.push(("clients", Fact::Number(clients as f64)));
    }
    let concerns = |node| leader.workers.get(&node).is_some_and(|worker| worker.could_run(&cost));
    let reservations = leader.reservations.iter().filter(|it| concerns(it.node));
    let Some(reservation) = reservations.min_by_key(|it| it.task != spec.id) else { return };
    let (node, ready_s) =
        (leader.workers.name_of(reservation.node), reservation.ready_us as f64 / 1e6);
    let who = match reservation.task == spec.id {
        true => "it".to_owned(),
        false => format!("task {}", reservation.task),
    };
    let what = reserved(&reservation.needs);
    let when = match reservation.is_outranked {
        true => "after the tasks of a higher priority".to_owned(),
        false => format!("expected in {ready_s:.1} s"),
    };
    answer.sentence += &format!("; {who} has reserved {what} on {node}, {when}");
    answer.facts.push(("reserved_by", Fact::Text(reservation.task.to_string())));
    answer.facts.push(("reserved_node", Fact::Text(node)));
    answer.facts.push(("reserved_ready_s", Fact::Number(ready_s)));
}

fn reserved(needs: &Needs) -> String {
    let slots = (needs.slots > 1).then(|| format!("cpu={}", needs.slots));
    let resources = needs.resources.iter().map(|(name, n)| format!("{name}={}", whole(*n)));
    Vec::from_iter(slots.into_iter().chain(resources)).join(" and ")
}
