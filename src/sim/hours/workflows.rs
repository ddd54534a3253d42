//! Tasks with a journal. Each attempt replays [`SCRIPT`], as a runner does, and writes through the leader.

use super::actions::{Action, Input};
use super::attempts::{AGAIN, NEXT, Next, SESSION};
use super::workload::function;
use super::{Broken, HoursSim};
use crate::driver::{AttemptId, id_of};
use crate::work::value;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::state::command::{Command, Failure, Report, TaskSpec};
use hustings_core::state::journal_command::{
    Entry, EntryState, JournalChange, Key, NEVER_MS, Signal,
};
use hustings_core::task::{GivenId, Parent, Retry};
use std::time::Duration;

/// The arguments of a workflow.
pub(super) const PAYLOAD: &[u8] = b"workflow";
pub(super) const SIGNAL: &str = "approved";
/// Longest sleep, and latest signal. Outcomes expire sooner.
pub(super) const LONGEST: Duration = Duration::from_secs(80 * 60);

#[derive(Clone, Copy)]
enum Call {
    Step,
    Child,
    Sleep,
    Wait,
}

const SCRIPT: [Call; 6] =
    [Call::Step, Call::Child, Call::Sleep, Call::Step, Call::Wait, Call::Step];

/// How far an attempt is.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    next: usize,
    /// How often it has sent the request for that call.
    sent: u32,
}

impl HoursSim {
    pub(super) fn next_of_replay(
        &mut self,
        leader: usize,
        id: AttemptId,
        replay: &mut Replay,
    ) -> Next {
        let live = self.cluster.state().live().get(&id.0);
        let report = match SCRIPT.get(replay.next) {
            _ if live.is_none_or(|live| live.attempt_of(id.1).is_none()) => Report::Stopped,
            _ if self.once_in(150) => Report::Crashed("simulated".to_owned()),
            None => Report::Value(value(id.1)),
            Some(call) => {
                let Some(request) = self.request_of(*call, leader, id, replay) else {
                    *replay = Replay { next: replay.next + 1, sent: 0 };
                    return Next::Pause(NEXT);
                };
                replay.sent += 1;
                return request;
            }
        };
        Next::End(report)
    }

    /// `None` if the call is done.
    fn request_of(
        &mut self,
        call: Call,
        leader: usize,
        id: AttemptId,
        replay: &Replay,
    ) -> Option<Next> {
        let ((task, token), key) = (id, Key((1 << 127) + replay.next as u128));
        let pause = if replay.sent == 0 { NEXT } else { AGAIN };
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
            (Call::Child, _) if replay.sent > 1 && self.journals.has_child_ended(task) => {
                return None;
            }
            // Every attempt submits the child.
            (Call::Child, _) => return Some(Next::Submit(child_of(task, 0).into(), pause)),
            (_, Some(open)) if open.until_ms().is_some() => {
                self.run.suspensions += 1;
                return Some(Next::End(suspended()));
            }
            (_, Some(_)) => return None,
            (Call::Step, None) => EntryState::Returned(value(token)),
            (Call::Wait, None) => EntryState::Waiting { until_ms: NEVER_MS },
            (Call::Sleep, None) => {
                let now_ms = self.node(leader).engine.scheduler().log_ms(self.cluster.now);
                let until_ms = now_ms + self.rng.below(LONGEST.as_millis() as usize) as u64;
                self.journals.begin_sleep(task, until_ms);
                EntryState::Sleeping { until_ms }
            }
        };
        Some(Next::Store(Entry::new(key, SIGNAL, state), pause))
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
        self.cluster.plan(AGAIN, Action::Signal { task, names });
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

pub(super) fn final_failure() -> Report {
    Report::Failure(Failure::final_error("TaskError", String::new()))
}

pub(super) fn child_of(parent: TaskId, number: u128) -> TaskSpec {
    // As the id of a real child, it is of version 8 and has no time.
    child(parent, TaskId(parent.0 ^ (0xf << 76) ^ (number << 126)))
}

/// The id of [`child_of`] is its own inverse, so with it a third round would get the id of the first.
pub(super) fn next_round_of(parent: TaskId) -> TaskSpec {
    // As the id of a real child, it is of version 8.
    child(parent, TaskId((parent.0 & !(0xf << 76) | (8 << 76)) + 1))
}

fn child(parent: TaskId, id: TaskId) -> TaskSpec {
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
