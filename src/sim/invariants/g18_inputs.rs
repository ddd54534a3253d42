//! G18: a task that waits for others starts after all of them have succeeded. If one fails or is cancelled, so does the
//! task, in the same entry of the log. What a task waits for is what its client said, not what the log says.

use super::{Fact, LogEntry, Promise, TaskFact};
use hustings_core::ids::{LogIndex, TaskId};
use hustings_core::messages::Change;
use hustings_core::state::command::Command;
use hustings_core::state::retention::End;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The tasks in the log, what they wait for, and how they ended.
#[derive(Default)]
pub(crate) struct Inputs {
    read: LogIndex,
    waits: BTreeMap<TaskId, Vec<TaskId>>,
    followers: BTreeMap<TaskId, Vec<TaskId>>,
    entered: BTreeSet<TaskId>,
    ended: BTreeMap<TaskId, End>,
}

impl Inputs {
    /// A client is about to submit a task that waits for `inputs`.
    pub(crate) fn expect(&mut self, task: TaskId, inputs: &[TaskId]) {
        for earlier in self.waits.insert(task, inputs.to_vec()).unwrap_or_default() {
            self.followers.entry(earlier).or_default().retain(|other| *other != task);
        }
        for input in inputs {
            self.followers.entry(*input).or_default().push(task);
        }
    }

    /// An attempt was assigned or begins.
    pub(crate) fn start(&self, task: TaskId) -> Option<String> {
        let early = |input: &&TaskId| !self.ended.contains_key(input) || self.is_bad(**input);
        let input = self.waits.get(&task)?.iter().find(early)?;
        let state = self.ended.get(input);
        Some(format!("{task} starts, and its input {input} has not succeeded: {state:?}"))
    }

    /// True if the task ended without a value.
    fn is_bad(&self, task: TaskId) -> bool {
        self.ended.get(&task).is_some_and(|end| *end != End::Succeeded)
    }

    /// Reads the next entry of the log.
    pub(crate) fn read(&mut self, entry: &LogEntry<'_>) -> Vec<String> {
        if entry.index != self.read + 1 {
            // A snapshot hid how some tasks ended.
            self.waits.clear();
            self.followers.clear();
        }
        self.read = entry.index;
        let (mut flaws, mut doomed) = (Vec::new(), Vec::new());
        for change in entry.changes {
            match change {
                Change::Submitted { spec } => {
                    self.entered.insert(spec.id);
                    self.excuse_supplied(spec.id, entry);
                    let inputs = self.waits.get(&spec.id).map_or(&[][..], Vec::as_slice);
                    let bad = |input: &&TaskId| self.is_bad(**input);
                    doomed.extend(inputs.iter().find(bad).map(|input| (spec.id, *input)));
                }
                Change::Assigned { spec, .. } => flaws.extend(self.start(spec.id)),
                Change::Finished { finished, .. } => {
                    let (task, end) = (finished.task, End::of(&finished.outcome));
                    if self.ended.insert(task, end).is_some() {
                        flaws.push(format!("{task} ends twice"));
                    }
                    if end != End::Succeeded {
                        let followers = self.followers.get(&task).into_iter().flatten();
                        let waiting = followers
                            .filter(|f| self.entered.contains(f) && !self.ended.contains_key(f));
                        doomed.extend(waiting.map(|follower| (*follower, task)));
                    }
                }
                _ => {}
            }
        }
        flaws.extend(doomed.into_iter().filter_map(|pair| self.judge(pair, entry)));
        flaws
    }

    /// A task does not wait for the inputs whose values its client has sent along. A recovery may have taken their ends
    /// from the log.
    fn excuse_supplied(&mut self, task: TaskId, entry: &LogEntry<'_>) {
        let Some(waits) = self.waits.get_mut(&task) else { return };
        for command in &entry.batch.commands {
            let Command::Submit { spec, .. } = command else { continue };
            for input in spec.inputs.iter().filter(|input| spec.id == task && input.has_come) {
                waits.retain(|awaited| *awaited != input.task);
                self.followers.entry(input.task).or_default().retain(|other| *other != task);
            }
        }
    }

    /// How did the task end whose input has failed or was cancelled?
    fn judge(&self, (task, input): (TaskId, TaskId), entry: &LogEntry<'_>) -> Option<String> {
        let end_of = |task| self.ended.get(&task).copied();
        let (end, because) = (end_of(task), end_of(input));
        let others = self.waits.get(&task).into_iter().flatten();
        let mut ends = others.filter_map(|input| end_of(*input));
        let cancels =
            |command: &Command| matches!(command, Command::Cancel { task: t } if *t == task);
        let fits = match end {
            None | Some(End::Succeeded) => false,
            // It may have several inputs that ended badly, or was itself cancelled in this entry.
            Some(end) => ends.any(|other| other == end) || entry.batch.commands.iter().any(cancels),
        };
        (!fits).then(|| format!("{task} is {end:?} after its input {input}: {because:?}"))
    }
}

impl Promise for Inputs {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        match fact {
            Fact::Task(TaskFact::Waits { task, inputs }) => {
                self.expect(*task, inputs);
                None
            }
            Fact::Task(TaskFact::Began { task, .. }) => self.start(*task),
            _ => None,
        }
    }

    fn read(&mut self, entry: &LogEntry<'_>) -> Option<String> {
        Inputs::read(self, entry).into_iter().next()
    }
}
