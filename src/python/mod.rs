//! The native Python module `hustings._core`: converts values and forwards calls.

mod answer;
mod arguments;
mod attempt;
mod audit;
mod awaitable;
mod backend;
mod buffers;
mod certs;
mod client;
mod completion;
mod config;
mod errors;
mod external;
mod faults;
mod file_events;
mod future;
mod inline;
mod interruption;
mod journal;
mod logs;
mod node;
mod node_spec;
mod outcome;
mod outlet;
mod page;
mod parts;
mod pauses;
mod policies;
mod records;
mod recovery;
mod resolver;
mod runner;
mod runner_values;
mod runtime;
mod safe;
mod saved_calls;
mod scheduler_simulation;
mod shared_runner;
mod signal_timer;
mod simulation;
mod stacks;
mod stored_task;
mod stream;
mod task_history;
mod task_list;
mod threads;
mod workflow;

use hustings_node::platform;
use pyo3::prelude::*;

/// The native classes of hustings; `_core.pyi` documents them.
// Interrupts of thread tasks and the caches of the Python package rely on the GIL.
#[pymodule(gil_used = true)]
mod _core {
    #[pymodule_export]
    use super::{
        arguments::read_traceparent,
        audit::AuditFilter,
        certs::{
            certs_enrol, certs_init, certs_issue, certs_read, certs_revoke, certs_token,
            certs_tokens, certs_worker_token,
        },
        client::{Call, Client},
        completion::CompletionQueue,
        config::{knobs, resolve_config},
        external::erase_values,
        file_events::FileEvents,
        fingerprint,
        future::Future,
        inline::InlineCluster,
        journal::JournalEntry,
        mentions,
        node::Node,
        outcome::set_codec_hooks,
        page::{KeptRows, PageRequest, PageServer, Problems},
        parts::Part,
        pauses::{FreedSlot, awaited_futures, call_paused, is_in_task, on_shared_wait},
        records::event_fields,
        recovery::{force_new_cluster, restore},
        resolver::{_drain, after_callbacks},
        runner::{end_programs, find_programs, run_runner},
        safe::{safe_dumps, safe_dumps_call, safe_loads},
        scheduler_simulation::run_shop,
        share_arenas, shared_folder,
        shared_runner::{NodeLine, SharedRun, end_descendants},
        shutdown,
        signal_timer::SignalTimer,
        simulation::{run_hours, run_simulation, run_sweep},
        stored_task::StoredTask,
        stream::ItemReader,
        task_history::check_history,
        task_list::TaskList,
        usable_cores,
    };
    use hustings_node::platform::System;
    use pyo3::exceptions::PyImportError;
    use pyo3::prelude::*;

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        System::chosen().map_err(PyImportError::new_err)?;
        module.add("SYSTEM", System::current().into_str())?;
        module.add("OPTIMISED", hustings_node::OPTIMISED)?;
        super::runtime::watch_forks();
        module.add("VIEW_MODULE", hustings_node::dashboard::MODULE)?;
        module.add("VIEW_QUESTIONS", hustings_node::dashboard::QUESTIONS)?;
        module.add("VIEW_STYLE", hustings_node::dashboard::STYLE)?;
        module.add("MAX_ACTION_BYTES", hustings_node::dashboard::MAX_ACTION_BYTES)?;
        module.add("MAX_BUNDLE_DATA", hustings_core::task::Bundle::MAX_DATA)?;
        module.add("__version__", env!("CARGO_PKG_VERSION"))?;
        // Otherwise `_core.pyi` would have to repeat every name.
        module.delattr("__all__")
    }
}

/// The folder for files that other processes open by name, where a file without a name cannot be opened.
#[pyfunction]
fn shared_folder() -> PyResult<std::path::PathBuf> {
    Ok(platform::shared_memory::folder()?)
}

/// True if `body` contains `word`. In a megabyte seven to ten times as fast as the search of `bytes`.
#[pyfunction]
fn mentions(body: &[u8], word: &[u8]) -> bool {
    // Preparing that search takes longer than looking through a few bytes.
    match word.first() {
        Some(first) if body.len() <= 256 => {
            memchr::memchr_iter(*first, body).any(|at| body[at..].starts_with(word))
        }
        _ => memchr::memmem::find(body, word).is_some(),
    }
}

/// A fast 128-bit hash of a buffer that is contiguous and not empty.
#[pyfunction]
fn fingerprint(data: &Bound<'_, PyAny>) -> PyResult<u128> {
    Ok(xxhash_rust::xxh3::xxh3_128(buffers::memory(&buffers::contiguous(data)?)))
}

/// Number of cores that this process may use: those of its CPU affinity, or fewer if a CPU quota is tighter.
#[pyfunction]
fn usable_cores() -> f64 {
    platform::measurements::usable_cores()
}

/// Limits the arenas of malloc, for a process that is a node and nothing else.
#[pyfunction]
fn share_arenas() {
    platform::allocator::share_arenas();
}

/// Stops all nodes, clients and threads of this process. Registered with `atexit`; may be called twice.
#[pyfunction]
fn shutdown(py: Python<'_>) {
    runtime::shut_down(py);
    platform::shared_memory::clean_up(true);
}
