//! Measures the path to each address, and sets the time limits of calls by it (`core::round_trips`).

use super::progress::Progress;
use crate::clock::{Clock, START};
use crate::platform::{lock, spawn};
use futures::future::BoxFuture;
use hustings_core::round_trips::{ByPeer, LONGEST_EXCHANGE, Limit, Samples};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tonic::Status;

/// The paths by `host:port`. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Paths(Arc<Mutex<ByPeer<String, Path>>>);

#[derive(Debug, Default)]
struct Path {
    /// The time to open a connection. A kernel or a proxy answers that, so it is only a lower bound.
    connects: Samples,
    /// The time of calls that the node answers at once.
    exchanges: Samples,
    /// Half the time of TLS handshakes, which take two round trips.
    handshakes: Samples,
    /// Alive while a call is measured. Others are not, or one pause would count several times.
    measured: Weak<()>,
    progress: Progress,
}

impl Paths {
    pub(super) fn on_connected(&self, address: &str, took: Duration) {
        self.with(address, |path| path.connects.take(took));
    }

    pub(super) fn on_handshake(&self, address: &str, took: Duration) {
        self.with(address, |path| path.handshakes.take(took / 2));
    }

    /// The time that an exchange takes at best; zero if it is unknown.
    pub(crate) fn quickest(&self, address: &str) -> Duration {
        let quickest = |path: &Path| {
            [&path.connects, &path.exchanges, &path.handshakes]
                .map(Samples::shortest)
                .into_iter()
                .max()
        };
        lock(&self.0).get(address).and_then(quickest).unwrap_or_default()
    }

    /// The time of a round trip in the network alone; zero if it is unknown.
    pub(crate) fn round_trip(&self, address: &str) -> Duration {
        lock(&self.0).get(address).map(|path| path.connects.median()).unwrap_or_default()
    }

    /// The additional time that a call to `address` needs because its answers are slow.
    pub(crate) fn way(&self, address: &str) -> Duration {
        let has_answered =
            lock(&self.0).get(address).is_some_and(|path| path.exchanges != Samples::default());
        // A proxy accepts at once, so a quick connection alone says nothing.
        let least = if has_answered { Duration::ZERO } else { Limit::CALL.of_stranger() };
        self.measured_way(address).unwrap_or_default().max(least)
    }

    /// The same by the measurements alone; `None` if nothing was measured yet.
    pub(crate) fn measured_way(&self, address: &str) -> Option<Duration> {
        let usual = |path: &Path| path.connects.usual().max(path.exchanges.usual());
        lock(&self.0)
            .get(address)
            .map(usual)
            .filter(|it| !it.is_zero())
            .map(|it| Limit::CALL.of(it))
    }

    pub(super) fn progress(&self, address: &str) -> Progress {
        self.with(address, |path| path.progress.clone())
    }

    /// Waits for `call` while bytes move, and otherwise for `patience` and the way. The error is that limit.
    pub(crate) async fn limit<T>(
        &self,
        address: &str,
        patience: Duration,
        call: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let most = patience.saturating_add(self.way(address));
        self.progress(address).limit(most, call).await.ok_or(most)
    }

    /// Makes a call that the node answers at once, and measures it. If the caller gives up, the call goes on in the
    /// background, since a late answer is what shows that the limit is too short. The call is boxed, since each async
    /// function that passes it on would hold one more copy of it.
    pub(crate) async fn measure<T: Send + 'static>(
        &self,
        address: &str,
        mut call: BoxFuture<'static, Result<T, Status>>,
    ) -> Result<T, Status> {
        let turn = Arc::new(());
        let is_measured = self.with(address, |path| {
            let is_free = path.measured.strong_count() == 0;
            if is_free {
                path.measured = Arc::downgrade(&turn);
            }
            is_free
        });
        if !is_measured {
            return call.await;
        }
        let (paths, address, clock) = (self.clone(), address.to_owned(), Clock::start());
        let measuring = spawn(async move {
            let Ok(answer) = tokio::time::timeout(LONGEST_EXCHANGE, &mut call).await else {
                return Err(call);
            };
            if answer.is_ok() {
                paths.with(&address, |path| path.exchanges.take(clock.now().since(START)));
            }
            drop(turn);
            Ok(answer)
        });
        match measuring.await {
            Ok(Ok(answer)) => answer,
            // It may wait behind a long transfer.
            Ok(Err(call)) => call.await,
            Err(_) => Err(Status::cancelled("the process stops")),
        }
    }

    fn with<T>(&self, address: &str, work: impl FnOnce(&mut Path) -> T) -> T {
        work(lock(&self.0).entry(address.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const THERE: &str = "there:1";

    /// Makes a call whose answer takes `ms`, and waits until that has arrived. Returns whether it came in time.
    async fn is_in_time(paths: &Paths, ms: u64) -> bool {
        let took = Duration::from_millis(ms);
        let call = paths.measure(THERE, tokio::time::sleep(took).map(Ok).boxed());
        let answer = paths.limit(THERE, Duration::from_millis(500), call).await;
        tokio::time::sleep(took).await;
        answer.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn late_answers_raise_the_limit_and_quick_ones_lower_it_again() {
        let (paths, mut in_time) = (Paths::default(), Vec::new());
        for ms in [[1; 8].as_slice(), &[4_000; 3], &[1; 7], &[4_000]].concat() {
            in_time.push(is_in_time(&paths, ms).await);
        }
        assert_eq!(in_time, [[true; 8].as_slice(), &[false; 2], &[true; 8], &[false]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn calls_that_meet_one_pause_count_once() {
        let paths = Paths::default();
        assert!(is_in_time(&paths, 1).await);
        futures::future::join_all((0..5).map(|_| is_in_time(&paths, 9_000))).await;
        assert!(paths.way(THERE) < Duration::from_millis(20));
    }
}
