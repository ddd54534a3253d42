//! The streams between leaders and workers of the test cluster. Messages of one stream arrive in order, or not at all.

use super::{Notice, TestCluster};
use crate::ids::{NodeId, Term};
use crate::messages::{Event, ToLeader, ToWorker};
use std::collections::VecDeque;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    pub worker: NodeId,
    pub leader: NodeId,
    number: u64,
}

/// Something that can arrive at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The oldest messages of the leader.
    ToWorker(StreamId),
    /// The oldest messages of the worker.
    ToLeader(StreamId),
    /// The oldest requests for work. They do not use the stream, so their order is free.
    WorkRequest { worker: NodeId, leader: NodeId },
    /// The worker notices that the stream has ended. Messages that have not arrived are lost.
    EndToWorker(StreamId),
    /// The same for the leader. It opens a new stream, unless the worker's process is gone.
    EndToLeader(StreamId),
}

impl Delivery {
    pub fn receiver(self) -> NodeId {
        match self {
            Delivery::ToWorker(stream) | Delivery::EndToWorker(stream) => stream.worker,
            Delivery::ToLeader(stream) | Delivery::EndToLeader(stream) => stream.leader,
            Delivery::WorkRequest { leader, .. } => leader,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    term: Term,
    /// `None` is the greeting.
    to_worker: VecDeque<Option<ToWorker>>,
    to_leader: VecDeque<ToLeader>,
    is_broken: bool,
    /// Whether each end has noticed the break.
    worker_knows: bool,
    leader_knows: bool,
}

impl TestCluster {
    /// Everything that can arrive now.
    pub fn pending(&self) -> Vec<Delivery> {
        let on_streams = self.streams.iter().flat_map(|(&id, stream)| {
            let possible = [
                (!stream.to_worker.is_empty(), Delivery::ToWorker(id)),
                (!stream.to_leader.is_empty(), Delivery::ToLeader(id)),
                (stream.is_broken && !stream.worker_knows, Delivery::EndToWorker(id)),
                (stream.is_broken && !stream.leader_knows, Delivery::EndToLeader(id)),
            ];
            possible.into_iter().filter_map(|(is_possible, what)| is_possible.then_some(what))
        });
        let requests = self.nodes.iter().filter_map(|(&worker, node)| {
            node.requests.front().map(|&(leader, _)| Delivery::WorkRequest { worker, leader })
        });
        on_streams.chain(requests).collect()
    }

    /// True if the next message of `delivery` is a status, a member list or a heartbeat.
    pub fn is_routine(&self, delivery: Delivery) -> bool {
        match delivery {
            Delivery::ToWorker(id) => {
                let next = self.streams.get(&id).and_then(|stream| stream.to_worker.front());
                matches!(next, Some(Some(ToWorker::Members(_) | ToWorker::Heartbeat)))
            }
            Delivery::ToLeader(id) => {
                let next = self.streams.get(&id).and_then(|stream| stream.to_leader.front());
                matches!(next, Some(ToLeader::Status(_)))
            }
            Delivery::WorkRequest { .. } | Delivery::EndToWorker(_) | Delivery::EndToLeader(_) => {
                false
            }
        }
    }

    /// Delivers up to `count` messages in one step of the receiver.
    pub fn deliver(&mut self, delivery: Delivery, count: usize) {
        for _ in 0..count {
            match delivery {
                Delivery::ToWorker(id) => self.receive_on_worker(id),
                Delivery::ToLeader(id) => self.receive_on_leader(id),
                Delivery::WorkRequest { worker, .. } => self.receive_request(worker),
                Delivery::EndToWorker(id) => self.end_on_worker(id),
                Delivery::EndToLeader(id) => self.end_on_leader(id),
            }
        }
        self.flush(delivery.receiver());
    }

    /// The stream of `leader` to `worker`, unless it is broken.
    pub fn stream(&self, leader: NodeId, worker: NodeId) -> Option<StreamId> {
        let id = self.node(leader).links.get(&worker)?;
        self.streams.get(id).is_some_and(|stream| !stream.is_broken).then_some(*id)
    }

    /// Breaks a stream although both ends live. The messages on it are lost.
    pub fn cut(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.to_worker.clear();
            stream.to_leader.clear();
        }
        self.break_stream(id);
    }

    /// Moves a node to a side of a partition, and cuts its streams to other sides.
    pub fn set_side(&mut self, id: NodeId, side: u8) {
        self.node_mut(id).side = side;
        let is_apart = |s: &&StreamId| self.node(s.leader).side != self.node(s.worker).side;
        let apart: Vec<StreamId> = self.streams.keys().filter(is_apart).copied().collect();
        apart.into_iter().for_each(|stream| self.cut(stream));
    }

    /// True if both nodes are up and on the same side.
    pub fn are_linked(&self, a: NodeId, b: NodeId) -> bool {
        let (a, b) = (self.node(a), self.node(b));
        a.is_up && b.is_up && a.side == b.side
    }

    pub(super) fn open_stream(&mut self, leader: NodeId, worker: NodeId) {
        self.close_stream(leader, worker);
        self.opened_streams += 1;
        let id = StreamId { worker, leader, number: self.opened_streams };
        let is_linked = self.are_linked(leader, worker);
        let term = self.node(leader).engine.scheduler().term();
        self.streams.insert(id, Stream { term, worker_knows: !is_linked, ..Stream::default() });
        self.node_mut(leader).links.insert(worker, id);
        if is_linked { self.send_on(id, None) } else { self.break_stream(id) }
    }

    pub(super) fn close_stream(&mut self, leader: NodeId, worker: NodeId) {
        if let Some(id) = self.node_mut(leader).links.remove(&worker) {
            self.break_stream(id);
            self.close_on_leader(id);
        }
    }

    /// The process of a node ends.
    pub(super) fn end_streams_of(&mut self, node: NodeId) {
        let workers: Vec<NodeId> = self.node(node).links.keys().copied().collect();
        workers.into_iter().for_each(|worker| self.close_stream(node, worker));
        let first = StreamId { worker: node, leader: NodeId(0), number: 0 };
        let incoming = self.streams.range(first..).map(|(id, _)| *id);
        for id in incoming.take_while(|id| id.worker == node).collect::<Vec<_>>() {
            self.break_stream(id);
            self.close_on_worker(id);
        }
    }

    pub(super) fn send_to_worker(&mut self, leader: NodeId, worker: NodeId, message: ToWorker) {
        if let Some(&id) = self.node(leader).links.get(&worker) {
            self.send_on(id, Some(message));
        }
    }

    pub(super) fn broadcast(&mut self, leader: NodeId, message: &ToWorker) {
        let streams: Vec<StreamId> = self.node(leader).links.values().copied().collect();
        streams.into_iter().for_each(|id| self.send_on(id, Some(message.clone())));
    }

    pub(super) fn send_to_leader(&mut self, worker: NodeId, message: ToLeader) {
        let node = self.node_mut(worker);
        let Some(id) = node.upstream else { return };
        if matches!(message, ToLeader::AskForWork { .. }) {
            node.requests.push_back((id.leader, message));
            self.note_sent(Delivery::WorkRequest { worker, leader: id.leader });
        } else if let Some(stream) = self.streams.get_mut(&id).filter(|s| !s.is_broken) {
            stream.to_leader.push_back(message);
            self.note_sent(Delivery::ToLeader(id));
        }
    }

    fn send_on(&mut self, id: StreamId, message: Option<ToWorker>) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_broken) {
            stream.to_worker.push_back(message);
            self.note_sent(Delivery::ToWorker(id));
        }
    }

    fn note_sent(&mut self, sent: Delivery) {
        if let Some(Notice::Sent { delivery, count }) = self.notices.back_mut()
            && *delivery == sent
        {
            *count += 1;
        } else {
            self.notices.push_back(Notice::Sent { delivery: sent, count: 1 });
        }
    }

    fn receive_on_worker(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let (term, Some(packet)) = (stream.term, stream.to_worker.pop_front()) else { return };
        let node = self.node_mut(id.worker);
        match packet {
            Some(message) if node.upstream == Some(id) => {
                self.handle(id.worker, Event::FromLeader { term, message });
            }
            Some(_) => {}
            None if node.engine.worker().obeys(term) => {
                if let Some(replaced) = node.upstream.replace(id) {
                    self.break_stream(replaced);
                }
                self.handle(id.worker, Event::LeaderConnected { term });
            }
            None => self.break_stream(id),
        }
    }

    fn receive_on_leader(&mut self, id: StreamId) {
        if let Some(message) = self.streams.get_mut(&id).and_then(|s| s.to_leader.pop_front()) {
            self.handle(id.leader, Event::FromWorker { node: id.worker, message });
        }
    }

    fn receive_request(&mut self, worker: NodeId) {
        let Some((leader, message)) = self.node_mut(worker).requests.pop_front() else { return };
        let node = self.node(leader);
        if node.process.has_lease && node.side == self.node(worker).side {
            self.handle(leader, Event::FromWorker { node: worker, message });
        }
    }

    fn end_on_worker(&mut self, id: StreamId) {
        self.close_on_worker(id);
        if self.node_mut(id.worker).upstream.take_if(|upstream| *upstream == id).is_some() {
            self.handle(id.worker, Event::LeaderDisconnected);
        }
    }

    fn end_on_leader(&mut self, id: StreamId) {
        let StreamId { leader, worker, .. } = id;
        let is_current = |cluster: &Self| cluster.node(leader).links.get(&worker) == Some(&id);
        self.close_on_leader(id);
        if !is_current(self) {
            return;
        }
        let refused = !self.node(worker).is_up;
        self.handle(leader, Event::SessionBroken { node: worker, refused });
        if !refused && is_current(self) {
            self.open_stream(leader, worker);
        }
    }

    fn break_stream(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_broken) {
            stream.is_broken = true;
            self.notices.push_back(Notice::Broken(id));
        }
    }

    fn close_on_worker(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.worker_knows = true;
        stream.to_worker.clear();
        if stream.leader_knows {
            self.streams.remove(&id);
        }
    }

    fn close_on_leader(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.leader_knows = true;
        stream.to_leader.clear();
        if stream.worker_knows {
            self.streams.remove(&id);
        }
    }
}
