//! Keeps long work, such as freeing memory, from blocking the async tasks of a node.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs long `work` without blocking other async tasks of this thread, such as heartbeats.
pub(crate) fn aside<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Drops a large value in the background. Freeing all commands of a log takes a tenth of a second, during which
/// openraft could do nothing else.
pub(crate) fn let_go<T: Send + 'static>(large: T) {
    match Handle::try_current() {
        Ok(runtime) if runtime.runtime_flavor() == RuntimeFlavor::MultiThread => {
            runtime.spawn_blocking(move || drop(large));
        }
        _ => drop(large),
    }
}

/// True if freed memory can be returned to the system: not in a simulation.
pub(crate) fn can_give_back() -> bool {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    matches!(flavor, Ok(RuntimeFlavor::MultiThread))
}

/// Returns freed memory to the system. The allocator would otherwise keep several hundred MiB after a log was purged.
pub(crate) fn give_back() {
    tokio::task::spawn_blocking(crate::platform::allocator::trim);
}
