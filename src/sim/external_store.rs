//! A simulated external store. Its requests are slow, overtake each other, and fail before or after their effect. For
//! seconds at a time it is down, full or not mounted, for all nodes or for some. It may have little room, and a rule
//! that deletes old objects.

use crate::Spec;
use crate::bugs::Bug;
use crate::invariants::{Fact, ValueFact};
use crate::world::World;
use bytes::Bytes;
use futures::FutureExt;
use hustings_core::ids::{BlobRef, ClusterId, NodeId};
use hustings_core::values::external::Object;
use hustings_node::external::objects::{Objects, Pending, StoreError};
use hustings_node::platform::random::random_range;
use hustings_node::platform::{lock, spawn};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub(crate) const CLUSTER: ClusterId = ClusterId(1);
/// One in this many requests is slow, and one in this many loses its answer.
const RARELY: u64 = 40;
/// Least and most milliseconds of one condition. It outlasts several requests.
const CONDITION_MS: (u64, u64) = (2_000, 6_000);

#[derive(Clone, Copy, Default, PartialEq)]
enum Condition {
    #[default]
    Well,
    Down,
    DownForOddNodes,
    Full,
    Unmounted,
}

#[derive(Default)]
pub(crate) struct Bucket {
    pub(crate) objects: BTreeMap<String, Bytes>,
    condition: Condition,
    until: Duration,
    room_bytes: Option<u64>,
    /// Since when no value has found room and none was deleted, after the last fault.
    full_since: Option<Duration>,
    expiry: Option<Duration>,
    next_expiry: Duration,
    /// When a marker was last written, or an object last asked for. An object that expired just after the leader had
    /// found it would be lost for a task, which no cluster can prevent.
    touched: BTreeMap<String, Duration>,
    pub(crate) expired: BTreeSet<String>,
}

/// The names of the objects that only the cache needs, as far as each living voter knows.
fn unused_cached(world: &World) -> Vec<String> {
    let states =
        Vec::from_iter(world.living().into_iter().map(|(_, voter)| voter.consensus.state()));
    let (mut cached, mut used) = (BTreeMap::new(), BTreeSet::new());
    for state in states {
        let state = state.lock();
        let table = state.blobs();
        used.extend(table.iter().map(|(blob, _)| blob.id).filter(|id| !table.is_spare(*id)));
        for blob in state.cache().of("", 0).filter_map(|(_, entry)| entry.value.blob) {
            cached.extend(table.object_of(blob).map(|object| (object.name(blob.id), blob.id)));
        }
    }
    cached.into_iter().filter(|(_, id)| !used.contains(id)).map(|(name, _)| name).collect()
}

impl Bucket {
    pub(crate) fn new(spec: &Spec) -> Self {
        Bucket { room_bytes: spec.store_bytes, expiry: spec.store_expiry, ..Bucket::default() }
    }

    fn expire(&mut self, world: &World) {
        let now = world.elapsed();
        let Some(age) = self.expiry.filter(|_| now >= self.next_expiry) else { return };
        if !world.places().iter().any(|place| place.leads()) {
            return;
        }
        self.next_expiry = now + age;
        for name in unused_cached(world).into_iter().chain([format!("{CLUSTER}/marker")]) {
            let is_old = self.touched.get(&name).is_some_and(|at| *at + age <= now);
            if is_old && self.objects.remove(&name).is_some() {
                world.count_values(|figures| match Object::parse(&name) {
                    Some(_) => figures.expired_objects += 1,
                    None => figures.expired_markers += 1,
                });
                self.expired.insert(name);
            }
        }
    }

    fn put(&mut self, world: &World, name: String, content: Bytes) -> Result<(), StoreError> {
        if self.condition == Condition::Full {
            return failed("no space left");
        }
        let taken =
            || self.objects.values().chain([&content]).map(|it| it.len() as u64).sum::<u64>();
        if self.room_bytes.is_some_and(|room| taken() > room) {
            world.count_values(|figures| figures.store_overflows += 1);
            if world.is_repaired.load(Ordering::Relaxed) {
                let lasted = world.elapsed() - *self.full_since.get_or_insert(world.elapsed());
                let cached = unused_cached(world).len();
                world.note(Fact::Value(ValueFact::StoreFull { lasted, cached }));
            }
            return failed("no space left");
        }
        self.full_since = self.full_since.filter(|_| content.is_empty());
        self.touched.insert(name.clone(), world.elapsed());
        self.objects.insert(name, content);
        Ok(())
    }

    fn advance(&mut self, world: &World) {
        use Condition::*;
        if world.is_repaired.load(Ordering::Relaxed) {
            self.condition = Well;
        } else if world.elapsed() >= self.until {
            let drawn = [Down, DownForOddNodes, Full, Unmounted].get(random_range(0..=7) as usize);
            self.condition = drawn.copied().filter(|_| self.condition == Well).unwrap_or(Well);
            self.until = world.elapsed()
                + Duration::from_millis(random_range(CONDITION_MS.0..=CONDITION_MS.1));
        }
    }

    fn get(&mut self, world: &World, name: &str) -> Result<Bytes, StoreError> {
        if Object::parse(name).is_some() {
            self.touched.insert(name.to_owned(), world.elapsed());
        }
        self.objects.get(name).cloned().ok_or_else(missing)
    }
}

fn missing() -> StoreError {
    StoreError::Missing("not found".to_owned())
}

fn failed<T>(problem: &str) -> Result<T, StoreError> {
    Err(StoreError::Failed(problem.to_owned()))
}

/// The access of one node.
pub(crate) struct Access(pub(crate) Arc<World>, pub(crate) NodeId);

impl Access {
    /// The request has its effect even if the node dies meanwhile.
    fn request<T: Send + 'static>(
        &self,
        serve: impl FnOnce(&mut Bucket, &World) -> Result<T, StoreError> + Send + 'static,
    ) -> Pending<T> {
        let (world, node) = (self.0.clone(), self.1);
        let served = spawn(async move {
            let is_rare =
                || random_range(1..=RARELY) == 1 && !world.is_repaired.load(Ordering::Relaxed);
            let most_ms = if is_rare() { 900 } else { 20 };
            world.clock.sleep(Duration::from_millis(random_range(1..=most_ms))).await;
            let mut bucket = lock(&world.bucket);
            bucket.advance(&world);
            bucket.expire(&world);
            let answer = match bucket.condition {
                Condition::Down => failed("down"),
                Condition::DownForOddNodes if node.0 % 2 == 1 => failed("no route"),
                Condition::Unmounted => Err(missing()),
                _ => serve(&mut bucket, &world)
                    .and_then(|it| if is_rare() { failed("no answer") } else { Ok(it) }),
            };
            world.count_values(|figures| figures.store_failures += u64::from(answer.is_err()));
            answer
        });
        served.map(|answer| answer.unwrap_or_else(|_| failed("the run has ended"))).boxed()
    }
}

impl Objects for Access {
    fn write(&self, name: String, content: Bytes) -> Pending<()> {
        self.request(|bucket, world| bucket.put(world, name, content))
    }

    fn read(&self, name: String, _: BlobRef) -> Pending<Bytes> {
        self.request(move |bucket, world| bucket.get(world, &name))
    }

    fn size(&self, name: String) -> Pending<u64> {
        if self.0.bug == Some(Bug::MarkerIgnored) && Object::parse(&name).is_none() {
            return std::future::ready(Ok(0)).boxed();
        }
        self.request(move |bucket, world| Ok(bucket.get(world, &name)?.len() as u64))
    }

    fn delete(&self, name: String) -> Pending<()> {
        let is_by_content = self.0.bug == Some(Bug::DeletedByContent);
        self.request(move |bucket, _| {
            if bucket.objects.remove(&name).is_some() {
                bucket.full_since = None;
            }
            if is_by_content {
                let id = |name: &str| Object::parse(name).map(|(id, _)| id);
                bucket.objects.retain(|other, _| id(other) != id(&name));
            }
            Ok(())
        })
    }

    fn list(&self, _: String) -> Pending<Vec<String>> {
        let most = if self.0.bug == Some(Bug::OrphansKept) { 0 } else { usize::MAX };
        self.request(move |bucket, _| Ok(bucket.objects.keys().take(most).cloned().collect()))
    }
}
