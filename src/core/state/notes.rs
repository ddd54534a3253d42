//! Notes in the log: facts for later leaders and for people. They change no task, and need no feature level.

use super::ClusterState;
use crate::ids::{ClusterId, LogId};
use crate::proto::offer::Note as Case;

/// Recoveries that are remembered. Nodes of earlier clusters are refused like any stranger.
const MAX_RECOVERIES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// The wall clock is this many milliseconds ahead of the clock of the log.
    WallOffset(i64),
    Recovered(Recovery),
}

/// A cluster was continued from one log or from a backup. What was accepted after `last_log` is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The id that the cluster had before.
    pub former: ClusterId,
    /// The last entry that was kept.
    pub last_log: LogId,
    /// When it was recovered, in milliseconds since 1970.
    pub wall_ms: u64,
}

/// The state that results from all applied notes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Notes {
    wall_offset_ms: i64,
    /// Oldest first.
    recoveries: Vec<Recovery>,
    /// No node was admitted since the last recovery.
    pub(super) is_recovering: bool,
}

record! { Notes = pb::Notes { wall_offset_ms, recoveries, is_recovering } }

impl Notes {
    pub(super) fn apply(&mut self, note: Note) {
        match note {
            Note::WallOffset(offset_ms) => self.wall_offset_ms = offset_ms,
            Note::Recovered(recovery) => {
                self.recoveries.push(recovery);
                self.recoveries.drain(..self.recoveries.len().saturating_sub(MAX_RECOVERIES));
                self.is_recovering = true;
            }
        }
    }
}

oneof! {
    Note = Case
    values { WallOffsetMs as WallOffset.0, Recovered as Recovered.0, }
    write {}
    read(keep) {}
}

record! {
    Recovery = pb::Recovery { former_cluster_id as former, wall_ms }
    write(it) { last_log_term: it.last_log.0, last_log_index: it.last_log.1 }
    read(it, keep) { last_log: (it.last_log_term, it.last_log_index) }
}
convert!(ClusterId = bytes::Bytes, |it| it.to_bytes().to_vec().into(), |it, _| {
    ClusterId::from_bytes(&it).ok_or_else(|| "it must be 16 bytes".into())
});

impl ClusterState {
    /// By how many milliseconds the wall clock of the last leader was ahead of the clock of the log.
    pub fn wall_offset_ms(&self) -> i64 {
        self.notes.wall_offset_ms
    }

    /// The latest recoveries, oldest first.
    pub fn recoveries(&self) -> &[Recovery] {
        &self.notes.recoveries
    }

    /// The last recovery, while all members are still those of the former cluster.
    pub(crate) fn open_recovery(&self) -> Option<&Recovery> {
        self.notes.recoveries.last().filter(|_| self.notes.is_recovering)
    }
}
