//! One runner subprocess: start, send, kill, reap. This module knows nothing of tasks.
//!
//! A runner has a channel to its node, and pipes as its stdout and stderr. It inherits nothing else.

use super::PoolOptions;
use super::frame::{self, Frame};
use super::{output::Tail, stack};
use crate::platform::lock;
use crate::platform::runners::{self, Channel, Pipes, Signal};
use crate::platform::{process_tree, shared_memory};
use std::ffi::OsString;
use std::io::ErrorKind;
use std::net::Shutdown;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::{io, thread};

/// Stack size of this module's threads.
pub(super) const STACK: usize = 256 << 10;

pub(super) struct Runner {
    pub(super) pid: u32,
    /// The node's end. It is close-on-exec, so that no other runner keeps it open.
    pub(super) socket: Channel,
    /// False once the process is reaped; its id may then belong to another process.
    alive: Mutex<bool>,
    /// Data that a thread is still sending because the socket was full.
    unsent: Mutex<Option<Vec<u8>>>,
    /// Frames for the next [`Runner::flush`].
    queued: Mutex<Vec<u8>>,
    pub(super) stack_socket: stack::Address,
    /// The output of its present attempt.
    pub(super) output: Arc<Mutex<Tail>>,
}

impl Runner {
    fn new(
        pid: u32,
        socket: Channel,
        stack_socket: stack::Address,
        output_limit: usize,
    ) -> Arc<Self> {
        let (alive, (unsent, queued)) = (Mutex::new(pid > 0), Default::default());
        let output = Arc::new(Mutex::new(Tail::new(output_limit)));
        Arc::new(Runner { pid, socket, alive, unsent, queued, stack_socket, output })
    }

    /// A runner without a process, at the other end of a socket.
    #[cfg(test)]
    pub(super) fn without_process(socket: Channel) -> Arc<Runner> {
        socket.set_nonblocking(true).expect("a socket");
        Runner::new(0, socket, stack::Address::new(), 0)
    }

    /// Starts a runner. This takes about a millisecond, so it is never called on a runtime thread. With `ahead`, no
    /// attempt waits yet, and the runner may first import modules that attempts probably need.
    pub(super) fn spawn(
        options: &PoolOptions,
        variables: &[(OsString, OsString)],
        ahead: bool,
    ) -> io::Result<(Arc<Runner>, Child, Option<Pipes>)> {
        let (program, arguments) = options
            .argv
            .split_first()
            .ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, "argv is empty"))?;
        let (mut command, stack_socket) = (Command::new(program), stack::Address::new());
        command
            .args(arguments)
            .env_clear()
            .envs(variables.iter().map(|(key, value)| (key, value)))
            .envs(options.env.iter().map(|(key, value)| (key, value)))
            .env_remove("HUSTINGS_TOKEN")
            .env(stack::VARIABLE, stack_socket.text())
            .env("HUSTINGS_ALLOW_PICKLE", if options.allow_pickle { "1" } else { "0" })
            .env("HUSTINGS_PAYLOAD_LIMIT", options.payload_limit.to_string())
            .env("HUSTINGS_NODE_PID", std::process::id().to_string())
            .env("HUSTINGS_STREAM_LIMITS", options.stream.to_text())
            .env("HUSTINGS_BLOCKED_LOOP", options.limits.blocked_loop.as_secs_f64().to_string())
            .env("HUSTINGS_AHEAD", if ahead { "1" } else { "0" });
        let (socket, child, pipes) = runners::spawn(command, options.nice)?;
        Ok((Runner::new(child.id(), socket, stack_socket, options.output_limit), child, pipes))
    }

    /// Sends whole frames in the order of the calls. Never blocks: if the socket is full, a temporary thread sends the
    /// rest.
    pub(super) fn send(self: &Arc<Self>, bytes: &[u8]) {
        let mut unsent = lock(&self.unsent);
        if let Some(rest) = unsent.as_mut() {
            return rest.extend_from_slice(bytes);
        }
        let sent = match runners::send(&self.socket, bytes, false) {
            Ok(sent) if sent == bytes.len() => return,
            Ok(sent) => sent,
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            Err(_) => return self.kill(),
        };
        *unsent = Some(bytes[sent..].to_vec());
        drop(unsent);
        let runner = Arc::clone(self);
        let name = "hustings-send".to_owned();
        let rest = move || runner.send_rest();
        if thread::Builder::new().name(name).stack_size(STACK).spawn(rest).is_err() {
            self.kill();
        }
    }

    /// Keeps frames in the order of the calls, whichever thread flushes first. Returns true if they are the first.
    pub(super) fn queue(&self, frames: &[u8]) -> bool {
        let mut queued = lock(&self.queued);
        queued.extend_from_slice(frames);
        queued.len() == frames.len()
    }

    pub(super) fn flush(self: &Arc<Self>) {
        let mut queued = lock(&self.queued);
        self.send(&std::mem::take(&mut *queued));
    }

    /// Sends a frame, and blocks while the socket is full. For the runner's own reader thread.
    pub(super) fn send_blocking(&self, frame: &Frame<'_>) {
        let mut unsent = lock(&self.unsent);
        let is_sending = unsent.is_some();
        // Pieces and places are far below the limit.
        let _ = frame::encode(frame, frame::TO_RUNNER_LIMIT, unsent.get_or_insert_default());
        drop(unsent);
        if !is_sending {
            self.send_rest();
        }
    }

    /// Sends the rest, including data added meanwhile.
    fn send_rest(&self) {
        loop {
            let bytes = {
                let mut unsent = lock(&self.unsent);
                match unsent.as_mut() {
                    Some(rest) if !rest.is_empty() => std::mem::take(rest),
                    _ => {
                        *unsent = None;
                        return;
                    }
                }
            };
            let mut at = 0;
            while at < bytes.len() {
                match runners::send(&self.socket, &bytes[at..], true) {
                    Ok(count) => at += count,
                    Err(error)
                        if matches!(
                            error.kind(),
                            ErrorKind::Interrupted | ErrorKind::WouldBlock
                        ) => {}
                    Err(_) => return self.kill(),
                }
            }
        }
    }

    /// Kills the runner and all programs that its tasks have started. Does nothing if it is reaped.
    pub(super) fn kill(&self) {
        let alive = lock(&self.alive);
        if *alive {
            // The runner is stopped first, so that it does not react to the end of its programs.
            runners::signal(self.pid, Signal::Stop);
            process_tree::end_runner(self.pid);
        }
    }

    /// Like `kill`, after the stack of its attempt was noted for the output. Never blocks.
    pub(super) fn kill_after_stack(self: &Arc<Self>) {
        let runner = Arc::clone(self);
        let kill = move || {
            if let Some(mut stack) = runner.stack_socket.ask(0, false) {
                lock(&runner.output).last_stack = stack.threads.swap_remove(0).frames;
            }
            runner.kill();
        };
        if thread::Builder::new().stack_size(STACK).spawn(kill).is_err() {
            self.kill();
        }
    }

    /// Asks the runner to end its attempt, with a signal that `hustings._runner` handles.
    pub(super) fn ask(&self) {
        let alive = lock(&self.alive);
        if *alive {
            runners::signal(self.pid, Signal::Cancel);
        }
    }

    /// Lets an idle runner exit by itself: it reads the end of the stream.
    pub(super) fn close(&self) {
        // An error means that the socket is closed already.
        let _ = self.socket.shutdown(Shutdown::Write);
    }

    /// Waits for the end of the process, kills the rest of its programs, and closes the socket. Returns a
    /// description of how it ended. It waits for the process, not the stream, since a grandchild may keep the stream
    /// open.
    pub(super) fn reap(&self, mut child: Child) -> String {
        runners::wait_unreaped(&child);
        let has_tracker = {
            let mut alive = lock(&self.alive);
            *alive = false;
            process_tree::end_runner(self.pid)
        };
        if has_tracker {
            process_tree::await_trackers(self.pid);
        }
        let words = match child.wait() {
            Ok(status) => runners::describe(status),
            Err(error) => format!("runner ended, nobody knows how ({error})"),
        };
        shared_memory::clean_up(false);
        // Data that the runner sent before its end can still be read.
        let _ = self.socket.shutdown(Shutdown::Both);
        words
    }
}
