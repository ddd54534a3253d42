//! Stores the last snapshot, in memory or in a file, and creates, receives and reads snapshots in pieces.

use super::raft_types::SnapshotMeta;
use crate::platform::background::{aside, let_go};
use crate::platform::lock;
use crate::storage::spill::Spill;
use crate::storage::{Draft, PIECE, SnapshotFile, SnapshotStore};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use hustings_core::state::ClusterState;
use std::io::{self, BufWriter, Read, Write};
use std::sync::{Arc, Mutex, OnceLock};
use xxhash_rust::xxh3::xxh3_64;

/// The data of one snapshot; clones share it.
#[derive(Clone, Debug)]
pub enum SnapshotData {
    /// On a node without a data directory.
    Memory(Arc<Held>),
    File(SnapshotFile, SnapshotStore),
}

/// A snapshot in memory. It is encoded only once another node needs it: until then it is a copy of the state, and both
/// share what has not changed since.
#[derive(Debug)]
pub struct Held {
    state: Mutex<ClusterState>,
    encoded: OnceLock<Bytes>,
}

impl Held {
    fn of(state: ClusterState) -> Self {
        Held { state: Mutex::new(state), encoded: OnceLock::new() }
    }

    fn received(encoded: Bytes) -> Self {
        Held { state: Mutex::default(), encoded: encoded.into() }
    }

    fn encoded(&self) -> &Bytes {
        let encode = || {
            let state = std::mem::take(&mut *lock(&self.state));
            let mut encoded = Vec::new();
            // Writing to memory cannot fail. An empty snapshot would be refused by its reader, a part of one might not.
            state.encode(&mut encoded).map_or_else(|_| Bytes::new(), |()| encoded.into())
        };
        // Both the encoding and freeing the state take long.
        self.encoded.get().unwrap_or_else(|| aside(|| self.encoded.get_or_init(encode)))
    }
}

impl SnapshotData {
    pub(crate) fn empty() -> Self {
        SnapshotData::Memory(Held::received(Bytes::new()).into())
    }

    /// In bytes.
    pub fn size(&self) -> u64 {
        match self {
            SnapshotData::Memory(held) => held.encoded().len() as u64,
            SnapshotData::File(file, _) => file.size(),
        }
    }

    /// Checksum of all bytes, so that a receiver can detect damage.
    pub fn checksum(&self) -> u64 {
        match self {
            SnapshotData::Memory(held) => xxh3_64(held.encoded()),
            SnapshotData::File(file, _) => file.checksum(),
        }
    }

    /// Returns the data in pieces, each read on demand. Ends early after a read error.
    pub fn pieces(self) -> BoxStream<'static, Bytes> {
        stream::unfold((self, 0), |(data, offset)| async move {
            let piece = data.piece(offset).await;
            let next = offset + piece.len() as u64;
            (!piece.is_empty()).then_some((piece, (data, next)))
        })
        .boxed()
    }

    async fn piece(&self, offset: u64) -> Bytes {
        match self {
            SnapshotData::Memory(held) => {
                let bytes = held.encoded();
                let start = (offset as usize).min(bytes.len());
                bytes.slice(start..bytes.len().min(start + PIECE))
            }
            SnapshotData::File(file, shelf) => {
                let file = file.clone();
                let read = shelf.run(move |shelf| {
                    file.piece(offset).inspect_err(|error| shelf.distrust(error))
                });
                read.await.unwrap_or_default().into()
            }
        }
    }

    /// Decodes the snapshot on the storage thread.
    pub async fn decode<T: Send + 'static>(
        &self,
        decode: impl FnOnce(&mut dyn Read) -> Result<T, String> + Send + 'static,
    ) -> io::Result<T> {
        match self {
            SnapshotData::Memory(_) => self.decode_now(decode),
            SnapshotData::File(file, shelf) => {
                let file = file.clone();
                let read = move |_: &SnapshotStore| decode_file(&file, decode);
                shelf.run(read).await
            }
        }
    }

    /// Decodes the snapshot and blocks the caller.
    pub fn decode_now<T>(
        &self,
        decode: impl FnOnce(&mut dyn Read) -> Result<T, String>,
    ) -> io::Result<T> {
        match self {
            SnapshotData::Memory(held) => {
                decode(&mut held.encoded().as_ref()).map_err(io::Error::other)
            }
            SnapshotData::File(file, _) => decode_file(file, decode),
        }
    }
}

fn decode_file<T>(
    file: &SnapshotFile,
    decode: impl FnOnce(&mut dyn Read) -> Result<T, String>,
) -> io::Result<T> {
    let mut reader = io::BufReader::with_capacity(PIECE, file.reader());
    decode(&mut reader).map_err(io::Error::other)
}

/// The last snapshot; clones share it.
#[derive(Clone, Debug, Default)]
pub struct Snapshots {
    /// The value is always replaced as a whole, so it is valid even after a panic.
    last: Arc<Mutex<Option<(SnapshotMeta, SnapshotData)>>>,
    shelf: Option<SnapshotStore>,
    /// Where the state keeps payloads that do not stay in memory.
    pub(crate) spill: Spill,
}

impl Snapshots {
    /// Snapshots on `shelf`; `newest` was found there.
    pub fn on(
        shelf: SnapshotStore,
        newest: Option<(SnapshotMeta, SnapshotFile)>,
        spill: Spill,
    ) -> Self {
        let last = newest.map(|(meta, file)| (meta, SnapshotData::File(file, shelf.clone())));
        Snapshots { last: Arc::new(Mutex::new(last)), shelf: Some(shelf), spill }
    }

    pub fn last(&self) -> Option<(SnapshotMeta, SnapshotData)> {
        lock(&self.last).clone()
    }

    /// Bytes that were written for the last snapshot; 0 in memory and without one.
    pub fn written(&self) -> u64 {
        match &*lock(&self.last) {
            Some((_, SnapshotData::File(file, _))) => file.size(),
            _ => 0,
        }
    }

    /// False if the data directory lacks the room for `size` more bytes.
    pub(crate) async fn has_room_for(&self, size: u64) -> bool {
        match &self.shelf {
            Some(shelf) => shelf.has_room_for(size).await,
            None => true,
        }
    }

    /// Prepares to receive a snapshot.
    pub async fn receive(&self) -> io::Result<Receiving> {
        Ok(match &self.shelf {
            None => Receiving::Memory(BytesMut::new()),
            Some(shelf) => {
                let draft = shelf.run(SnapshotStore::begin).await?;
                Receiving::File(Some(Box::new(draft)), shelf.clone())
            }
        })
    }

    /// Stores a snapshot of `state`; durably if there is a data directory.
    pub async fn keep_state(
        &self,
        meta: SnapshotMeta,
        state: ClusterState,
    ) -> io::Result<SnapshotData> {
        let data = match &self.shelf {
            None => SnapshotData::Memory(Held::of(state).into()),
            Some(shelf) => {
                let spill = self.spill.clone();
                let write = move |shelf: &SnapshotStore| {
                    let mut writer =
                        spill.trimming(BufWriter::with_capacity(PIECE, shelf.begin()?));
                    state.encode(&mut writer)?;
                    Ok(writer.out.into_inner()?.finish())
                };
                SnapshotData::File(shelf.run(write).await?, shelf.clone())
            }
        };
        self.keep(meta, data).await
    }

    /// Stores `data`, unless there is a newer snapshot already.
    pub async fn keep(&self, meta: SnapshotMeta, data: SnapshotData) -> io::Result<SnapshotData> {
        let newer = |last: &Option<(SnapshotMeta, SnapshotData)>| {
            last.as_ref().is_some_and(|(known, _)| known.last_log_id > meta.last_log_id)
        };
        let data = match data {
            SnapshotData::File(file, shelf) if !newer(&lock(&self.last)) => {
                let about = meta.clone();
                let placed = shelf.run(move |shelf| shelf.place(&about, file)).await?;
                SnapshotData::File(placed, shelf)
            }
            other => other,
        };
        let mut last = lock(&self.last);
        if !newer(&last) {
            let_go(last.replace((meta.clone(), data.clone())));
        }
        Ok(data)
    }
}

/// A snapshot that is being received.
pub enum Receiving {
    Memory(BytesMut),
    /// Into a file. The draft is `None` after a failure.
    File(Option<Box<Draft>>, SnapshotStore),
}

impl Receiving {
    /// Adds the next piece.
    pub async fn take(&mut self, piece: Bytes) -> io::Result<()> {
        match self {
            Receiving::Memory(bytes) => bytes.extend_from_slice(&piece),
            Receiving::File(draft, shelf) => {
                let mut writing =
                    draft.take().ok_or_else(|| io::Error::other("an earlier piece was lost"))?;
                let write = move |_: &SnapshotStore| writing.write_all(&piece).map(|()| writing);
                *draft = Some(shelf.run(write).await?);
            }
        }
        Ok(())
    }

    /// Completes the snapshot after the last piece.
    pub fn finish(self) -> io::Result<SnapshotData> {
        match self {
            Receiving::Memory(bytes) => {
                Ok(SnapshotData::Memory(Held::received(bytes.freeze()).into()))
            }
            Receiving::File(draft, shelf) => {
                let draft = draft.ok_or_else(|| io::Error::other("a piece was lost"))?;
                Ok(SnapshotData::File(draft.finish(), shelf))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hustings_core::ids::NodeId;
    use hustings_core::state::command::{Batch, Command, Member};

    fn admit(state: &mut ClusterState, id: u64) {
        let member = Member { id: NodeId(id), ..Member::default() };
        state.apply(id, &Batch { at_ms: id, commands: vec![Command::Admit(member)] });
    }

    #[tokio::test]
    async fn in_memory_it_is_the_state_of_its_time_whenever_it_is_read() -> io::Result<()> {
        let (mut state, snapshots) = (ClusterState::default(), Snapshots::default());
        admit(&mut state, 1);
        let taken = snapshots.keep_state(SnapshotMeta::default(), state.clone()).await?;
        admit(&mut state, 2);
        assert_eq!(snapshots.written(), 0);

        let mut receiving = snapshots.receive().await?;
        let mut pieces = taken.clone().pieces();
        while let Some(piece) = pieces.next().await {
            receiving.take(piece).await?;
        }
        let received = receiving.finish()?;
        assert_eq!((received.size(), received.checksum()), (taken.size(), taken.checksum()));
        let read = received.decode_now(|encoded| ClusterState::decode(encoded))?;
        assert!(read.members().keys().eq([&NodeId(1)]));
        Ok(())
    }
}
