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
