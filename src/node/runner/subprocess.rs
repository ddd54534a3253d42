//! One runner subprocess: start, send, kill, reap. This module knows nothing of tasks.
//!
//! A runner leads its own process group: Ctrl-C in the terminal does not reach it, and it can be killed together with
//! the programs of its tasks. Its socket is its stdin, so that `std` can use `posix_spawn`. Its stdout and stderr are
//! pipes. It inherits nothing else.

use super::frame::{self, Frame};
use super::output::Pipes;
use super::{PoolOptions, programs};
use std::ffi::OsString;
use std::net::Shutdown;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::{io, thread};

/// Stack size of this module's threads.
pub(super) const STACK: usize = 256 << 10;

pub(super) struct Runner {
    pid: libc::pid_t,
    /// The node's end. It is close-on-exec, so that no other runner keeps it open.
    pub(super) socket: UnixStream,
    /// False once the process is reaped; its id may then belong to another process.
    alive: Mutex<bool>,
    /// Data that a thread is still sending because the socket was full.
    unsent: Mutex<Option<Vec<u8>>>,
}

impl Runner {
    pub(super) fn process(&self) -> u32 {
        self.pid.unsigned_abs()
    }

    /// A runner without a process, at the other end of a socket.
    #[cfg(test)]
    pub(super) fn without_process(socket: UnixStream) -> Arc<Runner> {
        let (alive, unsent) = (Mutex::new(false), Mutex::default());
        Arc::new(Runner { pid: 0, socket, alive, unsent })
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
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "argv is empty"))?;
        let (ours, theirs) = UnixStream::pair()?;
        let mut child = Command::new(program)
            .args(arguments)
            .env_clear()
            .envs(variables.iter().map(|(key, value)| (key, value)))
            .envs(options.env.iter().map(|(key, value)| (key, value)))
            .env_remove("HUSTINGS_TOKEN")
            .env("HUSTINGS_ALLOW_PICKLE", if options.allow_pickle { "1" } else { "0" })
            .env("HUSTINGS_PAYLOAD_LIMIT", options.payload_limit.to_string())
            .env("HUSTINGS_NODE_PID", std::process::id().to_string())
            .env("HUSTINGS_STREAM_LIMITS", options.stream.to_text())
            .env("HUSTINGS_AHEAD", if ahead { "1" } else { "0" })
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let pid = child.id() as libc::pid_t;
        lower_priority(pid, options.nice);
        let pipes = pipes(&mut child);
        let (alive, unsent) = (Mutex::new(true), Mutex::default());
        Ok((Arc::new(Runner { pid, socket: ours, alive, unsent }), child, pipes))
    }

    /// Sends whole frames in the order of the calls. Never blocks: if the socket is full, a temporary thread sends the
    /// rest.
    pub(super) fn send(self: &Arc<Self>, bytes: &[u8]) {
        let mut unsent = self.unsent.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(rest) = unsent.as_mut() {
            return rest.extend_from_slice(bytes);
        }
        let sent = match self.write(bytes, libc::MSG_DONTWAIT) {
            Ok(sent) if sent == bytes.len() => return,
            Ok(sent) => sent,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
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

    /// Sends a frame, and blocks while the socket is full. For the runner's own reader thread.
    pub(super) fn send_blocking(&self, frame: &Frame<'_>) {
        let mut unsent = self.unsent.lock().unwrap_or_else(PoisonError::into_inner);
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
                let mut unsent = self.unsent.lock().unwrap_or_else(PoisonError::into_inner);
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
                match self.write(&bytes[at..], 0) {
                    Ok(count) => at += count,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(_) => return self.kill(),
                }
            }
        }
    }

    fn write(&self, bytes: &[u8], flags: libc::c_int) -> io::Result<usize> {
        let flags = flags | libc::MSG_NOSIGNAL;
        // SAFETY: pointer and length belong to a live slice, and `self.socket` owns the descriptor.
        let sent = unsafe {
            libc::send(self.socket.as_raw_fd(), bytes.as_ptr().cast(), bytes.len(), flags)
        };
        usize::try_from(sent).map_err(|_| io::Error::last_os_error())
    }

    /// Kills the runner and all programs that its tasks have started. Does nothing if it is reaped.
    pub(super) fn kill(&self) {
        let alive = self.alive.lock().unwrap_or_else(PoisonError::into_inner);
        if *alive {
            // SAFETY: a plain system call, as below. The runner is stopped first, so that it does not react to the end
            // of its programs.
            unsafe { libc::kill(self.pid, libc::SIGSTOP) };
            programs::end(self.pid, &[], 0);
            self.kill_group();
        }
    }

    /// Asks the runner to end its attempt, with a signal that `hustings._runner` handles.
    pub(super) fn ask(&self) {
        let alive = self.alive.lock().unwrap_or_else(PoisonError::into_inner);
        if *alive {
            // SAFETY: a plain system call. The process is not reaped yet, so its id cannot belong to another one.
            unsafe { libc::kill(self.pid, libc::SIGUSR1) };
        }
    }

    fn kill_group(&self) {
        // SAFETY: plain system calls. The process is not reaped yet, so neither id can belong to another one.
        unsafe {
            libc::kill(-self.pid, libc::SIGKILL);
            libc::kill(self.pid, libc::SIGKILL);
        }
    }

    /// Lets an idle runner exit by itself: it reads the end of the stream.
    pub(super) fn close(&self) {
        // An error means that the socket is closed already.
        let _ = self.socket.shutdown(Shutdown::Write);
    }

    /// Waits for the end of the process, kills the rest of its process group, and closes the socket. Returns a
    /// description of how it ended. It waits for the process, not the stream, since a grandchild may keep the stream
    /// open.
    pub(super) fn reap(&self, mut child: Child) -> String {
        self.wait_unreaped();
        {
            let mut alive = self.alive.lock().unwrap_or_else(PoisonError::into_inner);
            self.kill_group();
            *alive = false;
        }
        let words = match child.wait() {
            Ok(status) => describe(status),
            Err(error) => format!("runner ended, nobody knows how ({error})"),
        };
        // Data that the runner sent before its end can still be read.
        let _ = self.socket.shutdown(Shutdown::Both);
        words
    }

    /// Blocks until the process has ended, but leaves it a zombie, so that its id is not reused.
    fn wait_unreaped(&self) {
        loop {
            // SAFETY: all-zero is a valid `siginfo_t`, and the kernel writes only into it.
            let result = unsafe {
                let mut info: libc::siginfo_t = std::mem::zeroed();
                libc::waitid(
                    libc::P_PID,
                    self.pid as libc::id_t,
                    &raw mut info,
                    libc::WEXITED | libc::WNOWAIT,
                )
            };
            if result == 0 || io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
                return;
            }
        }
    }
}

/// The reading ends of the runner's pipes, in non-blocking mode.
fn pipes(child: &mut Child) -> Option<Pipes> {
    let pipes = [OwnedFd::from(child.stdout.take()?), OwnedFd::from(child.stderr.take()?)];
    for pipe in &pipes {
        // SAFETY: a plain system call on an owned descriptor that has no other flags.
        unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) };
    }
    Some(pipes)
}

/// Lowers the priority of a runner, so that tasks do not slow down any node on this machine.
fn lower_priority(pid: libc::pid_t, nice: i32) {
    // SAFETY: plain system calls on a child that is not reaped. If they fail, the priority stays as it was.
    unsafe {
        let own = libc::getpriority(libc::PRIO_PROCESS, 0);
        libc::setpriority(libc::PRIO_PROCESS, pid as libc::id_t, own.saturating_add(nice).min(19));
    }
}

/// Describes how a process ended.
fn describe(status: ExitStatus) -> String {
    if let Some(signal) = status.signal() {
        let hint = match signal {
            libc::SIGKILL => "; out of memory, or killed by hand",
            _ => "",
        };
        return match signal_name(signal) {
            Some(name) => format!("runner killed by signal {signal} ({name}{hint})"),
            None => format!("runner killed by signal {signal}"),
        };
    }
    match status.code() {
        Some(code) => format!("runner exited with code {code}"),
        None => format!("runner ended: {status}"),
    }
}

fn signal_name(signal: i32) -> Option<&'static str> {
    Some(match signal {
        libc::SIGHUP => "SIGHUP",
        libc::SIGINT => "SIGINT",
        libc::SIGQUIT => "SIGQUIT",
        libc::SIGILL => "SIGILL",
        libc::SIGTRAP => "SIGTRAP",
        libc::SIGABRT => "SIGABRT",
        libc::SIGBUS => "SIGBUS",
        libc::SIGFPE => "SIGFPE",
        libc::SIGKILL => "SIGKILL",
        libc::SIGSEGV => "SIGSEGV",
        libc::SIGPIPE => "SIGPIPE",
        libc::SIGALRM => "SIGALRM",
        libc::SIGTERM => "SIGTERM",
        libc::SIGXCPU => "SIGXCPU",
        libc::SIGXFSZ => "SIGXFSZ",
        libc::SIGSYS => "SIGSYS",
        _ => return None,
    })
}
