//! Keeps payloads in a scratch file of the data directory instead of in memory.
//!
//! The log and the snapshots are what is durable; this file has no name and ends with the process. It is mapped, so a
//! payload in it is read like any other `Bytes`, and the kernel's page cache is the only memory that it takes.
//!
//! The file consists of segments. Each is divided into slots of one size, and is given back when all are free.
//! After a backlog, the free parts of the other segments are given back too.

use crate::platform::{files, lock};
use bytes::Bytes;
use memmap2::{MmapOptions, MmapRaw};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Bytes of payloads that the state, and the log, keep in memory before further ones go to the file.
pub(crate) const STATE_IN_MEMORY: u64 = 32 << 20;
pub(crate) const LOG_IN_MEMORY: u64 = 64 << 20;
/// A smaller payload takes little more memory than its reference would.
const MIN_BYTES: usize = 256;
const SEGMENT: usize = 16 << 20;
/// Slot sizes between two powers of two.
const SIZES_PER_DOUBLING: usize = 8;
/// Adjacent free slots are given back if they have this many bytes. This bounds the system calls for a segment.
const MIN_DISCARDED_BYTES: usize = 256 << 10;
/// The pause after each segment, in which others get the lock.
const DISCARD_PAUSE: Duration = Duration::from_millis(1);

/// The file, if this node has one. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Spill(Option<Arc<SpillFile>>);

#[derive(Debug)]
struct SpillFile {
    file: File,
    segments: Mutex<Segments>,
}

#[derive(Debug, Default)]
struct Segments {
    all: Vec<Segment>,
    /// Segments with free slots, by the size of their slots.
    open: BTreeMap<usize, BTreeSet<usize>>,
    empty: Vec<usize>,
}

#[derive(Debug)]
struct Segment {
    mapping: Arc<MmapRaw>,
    slot_bytes: usize,
    /// Offsets of the slots that were freed, and the end of those that were ever used.
    freed: Vec<u32>,
    used_bytes: usize,
}

/// A payload in the file.
struct Slot {
    spill: Arc<SpillFile>,
    start: usize,
    segment: u32,
    length: u32,
}

impl Spill {
    pub fn new(file: Option<File>) -> Self {
        Spill(file.map(|file| Arc::new(SpillFile { file, segments: Mutex::default() })))
    }

    /// A copy of `content` in the file. `None`: it belongs in memory, or cannot be written.
    pub fn write(&self, content: &[u8]) -> Option<Bytes> {
        let spill = self.0.as_ref().filter(|_| (MIN_BYTES..=SEGMENT).contains(&content.len()))?;
        let (segment, offset, start) = spill.take_slot(slot_bytes(content.len())).ok()?;
        let (length, position) = (content.len() as u32, (segment * SEGMENT + offset) as u64);
        let slot = Slot { spill: spill.clone(), start, segment: segment as u32, length };
        files::write_all_at(&spill.file, content, position).ok().map(|()| Bytes::from_owner(slot))
    }

    /// A copy of a payload for a state that has `state_bytes` of them already.
    pub fn keep(&self, content: &[u8], state_bytes: u64) -> Bytes {
        let written = (state_bytes > STATE_IN_MEMORY).then(|| self.write(content)).flatten();
        written.unwrap_or_else(|| Bytes::copy_from_slice(content))
    }

    /// Removes the pages that were read from this process's resident memory. They are mapped again on the next read.
    pub fn trim(&self) {
        let Some(spill) = &self.0 else { return };
        let all: Vec<_> = lock(&spill.segments).all.iter().map(|one| one.mapping.clone()).collect();
        for mapping in all {
            // SAFETY: it is a shared mapping of the file.
            unsafe { files::release_pages(&mapping) };
        }
    }

    /// Returns the space of free slots to the file system, in the background.
    pub(crate) fn discard_free_slots(&self) {
        if let Some(spill) = self.0.clone() {
            tokio::task::spawn_blocking(move || spill.discard_free_slots());
        }
    }

    /// Wraps a writer that gets all payloads, so that they do not all become resident.
    pub(crate) fn trimming<W: Write>(&self, out: W) -> Trimming<W> {
        Trimming { out, spill: self.clone(), untrimmed: 0 }
    }
}

/// See [`Spill::trimming`].
pub(crate) struct Trimming<W> {
    pub out: W,
    spill: Spill,
    untrimmed: usize,
}

impl<W: Write> Write for Trimming<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.untrimmed += bytes.len();
        if self.untrimmed > SEGMENT / 2 {
            self.untrimmed = 0;
            self.spill.trim();
        }
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn slot_bytes(length: usize) -> usize {
    length.next_multiple_of(length.next_power_of_two() / (2 * SIZES_PER_DOUBLING))
}

impl SpillFile {
    /// Returns the segment, the offset in it and the address of a free slot.
    fn take_slot(&self, slot_bytes: usize) -> io::Result<(usize, usize, usize)> {
        let mut segments = lock(&self.segments);
        let open = segments.open.get(&slot_bytes).and_then(|open| open.first().copied());
        let number = match open.or_else(|| segments.empty.pop()) {
            Some(number) => number,
            None => self.grow(&mut segments)?,
        };
        let Segments { all, open, .. } = &mut *segments;
        let (segment, open) = (&mut all[number], open.entry(slot_bytes).or_default());
        segment.slot_bytes = slot_bytes;
        let offset = segment.freed.pop().map_or(segment.used_bytes, |offset| offset as usize);
        segment.used_bytes = segment.used_bytes.max(offset + slot_bytes);
        match segment.freed.is_empty() && segment.used_bytes + slot_bytes > SEGMENT {
            true => open.remove(&number),
            false => open.insert(number),
        };
        Ok((number, offset, segment.mapping.as_ptr() as usize + offset))
    }

    fn grow(&self, segments: &mut Segments) -> io::Result<usize> {
        let (number, mut range) = (segments.all.len(), MmapOptions::new());
        // The file may end before the mapping does; only ranges that were written are read.
        range.offset((number * SEGMENT) as u64).len(SEGMENT);
        let mapping = Arc::new(range.map_raw_read_only(&self.file)?);
        segments.all.push(Segment { mapping, slot_bytes: 0, freed: Vec::new(), used_bytes: 0 });
        Ok(number)
    }

    fn discard_free_slots(&self) {
        for number in 0.. {
            // Held during the calls, so that no slot is taken and written meanwhile.
            let mut segments = lock(&self.segments);
            let Some(Segment { freed, slot_bytes, .. }) = segments.all.get_mut(number) else {
                return;
            };
            freed.sort_unstable();
            for run in freed.chunk_by(|slot, next| (next - slot) as usize == *slot_bytes) {
                let (start, bytes) = (number * SEGMENT + run[0] as usize, run.len() * *slot_bytes);
                if bytes >= MIN_DISCARDED_BYTES {
                    files::discard(&self.file, start as u64, bytes as u64);
                }
            }
            drop(segments);
            std::thread::sleep(DISCARD_PAUSE);
        }
    }

    fn free_slot(&self, number: usize, start: usize) {
        let mut segments = lock(&self.segments);
        let Segments { all, open, empty } = &mut *segments;
        let segment = &mut all[number];
        segment.freed.push((start - segment.mapping.as_ptr() as usize) as u32);
        let open = open.entry(segment.slot_bytes).or_default();
        open.insert(number);
        // The last open segment of a size stays, so that a single payload that comes and goes costs no system call.
        if segment.freed.len() * segment.slot_bytes == segment.used_bytes && open.len() > 1 {
            open.remove(&number);
            (segment.freed, segment.used_bytes) = (Vec::new(), 0);
            empty.push(number);
            files::discard(&self.file, (number * SEGMENT) as u64, SEGMENT as u64);
        }
    }
}

impl AsRef<[u8]> for Slot {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the range is mapped while `spill` lives, and is not written again before this slot is dropped.
        unsafe { std::slice::from_raw_parts(self.start as *const u8, self.length as usize) }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.spill.free_slot(self.segment as usize, self.start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::Disk;
    use crate::storage::folder::Folder;
    use hustings_core::rng::SeededRng;

    #[test]
    fn payloads_keep_their_content_while_slots_and_segments_are_reused() {
        let spill = Spill::new(Folder::new(&std::env::temp_dir()).scratch());
        assert_eq!(spill.write(&[1; MIN_BYTES - 1]), None);
        let (mut chance, mut kept) = (SeededRng::seeded(5), Vec::<(u8, usize, Bytes)>::new());
        for round in 0..3_000 {
            let length = [MIN_BYTES, 10_000, 1 << 20][round / 1_000] + chance.below(3);
            let byte = chance.draw() as u8;
            kept.push((byte, length, spill.write(&vec![byte; length]).unwrap()));
            if kept.len() > 40 {
                let (byte, length, content) = kept.swap_remove(chance.below(kept.len()));
                spill.trim();
                assert!(content == vec![byte; length], "round {round}");
            }
        }
        let segments = lock(&spill.0.as_ref().unwrap().segments).all.len();
        assert!(segments <= 8, "{segments} segments for 41 payloads at a time");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_few_payloads_do_not_keep_the_space_of_their_segment() {
        use std::os::unix::fs::MetadataExt;
        let spill = Spill::new(Folder::new(&std::env::temp_dir()).scratch());
        let write = |byte: u8| (byte, spill.write(&vec![byte; 50_000]).unwrap());
        let mut kept: Vec<_> = (1..=200).map(write).collect();
        kept.retain(|(byte, _)| byte % 50 == 1);
        let file = spill.0.as_ref().unwrap();
        file.discard_free_slots();
        let bytes = file.file.metadata().unwrap().blocks() * 512;
        // The suite `portable` runs the implementation of macOS, which only reuses the space.
        if crate::platform::System::current() == crate::platform::System::Linux {
            assert!(bytes < 1 << 20, "{bytes} bytes for four payloads");
        }
        kept.extend((201..=255).map(write));
        assert!(kept.iter().all(|(byte, content)| *content == vec![*byte; 50_000]));
    }
}
