//! Sockets and dumps for stacks on Unix.

use crate::platform::system::is_linux;
use socket2::{Domain, SockAddr, Socket, Type};
use std::io::{self, BufRead, BufReader, PipeReader, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::ptr::{null, null_mut};

/// It is never sent, and programs have no reason to register it with `faulthandler`.
const SIGNAL: i32 = libc::SIGURG;
const BACKLOG: i32 = 16;

/// On Linux the name is no file. The temporary folder of macOS is too long for a socket.
fn path(name: &str) -> String {
    format!("{}hustings-stack-{name}", if is_linux() { "\0" } else { "/tmp/" })
}

pub(crate) fn listen(name: &str) -> io::Result<UnixListener> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&SockAddr::unix(path(name))?)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Fails at once if the backlog of a frozen runner is full.
pub(crate) fn connect(name: &str) -> io::Result<UnixStream> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.connect(&SockAddr::unix(path(name))?)?;
    socket.set_nonblocking(false)?;
    Ok(socket.into())
}

pub(crate) fn remove(name: &str) {
    if !is_linux() {
        let _ = std::fs::remove_file(path(name));
    }
}

/// Lists the Python frames of all threads without the interpreter's lock.
///
/// `faulthandler` offers that only as the handler of a signal, and a signal would interrupt the task's system calls.
/// So the handler is called as a function.
pub struct Dumper {
    handler: extern "C" fn(i32),
    reader: PipeReader,
    writer: PipeWriter,
}

impl Dumper {
    /// `register` calls `faulthandler.register` with a signal and a descriptor.
    pub fn new(register: impl FnOnce(i32, i32) -> bool) -> Option<Self> {
        let (reader, writer) = io::pipe().ok()?;
        // SAFETY: zeros are a valid `sigaction`. `faulthandler` installs a handler that takes only the signal.
        unsafe {
            let [mut before, mut after]: [libc::sigaction; 2] = std::mem::zeroed();
            libc::sigaction(SIGNAL, null(), &mut before);
            let is_registered = register(SIGNAL, writer.as_raw_fd());
            libc::sigaction(SIGNAL, null(), &mut after);
            libc::sigaction(SIGNAL, &before, null_mut());
            (is_registered && after.sa_sigaction != before.sa_sigaction).then(|| {
                let handler = std::mem::transmute::<usize, extern "C" fn(i32)>(after.sa_sigaction);
                Dumper { handler, reader, writer }
            })
        }
    }

    /// One call at a time.
    pub(crate) fn dump(&self) -> String {
        let mut text = Vec::new();
        let write = || {
            self.call();
            (&self.writer).write_all(&[0])
        };
        std::thread::scope(|scope| {
            if std::thread::Builder::new().spawn_scoped(scope, write).is_ok() {
                let _ = BufReader::new(&self.reader).read_until(0, &mut text);
            }
        });
        String::from_utf8_lossy(&text).into_owned()
    }

    /// If the task continues at this moment, the handler may read a frame that is gone. So on Linux it runs in a child
    /// with a copy of the memory. A copy would delay a large process, so there the child shares it, and may crash.
    fn call(&self) {
        #[cfg(target_os = "linux")]
        if is_linux() {
            extern "C" fn run(dumper: *mut libc::c_void) -> i32 {
                // SAFETY: the child has its own handlers, and the dumper outlives it.
                unsafe {
                    for signal in [libc::SIGSEGV, libc::SIGBUS, libc::SIGALRM] {
                        libc::signal(signal, libc::_exit as *const () as usize);
                    }
                    libc::alarm(1);
                    ((*dumper.cast::<Dumper>()).handler)(SIGNAL);
                }
                0
            }
            let mut stack = vec![0_u128; 16 << 10];
            const MAX_COPIED_BYTES: u64 = 1 << 30;
            let bytes = crate::platform::process_tree::own_memory(std::process::id());
            let memory = if bytes > Some(MAX_COPIED_BYTES) { libc::CLONE_VM } else { 0 };
            // Without an exit signal, a `wait` of the task does not see the child.
            let flags = memory | libc::CLONE_VFORK | libc::CLONE_FILES;
            let (top, dumper) = (stack.as_mut_ptr_range().end, std::ptr::from_ref(self).cast_mut());
            // SAFETY: this thread waits until the child has ended, and the handler is async-signal-safe.
            unsafe {
                if let child @ 1.. = libc::clone(run, top.cast(), flags, dumper.cast()) {
                    libc::waitpid(child, null_mut(), libc::__WALL);
                    return;
                }
            }
        }
        (self.handler)(SIGNAL);
    }
}
