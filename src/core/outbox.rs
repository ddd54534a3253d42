//! Collects the output of scheduler and worker until the driver polls it.

use crate::ids::{NodeId, SessionId, TaskId};
use crate::messages::{Effect, ToClient, ToLeader, ToWorker};
use crate::record::Record;
use crate::state::command::{Command, Member};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) effects: VecDeque<Effect>,
    /// Commands that wait for a log entry.
    pub(crate) commands: VecDeque<Command>,
    /// Nodes whose streams were opened in this step.
    pub(crate) opened: Vec<NodeId>,
}

impl Outbox {
    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    pub(crate) fn record(&mut self, record: Record) {
        self.push(Effect::Record(record));
    }

    pub(crate) fn propose(&mut self, commands: impl IntoIterator<Item = Command>) {
        self.commands.extend(commands);
    }

    pub(crate) fn open_session(&mut self, member: Member) {
        self.opened.push(member.id);
        self.push(Effect::OpenSession { member });
    }

    pub(crate) fn tell_client(&mut self, session: SessionId, message: ToClient) {
        self.push(Effect::ToClient { session, message });
    }

    pub(crate) fn tell_worker(&mut self, node: NodeId, message: ToWorker) {
        self.push(Effect::ToWorker { node, message });
    }

    /// Takes an attempt back from its node if it has not started, and kills it otherwise.
    pub(crate) fn stop_attempt(&mut self, node: NodeId, task: TaskId) {
        self.tell_worker(node, ToWorker::Revoke(vec![task]));
        self.tell_worker(node, ToWorker::Kill(vec![task]));
    }

    pub(crate) fn tell_leader(&mut self, message: ToLeader) {
        self.push(Effect::ToLeader(message));
    }
}
