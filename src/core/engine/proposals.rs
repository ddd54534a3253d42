//! Collects commands into log entries; several entries may be in flight. There is no timer.

use crate::batching::is_enough;
use crate::state::command::Command;
use std::collections::VecDeque;

/// Maximum number of commands in one entry.
const PER_ENTRY: usize = 256;
/// Maximum number of bytes in one entry.
const ENTRY_BYTES: usize = 1 << 20;
/// Maximum number of entries in flight. At the limit, the queue grows and the next entry is larger.
pub const ENTRIES_IN_FLIGHT: usize = 8;
/// So many acknowledgements wait for the next entry instead of causing one. They only say which outcomes to drop first,
/// and how many are unread.
const WAITING_ACKNOWLEDGEMENTS: usize = 16;

/// Counts the entries that were proposed and have not ended, and their commands.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    entries: usize,
    commands: usize,
    /// The next entry is proposed even if it has only acknowledgements.
    pub(super) is_wanted: bool,
}

impl InFlight {
    /// Takes the commands of the next entry from `queue`, if one may be proposed now.
    pub(super) fn next_entry(&mut self, queue: &mut VecDeque<Command>) -> Option<Vec<Command>> {
        if !self.may_propose(queue) {
            return None;
        }
        let mut commands = Vec::with_capacity(queue.len().min(PER_ENTRY));
        let mut bytes = 0;
        while let Some(command) = queue.front() {
            bytes += command.size();
            if commands.len() == PER_ENTRY || (bytes > ENTRY_BYTES && !commands.is_empty()) {
                break;
            }
            commands.extend(queue.pop_front());
        }
        self.is_wanted = false;
        self.entries += 1;
        self.commands += commands.len();
        Some(commands)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// An entry with this many commands was committed, or has failed.
    pub(super) fn end(&mut self, commands: usize) {
        self.entries = self.entries.saturating_sub(1);
        self.commands = self.commands.saturating_sub(commands);
    }

    fn may_propose(&self, queue: &VecDeque<Command>) -> bool {
        let can_wait = |command: &Command| matches!(command, Command::Acknowledge { .. });
        let may_wait = if self.is_wanted { 0 } else { WAITING_ACKNOWLEDGEMENTS };
        (queue.len() > may_wait || !queue.iter().all(can_wait))
            && self.entries < ENTRIES_IN_FLIGHT
            && is_enough(queue.len(), self.commands)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{SessionId, TaskId};

    #[test]
    fn a_few_acknowledgements_wait_for_the_next_entry() {
        let (mut in_flight, mut queue) = (InFlight::default(), VecDeque::new());
        let mut propose = |commands: Vec<Command>| {
            queue.extend(commands);
            in_flight.next_entry(&mut queue).unwrap_or_default()
        };
        let read = Command::Acknowledge { session: SessionId(1), tasks: vec![TaskId(1)] };
        let other = Command::Cancel { task: TaskId(2) };
        assert_eq!(propose(vec![read.clone()]), []);
        assert_eq!(propose(vec![other.clone()]), [read.clone(), other]);
        let many = vec![read; WAITING_ACKNOWLEDGEMENTS + 1];
        assert_eq!(propose(many.clone()), many);
    }

    #[test]
    fn an_acknowledgement_gets_its_own_entry_once_that_is_wanted() {
        let read = Command::Acknowledge { session: SessionId(1), tasks: vec![TaskId(1)] };
        let mut in_flight = InFlight { is_wanted: true, ..InFlight::default() };
        let mut propose = || in_flight.next_entry(&mut VecDeque::from([read.clone()]));
        assert_eq!([propose(), propose()], [Some(vec![read.clone()]), None]);
    }

    #[test]
    fn the_end_of_an_entry_makes_room_for_the_next() {
        let mut in_flight = InFlight::default();
        let count = (ENTRIES_IN_FLIGHT + 2) * PER_ENTRY;
        let mut queue = VecDeque::from(vec![Command::Cancel { task: TaskId(1) }; count]);
        let entries = std::iter::from_fn(|| in_flight.next_entry(&mut queue));
        let sizes: Vec<usize> = entries.map(|entry| entry.len()).collect();
        assert_eq!(sizes, [PER_ENTRY; ENTRIES_IN_FLIGHT]);
        in_flight.end(PER_ENTRY);
        assert!(in_flight.next_entry(&mut queue).is_some());
        assert!(in_flight.next_entry(&mut queue).is_none());
    }
}
