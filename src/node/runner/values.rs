//! The node's end of large values between it and one runner: through shared memory, or in pieces where that cannot be
//! used. A value is open in both processes only while it is handed over, so a task may have any number of them.

use super::frame::Frame;
use super::subprocess::Runner;
use crate::content::collector::{Collector, PIECE};
use crate::content::region::{LEAST, OpenRegion, Region};
use crate::platform::limits::has_address_space_for;
use hustings_core::ids::BlobRef;
use hustings_core::task::{Codec, Failure, Payload, Report, TaskSpec};

/// The number of a run and its report, if it has ended; or how the runner broke its protocol.
type Ending = Result<Option<(u64, Report)>, String>;

pub(super) struct Handover<'a> {
    runner: &'a Runner,
    /// Maximum size of a result in bytes.
    limit: usize,
    /// The region that the runner is opening.
    lent: Option<OpenRegion>,
    /// A result that comes in pieces.
    incoming: Option<(u64, Codec, BlobRef, Collector)>,
}

impl<'a> Handover<'a> {
    pub(super) fn new(runner: &'a Runner, limit: usize) -> Self {
        Handover { runner, limit, lent: None, incoming: None }
    }

    /// Answers [`Frame::Want`] for the run of `spec`.
    pub(super) fn give(
        &mut self,
        spec: Option<&TaskSpec>,
        index: u64,
        in_pieces: bool,
    ) -> Result<(), String> {
        let value = spec.and_then(|spec| spec.contents().nth(index as usize));
        let (blob, content) = value.ok_or("it asked for a value that its task does not have")?;
        if in_pieces {
            content
                .chunks(PIECE)
                .for_each(|body| self.runner.send_blocking(&Frame::Piece { body }));
            return Ok(());
        }
        // This copies the value only if its region has given up its descriptor, or it never had one.
        self.lent =
            (content.len() > LEAST).then(|| Region::make(blob, [&**content]).ok()).flatten();
        let place = self.lent.as_ref().map(OpenRegion::place).unwrap_or_default();
        self.runner.send_blocking(&Frame::Place { place: &place });
        Ok(())
    }

    /// Answers [`Frame::Placed`].
    pub(super) fn take(&mut self, seq: u64, codec: Codec, blob: BlobRef, place: &str) -> Ending {
        let (size, limit) = (blob.size, self.limit);
        if size > limit as u64 {
            return Err(format!(
                "a result of {size} bytes, the limit is {limit} (limits.blob_bytes)"
            ));
        }
        let region = Region::open(place, blob);
        let is_refused = region.is_none() && !has_address_space_for(size);
        let wants_pieces = region.is_none() && !is_refused;
        self.runner.send_blocking(&Frame::Fetched { seq, wants_pieces });
        if is_refused {
            let message = format!("its node has no memory for a result of {} MiB", size >> 20);
            return Ok(Some((seq, Report::Failure(Failure::out_of_memory(message)))));
        }
        self.incoming = wants_pieces.then(|| (seq, codec, blob, Collector::new(blob)));
        let value = region.map(|region| Payload::large(codec, region.content(), blob));
        Ok(value.map(|value| (seq, Report::Value(value))))
    }

    pub(super) fn take_piece(&mut self, piece: &[u8]) -> Ending {
        let (seq, codec, blob, mut collector) =
            self.incoming.take().ok_or("it sent a piece of nothing")?;
        collector.add(piece).map_err(|error| format!("its result: {error}"))?;
        if !collector.is_complete() {
            self.incoming = Some((seq, codec, blob, collector));
            return Ok(None);
        }
        let body = collector.finish().map_err(|error| format!("its result: {error}"))?;
        Ok(Some((seq, Report::Value(Payload::large(codec, body, blob)))))
    }

    pub(super) fn end_run(&mut self) {
        (self.lent, self.incoming) = (None, None);
    }
}
