//! The results of a run: the makespan and its lower bound, the times of tasks and those of an ideal queue, steals, and
//! idle times.

use super::SchedulerSim;
use super::ideal::central_queue;
use std::collections::BTreeMap;
use std::time::Duration;

/// Counters during a run.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Tasks that are queued at the leader.
    pub(super) waiting: u64,
    pub(super) wide_waits: Vec<Duration>,
    /// The figures that are counted as they happen.
    pub(super) figures: Figures,
    /// Requests for work to previous leaders.
    pub(super) calls: Calls,
    /// Requests for work before the measurement.
    before: Calls,
}

impl Tally {
    /// Starts the measurement. Everything before it was preparation.
    pub(super) fn begin(&mut self, calls: Calls) {
        (self.before, self.figures) = (calls, Figures::default());
        self.wide_waits.clear();
    }
}

/// Requests of idle machines for work.
#[derive(Clone, Debug, Default)]
pub(super) struct Calls {
    pub(super) asked: u64,
    pub(super) refused: BTreeMap<&'static str, u64>,
}

impl Calls {
    fn without(mut self, other: &Calls) -> Calls {
        self.asked -= other.asked.min(self.asked);
        for (why, count) in &mut self.refused {
            *count -= other.refused.get(why).copied().unwrap_or(0).min(*count);
        }
        self
    }
}

/// Times from submission to outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Stays {
    pub mean: Duration,
    pub p50: Duration,
    /// 99 % of the tasks took no longer.
    pub p99: Duration,
    pub max: Duration,
}

impl Stays {
    /// Computes the figures; all are zero if `stays` is empty.
    pub fn of(mut stays: Vec<Duration>) -> Self {
        stays.sort_unstable();
        let sum: Duration = stays.iter().sum();
        Stays {
            mean: sum.checked_div(stays.len() as u32).unwrap_or_default(),
            p50: quantile(&stays, 0.5),
            p99: quantile(&stays, 0.99),
            max: stays.last().copied().unwrap_or_default(),
        }
    }
}

/// The smallest value that is at least as great as this `share` of all values.
fn quantile(sorted: &[Duration], share: f64) -> Duration {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.max(1) - 1).copied().unwrap_or_default()
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientFigures {
    /// Time from its first submission to its last outcome.
    pub makespan: Duration,
    pub stays: Stays,
    /// Its part of the slots' time, from the start of the last client until one has started its last task.
    pub share: f64,
}

/// The results of one run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Figures {
    /// Number of tasks, without training tasks.
    pub tasks: usize,
    /// Number of tasks with an outcome.
    pub finished: usize,
    /// Number of tasks whose outcome is not a value.
    pub failed: usize,
    /// Time from the first submission to the last outcome, for the client; `None` if some task did not finish.
    pub makespan: Option<Duration>,
    /// Lower bound of any schedule; see `ideal.rs`.
    pub bound: Duration,
    pub stays: Stays,
    /// The same for one ideal queue.
    pub ideal: Stays,
    /// Number of stolen tasks.
    pub steals: u64,
    /// Number of copies of slow attempts.
    pub copies: u64,
    /// Number of requests for work.
    pub calls: u64,
    /// Refused requests and tasks, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Number of times in which a machine was idle although there was work within its reach.
    pub spells: usize,
    /// Durations of these times.
    pub spell: Stays,
    /// Total of these durations.
    pub idle: Duration,
    /// Total time of all attempts, for each of their slots.
    pub busy: Duration,
    pub entries: u64,
    /// Reports of replaced attempts.
    pub late: u64,
    pub deaths: u64,
    pub clients: Vec<ClientFigures>,
    /// How long wide tasks have waited as the oldest of their client.
    pub wide_waits: Stays,
}

pub(super) fn of(sim: &SchedulerSim<'_>, spells: &[Duration]) -> Figures {
    let (spec, client, tally) = (sim.spec, &sim.client, &sim.tally);
    let (last, stays) = client.stays(None);
    let Calls { asked, refused } = sim.calls().without(&tally.before);
    let makespan = last.filter(|_| client.is_done()).map(|last| last.since(client.began()));
    let last_start = spec.workloads().map(|workload| workload.start).max().unwrap_or_default();
    let shares = sim.usage.shares(client.began().after(last_start));
    let of_client = |(number, share)| {
        let (last, stays) = client.stays(Some(number));
        let first = client.began().after(spec.workload_of(number).start);
        let makespan = last.map_or(Duration::ZERO, |last| last.since(first));
        ClientFigures { makespan, stays: Stays::of(stays), share }
    };
    Figures {
        clients: shares.into_iter().enumerate().map(of_client).collect(),
        wide_waits: Stays::of(tally.wide_waits.clone()),
        tasks: client.jobs().len(),
        finished: client.finished(),
        failed: client.failed,
        makespan,
        bound: client.bound(spec),
        stays: Stays::of(stays),
        ideal: Stays::of(central_queue(client.jobs(), &spec.all_speeds(), spec.slots)),
        calls: asked,
        refused,
        spells: spells.len(),
        spell: Stays::of(spells.to_vec()),
        idle: spells.iter().sum(),
        ..tally.figures.clone()
    }
}
