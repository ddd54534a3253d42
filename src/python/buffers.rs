//! Gives Python the content of large values as buffers, without a copy where possible.

use bytes::Bytes;
use hustings_core::ids::BlobRef;
use hustings_core::task::Codec;
use hustings_node::content::region::{Mapping, Region};
use hustings_node::platform::allocator;
use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyValueError;
use pyo3::ffi;
use pyo3::prelude::*;
use std::ffi::c_int;

/// The start of a pickled result whose arrays use its memory; see `hustings._serialization.mapped_pickle`.
const MAPPED_PICKLE: &[u8] = b"\x80\x05C\x10hustings buffers0";

/// A value as a Python buffer.
#[pyclass(frozen, module = "hustings._core")]
pub(super) struct Buffer(Memory);

enum Memory {
    ReadOnly(Bytes),
    Mapped(Mapping),
}

impl Buffer {
    pub(super) fn read_only(py: Python<'_>, content: Bytes) -> PyResult<Bound<'_, PyAny>> {
        Ok(Bound::new(py, Buffer(Memory::ReadOnly(content)))?.into_any())
    }

    pub(super) fn mapped(py: Python<'_>, mapping: Mapping) -> PyResult<Bound<'_, PyAny>> {
        Ok(Bound::new(py, Buffer(Memory::Mapped(mapping)))?.into_any())
    }

    /// A buffer whose changes nobody else sees.
    pub(super) fn writable<'py>(
        py: Python<'py>,
        blob: Option<BlobRef>,
        content: &Bytes,
    ) -> PyResult<Bound<'py, PyAny>> {
        let region = blob.and_then(|blob| Region::find_open(blob.id));
        match region.and_then(|region| region.map_writable().ok()) {
            Some(mapping) => Buffer::mapped(py, mapping),
            None => new_bytearray(py, content),
        }
    }

    /// The buffer from which a result is decoded.
    pub(super) fn of_result<'py>(
        py: Python<'py>,
        (codec, blob): (Codec, Option<BlobRef>),
        content: &Bytes,
    ) -> PyResult<Bound<'py, PyAny>> {
        match codec == Codec::Pickle && content.starts_with(MAPPED_PICKLE) {
            true => Buffer::writable(py, blob, content),
            false => Buffer::read_only(py, content.clone()),
        }
    }
}

#[pymethods]
impl Buffer {
    unsafe fn __getbuffer__(
        this: Bound<'_, Self>,
        view: *mut ffi::Py_buffer,
        flags: c_int,
    ) -> PyResult<()> {
        let (start, size, is_read_only) = match &this.get().0 {
            Memory::ReadOnly(content) => (content.as_ptr().cast_mut(), content.len(), true),
            Memory::Mapped(mapping) => (mapping.start(), mapping.size(), !mapping.is_writable()),
        };
        let (size, is_read_only) = (size as isize, c_int::from(is_read_only));
        // SAFETY: the view keeps `this` alive, whose memory never moves. It is writable only if no one else uses it.
        let filled = unsafe {
            ffi::PyBuffer_FillInfo(view, this.as_ptr(), start.cast(), size, is_read_only, flags)
        };
        if filled == 0 { Ok(()) } else { Err(PyErr::fetch(this.py())) }
    }
}

/// The content of a pickle that consists of one large `bytes`; see `of_bytes` in `mapped_pickle.py`.
pub(super) fn pickled_bytes(pickle: &[u8]) -> Option<&[u8]> {
    let (length, content) =
        pickle.strip_prefix(b"\x80\x05\x8e")?.strip_suffix(b".")?.split_first_chunk()?;
    (u64::from_le_bytes(*length) == content.len() as u64).then_some(content)
}

/// Like `PyBytes::new`, but faster for a large `content`, and without a panic if memory is short.
pub(super) fn new_bytes<'py>(py: Python<'py>, content: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    // SAFETY: the new object has room for the content, and nothing else sees it before it is filled.
    unsafe {
        let made = ffi::PyBytes_FromStringAndSize(std::ptr::null(), content.len() as isize);
        let made = Bound::from_owned_ptr_or_err(py, made)?;
        let block = std::slice::from_raw_parts_mut(
            ffi::PyBytes_AsString(made.as_ptr()).cast(),
            content.len(),
        );
        allocator::populate(block);
        block.write_copy_of_slice(content);
        Ok(made)
    }
}

/// Like `PyByteArray::new`, without a panic if memory is short.
pub(super) fn new_bytearray<'py>(py: Python<'py>, content: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    let (start, size) = (content.as_ptr().cast(), content.len() as isize);
    // SAFETY: the call copies `content`, and returns a new reference or null.
    unsafe { Bound::from_owned_ptr_or_err(py, ffi::PyByteArray_FromStringAndSize(start, size)) }
}

/// The buffer of an object whose bytes have no gaps.
pub(super) fn contiguous(object: &Bound<'_, PyAny>) -> PyResult<PyBuffer<u8>> {
    let buffer = PyBuffer::<u8>::get(object)?;
    match buffer.is_c_contiguous() && buffer.len_bytes() > 0 {
        true => Ok(buffer),
        false => Err(PyValueError::new_err("buffer: it is empty, or has gaps")),
    }
}

/// The buffer's memory. Only its owner can change it. A change during the read would give mixed content, as it would
/// for a copy in Python.
pub(super) fn memory(buffer: &PyBuffer<u8>) -> &[u8] {
    assert!(buffer.is_c_contiguous() && buffer.len_bytes() > 0);
    // SAFETY: the buffer is contiguous, and is held as long as the slice lives.
    unsafe { std::slice::from_raw_parts(buffer.buf_ptr().cast(), buffer.len_bytes()) }
}
