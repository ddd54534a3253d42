//! Memory that processes on one machine share, for large arguments and results. It is written once, sealed, and mapped
//! by its readers. It is freed when the last process releases it.
//!
//! Other processes find a region through a process that has its file open. Descriptors are few and results are kept for
//! long, so only the newest regions of a process keep theirs, and those that are offered to somebody.

use crate::platform::shared_memory::SharedFile;
use crate::platform::{files, limits, lock};
use bytes::Bytes;
use hustings_core::ids::{BlobId, BlobRef};
use memmap2::{MmapOptions, MmapRaw};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// Above this size in bytes, a blob is shared rather than sent, where that is possible.
pub const LEAST: usize = 64 << 10;
/// Maximum number of regions that keep a descriptor without need, also as a share of all descriptors: one of so many.
const MAX_OPEN: u64 = 1_024;
const SHARE_OF_FILES: u64 = 8;
/// Maximum number of mappings in a process; further blobs are copied. The kernel allows 65,530 by default.
const MAX_MAPPINGS: usize = 24_576;

/// Nodes and clients in one process share one copy.
static REGIONS: Mutex<Regions> =
    Mutex::new(Regions { all: BTreeMap::new(), open: VecDeque::new() });

static MAPPINGS: AtomicUsize = AtomicUsize::new(0);

/// The regions of this process.
struct Regions {
    all: BTreeMap<BlobId, Weak<Region>>,
    /// Regions that may keep their descriptor, oldest first.
    open: VecDeque<Weak<Region>>,
}

/// A blob in shared memory.
#[derive(Debug)]
pub struct Region {
    blob: BlobRef,
    /// Open as long as `kept` or an [`OpenRegion`] has it.
    file: Weak<SharedFile>,
    kept: Mutex<Option<Arc<SharedFile>>>,
    mapping: Mapping,
}

/// A region that is being written.
pub(crate) struct Draft {
    blob: BlobRef,
    file: SharedFile,
}

/// A sealed file in this process's address space. If it is writable, changes are private.
#[derive(Debug)]
pub struct Mapping {
    memory: MmapRaw,
    is_writable: bool,
}

/// A region that other processes can open as long as this exists.
#[derive(Clone, Debug)]
pub struct OpenRegion {
    region: Arc<Region>,
    file: Arc<SharedFile>,
}

impl Mapping {
    fn new(file: &SharedFile, size: usize, is_writable: bool) -> io::Result<Self> {
        if !has_room() || !limits::has_address_space_for(size as u64) {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let mut range = MmapOptions::new();
        range.len(size);
        // Private, because Linux before 6.7 refuses a shared mapping of a sealed file. Its pages are still shared.
        // SAFETY: the file is sealed, so it neither changes nor shrinks.
        let memory = match is_writable {
            true => unsafe { range.map_copy(file.file()) }?.into(),
            false => unsafe { range.map_copy_read_only(file.file()) }?.into(),
        };
        MAPPINGS.fetch_add(1, Ordering::Relaxed);
        Ok(Mapping { memory, is_writable })
    }

    /// Maps the region that another process offers at `place`, and keeps no descriptor.
    pub fn open(place: &str, blob: BlobRef, is_writable: bool) -> Option<Self> {
        Mapping::new(&open_file(place, blob)?, blob.size as usize, is_writable).ok()
    }

    pub fn start(&self) -> *mut u8 {
        self.memory.as_mut_ptr()
    }

    pub fn size(&self) -> usize {
        self.memory.len()
    }

    pub fn is_writable(&self) -> bool {
        self.is_writable
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        MAPPINGS.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Draft {
    /// Fails if the system has no such memory, or this process has [`MAX_MAPPINGS`].
    pub(crate) fn begin(blob: BlobRef) -> io::Result<Self> {
        if !has_room() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(Draft { blob, file: SharedFile::create(&label(blob))? })
    }

    pub(crate) fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        self.file.file().write_all(piece)
    }

    /// The content of a complete draft: as a region, or as a copy if it cannot be sealed or mapped.
    pub(crate) fn into_content(self) -> io::Result<Bytes> {
        let (file, size) = (Arc::new(self.file), self.blob.size as usize);
        if let Ok(region) = file.seal().and_then(|()| Region::map(self.blob, file.clone())) {
            return Ok(region.content());
        }
        let mut copy = Vec::new();
        reserve(&mut copy, size)?;
        copy.resize(size, 0);
        files::read_exact_at(file.file(), &mut copy, 0).map(|()| copy.into())
    }
}

/// Like `Bytes::copy_from_slice`, but does not end the process if memory is short.
pub fn copy(content: &[u8]) -> io::Result<Bytes> {
    let mut copy = Vec::new();
    reserve(&mut copy, content.len())?;
    copy.extend_from_slice(content);
    Ok(copy.into())
}

/// Makes room for a blob of `size` bytes, or fails without ending the process.
pub(super) fn reserve(content: &mut Vec<u8>, size: usize) -> io::Result<()> {
    let is_large = size > LEAST && content.capacity() < size;
    if is_large && !limits::has_address_space_for(size as u64) {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    Ok(content.try_reserve_exact(size - content.len())?)
}

fn open_file(place: &str, blob: BlobRef) -> Option<SharedFile> {
    SharedFile::open(place, &label(blob), blob.size)
}

impl OpenRegion {
    /// The text by which other processes on this machine find the region.
    pub fn place(&self) -> String {
        self.file.place()
    }

    /// A mapping whose changes are private.
    pub fn map_writable(&self) -> io::Result<Mapping> {
        Mapping::new(&self.file, self.blob.size as usize, true)
    }
}

impl Deref for OpenRegion {
    type Target = Arc<Region>;

    fn deref(&self) -> &Arc<Region> {
        &self.region
    }
}

impl Region {
    /// The region with this content, if this process has it.
    pub fn find(id: BlobId) -> Option<Arc<Region>> {
        lock(&REGIONS).all.get(&id).and_then(Weak::upgrade)
    }

    /// Like [`Region::find`], if other processes can still open it.
    pub fn find_open(id: BlobId) -> Option<OpenRegion> {
        let region = Region::find(id)?;
        let file = region.file.upgrade()?;
        Some(OpenRegion { region, file })
    }

    /// Copies the `pieces` of `blob` into memory that other processes can map.
    pub fn make<'a>(
        blob: BlobRef,
        pieces: impl IntoIterator<Item = &'a [u8]>,
    ) -> io::Result<OpenRegion> {
        if let Some(found) = Region::find_open(blob.id) {
            return Ok(found);
        }
        let draft = Draft::begin(blob)?;
        draft.file.fill(&Vec::from_iter(pieces))?;
        draft.file.seal()?;
        Region::map(blob, Arc::new(draft.file))
    }

    /// Opens the region that another process offers at `place`. `None`: it is on another machine, or is not this blob,
    /// or cannot be mapped.
    pub fn open(place: &str, blob: BlobRef) -> Option<Arc<Region>> {
        if let Some(found) = Region::find(blob.id).filter(|found| found.blob == blob) {
            return Some(found);
        }
        Region::map(blob, Arc::new(open_file(place, blob)?)).ok().map(|opened| opened.region)
    }

    fn map(blob: BlobRef, file: Arc<SharedFile>) -> io::Result<OpenRegion> {
        let mapping = Mapping::new(&file, blob.size as usize, false)?;
        let kept = Mutex::new(Some(file.clone()));
        let region = Arc::new(Region { blob, file: Arc::downgrade(&file), kept, mapping });
        let mut regions = lock(&REGIONS);
        regions.all.insert(blob.id, Arc::downgrade(&region));
        regions.open.push_back(Arc::downgrade(&region));
        let excess = regions.open.len().saturating_sub(most_open());
        let oldest: Vec<Weak<Region>> = regions.open.drain(..excess).collect();
        drop(regions);
        for old in oldest.iter().filter_map(Weak::upgrade) {
            *lock(&old.kept) = None;
        }
        Ok(OpenRegion { region, file })
    }

    pub fn blob(&self) -> BlobRef {
        self.blob
    }

    /// The content, without a copy.
    pub fn content(self: &Arc<Self>) -> Bytes {
        Bytes::from_owner(Content(self.clone()))
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        let all = &mut lock(&REGIONS).all;
        // Another region may have the same content by now.
        if all.get(&self.blob.id).is_some_and(|known| known.strong_count() == 0) {
            all.remove(&self.blob.id);
        }
    }
}

struct Content(Arc<Region>);

impl AsRef<[u8]> for Content {
    fn as_ref(&self) -> &[u8] {
        let mapping = &self.0.mapping;
        // SAFETY: the mapping has this size and is never written to.
        unsafe { std::slice::from_raw_parts(mapping.start(), mapping.size()) }
    }
}

fn has_room() -> bool {
    MAPPINGS.load(Ordering::Relaxed) < MAX_MAPPINGS
}

/// Number of regions that may keep their descriptor.
fn most_open() -> usize {
    limits::open_files().map_or(MAX_OPEN, |files| MAX_OPEN.min(files / SHARE_OF_FILES)) as usize
}

fn label(blob: BlobRef) -> String {
    format!("hustings-{}", blob.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::naming::name;

    /// Forgets a region, so that this process opens the blob like another one. Other tests have regions too.
    fn forget(blob: BlobRef) {
        lock(&REGIONS).all.remove(&blob.id);
    }

    #[test]
    fn what_one_process_has_another_opens_by_its_place_and_nothing_else() {
        let content = vec![7; 100_000];
        let blob = name(&content);
        let region = Region::make(blob, [&*content]).unwrap();
        let place = region.place();
        assert_eq!(region.content(), content);
        assert!(Arc::ptr_eq(&region, &Region::open(&place, blob).unwrap()));
        forget(blob);
        let opened = Region::open(&place, blob).unwrap();
        assert!(!Arc::ptr_eq(&region, &opened));
        assert_eq!(opened.content(), content);
        forget(blob);
        let other = name(b"other");
        for wrong in ["", "/etc/passwd", "/proc/self/fd/0", "/proc/1/../fd/0", "/proc/0/fd/0"] {
            assert!(Region::open(wrong, blob).is_none(), "{wrong}");
        }
        assert!(Region::open(&place, other).is_none());
        drop((region, opened));
        assert!(Region::find(blob.id).is_none() && Region::open(&place, blob).is_none());
    }

    #[test]
    fn old_regions_keep_their_content_and_give_back_their_descriptors() -> io::Result<()> {
        let most = most_open();
        let offered = Region::make(name(b"offered"), [&b"offered"[..]])?;
        let make = |i: usize| Region::make(name(&i.to_le_bytes()), [&i.to_le_bytes()[..]]);
        let regions = (0..most + 10).map(|i| make(i).map(|opened| opened.region));
        let regions = regions.collect::<io::Result<Vec<Arc<Region>>>>()?;
        let is_open = |region: &&Arc<Region>| Region::find_open(region.blob().id).is_some();
        assert!(regions.iter().filter(is_open).count() <= most);
        assert!(is_open(&&regions[most + 9]) && !is_open(&&regions[0]));
        assert_eq!(regions[0].content(), 0_usize.to_le_bytes().as_slice());
        assert!(Region::find_open(offered.blob().id).is_some(), "somebody was told");
        Ok(())
    }
}
