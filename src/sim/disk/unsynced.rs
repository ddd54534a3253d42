//! The content of a file on a simulated disk, its unsynced changes, and which of them survive a power cut.

use hustings_core::rng::SeededRng;

/// A disk writes a sector completely or not at all.
const SECTOR: usize = 512;

/// The content of one file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    /// The content after a power cut, if no unsynced change survives.
    pub(crate) durable: Vec<u8>,
    /// The content as it is read now.
    pub live: Vec<u8>,
    /// Changes since the last sync, in order.
    pub pending: Vec<Pending>,
}

/// A change that was not synced.
#[derive(Clone, Debug)]
pub(crate) enum Pending {
    /// Offset and data.
    Write(u64, Vec<u8>),
    /// Truncates the file, or extends it with zeros.
    Length(u64),
}

impl Content {
    /// A file that is completely synced.
    pub(crate) fn of(bytes: Vec<u8>) -> Self {
        Content { durable: bytes.clone(), live: bytes, pending: Vec::new() }
    }

    /// Makes a change that is not synced.
    pub(crate) fn change(&mut self, pending: Pending) {
        pending.apply(&mut self.live);
        self.pending.push(pending);
    }

    /// Makes all changes durable.
    pub(crate) fn sync(&mut self) {
        for pending in self.pending.drain(..) {
            pending.apply(&mut self.durable);
        }
    }
}

impl Pending {
    pub(crate) fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Pending::Length(len) => to.resize(*len as usize, 0),
            Pending::Write(offset, data) => {
                let end = *offset as usize + data.len();
                if to.len() < end {
                    to.resize(end, 0);
                }
                to[*offset as usize..end].copy_from_slice(data);
            }
        }
    }

    /// The part of the change that survives a power cut: nothing, the start, some sectors, or all.
    pub(crate) fn torn(&self, chance: &mut SeededRng) -> Vec<Pending> {
        match (self, chance.below(4)) {
            (_, 0) => Vec::new(),
            (Pending::Write(offset, data), 1) => {
                let keep = chance.below(data.len() + 1);
                vec![Pending::Write(*offset, data[..keep].to_vec())]
            }
            (Pending::Write(offset, data), 2) => {
                let sectors = data.chunks(SECTOR).enumerate();
                let kept = sectors.filter(|_| chance.below(2) == 0);
                let place = |i: usize| offset + (i * SECTOR) as u64;
                kept.map(|(i, sector)| Pending::Write(place(i), sector.to_vec())).collect()
            }
            _ => vec![self.clone()],
        }
    }

    /// A number that identifies the change, independent of the order of changes.
    pub(crate) fn mark(&self) -> u64 {
        match self {
            Pending::Write(offset, data) => offset.rotate_left(20) ^ data.len() as u64,
            Pending::Length(len) => u64::MAX ^ *len,
        }
    }
}
