//! Reads from one runner on a separate thread: results of attempts, yielded items, output.

use super::batch::NodeEnd;
use super::frame::{self, Frame, RunResult};
use super::output::{AtWork, AttemptTracker, RunnerOutput};
use super::pool_state::RunnerId;
use super::stream::FrameReader;
use super::streams::Outflow;
use super::subprocess::Runner;
use super::values::Handover;
use super::{Act, Inner};
use crate::platform::runners::Pipes;
use bytes::Bytes;
use hustings_core::ids::FencingToken;
use hustings_core::messages::{Ended, Event, Progress};
use hustings_core::state::command::{Failure, Payload, Report};
use hustings_core::task::Reads;
use std::sync::Arc;

/// Maximum number of ended attempts to report together while a runner goes from one waiting attempt to the next.
const HELD: usize = 32;
/// How long an ended attempt waits for others then, in milliseconds.
const HELD_MS: u16 = 1;
/// After so many milliseconds a batch is closed, so that a long attempt in it holds up neither results nor attempts.
const BATCH_MS: u16 = 4;

impl Inner {
    pub(super) fn note_started(&self, token: u64) {
        drop(self.options.pauses.send(Event::AttemptStarted(FencingToken(token))));
    }

    /// Reads from a runner until its stream ends or breaks. Returns the output since its last result.
    pub(super) fn read(
        self: &Arc<Self>,
        id: RunnerId,
        runner: &Arc<Runner>,
        pipes: Option<Pipes>,
    ) -> Bytes {
        let limit = frame::to_node_limit(self.options.payload_limit);
        let (node, tail) = (self.options.node.clone(), runner.output.clone());
        let ear = Ear { inner: Arc::clone(self), id };
        let hearing = RunnerOutput::new(&runner.socket, pipes, tail, node, ear);
        let (mut frames, mut held) = (FrameReader::new(hearing, limit), Vec::new());
        let mut outflow = Outflow::new(&self.streams, runner);
        if let Err(problem) = self.hear((id, runner), &mut frames, &mut outflow, &mut held) {
            let words = format!("runner broke its protocol: {problem}");
            self.update(|roster, _| roster.on_broken(id, words));
        }
        let output = frames.source.finish();
        drop(outflow);
        self.tell(&mut held);
        output
    }

    /// Handles the end of an attempt. If the runner continues with another attempt, the report waits a moment for
    /// others, so that the task loop wakes once for all of them. Returns how long the reader may wait for the runner.
    fn finish(
        self: &Arc<Self>,
        (id, seq): (RunnerId, u64),
        heard: (Report, Bytes),
        held: &mut Vec<Ended>,
    ) -> Option<u16> {
        let (has_batch, acts) = {
            let mut roster = self.lock();
            roster.on_done(self.clock.now(), id, seq, heard);
            (roster.open_batch(id), std::mem::take(&mut roster.acts))
        };
        let mut goes_on = false;
        for act in acts {
            goes_on |= matches!(act, Act::Send(..));
            match act {
                Act::End(ended) => held.push(ended),
                act => self.perform(act),
            }
        }
        if !goes_on || has_batch || held.len() >= HELD {
            self.tell(held);
        }
        if has_batch { Some(BATCH_MS) } else { (!held.is_empty()).then_some(HELD_MS) }
    }

    fn end_batch(self: &Arc<Self>, id: RunnerId) {
        self.update(|roster, now| roster.end_batch(now, id));
    }

    /// Handles frames until the stream ends. The error says how the runner broke its protocol.
    fn hear(
        self: &Arc<Self>,
        (id, runner): (RunnerId, &Runner),
        frames: &mut FrameReader<RunnerOutput<'_, Ear>>,
        outflow: &mut Outflow<'_>,
        held: &mut Vec<Ended>,
    ) -> Result<(), String> {
        let mut values = Handover::new(runner, self.options.payload_limit);
        let mut marked = None;
        loop {
            let body = match frames.read_body() {
                Ok(Some(body)) => body,
                Ok(None) => return Ok(()),
                Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                    self.tell(held);
                    self.end_batch(id);
                    frames.source.set_patience(None);
                    continue;
                }
                // After an error of the socket, the process has ended too, and its exit status explains more.
                Err(error) if error.kind() != std::io::ErrorKind::InvalidData => return Ok(()),
                Err(error) => return Err(error.to_string()),
            };
            let frame = frame::decode(body);
            if !matches!(frame, Ok(Frame::Done { .. })) {
                self.end_batch(id);
            }
            let mut ended = None;
            match frame.map_err(|error| error.to_string())? {
                Frame::Done { seq, result } => ended = Some((seq, report(&result))),
                Frame::Placed { seq, codec, blob, place } => {
                    ended = values.take(seq, codec, blob, place)?;
                }
                Frame::Piece { body } => ended = values.take_piece(body)?,
                Frame::Marked { seq, marks, reads } => {
                    marked = Some((seq, marks, Reads::copy_of(reads)));
                }
                Frame::Ready { protocol } => {
                    self.update(|roster, now| roster.on_ready(now, id, protocol));
                    if let Some(AtWork { task, attempt, .. }) = self.lock().at_work(id) {
                        drop(self.options.pauses.send(Event::RunnerReady { task, attempt }));
                    }
                }
                Frame::Want { seq, index, in_pieces } => {
                    let spec = self.lock().spec_in(id, seq);
                    values.give(spec.as_deref(), index, in_pieces)?;
                }
                Frame::CanBatch { descriptor } => {
                    let memory = NodeEnd::map(runner.pid, descriptor);
                    self.lock().on_can_batch(id, memory);
                }
                Frame::Loading { seq, is_over } => self.on_loading((id, seq), is_over),
                Frame::Started { token } => self.note_started(token),
                Frame::Beat => {
                    self.lock().on_beat(id);
                    frames.source.expect_calls();
                }
                Frame::Paused { seq, paused } => {
                    self.update(|roster, _| roster.pause_call((id, seq), paused));
                }
                Frame::Spent { must_die } => {
                    self.update(|roster, now| roster.on_spent(now, id, must_die));
                }
                Frame::Item { seq, index, body } => outflow.add(seq, index, body)?,
                Frame::Waiting { seq, next } => {
                    let attempt = self.lock().attempt_in(id, seq);
                    outflow.wait(seq, next, attempt)?;
                }
                Frame::Load(_)
                | Frame::Run(_)
                | Frame::Interrupt { .. }
                | Frame::Taken { .. }
                | Frame::Fetched { .. }
                | Frame::Place { .. } => return Err("it sent a request".to_owned()),
            }
            if let Some((seq, report)) = ended {
                outflow.close();
                values.end_run();
                let report = match marked.take_if(|(of, ..)| *of == seq) {
                    Some((_, marks, reads)) => report.marked(marks).with_reads(reads),
                    None => report,
                };
                let heard = (report, frames.source.take_output());
                let patience = self.finish((id, seq), heard, held);
                frames.source.set_patience(patience);
            }
        }
    }
}

/// Gives the reader access to the roster's data about its runner.
struct Ear {
    inner: Arc<Inner>,
    id: RunnerId,
}

impl AttemptTracker for Ear {
    fn before_output(&self) {
        self.inner.end_batch(self.id);
    }

    fn at_work(&self) -> Option<AtWork> {
        self.inner.lock().at_work(self.id)
    }

    fn progressed(&self, seq: Option<u64>, progress: Progress) {
        match seq {
            Some(seq) => self.inner.lock().on_call_progress(self.id, seq, progress),
            None => self.inner.lock().on_progress(self.id, progress),
        }
    }

    fn call_printed(&self, seq: u64, line: &str) -> Option<AtWork> {
        self.inner.lock().on_call_output(self.id, seq, line)
    }
}

/// Converts a runner's result for the cluster.
pub fn report(result: &RunResult<'_>) -> Report {
    match *result {
        RunResult::Value { codec, body } => {
            Report::Value(Payload::inline(codec, Bytes::copy_from_slice(body)))
        }
        RunResult::Failure {
            type_name,
            message,
            traceback,
            pickled,
            loaded,
            retry,
            is_refusal,
        } => {
            let failure = Failure {
                type_name: type_name.to_owned(),
                message: message.to_owned(),
                traceback: traceback.to_owned(),
                pickled: Bytes::copy_from_slice(pickled),
                retry,
                is_refusal,
            };
            if loaded { Report::Failure(failure) } else { Report::NotLoaded(failure) }
        }
    }
}
