//! Windows has no runner processes. [`spawn`] and [`take_channel`] fail, so the other functions have nothing to act on.
//! `unix.rs` documents them.

use super::{Pipes, Signal};
use crate::platform::system::lacks;
use std::fs::File;
use std::io;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

pub type Channel = std::net::TcpStream;

fn refuse<T>() -> io::Result<T> {
    Err(lacks("runner processes; use WSL for them"))
}

pub(crate) fn spawn(_: Command, _nice: i32) -> io::Result<(Channel, Child, Option<Pipes>)> {
    refuse()
}

pub fn take_channel() -> io::Result<Option<Channel>> {
    refuse()
}

pub(crate) fn send(_: &Channel, _: &[u8], _wait: bool) -> io::Result<usize> {
    refuse()
}

pub(crate) fn wait_for_any(
    _: &Channel,
    _: &[Option<File>; 2],
    _: Option<Duration>,
) -> io::Result<[bool; 3]> {
    refuse()
}

pub fn wait_readable(_: &Channel, _: Duration) -> bool {
    false
}

pub fn descriptor(_: &Channel) -> i32 {
    -1
}

pub(crate) fn signal(_process: u32, _: Signal) {}

pub fn signal_thread(_thread: usize, _signal: i32) {}

pub(in crate::platform) fn group_of(_process: u32) -> Option<u32> {
    None
}

pub(crate) fn wait_unreaped(_: &Child) {}

pub(crate) fn describe(status: ExitStatus) -> String {
    status.to_string()
}

pub fn own_output() -> io::Result<[File; 2]> {
    refuse()
}

pub(crate) fn has_unread(_: &File) -> bool {
    false
}

pub struct NodeWatch;

impl NodeWatch {
    pub fn new(_: &Channel, _node: Option<u32>) -> io::Result<Self> {
        refuse()
    }

    pub fn wait(&self) {}
}

pub struct Home;

impl Home {
    pub fn here() -> Self {
        Home
    }

    pub fn restore(&self) {}
}
