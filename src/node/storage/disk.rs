//! The interface to a disk. A folder implements it, and a simulated disk that loses, damages and refuses writes.

use hustings_core::error::Result;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Suffix of unfinished files. They are removed when the data directory is opened.
pub const UNFINISHED: &str = ".new";

/// A flat set of named files. Written data survives a crash only after [`DiskFile::sync`], and a name only after
/// [`Disk::rename`].
pub trait Disk: Debug + Send + Sync + 'static {
    /// The path of the file `name`, or of the whole disk if `name` is empty, for messages.
    fn path(&self, name: &str) -> String;
    /// Prepares the disk for use. The error says why it cannot store data.
    fn prepare(&self) -> Result<()>;
    /// Locks the disk for one owner until the returned value is dropped.
    fn lock(&self) -> Result<Box<dyn Debug + Send + Sync>>;
    /// All file names, sorted.
    fn names(&self) -> io::Result<Vec<String>>;
    /// Opens a file for reading and writing.
    fn open(&self, name: &str, how: Open) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a synced file and replaces an existing one. Atomic, and durable when it returns.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. It may reappear after a crash.
    fn remove(&self, name: &str) -> io::Result<()>;
    fn pace(&self) -> Pace;
    /// An empty file without a name, if this disk has real files.
    fn scratch(&self) -> Option<std::fs::File> {
        None
    }
    /// The size in bytes that the files may reach together, if it is known.
    fn capacity(&self) -> Option<u64> {
        None
    }

    /// While a simulated disk hangs: the time on tokio's clock after which a caller asks again.
    fn stall(&self) -> Option<Duration> {
        None
    }

    /// The bytes that can still be written, if that is known.
    fn free_space(&self) -> Option<u64> {
        None
    }

    /// Creates a file that takes `bytes` of the disk, if that is possible without writing them.
    fn reserve(&self, _name: &str, _bytes: u64) {}
}

pub trait DiskFile: Debug + Send + Sync + 'static {
    /// In bytes.
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `out` from `offset` on. An error if the file is too short.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Writes all of `data` at `offset`.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Returns once all written data is durable.
    fn sync(&self) -> io::Result<()>;
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// The file must exist.
    Existing,
    /// Creates the file or empties it.
    Fresh,
    /// Keeps the content, or creates an empty file.
    Either,
}

/// How long the operations of a disk take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// The operations block, so they need their own thread.
    Blocking,
    /// The operations return at once. Before a durable write, the caller sleeps for this time on tokio's clock. No
    /// thread is started.
    Virtual(Duration),
}

/// The content of `name`; `None` if there is no such file. A file longer than `limit` is an error.
pub fn read_all(disk: &dyn Disk, name: &str, limit: u64) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(name, Open::Existing) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let len = file.len()?;
    if len > limit {
        let problem = format!("{len} bytes; at most {limit} were expected");
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    }
    let mut content = vec![0; len as usize];
    file.read(0, &mut content)?;
    Ok(Some(content))
}

/// Replaces the content of `name` durably. After a crash, the file has the old or the new content.
pub fn replace(disk: &dyn Disk, name: &str, data: &[u8]) -> io::Result<()> {
    let unfinished = format!("{name}{UNFINISHED}");
    let file = disk.open(&unfinished, Open::Fresh)?;
    file.write(0, data)?;
    file.sync()?;
    disk.rename(&unfinished, name)
}
