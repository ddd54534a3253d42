//! Cached calls. Each is a task of its own, so ids, inputs, journals and cancellation keep their rules.
//!
//! Once a task has all its inputs, it ends with the stored result of its key, or waits for a task that computes that
//! result, or computes it itself. A task that waited computes it if the other one was cancelled or lost.
//!
//! The values of inputs are added to the key here, since the script may never see them. The parts of a key and the
//! record of what a call has read are stored without being read; clients explain misses and stale hits with them.
//!
//! The *key* identifies a call by its function and arguments. A *hit* is a call whose result is stored, and a *miss* is
//! any other. Calls with one *subject* are compared to explain a miss. An *object* is a large value in the external
//! store.

mod checks;
mod holds;
mod parts;
mod table;
#[cfg(test)]
mod tests;

pub use table::{CacheEntry, CacheTable};

use super::ClusterState;
use super::active::ActiveTask;
use super::history::{Step, StepKind};
use crate::ids::{NodeId, TaskId};
use crate::messages::Change;
use crate::task::{Input, Outcome, TaskSpec};
use std::collections::VecDeque;
use std::sync::Arc;

/// Equal tasks that are examined to find one to wait for.
const MAX_EXAMINED: usize = 16;

/// The key of a cached call with the inputs that it has so far; `None` for other tasks.
pub fn key_of(spec: &TaskSpec) -> Option<u128> {
    let call = spec.cache.as_ref().filter(|_| !spec.is_cleanup())?;
    Some(key_by(spec, if call.stable == 0 { call.digest } else { call.stable }))
}

/// The key that the call had below feature level 14, if that differs.
fn released_key_of(spec: &TaskSpec) -> Option<u128> {
    spec.cache.as_ref().filter(|call| call.stable != 0).map(|call| key_by(spec, call.digest))
}

fn key_by(spec: &TaskSpec, digest: u128) -> u128 {
    let add = |key: u128, part: &[u8]| {
        let both = [key.to_le_bytes(), xxhash_rust::xxh3::xxh3_128(part).to_le_bytes()];
        xxhash_rust::xxh3::xxh3_128(both.as_flattened())
    };
    let named = add(add(digest, spec.function.name.as_bytes()), &[spec.codec as u8]);
    let values = spec.inputs.iter().filter_map(|input| input.value.as_ref());
    values.fold(named, |key, value| {
        // The first half of an id may be random; the second always follows from the content.
        let content = value.blob.as_ref().map_or(&value.body[..], |blob| &blob.id.0[16..]);
        add(add(key, &[value.codec as u8]), content)
    })
}

impl ClusterState {
    /// Called when a task has all its inputs. Returns its stored outcome. Without one, the task may be blocked again.
    /// `is_checked`: the leader has looked for the object of that outcome.
    pub(super) fn consult_cache(
        &mut self,
        task: TaskId,
        is_checked: bool,
        out: &mut Vec<Change>,
    ) -> Option<Outcome> {
        let live = self.live.get(&task)?;
        let key = key_of(&live.spec)?;
        let call = live.spec.cache.as_ref()?;
        let mut keys = std::iter::once(key).chain(released_key_of(&live.spec));
        if let Some(value) = keys.find_map(|key| self.cache.hit(key, self.clock_ms, &self.blobs)) {
            if !is_checked && self.needs_check(&value) {
                self.await_object(task);
                return None;
            }
            self.note_cached(task);
            return Some(Outcome::Value(value));
        }
        // A task with other needs may never find a node, and a user who has corrected them must not wait for it.
        let is_as_soon = |other: &ActiveTask| {
            other.spec.needs == live.spec.needs
                && other.spec.timing.delay_ms <= live.spec.timing.delay_ms
        };
        let equal = self.cache.computing.range((key, TaskId(0))..).take(MAX_EXAMINED);
        let equal = equal.take_while(|((other, _), ())| *other == key).map(|((_, id), ())| *id);
        let first = { equal }.find(|id| self.live.get(id).is_some_and(|other| is_as_soon(other)));
        if let Some(first) = first {
            self.await_equal(task, first);
            self.end_holds_for(task, out);
            return None;
        }
        self.cache.computing.insert((key, task), ());
        let mut parts = String::new();
        for own in &call.parts {
            let former = self.cache.parts.replace(own);
            parts.extend(former.map(|former| format!("{former}\n{}\n", own.digests)));
        }
        if !parts.is_empty() {
            out.push(Change::ComputedAgain { task, session: live.spec.session, parts });
        }
        None
    }

    /// True if the task only waits for an equal cached call.
    pub fn has_joined_equal(&self, live: &ActiveTask) -> bool {
        let last = live.spec.inputs.last().filter(|it| !it.has_come && live.missing_inputs == 1);
        let other = last.and_then(|input| key_of(&self.live.get(&input.task)?.spec));
        other.is_some() && other == key_of(&live.spec)
    }

    /// Stores the result of a task that has computed one.
    pub(super) fn leave_cache(&mut self, spec: &TaskSpec, outcome: &Outcome) {
        let Some(key) = key_of(spec) else { return };
        self.cache.checking.remove(&spec.id);
        if self.cache.computing.remove(&(key, spec.id)).is_some()
            && let (Outcome::Value(value), Some(rules)) = (outcome, &self.rules)
            && !value.marks.has_doubts()
        {
            let (function, now_ms) = (spec.function.name.as_str().into(), self.clock_ms);
            let parts = spec.cache.as_ref().map_or(&[][..], |call| &call.parts);
            let (value, subjects) = (value.clone(), parts.iter().map(|it| it.subject).collect());
            let entry =
                CacheEntry { function, value, stored_ms: now_ms, used_ms: now_ms, subjects };
            self.cache.store(key, (entry, parts), rules, &mut self.blobs);
        }
    }

    /// Ends the wait of the tasks with the same key as `spec`, which has finished. Those that end with it are added to
    /// `ending`; the others are returned.
    pub(super) fn release_equal_calls(
        &mut self,
        spec: &TaskSpec,
        outcome: &Outcome,
        ending: &mut VecDeque<(TaskId, Outcome)>,
    ) -> Vec<TaskId> {
        let Some(key) = key_of(spec) else { return Vec::new() };
        let is_equal = |live: &&Arc<ActiveTask>| {
            live.spec.inputs.last() == Some(&Input::of(spec.id))
                && live.missing_inputs == 1
                && key_of(&live.spec) == Some(key)
        };
        // With more time or more attempts a call may end otherwise.
        let shares = |other: &TaskSpec| match outcome {
            Outcome::Value(value) if !value.marks.has_doubts() => true,
            Outcome::Value(_) | Outcome::Failure(_) | Outcome::TimedOut(_) => {
                (other.timeout_ms, other.retries, other.memory)
                    == (spec.timeout_ms, spec.retries, spec.memory)
            }
            _ => false,
        };
        let equal =
            self.dependents(spec.id).filter_map(|task| self.live.get(&task)).filter(is_equal);
        let equal: Vec<_> = equal.map(|live| (live.spec.id, shares(&live.spec))).collect();
        let mut released = Vec::new();
        // The newest computes next. Otherwise, cancelling all in their order would move the rest each time.
        for (task, shares) in equal.into_iter().rev() {
            self.stop_awaiting_equal(task);
            if shares {
                self.note_cached(task);
                ending.push_back((task, outcome.clone()));
            } else {
                released.push(task);
            }
        }
        released
    }

    /// Makes `equal` the last input of `task`, which has all others.
    fn await_equal(&mut self, task: TaskId, equal: TaskId) {
        let Some(live) = self.live.get_mut(&task) else { return };
        let input = Input::of(equal);
        self.awaited_by.insert((equal, task, live.spec.inputs.len()), ());
        self.live_bytes += input.size() as u64;
        Arc::make_mut(&mut live.spec).add_input(input);
        live.missing_inputs = 1;
        self.index.blocked += 1;
    }

    fn stop_awaiting_equal(&mut self, task: TaskId) {
        let Some(live) = self.live.get_mut(&task) else { return };
        let Some(input) = Arc::make_mut(&mut live.spec).pop_input() else { return };
        self.awaited_by.remove(&(input.task, task, live.spec.inputs.len()));
        self.live_bytes -= input.size() as u64;
        live.missing_inputs = 0;
        self.index.blocked -= 1;
    }

    fn note_cached(&mut self, task: TaskId) {
        if let Some(live) = self.live.get_mut(&task) {
            let (at_ms, kind) = (self.clock_ms, StepKind::Cached);
            live.story.note(Step { at_ms, node: NodeId(0), attempt: 0, kind });
        }
    }
}
