//! Private files, reads and writes at an offset, and facts about file systems.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod os;

use super::System;
pub(crate) use os::{
    create_private_folder, file_number, make_private, network_file_system, private_options,
    public_mode, read_exact_at, release_pages, share_like, sync_folder, write_all_at,
};
use std::fs::{self, File};
use std::path::Path;

/// Creates a file at `path` and removes its name. It may be mapped beyond its end, which Windows does not allow.
pub(crate) fn scratch(path: &Path) -> Option<File> {
    if System::current() == System::Windows {
        return None;
    }
    let file = private_options().read(true).write(true).create_new(true).open(path).ok()?;
    fs::remove_file(path).ok().map(|()| file)
}

/// Frees the disk space of a range whose content is not needed. Only Linux does; elsewhere the space is reused later.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn discard(file: &File, offset: u64, length: u64) {
    #[cfg(target_os = "linux")]
    if super::system::is_linux() {
        use rustix::fs::{FallocateFlags as Flags, fallocate};
        let _ = fallocate(file, Flags::PUNCH_HOLE | Flags::KEEP_SIZE, offset, length);
    }
}

/// Bytes that this user may still write to the file system that contains `path`.
pub(crate) fn free_space(path: &Path) -> Option<u64> {
    fs4::available_space(path).ok()
}

/// Takes `bytes` of disk space for `file`.
pub(crate) fn allocate(file: &File, bytes: u64) -> std::io::Result<()> {
    fs4::FileExt::allocate(file, bytes)
}
