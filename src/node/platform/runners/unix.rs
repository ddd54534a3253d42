//! Runner processes on Unix.
//!
//! A runner leads its own process group: Ctrl-C in the terminal does not reach it, and it can be killed together with
//! the programs of its tasks. Its channel is its stdin, so that `std` can use `posix_spawn`.

use super::{Pipes, Signal};
use crate::platform::system::{is_linux, lacks};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, Mode};
use rustix::io::Errno;
use rustix::process::{self, Pid, WaitId, WaitIdOptions};
use signal_hook::low_level::signal_name;
use socket2::{Domain, SockRef, Socket, Type};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// One end of the connection between a node and a runner.
pub type Channel = std::os::unix::net::UnixStream;

/// Size of a channel's buffers in bytes, about the default of Linux. That of macOS is 8 KiB.
const BUFFER: usize = 256 << 10;
/// Time between checks of a process whose end gives no event.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// `None` for 0, which system calls would take for this process's own group.
fn pid(process: u32) -> Option<Pid> {
    Pid::from_raw(process.try_into().ok()?)
}

/// Starts a runner whose priority is lower by `nice`. The node's end of the channel does not block, since macOS ignores
/// `MSG_DONTWAIT` in `send`.
pub(crate) fn spawn(
    mut command: Command,
    nice: i32,
) -> io::Result<(Channel, Child, Option<Pipes>)> {
    let (ours, theirs) = Socket::pair(Domain::UNIX, Type::STREAM, None)?;
    ours.set_nonblocking(true)?;
    for end in [&ours, &theirs].into_iter().filter(|_| !is_linux()) {
        // Smaller buffers work too.
        let _ = end.set_send_buffer_size(BUFFER).and(end.set_recv_buffer_size(BUFFER));
    }
    command.stdin(OwnedFd::from(theirs)).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.process_group(0).spawn()?;
    // If this fails, the priority stays as it was.
    let _ = process::getpriority_process(None).and_then(|own| {
        process::setpriority_process(
            Some(Pid::from_child(&child)),
            own.saturating_add(nice).min(19),
        )
    });
    let pipes = pipes(&mut child);
    Ok((ours.into(), child, pipes))
}

fn pipes(child: &mut Child) -> Option<Pipes> {
    let pipes = [OwnedFd::from(child.stdout.take()?), OwnedFd::from(child.stderr.take()?)];
    pipes.iter().try_for_each(|pipe| rustix::io::ioctl_fionbio(pipe, true)).ok()?;
    Some(pipes.map(File::from))
}

/// Sends as much as there is space for on the node's end of a channel. With `wait`, waits for space first.
pub(crate) fn send(channel: &Channel, bytes: &[u8], wait: bool) -> io::Result<usize> {
    if wait {
        poll(&mut [PollFd::new(channel, PollFlags::OUT)], None)?;
    }
    SockRef::from(channel).send_with_flags(bytes, libc::MSG_NOSIGNAL)
}

/// Waits until the channel or a pipe can be read, and returns which ones to read. Output that was written before a
/// frame is reported together with the frame. Fails as `TimedOut`.
pub(crate) fn wait_for_any(
    channel: &Channel,
    pipes: &[Option<File>; 2],
    timeout: Option<Duration>,
) -> io::Result<[bool; 3]> {
    let pipe = |at: usize| pipes[at].as_ref().map_or(channel.as_fd(), AsFd::as_fd);
    // macOS reports a descriptor that is listed twice only once, so the open pipes come first and the rest is cut off.
    let first = usize::from(pipes[0].is_none());
    let sources = [channel.as_fd(), pipe(first), pipe(1)];
    let mut sources = sources.map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN));
    let count = 1 + pipes.iter().flatten().count();
    if wait(&mut sources[..count], timeout)? == 0 {
        return Err(io::ErrorKind::TimedOut.into());
    }
    let ready = sources.map(|source| !source.revents().is_empty());
    // Linux checks the sources in the order of the list. Other systems may not.
    let is_uncertain = ready[0] && !is_linux();
    let output = |at: usize| pipes[at].is_some() && (ready[1 + at - first] || is_uncertain);
    Ok([ready[0], output(0), output(1)])
}

/// Waits until the channel can be read. Returns false after the timeout or a signal.
pub fn wait_readable(channel: &Channel, timeout: Duration) -> bool {
    wait(&mut [PollFd::new(channel, PollFlags::IN)], Some(timeout)).is_ok_and(|count| count > 0)
}

fn wait(sources: &mut [PollFd<'_>], timeout: Option<Duration>) -> io::Result<usize> {
    Ok(poll(sources, timeout.and_then(|time| Timespec::try_from(time).ok()).as_ref())?)
}

/// The number by which Python's event loops know a channel.
pub fn descriptor(channel: &Channel) -> i32 {
    channel.as_raw_fd()
}

/// Signals a process, unless it is gone.
pub(crate) fn signal(process: u32, signal: Signal) {
    let Some(pid) = pid(process) else { return };
    let _ = match signal {
        Signal::Cancel => process::kill_process(pid, process::Signal::USR1),
        Signal::Stop => process::kill_process(pid, process::Signal::STOP),
        Signal::Kill => process::kill_process(pid, process::Signal::KILL),
        // Group 1 would mean all processes of this user.
        Signal::KillGroup if pid.is_init() => Ok(()),
        Signal::KillGroup => process::kill_process_group(pid, process::Signal::KILL),
    };
}

/// Signals a running thread of this process.
pub fn signal_thread(thread: usize, signal: i32) {
    // SAFETY: the thread has not ended, so its id is valid.
    unsafe { libc::pthread_kill(thread as libc::pthread_t, signal) };
}

/// The process group of a process.
pub(in crate::platform) fn group_of(process: u32) -> Option<u32> {
    // SAFETY: a plain system call. rustix's version does not expect the group 0, which kernel threads have.
    unsafe { libc::getpgid(process.try_into().ok()?) }.try_into().ok()
}

/// Blocks until a child has ended, but leaves it a zombie, so that its id is not reused.
pub(crate) fn wait_unreaped(child: &Child) {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    loop {
        match process::waitid(WaitId::Pid(Pid::from_child(child)), options) {
            Err(Errno::INTR) => {}
            // macOS also reports a child that is only stopped, again and again.
            Ok(Some(status)) if status.stopped() => std::thread::sleep(CHECK_EVERY / 10),
            _ => return,
        }
    }
}

/// Describes how a runner ended.
pub(crate) fn describe(status: ExitStatus) -> String {
    let hint = match status.signal() {
        Some(libc::SIGKILL) => "; out of memory, or killed by hand",
        _ => "",
    };
    match (status.signal().map(|signal| (signal, signal_name(signal))), status.code()) {
        (Some((signal, Some(name))), _) => {
            format!("runner killed by signal {signal} ({name}{hint})")
        }
        (Some((signal, None)), _) => format!("runner killed by signal {signal}"),
        (None, Some(code)) => format!("runner exited with code {code}"),
        (None, None) => format!("runner ended: {status}"),
    }
}

/// In a runner: moves the channel away from descriptor 0, which tasks would use as their stdin. `None`: that is no
/// socket.
pub fn take_channel() -> io::Result<Option<Channel>> {
    let stdin = rustix::stdio::stdin();
    if !rustix::fs::fstat(stdin).is_ok_and(|x| FileType::from_raw_mode(x.st_mode).is_socket()) {
        return Ok(None);
    }
    let channel = stdin.try_clone_to_owned()?;
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    Ok(Some(channel.into()))
}

/// In a runner: the writing ends of its pipes, for [`has_unread`]. Only Linux tells a writer what a pipe holds.
pub fn own_output() -> io::Result<[File; 2]> {
    if !is_linux() {
        return Err(lacks("count of the unread bytes in a pipe"));
    }
    let copy = |pipe: BorrowedFd<'_>| pipe.try_clone_to_owned().map(File::from);
    Ok([copy(rustix::stdio::stdout())?, copy(rustix::stdio::stderr())?])
}

/// True if a pipe holds bytes. Other files, such as `/dev/null`, have no reader that could confuse them.
pub(crate) fn has_unread(pipe: &File) -> bool {
    rustix::io::ioctl_fionread(pipe).is_ok_and(|count| count > 0)
}

/// In a runner: notices the end of its node.
pub struct NodeWatch {
    channel: Channel,
    parent: Option<Pid>,
    node: Option<Pid>,
}

impl NodeWatch {
    /// `node` is the process id of the node, if it is known.
    pub fn new(channel: &Channel, node: Option<u32>) -> io::Result<Self> {
        let (channel, parent) = (channel.try_clone()?, process::getppid());
        Ok(NodeWatch { channel, parent, node: node.and_then(pid).or(parent) })
    }

    /// Blocks until the node has closed the channel or is gone.
    pub fn wait(&self) {
        // A forked copy of the node may keep the channel open after the node has died.
        let is_gone = |node| process::test_kill_process(node) == Err(Errno::SRCH);
        while !self.hangs_up()
            && process::getppid() == self.parent
            && !self.node.is_some_and(is_gone)
        {}
    }

    /// Waits a moment for the node to close both directions. If it closes only its sending half, the runner exits in
    /// order; only Linux tells the two apart.
    fn hangs_up(&self) -> bool {
        if !is_linux() {
            std::thread::sleep(CHECK_EVERY);
            return false;
        }
        let mut channel = [PollFd::new(&self.channel, PollFlags::empty())];
        wait(&mut channel, Some(CHECK_EVERY)).is_ok_and(|count| count > 0)
    }
}

/// The working directory and the umask of a runner, to restore after each task. They are always set again, which takes
/// two system calls; a check would take as many.
pub struct Home {
    /// `None` if the directory cannot be opened; then it is not restored.
    folder: Option<File>,
    umask: Mode,
}

impl Home {
    /// The present state of the process.
    pub fn here() -> Self {
        let umask = process::umask(Mode::RWXG | Mode::RWXO);
        process::umask(umask);
        Home { folder: File::open(".").ok(), umask }
    }

    pub fn restore(&self) {
        process::umask(self.umask);
        // This fails if the process has lost its permissions. The next task then starts in the present directory.
        let _ = self.folder.as_ref().map(process::fchdir);
    }
}
