//! Records the messages of chosen times, the logs of the voters and how long each waits, so that an election can be
//! shown step by step. A run that nobody replays records nothing.

use crate::world::World;
use hustings_core::election::boundary::{PollRefusal, PreVoteResponse};
use hustings_core::ids::{LogIndex, NodeId, Term};
use hustings_node::platform::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Messages that one run records. Further ones are left out.
pub const MAX_MESSAGES: usize = 300_000;
/// Changes of patience that one run records.
const MAX_WAITS: usize = 300_000;
/// Changes of logs that one run records, and the entries of each.
const MAX_LOGS: usize = 100_000;
const LOG_TAIL: usize = 40;

/// What became of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Fate {
    /// Still on its way when the run ended.
    #[default]
    Travelling,
    Arrived,
    /// Lost on a link, or its receiver was dead.
    Lost,
    /// Its sender or its receiver had stopped waiting for it.
    Unheard,
    /// It was never sent, because its receiver's port refused the connection.
    Unreachable,
}

/// The kind of a message and its content, as far as it matters for an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    pub kind: &'static str,
    /// The answer, or empty.
    pub answer: &'static str,
    /// 0 if the message names no term.
    pub term: Term,
}

impl Content {
    pub fn new(kind: &'static str, term: Term) -> Self {
        Content { kind, answer: "", term }
    }

    pub fn answer(self, answer: &'static str) -> Self {
        Content { answer, ..self }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    pub content: Content,
    pub from: Arc<str>,
    pub to: Arc<str>,
    pub sent: Duration,
    /// When it arrived, was lost, or was no longer waited for.
    pub ended: Duration,
    pub fate: Fate,
}

/// From `at` on, `node` waits for `patience` before it acts by itself: before it suspects a silent leader, or asks the
/// other voters.
#[derive(Clone, Debug, PartialEq)]
pub struct Wait {
    pub at: Duration,
    pub node: Arc<str>,
    pub patience: Duration,
}

/// The end of the log of `node` from `at` on.
#[derive(Clone, Debug, PartialEq)]
pub struct LogTail {
    pub at: Duration,
    pub node: Arc<str>,
    /// Index and term of each entry, the last one first.
    pub entries: Vec<(LogIndex, Term)>,
    /// The last entry that the node knows to be committed.
    pub commit: LogIndex,
}

#[derive(Debug, Default)]
struct Kept {
    messages: Vec<Message>,
    waits: Vec<Wait>,
    logs: Vec<LogTail>,
    /// The place of each node's latest tail in `logs`.
    latest: BTreeMap<Arc<str>, usize>,
}

/// The messages of the chosen times.
#[derive(Debug, Default)]
pub struct Recorder {
    /// From when until when, in order and without overlaps. Empty: nothing is recorded.
    spans: Vec<(Duration, Duration)>,
    /// Vectors of plain values are valid even after a panic.
    kept: Mutex<Kept>,
}

impl Recorder {
    pub fn new(spans: Vec<(Duration, Duration)>) -> Self {
        Recorder { spans, kept: Mutex::default() }
    }

    fn covers(&self, at: Duration) -> bool {
        let next = self.spans.partition_point(|span| span.0 <= at);
        next.checked_sub(1).and_then(|last| self.spans.get(last)).is_some_and(|span| at < span.1)
    }

    pub(super) fn take(&self) -> (Vec<Message>, Vec<Wait>, Vec<LogTail>) {
        let kept = std::mem::take(&mut *lock(&self.kept));
        (kept.messages, kept.waits, kept.logs)
    }
}

/// A message on its way. Dropped without a word, it is one that nobody waits for any more.
#[derive(Default)]
pub(crate) struct Slip(Option<(Arc<World>, usize)>);

impl Slip {
    pub(crate) fn end(mut self, fate: Fate) {
        self.close(fate);
    }

    fn close(&mut self, fate: Fate) {
        let Some((world, place)) = self.0.take() else { return };
        let mut kept = lock(&world.recorder.kept);
        // Nothing is there any more after the end of the run.
        if let Some(message) = kept.messages.get_mut(place) {
            (message.ended, message.fate) = (world.elapsed(), fate);
        }
    }
}

impl Drop for Slip {
    fn drop(&mut self) {
        self.close(Fate::Unheard);
    }
}

impl World {
    /// True if the present time is recorded. Most runs record nothing, and do not read the clock for this.
    fn is_recorded(&self) -> bool {
        !self.recorder.spans.is_empty() && self.recorder.covers(self.elapsed())
    }

    /// Records a message that `from` sends now. Tell the slip what became of it.
    pub(crate) fn sends(self: &Arc<Self>, content: Content, from: NodeId, to: NodeId) -> Slip {
        if !self.is_recorded() {
            return Slip::default();
        }
        self.note_logs();
        let (sent, from, to) = (self.elapsed(), self.name_of(from), self.name_of(to));
        let mut kept = lock(&self.recorder.kept);
        if kept.messages.len() >= MAX_MESSAGES {
            return Slip::default();
        }
        let (ended, fate) = (sent, Fate::default());
        kept.messages.push(Message { content, from, to, sent, ended, fate });
        Slip(Some((self.clone(), kept.messages.len() - 1)))
    }

    /// Records the logs that have changed. A message or an applied entry follows each change at once.
    pub(crate) fn note_logs(&self) {
        if !self.is_recorded() {
            return;
        }
        for (node, voter) in self.voters() {
            let (entries, commit) = (voter.stores.log.tail(LOG_TAIL), voter.consensus.applied().1);
            let kept = &mut *lock(&self.recorder.kept);
            let latest = kept.latest.get(&node).and_then(|place| kept.logs.get(*place));
            let is_same = latest.is_some_and(|old| old.entries == entries && old.commit == commit);
            if !is_same && kept.logs.len() < MAX_LOGS {
                kept.latest.insert(node.clone(), kept.logs.len());
                kept.logs.push(LogTail { at: self.elapsed(), node, entries, commit });
            }
        }
    }

    /// Records how long the voter `node` waits from now on.
    pub fn waits(&self, node: NodeId) {
        if !self.is_recorded() {
            return;
        }
        self.note_logs();
        let Some(patience) = self.voter_of(node).and_then(|voter| voter.consensus.patience())
        else {
            return;
        };
        let (at, node) = (self.elapsed(), self.name_of(node));
        let mut kept = lock(&self.recorder.kept);
        if kept.waits.len() < MAX_WAITS {
            kept.waits.push(Wait { at, node, patience });
        }
    }
}

/// A voter's answer to a poll as a word.
pub(crate) fn poll_word(answer: &PreVoteResponse) -> &'static str {
    match answer {
        PreVoteResponse::Agree => "agree",
        PreVoteResponse::Refuse { reason: PollRefusal::LeaderAlive, .. } => "hears the leader",
        PreVoteResponse::Refuse { reason: PollRefusal::StaleLog, .. } => "newer log",
        PreVoteResponse::Refuse { reason: PollRefusal::BetterCandidate, .. } => {
            "knows a better one"
        }
        PreVoteResponse::Refuse { reason: PollRefusal::ILead, .. } => "leads",
        PreVoteResponse::Refuse { reason: PollRefusal::JustVoted, .. } => "has just voted",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::{Action, Step, Who};
    use crate::{Run, Spec, simulate};

    fn run(recorded: Vec<(Duration, Duration)>) -> Run {
        let kill = Step { at: Duration::from_secs(2), action: Action::Kill(Who::Leader) };
        let duration = Duration::from_secs(3);
        simulate(Spec { duration, recorded, script: vec![kill], ..Spec::default() }).unwrap()
    }

    #[test]
    fn an_election_is_recorded_and_recording_changes_nothing() {
        let ms = Duration::from_millis;
        let (from, until) = (ms(1_950), ms(2_050));
        let (plain, watched) = (run(Vec::new()), run(vec![(from, until)]));
        assert_eq!((plain.trace, plain.recorded.len()), (watched.trace, 0));
        assert!(watched.recorded.iter().all(|m| (from..until).contains(&m.sent)));
        let winner = &watched.reigns.last().unwrap().name;
        let granted = watched.recorded.iter().filter(|m| {
            m.content.answer == "granted" && m.to == *winner && m.fate == Fate::Arrived
        });
        assert!(granted.count() >= 2, "three of five votes, one of them its own");
        assert!(watched.recorded.iter().any(|m| m.content.kind == "heartbeat"));
        assert!(watched.waits.iter().any(|wait| wait.patience >= ms(100)));
        let last = watched.logs.iter().rfind(|log| log.node == *winner).unwrap();
        assert_eq!(last.entries[0], (last.commit, watched.reigns.last().unwrap().term));
    }
}
