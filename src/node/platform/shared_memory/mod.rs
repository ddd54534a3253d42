//! Files that the processes of one user on one machine share, in order to map them. Windows has none.

#[cfg(target_os = "linux")]
mod huge_pages;
#[cfg(unix)]
mod named;
#[cfg(target_os = "linux")]
mod unnamed;

use super::System;
use super::system::lacks;
use std::fs::File;
use std::io::{self, Write};

/// A file that is written once and then sealed. Other processes can open it as long as this value exists.
#[derive(Debug)]
pub(crate) struct SharedFile {
    file: File,
    /// `None`: the file has no name, and the kernel frees it with its last user.
    #[cfg(unix)]
    name: Option<named::Name>,
}

#[cfg_attr(not(unix), expect(unused_variables))]
impl SharedFile {
    /// Creates an empty file. `label` identifies its future content, and consists of letters, digits and hyphens.
    pub(crate) fn create(label: &str) -> io::Result<Self> {
        match System::current() {
            #[cfg(target_os = "linux")]
            System::Linux => Ok(SharedFile { file: unnamed::create(label)?, name: None }),
            #[cfg(unix)]
            System::Mac => named::create(label),
            _ => Err(lacks("shared memory")),
        }
    }

    /// Opens the sealed file that another process offers at `place`, which may be any text. `None`: it is on another
    /// machine, may not be read, or has another label or size.
    pub(crate) fn open(place: &str, label: &str, size: u64) -> Option<Self> {
        let opened: Option<Self> = match System::current() {
            #[cfg(target_os = "linux")]
            System::Linux => Some(SharedFile { file: unnamed::open(place, label)?, name: None }),
            #[cfg(unix)]
            System::Mac => named::open(place, label),
            _ => None,
        };
        opened.filter(|opened| opened.file.metadata().is_ok_and(|found| found.len() == size))
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Writes the whole content. That may wait until the kernel has compacted its memory.
    pub(crate) fn fill(&self, pieces: &[&[u8]]) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if self.name.is_none() {
            return huge_pages::fill(&self.file, pieces);
        }
        pieces.iter().try_for_each(|piece| self.file().write_all(piece))
    }

    /// Forbids further changes.
    pub(crate) fn seal(&self) -> io::Result<()> {
        match System::current() {
            #[cfg(target_os = "linux")]
            System::Linux => unnamed::seal(&self.file),
            #[cfg(unix)]
            System::Mac => named::seal(&self.file),
            _ => Err(lacks("shared memory")),
        }
    }

    /// The text by which other processes open the file.
    pub(crate) fn place(&self) -> String {
        match System::current() {
            #[cfg(target_os = "linux")]
            System::Linux => unnamed::place(&self.file),
            #[cfg(unix)]
            System::Mac => self.name.as_ref().map(named::Name::place).unwrap_or_default(),
            _ => String::new(),
        }
    }
}

/// The private folder of named files. [`clean_up`] removes those whose name starts with `PROCESS.`.
pub fn folder() -> io::Result<std::path::PathBuf> {
    match System::current() {
        #[cfg(unix)]
        System::Mac => named::folder(),
        _ => Err(lacks("folder of shared files")),
    }
}

/// Removes the files that dead processes have left. With `own`, also those of this process, which is about to end.
#[cfg_attr(not(unix), expect(unused_variables))]
pub fn clean_up(own: bool) {
    #[cfg(unix)]
    if System::current() == System::Mac {
        named::clean_up(own);
    }
}

/// Creates a file of `size` bytes that stays writable and cannot shrink, and returns it with its descriptor. Only Linux
/// has such files.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn create_writable(label: &str, size: u64) -> io::Result<(File, u64)> {
    cfg_select! {
        target_os = "linux" => unnamed::create_writable(label, size),
        _ => Err(lacks("writable shared memory")),
    }
}

/// Opens the file that `process` has from [`create_writable`]. `None`: that is not allowed, or it is something else.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn open_writable(process: u32, descriptor: u64, label: &str, size: u64) -> Option<File> {
    cfg_select! {
        target_os = "linux" => unnamed::open_writable(process, descriptor, label, size),
        _ => None,
    }
}
