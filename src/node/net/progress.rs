//! Lets a transfer last as long as its bytes move.
//!
//! On a slow link, pings and small calls wait behind megabytes of a transfer, and the sender cannot see these move:
//! they lie in the buffers of kernels and proxies. So the receiver says that they arrive.
//!
//! ```text
//!   sender ── bytes ──▶ receiver ── an empty frame every 250 ms ──▶ sender
//! ```
//!
//! HTTP/2 demands that frames of unknown type are ignored, so other programs are not disturbed.

use crate::platform::lock;
use futures::task::AtomicWaker;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::time::{Instant, Sleep};

/// Length 0, a type from the experimental range, no flags, stream 0.
const RECEIPT: &[u8] = &[0, 0, 0, 0xf7, 0, 0, 0, 0, 0];
const RECEIPT_EVERY: Duration = Duration::from_millis(250);
/// A read of this size is part of a transfer. Heartbeats and pings are smaller.
const BULK: usize = 1 << 10;
/// The time limit of hyper's pings, which it applies even while bytes arrive. [`Silence`] takes its place.
pub(crate) const NO_PING_TIMEOUT: Duration = Duration::from_hours(24);

pub(super) type Writer<'a> = Pin<&'a mut (dyn AsyncWrite + Unpin)>;

/// When a transfer last moved. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    moved: Arc<Mutex<Option<Instant>>>,
    /// The same for the group of transfers that this one belongs to.
    group: Option<Arc<Mutex<Option<Instant>>>>,
}

impl Progress {
    /// The progress of one of the transfers that this stands for.
    pub(crate) fn part(&self) -> Progress {
        Progress { moved: Arc::default(), group: Some(self.moved.clone()) }
    }

    pub(crate) fn mark(&self) {
        let now = Some(Instant::now());
        self.group.iter().chain([&self.moved]).for_each(|moved| *lock(moved) = now);
    }

    /// The last move, if it was after `since`.
    pub(super) fn after(&self, since: Instant) -> Option<Instant> {
        lock(&self.moved).filter(|moved| *moved > since)
    }

    /// Waits for `work`; `None` once nothing has moved for `patience`.
    pub(crate) async fn limit<T>(
        &self,
        patience: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let (mut work, mut since) = (pin!(work), Instant::now());
        loop {
            match tokio::time::timeout(patience.saturating_sub(since.elapsed()), work.as_mut())
                .await
            {
                Ok(result) => return Some(result),
                Err(_) => since = self.after(since)?,
            }
        }
    }
}

/// Lets a service send receipts on the connection of its caller.
#[derive(Clone, Debug, Default)]
pub struct Receipts(Arc<(AtomicBool, AtomicWaker)>);

impl Receipts {
    /// Waits for `work`. The caller's transfer counts as moving while `onward` moves, since it waits for that.
    pub(crate) async fn during<T>(&self, onward: &Progress, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let since = Instant::now();
            if let Ok(result) = tokio::time::timeout(RECEIPT_EVERY * 4, work.as_mut()).await {
                return result;
            }
            if onward.after(since).is_some() {
                let (is_wanted, reader) = &*self.0;
                is_wanted.store(true, Relaxed);
                reader.wake();
            }
        }
    }
}

/// Closes a connection on which no byte arrives, not even the answer to a ping.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Silence {
    /// hyper sends a ping after this time.
    pub ping_after: Duration,
    /// The time for the answer.
    pub timeout: Duration,
}

/// Watches the bytes of one HTTP/2 connection.
pub(super) struct Traffic {
    progress: Progress,
    pub(super) receipts: Receipts,
    silence: Option<(Silence, Pin<Box<Sleep>>)>,
    heard: Instant,
    /// The timer runs for the answer to a ping. It starts anew for that, in case this process was the paused one.
    is_pinged: bool,
    /// When the last receipt was sent.
    confirmed: Instant,
    /// HTTP/2 has written whole frames, so another one may follow.
    is_between_frames: bool,
    /// The rest of a receipt.
    owed: &'static [u8],
    is_blocked: bool,
}

impl Traffic {
    pub(super) fn new(progress: Progress, silence: Option<Silence>) -> Self {
        Traffic {
            progress,
            receipts: Receipts::default(),
            silence: silence.map(|it| (it, Box::pin(tokio::time::sleep(it.ping_after)))),
            heard: Instant::now(),
            is_pinged: false,
            confirmed: Instant::now(),
            is_between_frames: false,
            owed: &[],
            is_blocked: false,
        }
    }

    /// Notes the bytes that were read from `wire`, and sends a receipt if one is due.
    pub(super) fn on_read(&mut self, news: &[u8], wire: Writer<'_>, context: &mut Context<'_>) {
        self.hear();
        if news.len() >= BULK || news.ends_with(RECEIPT) {
            self.progress.mark();
        }
        let is_due = news.len() >= BULK && self.heard - self.confirmed >= RECEIPT_EVERY;
        self.send_receipt(is_due, wire, context);
    }

    /// Nothing can be read now. Ready once the connection has been silent for too long.
    pub(super) fn poll_idle(
        &mut self,
        wire: Writer<'_>,
        context: &mut Context<'_>,
    ) -> Poll<io::Error> {
        let (is_wanted, reader) = &*self.receipts.0;
        reader.register(context.waker());
        let is_due = is_wanted.swap(false, Relaxed);
        self.send_receipt(is_due, wire, context);
        self.poll_silence(context)
    }

    fn send_receipt(&mut self, is_due: bool, mut wire: Writer<'_>, context: &mut Context<'_>) {
        if is_due && self.is_between_frames && self.owed.is_empty() {
            (self.owed, self.confirmed) = (RECEIPT, self.heard);
        }
        // The next read or write finds any error.
        if !self.owed.is_empty() && self.poll_owed(wire.as_mut(), context).is_ready() {
            let _ = wire.poll_flush(context);
        }
    }

    /// Writes to `wire` with `write`, after the rest of a receipt.
    pub(super) fn poll_write(
        &mut self,
        mut wire: Writer<'_>,
        context: &mut Context<'_>,
        write: impl FnOnce(Writer<'_>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.is_between_frames = false;
        let written = match self.poll_owed(wire.as_mut(), context)? {
            Poll::Ready(()) => write(wire, context),
            Poll::Pending => Poll::Pending,
        };
        // HTTP/2 may not read while it cannot write. Then the room that the other end makes is its sign of life.
        match (std::mem::replace(&mut self.is_blocked, written.is_pending()), written) {
            (_, Poll::Pending) => self.poll_silence(context).map(Err),
            (was_blocked, written) => {
                if was_blocked {
                    self.hear();
                }
                written
            }
        }
    }

    pub(super) fn on_flushed(&mut self) {
        self.is_between_frames = true;
    }

    fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let Some((silence, timer)) = &mut self.silence else { return Poll::Pending };
        loop {
            ready!(timer.as_mut().poll(context));
            if self.is_pinged {
                let problem = format!("no sign of life for {:.1?}", self.heard.elapsed());
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, problem));
            }
            let (now, ping) = (Instant::now(), self.heard + silence.ping_after);
            self.is_pinged = ping <= now;
            timer.as_mut().reset(if self.is_pinged { now + silence.timeout } else { ping });
        }
    }

    fn hear(&mut self) {
        (self.heard, self.is_pinged) = (Instant::now(), false);
    }

    fn poll_owed(
        &mut self,
        mut wire: Writer<'_>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.owed.is_empty() {
            match ready!(wire.as_mut().poll_write(context, self.owed))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.owed = &self.owed[written..],
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::socket::Socket;
    use crate::net::tunnel::{Pipe, pipes};
    use crate::platform::spawn;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tonic::transport::server::Connected;

    const SECOND: Duration = Duration::from_secs(1);
    const SILENCE: Silence =
        Silence { ping_after: Duration::from_secs(5), timeout: Duration::from_secs(2) };

    fn watched(pipe: Pipe, progress: &Progress) -> Socket {
        Socket::dialled(pipe.into()).watched(progress.clone(), Some(SILENCE))
    }

    /// Reads 8 KiB ten times a second, for a minute.
    async fn read_slowly(mut socket: Socket) -> Socket {
        for _ in 0..600 {
            socket.read_exact(&mut [0; 8 << 10]).await.unwrap();
            tokio::time::sleep(SECOND / 10).await;
        }
        socket
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_and_its_calls_wait_while_bytes_arrive_and_no_longer() {
        let ((near, far), progress, begun) = (pipes(), Progress::default(), Instant::now());
        let mut far = watched(far, &Progress::default());
        far.flush().await.unwrap();
        let _frozen_afterwards = spawn(read_slowly(far));
        let (mut reader, mut writer) = tokio::io::split(watched(near, &progress));
        spawn(async move { writer.write_all(&vec![1; 600 * (8 << 10)]).await });
        let mut receipts = Vec::new();
        let connection = async { (reader.read_to_end(&mut receipts).await, begun.elapsed()) };
        let call =
            async { (progress.limit(SECOND, std::future::pending::<()>()).await, begun.elapsed()) };
        let ((read, closed), (answer, given_up)) = tokio::join!(connection, call);
        assert_eq!((answer, given_up.as_secs()), (None, 60));
        assert_eq!((read.unwrap_err().kind(), closed.as_secs()), (io::ErrorKind::TimedOut, 66));
        assert!(receipts.chunks(RECEIPT.len()).all(|frame| frame == RECEIPT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_waits_while_its_receiver_passes_the_bytes_on() {
        let ((near, far), progress, begun) = (pipes(), Progress::default(), Instant::now());
        let (mut near, mut far) = (watched(near, &progress), watched(far, &Progress::default()));
        let (receipts, onward) = (far.connect_info().receipts, Progress::default());
        far.flush().await.unwrap();
        spawn(async move { far.read(&mut [0]).await });
        spawn(async move { near.read_to_end(&mut Vec::new()).await });
        let copy = onward.part();
        let copying = async move {
            for _ in 0..40 {
                tokio::time::sleep(SECOND / 10).await;
                copy.mark();
            }
            std::future::pending::<()>().await;
        };
        spawn(async move { receipts.during(&onward, copying).await });
        progress.limit(SECOND * 2, std::future::pending::<()>()).await;
        assert_eq!(begun.elapsed().as_secs(), 6);
    }

    #[tokio::test(start_paused = true)]
    async fn no_receipt_interrupts_a_frame() {
        let (mut near, far) = pipes();
        let mut far = watched(far, &Progress::default());
        far.write_all(b"half").await.unwrap();
        let reading = spawn(read_slowly(far));
        near.write_all(&vec![1; 600 * (8 << 10)]).await.unwrap();
        drop(reading.await.unwrap());
        let mut said = Vec::new();
        near.read_to_end(&mut said).await.unwrap();
        assert_eq!(said, b"half");
    }
}
