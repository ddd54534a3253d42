//! Tasks and workflows that submit their own next round for ever, and their promise (G34): the depth of a round is
//! the number of unfinished rounds before it, and no chain breaks.

use super::attempts::{AGAIN, Next, Program};
use super::strict_workflows::submit;
use super::workflows::next_round_of;
use super::{Broken, HoursSim};
use crate::driver::AttemptId;
use crate::work::value;
use hustings_core::ids::TaskId;
use hustings_core::messages::Change;
use hustings_core::state::command::{Report, TaskSpec};
use hustings_core::task::{DedupKey, OnDuplicate, Timing};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The arguments of a round, before a byte with the number of its chain.
pub(super) const PAYLOAD: &[u8] = b"round";
/// The delay of each round.
pub(super) const PERIOD: Duration = Duration::from_hours(2);

#[derive(Clone, Copy)]
struct Chain {
    is_workflow: bool,
    has_key: bool,
    /// For how many periods a round goes on after it has submitted the next.
    lingers: f64,
}

const CHAINS: [Chain; 5] = [
    Chain { is_workflow: false, has_key: false, lingers: 0.0 },
    Chain { is_workflow: false, has_key: true, lingers: 0.0 },
    Chain { is_workflow: false, has_key: false, lingers: 1.5 },
    Chain { is_workflow: true, has_key: false, lingers: 0.0 },
    Chain { is_workflow: true, has_key: true, lingers: 0.0 },
];

#[derive(Default)]
pub(super) struct Rounds {
    /// The unfinished rounds of each chain.
    unfinished: BTreeMap<u8, BTreeSet<TaskId>>,
    /// For each round that has begun, how many of its chain were unfinished at its first attempt.
    at_start: BTreeMap<TaskId, u32>,
}

fn chain_of(spec: &TaskSpec) -> Option<u8> {
    super::deploys::argument(spec, PAYLOAD)
}

fn next_round(spec: &TaskSpec, chain: Chain) -> TaskSpec {
    let mut next = TaskSpec {
        payload: spec.payload.clone(),
        dedup_key: spec.dedup_key.clone(),
        workflow: chain.is_workflow,
        timing: Timing { delay_ms: PERIOD.as_millis() as u64, ..Timing::default() },
        ..next_round_of(spec.id)
    };
    next.parent.iter_mut().for_each(|parent| parent.depth = spec.depth() + 1);
    next
}

impl HoursSim {
    pub(super) fn begin_chains(&mut self) {
        for (number, chain) in (0u8..).zip(CHAINS) {
            let key = DedupKey { key: format!("chain {number}"), on_duplicate: OnDuplicate::Join };
            let (payload, dedup_key) =
                ([PAYLOAD, &[number]].concat().into(), chain.has_key.then(|| key.into()));
            self.add_task(|spec| TaskSpec {
                payload,
                dedup_key,
                workflow: chain.is_workflow,
                ..spec
            });
        }
        self.submit_until_accepted();
    }

    pub(super) fn begin_round(&mut self, task: TaskId) -> Program {
        if let Some(chain) = self.rounds.unfinished.values().find(|chain| chain.contains(&task)) {
            self.rounds.at_start.entry(task).or_insert(chain.len() as u32);
        }
        Program::Round
    }

    pub(super) fn next_of_round(&self, (task, token): AttemptId) -> Next {
        let state = self.cluster.state();
        let live = state.live().get(&task).filter(|live| live.token() == token);
        let Some((live, number)) = live.and_then(|live| Some((live, chain_of(&live.spec)?))) else {
            return Next::End(Report::Stopped);
        };
        let (chain, journal) = (CHAINS[usize::from(number)], state.journal_of(&live.spec));
        let next = match journal {
            _ if self.workload.is_closed() => None,
            _ if chain.is_workflow && journal.is_none_or(|it| it.workflow().is_none()) => {
                Some(Next::begin_workflow())
            }
            Some(journal) => submit(journal, next_round(&live.spec, chain)),
            None => Some(Next::Submit(Box::new(next_round(&live.spec, chain)), AGAIN)),
        };
        // Only the first attempt lingers, or the lost workers would end the round as lost.
        let periods = if live.attempt == 1 { chain.lingers } else { 0.0 };
        next.unwrap_or_else(|| Next::EndAfter(Report::Value(value(token)), PERIOD.mul_f64(periods)))
    }

    /// Reads the changes of the next entry.
    pub(super) fn read_rounds(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Submitted { spec } => self.check_depth(spec),
                Change::Finished { finished, .. } => self.check_next_round(finished.task),
                _ => {}
            }
        }
    }

    /// The leader has counted between the start of the parent and the acceptance.
    fn check_depth(&mut self, spec: &TaskSpec) {
        let Some(number) = chain_of(spec) else { return };
        let chain = self.rounds.unfinished.entry(number).or_default();
        let least = chain.len() as u32;
        chain.insert(spec.id);
        self.run.rounds += 1;
        let most = spec.parent.as_ref().and_then(|parent| self.rounds.at_start.get(&parent.task));
        if let Some(most) = most.filter(|most| !(least..=**most).contains(&spec.depth())) {
            let (task, depth) = (spec.id, spec.depth());
            let problem =
                format!("{task} has the depth {depth} below {least} to {most} unfinished rounds");
            self.find(Broken::AgainstRule, problem);
        }
    }

    fn check_next_round(&mut self, ended: TaskId) {
        self.rounds.at_start.remove(&ended);
        let was_last = |chain: &mut BTreeSet<TaskId>| chain.remove(&ended) && chain.is_empty();
        if self.rounds.unfinished.values_mut().any(was_last) && !self.workload.is_closed() {
            self.find(Broken::Lost, format!("{ended} has ended without a next round"));
        }
    }
}
