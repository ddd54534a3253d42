//! Sends a backup: the leader's state at one entry, and all large values that this state lists.

use crate::blobs::Values;
use crate::clock::Clock;
use crate::platform::background::aside;
use crate::platform::spawn;
use crate::proto as pb;
use crate::proto::backup_record::Record;
use crate::raft::{Consensus, State};
use crate::storage::PIECE;
use bytes::Bytes;
use hustings_core::ids::ClusterId;
use hustings_core::state::notes::Recovery;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::Status;

/// Pieces that wait for the client.
const WAITING_PIECES: usize = 8;

type Outbox = mpsc::Sender<Result<pb::BackupRecord, Status>>;

/// Starts a backup on a leader that has just confirmed its leadership. The stream lacks its end if the backup fails.
pub(super) fn start(
    cluster: ClusterId,
    consensus: &Consensus,
    values: Arc<Values>,
) -> mpsc::Receiver<Result<pb::BackupRecord, Status>> {
    let (term, applied) = consensus.applied();
    let (outbox, records) = mpsc::channel(WAITING_PIECES);
    spawn(async move {
        let (state, mut pins) = aside(|| values.local.pin_state());
        let last_log = (term, applied.max(state.applied()));
        let head = Recovery { former: cluster, last_log, wall_ms: Clock::wall_us() / 1_000 };
        let end = pb::BackupEnd {
            unfinished_tasks: state.live().len() as u64,
            outcomes: state.retention().done().len() as u64,
            schedules: state.schedules().len() as u64,
            values: pins.len() as u64,
        };
        let sent = async {
            send(&outbox, Record::Head(head.to_proto())).await?;
            send_state(state, outbox.clone()).await?;
            while let Some((blob, object)) = pins.first() {
                let content = values.fetch_pinned(blob, object).await.map_err(|error| {
                    Status::unavailable(format!("the value {} cannot be read: {error:?}", blob.id))
                })?;
                pins.release_first();
                send(&outbox, Record::Value(blob.to_proto())).await?;
                for piece in content.chunks(PIECE) {
                    send(&outbox, Record::Content(content.slice_ref(piece))).await?;
                }
            }
            send(&outbox, Record::End(end)).await
        };
        if let Err(status) = sent.await {
            // The send fails if the client is gone.
            let _ = outbox.send(Err(status)).await;
        }
    });
    records
}

async fn send(outbox: &Outbox, record: Record) -> Result<(), Status> {
    let sent = outbox.send(Ok(pb::BackupRecord { record: Some(record) })).await;
    sent.map_err(|_| Status::cancelled("the client is gone"))
}

async fn send_state(state: State, outbox: Outbox) -> Result<(), Status> {
    let encode = move || {
        let mut pieces = BufWriter::with_capacity(PIECE, Pieces(outbox));
        state.without_objects().encode(&mut pieces).and_then(|()| pieces.flush())
    };
    let encoded = tokio::task::spawn_blocking(encode).await.map_err(io::Error::other).flatten();
    encoded.map_err(|error| Status::unavailable(error.to_string()))
}

/// Sends what is written to it as pieces of the state.
struct Pieces(Outbox);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE)];
        let record = Some(Record::State(Bytes::copy_from_slice(piece)));
        let sent = self.0.blocking_send(Ok(pb::BackupRecord { record }));
        sent.map(|()| piece.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
