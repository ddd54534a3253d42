//! Keeps unread outcomes beyond their usual time, also after their client has closed.
//!
//! A task reserves its outcome. If that is unread when its usual time ends, it is *extended*: until it is read, or
//! `unread_ttl_ms` are over. Extended outcomes only take room that no other outcome needs.
//!
//! In stored logs, a session may also *end* all its reservations at once.

use super::Done;
use crate::ids::{SessionId, TaskId};
use crate::shared_map::SharedMap;
use crate::sorted::set_membership;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Reservations {
    /// The sessions that have not ended, with the number of their reservations.
    open: BTreeMap<SessionId, u64>,
    /// The extended outcomes.
    by_age: SharedMap<(u64, TaskId), ()>,
    by_session: SharedMap<(SessionId, TaskId), ()>,
    /// The sessions that are not open and have extended outcomes.
    ended: BTreeSet<SessionId>,
}

impl Reservations {
    pub(super) fn add(&mut self, session: SessionId, count: u64) {
        *self.open.entry(session).or_default() += count;
        self.ended.remove(&session);
    }

    pub(super) fn end_one(&mut self, session: SessionId) {
        match self.open.get_mut(&session) {
            Some(count) if *count > 1 => *count -= 1,
            _ => self.end_session(session),
        }
    }

    pub(super) fn end_session(&mut self, session: SessionId) {
        self.open.remove(&session);
        self.update_ended(session);
    }

    pub(super) fn open(&self) -> &BTreeMap<SessionId, u64> {
        &self.open
    }

    /// True if the outcome is extended when its usual time ends.
    pub(super) fn holds(&self, done: &Done) -> bool {
        done.is_reserved && !done.acknowledged && self.open.contains_key(&done.session)
    }

    pub(super) fn insert_extended(&mut self, done: &Done) {
        self.by_age.insert((done.finished_ms, done.finished.task), ());
        self.by_session.insert((done.session, done.finished.task), ());
        self.update_ended(done.session);
    }

    pub(super) fn remove_extended(&mut self, done: &Done) {
        self.by_age.remove(&(done.finished_ms, done.finished.task));
        self.by_session.remove(&(done.session, done.finished.task));
        self.update_ended(done.session);
    }

    /// Number of extended outcomes.
    pub(super) fn extended(&self) -> usize {
        self.by_age.len()
    }

    pub(super) fn oldest(&self) -> Option<TaskId> {
        self.by_age.first_key_value().map(|((_, task), ())| *task)
    }

    /// An extended outcome whose time or session has ended.
    pub(super) fn expired(&self, now_ms: u64, ttl_ms: u64) -> Option<TaskId> {
        let (&(finished_ms, oldest), ()) = self.by_age.first_key_value()?;
        match finished_ms.saturating_add(ttl_ms) < now_ms {
            true => Some(oldest),
            false => self.first_of(*self.ended.first()?),
        }
    }

    fn first_of(&self, session: SessionId) -> Option<TaskId> {
        let (&(found, task), ()) = self.by_session.range((session, TaskId(0))..).next()?;
        (found == session).then_some(task)
    }

    fn update_ended(&mut self, session: SessionId) {
        let is_listed = !self.open.contains_key(&session) && self.first_of(session).is_some();
        set_membership(&mut self.ended, session, is_listed);
    }
}
