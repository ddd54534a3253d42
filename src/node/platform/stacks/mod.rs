//! What the stacks of tasks need of the system: a socket that reaches a busy runner, and a dump by Python's
//! `faulthandler` that interrupts no thread.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod os;

pub use os::Dumper;
pub(crate) use os::{connect, listen, remove};
