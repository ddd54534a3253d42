//! Shared parts of arguments for Python: uploads a buffer as a part that many calls can refer to.

use super::buffers::{Buffer, contiguous, memory};
use super::client::Home;
use hustings_core::proto::SharedPart as SharedPartSpec;
use hustings_node::client::{SharedPart, Upload};
use hustings_node::content::naming::name;
use hustings_node::content::region::{self, Region};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PySet};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

/// A part of arguments that the cluster caches as long as this object exists.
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
        let blob = Some(self.part.upload.blob.to_proto());
        SharedPartSpec { blob, place: String::new() }
    }
}

#[pymethods]
impl Part {
    /// The content as a writable buffer. Changes of it do not reach the part.
    fn view<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        Buffer::writable(py, Some(self.part.upload.blob), &self.part.upload.content)
    }

    /// Its id in the cluster, which is a hash of the content.
    #[getter]
    fn name(&self) -> String {
        self.part.upload.blob.id.to_string()
    }

    #[getter]
    fn size(&self) -> u64 {
        self.part.upload.blob.size
    }
}

fn copy_of(content: &[u8]) -> std::io::Result<Upload> {
    let blob = name(content);
    let region = Region::make(blob, [content]);
    let content = region.map(|region| region.content()).or_else(|_| region::copy(content))?;
    Ok(Upload { blob, content })
}

/// Makes a part that is uploaded only when the cluster refuses a task for lack of it.
pub(super) fn defer(
    home: &Arc<Home>,
    buffer: &Bound<'_, PyAny>,
    has_files: bool,
) -> PyResult<Part> {
    let content = contiguous(buffer)?;
    let upload = buffer.py().detach(|| copy_of(memory(&content)))?;
    let part = if has_files { SharedPart::of_files(upload) } else { SharedPart::local(upload) };
    Ok(Part { part, home: home.clone(), digest: 0 })
}

/// Uploads a contiguous buffer as a part. Reuses a part from `known`, which maps addresses to parts, if the content is
/// unchanged. Buffers in `seen` are assumed to be unchanged.
pub(super) fn share(
    py: Python<'_>,
    home: &Arc<Home>,
    buffer: &Bound<'_, PyAny>,
    known: &Bound<'_, PyDict>,
    seen: Option<&Bound<'_, PySet>>,
) -> PyResult<Py<Part>> {
    let buffer = contiguous(buffer)?;
    let (address, size) = (buffer.buf_ptr() as usize, buffer.len_bytes());
    let part =
        known.get_item(address)?.map(Bound::cast_into::<Part>).transpose()?.map(Bound::unbind);
    let part = part.filter(|part| {
        let part = part.get();
        part.size() == size as u64 && Arc::ptr_eq(&part.home, home)
    });
    let is_seen = seen.map_or(Ok(false), |seen| seen.contains((address, size)))?;
    if let Some(part) = part.as_ref().filter(|_| is_seen) {
        return Ok(part.clone_ref(py));
    }
    let digest = py.detach(|| xxh3_128(memory(&buffer)));
    let part = match part.filter(|part| part.get().digest == digest) {
        Some(part) => part,
        None => {
            let upload = py.detach(|| copy_of(memory(&buffer)))?;
            let part = home.backend.share(upload)?;
            let part = Py::new(py, Part { part, home: home.clone(), digest })?;
            known.set_item(address, part.clone_ref(py))?;
            part
        }
    };
    seen.map_or(Ok(()), |seen| seen.add((address, size)))?;
    Ok(part)
}
