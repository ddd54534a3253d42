//! Keeps long work, such as freeing memory, from blocking the async tasks of a node.

use super::{allocator, spawn};
use std::any::Any;
use std::panic;
use std::sync::Once;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs long `work` without blocking other async tasks of this thread, such as heartbeats.
pub(crate) fn aside<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// A runtime that stops does not wait for a task in [`aside`], and tokio panics at that task's next timer. This ends
/// the task like all others, so it is not printed.
pub(crate) fn end_late_tasks_quietly() {
    static SET: Once = Once::new();
    SET.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !is_shutdown(info.payload()) {
                print(info);
            }
        }));
    });
}

fn is_shutdown(panic: &dyn Any) -> bool {
    panic.downcast_ref::<String>().is_some_and(|text| text.ends_with("but it is being shutdown."))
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
///
/// Each thread must release its own. Idle threads take turns, so jobs that follow each other reach all of them.
pub(crate) fn give_back() {
    const MAX_IDLE_THREADS: usize = 16;
    spawn(async {
        allocator::release_own(false);
        for _ in 0..MAX_IDLE_THREADS {
            // An error means that the node stops.
            let _ = tokio::task::spawn_blocking(|| allocator::release_own(true)).await;
        }
        tokio::task::spawn_blocking(allocator::trim);
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_panic_of_a_timer_that_outlives_its_runtime_is_recognised() {
        let handle = tokio::runtime::Runtime::new().unwrap().handle().clone();
        let wait = || handle.block_on(async { tokio::time::sleep(Duration::ZERO).await });
        assert!(is_shutdown(&*panic::catch_unwind(panic::AssertUnwindSafe(wait)).unwrap_err()));
        assert!(!is_shutdown(&"index out of bounds".to_owned()));
    }
}
