//! Keeps the external store consistent with the log. Each node watches the store. The leader deletes the objects that
//! nothing needs, and moves in the values that are elsewhere.

use super::Values;
use super::store_uploads::Target;
use crate::external::REQUESTS_AT_ONCE;
use crate::net::value_transport::Put;
use crate::platform::background::aside;
use crate::platform::lock;
use futures::future::{join_all, join5};
use hustings_core::ids::{BlobId, BlobRef, ClusterId};
use hustings_core::values::Lease;
use hustings_core::values::external::{Object, Verdict};
use hustings_core::values::table::ValueTable;
use hustings_core::values::uploads::Purpose;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_millis(500);
/// A new leader lists the store within this time, before most of the first reads.
const FOLLOWER_ROUND: Duration = Duration::from_millis(50);
const WATCH_EVERY: Duration = Duration::from_secs(3);
/// Rules that expire old objects count in days.
const REFRESH_EVERY: Duration = Duration::from_mins(1);
/// The time between two listings doubles from the first to the last of these. Most orphans appear just after the loss
/// of a leader or of a writer.
const FIRST_LISTING: Duration = Duration::from_secs(5);
const LAST_LISTING: Duration = Duration::from_mins(10);

impl Values {
    /// Runs until the task loop ends.
    pub(super) async fn maintain_store(self: Arc<Self>) {
        let work = join5(
            self.watch_store(),
            self.delete_garbage(),
            self.move_in(),
            self.keep_marker(),
            self.check_hits(),
        );
        tokio::select! {
            biased;
            () = self.driver.closed() => {}
            _ = work => {}
        }
    }

    /// Notes an object that may become garbage.
    pub(super) fn review_later(&self, id: BlobId, object: Object) {
        lock(&self.to_review).insert(object.name(id));
    }

    /// Tells an operator not to delete the objects of a former cluster too early.
    pub(super) fn note_inherited(&self, problem: &mut String) {
        let Some((_, own)) = self.target_as_leader() else { return };
        let objects = self.local.with(|_, state| state.blobs().objects().clone());
        for (former, count) in objects.into_iter().filter(|(cluster, _)| *cluster != own) {
            *problem += if problem.is_empty() { "" } else { "; " };
            *problem += &format!("{count} values are yet to be copied from {former}/, so keep it");
        }
    }

    pub(super) fn target_as_leader(&self) -> Option<Target<'_>> {
        self.target().filter(|_| self.leads())
    }

    async fn watch_store(&self) {
        let mut was_well = true;
        loop {
            // The first leader has this time to write the marker.
            let target = self.target().filter(|_| self.voters.leader().is_some());
            self.clock.sleep(WATCH_EVERY).await;
            let Some((store, cluster)) = target else { continue };
            // The store remembers the result.
            let _ = store.find_marker(cluster).await;
            let problem = store.problem();
            if std::mem::replace(&mut was_well, problem.is_empty()) && !problem.is_empty() {
                tracing::warn!(node = %self.local.node, "{problem}");
            }
        }
    }

    /// Keeps the marker younger than a rule that expires old objects allows, and restores it if it has expired.
    async fn keep_marker(&self) {
        let (mut refresh_at, mut restore_at) = (self.clock.now(), self.clock.now());
        loop {
            self.clock.sleep(ROUND).await;
            let Some((store, cluster)) = self.target_as_leader() else { continue };
            let now = self.clock.now();
            if store.lacks_marker(cluster) && now >= restore_at {
                // A folder that is not mounted cannot be listed.
                if let Ok(names) = store.objects.list(cluster.to_string()).await {
                    let table = self.table();
                    if aside(|| table.may_restore_marker(cluster, &names)) {
                        store.rewrite_marker(cluster).await;
                    }
                }
                restore_at = self.clock.now().after(WATCH_EVERY);
            } else if now >= refresh_at && store.check(cluster).await.is_ok() {
                refresh_at = now.after(REFRESH_EVERY);
                if store.find_marker(cluster).await.is_ok() {
                    store.rewrite_marker(cluster).await;
                }
            }
        }
    }

    async fn delete_garbage(&self) {
        let (mut list_at, mut pause) = (self.clock.now(), FIRST_LISTING);
        let mut lost = 0;
        loop {
            let may_lead_next = self.consensus.is_some() && !self.leads();
            self.clock.sleep(if may_lead_next { FOLLOWER_ROUND } else { ROUND }).await;
            let was_lost =
                std::mem::replace(&mut lost, self.local.with(|_, state| state.blobs().lost()));
            let now = self.clock.now();
            let given_up = lock(&self.writing).extract_if(.., |_, it| it.until <= now).count();
            if given_up > 0 || lost > was_lost || !self.leads() {
                (list_at, pause) = (now, FIRST_LISTING);
            }
            let Some((store, cluster)) = self.target_as_leader() else {
                lock(&self.to_review).clear();
                continue;
            };
            if self.claim((store, cluster)).await.is_err() || store.check(cluster).await.is_err() {
                continue;
            }
            if now >= list_at {
                let before = self.table();
                match store.objects.list(cluster.to_string()).await {
                    Ok(names) => {
                        self.check_absent(&before, cluster, &names).await;
                        self.review((store, cluster), names).await;
                        (list_at, pause) = (now.after(pause), (pause * 2).min(LAST_LISTING));
                    }
                    Err(error) => drop(store.fail(error)),
                }
            }
            let names = Vec::from_iter(lock(&self.to_review).iter().cloned());
            self.review((store, cluster), names).await;
        }
    }

    fn table(&self) -> ValueTable {
        self.local.with(|_, state| state.blobs().clone())
    }

    /// Finds lost values before their next use, so that cached calls are computed again instead of failing.
    async fn check_absent(&self, table: &ValueTable, cluster: ClusterId, names: &[String]) {
        let absent: Vec<BlobRef> = aside(|| {
            let present = BTreeSet::from_iter(names.iter().filter_map(|name| Object::parse(name)));
            let is_absent = |blob: &BlobRef| {
                table
                    .object_of(*blob)
                    .is_some_and(|it| it.cluster == cluster && !present.contains(&(blob.id, it)))
            };
            table.iter().map(|(blob, _)| blob).filter(is_absent).collect()
        });
        for blob in absent {
            // The read declares the loss.
            let _ = self.read_listed_object(blob).await;
        }
    }

    async fn review(&self, (store, cluster): Target<'_>, names: Vec<String>) {
        let delete = async |name: String| match store.objects.delete(name.clone()).await {
            Ok(()) => drop(lock(&self.to_review).remove(&name)),
            Err(error) => drop(store.fail(error)),
        };
        for some in names.chunks(REQUESTS_AT_ONCE) {
            let garbage =
                Vec::from_iter(some.iter().filter(|name| self.is_garbage(cluster, name)).cloned());
            join_all(garbage.into_iter().map(&delete)).await;
            tokio::task::yield_now().await;
        }
    }

    /// An object stays under review until it is listed or deleted.
    fn is_garbage(&self, cluster: ClusterId, name: &str) -> bool {
        let Some((id, object)) = Object::parse(name) else { return false };
        self.local.with(|_, state| {
            let verdict = state.blobs().verdict(cluster, id, object);
            match verdict {
                Verdict::Keep => lock(&self.to_review).remove(name),
                Verdict::Delete | Verdict::Undecided => {
                    lock(&self.to_review).insert(name.to_owned())
                }
            };
            verdict == Verdict::Delete && !self.local.is_pinned(id)
        })
    }

    /// Uploads the values of a backup, of a former cluster, those from before the store was set, and lost ones whose
    /// objects are back. After a failure the next round finds the value again.
    async fn move_in(self: &Arc<Self>) {
        let put = (Put::Upload(Purpose::Result(None), Lease { claim_ms: 0, cache_ms: 0 }), false);
        let (mut is_complete, mut next) = (false, self.clock.now());
        loop {
            self.clock.sleep(2 * ROUND).await;
            let Some((store, cluster)) = self.target_as_leader() else {
                is_complete = false;
                continue;
            };
            let began = self.clock.now();
            if began < next
                || (is_complete && self.local.with(|_, state| state.blobs().lost()) == 0)
            {
                continue;
            }
            let table = self.table();
            let is_large = |blob: &BlobRef| self.target_for(*blob).is_some();
            let outside = aside(|| Vec::from_iter(table.outside_of(cluster).filter(is_large)));
            is_complete = outside.is_empty();
            for blob in outside {
                if self.leads() && store.check(cluster).await.is_ok() {
                    let _ = self
                        .put(blob, put, async { self.fetch_uncached(blob).await.map(Some) })
                        .await;
                }
            }
            for (blob, object) in aside(|| Vec::from_iter(table.lost_objects())) {
                if let Ok(content) = store.read(blob, object).await {
                    let _ = self.put(blob, put, std::future::ready(Ok(Some(content)))).await;
                }
            }
            // Damaged objects are read in each round, which may take a tenth of the time.
            next = began.after((10 * self.clock.now().since(began)).min(LAST_LISTING));
        }
    }
}
