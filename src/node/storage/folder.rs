//! Implements [`Disk`] with a folder: private, locked, and synced including the file names.

use super::disk::{Disk, DiskFile, Open, Pace, UNFINISHED};
use crate::platform::files;
use crate::platform::forks::ClosedOnFork;
use crate::platform::random::random_u64;
use hustings_core::error::{Error, Result};
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The lock file; it contains the owner's process id.
const LOCK: &str = "lock";
/// The root of an ext4 volume has this folder.
const LOST_AND_FOUND: &str = "lost+found";
/// A killed process may keep its lock for a moment, so locking is tried again: the pause and the number of attempts.
const LOCK_RETRY: Duration = Duration::from_millis(50);
const LOCK_RETRIES: u32 = 40;
/// Maximum number of digits of a process id.
const PID_DIGITS: usize = 20;
const SHARED_REMEDY: &str = "choose a folder on a local disk as data_dir, or set limits.shared_data_dir if only one \
                             process at a time can use it";

/// A folder whose files only their owner can read.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    is_shared: bool,
}

impl Folder {
    /// The folder at `path`, which need not exist.
    pub fn new(path: &Path) -> Self {
        // The process may change its working folder.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Folder { path, is_shared: false }
    }

    /// Allows network file systems and those without locks. The caller ensures that no other process uses the folder.
    pub fn shared(self, is_shared: bool) -> Self {
        Folder { is_shared, ..self }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn refuse(&self, error: &io::Error) -> Error {
        let problem = match error.kind() {
            io::ErrorKind::PermissionDenied => {
                format!("{error}; this user must be able to read and write it")
            }
            io::ErrorKind::ReadOnlyFilesystem => {
                format!("{error}; choose a data_dir that can be written")
            }
            _ => error.to_string(),
        };
        Error::Storage { path: self.path.display().to_string(), problem }
    }

    fn take_lock(&self, file: &mut File) -> Result<()> {
        for retry in 0.. {
            match file.try_lock() {
                Ok(()) => return Ok(()),
                Err(TryLockError::WouldBlock) if retry < LOCK_RETRIES => {
                    std::thread::sleep(LOCK_RETRY);
                }
                Err(TryLockError::WouldBlock) => break,
                // File systems without locks answer with many different errors.
                Err(TryLockError::Error(_)) if self.is_shared => return Ok(()),
                Err(TryLockError::Error(error)) => {
                    let problem = format!("it cannot be locked: {error}; {SHARED_REMEDY}");
                    return Err(self.refuse(&io::Error::other(problem)));
                }
            }
        }
        let mut pid = String::new();
        let _ = file.take(PID_DIGITS as u64).read_to_string(&mut pid);
        let pid = pid.trim().parse().unwrap_or_default();
        Err(Error::DataDirLocked { path: self.path.display().to_string(), pid })
    }
}

impl Disk for Folder {
    fn path(&self, name: &str) -> String {
        self.file(name).display().to_string()
    }

    /// Creates the folder and those above it.
    fn prepare(&self) -> Result<()> {
        let path = &self.path;
        let fail = |problem: String| Error::Storage { path: path.display().to_string(), problem };
        match files::create_private_folder(path) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                if !path.is_dir() {
                    return Err(fail("it is a file; give a folder as data_dir".into()));
                }
            }
            Err(error) => return Err(fail(format!("cannot make it: {error}"))),
        }
        if let Some(system) = files::network_file_system(path).filter(|_| !self.is_shared) {
            return Err(fail(format!(
                "it is on a network file system ({system}), whose locks and syncs cannot be relied on; {SHARED_REMEDY}"
            )));
        }
        Ok(())
    }

    fn lock(&self) -> Result<Box<dyn std::fmt::Debug + Send + Sync>> {
        let refuse = |error: io::Error| self.refuse(&error);
        let mut options = files::private_options();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.open(self.file(LOCK)).map_err(refuse)?;
        self.take_lock(&mut file)?;
        // An existing folder may have been accessible to others. The root of a volume may belong to another user; the
        // files are private in any case.
        match files::make_private(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
                return Err(refuse(error));
            }
            _ => {}
        }
        file.set_len(0).map_err(refuse)?;
        file.seek(SeekFrom::Start(0)).map_err(refuse)?;
        match writeln!(file, "{}", std::process::id()) {
            // The id is only for messages, and the start frees room next.
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(refuse(error)),
            _ => Ok(Box::new((ClosedOnFork::new(&file), file))),
        }
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            names.push(name.to_string_lossy().into_owned());
        }
        names.retain(|name| name != LOCK && name != LOST_AND_FOUND);
        names.sort();
        Ok(names)
    }

    fn open(&self, name: &str, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = files::private_options();
        options.read(true).write(true);
        options.create(how != Open::Existing).truncate(how == Open::Fresh);
        Ok(Arc::new(FolderFile(options.open(self.file(name))?)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.file(from), self.file(to))?;
        files::sync_folder(&self.path)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.file(name))
    }

    fn pace(&self) -> Pace {
        Pace::Blocking
    }

    fn scratch(&self) -> Option<File> {
        // The file is mapped, so a fault of the network would end the process.
        if files::network_file_system(&self.path).is_some() {
            let name = format!("hustings-payloads-{:x}", random_u64());
            return files::scratch(&std::env::temp_dir().join(name));
        }
        files::scratch(&self.file(&format!("payloads-{}{UNFINISHED}", std::process::id())))
    }

    fn capacity(&self) -> Option<u64> {
        let free = files::free_space(&self.path)?;
        let own = fs::read_dir(&self.path).ok()?.filter_map(|entry| entry.ok()?.metadata().ok());
        Some(free + own.map(|file| file.len()).sum::<u64>())
    }

    fn free_space(&self) -> Option<u64> {
        files::free_space(&self.path)
    }

    fn reserve(&self, name: &str, bytes: u64) {
        let file = files::private_options().write(true).create_new(true).open(self.file(name));
        // The node works without its reserve.
        let _ = file.and_then(|file| files::allocate(&file, bytes));
    }
}

#[derive(Debug)]
struct FolderFile(File);

impl DiskFile for FolderFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        files::read_exact_at(&self.0, out, offset)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        files::write_all_at(&self.0, data, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        // fdatasync also writes the file's length, the only metadata that is needed.
        self.0.sync_data()
    }
}
