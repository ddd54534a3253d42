//! Simulated clients. Each drives the product's [`Session`] for a random program, over simulated streams.
//!
//! G24: every future settles exactly once.

mod program;
mod streams;
mod values;

use crate::loads::exponential;
use crate::places::Place;
use crate::total_queue::Kind;
use crate::work::{self, Work};
use crate::world::World;
use hustings_core::Convert;
use hustings_core::MonotonicTime;
use hustings_core::client::{Control, Effect, Event, Session, Submitted, TaskName};
use hustings_core::ids::{SessionId, TaskId};
use hustings_core::rng::SeededRng;
use hustings_core::task::Outcome;
use hustings_node::client::{Handle, Settled};
use hustings_node::platform::spawn;
use program::{Call, Program};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;
use streams::Streams;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Interval at which a client looks for a leader.
const LOOK: Duration = Duration::from_millis(50);
/// Longest time for which a program holds a future whose download is deferred, before it reads or drops it.
const MAX_HOLD_MS: u128 = 30_000;

/// State that all clients of one world share.
#[derive(Debug, Default)]
pub(crate) struct Crowd {
    /// True once no new tasks are submitted, so that the existing ones can finish.
    closing: AtomicBool,
    unfinished: AtomicUsize,
}

impl Crowd {
    /// Stops all clients from submitting new tasks.
    pub(crate) fn close(&self) {
        self.closing.store(true, SeqCst);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(SeqCst)
    }

    /// Number of tasks for which a client still waits.
    pub(crate) fn unfinished(&self) -> usize {
        self.unfinished.load(SeqCst)
    }
}

/// The end of a transfer, which may outlast a connection.
enum Transferred {
    /// The values of a call are uploaded, so it can be submitted.
    Call(Call),
    Event(Event),
}

pub(crate) struct Client {
    world: Arc<World>,
    work: Work,
    id: SessionId,
    chance: SeededRng,
    session: Session<Handle>,
    program: Program,
    /// Tasks whose large results have been downloaded. The cluster may evict these at any time.
    downloaded: BTreeSet<TaskId>,
    /// Futures whose downloads are deferred, by the time at which the program reads or drops them.
    held: BTreeMap<(Duration, TaskId), Arc<Handle>>,
    transfers: (UnboundedSender<Transferred>, UnboundedReceiver<Transferred>),
}

impl Client {
    pub(crate) fn new(world: Arc<World>, work: Work, number: usize, mut chance: SeededRng) -> Self {
        let id = SessionId(u128::from(chance.draw()) << 64 | u128::from(chance.draw()) | 1);
        let (mut session, shipped) = (Session::new(id), work::shipped());
        // A short reference is within every limit.
        let _ = session.functions().register(&shipped.name, shipped.source);
        let name = format!("c{}", number + 1).into();
        let program = Program::new(world.clone(), work.clone(), name, chance.draw());
        let (downloaded, transfers) = (BTreeSet::new(), unbounded_channel());
        let held = BTreeMap::new();
        Client { world, work, id, chance, session, program, downloaded, held, transfers }
    }

    pub(crate) async fn run(mut self) {
        loop {
            let Some(place) = self.find_leader().await else { continue };
            // Only `Work::large` makes arguments large values, however low the limit is.
            let limit = (place.config.limits.payload_bytes as usize).max(work::MAX_ARGUMENTS);
            self.handle(Event::PayloadLimit(limit));
            self.handle(Event::Connected { is_in_task: false });
            let mut streams =
                Streams::open(&self.world, place, self.id, &self.work, &mut self.chance);
            streams.send_ids(self.session.hello());
            let breaks = self.world.elapsed() + exponential(&mut self.chance, self.work.connection);
            while self.world.elapsed() < breaks && self.step(&mut streams, breaks).await {}
            // The connection has ended before the answers to these tasks came.
            streams.close().for_each(|task| self.program.saw(Kind::Unknown, task));
            let control = self.handle(Event::Disconnected { has_successor: false });
            if let Some(Control::Reconnect { after }) = control {
                self.world.clock.sleep(after).await;
            }
        }
    }

    /// Asks a random node for the leader.
    async fn find_leader(&mut self) -> Option<Place> {
        let places = self.world.places();
        let place = places.get(self.chance.below(places.len()))?.clone();
        self.world.clock.sleep(self.world.draw_latency()).await;
        let leader = match &place.consensus {
            _ if !place.instance.is_running() => None,
            _ if serves(&place) => Some(place),
            Some(consensus) => {
                let leader = consensus.view().leader;
                leader.and_then(|leader| self.world.place_of(leader)).filter(serves)
            }
            None => None,
        };
        let wait = if leader.is_some() { self.world.draw_latency() } else { LOOK };
        self.world.clock.sleep(wait).await;
        leader
    }

    /// Sends what is queued, and handles the next event. Returns false if the connection is over.
    async fn step(&mut self, streams: &mut Streams, until: Duration) -> bool {
        while let Some(request) = self.session.flush_tasks() {
            streams.send_tasks(request).for_each(|task| self.program.saw(Kind::Submitted, task));
        }
        while let Some(request) = self.session.flush_ids() {
            streams.send_ids(request);
        }
        let timer = self.session.next_deadline().map_or(until, |due| Duration::from_micros(due.0));
        let due = timer.min(until).min(self.program.next_deadline());
        let due = self.held.keys().next().map_or(due, |(read, _)| due.min(*read));
        let event = tokio::select! {
            biased;
            event = streams.next() => match event {
                Some(event) => event,
                None => return false,
            },
            Some(transferred) = self.transfers.1.recv() => match transferred {
                Transferred::Event(event) => event,
                Transferred::Call(call) => {
                    self.submit(call);
                    return true;
                }
            },
            () = self.world.clock.sleep(due.saturating_sub(self.world.elapsed())) => {
                self.run_program(streams);
                Event::TimerFired
            }
        };
        self.record(&event);
        match self.handle(event) {
            Some(Control::Probe { .. }) => streams.probe(),
            Some(Control::Disconnect | Control::Reconnect { .. }) => return false,
            None => {}
        }
        true
    }

    /// Records the outcomes that arrive, whether or not a future waits for them.
    fn record(&mut self, event: &Event) {
        if let Event::Downloaded { id, content: Ok(_) } = event {
            self.downloaded.insert(id.task);
        }
        if let Event::Cancelled(tasks) = event {
            tasks.iter().for_each(|task| self.program.on_told(*task, &Outcome::Cancelled));
        }
        let Event::Outcomes(message) = event else { return };
        self.world.count_values(|figures| figures.recalled += message.recalled.len() as u64);
        for told in &message.outcomes {
            if let Some(task) = TaskId::from_bytes(&told.task_id)
                && let Ok(outcome) = Outcome::read(told.result.clone(), None)
            {
                self.program.on_told(task, &outcome);
            }
        }
    }

    /// Reads three of four held futures whose time has come, and drops the others.
    fn use_held(&mut self) {
        let now = self.world.elapsed();
        let due = Vec::from_iter(self.held.extract_if(..=(now, TaskId(u128::MAX)), |_, _| true));
        for ((_, task), future) in due {
            if self.chance.below(4) > 0 {
                self.handle(Event::Wanted(task));
            } else {
                drop(future);
                self.downloaded.insert(task);
                self.handle(Event::Abandoned(vec![task]));
            }
        }
    }

    fn run_program(&mut self, streams: &Streams) {
        if !self.held.is_empty() {
            self.use_held();
        }
        while let Some(call) = self.program.next_call() {
            if call.attachments.values.is_empty() {
                self.submit(call);
                continue;
            }
            let (world, done) = (self.world.clone(), self.transfers.0.clone());
            spawn(async move {
                values::upload_first(&world, &call.attachments.values).await;
                let _ = done.send(Transferred::Call(call));
            });
        }
        while let Some((task, kill)) = self.program.next_cancellation() {
            self.session.cancel(&[task]).1.into_iter().for_each(|task| streams.cancel(task, kill));
            self.perform();
        }
    }

    fn submit(&mut self, Call { spec, attachments }: Call) {
        attachments.inputs.iter().for_each(|input| input.mark_passed());
        let (name, mut attachments) = (TaskName::Given(spec.id), Some(Box::new(attachments)));
        let future = match self.session.submit(spec.to_proto(), name, &mut attachments) {
            Ok(Submitted::Queued(future)) => Some(future),
            Ok(Submitted::Full(_)) | Err(_) => None,
        };
        self.program.on_submitted(spec.id, future);
        self.perform();
    }

    fn handle(&mut self, event: Event) -> Option<Control> {
        self.session.handle(self.now(), event);
        self.perform()
    }

    fn now(&self) -> MonotonicTime {
        MonotonicTime(0).after(self.world.elapsed())
    }

    fn perform(&mut self) -> Option<Control> {
        let mut control = None;
        while let Some(effect) = self.session.poll_output() {
            match effect {
                Effect::Accept { future, joined } => {
                    future.accept(joined);
                    self.program.on_accepted(future.id());
                }
                // Simulated attempts report no progress, and a stopped download may still end.
                Effect::Progress(..)
                | Effect::StopDownload(_)
                | Effect::Retried(..)
                | Effect::Warn(..)
                | Effect::ExplainMisses => {}
                Effect::Settle(future, settled) | Effect::Refuse(future, settled) => {
                    if let Settled::Outcome { .. } = settled {
                        self.session.handle(self.now(), Event::Read(vec![future.id()]));
                    }
                    self.settle(&future, settled);
                }
                Effect::Defer { future, settled, content } => {
                    future.defer(content);
                    self.settle(&future, settled);
                    self.world.count_values(|figures| figures.deferred += 1);
                    let hold = Duration::from_millis((future.id().0 % MAX_HOLD_MS) as u64);
                    self.held.insert((self.world.elapsed() + hold, future.id()), future);
                }
                Effect::SettleContent(content, settled) => {
                    let task = content.id();
                    self.session.handle(self.now(), Event::Read(vec![task]));
                    if !content.settle(settled) {
                        self.world.broken("G24", format!("the content of {task} settles twice"));
                    }
                }
                Effect::Upload(task) => {
                    let attachments = self.session.uploading(task).and_then(|(_, all)| all);
                    let uploads = attachments.map(|all| all.values.clone()).unwrap_or_default();
                    self.transfer(|world| async move {
                        values::upload_again(&world, &uploads).await;
                        Event::Uploaded { task, result: Ok(()) }
                    });
                }
                Effect::Download(id, blob) => {
                    let was_read = self.downloaded.contains(&id.task);
                    self.transfer(|world| async move {
                        let content = values::download(&world, id.task, blob, was_read).await;
                        Event::Downloaded { id, content }
                    });
                }
                Effect::Control(next) => control = Some(next),
            }
        }
        control
    }

    fn transfer<T: Future<Output = Event> + Send + 'static>(
        &self,
        start: impl FnOnce(Arc<World>) -> T,
    ) {
        let (transfer, done) = (start(self.world.clone()), self.transfers.0.clone());
        spawn(async move { drop(done.send(Transferred::Event(transfer.await))) });
    }

    fn settle(&mut self, future: &Handle, settled: Settled) {
        let task = future.id();
        self.program.on_settled(task, &settled);
        let dropped = self.program.take_dropped();
        if !dropped.is_empty()
            && self.world.places().iter().any(|place| place.config.limits.dropped_bytes > 0)
        {
            self.session.handle(self.now(), Event::Dropped(dropped));
        }
        if !future.settle(settled) {
            self.world.broken("G24", format!("the future of {task} settles a second time"));
        }
    }
}

/// True for a leader that answers.
fn serves(place: &Place) -> bool {
    place.leads() && !place.instance.is_frozen()
}
