//! Shared parts of arguments for Python: uploads a buffer as a part that many calls can refer to.

use super::client::Home;
use super::errors;
use super::runtime::process;
use crate::error::Error;
use crate::node::blobs::{name, region::Region};
use crate::node::client::SharedPart;
use crate::proto::SharedPart as SharedPartSpec;
use pyo3::buffer::PyBuffer;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PySet};
use std::io;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

/// A part of arguments that the cluster stores as long as this object exists.
#[pyclass(frozen, weakref, module = "hustings._core", name = "SharedPart")]
pub(super) struct Part {
    pub(super) part: Arc<SharedPart>,
    home: Arc<Home>,
    /// A hash of the original buffer, to detect changes.
    digest: u128,
}

impl Part {
    /// The reference to this part for a task.
    pub(super) fn to_proto(&self) -> SharedPartSpec {
        let blob = Some(self.part.region.blob().to_proto());
        SharedPartSpec { blob, place: String::new() }
    }
}

#[pymethods]
impl Part {
    /// The path under which processes on this machine can map the part.
    #[getter]
    fn place(&self) -> String {
        self.part.region.place()
    }

    #[getter]
    fn size(&self) -> u64 {
        self.part.region.blob().size
    }
}

/// The buffer's memory. Only its owner can change it. A change during the read would give mixed content, as it would
/// for a copy in Python.
pub(super) fn memory(buffer: &PyBuffer<u8>) -> &[u8] {
    assert!(buffer.is_c_contiguous() && buffer.len_bytes() > 0);
    // SAFETY: the buffer is contiguous, and is held as long as the slice lives.
    unsafe { std::slice::from_raw_parts(buffer.buf_ptr().cast(), buffer.len_bytes()) }
}

/// Uploads a contiguous buffer as a part. Reuses a part from `known`, which maps addresses to parts, if the content is
/// unchanged. Buffers in `seen` are assumed to be unchanged. Returns `None` if the buffer must be sent with the
/// arguments, because the cluster or this system does not support shared parts.
pub(super) fn share(
    py: Python<'_>,
    home: &Arc<Home>,
    buffer: &Bound<'_, PyAny>,
    known: &Bound<'_, PyDict>,
    seen: Option<&Bound<'_, PySet>>,
) -> PyResult<Option<Py<Part>>> {
    let buffer = PyBuffer::<u8>::get(buffer)?;
    if !buffer.is_c_contiguous() || buffer.len_bytes() == 0 {
        let problem = "it is empty, or has gaps".to_owned();
        return Err(errors::raise(py, Error::config("buffer", problem)));
    }
    let (address, size) = (buffer.buf_ptr() as usize, buffer.len_bytes());
    let part = match known.get_item(address)? {
        Some(part) => Some(part.cast_into::<Part>()?.unbind()),
        None => None,
    };
    let part = part.filter(|part| {
        let part = part.get();
        part.size() == size as u64 && Arc::ptr_eq(&part.home, home)
    });
    let is_seen = seen.map_or(Ok(false), |seen| seen.contains((address, size)))?;
    if let Some(part) = part.as_ref().filter(|_| is_seen) {
        return Ok(Some(part.clone_ref(py)));
    }
    let digest = py.detach(|| xxh3_128(memory(&buffer)));
    let part = match part.filter(|part| part.get().digest == digest) {
        Some(part) => part,
        None => {
            let region = py.detach(|| {
                let content = memory(&buffer);
                Region::make(name(content), content)
            });
            let is_refused = |error: &io::Error| {
                matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM | libc::EACCES))
            };
            if region.as_ref().is_err_and(is_refused) {
                return Ok(None);
            }
            let region = region.map_err(|error| {
                let problem = format!("no memory for a shared part: {error}");
                errors::raise(py, Error::Runner { problem })
            })?;
            let there = home.clone();
            let part = match &home.inline {
                Some(_) => Arc::new(SharedPart { region }),
                None => {
                    let share = async move { there.client.share(region).await };
                    let Some(part) = process(py)?.block_on(py, share)? else { return Ok(None) };
                    part
                }
            };
            let part = Py::new(py, Part { part, home: home.clone(), digest })?;
            known.set_item(address, part.clone_ref(py))?;
            part
        }
    };
    seen.map_or(Ok(()), |seen| seen.add((address, size)))?;
    Ok(Some(part))
}
