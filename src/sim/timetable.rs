//! The schedules of every simulated cluster with tasks. An operator declares them and removes them at the end.

use crate::invariants::{Fact, TaskFact};
use crate::places::Place;
use crate::total_queue::Kind;
use crate::world::World;
use hustings_core::ids::{FunctionHash, NodeId, SessionId, TaskId, Term};
use hustings_core::scheduler::extensions::schedules::ScheduleChange;
use hustings_core::state::command::{FunctionRef, TaskSpec};
use hustings_core::state::schedules::{CatchUp, Overlap, Pace, Schedule};
use hustings_node::driver::Request;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which the operator looks.
const LOOK: Duration = Duration::from_millis(500);
/// How long the operator waits for an answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// A leader of so many looks in a row must have created what is due.
const STEADY: u32 = 10;

/// Name, `every` in milliseconds or `cron`, and rules.
type Wanted = (&'static str, Result<u64, &'static str>, CatchUp, Overlap);

const SCHEDULES: &[Wanted] = &[
    ("each", Ok(2_000), CatchUp::All, Overlap::Allow),
    ("newest", Ok(3_000), CatchUp::Once, Overlap::Replace),
    ("rare", Ok(5_000), CatchUp::Never, Overlap::Skip),
    ("minutes", Err("* * * * *"), CatchUp::Once, Overlap::Skip),
];

pub(crate) fn schedule_of(function: FunctionRef, wanted: &Wanted) -> Schedule {
    let (name, pace, catch_up, overlap) = wanted;
    let task = TaskSpec::new(TaskId(1), SessionId::default(), function);
    let pace = match pace {
        Ok(every) => Pace::Every(*every),
        Err(pattern) => Pace::Cron { pattern: (*pattern).to_owned(), timezone: String::new() },
    };
    Schedule {
        name: (*name).to_owned(),
        task: Arc::new(TaskSpec { payload: name.as_bytes().into(), ..task }),
        pace,
        catch_up: *catch_up,
        overlap: *overlap,
        declared_ms: 0,
        module: String::new(),
    }
}

/// A node has applied the entry that creates a run. Nobody else submits it, and its schedule may cancel it.
pub(crate) fn note_run(world: &World, spec: &TaskSpec) {
    let (at, who) = (world.elapsed(), Arc::from("schedule"));
    let mine = |wanted: &&Wanted| wanted.0.as_bytes() == spec.payload;
    let is_replaced =
        SCHEDULES.iter().find(mine).is_some_and(|wanted| wanted.3 == Overlap::Replace);
    world.diary(|diary| {
        diary.schedule_saw(at, Kind::Submitted, spec.id, &who);
        diary.schedule_saw(at, Kind::Accepted, spec.id, &who);
        if is_replaced {
            diary.schedule_saw(at, Kind::Cancelled, spec.id, &who);
        }
    });
    if is_replaced {
        world.note(Fact::Task(TaskFact::CancelAsked { task: spec.id }));
    }
}

/// Sees to it that the leader has all schedules, and none once the clients have stopped.
pub(crate) async fn keep(world: Arc<World>) {
    let (mut last, mut looks) = ((NodeId(0), 0), 0);
    loop {
        world.clock.sleep(LOOK).await;
        let leader = world.places().into_iter().find(|p| p.leads() && !p.instance.is_frozen());
        let Some(leader) = leader.filter(|_| !world.has_unnoticed_hung_disk()) else {
            looks = 0;
            continue;
        };
        let is_over = world.crowd.is_closing() && looks >= STEADY;
        let patience = world.clock.stretch(PATIENCE);
        let told = tokio::time::timeout(patience, look(&leader, is_over)).await;
        let Ok(Some((term, log_ms))) = told else {
            looks = 0;
            continue;
        };
        let this = (leader.member.id, term);
        looks = if this == last { looks + 1 } else { 0 };
        last = this;
        if looks >= STEADY {
            let wall_ms = world.clock.today_us() / 1_000;
            world.note(Fact::Steady { log_ms, wall_ms });
        }
    }
}

/// Changes what must be changed. Returns the leader's term and the time of its log.
async fn look(leader: &Place, is_over: bool) -> Option<(Term, u64)> {
    let state = leader.consensus.as_ref()?.state();
    let work = || FunctionRef::new("work".to_owned(), FunctionHash(0));
    for wanted in SCHEDULES {
        let is_known = state.lock().schedules().contains_key(wanted.0);
        let change = match is_known {
            false if !is_over => ScheduleChange::Put(schedule_of(work(), wanted), Vec::new()),
            true if is_over => ScheduleChange::Remove(wanted.0.to_owned()),
            _ => continue,
        };
        // It is refused until the cluster knows the function and has its feature level.
        let _ = leader.driver.ask(|answer| Request::ChangeSchedule(change, answer)).await.ok()?;
    }
    let (term, clock) = leader.driver.ask(Request::LogClock).await.ok()?;
    Some((term, clock.log_ms(leader.clock.now())))
}
