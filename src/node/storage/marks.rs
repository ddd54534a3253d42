//! Files that tell the next start what to do with a data directory.

use super::disk::{Disk, UNFINISHED, read_all, replace};
use super::{blobs, clear, failed, file_names, is_ours};
use hustings_core::error::{Error, Result};

/// The node gives up its id and its log. The mark lets a start complete that after a crash.
pub(super) const RESET: &str = "reset";
/// The node has entries that its cluster lacks. The file has the report.
pub(super) const DIVERGED: &str = "diverged";
/// Maximum size of that report in bytes.
const MAX_REPORT: u64 = 64 << 10;

/// Lets the next start begin under a new id with an empty log. Large values stay, since their names say their content.
pub fn reset(disk: &dyn Disk) -> Result<()> {
    write(disk, RESET, "")
}

/// Lets every start refuse with `report`, so that no leader overwrites the log.
pub fn keep_diverged(disk: &dyn Disk, report: &str) -> Result<()> {
    write(disk, DIVERGED, report)
}

fn write(disk: &dyn Disk, name: &str, text: &str) -> Result<()> {
    let _lock = disk.lock()?;
    replace(disk, name, text.as_bytes()).map_err(|error| failed(disk, name, &error))
}

/// Acts on the marks of a locked disk. Returns true if it was reset.
pub(super) fn obey(disk: &dyn Disk) -> Result<bool> {
    let names = file_names(disk)?;
    if names.iter().any(|name| name == DIVERGED) {
        let report = read_all(disk, DIVERGED, MAX_REPORT).ok().flatten().unwrap_or_default();
        let (report, path) = (String::from_utf8_lossy(&report), disk.path(DIVERGED));
        let problem = format!("{report} To start the node with this data anyway, remove {path}");
        return Err(Error::Diverged { problem });
    }
    if !names.iter().any(|name| name == RESET) {
        return Ok(false);
    }
    clear(disk, |name| is_ours(name) && name != RESET && !name.starts_with(blobs::BLOB))?;
    Ok(true)
}

/// Removes the mark of a reset, once the directory has its new identity. Unlike a removal, a rename is durable.
pub(super) fn end_reset(disk: &dyn Disk) -> Result<()> {
    let done = format!("{RESET}{UNFINISHED}");
    let removed = disk.rename(RESET, &done).and_then(|()| disk.remove(&done));
    removed.map_err(|error| failed(disk, RESET, &error))
}
