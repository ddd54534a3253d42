//! Memory that processes on one machine share, for large arguments and results. It is written once, sealed, and mapped
//! by its readers. The kernel frees it when the last process releases it or dies.
//!
//! Other processes find a region through a file descriptor of a process that has it. Descriptors are few and results
//! are kept for long, so only the newest regions of a process keep theirs, and those that are offered to somebody.

use crate::platform::lock;
use bytes::Bytes;
use hustings_core::ids::{BlobId, BlobRef};
use std::collections::{BTreeMap, VecDeque};
use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Deref;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// Above this size in bytes, a blob is shared rather than sent, where that is possible.
pub const LEAST: usize = 64 << 10;
/// Maximum number of regions that keep a descriptor without need, also as a share of all descriptors: one of so many.
const MAX_OPEN: libc::rlim_t = 1_024;
const SHARE_OF_FILES: libc::rlim_t = 8;
/// Maximum number of mappings in a process; further blobs are copied. The kernel allows 65,530 by default.
const MAX_MAPPINGS: usize = 24_576;
/// With these seals, no process can change the memory.
const SEALS: libc::c_int =
    libc::F_SEAL_SEAL | libc::F_SEAL_SHRINK | libc::F_SEAL_GROW | libc::F_SEAL_WRITE;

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
    file: Weak<File>,
    kept: Mutex<Option<Arc<File>>>,
    mapping: Mapping,
}

/// A region that is being written.
pub(crate) struct Draft {
    blob: BlobRef,
    file: File,
}

/// A sealed file in this process's address space. If it is writable, changes are private.
#[derive(Debug)]
pub struct Mapping {
    start: *mut u8,
    size: usize,
    is_writable: bool,
}

/// A region that other processes can open as long as this exists.
#[derive(Clone, Debug)]
pub struct OpenRegion {
    region: Arc<Region>,
    file: Arc<File>,
}

// SAFETY: the value only owns an address range. The memory of a read-only one never changes.
unsafe impl Send for Mapping {}
// SAFETY: as for `Send`.
unsafe impl Sync for Mapping {}

impl Mapping {
    fn new(file: &File, size: usize, is_writable: bool) -> io::Result<Self> {
        if !has_room() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let protection = libc::PROT_READ | if is_writable { libc::PROT_WRITE } else { 0 };
        // Private, because Linux before 6.7 refuses a shared mapping of a sealed file. Its pages are still shared.
        let (null, kind) = (std::ptr::null_mut(), libc::MAP_PRIVATE);
        // SAFETY: a new mapping of a file that cannot shrink.
        let start = unsafe { libc::mmap(null, size, protection, kind, file.as_raw_fd(), 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        MAPPINGS.fetch_add(1, Ordering::Relaxed);
        Ok(Mapping { start: start.cast(), size, is_writable })
    }

    /// Maps the region that another process offers at `place`, and keeps no descriptor.
    pub fn open(place: &str, blob: BlobRef, is_writable: bool) -> Option<Self> {
        Mapping::new(&open_file(place, blob)?, blob.size as usize, is_writable).ok()
    }

    pub fn start(&self) -> *mut u8 {
        self.start
    }

    pub fn size(&self) -> usize {
        self.size
    }

    pub fn is_writable(&self) -> bool {
        self.is_writable
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: it was mapped with this size, and there are no references left.
        unsafe { libc::munmap(self.start.cast(), self.size) };
        MAPPINGS.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Draft {
    /// Fails if the system has no such memory, or this process has [`MAX_MAPPINGS`].
    pub(crate) fn begin(blob: BlobRef) -> io::Result<Self> {
        if !has_room() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let name = CString::new(name_of(blob.id))?;
        let flags = libc::MFD_CLOEXEC | libc::MFD_ALLOW_SEALING;
        // SAFETY: plain system calls; only `file` owns the new descriptor.
        let file = unsafe {
            match libc::memfd_create(name.as_ptr(), flags) {
                -1 => return Err(io::Error::last_os_error()),
                descriptor => File::from_raw_fd(descriptor),
            }
        };
        Ok(Draft { blob, file })
    }

    pub(crate) fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        self.file.write_all(piece)
    }

    /// The content of a complete draft: as a region, or as a copy if it cannot be sealed or mapped.
    pub(crate) fn into_content(self) -> io::Result<Bytes> {
        let (file, size) = (Arc::new(self.file), self.blob.size as usize);
        if let Ok(region) = seal(&file).and_then(|()| Region::map(self.blob, file.clone())) {
            return Ok(region.content());
        }
        let mut copy = vec![0; size];
        file.read_exact_at(&mut copy, 0).map(|()| copy.into())
    }
}

fn seal(file: &File) -> io::Result<()> {
    // SAFETY: a plain system call on an owned descriptor.
    match unsafe { libc::fcntl(file.as_raw_fd(), libc::F_ADD_SEALS, SEALS) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Opens the file of a region at `place`. `None`: it is on another machine, may not be read, or is not this blob.
fn open_file(place: &str, blob: BlobRef) -> Option<File> {
    let numbers = place.strip_prefix("/proc/")?.split_once("/fd/")?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if !is_number(numbers.0) || !is_number(numbers.1) {
        return None;
    }
    // Checked first, because opening a device or a pipe can have effects.
    let file = leads_to(place, blob.id).then(|| File::open(place).ok())??;
    // The other process may have given the number to another region meanwhile.
    if !leads_to(&format!("/proc/self/fd/{}", file.as_raw_fd()), blob.id) {
        return None;
    }
    let found = file.metadata().ok()?;
    // SAFETY: plain system calls.
    let (seals, me) =
        unsafe { (libc::fcntl(file.as_raw_fd(), libc::F_GET_SEALS), libc::geteuid()) };
    // A process of the same user could change this process anyway, so the name is trusted without checking the content.
    (seals != -1 && seals & SEALS == SEALS && found.uid() == me && found.len() == blob.size)
        .then_some(file)
}

impl OpenRegion {
    /// The path under which other processes on this machine find the region.
    pub fn place(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd())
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
        let mut draft = Draft::begin(blob)?;
        pieces.into_iter().try_for_each(|piece| draft.write(piece))?;
        seal(&draft.file)?;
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

    fn map(blob: BlobRef, file: Arc<File>) -> io::Result<OpenRegion> {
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
        let Mapping { start, size, .. } = self.0.mapping;
        // SAFETY: the mapping has this size and is never written to.
        unsafe { std::slice::from_raw_parts(start, size) }
    }
}

fn has_room() -> bool {
    MAPPINGS.load(Ordering::Relaxed) < MAX_MAPPINGS
}

/// Number of regions that may keep their descriptor.
fn most_open() -> usize {
    let mut files = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: a plain system call that writes to a live value.
    unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut files) };
    (files.rlim_cur / SHARE_OF_FILES).min(MAX_OPEN) as usize
}

/// True if the descriptor at `place` is that of this blob's region now.
fn leads_to(place: &str, id: BlobId) -> bool {
    let wanted = format!("/memfd:{} (deleted)", name_of(id));
    std::fs::read_link(place).is_ok_and(|target| target.as_os_str() == wanted.as_str())
}

fn name_of(id: BlobId) -> String {
    format!("hustings-{id}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::naming::name;

    /// For tests that make so many regions that all others lose their descriptors.
    static MANY: Mutex<()> = Mutex::new(());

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
    fn a_descriptor_that_is_reused_meanwhile_gives_no_other_content() -> io::Result<()> {
        let _alone = lock(&MANY);
        let wanted = Region::make(name(b"wanted"), [&b"wanted"[..]])?;
        let other = Region::make(name(b"others"), [&b"others"[..]])?;
        let reused = OpenRegion { file: Arc::new(wanted.file.try_clone()?), ..wanted.clone() };
        forget(wanted.blob());
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                let open = || Region::open(&reused.place(), wanted.blob());
                for opened in std::iter::repeat_with(open).flatten().take(5_000) {
                    assert_eq!(opened.content(), b"wanted".as_slice());
                }
            });
            for next in [&other, &wanted].into_iter().cycle().take_while(|_| !reader.is_finished())
            {
                // SAFETY: a plain system call on owned descriptors.
                unsafe {
                    libc::dup3(next.file.as_raw_fd(), reused.file.as_raw_fd(), libc::O_CLOEXEC)
                };
            }
        });
        Ok(())
    }

    #[test]
    fn old_regions_keep_their_content_and_give_back_their_descriptors() -> io::Result<()> {
        let _alone = lock(&MANY);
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
