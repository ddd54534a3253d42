//! A simulated external store. Its requests are slow, overtake each other, and fail before or after their effect. For
//! seconds at a time it is down, full or not mounted, for all nodes or for some.

use crate::bugs::Bug;
use crate::world::World;
use bytes::Bytes;
use futures::FutureExt;
use hustings_core::ids::{BlobRef, ClusterId, NodeId};
use hustings_core::values::external::Object;
use hustings_node::external::objects::{Objects, Pending, StoreError};
use hustings_node::platform::random::random_range;
use hustings_node::platform::{lock, spawn};
use std::collections::BTreeMap;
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
}

impl Bucket {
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

    fn get(&self, name: &str) -> Result<Bytes, StoreError> {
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
        serve: impl FnOnce(&mut Bucket) -> Result<T, StoreError> + Send + 'static,
    ) -> Pending<T> {
        let (world, node) = (self.0.clone(), self.1);
        let served = spawn(async move {
            let is_rare =
                || random_range(1..=RARELY) == 1 && !world.is_repaired.load(Ordering::Relaxed);
            let most_ms = if is_rare() { 900 } else { 20 };
            world.clock.sleep(Duration::from_millis(random_range(1..=most_ms))).await;
            let mut bucket = lock(&world.bucket);
            bucket.advance(&world);
            let answer = match bucket.condition {
                Condition::Down => failed("down"),
                Condition::DownForOddNodes if node.0 % 2 == 1 => failed("no route"),
                Condition::Unmounted => Err(missing()),
                _ => serve(&mut bucket)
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
        self.request(|bucket| {
            if bucket.condition == Condition::Full {
                return failed("no space left");
            }
            bucket.objects.insert(name, content);
            Ok(())
        })
    }

    fn read(&self, name: String, _: BlobRef) -> Pending<Bytes> {
        self.request(move |bucket| bucket.get(&name))
    }

    fn size(&self, name: String) -> Pending<u64> {
        if self.0.bug == Some(Bug::MarkerIgnored) && Object::parse(&name).is_none() {
            return std::future::ready(Ok(0)).boxed();
        }
        self.request(move |bucket| Ok(bucket.get(&name)?.len() as u64))
    }

    fn delete(&self, name: String) -> Pending<()> {
        let is_by_content = self.0.bug == Some(Bug::DeletedByContent);
        self.request(move |bucket| {
            bucket.objects.remove(&name);
            if is_by_content {
                let id = |name: &str| Object::parse(name).map(|(id, _)| id);
                bucket.objects.retain(|other, _| id(other) != id(&name));
            }
            Ok(())
        })
    }

    fn list(&self, _: String) -> Pending<Vec<String>> {
        let most = if self.0.bug == Some(Bug::OrphansKept) { 0 } else { usize::MAX };
        self.request(move |bucket| Ok(bucket.objects.keys().take(most).cloned().collect()))
    }
}
