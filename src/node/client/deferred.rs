//! Large results that stay in the cluster while their futures are only passed to other tasks.

use super::{Client, Handle};
use crate::platform::lock;
use hustings_core::client::Event;
use std::time::Duration;

/// Interval at which `download_deferred` looks at the downloads.
const POLL: Duration = Duration::from_millis(5);
/// It gives up after so long without a node or without a leader.
const OUTAGE: Duration = Duration::from_secs(3);

impl Client {
    /// The program gives the result to a task of this client. Call it before that task is submitted.
    pub fn note_passed(&self, handle: &Handle) {
        if handle.may_be_large() {
            self.watch_drop(handle);
            handle.mark_passed();
        }
    }

    /// The program needs the value. Returns the handle that settles when that has come.
    pub fn want<'a>(&self, handle: &'a Handle) -> &'a Handle {
        if handle.mark_wanted() && !handle.has_content() {
            self.shared.handle(Event::Wanted(handle.task()));
        }
        handle.content().unwrap_or(handle)
    }

    /// Downloads all deferred results, so that they can be read after `close`. Gives up if none arrives for `patience`.
    pub async fn download_deferred(&self, patience: Duration) {
        self.shared.handle(Event::WantedAll);
        let (clock, mut before) = (&self.shared.clock, 0);
        let (mut progressed, mut reached) = (clock.now(), clock.now());
        loop {
            let (now, left) = (clock.now(), lock(&self.shared.state).session.resumed_downloads());
            if std::mem::replace(&mut before, left) != left {
                progressed = now;
            }
            if self.connected_to().is_some() && self.leaderless().is_none() {
                reached = now;
            }
            if left == 0 || now.since(progressed) >= patience || now.since(reached) >= OUTAGE {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
