//! Shared files on Linux: they exist only in memory, and are found through the descriptors of a process in `/proc`.

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, fcntl_get_seals, memfd_create};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

/// With these seals, no process can change the memory.
const SEALS: SealFlags =
    SealFlags::SEAL.union(SealFlags::SHRINK).union(SealFlags::GROW).union(SealFlags::WRITE);

pub(super) fn create(label: &str) -> io::Result<File> {
    Ok(memfd_create(label, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?.into())
}

pub(super) fn seal(file: &File) -> io::Result<()> {
    Ok(fcntl_add_seals(file, SEALS)?)
}

pub(super) fn place(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

pub(super) fn open(place: &str, label: &str) -> Option<File> {
    let numbers = place.strip_prefix("/proc/")?.split_once("/fd/")?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if !is_number(numbers.0) || !is_number(numbers.1) {
        return None;
    }
    // Checked first, because opening a device or a pipe can have effects.
    let file = leads_to(place, label).then(|| File::open(place).ok())??;
    // The other process may have given the number to another file meanwhile.
    let is_same = leads_to(&format!("/proc/self/fd/{}", file.as_raw_fd()), label);
    // A process of the same user could change this process anyway, so the content is not checked against the label.
    let is_ours = file.metadata().ok()?.uid() == rustix::process::geteuid().as_raw();
    (is_same && is_ours && fcntl_get_seals(&file).ok()?.contains(SEALS)).then_some(file)
}

pub(super) fn create_writable(label: &str, size: u64) -> io::Result<(File, u64)> {
    let file = create(label)?;
    file.set_len(size)?;
    fcntl_add_seals(&file, SealFlags::SHRINK)?;
    let descriptor = file.as_raw_fd().unsigned_abs().into();
    Ok((file, descriptor))
}

pub(super) fn open_writable(process: u32, descriptor: u64, label: &str, size: u64) -> Option<File> {
    let place = format!("/proc/{process}/fd/{descriptor}");
    let file = leads_to(&place, label).then(|| File::options().read(true).write(true).open(&place));
    let file = file?.ok()?;
    let stays = fcntl_get_seals(&file).ok()?.contains(SealFlags::SHRINK);
    (stays && file.metadata().ok()?.len() == size).then_some(file)
}

/// True if the descriptor at `place` is that of a file with this label now.
fn leads_to(place: &str, label: &str) -> bool {
    let wanted = format!("/memfd:{label} (deleted)");
    std::fs::read_link(place).is_ok_and(|target| target.as_os_str() == wanted.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::{DupFlags, dup3};
    use std::io::{Read, Write};
    use std::os::fd::OwnedFd;

    #[test]
    fn a_descriptor_that_is_reused_meanwhile_gives_no_other_content() {
        let [wanted, other] = ["wanted", "others"].map(|label| {
            let mut file = create(label).unwrap();
            file.write_all(label.as_bytes()).unwrap();
            seal(&file).unwrap();
            file
        });
        let reused = wanted.try_clone().unwrap();
        let (place, mut reused) = (place(&reused), OwnedFd::from(reused));
        let reader = std::thread::spawn(move || {
            for mut file in std::iter::repeat_with(|| open(&place, "wanted")).flatten().take(5_000)
            {
                let mut content = String::new();
                file.read_to_string(&mut content).unwrap();
                assert_eq!(content, "wanted");
            }
        });
        for next in [&other, &wanted].into_iter().cycle().take_while(|_| !reader.is_finished()) {
            dup3(next, &mut reused, DupFlags::CLOEXEC).unwrap();
        }
        reader.join().unwrap();
    }
}
