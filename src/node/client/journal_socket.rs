//! Sends a task's request to its journal from the task's own thread; see [`crate::net::local_socket`]. A call by gRPC
//! costs several times as much, and wakes other threads.

use super::Client;
use crate::net::local_socket::{JOURNAL, with_length};
use crate::platform::lock;
use crate::platform::sockets::{BlockingStream, dial, read_answer};
use crate::proto::{StepsRequest, StepsResponse};
use prost::Message;
use std::io::ErrorKind::{Interrupted, NotConnected, TimedOut, UnexpectedEof, WouldBlock};
use std::io::{self, Write};
use std::time::Duration;

/// A request that waits for its answer. Dropping it withdraws the request, unless the leader has it already.
pub struct JournalCall<'a> {
    client: &'a Client,
    socket: Option<BlockingStream>,
    slice: Duration,
    received: Vec<u8>,
}

impl Client {
    /// Like [`Client::journal`], but only inside a task and without retries. Each wait for the answer takes about
    /// `slice` at most.
    pub fn call_journal(
        &self,
        request: &StepsRequest,
        slice: Duration,
    ) -> io::Result<JournalCall<'_>> {
        let door = self.shared.options.door.as_ref().filter(|_| self.check_open().is_ok());
        let (door, idle) = (door.ok_or(NotConnected)?, lock(&self.shared.journal_sockets).pop());
        let mut socket = match idle {
            Some(socket) => socket,
            None => {
                let mut socket = dial(door)?;
                socket.write_all(&[JOURNAL])?;
                socket.set_read_timeout(Some(slice))?;
                socket
            }
        };
        socket.write_all(&with_length(request))?;
        Ok(JournalCall { client: self, socket: Some(socket), slice, received: Vec::new() })
    }
}

impl JournalCall<'_> {
    /// Waits for more of the answer. `None`: it is not complete yet.
    pub fn wait(&mut self) -> io::Result<Option<StepsResponse>> {
        let mut piece = [0; 8 << 10];
        let socket = self.socket.as_ref().ok_or(NotConnected)?;
        let read = match read_answer(socket, &mut piece, self.slice) {
            // The signal's handler may raise, and a finished step should be stored first.
            Err(error) if error.kind() == Interrupted => {
                read_answer(socket, &mut piece, self.slice)
            }
            read => read,
        };
        match read {
            Ok(0) => return Err(UnexpectedEof.into()),
            Ok(count) => self.received.extend_from_slice(&piece[..count]),
            Err(error) if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) => {
                self.client.check_open().map_err(|_| NotConnected)?;
            }
            Err(error) => return Err(error),
        }
        match self.received.split_first_chunk() {
            Some((length, body)) if body.len() == u32::from_be_bytes(*length) as usize => {
                lock(&self.client.shared.journal_sockets).extend(self.socket.take());
                Ok(Some(StepsResponse::decode(body)?))
            }
            _ => Ok(None),
        }
    }
}
