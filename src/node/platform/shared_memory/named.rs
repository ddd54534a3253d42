//! Shared files on any Unix: they are in a private temporary folder, and are named `PROCESS.UNIQUE.LABEL`.
//!
//! Each process that offers a file has its own hard link to it, and removes that link when it is done. The names of a
//! process that was killed are removed by the next one that cleans up.

use super::SharedFile;
use crate::platform::files;
use rustix::process::{Pid, geteuid, test_kill_process};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

/// The permission bits of a file that is complete.
const SEALED: u32 = 0o400;

/// A name of this process for a file. It is removed with this value.
#[derive(Debug)]
pub(super) struct Name {
    path: PathBuf,
    /// A forked child must leave the name to its parent.
    process: u32,
}

impl Name {
    fn new(label: &str) -> io::Result<Self> {
        static HAS_CLEANED_UP: AtomicBool = AtomicBool::new(false);
        if !HAS_CLEANED_UP.swap(true, Ordering::Relaxed) {
            clean_up(false);
        }
        let (process, unique) = (std::process::id(), uuid::Uuid::now_v7().simple());
        Ok(Name { path: folder()?.join(format!("{process}.{unique}.{label}")), process })
    }

    pub(super) fn place(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        if self.process == std::process::id() {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Creates the folder if it is missing. Fails if another user could write to it.
pub(super) fn folder() -> io::Result<PathBuf> {
    let user = geteuid().as_raw();
    let path = std::env::temp_dir().join(format!("hustings-values-{user}"));
    files::create_private_folder(&path)?;
    let found = fs::symlink_metadata(&path)?;
    let is_private = found.is_dir() && found.uid() == user && files::public_mode(&found).is_none();
    is_private.then_some(path).ok_or_else(|| io::ErrorKind::PermissionDenied.into())
}

pub(super) fn create(label: &str) -> io::Result<SharedFile> {
    let name = Name::new(label)?;
    let file = files::private_options().read(true).write(true).create_new(true).open(&name.path)?;
    Ok(SharedFile { file, name: Some(name) })
}

pub(super) fn seal(file: &File) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(SEALED))
}

pub(super) fn open(place: &str, label: &str) -> Option<SharedFile> {
    if place.contains('/') || place.rsplit_once('.')?.1 != label {
        return None;
    }
    let name = Name::new(label).ok()?;
    fs::hard_link(name.path.with_file_name(place), &name.path).ok()?;
    let file = File::open(&name.path).ok()?;
    let is_sealed = file.metadata().ok()?.mode() & 0o777 == SEALED;
    is_sealed.then_some(SharedFile { file, name: Some(name) })
}

pub(super) fn clean_up(own: bool) {
    let is_over = |name: &str| {
        let process: i32 = name.split_once('.')?.0.parse().ok().filter(|process| *process > 0)?;
        let is_own = process.unsigned_abs() == std::process::id();
        // A process that may not be signalled belongs to another user, so the owner of the name is dead.
        Some(if is_own { own } else { test_kill_process(Pid::from_raw(process)?).is_err() })
    };
    for entry in folder().and_then(fs::read_dir).into_iter().flatten().flatten() {
        if entry.file_name().to_str().and_then(is_over) == Some(true) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_opens_only_when_it_is_sealed_and_while_somebody_offers_it() {
        let place = |shared: &SharedFile| shared.name.as_ref().unwrap().place();
        let first = create("label").unwrap();
        let first_place = place(&first);
        assert!(open(&first_place, "label").is_none());
        seal(&first.file).unwrap();
        assert!(open(&first_place, "other").is_none());
        let by_path = first.name.as_ref().unwrap().path.to_str().unwrap();
        assert!(open(by_path, "label").is_none());
        let second = open(&first_place, "label").unwrap();
        drop(first);
        assert!(open(&first_place, "label").is_none());
        assert!(open(&place(&second), "label").is_some());
    }

    #[test]
    fn only_the_names_of_dead_processes_are_cleaned_up() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        let left = folder().unwrap().join(format!("{}.0.label", child.id()));
        fs::write(&left, "").unwrap();
        let own = create("label").unwrap();
        clean_up(false);
        assert!(!left.exists() && own.name.unwrap().path.exists());
    }
}
