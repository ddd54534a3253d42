//! Looks at the large values that simulated voters really have, and tells the invariants.

use crate::invariants::{Fact, ValueFact};
use crate::world::{SimVoter, World};
use hustings_core::ids::BlobId;
use hustings_core::messages::Change;
use hustings_core::state::command::Outcome;
use hustings_core::values::ValueChange;
use hustings_core::values::external::Object;
use hustings_node::platform::lock;
use std::collections::BTreeSet;
use std::time::Duration;

/// A voter that started within this time may have had a copy before, and may still be fetching it.
const CATCHING_UP: Duration = Duration::from_secs(20);
/// After the last task, all voters must have exactly the listed values within this time.
const SETTLING: Duration = Duration::from_mins(1);
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Counts of the transfers of large values in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueFigures {
    /// Uploads that the log listed.
    pub stored: u64,
    /// Uploads of clients that found the store full.
    pub refused: u64,
    /// Copies that a voter fetched from another one.
    pub repaired: u64,
    /// Results that clients downloaded.
    pub downloaded: u64,
    /// Results whose downloads were deferred, and those that a leader recalled.
    pub deferred: u64,
    pub recalled: u64,
    /// Requests to the external store that failed.
    pub store_failures: u64,
    /// Writes for which the external store had no room.
    pub store_overflows: u64,
    /// Objects and markers that expired there.
    pub expired_objects: u64,
    pub expired_markers: u64,
}

/// The values in the memory or on the disk of a voter; `None` if the disk cannot be read now.
fn copies_of(voter: &SimVoter) -> Option<BTreeSet<BlobId>> {
    voter.medium.list().ok().map(|blobs| blobs.into_iter().map(|blob| blob.id).collect())
}

/// Counts the copies of the values that an entry lists or refers to. Call it when the first node applies the entry.
pub(super) fn count_copies(world: &World, voter: &SimVoter, changes: &[Change]) {
    let mut ids = BTreeSet::new();
    for change in changes {
        match change {
            Change::Value(ValueChange::Stored { id, is_listed: true, .. }) => {
                world.count_values(|figures| figures.stored += 1);
                ids.insert(*id);
            }
            &Change::Value(ValueChange::Listing(value)) => {
                let listed = voter.consensus.state().lock().blobs().get(value).copied();
                let object = listed.filter(|it| it.is_lost).and_then(|it| it.object);
                if object
                    .is_some_and(|it| lock(&world.bucket).objects.contains_key(&it.name(value)))
                {
                    world.note(Fact::Value(ValueFact::WronglyLost { value }));
                }
            }
            Change::Submitted { spec } => ids.extend(spec.own_blob().map(|blob| blob.id)),
            Change::Finished { finished, .. } => {
                if let Outcome::Value(value) = &finished.outcome {
                    ids.extend(value.blob.map(|blob| blob.id));
                }
            }
            _ => {}
        }
    }
    // The node may have applied later entries, which free the value.
    let state = voter.consensus.state();
    for &value in &ids {
        let object = state.lock().blobs().get(value).and_then(|listed| listed.object);
        if object.is_some_and(|it| !lock(&world.bucket).objects.contains_key(&it.name(value))) {
            world.note(Fact::Value(ValueFact::NoObject { value }));
        }
    }
    ids.retain(|id| state.lock().blobs().on_voters(*id).is_some());
    if ids.is_empty() {
        return;
    }
    let is_excused = |voter: &SimVoter| {
        voter.started > Duration::ZERO && world.elapsed() < voter.started + CATCHING_UP
    };
    let voters = world.voters();
    let known = voters.iter().filter(|(_, voter)| !is_excused(voter));
    let known: Vec<_> = known.filter_map(|(_, voter)| copies_of(voter)).collect();
    for value in ids {
        let without = known.iter().filter(|copies| !copies.contains(&value)).count();
        world.note(Fact::Value(ValueFact::Needed { value, without, voters: voters.len() }));
    }
}

/// Waits until each voter and the external store have all that is listed for them, and nothing else.
pub(super) async fn settle(world: &World) {
    let end = world.elapsed() + SETTLING;
    loop {
        let differences = world.living().into_iter().filter_map(|(_, voter)| {
            let state = voter.consensus.state();
            let mut listed: BTreeSet<_> =
                state.lock().blobs().iter().map(|(blob, value)| (blob.id, value.object)).collect();
            let mut held =
                BTreeSet::from_iter(copies_of(&voter).into_iter().flatten().map(|id| (id, None)));
            let bucket = lock(&world.bucket);
            held.extend(
                bucket
                    .objects
                    .keys()
                    .filter_map(|name| Object::parse(name))
                    .map(|(id, it)| (id, Some(it))),
            );
            // The cache refers to an expired object until its call comes again.
            listed.retain(|(id, object)| {
                object.is_none_or(|it| !bucket.expired.contains(&it.name(*id)))
            });
            let (missing, unused) = (listed.difference(&held), held.difference(&listed));
            let (node, missing, unused) = (voter.id, missing.count(), unused.count());
            (missing + unused > 0).then_some(ValueFact::Unsettled { node, missing, unused })
        });
        let Some(fact) = differences.into_iter().next() else { return };
        if world.elapsed() >= end {
            return world.note(Fact::Value(fact));
        }
        world.clock.sleep(LOOK_EVERY).await;
    }
}
