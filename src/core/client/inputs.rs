//! Adds the values of finished inputs to a task, once the cluster has dropped one of them.

use super::{Attachments, Settled};
use crate::ids::TaskId;
use crate::proto::TaskSpec;
use crate::task::Outcome;
use std::collections::BTreeMap;

/// Bytes of the values of inputs that a task may carry itself. Further ones are uploaded.
const CARRIED_BYTES: usize = 256 << 10;

/// Whether a client can supply an input that the cluster does not know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Supply {
    /// The task carries the values of its inputs now.
    Done,
    /// The value is on its way to this client.
    Later,
    Impossible,
}

/// Adds the values of all finished inputs to `task`. `unknown` is the input that the cluster lacks.
pub(super) fn supply(
    task: &mut TaskSpec,
    attachments: &mut impl Attachments,
    unknown: TaskId,
    payload_limit: usize,
) -> Supply {
    let mut values = BTreeMap::new();
    for (id, settled) in attachments.inputs() {
        match settled {
            None if id == unknown => return Supply::Later,
            Some(Settled::Outcome { outcome: Outcome::Value(value), .. }) => {
                values.insert(id, value.clone());
            }
            _ => {}
        }
    }
    let carried = task.inputs.iter().filter_map(|input| input.value.as_ref());
    let mut carried: usize = carried.map(|value| value.body.len()).sum();
    let mut supply = Supply::Impossible;
    for input in task.inputs.iter_mut().filter(|input| !input.has_come) {
        let Some(id) = TaskId::from_bytes(&input.task_id) else { continue };
        let Some(value) = values.get(&id) else { continue };
        input.has_come = true;
        if id == unknown {
            supply = Supply::Done;
        }
        if input.position == 0 && input.name.is_empty() {
            continue;
        }
        let (mut value, size) = (value.as_input(), value.body.len());
        if value.blob.is_none() && size <= payload_limit && carried + size <= CARRIED_BYTES {
            carried += size;
        } else {
            value.blob = Some(attachments.add_value(value.blob, std::mem::take(&mut value.body)));
        }
        input.value = Some(value.to_proto());
    }
    supply
}
