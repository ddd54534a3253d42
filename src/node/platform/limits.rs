//! The resource limits of this process. `None` means that there is no limit.

#[cfg(unix)]
use rustix::process::{Resource, getrlimit, setrlimit};

/// Maximum number of open files.
pub(crate) fn open_files() -> Option<u64> {
    cfg_select! {
        unix => getrlimit(Resource::Nofile).current,
        _ => None,
    }
}

/// Number of open files; 0 if the system does not tell it.
pub(crate) fn files_in_use() -> u64 {
    let folder = if super::system::is_linux() { "/proc/self/fd" } else { "/dev/fd" };
    // Since Linux 6.2 this is the size of the folder, which costs less than a listing.
    let told = std::fs::metadata(folder).map_or(0, |it| it.len());
    match super::system::is_linux() && told > 0 {
        true => told,
        false => std::fs::read_dir(folder).map_or(0, |entries| entries.count() as u64),
    }
}

/// Maximum number of bytes that can be allocated.
pub(super) fn memory() -> Option<u64> {
    cfg_select! {
        unix => {
            // Libraries, stacks and allocators reserve much address space that they never use.
            let addressable = getrlimit(Resource::As).current.map(|bytes| bytes / 2);
            getrlimit(Resource::Data).current.into_iter().chain(addressable).min()
        }
        _ => None,
    }
}

/// False if `bytes` more would take the address space that the process needs. Its other allocations cannot fail.
pub(crate) fn has_address_space_for(bytes: u64) -> bool {
    const SPARE_BYTES: u64 = 64 << 20;
    let is_limited = memory().is_some();
    !is_limited || memmap2::MmapMut::map_anon(bytes.saturating_add(SPARE_BYTES) as usize).is_ok()
}

/// Raises the limit of open files on macOS, whose default of 256 is too low for five nodes in one process.
pub(crate) fn allow_open_files() {
    #[cfg(unix)]
    if !super::system::is_linux() {
        /// `OPEN_MAX`: macOS may refuse more.
        const WANTED: u64 = 10_240;
        let mut limit = getrlimit(Resource::Nofile);
        let wanted = limit.maximum.map_or(WANTED, |maximum| maximum.min(WANTED));
        limit.current = limit.current.map(|current| current.max(wanted));
        // If this fails, the limit stays as it was.
        let _ = setrlimit(Resource::Nofile, limit);
    }
}
