//! Moves large values between a runner and its node: through shared memory, or in pieces where that cannot be used.

use super::buffers::{Buffer, contiguous, memory};
use super::outlet::Line;
use hustings_core::ids::BlobRef;
use hustings_core::task::Codec;
use hustings_node::content::collector::PIECE;
use hustings_node::content::naming::Naming;
use hustings_node::content::region::{Mapping, Region};
use hustings_node::platform::lock;
use hustings_node::runner::frame::{self, Frame};
use pyo3::buffer::PyBuffer;
use pyo3::exceptions::{PyConnectionError, PyRuntimeError};
use pyo3::prelude::*;
use pyo3::types::{PyByteArray, PyList};
use std::io;

/// Reads the node's next frame for the present run and passes it to `take`.
fn receive<T>(
    py: Python<'_>,
    line: &Line,
    take: impl FnOnce(Frame<'_>) -> Option<T>,
) -> PyResult<T> {
    let mut frames = lock(&line.frames);
    let frames = &mut *frames;
    loop {
        let body = py.detach(|| frames.read_body())?;
        let body = body.ok_or_else(|| PyConnectionError::new_err("the node is gone"))?;
        match frame::decode(body).map_err(io::Error::from)? {
            // For a reader of an earlier run.
            Frame::Taken { .. } => {}
            Frame::Load(_) | Frame::Run(_) | Frame::Interrupt { .. } => {
                lock(&line.backlog).push_back(body.to_vec())
            }
            frame => {
                return take(frame)
                    .ok_or_else(|| PyRuntimeError::new_err("the node sent another frame"));
            }
        }
    }
}

/// Asks the node for the value of the run `seq` that has this `index` among its blobs.
pub(super) fn fetch<'py>(
    py: Python<'py>,
    line: &Line,
    (seq, index): (u64, u64),
    blob: BlobRef,
    is_writable: bool,
) -> PyResult<Bound<'py, PyAny>> {
    line.send(py, &Frame::Want { seq, index, in_pieces: false })?;
    let mapping = receive(py, line, |frame| match frame {
        Frame::Place { place } => Some(Mapping::open(place, blob, is_writable)),
        _ => None,
    })?;
    if let Some(mapping) = mapping {
        return Buffer::mapped(py, mapping);
    }
    line.send(py, &Frame::Want { seq, index, in_pieces: true })?;
    let copy = PyByteArray::new_with(py, blob.size as usize, |mut rest| {
        while !rest.is_empty() {
            receive(py, line, |frame| {
                let Frame::Piece { body } = frame else { return None };
                rest.split_off_mut(..body.len()).map(|filled| filled.copy_from_slice(body))
            })?;
        }
        Ok(())
    });
    Ok(copy?.into_any())
}

/// The buffers of an encoded result: `bytes`, or a list of buffers.
pub(super) fn pieces_of(body: &Bound<'_, PyAny>) -> PyResult<Vec<PyBuffer<u8>>> {
    match body.cast::<PyList>() {
        Ok(list) => list.iter().map(|piece| contiguous(&piece)).collect(),
        Err(_) => Ok(vec![contiguous(body)?]),
    }
}

/// Hands a large result to the node, which ends the run `seq`.
pub(super) fn deliver(
    py: Python<'_>,
    line: &Line,
    (seq, codec): (u64, Codec),
    pieces: &[PyBuffer<u8>],
    is_checksummed: bool,
) -> PyResult<()> {
    let (blob, region) = py.detach(|| {
        let mut naming = if is_checksummed { Naming::unique() } else { Naming::by_hash() };
        pieces.iter().for_each(|piece| naming.add(memory(piece)));
        let blob = naming.name();
        (blob, Region::make(blob, pieces.iter().map(memory)).ok())
    });
    let place = region.as_ref().map(|region| region.place()).unwrap_or_default();
    line.send(py, &Frame::Placed { seq, codec, blob, place: &place })?;
    let wants_pieces = receive(py, line, |frame| match frame {
        Frame::Fetched { wants_pieces, .. } => Some(wants_pieces),
        _ => None,
    })?;
    let mut rest =
        pieces.iter().filter(|_| wants_pieces).flat_map(|piece| memory(piece).chunks(PIECE));
    rest.try_for_each(|body| line.send(py, &Frame::Piece { body }))
}
