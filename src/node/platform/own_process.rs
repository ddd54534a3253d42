//! Forks, file descriptors and the exit of this process.

use std::fs::File;
use std::io;

/// Calls `handler` in the child after every `fork`.
///
/// # Safety
///
/// The handler must take no locks, since another thread may have held them at the fork.
#[cfg_attr(not(unix), expect(unused_variables))]
pub unsafe fn after_fork(handler: extern "C" fn()) {
    // SAFETY: guaranteed by the caller.
    #[cfg(unix)]
    unsafe {
        libc::pthread_atfork(None, None, Some(handler));
    }
}

/// Ends this process without running any hooks, as a forked child should.
pub fn exit_at_once() -> ! {
    // SAFETY: _exit(2) may be called at any time.
    unsafe { libc::_exit(0) }
}

/// Duplicates a file descriptor that is not negative.
#[cfg_attr(not(unix), expect(unused_variables))]
pub fn duplicate(descriptor: i32) -> io::Result<File> {
    cfg_select! {
        unix => {
            // SAFETY: the descriptor is only borrowed to be duplicated, which fails if it is closed.
            let borrowed = unsafe { std::os::fd::BorrowedFd::borrow_raw(descriptor) };
            borrowed.try_clone_to_owned().map(File::from)
        }
        _ => Err(super::system::lacks("Unix file descriptors")),
    }
}
