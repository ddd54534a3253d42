//! Drives the client's state machine from any thread, and performs its effects.

use super::attachments::upload_again;
use super::blobs::download;
use super::flush::Flushes;
use super::{Handle, Shared};
use crate::platform::{lock, spawn, spawn_on};
use crate::proto::OutcomesRequest;
use hustings_core::client::{Control, DownloadId, Effect, Event, Session};
use hustings_core::ids::SessionId;
use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use tokio::task::JoinHandle;

/// The state machine, and the callers that wait for it.
pub(super) struct State {
    pub session: Session<Handle>,
    pub flushes: Flushes,
    /// Number of threads that wait for room.
    pub waiting: u32,
    downloads: BTreeMap<DownloadId, JoinHandle<()>>,
}

impl State {
    pub(super) fn new(session: SessionId) -> Self {
        let (flushes, downloads) = Default::default();
        State { session: Session::new(session), flushes, waiting: 0, downloads }
    }
}

impl Shared {
    /// Passes an event to the state machine. Returns the effect on the connection, for the events that have one.
    pub(super) fn handle(self: &Arc<Self>, event: Event) -> Option<Control> {
        let mut state = lock(&self.state);
        let deadline = state.session.next_deadline();
        // Tasks that wait to share a message leave with the next answer.
        let is_outcome = matches!(event, Event::Outcomes(_));
        let is_tick = matches!(event, Event::TimerFired);
        match &event {
            Event::Closed { .. } => state.flushes.abort(),
            Event::Downloaded { id, .. } => drop(state.downloads.remove(id)),
            _ => {}
        }
        state.session.handle(self.clock.now(), event);
        let session = &state.session;
        let wakeups = [
            (!is_outcome && session.has_tasks(), &self.tasks_ready),
            (session.has_urgent_ids() || (is_tick && session.has_ids()), &self.ids_ready),
            (session.next_deadline() < deadline, &self.deadline_moved),
        ];
        let control = self.perform(state);
        for (_, task) in wakeups.into_iter().filter(|(is_due, _)| *is_due) {
            task.notify_one();
        }
        control
    }

    /// Performs the pending effects. Handles settle after the lock is released, since their callbacks may submit.
    pub(super) fn perform(self: &Arc<Self>, mut state: MutexGuard<'_, State>) -> Option<Control> {
        let State { session, flushes, waiting, downloads } = &mut *state;
        let (mut settlements, mut refused, mut control) = (Vec::new(), Vec::new(), None);
        while let Some(effect) = session.poll_output() {
            match effect {
                Effect::Accept { future, joined } => future.accept(joined),
                Effect::Progress(handle, progress) => handle.note_progress(progress),
                Effect::Retried(handle, retry) => handle.note_retry(retry),
                Effect::Warn(text) => {
                    self.on_warning.get().into_iter().for_each(|warn| warn(text.clone()))
                }
                Effect::ExplainMisses => self.on_misses.get().into_iter().for_each(|tell| tell()),
                Effect::Settle(handle, settled) | Effect::SettleContent(handle, settled) => {
                    settlements.push((handle, settled));
                }
                Effect::Defer { future, settled, content } => {
                    // Under the lock, so that it is there after any later `Event::Wanted`.
                    future.defer(content);
                    settlements.push((future, settled));
                }
                Effect::Refuse(handle, settled) => {
                    flushes.refuse(handle.clone());
                    refused.push(handle.clone());
                    settlements.push((handle, settled));
                }
                // A cluster in this process has no transfers.
                Effect::Upload(_) | Effect::Download(..) if self.is_loopback => {}
                Effect::Upload(task) => drop(spawn(upload_again(self.clone(), task))),
                Effect::Download(id, blob) => {
                    let start = |runtime| spawn_on(runtime, download(self.clone(), id, blob));
                    downloads.extend(self.runtime.get().map(|runtime| (id, start(runtime))));
                }
                Effect::StopDownload(id) => {
                    downloads.remove(&id).iter().for_each(JoinHandle::abort)
                }
                Effect::Control(next) => control = Some(next),
            }
        }
        flushes.wake(|| session.unanswered().next().map(|(position, _)| position));
        if session.has_released() {
            self.tasks_ready.notify_one();
        }
        if *waiting > 0 && !session.is_full() {
            self.room.notify_all();
        }
        drop(state);
        for (handle, settled) in settlements {
            handle.settle(settled);
        }
        refused.iter().for_each(|handle| handle.note_refused());
        control
    }

    /// The next message for the Outcomes stream, with the outcomes that the script has read meanwhile.
    pub(super) fn flush_ids(&self) -> Option<OutcomesRequest> {
        let read = std::mem::take(&mut *lock(&self.read));
        let dropped = std::mem::take(&mut *lock(&self.dropped));
        let abandoned = std::mem::take(&mut *lock(&self.abandoned));
        let session = &mut lock(&self.state).session;
        if !abandoned.is_empty() {
            session.handle(self.clock.now(), Event::Abandoned(abandoned));
        }
        if !dropped.is_empty() {
            session.handle(self.clock.now(), Event::Dropped(dropped));
        }
        if !read.is_empty() {
            session.handle(self.clock.now(), Event::Read(read));
        }
        session.flush_ids()
    }
}
