//! Memory that processes on one machine share, for large arguments and results. It is written once, sealed, and mapped
//! by its readers. The kernel frees it when the last process releases it or dies.
//!
//! Other processes find a region through a file descriptor of a process that has it. Descriptors are few and results
//! are kept for long, so only the newest regions of a process keep theirs, and those that are offered to somebody.

use crate::core::ids::{BlobId, BlobRef};
use crate::node::client::lock;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Deref;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, Weak};

/// Above this size in bytes, a blob is shared rather than sent, where that is possible.
pub const LEAST: usize = 64 << 10;
/// Maximum number of regions that keep a descriptor without need, also as a share of all descriptors: one of so many.
const MAX_OPEN: libc::rlim_t = 1_024;
const SHARE_OF_FILES: libc::rlim_t = 8;
/// Maximum number of regions in a process; further blobs are copied. The kernel allows 65,530 mappings by default.
const MAX_REGIONS: usize = 16_384;
/// With these seals, no process can change the memory.
const SEALS: libc::c_int =
    libc::F_SEAL_SEAL | libc::F_SEAL_SHRINK | libc::F_SEAL_GROW | libc::F_SEAL_WRITE;

/// Nodes and clients in one process share one copy.
static REGIONS: Mutex<Regions> =
    Mutex::new(Regions { all: BTreeMap::new(), open: VecDeque::new() });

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
    start: *mut libc::c_void,
}

/// A region that other processes can open as long as this exists.
#[derive(Clone, Debug)]
pub struct OpenRegion {
    region: Arc<Region>,
    file: Arc<File>,
}

// SAFETY: the memory is sealed, so no thread writes to it while it is mapped.
unsafe impl Send for Region {}
// SAFETY: as for `Send`.
unsafe impl Sync for Region {}

impl OpenRegion {
    /// The path under which other processes on this machine find the region.
    pub fn place(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd())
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

    /// Like [`Region::make`]; `None` if the system has no such memory, or this process has [`MAX_REGIONS`].
    pub fn share(blob: BlobRef, content: &[u8]) -> Option<OpenRegion> {
        has_room().then(|| Region::make(blob, content).ok()).flatten()
    }

    /// Copies `content` into memory that other processes can map. `blob` is its hash and size.
    pub fn make(blob: BlobRef, content: &[u8]) -> io::Result<OpenRegion> {
        if let Some(found) = Region::find_open(blob.id) {
            return Ok(found);
        }
        let name = CString::new(name_of(blob.id))?;
        let flags = libc::MFD_CLOEXEC | libc::MFD_ALLOW_SEALING;
        // SAFETY: plain system calls; only `file` owns the new descriptor.
        let mut file = unsafe {
            match libc::memfd_create(name.as_ptr(), flags) {
                -1 => return Err(io::Error::last_os_error()),
                descriptor => File::from_raw_fd(descriptor),
            }
        };
        file.write_all(content)?;
        // SAFETY: a plain system call on an owned descriptor.
        if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_ADD_SEALS, SEALS) } == -1 {
            return Err(io::Error::last_os_error());
        }
        Region::map(blob, file)
    }

    /// Opens the region that another process offers at `place`. `None`: it is on another machine, or is not this blob,
    /// or this process has [`MAX_REGIONS`].
    pub fn open(place: &str, blob: BlobRef) -> Option<Arc<Region>> {
        if let Some(found) = Region::find(blob.id) {
            return Some(found);
        }
        let numbers = place.strip_prefix("/proc/")?.split_once("/fd/")?;
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        if !is_number(numbers.0) || !is_number(numbers.1) || !has_room() {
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
        // A process of the same user could change this process anyway, so the name is trusted without checking the
        // hash.
        let is_it = seals & SEALS == SEALS && found.uid() == me && found.len() == blob.size;
        is_it.then(|| Region::map(blob, file).ok()).flatten().map(|opened| opened.region)
    }

    fn map(blob: BlobRef, file: File) -> io::Result<OpenRegion> {
        let (protection, kind) = (libc::PROT_READ, libc::MAP_SHARED);
        let (size, descriptor) = (blob.size as usize, file.as_raw_fd());
        // SAFETY: a new mapping of a file that cannot shrink; it lives as long as the region.
        let start =
            unsafe { libc::mmap(std::ptr::null_mut(), size, protection, kind, descriptor, 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let file = Arc::new(file);
        let kept = Mutex::new(Some(file.clone()));
        let region = Arc::new(Region { blob, file: Arc::downgrade(&file), kept, start });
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
        // SAFETY: it was mapped with this size, and there are no references left.
        unsafe { libc::munmap(self.start, self.blob.size as usize) };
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
        let Region { start, blob, .. } = &*self.0;
        // SAFETY: the mapping has this size and is never written to.
        unsafe { std::slice::from_raw_parts(start.cast(), blob.size as usize) }
    }
}

fn has_room() -> bool {
    lock(&REGIONS).all.len() < MAX_REGIONS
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
    use crate::node::blobs::name;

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
        let region = Region::make(blob, &content).unwrap();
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
        let wanted = Region::make(name(b"wanted"), b"wanted")?;
        let other = Region::make(name(b"others"), b"others")?;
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
        let offered = Region::make(name(b"offered"), b"offered")?;
        let make = |i: usize| Region::make(name(&i.to_le_bytes()), &i.to_le_bytes());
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
