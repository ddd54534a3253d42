//! Tasks with a journal. Each attempt replays [`SCRIPT`], as a runner does, and writes through the leader.

use super::actions::{Action, Input};
use super::workload::function;
use super::{Broken, HoursSim};
use crate::machines::id_of;
use crate::work::value;
use hustings_core::ids::{FencingToken, SessionId, TaskId};
use hustings_core::messages::{Event, FromClient};
use hustings_core::state::command::{Command, Failure, Report, TaskSpec};
use hustings_core::state::journal::entry::{
    Entry, EntryState, JournalChange, Key, NEVER_MS, Signal,
};
use hustings_core::task::{GivenId, Parent, Retry};
use std::sync::Arc;
use std::time::Duration;

/// The arguments of a workflow.
pub(super) const PAYLOAD: &[u8] = b"workflow";
pub(super) const SIGNAL: &str = "approved";
/// Longest sleep, and latest signal. Outcomes expire sooner.
pub(super) const LONGEST: Duration = Duration::from_secs(80 * 60);
/// The session of the attempts that submit children.
const SESSION: SessionId = SessionId(2);
/// Time between two requests of an attempt, and until one is repeated.
pub(super) const NEXT: Duration = Duration::from_millis(30);
pub(super) const AGAIN: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
enum Call {
    Step,
    Child,
    Sleep,
    Wait,
}

const SCRIPT: [Call; 6] =
    [Call::Step, Call::Child, Call::Sleep, Call::Step, Call::Wait, Call::Step];

/// An attempt of a workflow, and how far it is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replay {
    task: TaskId,
    token: FencingToken,
    next: usize,
    /// How often it has sent the request for that call.
    sent: u32,
}

enum Progress {
    Done,
    Sent,
    Suspended,
}

impl Replay {
    pub(super) fn new(task: TaskId, token: FencingToken) -> Self {
        Replay { task, token, next: 0, sent: 0 }
    }

    fn key(self) -> Key {
        Key((1 << 127) + self.next as u128)
    }
}

impl HoursSim {
    /// The attempt makes its next call, or ends.
    pub(super) fn replay(&mut self, machine: usize, replay: Replay) {
        let Replay { task, token, next, sent } = replay;
        let Some(leader) = self.leader_for(machine) else {
            return self.tell(machine, AGAIN, Input::Replay(replay));
        };
        let live = self.cluster.state().live().get(&task);
        let report = match SCRIPT.get(next) {
            _ if live.is_none_or(|live| live.attempt_of(token).is_none()) => Report::Stopped,
            _ if self.once_in(150) => Report::Crashed("simulated".to_owned()),
            None => Report::Value(value(token)),
            Some(call) => match self.make_call(leader, replay, *call) {
                Progress::Done => {
                    let replay = Replay { next: next + 1, sent: 0, ..replay };
                    return self.tell(machine, NEXT, Input::Replay(replay));
                }
                Progress::Sent => {
                    let (pause, sent) = (if sent == 0 { NEXT } else { AGAIN }, sent + 1);
                    return self.tell(machine, pause, Input::Replay(Replay { sent, ..replay }));
                }
                Progress::Suspended => {
                    self.run.suspensions += 1;
                    suspended()
                }
            },
        };
        self.tell(machine, NEXT, Input::AttemptEnded((task, token), report));
    }

    fn make_call(&mut self, leader: usize, replay: Replay, call: Call) -> Progress {
        let (task, key) = (replay.task, replay.key());
        let journal = self.cluster.state().journals().get(task);
        let found = journal.and_then(|journal| journal.get(key)).map(|entry| entry.state.clone());
        let flaw = match (call, &found) {
            (Call::Step, _) => {
                self.journals.step(task, key, found.as_ref().and_then(|s| s.value()))
            }
            (Call::Sleep, Some(EntryState::Elapsed)) => self.journals.end_sleep(task),
            _ => None,
        };
        flaw.into_iter().for_each(|problem| self.find(Broken::AgainstJournal, problem));
        let state = match (call, found) {
            (Call::Child, _) => return self.await_child(leader, replay),
            (_, Some(open)) if open.until_ms().is_some() => return Progress::Suspended,
            (_, Some(_)) => return Progress::Done,
            (Call::Step, None) => EntryState::Returned(value(replay.token)),
            (Call::Wait, None) => EntryState::Waiting { until_ms: NEVER_MS },
            (Call::Sleep, None) => {
                let now_ms = self.node(leader).engine.scheduler().log_ms(self.cluster.now);
                let until_ms = now_ms + self.rng.below(LONGEST.as_millis() as usize) as u64;
                self.journals.begin_sleep(task, until_ms);
                EntryState::Sleeping { until_ms }
            }
        };
        self.write(
            leader,
            task,
            JournalChange::Store(replay.token, Entry::new(key, SIGNAL, state)),
        );
        Progress::Sent
    }

    /// Every attempt submits the child.
    fn await_child(&mut self, leader: usize, replay: Replay) -> Progress {
        let parent = replay.task;
        if replay.sent > 1 && self.journals.has_child_ended(parent) {
            return Progress::Done;
        }
        self.submit_child(leader, child_of(parent, 0));
        Progress::Sent
    }

    pub(super) fn submit_child(&mut self, leader: usize, child: TaskSpec) {
        let message =
            FromClient::Submit { functions: vec![function()], tasks: vec![Arc::new(child)] };
        self.tell(
            leader,
            Duration::ZERO,
            Input::Asked(Event::FromClient { session: SESSION, message }),
        );
    }

    /// A client sends each of these signals until the cluster has it.
    pub(super) fn signal(&mut self, task: TaskId, mut names: &'static [&'static str]) {
        let Some(name) = names.first() else { return };
        let (state, id) = (self.cluster.state(), Key(names.len() as u128));
        let receiver = state.receiver_of(task, name);
        if !state.live().contains_key(&receiver) && !self.workload.is_open(task) {
            return;
        }
        if state.journals().get(receiver).is_some_and(|journal| journal.has_signal(id)) {
            names = &names[1..];
        } else if let Some(leader) = self.leader() {
            let signal = Signal::new(id, name, value(FencingToken(0)));
            self.write(leader, task, JournalChange::Signal(signal));
        }
        self.agenda.add(self.cluster.now.after(AGAIN), Action::Signal { task, names });
    }

    /// The leader that the attempts on a machine can write through.
    pub(super) fn leader_for(&self, machine: usize) -> Option<usize> {
        self.leader()
            .filter(|leader| self.are_linked(*leader, machine) && self.has_majority(*leader))
    }

    pub(super) fn write(&mut self, leader: usize, task: TaskId, change: JournalChange) {
        self.send(leader, Input::Write(Command::journal(task, change)));
    }

    /// The leader on this machine receives a change of a journal.
    pub(super) fn on_write(&mut self, machine: usize, command: Command) {
        if self.node(machine).leads() {
            self.cluster.propose(id_of(machine), command);
        }
    }
}

pub(super) fn suspended() -> Report {
    Report::Failure(Failure { retry: Retry::Suspended, ..Failure::default() })
}

pub(super) fn child_of(parent: TaskId, number: u128) -> TaskSpec {
    // As the id of a real child, it is of version 8 and has no time.
    let id = TaskId(parent.0 ^ (0xf << 76) ^ (number << 126));
    let parent = Parent {
        task: parent,
        depth: 1,
        journal: parent,
        key: Some(Key(id.0)),
        ..Parent::default()
    };
    TaskSpec {
        parent: Some(Box::new(parent)),
        given_id: Some(Box::new(GivenId { renew: true, ..GivenId::default() })),
        ..TaskSpec::new(id, SESSION, function().to_ref())
    }
}
