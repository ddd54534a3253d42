//! Backs shared files with huge pages, on Linux 6.1 and later.
//!
//! With small pages, allocating, mapping and freeing a large value takes several times as long as copying it. Few
//! systems give shared memory huge pages by themselves, but `MADV_COLLAPSE` does on request.

use memmap2::MmapOptions;
use std::ffi::c_int;
use std::fs::{File, read_to_string};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

const SIZE: usize = 2 << 20;
/// The crate libc has it only for glibc.
const MADV_COLLAPSE: c_int = 25;

/// The kernel would ignore that the administrator has switched them off.
static ARE_ENABLED: LazyLock<bool> = LazyLock::new(|| {
    let setting = |name| read_to_string(format!("/sys/kernel/mm/transparent_hugepage/{name}"));
    setting("enabled").is_ok_and(|text| !text.contains("[never]"))
        && setting("hpage_pmd_size").is_ok_and(|text| text.trim().parse() == Ok(SIZE))
});

/// Writes the content of an empty file. Its last part has small pages, so that no memory is wasted.
pub(super) fn fill(mut file: &File, pieces: &[&[u8]]) -> io::Result<()> {
    let size: usize = pieces.iter().map(|piece| piece.len()).sum();
    let (mut offset, mut has_pages) = (0, true);
    for mut rest in pieces.iter().copied() {
        // Each page is written while its zeros are still in the processor's cache.
        while !rest.is_empty() {
            if has_pages && offset % SIZE == 0 && offset + SIZE <= size {
                has_pages = append(file, offset);
            }
            let (now, later) = rest.split_at(rest.len().min(SIZE - offset % SIZE));
            file.write_all(now)?;
            (offset, rest) = (offset + now.len(), later);
        }
    }
    Ok(())
}

/// Extends a file that ends at `offset`, a multiple of [`SIZE`], by a huge page of zeros. Returns false if the system
/// has none; the file may be extended all the same.
fn append(file: &File, offset: usize) -> bool {
    // The kernel collapses only ranges within the file that have a page.
    if !*ARE_ENABLED || file.write_all_at(&[0], (offset + SIZE - 1) as u64).is_err() {
        return false;
    }
    let Ok(mut reserved) = MmapOptions::new().len(2 * SIZE).map_anon() else { return false };
    let start = reserved.as_mut_ptr().map_addr(|address| address.next_multiple_of(SIZE)).cast();
    // Private, because a shared mapping that a forked child inherited would prevent the seal.
    let (flags, offset) = (libc::MAP_PRIVATE | libc::MAP_FIXED, offset as libc::off_t);
    // SAFETY: the range lies within `reserved`, which nothing reads, and which unmaps it.
    unsafe {
        libc::mmap(start, SIZE, libc::PROT_READ, flags, file.as_raw_fd(), offset) == start
            && libc::madvise(start, SIZE, MADV_COLLAPSE) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::super::unnamed;
    use super::*;

    #[test]
    fn a_file_has_exactly_its_content_on_both_sides_of_a_page() {
        let pattern = (0..=250).collect::<Vec<u8>>().repeat(SIZE / 100);
        for size in [SIZE - 1, SIZE, SIZE + 1, 2 * SIZE, 2 * SIZE + 77] {
            for cut in [0, 64, SIZE - 1, size] {
                let (file, content) = (unnamed::create("test").unwrap(), &pattern[..size]);
                fill(&file, &[&content[..cut], &[], &content[cut..]]).unwrap();
                unnamed::seal(&file).unwrap();
                assert!(std::fs::read(unnamed::place(&file)).unwrap() == content, "{size}, {cut}");
            }
        }
    }
}
