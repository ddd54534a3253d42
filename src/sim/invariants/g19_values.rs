//! G19: a large value is on a majority of the voters when the log refers to it, and is never lost while a majority
//! stays ready. Tasks and clients get it intact. The store keeps its bound, and copies follow the log in the end.
//! With an external store, the same holds for its objects. No call ends with a cached result whose object has expired,
//! and cached results do not keep the store full. A result whose download is deferred stays readable.

use super::{Fact, LogEntry, Promise};
use hustings_core::ids::{BlobId, NodeId, TaskId};
use hustings_core::messages::Change;
use hustings_core::state::command::Outcome;
use std::time::Duration;

/// Something about large values, as observed from outside the nodes.
#[derive(Clone, Debug)]
pub enum ValueFact {
    /// A committed entry lists the value or refers to it, and so many of the voters have no copy.
    Needed { value: BlobId, without: usize, voters: usize },
    /// A committed state lists an object that the external store lacks.
    NoObject { value: BlobId },
    /// A committed state lists a value as lost whose object the external store has.
    WronglyLost { value: BlobId },
    /// Without any fault, the external store has been full for so long, with so many unused cached results.
    StoreFull { lasted: Duration, cached: usize },
    /// An attempt got an argument, or a client got a result.
    Received { task: TaskId, is_intact: bool },
    /// An attempt began without the bundle that its client sent.
    OtherBundle { task: TaskId },
    /// A client was told that the result that it downloads does not exist.
    Gone { task: TaskId },
    /// The bytes of all listed values in the state of a voter.
    Listed { node: NodeId, bytes: u64 },
    /// Long after the last fault and the last task, the copies of a voter or the objects differ from its log.
    Unsettled { node: NodeId, missing: usize, unused: usize },
}

/// Time in which the leader must have evicted and deleted cached results.
const MAKING_ROOM: Duration = Duration::from_secs(15);

pub(crate) struct Values {
    /// `limits.blobs_bytes`.
    pub limit: u64,
    /// True after a recovery. The copies of a majority were lost then.
    pub may_lack: bool,
}

impl Promise for Values {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        let Fact::Value(fact) = fact else { return None };
        match *fact {
            ValueFact::Needed { .. } | ValueFact::Gone { .. } if self.may_lack => None,
            ValueFact::Needed { value, without, voters } => {
                (voters - without <= voters / 2).then(|| {
                    format!("the log needs {value}, and {without} of {voters} voters lack it")
                })
            }
            ValueFact::NoObject { value } => {
                Some(format!("the log needs {value}, and the external store lacks it"))
            }
            ValueFact::WronglyLost { value } => {
                Some(format!("{value} counts as lost, and the external store has it"))
            }
            ValueFact::StoreFull { lasted, cached } => {
                (lasted > MAKING_ROOM && cached > 0).then(|| {
                    format!(
                        "{cached} unused cached results keep the external store full for {lasted:?}"
                    )
                })
            }
            ValueFact::Received { task, is_intact } => {
                (!is_intact).then(|| format!("a value of {task} arrived damaged"))
            }
            ValueFact::OtherBundle { task } => Some(format!("{task} runs with other code")),
            ValueFact::Gone { task } => Some(format!("the result of {task} is gone unread")),
            // Results have headroom above the limit, and unread ones take up to half of it.
            ValueFact::Listed { node, bytes } => (bytes > 2 * self.limit).then(|| {
                format!("{node} lists {bytes} bytes, limits.blobs_bytes is {}", self.limit)
            }),
            ValueFact::Unsettled { node, missing, unused } => {
                Some(format!("{node} lacks {missing} listed values and keeps {unused} others"))
            }
        }
    }

    fn read(&mut self, entry: &LogEntry<'_>) -> Option<String> {
        entry.changes.iter().find_map(|change| {
            let Change::Finished { finished, .. } = change else { return None };
            let Outcome::Failure(failure) = &finished.outcome else { return None };
            let is_wrong = failure.type_name == "TaskLostError" && !self.may_lack;
            is_wrong.then(|| format!("{} fails: {}", finished.task, failure.message))
        })
    }
}
