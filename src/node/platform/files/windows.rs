//! Files on Windows, where they inherit the access rights of their folder. `unix.rs` documents the functions.

use memmap2::MmapRaw;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::windows::fs::{FileExt, MetadataExt};
use std::path::{Component, Path, Prefix};

pub(crate) fn private_options() -> OpenOptions {
    OpenOptions::new()
}

pub(crate) fn create_private_folder(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(crate) fn make_private(_folder: &Path) -> io::Result<()> {
    Ok(())
}

pub(crate) fn share_like(_folder: &Path, _parent: &Path) -> io::Result<()> {
    Ok(())
}

pub(crate) fn public_mode(_file: &Metadata) -> Option<u32> {
    None
}

pub(crate) fn file_number(file: &Metadata) -> u64 {
    file.creation_time()
}

/// NTFS records names in its journal, which the next sync of a file writes.
pub(crate) fn sync_folder(_folder: &Path) -> io::Result<()> {
    Ok(())
}

pub(crate) fn read_exact_at(file: &File, out: &mut [u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < out.len() {
        match file.seek_read(&mut out[done..], offset + done as u64)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => done += count,
        }
    }
    Ok(())
}

pub(crate) fn write_all_at(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < data.len() {
        match file.seek_write(&data[done..], offset + done as u64)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => done += count,
        }
    }
    Ok(())
}

pub(crate) unsafe fn release_pages(_mapping: &MmapRaw) {}

pub(crate) fn network_file_system(path: &Path) -> Option<&'static str> {
    // The letter of a mapped drive becomes the name of its share.
    let path = path.canonicalize().ok()?;
    let Component::Prefix(prefix) = path.components().next()? else { return None };
    matches!(prefix.kind(), Prefix::UNC(..) | Prefix::VerbatimUNC(..)).then_some("smb")
}
