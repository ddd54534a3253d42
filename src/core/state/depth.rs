//! The depth of a task: the number of its unfinished ancestors.
//!
//! Only those can wait for it. So a recursion gets deeper with each call, until it is refused, while tasks that submit
//! their next round and return stay at the top for ever.

use super::ClusterState;
use crate::task::TaskSpec;

/// Most unfinished ancestors of a task.
pub const MAX_DEPTH: u32 = 100_000;
/// Ancestors that are counted for each child. Counting all would make a deep recursion take quadratic time.
const MAX_COUNTED: u32 = 64;

impl ClusterState {
    /// The present depth of a task. From [`MAX_COUNTED`] on, it is the depth that the task was submitted with, which
    /// may be too high. All ancestors are counted before that exceeds [`MAX_DEPTH`].
    pub(crate) fn depth_of(&self, spec: &TaskSpec) -> u32 {
        let above = |spec: &TaskSpec| match self.live.get(&spec.parent.as_ref()?.task) {
            Some(parent) => Some(&*parent.spec),
            None => self.owner_of(self.ancestor_of(spec)?),
        };
        let ancestors = || std::iter::successors(above(spec), |spec| above(spec));
        let count = |most: u32| ancestors().take(most as usize).count() as u32;
        match count(MAX_COUNTED) {
            MAX_COUNTED if spec.depth() > MAX_DEPTH => count(MAX_DEPTH + 1),
            MAX_COUNTED => spec.depth().max(MAX_COUNTED),
            depth => depth,
        }
    }
}
