//! Tells which files in some folders are opened, by any process of this machine. Only Linux can, by inotify.

use std::ffi::OsString;
use std::io;
use std::path::Path;

/// What has happened to an entry of a watched folder, or to a watched file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Opened,
    /// It was closed after it was open for writing.
    Written,
    /// It was created, or moved here.
    Added,
    /// The watched path was removed or moved.
    Gone,
    /// The queue was full, and events are missing.
    Overflow,
}

/// The number of the watch, the kind, and the name of the entry; no name for the watched path itself.
pub type Event = (i32, Kind, OsString);

/// A queue of events. Nothing reads it in the background.
#[derive(Debug)]
pub struct FileEvents(#[cfg(target_os = "linux")] std::os::fd::OwnedFd);

#[cfg(not(target_os = "linux"))]
impl FileEvents {
    pub fn new() -> io::Result<Self> {
        Err(super::system::lacks("inotify"))
    }

    pub fn watch(&self, _: &Path) -> io::Result<i32> {
        Err(super::system::lacks("inotify"))
    }

    pub fn unwatch(&self, _: i32) {}

    pub fn take(&self) -> Vec<Event> {
        Vec::new()
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use super::{Event, FileEvents, Kind, OsString, Path, io};
    use crate::platform::system::{is_linux, lacks};
    use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
    use std::mem::MaybeUninit;
    use std::os::unix::ffi::OsStringExt;

    const BUFFER_BYTES: usize = 8 << 10;
    /// Events that are read at once, since other processes may add them as fast.
    const MAX_TAKEN: usize = 1 << 16;

    impl FileEvents {
        /// Fails on other systems, and if the user has no inotify instance left.
        pub fn new() -> io::Result<Self> {
            if !is_linux() {
                return Err(lacks("inotify"));
            }
            Ok(FileEvents(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?))
        }

        /// Returns the number of the watch, which is the same for all paths to one folder or file.
        pub fn watch(&self, path: &Path) -> io::Result<i32> {
            // Without `MODIFY`, for which each write to a log would queue an event.
            let changes = WatchFlags::CLOSE_WRITE | WatchFlags::CREATE | WatchFlags::MOVED_TO;
            Ok(inotify::add_watch(
                &self.0,
                path,
                WatchFlags::OPEN | WatchFlags::MOVE_SELF | changes,
            )?)
        }

        pub fn unwatch(&self, watch: i32) {
            // It is gone already if its folder is.
            let _ = inotify::remove_watch(&self.0, watch);
        }

        /// Returns the queued events without waiting.
        pub fn take(&self) -> Vec<Event> {
            let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
            let (mut reader, mut events) = (inotify::Reader::new(&self.0, &mut buffer), Vec::new());
            for _ in 0..MAX_TAKEN {
                let Ok(event) = reader.next() else { return events };
                if let Some(kind) = kind_of(event.events()) {
                    let name = event.file_name().map(|name| name.to_bytes().to_vec());
                    events.push((event.wd(), kind, OsString::from_vec(name.unwrap_or_default())));
                }
            }
            events.push((-1, Kind::Overflow, OsString::new()));
            events
        }
    }

    fn kind_of(flags: ReadFlags) -> Option<Kind> {
        let kinds = [
            (ReadFlags::QUEUE_OVERFLOW, Kind::Overflow),
            (ReadFlags::IGNORED | ReadFlags::MOVE_SELF, Kind::Gone),
            (ReadFlags::CREATE | ReadFlags::MOVED_TO, Kind::Added),
            (ReadFlags::CLOSE_WRITE, Kind::Written),
        ];
        let kind = kinds.into_iter().find(|(of, _)| flags.intersects(*of)).map(|(_, kind)| kind);
        kind.or((flags == ReadFlags::OPEN).then_some(Kind::Opened))
    }
}
