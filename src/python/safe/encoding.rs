//! Encodes Python values with the codec `"safe"`.

use super::{ALIGNMENT, MAX_DEPTH, kind};
use pyo3::buffer::PyBuffer;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedStr;
use pyo3::types::{
    IntoPyDict, PyBool, PyByteArray, PyBytes, PyComplex, PyComplexMethods, PyDict, PyFloat,
    PyFrozenSet, PyInt, PyList, PySet, PyString, PyTuple,
};
use rmp::encode as msgpack;

/// Maximum length of a key in an error, in characters.
const MAX_KEY: usize = 60;
const REMEDY: &str = "the codec \"safe\" carries None, bool, int, float, complex, str, bytes, bytearray, list, \
     tuple, set, frozenset, dict, datetime and its kin, UUID, Decimal, numpy arrays of numbers, tables and record \
     batches of Arrow, and annotated dataclasses, enums, named tuples, pydantic models, paths and URLs; convert it, \
     or allow pickle on both sides (allow_pickle=True, hustings node --allow-pickle)";
/// Contents of at least this size in bytes are copied only when the payload is put together.
const APART: usize = 4096;
const LONG_COPY: usize = 4 << 20;

/// Why a value cannot be encoded.
pub(super) enum Refused {
    /// Larger than the limit; contains a lower bound of the size in bytes.
    TooLarge(usize),
    /// Part of the value is not supported. `path` leads to it, innermost step first.
    Value { path: Vec<String>, why: String },
    /// One of the value's own methods raised an exception.
    Raised(PyErr),
}

impl Refused {
    /// Adds a step to the path of the error.
    pub(super) fn below(mut self, step: String) -> Self {
        if let Refused::Value { path, .. } = &mut self {
            path.push(step);
        }
        self
    }

    fn value(why: impl Into<String>) -> Self {
        Refused::Value { path: Vec::new(), why: why.into() }
    }
}

impl From<PyErr> for Refused {
    fn from(error: PyErr) -> Self {
        Refused::Raised(error)
    }
}

type Done = Result<(), Refused>;

/// Content that is copied only once, directly into the payload.
enum Apart<'py> {
    Bytes(Bound<'py, PyBytes>),
    Text(PyBackedStr),
    /// The object cannot be resized while this exists.
    Buffer(PyBuffer<u8>),
}

impl Apart<'_> {
    fn length(&self) -> usize {
        match self {
            Apart::Bytes(bytes) => bytes.as_bytes().len(),
            Apart::Text(text) => text.len(),
            Apart::Buffer(buffer) => buffer.len_bytes(),
        }
    }

    fn copy_to(&self, py: Python<'_>, to: &mut [u8]) -> PyResult<()> {
        match self {
            Apart::Bytes(bytes) => copy(py, bytes.as_bytes(), to),
            Apart::Text(text) => copy(py, text.as_bytes(), to),
            Apart::Buffer(buffer) => buffer.copy_to_slice(py, to)?,
        }
        Ok(())
    }
}

/// Other threads, such as that of an event loop, go on during a long copy.
fn copy(py: Python<'_>, from: &[u8], to: &mut [u8]) {
    if from.len() < LONG_COPY {
        to.copy_from_slice(from)
    } else {
        py.detach(|| to.copy_from_slice(from))
    }
}

/// Like `PyBytes::new_with`, which holds the GIL while the system provides the pages.
fn new_bytes<'py>(
    py: Python<'py>,
    length: usize,
    fill: impl FnOnce(&mut [u8]) -> PyResult<()>,
) -> PyResult<Bound<'py, PyBytes>> {
    if length < LONG_COPY {
        return PyBytes::new_with(py, length, fill);
    }
    let zeros = py.get_type::<PyBytes>().call1((length,))?.cast_into::<PyBytes>()?;
    // SAFETY: the object has `length` initialized bytes, and nothing else refers to it yet.
    fill(unsafe {
        std::slice::from_raw_parts_mut(pyo3::ffi::PyBytes_AsString(zeros.as_ptr()).cast(), length)
    })?;
    Ok(zeros)
}

/// Builds a payload.
pub(super) struct Encoder<'py> {
    out: Vec<u8>,
    /// Contents to be copied at the end, with their positions in `out`.
    apart: Vec<(usize, Apart<'py>)>,
    apart_bytes: usize,
    limit: usize,
    describe: Option<Bound<'py, PyAny>>,
}

impl<'py> Encoder<'py> {
    pub(super) fn new(limit: usize, describe: Option<Bound<'py, PyAny>>) -> Self {
        Encoder { out: Vec::new(), apart: Vec::new(), apart_bytes: 0, limit, describe }
    }

    /// The finished payload.
    pub(super) fn finish(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        new_bytes(py, self.length(), |mut to| {
            let mut from = 0;
            for (at, part) in &self.apart {
                let (head, rest) = std::mem::take(&mut to).split_at_mut(at - from);
                head.copy_from_slice(&self.out[from..*at]);
                let (content, rest) = rest.split_at_mut(part.length());
                part.copy_to(py, content)?;
                (from, to) = (*at, rest);
            }
            to.copy_from_slice(&self.out[from..]);
            Ok(())
        })
    }

    fn length(&self) -> usize {
        self.out.len() + self.apart_bytes
    }

    pub(super) fn call(&mut self, args: &Bound<'py, PyTuple>, kwargs: &Bound<'py, PyDict>) -> Done {
        self.array(2)?;
        self.items(args.iter(), 1, |at, _| format!("args[{at}]"))?;
        self.map(kwargs.len())?;
        for (key, item) in kwargs.iter() {
            self.value(&key, 1)?;
            let step = || format!("argument {}", shown(&key));
            self.value(&item, 1).map_err(|refused| refused.below(step()))?;
        }
        Ok(())
    }

    /// Accepts exact types only: a subclass would be decoded as its base class.
    pub(super) fn value(&mut self, value: &Bound<'py, PyAny>, depth: usize) -> Done {
        if self.length() > self.limit {
            return Err(Refused::TooLarge(self.length()));
        }
        if value.is_none() {
            return written(msgpack::write_nil(&mut self.out));
        }
        if let Ok(text) = value.cast_exact::<PyString>() {
            let text = text.to_str().map_err(|_| Refused::value("holds a lone surrogate"))?;
            if text.len() < APART {
                return written(msgpack::write_str(&mut self.out, text));
            }
            let length = self.fits(text.len())?;
            written(msgpack::write_str_len(&mut self.out, length))?;
            return self.content(Apart::Text(value.extract()?));
        }
        if let Ok(flag) = value.cast_exact::<PyBool>() {
            return written(msgpack::write_bool(&mut self.out, flag.is_true()));
        }
        if let Ok(number) = value.cast_exact::<PyInt>() {
            return self.int(number);
        }
        if let Ok(number) = value.cast_exact::<PyFloat>() {
            return written(msgpack::write_f64(&mut self.out, number.value()));
        }
        if let Ok(bytes) = value.cast_exact::<PyBytes>() {
            let length = self.fits(bytes.as_bytes().len())?;
            written(msgpack::write_bin_len(&mut self.out, length))?;
            return self.content(Apart::Bytes(bytes.clone()));
        }
        if depth >= MAX_DEPTH {
            let why = format!("is nested deeper than {MAX_DEPTH}, or contains itself; flatten it");
            return Err(Refused::value(why));
        }
        self.collection(value, depth + 1)
    }

    fn collection(&mut self, value: &Bound<'py, PyAny>, depth: usize) -> Done {
        let index = |at, _: &Bound<'py, PyAny>| format!("[{at}]");
        let element = |_, item: &Bound<'py, PyAny>| format!(": its element {}", shown(item));
        if let Ok(list) = value.cast_exact::<PyList>() {
            return self.items(list.iter(), depth, index);
        }
        if let Ok(dict) = value.cast_exact::<PyDict>() {
            self.map(dict.len())?;
            for (key, item) in dict.iter() {
                let step = || format!("[{}]", shown(&key));
                self.value(&key, depth).map_err(|refused| refused.below(": its key".into()))?;
                self.value(&item, depth).map_err(|refused| refused.below(step()))?;
            }
            return Ok(());
        }
        if let Ok(tuple) = value.cast_exact::<PyTuple>() {
            return self.extension(kind::TUPLE, |to| to.items(tuple.iter(), depth, index));
        }
        if let Ok(set) = value.cast_exact::<PySet>() {
            return self.extension(kind::SET, |to| to.items(set.iter(), depth, element));
        }
        if let Ok(set) = value.cast_exact::<PyFrozenSet>() {
            return self.extension(kind::FROZENSET, |to| to.items(set.iter(), depth, element));
        }
        if let Ok(bytes) = value.cast_exact::<PyByteArray>() {
            let content = Apart::Buffer(PyBuffer::get(bytes)?);
            return self.extension(kind::BYTEARRAY, |to| to.content(content));
        }
        if let Ok(number) = value.cast_exact::<PyComplex>() {
            let (real, imag) = (number.real().to_le_bytes(), number.imag().to_le_bytes());
            return self.extension(kind::COMPLEX, |to| to.raw(&[real, imag].concat()));
        }
        match self.by_class(value) {
            Err(refused @ Refused::Value { .. }) => self.typed(value, depth, refused),
            done => done,
        }
    }

    fn typed(&mut self, value: &Bound<'py, PyAny>, depth: usize, refused: Refused) -> Done {
        let Some(describe) = &self.describe else { return Err(refused) };
        let described: Option<(Bound<'py, PyAny>, Bound<'py, PyDict>)> =
            describe.call1((value,))?.extract()?;
        let (head, fields) = described.ok_or(refused)?;
        self.extension(kind::TYPED, |to| {
            to.value(&head, 0)?;
            to.map(fields.len())?;
            for (name, item) in fields.iter() {
                to.value(&name, depth)?;
                to.value(&item, depth).map_err(|refused| refused.below(format!(".{name}")))?;
            }
            Ok(())
        })
    }

    /// Encodes supported types that are not built in.
    fn by_class(&mut self, value: &Bound<'py, PyAny>) -> Done {
        let class = value.get_type();
        let (module, known) = (class.module()?.to_string(), class.qualname()?.to_string());
        let name = format!("{module}.{known}");
        let is_it = || match value.py().import(&*module) {
            Ok(module) => module.getattr(&*known).is_ok_and(|found| found.is(&class)),
            Err(_) => false,
        };
        match name.as_str() {
            "datetime.datetime" if is_it() => self.moment(kind::DATETIME, value),
            "datetime.time" if is_it() => self.moment(kind::TIME, value),
            "datetime.date" if is_it() => {
                let text = format!("\0{}", value.call_method0("isoformat")?);
                self.extension(kind::DATE, |to| to.raw(text.as_bytes()))
            }
            "datetime.timedelta" if is_it() => self.extension(kind::TIMEDELTA, |to| {
                to.array(3)?;
                for field in ["days", "seconds", "microseconds"] {
                    to.value(&value.getattr(field)?, 0)?;
                }
                Ok(())
            }),
            "uuid.UUID" if is_it() => {
                let bytes: Vec<u8> = value.getattr("bytes")?.extract()?;
                self.extension(kind::UUID, |to| to.raw(&bytes))
            }
            "decimal.Decimal" if is_it() => {
                let text = value.str()?.to_string();
                self.extension(kind::DECIMAL, |to| to.raw(text.as_bytes()))
            }
            "numpy.ndarray" if is_it() => self.numbers(kind::NDARRAY, value),
            "pyarrow.lib.Table" if is_it() => self.columns(kind::ARROW_TABLE, value),
            "pyarrow.lib.RecordBatch" if is_it() => self.columns(kind::ARROW_BATCH, value),
            _ if module == "numpy" && is_it() && value.hasattr("dtype")? => {
                self.numbers(kind::NUMPY_SCALAR, value)
            }
            _ => Err(Refused::value(format!("({name}) would not survive; {REMEDY}"))),
        }
    }

    /// Encodes a datetime or time. Of time zones, only plain offsets are allowed, since `isoformat` contains them
    /// completely.
    fn moment(&mut self, of: i8, value: &Bound<'py, PyAny>) -> Done {
        let zone = value.getattr("tzinfo")?;
        let text = value.call_method0("isoformat")?;
        if !zone.is_none() {
            let plain = value.py().import("datetime")?.getattr("timezone")?;
            let again = value.get_type().call_method1("fromisoformat", (&text,))?;
            let same = zone.get_type().is(&plain)
                && again.call_method0("tzname")?.eq(value.call_method0("tzname")?)?;
            if !same {
                let why = format!(
                    "has the time zone {}, which would come back as an offset; use \
                     .astimezone(datetime.timezone.utc)",
                    shown(&zone)
                );
                return Err(Refused::value(why));
            }
        }
        let fold: u8 = value.getattr("fold")?.extract()?;
        let text = text.to_string();
        self.extension(of, |to| to.raw(&[&[fold], text.as_bytes()].concat()))
    }

    /// Encodes numpy values with numbers, times, or text or bytes of fixed length.
    fn numbers(&mut self, of: i8, value: &Bound<'py, PyAny>) -> Done {
        let dtype = value.getattr(intern!(value.py(), "dtype"))?;
        let letter: String = dtype.getattr("kind")?.extract()?;
        if !"biufcmMSU".contains(&letter) {
            let why = format!("has the dtype {dtype}, which would not survive; {REMEDY}");
            return Err(Refused::value(why));
        }
        let flags = value.getattr("flags")?;
        let is = |flag: &str| flags.getattr(flag)?.is_truthy();
        let columns_first = is("f_contiguous")? && !is("c_contiguous")?;
        let order = if of == kind::NDARRAY && columns_first { "F" } else { "C" };
        let at_once = of == kind::NDARRAY && (columns_first || is("c_contiguous")?);
        let content = if at_once && value.getattr("nbytes")?.is_truthy()? {
            let how = [("order", order)].into_py_dict(value.py())?;
            let flat = value.call_method("reshape", (-1,), Some(&how))?;
            Apart::Buffer(PyBuffer::get(&flat.call_method1("view", ("u1",))?)?)
        } else {
            // The array has gaps or does not contain numbers, so numpy copies it.
            let bytes = value.call_method1("tobytes", (order,))?.cast_into::<PyBytes>();
            Apart::Bytes(bytes.map_err(PyErr::from)?)
        };
        self.extension(of, |to| {
            to.array(3)?;
            to.value(&dtype.getattr("str")?, 0)?;
            let shape: Vec<u64> = value.getattr("shape")?.extract()?;
            to.array(shape.len())?;
            for length in shape {
                written(msgpack::write_uint(&mut to.out, length))?;
            }
            written(msgpack::write_bool(&mut to.out, columns_first))?;
            to.content(content)
        })
    }

    /// Encodes Arrow data in its own stream format, which can be read without a copy.
    fn columns(&mut self, of: i8, value: &Bound<'py, PyAny>) -> Done {
        let arrow = value.py().import("hustings._serialization.arrow")?;
        if let Some(why) = arrow.call_method1("problem", (value,))?.extract::<Option<String>>()? {
            return Err(Refused::value(format!("{why}; {REMEDY}")));
        }
        // Check the size before anything is copied.
        let size: usize = arrow.call_method1("stream_bytes", (value,))?.extract()?;
        self.fits(size)?;
        let stream = arrow.call_method1("dumps", (value, size))?;
        let content = Apart::Buffer(PyBuffer::get(&stream)?);
        self.extension(of, |to| {
            let gap = (to.length() + 1).wrapping_neg() % ALIGNMENT;
            to.raw(&vec![gap as u8; 1 + gap])?;
            to.content(content)
        })
    }

    fn int(&mut self, number: &Bound<'py, PyInt>) -> Done {
        if let Ok(small) = number.extract::<i64>() {
            return written(msgpack::write_sint(&mut self.out, small));
        }
        if let Ok(large) = number.extract::<u64>() {
            return written(msgpack::write_uint(&mut self.out, large));
        }
        let py = number.py();
        let bits: usize = number.call_method0(intern!(py, "bit_length"))?.extract()?;
        let signed = [(intern!(py, "signed"), true)].into_py_dict(py)?;
        let arguments = (bits / 8 + 1, intern!(py, "little"));
        let bytes: Vec<u8> =
            number.call_method(intern!(py, "to_bytes"), arguments, Some(&signed))?.extract()?;
        self.extension(kind::INT, |to| to.raw(&bytes))
    }

    /// `step` names an item in the path of an error.
    fn items(
        &mut self,
        items: impl ExactSizeIterator<Item = Bound<'py, PyAny>>,
        depth: usize,
        step: impl Fn(usize, &Bound<'py, PyAny>) -> String,
    ) -> Done {
        self.array(items.len())?;
        for (at, item) in items.enumerate() {
            self.value(&item, depth).map_err(|refused| refused.below(step(at, &item)))?;
        }
        Ok(())
    }

    /// Writes an extension; `write` writes its content. The length is filled in afterwards.
    fn extension(&mut self, of: i8, write: impl FnOnce(&mut Self) -> Done) -> Done {
        let start = self.out.len();
        written(msgpack::write_ext_meta(&mut self.out, u32::MAX, of))?;
        let content = self.length();
        write(self)?;
        let length = self.length() - content;
        let length = u32::try_from(length).map_err(|_| Refused::TooLarge(length))?;
        // `u32::MAX` selects the long form: a marker, four bytes of length, the type.
        self.out[start + 1..start + 5].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }

    fn array(&mut self, length: usize) -> Done {
        let length = u32::try_from(length).map_err(|_| Refused::TooLarge(length))?;
        written(msgpack::write_array_len(&mut self.out, length))
    }

    fn map(&mut self, length: usize) -> Done {
        let length = u32::try_from(length).map_err(|_| Refused::TooLarge(length))?;
        written(msgpack::write_map_len(&mut self.out, length))
    }

    fn raw(&mut self, bytes: &[u8]) -> Done {
        self.fits(bytes.len())?;
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    /// Adds content. Long content is copied only at the end.
    fn content(&mut self, content: Apart<'py>) -> Done {
        let length = content.length();
        self.fits(length)?;
        if let Apart::Bytes(bytes) = &content
            && length < APART
        {
            self.out.extend_from_slice(bytes.as_bytes());
            return Ok(());
        }
        self.apart_bytes += length;
        self.apart.push((self.out.len(), content));
        Ok(())
    }

    /// Checks that `more` bytes stay within the limit.
    fn fits(&self, more: usize) -> Result<u32, Refused> {
        let length = self.length().saturating_add(more);
        match u32::try_from(more) {
            Ok(more) if length <= self.limit => Ok(more),
            _ => Err(Refused::TooLarge(length)),
        }
    }
}

/// Converts the result of a write to memory, which cannot fail.
fn written<T, E>(result: Result<T, E>) -> Done {
    result.map(drop).map_err(|_| Refused::value("could not be written"))
}

fn shown(key: &Bound<'_, PyAny>) -> String {
    let text = key.repr().map_or_else(|_| "?".to_owned(), |text| text.to_string_lossy().into());
    text.chars().take(MAX_KEY).collect()
}
