//! The requests that the task loop answers between two events.

use super::task_loop::TaskLoop;
use super::views::{self, Figures, Listed, LoopStatus, WorkerView};
use hustings_core::conditions::Condition;
use hustings_core::engine::Environment;
use hustings_core::error::Error;
use hustings_core::ids::{TaskId, Term};
use hustings_core::messages::Event;
use hustings_core::proto as pb;
use hustings_core::registry::Registry;
use hustings_core::scheduler::LogClock;
use hustings_core::scheduler::explain::demand::Demand;
use hustings_core::scheduler::explain::explanation::{Explanation, explain};
use hustings_core::scheduler::extensions::schedules::{ScheduleChange, ScheduleRow};
use hustings_core::state::command::{Command, Member, Outcome};
use hustings_core::state::journal_command::JournalChange;
use hustings_core::state::requests::NodeRequests;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::oneshot::{self, Sender};

pub enum Request {
    /// Cancels tasks; with `kill` also running ones. Their outcomes arrive as usual.
    Cancel {
        tasks: Vec<TaskId>,
        kill: bool,
        answer: Sender<Cancellation>,
    },
    /// Proposes a change to a schedule. The answer is the reason why it is invalid.
    ChangeSchedule(ScheduleChange, Sender<Result<(), String>>),
    /// Proposes a change of a task's journal. There is an answer only once it is committed and applied.
    ChangeJournal(TaskId, Box<JournalChange>, Sender<()>),
    /// The reason why a node may not join, if there is one.
    CheckNewcomer(Member, Sender<Option<Error>>),
    /// See [`hustings_core::scheduler::Scheduler::code_versions`].
    CodeVersions(TaskId, Sender<Option<Box<[u64]>>>),
    /// Takes this node's own conditions, and checks those of the cluster if this node leads.
    Conditions(Vec<Condition>, Sender<Vec<Condition>>),
    Describe(Box<pb::DescribeRequest>, Sender<pb::DescribeResponse>),
    Explain(TaskId, Sender<Explanation>),
    Figures(Sender<Figures>),
    /// The scheduler's term and its clock of the log.
    LogClock(Sender<(Term, LogClock)>),
    /// The time of that clock, in milliseconds since 1970.
    LogTime(Sender<u64>),
    Registries(Sender<Vec<Arc<Registry>>>),
    /// The members as the leader last sent them.
    Members(Sender<Vec<Member>>),

    /// The requests for nodes and what the waiting tasks need; `None` unless this node leads a
    /// cluster that can have requests.
    NodeRequests(Sender<Option<(NodeRequests, Demand)>>),
    /// The function of an unfinished task, and the number of calls in its journal.
    RecordedCalls(TaskId, Sender<Option<(String, usize)>>),
    /// Proposes to end this attempt without cost, if it is the last. The state shows the result.
    Requeue {
        task: TaskId,
        attempt: u32,
    },
    /// The tasks that run on this node.
    Running(Sender<Vec<TaskId>>),
    /// Proposes a command, such as one that pauses a function or removes cached results. The state shows the result.
    Propose(Box<Command>),
    /// The schedule of this name; all for an empty one.
    Schedules(String, Sender<Vec<ScheduleRow>>),
    Status(Sender<LoopStatus>),
    /// The rows of these tasks; with the flag, their explanations too.
    Tasks(Vec<Listed>, bool, Sender<Vec<pb::TaskInfo>>),
    Worker(Sender<WorkerView>),
}

/// The answer to [`Request::Cancel`].
pub struct Cancellation {
    pub unknown: Vec<TaskId>,
    pub(crate) cancelled_before: Vec<TaskId>,
    /// The tasks whose cancellation is committed. Fails if this node does not lead until then.
    pub cancelled: oneshot::Receiver<Vec<TaskId>>,
    pub(crate) joined: JoinedIds,
}

/// The ids in a request that are of submissions that joined another task, each with that task.
pub(crate) struct JoinedIds(Vec<(TaskId, TaskId)>);

impl JoinedIds {
    /// Adds the ids that stand for one of `tasks`, since the client looks for the ids that it gave.
    pub(crate) fn add_to(&self, mut tasks: Vec<TaskId>) -> Vec<TaskId> {
        let all = BTreeSet::from_iter(tasks.iter().copied());
        tasks.extend(self.0.iter().filter(|(_, task)| all.contains(task)).map(|(id, _)| *id));
        tasks
    }
}

/// The caller may be gone, which is no error.
fn reply<T>(answer: Sender<T>, value: T) {
    let _ = answer.send(value);
}

impl TaskLoop {
    pub(super) fn answer(&mut self, request: Request) {
        let (host, scheduler) = (&self.host, self.engine.scheduler());
        let now = host.clock.now();
        match request {
            Request::Cancel { tasks, kill, answer } => reply(answer, self.cancel(tasks, kill)),
            Request::ChangeSchedule(change, answer) => {
                reply(answer, self.engine.change_schedule(now, change, host));
            }
            Request::ChangeJournal(task, change, answer) => {
                if scheduler.leads() {
                    self.journal_writes.add(task, (*change).clone(), answer);
                    self.engine.propose(Command::Journal { task, change });
                }
            }
            Request::CheckNewcomer(member, answer) => {
                reply(answer, scheduler.refuse_newcomer(&host.state(), &member));
            }
            Request::CodeVersions(task, answer) => {
                let spec = host.state().live().get(&task).map(|live| live.spec.clone());
                let none = Some(Box::default());
                reply(answer, spec.map_or(none, |spec| scheduler.code_versions(now, &spec)));
            }
            Request::Conditions(own, answer) => {
                let found = scheduler.conditions(now, &host.state(), &mut self.condition_scan);
                reply(answer, found.clone());
                (self.host.conditions, self.cluster_conditions) = (own, found);
            }
            Request::Describe(request, answer) => {
                reply(answer, views::describe(&host.state(), (scheduler, now), &request));
            }
            Request::Explain(task, answer) => {
                reply(answer, explain(scheduler, &host.state(), now, task));
            }
            Request::Figures(answer) => reply(answer, views::figures(self)),
            Request::LogClock(answer) => reply(answer, (scheduler.term(), scheduler.log_clock())),
            Request::Registries(answer) => reply(answer, scheduler.registries()),
            Request::LogTime(answer) => reply(answer, scheduler.log_ms(now)),
            Request::Members(answer) => reply(answer, self.told_members.clone()),
            Request::NodeRequests(answer) => {
                let state = host.state();
                let view = || (state.node_requests().clone(), scheduler.demand(now, &state));
                reply(answer, scheduler.leads().then(view));
            }
            Request::RecordedCalls(task, answer) => {
                let state = host.state();
                let found = state.live().get(&task).map(|live| {
                    let calls =
                        state.journal_of(&live.spec).map(|journal| journal.recorded_calls());
                    (live.spec.function.name.clone(), calls.unwrap_or(0))
                });
                reply(answer, found);
            }
            Request::Requeue { task, attempt } => {
                let live = host
                    .state()
                    .live()
                    .get(&task)
                    .filter(|live| scheduler.leads() && live.attempt == attempt)
                    .cloned();
                live.into_iter()
                    .flat_map(|live| live.requeue())
                    .for_each(|command| self.engine.propose(command));
            }
            Request::Running(answer) => reply(answer, self.engine.worker().running()),
            Request::Propose(command) => {
                if scheduler.leads() {
                    self.engine.propose(*command);
                }
            }
            Request::Schedules(name, answer) => {
                reply(answer, scheduler.schedule_rows(&host.state(), &name))
            }
            Request::Status(answer) => {
                self.engine.propose_acknowledgements();
                reply(answer, views::status(self));
            }
            Request::Tasks(listed, explains, answer) => {
                reply(answer, views::tasks(self, &listed, explains))
            }
            Request::Worker(answer) => reply(answer, views::worker(self)),
        }
    }

    fn cancel(&mut self, ids: Vec<TaskId>, kill: bool) -> Cancellation {
        let (answer, cancelled) = oneshot::channel();
        let state = self.host.state();
        let tasks = Vec::from_iter(ids.iter().map(|id| state.joined_task(*id)));
        let pairs = ids.into_iter().zip(tasks.iter().copied());
        let joined = JoinedIds(pairs.filter(|(id, task)| id != task).collect());
        let unknown = tasks.iter().copied().filter(|task| !state.knows(*task)).collect();
        let is_cancelled = |task: &TaskId| {
            state.outcome(*task).is_some_and(|end| end.outcome == Outcome::Cancelled)
        };
        let cancelled_before = joined.add_to(tasks.iter().copied().filter(is_cancelled).collect());
        drop(state);
        if self.engine.scheduler().leads() {
            let request = self.driver.number_stream();
            self.cancel_answers.insert(request, answer);
            self.handle(Event::CancelAsked { request, tasks, kill });
        }
        Cancellation { unknown, cancelled_before, cancelled, joined }
    }
}
