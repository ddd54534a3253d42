//! Signals a thread after a delay, also while that thread holds the interpreter's lock.

use hustings_node::platform::{lock, runners};
use pyo3::prelude::*;
use std::io::Write;
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[pyclass(frozen, module = "hustings._core")]
pub(super) struct SignalTimer(Arc<Mutex<State>>);

struct State {
    /// Dropping it wakes the timer's thread.
    active: Option<Sender<()>>,
    has_fired: bool,
}

impl Drop for SignalTimer {
    fn drop(&mut self) {
        self.cancel();
    }
}

#[pymethods]
impl SignalTimer {
    /// Each stage has the seconds since the last, a signal, and a text for stderr. Cancel it before `thread` ends.
    #[new]
    fn new(thread: usize, stages: Vec<(f64, i32, String)>) -> PyResult<Self> {
        let (sender, receiver) = mpsc::channel();
        let shared = Arc::new(Mutex::new(State { active: Some(sender), has_fired: false }));
        let timer = SignalTimer(shared.clone());
        std::thread::Builder::new().name("hustings-timer".into()).spawn(move || {
            for (seconds, signal, text) in stages {
                let _ =
                    receiver.recv_timeout(Duration::try_from_secs_f64(seconds).unwrap_or_default());
                let mut state = lock(&shared);
                if state.active.is_some() {
                    state.has_fired = true;
                    let _ = std::io::stderr().write_all(text.as_bytes());
                    runners::signal_thread(thread, signal);
                }
            }
        })?;
        Ok(timer)
    }

    #[getter]
    fn has_fired(&self) -> bool {
        lock(&self.0).has_fired
    }

    fn cancel(&self) {
        lock(&self.0).active = None;
    }
}
