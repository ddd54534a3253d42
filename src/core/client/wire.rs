//! Converts ids for messages, and tells which refusals are not final.

use crate::ids::TaskId;
use crate::proto;
use bytes::Bytes;

pub fn id_bytes(id: TaskId) -> Bytes {
    Bytes::copy_from_slice(&id.to_bytes())
}

pub fn ids_bytes(ids: &[TaskId]) -> Vec<Bytes> {
    ids.iter().copied().map(id_bytes).collect()
}

/// The ids in `list`. Malformed ones are skipped, since they cannot belong to this client.
pub fn parse_ids(list: &[Bytes]) -> Vec<TaskId> {
    list.iter().filter_map(|b| TaskId::from_bytes(b)).collect()
}

/// True if the cluster could neither accept nor refuse the task; it is sent again with the same id.
pub fn is_open(refusal: proto::Refusal) -> bool {
    use proto::Refusal as R;
    matches!(refusal, R::NotLeader | R::Gathering | R::Stopping | R::Unspecified)
}
