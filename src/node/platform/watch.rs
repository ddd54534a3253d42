//! A watch channel that wakes its waiters in first-come order. tokio's wakes them in random order, which a seeded
//! simulation cannot repeat.

use super::lock;
use openraft_rt::watch::{self, RecvError, SendError, WatchReceiver, WatchSender};
use openraft_rt::{OptionalSend, OptionalSync};
use std::future::poll_fn;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::{Context, Poll, Waker};

struct Channel<T> {
    value: RwLock<T>,
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    waiters: Mutex<Waiters>,
}

/// The receivers that wait for the next version, each with its ticket.
#[derive(Default)]
struct Waiters {
    wakers: Vec<(u64, Waker)>,
    next_ticket: u64,
}

/// The entry of a receiver in [`Waiters`]. It outlives a cancelled wait, since openraft begins and cancels several
/// waits for each message.
struct Registration {
    ticket: u64,
    /// The entry is gone once the version is another.
    version: u64,
    waker: Waker,
}

impl<T> Channel<T> {
    // A panic during a replacement leaves the old or the new value; both are valid.
    fn read(&self) -> RwLockReadGuard<'_, T> {
        self.value.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.value.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn bump(&self) {
        let waiters = lock(&self.waiters);
        self.version.fetch_add(1, SeqCst);
        wake_all(waiters);
    }
}

fn wake_all(mut waiters: MutexGuard<'_, Waiters>) {
    // Mostly there is one, and the list then keeps its memory.
    let last = waiters.wakers.pop();
    let earlier =
        if waiters.wakers.is_empty() { Vec::new() } else { std::mem::take(&mut waiters.wakers) };
    // Waking may drop a task, and with it a receiver of this channel.
    drop(waiters);
    earlier.into_iter().chain(last).for_each(|(_, waker)| waker.wake());
}

pub struct Sender<T>(Arc<Channel<T>>);

/// The receiving half. `seen` is the last version that it returned.
pub struct Receiver<T> {
    channel: Arc<Channel<T>>,
    seen: u64,
    registration: Option<Registration>,
}

pub(crate) fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let channel = Arc::new(Channel {
        value: RwLock::new(value),
        version: AtomicU64::new(0),
        senders: AtomicUsize::new(1),
        receivers: AtomicUsize::new(1),
        waiters: Mutex::default(),
    });
    (Sender(channel.clone()), Receiver { channel, seen: 0, registration: None })
}

impl<T> Sender<T> {
    /// Changes the value in place. Receivers are woken if `change` returns true.
    pub(crate) fn modify(&self, change: impl FnOnce(&mut T) -> bool) -> bool {
        let changed = change(&mut self.0.write());
        if changed {
            self.0.bump();
        }
        changed
    }

    /// A receiver that has seen the present value.
    pub fn receiver(&self) -> Receiver<T> {
        self.0.receivers.fetch_add(1, SeqCst);
        Receiver { channel: self.0.clone(), seen: self.0.version.load(SeqCst), registration: None }
    }

    pub fn value(&self) -> RwLockReadGuard<'_, T> {
        self.0.read()
    }
}

impl<T> Receiver<T> {
    pub fn value(&self) -> RwLockReadGuard<'_, T> {
        self.channel.read()
    }

    /// Waits until the value differs from the last seen one. Returns false once all senders are dropped.
    pub async fn wait(&mut self) -> bool {
        poll_fn(|context| self.poll_change(context)).await
    }

    fn poll_change(&mut self, context: &Context<'_>) -> Poll<bool> {
        let waker = context.waker();
        let is_registered =
            |it: &Registration| it.version == self.seen && it.waker.will_wake(waker);
        let is_unchanged = self.channel.version.load(SeqCst) == self.seen;
        if is_unchanged && !self.registration.as_ref().is_some_and(is_registered) {
            self.register(waker);
        }
        // Read in this order, so that the last change of a dropped sender is not missed.
        let is_closed = self.channel.senders.load(SeqCst) == 0;
        let version = self.channel.version.load(SeqCst);
        let has_changed = std::mem::replace(&mut self.seen, version) != version;
        if has_changed || is_closed { Poll::Ready(has_changed) } else { Poll::Pending }
    }

    fn register(&mut self, waker: &Waker) {
        self.unregister();
        let mut waiters = lock(&self.channel.waiters);
        let (ticket, version) = (waiters.next_ticket, self.channel.version.load(SeqCst));
        waiters.next_ticket += 1;
        waiters.wakers.push((ticket, waker.clone()));
        self.registration = Some(Registration { ticket, version, waker: waker.clone() });
    }

    fn unregister(&mut self) {
        let is_listed = |own: &Registration| own.version == self.channel.version.load(SeqCst);
        if let Some(own) = self.registration.take().filter(is_listed) {
            lock(&self.channel.waiters).wakers.retain(|(ticket, _)| *ticket != own.ticket);
        }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, SeqCst);
        Sender(self.0.clone())
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.channel.receivers.fetch_add(1, SeqCst);
        Receiver { channel: self.channel.clone(), seen: self.seen, registration: None }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, SeqCst) == 1 {
            wake_all(lock(&self.0.waiters));
        }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.unregister();
        self.channel.receivers.fetch_sub(1, SeqCst);
    }
}

/// This channel as openraft's watch type.
pub struct FifoWatch;

impl watch::Watch for FifoWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        channel(init)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<FifoWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(SeqCst) == 0 {
            return Err(SendError(value));
        }
        *self.0.write() = value;
        self.0.bump();
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        self.modify(modify)
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.value()
    }

    fn subscribe(&self) -> Receiver<T> {
        self.receiver()
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<FifoWatch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> {
        poll_fn(|context| {
            self.poll_change(context).map(|is_open| is_open.then_some(()).ok_or(RecvError(())))
        })
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.value()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        // Read the version first: if the value changes in between, it is seen twice instead of never.
        self.seen = self.channel.version.load(SeqCst);
        self.channel.read()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::spawn;
    use futures::FutureExt;

    #[tokio::test]
    async fn every_change_is_seen_and_the_end_too() {
        let (sender, mut receiver) = channel(0);
        sender.modify(|v| {
            *v = 1;
            true
        });
        assert!(receiver.wait().await);
        assert_eq!(*receiver.value(), 1);
        assert!(!sender.modify(|_| false));
        drop(sender);
        assert!(!receiver.wait().await);
    }

    #[tokio::test]
    async fn cancelled_waits_leave_one_entry_which_follows_its_receiver() {
        let (sender, mut receiver) = channel(0);
        for _ in 0..3 {
            assert_eq!(receiver.wait().now_or_never(), None);
            assert_eq!(receiver.clone().wait().now_or_never(), None);
        }
        let moved = spawn(async move { receiver.wait().await });
        tokio::task::yield_now().await;
        assert_eq!(lock(&sender.0.waiters).wakers.len(), 1);
        drop(sender);
        assert!(!moved.await.unwrap());
    }

    #[tokio::test]
    async fn waiters_are_woken_in_the_order_they_came() {
        for _ in 0..20 {
            let (sender, receiver) = channel(0);
            let order = Arc::new(Mutex::new(Vec::new()));
            let mut tasks = Vec::new();
            for n in 0..16 {
                let (mut receiver, order) = (receiver.clone(), order.clone());
                tasks.push(spawn(async move {
                    receiver.wait().await;
                    order.lock().unwrap().push(n);
                }));
                tokio::task::yield_now().await;
            }
            sender.modify(|v| {
                *v += 1;
                true
            });
            for task in tasks {
                task.await.unwrap();
            }
            assert_eq!(*order.lock().unwrap(), (0..16).collect::<Vec<_>>());
        }
    }
}
