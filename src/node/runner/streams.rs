//! Stores the items of generator tasks, up to a limit, until their readers have received them.
//!
//! ```text
//!   runner ── Waiting ─▶ open ── Item ─▶ stored items (limited) ──────▶ pull: the items from `next` on ──▶ reader
//!   runner ◀──────────── Taken: the reader has all items before `next` ◀── pull ◀─────────────────── reader
//! ```
//!
//! A runner yields only as many items as fit, and ends only when all were received. So a successful attempt leaves no
//! items here. If an attempt dies, its items are lost and the next attempt yields them again; it learns at its start
//! how far the reader is.

use super::frame::{self, Frame};
use super::subprocess::Runner;
use crate::platform::lock;
use bytes::Bytes;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::state::command::Codec;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum length of a Taken frame in bytes.
const TAKEN: usize = 64;

/// Limits for the items that wait for a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamLimits {
    /// Maximum number of items.
    pub items: usize,
    /// Maximum number of bytes of all items. A runner splits a larger item into pieces, which count as items here.
    pub bytes: usize,
    /// How long a generator waits for a sign of its reader.
    pub idle: Duration,
}

impl StreamLimits {
    /// The limits as text for a runner's environment.
    pub(crate) fn to_text(self) -> String {
        format!("{},{},{}", self.items, self.bytes, self.idle.as_millis())
    }

    /// Parses the text of [`StreamLimits::to_text`].
    pub fn from_text(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, ',').map(|part| part.parse::<u64>().ok());
        let (items, bytes) = (parts.next()??, parts.next()??);
        let idle = Duration::from_millis(parts.next()??);
        Some(StreamLimits { items: items as usize, bytes: bytes as usize, idle })
    }
}

/// A reader's request.
#[derive(Clone, Copy, Debug)]
pub struct Pull {
    pub task: TaskId,
    /// Identifies the attempt.
    pub token: FencingToken,
    /// Identifies the reader; a stream has only one.
    pub reader: u128,
    /// The index of the first item that the reader lacks.
    pub next: u64,
    /// The [`crate::content::naming::link`] of the items that the reader has.
    pub chain: u128,
    /// Maximum number of items in the answer.
    pub items: usize,
    /// Maximum number of bytes in the answer, unless the first item is larger.
    pub bytes: usize,
}

/// The answer to a reader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pulled {
    /// False if this attempt yields no items here, not yet or no longer.
    pub open: bool,
    /// The encoding of the items.
    pub codec: Option<Codec>,
    /// The items from `next` on; empty if there were none in time.
    pub items: Vec<Bytes>,
}

/// Why a reader never gets the items.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullRefused {
    #[error("another reader takes the items of this attempt; a stream has one reader")]
    OtherReader,
    /// The requested items are not available.
    #[error("items from {next} on were asked for, those from {first} to {end} are to be had")]
    Gone {
        /// The first requested index.
        next: u64,
        /// The index of the first stored item.
        first: u64,
        /// The index after the last stored item.
        end: u64,
    },
}

/// The streams of this node's attempts, by token.
pub struct Streams {
    limits: StreamLimits,
    open: Mutex<BTreeMap<FencingToken, Stream>>,
    /// Notified when a stream is opened.
    opened: Notify,
}

struct Stream {
    task: TaskId,
    seq: u64,
    codec: Codec,
    runner: Arc<Runner>,
    /// The runner waits for a Taken frame.
    waiting: bool,
    /// `None` until the first request.
    reader: Option<u128>,
    /// The index of the first stored item.
    first: u64,
    items: VecDeque<Bytes>,
    bytes: usize,
    /// Notified when there is an item or the end.
    news: Arc<Notify>,
}

/// The result of one check of a stream.
enum Look {
    Absent,
    Found(Pulled),
    Wait(Arc<Notify>),
}

impl Streams {
    pub fn new(limits: StreamLimits) -> Self {
        Streams { limits, open: Mutex::default(), opened: Notify::new() }
    }

    /// Returns the requested items. Waits at most `patience` for the first one.
    pub async fn pull(&self, pull: Pull, patience: Duration) -> Result<Pulled, PullRefused> {
        let mut seen = false;
        let wait = async {
            loop {
                // Registered before the check, so that no notification is missed.
                let opened = self.opened.notified();
                match self.look(&pull)? {
                    Look::Found(pulled) => return Ok(pulled),
                    // The stream existed and has ended.
                    Look::Absent if seen => return Ok(Pulled::default()),
                    Look::Absent => opened.await,
                    Look::Wait(news) => {
                        seen = true;
                        news.notified().await;
                    }
                }
            }
        };
        match tokio::time::timeout(patience, wait).await {
            Ok(found) => found,
            Err(_) => Ok(Pulled { open: seen, ..Pulled::default() }),
        }
    }

    /// The process of a generator that waits for its reader.
    pub(crate) fn process_of(&self, token: FencingToken) -> Option<u32> {
        lock(&self.open).get(&token).filter(|stream| stream.waiting).map(|stream| stream.runner.pid)
    }

    fn look(&self, pull: &Pull) -> Result<Look, PullRefused> {
        let mut open = lock(&self.open);
        match open.get_mut(&pull.token).filter(|stream| stream.task == pull.task) {
            None => Ok(Look::Absent),
            Some(stream) => stream.look(pull),
        }
    }
}

impl Stream {
    fn look(&mut self, pull: &Pull) -> Result<Look, PullRefused> {
        if self.reader.is_none() {
            (self.reader, self.first) = (Some(pull.reader), pull.next);
            self.waiting = false;
            self.tell(pull);
        } else if self.reader != Some(pull.reader) {
            return Err(PullRefused::OtherReader);
        } else {
            self.forget(pull)?;
        }
        let mut left = pull.bytes;
        let mut items = Vec::new();
        for item in self.items.iter().take(pull.items) {
            if item.len() > left && !items.is_empty() {
                break;
            }
            left = left.saturating_sub(item.len());
            items.push(item.clone());
        }
        if items.is_empty() && pull.items > 0 {
            return Ok(Look::Wait(Arc::clone(&self.news)));
        }
        Ok(Look::Found(Pulled { open: true, codec: Some(self.codec), items }))
    }

    /// Drops the items before `pull.next`, which the reader has received.
    fn forget(&mut self, pull: &Pull) -> Result<(), PullRefused> {
        let (next, first, end) = (pull.next, self.first, self.first + self.items.len() as u64);
        if next < first || next > end {
            return Err(PullRefused::Gone { next, first, end });
        }
        for item in self.items.drain(..(next - first) as usize) {
            self.bytes -= item.len();
        }
        self.first = next;
        if next > first || self.waiting {
            self.tell(pull);
            // If `next` is unchanged, the runner continues to wait without another Waiting frame.
            self.waiting &= next == first;
        }
        Ok(())
    }

    /// Sends the Taken frame. The lock is held, so that the frame cannot arrive after those of the next run.
    fn tell(&self, pull: &Pull) {
        let taken = Frame::Taken { seq: self.seq, next: pull.next, chain: pull.chain };
        let mut bytes = Vec::with_capacity(TAKEN);
        // The frame always fits.
        if frame::encode(&taken, TAKEN, &mut bytes).is_ok() {
            self.runner.send(&bytes);
        }
    }
}

/// The stream of a runner's present run, if it has one. It ends with the run.
pub(super) struct Outflow<'a> {
    streams: &'a Streams,
    runner: &'a Arc<Runner>,
    open: Option<(u64, FencingToken)>,
}

impl<'a> Outflow<'a> {
    pub(super) fn new(streams: &'a Streams, runner: &'a Arc<Runner>) -> Self {
        Outflow { streams, runner, open: None }
    }

    /// The run waits for its reader; the last Taken frame that it received had this `next`. `attempt` identifies the
    /// run's task. The first call opens the stream.
    pub(super) fn wait(
        &mut self,
        seq: u64,
        next: u64,
        attempt: Option<(TaskId, FencingToken, Codec)>,
    ) -> Result<(), String> {
        let Some((task, token, codec)) = attempt else {
            return Err("it waits for the reader of what it does not run".to_owned());
        };
        self.open = Some((seq, token));
        let mut open = lock(&self.streams.open);
        if let Some(stream) = open.get_mut(&token) {
            // Otherwise a newer Taken frame is already on its way to the runner.
            stream.waiting = stream.reader.is_none() || stream.first == next;
            return Ok(());
        }
        let stream = Stream {
            task,
            seq,
            codec,
            runner: Arc::clone(self.runner),
            waiting: true,
            reader: None,
            first: 0,
            items: VecDeque::new(),
            bytes: 0,
            news: Arc::default(),
        };
        open.insert(token, stream);
        drop(open);
        self.streams.opened.notify_waiters();
        Ok(())
    }

    /// The run yielded an item.
    pub(super) fn add(&self, seq: u64, index: u64, body: &[u8]) -> Result<(), String> {
        let (mut open, limits) = (lock(&self.streams.open), &self.streams.limits);
        let stream = match self.open {
            Some((run, token)) if run == seq => open.get_mut(&token),
            _ => None,
        };
        let Some(stream) = stream.filter(|stream| stream.reader.is_some()) else {
            return Err("it yielded before it had a reader".to_owned());
        };
        let due = stream.first + stream.items.len() as u64;
        if index != due {
            return Err(format!("it yielded item {index} where {due} was due"));
        }
        if stream.items.len() >= limits.items || stream.bytes + body.len() > limits.bytes {
            return Err(format!("it yielded more than is held of a stream ({limits:?})"));
        }
        stream.bytes += body.len();
        stream.items.push_back(Bytes::copy_from_slice(body));
        stream.news.notify_one();
        Ok(())
    }

    /// The run has ended.
    pub(super) fn close(&mut self) {
        if let Some((_, token)) = self.open.take()
            && let Some(stream) = lock(&self.streams.open).remove(&token)
        {
            stream.news.notify_one();
        }
    }
}

impl Drop for Outflow<'_> {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(test)]
#[path = "streams_tests.rs"]
mod tests;
