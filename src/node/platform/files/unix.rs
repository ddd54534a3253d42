//! Files on Unix, where permission bits make them private.

use memmap2::{MmapRaw, UncheckedAdvice};
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Permission bits of other users.
const OTHERS: u32 = 0o077;
const FILE_MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;

/// Options that create a file which only its owner can read.
pub(crate) fn private_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(FILE_MODE);
    options
}

/// Creates a folder that only its owner can enter, and those above it. An existing folder keeps its permissions.
pub(crate) fn create_private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(path)
}

/// Closes an existing folder to other users.
pub(crate) fn make_private(folder: &Path) -> io::Result<()> {
    fs::set_permissions(folder, Permissions::from_mode(FOLDER_MODE))
}

/// Closes a folder to other users, except for the group of `parent` if that was set up for one: it passes its group
/// on, or its group may write while others may not.
pub(crate) fn share_like(folder: &Path, parent: &Path) -> io::Result<()> {
    const SET_GROUP: u32 = 0o2000;
    const GROUP: u32 = 0o070;
    let parent = parent.metadata()?;
    let is_shared = parent.mode() & SET_GROUP != 0 || parent.mode() & 0o022 == 0o020;
    let has_group = || {
        folder.metadata().is_ok_and(|own| own.gid() == parent.gid())
            || std::os::unix::fs::chown(folder, None, Some(parent.gid())).is_ok()
    };
    let group = if is_shared && has_group() { SET_GROUP | (parent.mode() & GROUP) } else { 0 };
    fs::set_permissions(folder, Permissions::from_mode(FOLDER_MODE | group))
}

/// The permission bits of a file, if they give other users any access.
pub(crate) fn public_mode(file: &Metadata) -> Option<u32> {
    (file.mode() & OTHERS != 0).then(|| file.mode() & 0o7777)
}

/// A number that changes when another file takes the name.
pub(crate) fn file_number(file: &Metadata) -> u64 {
    file.ino()
}

/// Makes the names in a folder durable.
pub(crate) fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

pub(crate) fn read_exact_at(file: &File, out: &mut [u8], offset: u64) -> io::Result<()> {
    file.read_exact_at(out, offset)
}

pub(crate) fn write_all_at(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(data, offset)
}

/// Removes the pages of a mapping from this process's resident memory.
///
/// # Safety
///
/// The mapping must be shared, so that its content does not change.
pub(crate) unsafe fn release_pages(mapping: &MmapRaw) {
    // SAFETY: guaranteed by the caller. If it fails, the pages stay.
    let _ = unsafe { mapping.unchecked_advise(UncheckedAdvice::DontNeed) };
}

/// The kind of network file system that contains `path`, if it is one.
pub(crate) fn network_file_system(path: &Path) -> Option<&'static str> {
    let found = rustix::fs::statfs(path).ok()?;
    cfg_select! {
        target_os = "linux" => network_kind(i128::from(found.f_type)),
        _ => {
            let name = found.f_fstypename.map(|letter| letter as u8);
            let kinds = ["nfs", "smb", "afp", "webdav"];
            kinds.into_iter().find(|kind| name.starts_with(kind.as_bytes()))
        }
    }
}

/// Uses the magic numbers of linux/magic.h.
#[cfg(target_os = "linux")]
fn network_kind(magic: i128) -> Option<&'static str> {
    match magic {
        0x6969 => Some("nfs"),
        0xFF53_4D42 | 0xFE53_4D42 | 0x517B => Some("smb"),
        _ => None,
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_file_systems_are_known_by_their_numbers() {
        for (magic, kind) in [(0x6969, Some("nfs")), (0x517B, Some("smb")), (0xEF53, None)] {
            assert_eq!(network_kind(magic), kind);
        }
    }
}
