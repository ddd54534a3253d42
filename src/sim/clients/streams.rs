//! The connection of a simulated client. Each direction of each stream keeps its order, and is delayed by itself.

use super::serves;
use crate::bugs::Bug;
use crate::invariants::{Fact, TaskFact};
use crate::loads::{exponential, unit};
use crate::places::Place;
use crate::work::Work;
use crate::world::World;
use hustings_core::client::{Event, wire};
use hustings_core::ids::{SessionId, TaskId};
use hustings_core::messages::{self, FromClient};
use hustings_core::proto::{OutcomesRequest, SubmitRequest, SubmitResponse};
use hustings_core::rng::SeededRng;
use hustings_core::state::command::Function;
use hustings_core::task::TaskSpec;
use hustings_node::driver::sessions::OUTBOX;
use hustings_node::driver::{Input, Request, intake};
use hustings_node::platform::spawn;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

/// How long a probe waits for a frozen node.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Mean time for which a stream stalls.
const STALL: Duration = Duration::from_millis(200);

/// Passes events to the client. `None` ends the connection.
type ToClient = UnboundedSender<Option<Event>>;

pub(super) struct Streams {
    world: Arc<World>,
    place: Place,
    session: SessionId,
    submit_stream: u64,
    tasks: UnboundedSender<Input>,
    ids: UnboundedSender<Input>,
    to_client: ToClient,
    events: UnboundedReceiver<Option<Event>>,
    /// An event that a planted bug has put off.
    postponed: Option<Event>,
    unanswered: BTreeSet<TaskId>,
}

impl Streams {
    pub(super) fn open(
        world: &Arc<World>,
        place: Place,
        session: SessionId,
        work: &Work,
        chance: &mut SeededRng,
    ) -> Self {
        let mut direction = || Direction {
            world: world.clone(),
            place: place.clone(),
            stalls: work.stalls,
            chance: SeededRng::seeded(chance.draw()),
        };
        let (to_client, events) = unbounded_channel();
        let (submit_stream, (outbox, answers)) = (world.number(), mpsc::channel(OUTBOX));
        let tasks = direction().carry_to_node(
            Input::SubmitOpened(session, submit_stream, outbox),
            Input::StreamClosed(session, submit_stream),
        );
        spawn(direction().carry_to_client(answers, Event::Answers, to_client.clone()));
        let (stream, (outbox, outcomes)) = (world.number(), mpsc::channel(OUTBOX));
        let ids = direction().carry_to_node(
            Input::OutcomesOpened(session, stream, outbox),
            Input::StreamClosed(session, stream),
        );
        spawn(direction().carry_to_client(outcomes, Event::Outcomes, to_client.clone()));
        let (world, unanswered) = (world.clone(), BTreeSet::new());
        Streams {
            world,
            place,
            session,
            submit_stream,
            tasks,
            ids,
            to_client,
            events,
            postponed: None,
            unanswered,
        }
    }

    /// Returns the ids of the sent tasks.
    pub(super) fn send_tasks(&mut self, request: SubmitRequest) -> impl Iterator<Item = TaskId> {
        let session = self.session;
        let functions = request.functions.into_iter().flat_map(Function::from_proto).map(Arc::new);
        let tasks = request.tasks.into_iter().flat_map(TaskSpec::from_proto);
        let tasks: Vec<_> = tasks.map(|task| Arc::new(TaskSpec { session, ..task })).collect();
        let ids: Vec<TaskId> = tasks.iter().map(|task| task.id).collect();
        self.unanswered.extend(&ids);
        if self.world.bug == Some(Bug::AckBeforeCommit) && self.place.leads() {
            let _ = self.to_client.send(Some(accepted(&ids)));
        }
        let message = FromClient::Submit { functions: functions.collect(), tasks };
        let _ = self.tasks.send(Input::Submitted(
            self.submit_stream,
            messages::Event::FromClient { session, message },
        ));
        ids.into_iter()
    }

    pub(super) fn send_ids(&self, mut request: OutcomesRequest) {
        if self.world.bug == Some(Bug::RecallSkipped) {
            request.acknowledge.extend(request.deferred.iter().cloned());
            request.downloaded.append(&mut request.deferred);
        }
        let Ok((session, messages)) = intake::subscriptions(&request) else { return };
        for message in messages {
            let _ = self.ids.send(Input::Core(messages::Event::FromClient { session, message }));
        }
    }

    /// A cancellation is a call of its own, so it may overtake its task.
    pub(super) fn cancel(&self, task: TaskId, kill: bool) {
        let (world, place, to_client) =
            (self.world.clone(), self.place.clone(), self.to_client.clone());
        spawn(async move {
            world.clock.sleep(world.draw_latency()).await;
            if !place.instance.awake().await {
                return;
            }
            let (answer, answered) = oneshot::channel();
            place.driver.tell(Input::Request(Request::Cancel { tasks: vec![task], kill, answer }));
            let Ok(cancellation) = answered.await else { return };
            if cancellation.cancelled.await.is_ok_and(|cancelled| cancelled == [task]) {
                world.note(Fact::Task(TaskFact::CancelConfirmed { task, kill }));
                let _ = to_client.send(Some(Event::Cancelled(vec![task])));
            }
        });
    }

    /// Asks whether the node answers. The connection ends if another node has replaced it as the leader.
    pub(super) fn probe(&self) {
        let (world, place, to_client) =
            (self.world.clone(), self.place.clone(), self.to_client.clone());
        spawn(async move {
            let takes =
                if place.instance.is_frozen() { PROBE_TIMEOUT } else { world.draw_latency() * 2 };
            world.clock.sleep(takes).await;
            let has_answered = place.instance.is_running();
            let stays = serves(&place) || !world.places().iter().any(serves);
            let _ = to_client.send(stays.then_some(Event::Probed { has_answered }));
        });
    }

    /// The next event; `None` if the connection is over. May be cancelled and called again.
    pub(super) async fn next(&mut self) -> Option<Event> {
        if let Some(event) = self.postponed.take() {
            return Some(event);
        }
        let event = self.events.recv().await??;
        match &event {
            Event::Answers(answers) => {
                let rejected = answers.rejected.iter().map(|rejection| &rejection.task_id);
                for id in
                    answers.accepted.iter().chain(rejected).filter_map(|id| TaskId::from_bytes(id))
                {
                    self.unanswered.remove(&id);
                }
            }
            // After a made-up answer the client expects no other, as if it did not remember overtaken submissions.
            Event::Outcomes(message) if self.world.bug == Some(Bug::LateAnswerTaken) => {
                let ids =
                    message.outcomes.iter().filter_map(|told| TaskId::from_bytes(&told.task_id));
                let overtaken: Vec<_> = ids.filter(|id| self.unanswered.remove(id)).collect();
                self.postponed = Some(event);
                return Some(accepted(&overtaken));
            }
            _ => {}
        }
        Some(event)
    }

    /// Returns the tasks that were sent and not answered.
    pub(super) fn close(self) -> impl Iterator<Item = TaskId> {
        self.unanswered.into_iter()
    }
}

fn accepted(ids: &[TaskId]) -> Event {
    Event::Answers(SubmitResponse { accepted: wire::ids_bytes(ids), ..SubmitResponse::default() })
}

/// One direction of one stream.
struct Direction {
    world: Arc<World>,
    place: Place,
    stalls: f64,
    chance: SeededRng,
}

impl Direction {
    /// Waits while the next messages travel. Returns false if they are lost, because the node died during a stall.
    async fn delay(&mut self) -> bool {
        if unit(&mut self.chance) < self.stalls {
            self.world.clock.sleep(exponential(&mut self.chance, STALL)).await;
            if self.place.instance.has_ended() {
                return false;
            }
        }
        self.world.clock.sleep(self.world.draw_latency()).await;
        true
    }

    /// Delivers `first`, then the client's messages, and `last` when the client has left.
    fn carry_to_node(mut self, first: Input, last: Input) -> UnboundedSender<Input> {
        let (sender, mut queue) = unbounded_channel();
        let _ = sender.send(first);
        spawn(async move {
            let mut inputs = Vec::new();
            while queue.recv_many(&mut inputs, usize::MAX).await > 0 {
                if !self.delay().await || !self.place.instance.awake().await {
                    return;
                }
                inputs.drain(..).for_each(|input| self.place.driver.tell(input));
            }
            if self.delay().await && !self.place.instance.has_ended() {
                self.place.driver.tell(last);
            }
        });
        sender
    }

    async fn carry_to_client<T, E>(
        mut self,
        mut queue: mpsc::Receiver<Result<T, E>>,
        event: fn(T) -> Event,
        to_client: ToClient,
    ) {
        let mut messages = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = to_client.closed() => return,
                _ = queue.recv_many(&mut messages, OUTBOX) => {}
            }
            if !self.delay().await || messages.is_empty() {
                return drop(to_client.send(None));
            }
            messages.drain(..).for_each(|message| drop(to_client.send(message.ok().map(event))));
        }
    }
}
