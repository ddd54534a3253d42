//! Simulated clients. They submit tasks with their own ids, repeat requests without an answer, follow the leader,
//! acknowledge and cancel. Sometimes they submit an old id again, with the same or other arguments.

use crate::bugs::Bug;
use crate::client_values::{download, upload};
use crate::invariants::{Fact, TaskFact};
use crate::loads::{exponential, unit};
use crate::places::Place;
use crate::total_queue::Kind;
use crate::work::{self, Work, content, word};
use crate::world::World;
use hustings_core::ids::{BlobRef, SessionId, TaskId};
use hustings_core::messages::{Event, FromClient};
use hustings_core::rng::SeededRng;
use hustings_core::state::command::{Outcome, Payload, TaskSpec};
use hustings_node::client::answers::{Answer, of_outcomes, of_submit};
use hustings_node::driver::sessions::OUTBOX;
use hustings_node::driver::{Cancellation, Input, Request};
use hustings_node::platform::spawn;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

/// How long a client waits for an answer before it tries another node.
const PATIENCE: Duration = Duration::from_secs(2);
/// Interval at which a client looks for a leader.
const LOOK: Duration = Duration::from_millis(50);
/// Interval at which a client checks what to send again.
const TICK: Duration = Duration::from_millis(250);
/// Finished tasks that a client may submit again.
const REMEMBERED: usize = 64;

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Not sent yet, or to be sent again.
    New,
    /// Sent on the current connection.
    Sent,
    Accepted,
}

struct Entry {
    spec: Arc<TaskSpec>,
    stage: Stage,
    /// The id was submitted before, by an earlier entry.
    again: bool,
    /// Its large value must be uploaded before it is sent.
    needs_upload: bool,
}

pub(crate) struct Client {
    world: Arc<World>,
    crowd: Arc<Crowd>,
    work: Work,
    name: Arc<str>,
    session: SessionId,
    chance: SeededRng,
    table: BTreeMap<TaskId, Entry>,
    finished: Vec<Arc<TaskSpec>>,
    acknowledge: Vec<TaskId>,
    /// Receives the tasks whose large results have been downloaded.
    downloaded: (UnboundedSender<TaskId>, UnboundedReceiver<TaskId>),
    downloading: BTreeSet<TaskId>,
    /// Tasks that the client will cancel, and when.
    unwanted: Vec<(Duration, TaskId)>,
    /// Tasks that it has cancelled, and those that wait for them.
    cancelled: BTreeSet<TaskId>,
    next_task: Duration,
    heard: Duration,
}

/// An open connection to a node.
struct Connection {
    place: Place,
    /// Adds to `hears`.
    tell: UnboundedSender<Option<Answer>>,
    says: UnboundedSender<Input>,
    hears: UnboundedReceiver<Option<Answer>>,
    breaks: Duration,
}

impl Connection {
    fn upload_and_submit(&self, world: &Arc<World>, spec: Arc<TaskSpec>, blob: BlobRef) {
        let (world, place) = (world.clone(), self.place.clone());
        let (says, tell) = (self.says.downgrade(), self.tell.clone());
        spawn(async move {
            if !upload(&world, &place, blob).await {
                let _ = tell.send(Some(Answer::MissingValue(spec.id)));
            } else if let Some(says) = says.upgrade() {
                let (session, tasks) = (spec.session, vec![spec]);
                let functions = work::functions_of(&tasks);
                let _ = says.send(Input::Core(Event::FromClient {
                    session,
                    message: FromClient::Submit { functions, tasks },
                }));
            }
        });
    }
}

impl Client {
    pub(crate) fn new(
        world: Arc<World>,
        crowd: Arc<Crowd>,
        work: Work,
        number: usize,
        mut chance: SeededRng,
    ) -> Self {
        let session = SessionId(u128::from(chance.draw()) << 64 | u128::from(chance.draw()) | 1);
        Client {
            world,
            crowd,
            work,
            name: Arc::from(format!("c{}", number + 1)),
            session,
            chance,
            table: BTreeMap::new(),
            finished: Vec::new(),
            acknowledge: Vec::new(),
            downloaded: unbounded_channel(),
            downloading: BTreeSet::new(),
            unwanted: Vec::new(),
            cancelled: BTreeSet::new(),
            next_task: Duration::ZERO,
            heard: Duration::ZERO,
        }
    }

    pub(crate) async fn run(mut self) {
        self.next_task = self.world.elapsed() + self.pause();
        loop {
            let Some(place) = self.find_leader().await else { continue };
            let mut connection = self.connect(place);
            self.restart(&connection);
            while self.step(&mut connection).await {}
            self.lose();
        }
    }

    fn pause(&mut self) -> Duration {
        if self.work.per_s <= 0.0 {
            return Duration::from_secs(3_600);
        }
        let mean = Duration::from_secs_f64(self.work.clients as f64 / self.work.per_s);
        exponential(&mut self.chance, mean)
    }

    /// Asks a random node for the leader.
    async fn find_leader(&mut self) -> Option<Place> {
        let places = self.world.places();
        let place = places.get(self.chance.below(places.len()))?.clone();
        self.world.clock.sleep(self.world.draw_latency()).await;
        let leads = |place: &Place| place.leads() && !place.life.is_frozen();
        let leader = match &place.consensus {
            _ if place.life.has_ended() || place.life.is_frozen() => None,
            _ if leads(&place) => Some(place),
            Some(consensus) => {
                let leader = consensus.view().leader;
                leader.and_then(|leader| self.world.place_of(leader)).filter(leads)
            }
            None => None,
        };
        let wait = if leader.is_some() { self.world.draw_latency() } else { LOOK };
        self.world.clock.sleep(wait).await;
        leader
    }

    fn connect(&mut self, place: Place) -> Connection {
        let world = self.world.clone();
        let (session, stream) = (self.session, world.number());
        let (submit, answers) = mpsc::channel(OUTBOX);
        let (outcomes, told) = mpsc::channel(OUTBOX);
        let (says, said) = unbounded_channel();
        let (tell, hears) = unbounded_channel();
        let closed = Input::StreamClosed(session, stream);
        spawn(speak(world.clone(), place.clone(), said, (closed, tell.clone())));
        let _ = says.send(Input::SubmitOpened(session, stream, submit));
        let _ = says.send(Input::OutcomesOpened(session, stream, outcomes));
        spawn(listen(world.clone(), answers, tell.clone(), of_submit));
        spawn(listen(world.clone(), told, tell.clone(), of_outcomes));
        self.heard = world.elapsed();
        let breaks = world.elapsed() + exponential(&mut self.chance, self.work.connection);
        Connection { place, tell, says, hears, breaks }
    }

    /// After a new connection: submits unanswered tasks again and follows accepted ones.
    fn restart(&mut self, connection: &Connection) {
        if self.work.large > 0.0 {
            let confirms = Event::FromClient {
                session: self.session,
                message: FromClient::Downloaded(Vec::new()),
            };
            let _ = connection.says.send(Input::Core(confirms));
        }
        self.send_new(connection);
        let accepted =
            |(id, entry): (&TaskId, &Entry)| (entry.stage == Stage::Accepted).then_some(*id);
        let tasks: Vec<TaskId> =
            self.table.iter().filter_map(accepted).chain(self.downloading.clone()).collect();
        if !tasks.is_empty() {
            let followed =
                Event::FromClient { session: self.session, message: FromClient::Follow(tasks) };
            let _ = connection.says.send(Input::Core(followed));
        }
    }

    /// Waits for the next event and handles it. Returns false if the connection is over.
    async fn step(&mut self, connection: &mut Connection) -> bool {
        let now = self.world.elapsed();
        let silent = !self.table.is_empty() && now > self.heard + PATIENCE;
        if now >= connection.breaks
            || (silent && (self.waits() || self.is_replaced(&connection.place)))
        {
            return false;
        }
        let next = self.next_task.min(now + TICK).min(connection.breaks);
        tokio::select! {
            biased;
            answer = connection.hears.recv() => {
                let Some(Some(answer)) = answer else { return false };
                self.heard = self.world.elapsed();
                self.take(answer, connection);
            }
            () = self.world.clock.sleep(next.saturating_sub(now)) => self.tick(connection),
        }
        true
    }

    /// True if another node leads now. A real client learns that from other nodes while its own is silent.
    fn is_replaced(&self, connected: &Place) -> bool {
        let serves = |place: &Place| place.leads() && !place.life.is_frozen();
        !serves(connected) && self.world.places().iter().any(serves)
    }

    /// True if the client waits for an answer to a submission.
    fn waits(&self) -> bool {
        self.table.values().any(|entry| entry.stage == Stage::Sent)
    }

    fn tick(&mut self, connection: &Connection) {
        if self.world.elapsed() >= self.next_task {
            self.next_task = self.world.elapsed() + self.pause();
            if !self.crowd.is_closing() {
                self.invent();
            }
        }
        self.send_new(connection);
        self.cancel(connection);
        while let Ok(task) = self.downloaded.1.try_recv() {
            self.downloading.remove(&task);
            self.crowd.unfinished.fetch_sub(1, SeqCst);
            self.acknowledge.push(task);
            let downloaded = Event::FromClient {
                session: self.session,
                message: FromClient::Downloaded(vec![task]),
            };
            let _ = connection.says.send(Input::Core(downloaded));
        }
        if !self.acknowledge.is_empty() {
            let tasks = std::mem::take(&mut self.acknowledge);
            let held = Event::FromClient {
                session: self.session,
                message: FromClient::Acknowledge(tasks),
            };
            let _ = connection.says.send(Input::Core(held));
        }
    }

    /// Submits a new task, or an old id again.
    fn invent(&mut self) {
        let again = unit(&mut self.chance) < self.work.again && !self.finished.is_empty();
        let spec = if again {
            let old = self.finished[self.chance.below(self.finished.len())].clone();
            match unit(&mut self.chance) < self.work.conflict {
                true => work::task(old.id, self.session, &[], &mut self.chance),
                false => old,
            }
        } else {
            // The time in milliseconds comes first, as in a UUIDv7.
            let ms = u128::from(self.world.clock.today_us() / 1_000);
            let random = u128::from(self.chance.draw());
            let id = TaskId((ms << 80) | (7 << 76) | (2 << 62) | (random >> 2));
            let inputs = self.choose_inputs();
            let spec = work::task(id, self.session, &inputs, &mut self.chance);
            let size = self.work.large_size(&mut self.chance);
            size.map(|size| work::enlarged(&spec, size)).unwrap_or(spec)
        };
        // Answers contain only the id. With two submissions of one id in progress, an answer would be ambiguous.
        if self.table.contains_key(&spec.id) {
            return;
        }
        self.wait_for_inputs(&spec);
        self.crowd.unfinished.fetch_add(1, SeqCst);
        if !again && unit(&mut self.chance) < self.work.cancel {
            let due = self.world.elapsed() + exponential(&mut self.chance, self.work.mean);
            self.unwanted.push((due, spec.id));
        }
        let entry = Entry { spec: spec.clone(), stage: Stage::New, again, needs_upload: true };
        self.table.insert(spec.id, entry);
    }

    /// Accepted or finished tasks that the next one waits for; usually none.
    fn choose_inputs(&mut self) -> Vec<TaskId> {
        if unit(&mut self.chance) >= self.work.waits {
            return Vec::new();
        }
        let accepted = self.table.iter().filter(|(_, entry)| entry.stage == Stage::Accepted);
        let finished = self.finished.iter().rev().take(2).map(|spec| spec.id);
        let known: Vec<TaskId> = accepted.map(|(id, _)| *id).chain(finished).collect();
        let count = known.len().min(1 + self.chance.below(2));
        let first = self.chance.below(known.len());
        known.iter().cycle().skip(first).take(count).copied().collect()
    }

    fn wait_for_inputs(&mut self, spec: &TaskSpec) {
        if spec.inputs.is_empty() {
            return;
        }
        let inputs: Arc<[TaskId]> = spec.inputs.iter().map(|input| input.task).collect();
        if inputs.iter().any(|input| self.cancelled.contains(input)) {
            self.expect_cancelled(spec.id);
        }
        self.world.note(Fact::Task(TaskFact::Waits { task: spec.id, inputs }));
    }

    /// The client cancels the task, or one that it waits for.
    fn expect_cancelled(&mut self, task: TaskId) {
        let at = self.world.elapsed();
        self.cancelled.insert(task);
        self.world.diary(|diary| diary.client_saw(at, Kind::Cancelled, task, &self.name));
        self.world.note(Fact::Task(TaskFact::CancelAsked { task }));
    }

    fn send_new(&mut self, connection: &Connection) {
        let mut tasks = Vec::new();
        let at = self.world.elapsed();
        // Only a cluster that lists uploads refuses a task whose upload was interrupted. With any other, a real client
        // finishes the upload first.
        let is_checked = || {
            let consensus = connection.place.consensus.as_ref();
            consensus.is_some_and(|consensus| consensus.state().lock().lists_uploads())
        };
        for (id, entry) in self.table.iter_mut().filter(|(_, entry)| entry.stage == Stage::New) {
            entry.stage = Stage::Sent;
            let needs_upload = std::mem::take(&mut entry.needs_upload);
            match work::upload_of(&entry.spec).filter(|_| needs_upload || !is_checked()) {
                Some(blob) => connection.upload_and_submit(&self.world, entry.spec.clone(), blob),
                None => tasks.push(entry.spec.clone()),
            }
            self.world.diary(|diary| diary.client_saw(at, Kind::Submitted, *id, &self.name));
        }
        if tasks.is_empty() {
            return;
        }
        let (session, functions) = (self.session, work::functions_of(&tasks));
        let submitted =
            Event::FromClient { session, message: FromClient::Submit { functions, tasks } };
        let _ = connection.says.send(Input::Core(submitted));
    }

    /// Cancels the tasks whose time has come.
    fn cancel(&mut self, connection: &Connection) {
        let at = self.world.elapsed();
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.unwanted).into_iter().partition(|(due, _)| *due <= at);
        self.unwanted = later;
        for (_, task) in due {
            if !self.table.contains_key(&task) {
                continue;
            }
            self.expect_cancelled(task);
            // Ids grow with time, and a task is younger than its inputs.
            for (id, spec) in
                self.table.iter().map(|(id, e)| (*id, e.spec.clone())).collect::<Vec<_>>()
            {
                if spec.inputs.iter().any(|input| self.cancelled.contains(&input.task)) {
                    self.expect_cancelled(id);
                }
            }
            let kill = self.chance.below(2) == 0;
            let world = self.world.clone();
            let (answer, answered) = oneshot::channel::<Cancellation>();
            spawn(async move {
                let Ok(Cancellation { cancelled, .. }) = answered.await else { return };
                if cancelled.await.is_ok_and(|cancelled| cancelled == [task]) {
                    world.note(Fact::Task(TaskFact::CancelConfirmed { task, kill }));
                }
            });
            let cancel = Request::Cancel { tasks: vec![task], kill, answer };
            let _ = connection.says.send(Input::Request(cancel));
        }
    }

    fn take(&mut self, answer: Answer, connection: &Connection) {
        let at = self.world.elapsed();
        let saw = |kind, task| {
            self.world.diary(|diary| diary.client_saw(at, kind, task, &self.name));
        };
        match answer {
            Answer::Accepted(task) => {
                let Some(entry) = self.table.get_mut(&task) else { return };
                entry.stage = Stage::Accepted;
                let (content, follow) = (content(&entry.spec), entry.again);
                saw(Kind::Accepted, task);
                self.world.note(Fact::Task(TaskFact::Accepted { task, content }));
                if follow {
                    let followed = Event::FromClient {
                        session: self.session,
                        message: FromClient::Follow(vec![task]),
                    };
                    let _ = connection.says.send(Input::Core(followed));
                }
            }
            Answer::Refused { task, conflict } => {
                saw(Kind::Refused, task);
                let Some(entry) = self.remove(task) else { return };
                if conflict {
                    let content = content(&entry.spec);
                    self.world.note(Fact::Task(TaskFact::Conflicted { task, content }));
                }
            }
            Answer::Open(task) | Answer::MissingValue(task) => {
                if let Some(entry) = self.table.get_mut(&task)
                    && entry.stage == Stage::Sent
                {
                    saw(Kind::Unknown, task);
                    entry.needs_upload = matches!(answer, Answer::MissingValue(_));
                    entry.stage = Stage::New;
                }
            }
            Answer::Outcome(task, outcome) => {
                let word: Arc<str> = word(&outcome).into();
                self.world.diary(|diary| diary.outcome(at, task, &self.name, true, &word));
                self.world.note(Fact::Task(TaskFact::Told { task, outcome: word }));
                self.receive(task, &outcome);
                if let Some(entry) = self.remove(task) {
                    self.finished.push(entry.spec);
                    let excess = self.finished.len().saturating_sub(REMEMBERED);
                    self.finished.drain(..excess);
                }
            }
            Answer::Unknown(task) => {
                let accepted = |entry: &Entry| entry.stage == Stage::Accepted;
                if self.table.get(&task).is_some_and(accepted) {
                    self.remove(task);
                    self.world.diary(|diary| diary.client_lost(task));
                    self.world.note(Fact::Task(TaskFact::Denied { task }));
                }
            }
        }
    }

    /// Acknowledges an outcome; a large result after its download.
    fn receive(&mut self, task: TaskId, outcome: &Outcome) {
        let Outcome::Value(Payload { blob: Some(blob), .. }) = *outcome else {
            return self.acknowledge.push(task);
        };
        if self.downloading.insert(task) {
            self.crowd.unfinished.fetch_add(1, SeqCst);
            let (world, downloaded) = (self.world.clone(), self.downloaded.0.clone());
            spawn(async move {
                download(&world, task, blob).await;
                let _ = downloaded.send(task);
            });
        }
    }

    fn remove(&mut self, task: TaskId) -> Option<Entry> {
        let entry = self.table.remove(&task)?;
        self.crowd.unfinished.fetch_sub(1, SeqCst);
        Some(entry)
    }

    /// The connection is lost. The result of unanswered submissions is unknown, so they are sent again.
    fn lose(&mut self) {
        let at = self.world.elapsed();
        for (id, entry) in &mut self.table {
            if entry.stage == Stage::Sent {
                entry.stage = Stage::New;
                self.world.diary(|diary| diary.client_saw(at, Kind::Unknown, *id, &self.name));
            }
        }
    }
}

/// Delivers a client's messages to a node, in order, while both live.
async fn speak(
    world: Arc<World>,
    place: Place,
    mut said: UnboundedReceiver<Input>,
    (closed, tell): (Input, UnboundedSender<Option<Answer>>),
) {
    let mut last = Some(closed);
    while let Some(input) = said.recv().await {
        world.clock.sleep(world.draw_latency()).await;
        if !place.life.awake().await {
            return;
        }
        if world.bug == Some(Bug::AckBeforeCommit)
            && place.leads()
            && let Input::Core(Event::FromClient {
                message: FromClient::Submit { tasks, .. }, ..
            }) = &input
        {
            let early = tasks.iter().map(|task| Some(Answer::Accepted(task.id)));
            early.for_each(|answer| drop(tell.send(answer)));
        }
        place.driver.tell(input);
    }
    world.clock.sleep(world.draw_latency()).await;
    if let Some(closed) = last.take().filter(|_| !place.life.has_ended()) {
        place.driver.tell(closed);
    }
}

/// Delivers a node's messages to a client. `None` marks their end.
async fn listen<T, E>(
    world: Arc<World>,
    mut answers: mpsc::Receiver<Result<T, E>>,
    tell: UnboundedSender<Option<Answer>>,
    read: fn(T) -> Vec<Answer>,
) {
    loop {
        let answer = tokio::select! {
            biased;
            () = tell.closed() => return,
            answer = answers.recv() => answer,
        };
        world.clock.sleep(world.draw_latency()).await;
        let Some(Ok(answer)) = answer else { break };
        for answer in read(answer) {
            let _ = tell.send(Some(answer));
        }
    }
    let _ = tell.send(None);
}
