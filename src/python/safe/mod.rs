//! The codec `"safe"`: msgpack with extension types for Python types that msgpack does not distinguish. A decoded value
//! is equal to the original and has the same type. Other values are refused with the path to them. Decoding never
//! executes code.
//!
//! | extension | holds |
//! |---|---|
//! | 1, 2, 3 | tuple, set, frozenset: a msgpack array |
//! | 4 | an int beyond 64 bits: two's complement, least byte first |
//! | 5, 6, 7 | datetime, date, time: a byte for `fold`, then ISO 8601 |
//! | 8 | timedelta: a msgpack array of days, seconds, microseconds |
//! | 9 | complex: two doubles, least byte first |
//! | 10, 11, 12 | UUID: its bytes; Decimal: its text; bytearray: its bytes |
//! | 13, 14 | numpy array, numpy scalar: msgpack array of dtype, shape, whether columns come first; then the bytes |
//! | 15, 16 | Arrow table, Arrow record batch: a byte that says how many are skipped, those, and the stream format |
//! | 17 | a typed value: a head and a map of fields, which `_serialization/typed/` makes and reads |
//!
//! Long contents are copied once when encoded and once when decoded. Arrow first copies its data into its own format;
//! when decoded, the data stays in the payload, since nothing writes to it.

mod decoding;
mod encoding;

use super::errors::raise;
use encoding::{Encoder, Refused};
use hustings_core::error::Error;
use pyo3::buffer::PyBuffer;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyTuple};

/// The lengths of msgpack have 32 bits.
const MAX_BYTES: usize = u32::MAX as usize;
/// Maximum nesting depth.
const MAX_DEPTH: usize = 64;
/// Arrow streams start at a multiple of this number of bytes from the start of the payload.
const ALIGNMENT: usize = 16;

mod kind {
    pub(crate) const TUPLE: i8 = 1;
    pub(crate) const SET: i8 = 2;
    pub(crate) const FROZENSET: i8 = 3;
    pub(crate) const INT: i8 = 4;
    pub(crate) const DATETIME: i8 = 5;
    pub(crate) const DATE: i8 = 6;
    pub(crate) const TIME: i8 = 7;
    pub(crate) const TIMEDELTA: i8 = 8;
    pub(crate) const COMPLEX: i8 = 9;
    pub(crate) const UUID: i8 = 10;
    pub(crate) const DECIMAL: i8 = 11;
    pub(crate) const BYTEARRAY: i8 = 12;
    pub(crate) const NDARRAY: i8 = 13;
    pub(crate) const NUMPY_SCALAR: i8 = 14;
    pub(crate) const ARROW_TABLE: i8 = 15;
    pub(crate) const ARROW_BATCH: i8 = 16;
    pub(crate) const TYPED: i8 = 17;
}

/// Encodes `value` in at most `limit` bytes. Errors call it `name`. `describe(value)` is asked for all
/// other values: it returns their head and fields, or `None`.
#[pyfunction]
#[pyo3(signature = (value, name, limit, describe=None))]
pub(super) fn safe_dumps<'py>(
    value: Bound<'py, PyAny>,
    name: &str,
    limit: usize,
    describe: Option<Bound<'py, PyAny>>,
) -> PyResult<Bound<'py, PyBytes>> {
    encode(value.py(), (name, limit), describe, |encoder| {
        encoder.value(&value, 0).map_err(|refused| refused.below(name.to_owned()))
    })
}

/// Encodes the arguments of a call in at most `limit` bytes.
#[pyfunction]
#[pyo3(signature = (args, kwargs, limit, describe=None))]
pub(super) fn safe_dumps_call<'py>(
    args: Bound<'py, PyTuple>,
    kwargs: Bound<'py, PyDict>,
    limit: usize,
    describe: Option<Bound<'py, PyAny>>,
) -> PyResult<Bound<'py, PyBytes>> {
    encode(args.py(), ("arguments", limit), describe, |encoder| encoder.call(&args, &kwargs))
}

/// Decodes the value in `body`. Raises `ValueError` if `body` was not created by `safe_dumps`. A typed value
/// becomes `make(head, fields)`.
#[pyfunction]
#[pyo3(signature = (body, make=None))]
pub(super) fn safe_loads<'py>(
    body: &Bound<'py, PyAny>,
    make: Option<&Bound<'py, PyAny>>,
) -> PyResult<Bound<'py, PyAny>> {
    if let Ok(bytes) = body.cast::<PyBytes>() {
        return decoding::whole(body, make, bytes.as_bytes());
    }
    let buffer = PyBuffer::<u8>::get(body)?;
    if !buffer.readonly() || !buffer.is_c_contiguous() || buffer.len_bytes() == 0 {
        return decoding::whole(body, make, &buffer.to_vec(body.py())?);
    }
    decoding::whole(body, make, super::buffers::memory(&buffer))
}

fn encode<'py>(
    py: Python<'py>,
    (name, limit): (&str, usize),
    describe: Option<Bound<'py, PyAny>>,
    write: impl FnOnce(&mut Encoder<'py>) -> Result<(), Refused>,
) -> PyResult<Bound<'py, PyBytes>> {
    let mut encoder = Encoder::new(limit.min(MAX_BYTES), describe);
    match write(&mut encoder) {
        Ok(()) => encoder.finish(py),
        Err(Refused::TooLarge(size)) => {
            let (what, setting) = (name.to_owned(), "limits.blob_bytes");
            Err(raise(Error::PayloadTooLarge { what, size, limit, setting }))
        }
        Err(Refused::Value { path, why }) => {
            let path: String = path.into_iter().rev().collect();
            let class = py.import("hustings.errors")?.getattr("NotSerializableError")?;
            Err(PyErr::from_value(class.call1((format!("{path} {why}"),))?))
        }
        Err(Refused::Raised(error)) => Err(error),
    }
}
