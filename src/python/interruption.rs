//! Runs simulations on other threads, so that Ctrl-C ends them.

use super::errors::raise;
use super::runtime::SLICE;
use hustings_core::error::Error;
use hustings_sim::interrupt::Interrupt;
use pyo3::prelude::*;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};

/// Calls `run` with each number below `runs`, on `threads` new threads: the caller's thread may belong to a runtime,
/// and its random state must not change. Releases the GIL. The first error or signal interrupts all runs.
pub(super) fn run_all<T: Send>(
    py: Python<'_>,
    (runs, threads): (usize, usize),
    run: impl Fn(usize, &Interrupt) -> PyResult<T> + Sync,
) -> PyResult<Vec<T>> {
    let (next, interrupt) = (AtomicUsize::new(0), Interrupt::default());
    py.detach(|| {
        let (sender, receiver) = mpsc::channel();
        std::thread::scope(|scope| {
            for _ in 0..threads.min(runs) {
                let (sender, next, interrupt, run) = (sender.clone(), &next, &interrupt, &run);
                scope.spawn(move || {
                    let turns = std::iter::repeat_with(|| next.fetch_add(1, SeqCst));
                    for turn in turns.take_while(|turn| *turn < runs && interrupt.check().is_ok()) {
                        // The receiver lives until all threads have ended.
                        let _ = sender.send((turn, run(turn, interrupt)));
                    }
                });
            }
            drop(sender);
            let done = collect(&receiver);
            interrupt.set();
            done
        })
    })
}

/// The same for one run.
pub(super) fn run_one<T: Send>(
    py: Python<'_>,
    run: impl Fn(&Interrupt) -> PyResult<T> + Sync,
) -> PyResult<T> {
    let done = run_all(py, (1, 1), |_, interrupt| run(interrupt))?.pop();
    done.ok_or_else(|| raise(Error::Consensus { problem: "the simulation died".into() }))
}

fn collect<T>(receiver: &Receiver<(usize, PyResult<T>)>) -> PyResult<Vec<T>> {
    let mut done = Vec::new();
    loop {
        match receiver.recv_timeout(SLICE) {
            Ok((turn, run)) => done.push((turn, run?)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        Python::attach(|py| py.check_signals())?;
    }
    done.sort_by_key(|(turn, _)| *turn);
    Ok(done.into_iter().map(|(_, run)| run).collect())
}
