//! The streams between leaders and workers, in memory. They can be late, break, and end with either process.

use crate::messages::Content;
use crate::network::{IN_FLIGHT, KEEP_ALIVE, RETRANSMISSION, Sent, Wire};
use crate::places::Place;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use hustings_core::ids::{NodeId, Term};
use hustings_core::proto::Message;
use hustings_core::state::command::Member;
use hustings_node::driver::Input;
use hustings_node::driver::upstream::{self, Upstream};
use hustings_node::net::faults::Passage;
use hustings_node::net::worker_transport::{
    Answers, End, LeaderMessage, LeaderMessages, LeaderTransport, WorkAsked, WorkerTransport,
    digest, end_of,
};
use hustings_node::platform::spawn;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

/// Time until a connection attempt without an answer fails.
const CONNECT: Duration = Duration::from_millis(500);

/// Kinds of messages in the trace.
const ASSIGN: u8 = 8;
const ASSIGNED: u8 = 9;
const WORK: u8 = 10;

impl Wire {
    /// Connects to a member, if its address still belongs to it.
    async fn dial_place(&self, to: &Member) -> Result<Place, End> {
        let place = self.world.place(&self.world.name_at(&to.address)).ok_or(End::Refused)?;
        let dialled = match self.carry(&Default::default(), self.me, to.id).await {
            Sent::Arrived => self.carry(&Default::default(), to.id, self.me).await,
            other => other,
        };
        match dialled {
            Sent::Arrived if place.instance.has_ended() => Err(End::Refused),
            Sent::Arrived if place.member.id != to.id => Err(End::Gone),
            Sent::Arrived => Ok(place),
            Sent::Lost | Sent::Cut => {
                self.world.clock.sleep(CONNECT).await;
                Err(End::Broken)
            }
            Sent::Dead => Err(End::Broken),
        }
    }

    /// The messages that `place` receives, in order, until the link or a process fails.
    fn carry_words(
        &self,
        place: &Place,
        said: LeaderMessages,
    ) -> BoxStream<'static, LeaderMessage> {
        let (wire, instance, node) = (self.clone(), place.instance.clone(), place.member.id);
        let carried = said.map(move |said| {
            let (wire, instance) = (wire.clone(), instance.clone());
            async move {
                let (revoked, assigned) = (said.revoked.len(), said.assignments.len());
                let both = ("revoke and assign", revoked.min(assigned));
                let kinds = [both, ("revoke", revoked), ("assign", assigned)];
                wire.pass(&instance, wire.me, node, content(&kinds, said.term)).await.ok()?;
                wire.world.trace(ASSIGN, wire.me, node, &digest(&said).to_le_bytes());
                wire.world.results().task_bytes += said.encoded_len() as u64;
                Some(said)
            }
        });
        let whole =
            carried.buffered(IN_FLIGHT).take_while(|said| std::future::ready(said.is_some()));
        whole.filter_map(std::future::ready).boxed()
    }

    /// Waits until the end of a stream is noticed. If the link is cut, only the keep-alive notices it.
    async fn hear_end(&self, from: NodeId, towards: NodeId) {
        let table = &self.world.table;
        if table.fault(from, towards).cut {
            return self.world.clock.sleep(KEEP_ALIVE).await;
        }
        let late = match table.passage(from, towards) {
            Passage::After(late) => late,
            Passage::Lost => RETRANSMISSION,
        };
        self.world.clock.sleep(self.world.draw_way(from, towards) + late).await;
    }
}

impl WorkerTransport for Wire {
    fn open(&self, to: &Member, said: LeaderMessages) -> BoxFuture<'static, Result<Answers, End>> {
        let (wire, to) = (self.clone(), to.clone());
        async move {
            let place = wire.dial_place(&to).await?;
            let mut heard = wire.carry_words(&place, said);
            let hello = heard.next().await.ok_or(End::Broken)?;
            let (outbox, answers) = mpsc::unbounded_channel();
            let stream = wire.world.number();
            let theirs = Wire::new(wire.world.clone(), place.member.id, place.instance.clone());
            let back = Arc::new(WayBack { wire: theirs, leader: wire.me });
            let upstream = Upstream::new(&hello, stream, outbox, back);
            place.driver.tell(Input::UpstreamOpened(Box::new(upstream)));
            spawn(read(wire.clone(), place.clone(), stream, heard));
            let (back, node, instance) = (wire.clone(), to.id, place.instance.clone());
            let answers = UnboundedReceiverStream::new(answers).map(move |answer| {
                let (wire, instance) = (back.clone(), instance.clone());
                async move {
                    let recorded = answer.as_ref().ok().and_then(|answer| {
                        let kinds = [
                            ("release", answer.released.len()),
                            ("keep", answer.kept.len()),
                            ("report", answer.reports.len()),
                        ];
                        content(&kinds, answer.term)
                    });
                    let passed = wire.pass(&instance, node, wire.me, recorded).await;
                    passed.map_err(|_| End::Broken)?;
                    let answer = answer.map_err(|status| end_of(&status))?;
                    wire.world.trace(ASSIGNED, node, wire.me, &digest(&answer).to_le_bytes());
                    wire.world.results().task_bytes += answer.encoded_len() as u64;
                    Ok(answer)
                }
            });
            let end = stream::once(async move {
                wire.hear_end(node, wire.me).await;
                Err(End::Broken)
            });
            Ok(answers.buffered(IN_FLIGHT).chain(end).boxed())
        }
        .boxed()
    }
}

/// How a message is recorded: as the first of `kinds` for which it has tasks.
fn content(kinds: &[(&'static str, usize)], term: Term) -> Option<Content> {
    kinds.iter().find(|(_, tasks)| *tasks > 0).map(|(kind, _)| Content::new(kind, term))
}

/// Reads the leader's messages on a member, until the member or the stream ends.
async fn read(wire: Wire, place: Place, stream: u64, mut heard: BoxStream<'static, LeaderMessage>) {
    loop {
        let Some(said) = place.instance.clone().run(heard.next()).await else { return };
        let Some(said) = said else { break };
        let instructions = upstream::instructions(said, &place.config.limits);
        place.driver.tell(Input::FromUpstream(stream, instructions));
    }
    wire.hear_end(wire.me, place.member.id).await;
    place.driver.tell(Input::UpstreamClosed(stream));
}

/// Lets an idle node call the leader whose stream it has.
struct WayBack {
    /// The links of the idle node.
    wire: Wire,
    leader: NodeId,
}

impl LeaderTransport for WayBack {
    fn ask_for_work(&self, asked: WorkAsked) {
        let back = self.wire.clone();
        let leader = back.world.place_of(self.leader);
        spawn(async move {
            let Some(leader) = leader else { return };
            let slip = back.world.sends(Content::new("work request", 0), back.me, asked.leader);
            let sent = back.carry(&leader.instance, back.me, asked.leader).await.record(slip);
            if matches!(sent, Sent::Arrived) && leader.leads() {
                back.world.trace(WORK, back.me, asked.leader, &[]);
                leader.driver.handle(asked.into_event());
            }
        });
    }
}
