//! Closes sockets and locks in a forked child. Otherwise a child that outlives its parent keeps the node's port and
//! data directory, and the other nodes do not see the connections end.

/// While this lives, forked children lose a file descriptor. It must be dropped before the descriptor is closed.
#[derive(Debug)]
pub(crate) struct ClosedOnFork(#[cfg(unix)] usize);

#[cfg(not(unix))]
impl ClosedOnFork {
    pub(crate) fn new<T>(_: &T) -> Self {
        ClosedOnFork()
    }
}

#[cfg(unix)]
mod unix {
    use super::ClosedOnFork;
    use crate::platform::own_process::after_fork;
    use std::os::fd::AsRawFd;
    use std::sync::Once;
    use std::sync::atomic::Ordering::SeqCst;
    use std::sync::atomic::{AtomicU64, AtomicUsize};

    /// The usual upper limit of Linux.
    const MAX_DESCRIPTORS: usize = 1 << 20;
    /// A bit for each descriptor, since the child can take no lock.
    static MARKED: [AtomicU64; MAX_DESCRIPTORS / 64] = [const { AtomicU64::new(0) }; _];
    static USED_WORDS: AtomicUsize = AtomicUsize::new(0);

    impl ClosedOnFork {
        pub(crate) fn new(file: &impl AsRawFd) -> Self {
            static HANDLER: Once = Once::new();
            // SAFETY: the handler takes no locks.
            HANDLER.call_once(|| unsafe { after_fork(close_marked) });
            let descriptor = file.as_raw_fd() as usize;
            if let Some(word) = MARKED.get(descriptor / 64) {
                USED_WORDS.fetch_max(descriptor / 64 + 1, SeqCst);
                word.fetch_or(1 << (descriptor % 64), SeqCst);
            }
            ClosedOnFork(descriptor)
        }
    }

    impl Drop for ClosedOnFork {
        fn drop(&mut self) {
            if let Some(word) = MARKED.get(self.0 / 64) {
                word.fetch_and(!(1 << (self.0 % 64)), SeqCst);
            }
        }
    }

    /// The numbers stay in use, for `/dev/null`, since their owners may still close them.
    extern "C" fn close_marked() {
        // SAFETY: these calls are allowed after a fork, and change only descriptors that this crate owns.
        unsafe {
            let null = libc::open(c"/dev/null".as_ptr(), libc::O_RDONLY);
            for (at, word) in MARKED.iter().take(USED_WORDS.load(SeqCst)).enumerate() {
                let bits = word.swap(0, SeqCst);
                for descriptor in
                    (0..64).filter(|bit| bits >> bit & 1 == 1).map(|bit| at as i32 * 64 + bit)
                {
                    libc::dup2(null, descriptor);
                    libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC);
                }
            }
            libc::close(null);
        }
    }
}
