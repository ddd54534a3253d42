//! Windows has neither runner processes nor `faulthandler.register`. `unix.rs` documents these items.

use crate::platform::system::lacks;
use std::io;
use std::net::{TcpListener, TcpStream};

pub(crate) fn listen(_name: &str) -> io::Result<TcpListener> {
    Err(lacks("runner processes"))
}

pub(crate) fn connect(_name: &str) -> io::Result<TcpStream> {
    Err(lacks("runner processes"))
}

pub(crate) fn remove(_name: &str) {}

pub struct Dumper;

impl Dumper {
    pub fn new(_register: impl FnOnce(i32, i32) -> bool) -> Option<Self> {
        None
    }

    pub(crate) fn dump(&self) -> String {
        String::new()
    }
}
