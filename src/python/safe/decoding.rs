//! Decodes values of the codec `"safe"`. Memory use is limited by the size of the input, whatever it contains. The
//! input cannot name anything to import, except numpy's dtypes and Arrow's own types.

use super::super::buffers::{new_bytearray, new_bytes};
use super::{MAX_DEPTH, kind};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{
    IntoPyDict, PyBytes, PyComplex, PyDict, PyFloat, PyFrozenSet, PyInt, PyList, PySet, PyString,
    PyTuple,
};
use rmp::{Marker, decode as msgpack};

struct Decoder<'py, 'a> {
    body: &'a Bound<'py, PyAny>,
    make: Option<&'a Bound<'py, PyAny>>,
    rest: &'a [u8],
}

type Decoded<'py> = PyResult<Bound<'py, PyAny>>;

/// Decodes the single value in `content`, which is the memory of `body`.
pub(super) fn whole<'py>(
    body: &Bound<'py, PyAny>,
    make: Option<&Bound<'py, PyAny>>,
    content: &[u8],
) -> Decoded<'py> {
    let mut decoder = Decoder { body, make, rest: content };
    let value = decoder.value(0)?;
    decoder.end()?;
    Ok(value)
}

fn bad(what: &str) -> PyErr {
    PyValueError::new_err(format!("not a value of the codec \"safe\": {what}"))
}

fn ends<E>(_: E) -> PyErr {
    bad("it ends too early")
}

impl<'py, 'a> Decoder<'py, 'a> {
    fn value(&mut self, depth: usize) -> Decoded<'py> {
        if depth > MAX_DEPTH {
            return Err(bad("it is nested too deep"));
        }
        let py = self.body.py();
        let first = *self.rest.first().ok_or_else(|| ends(()))?;
        let rest = &mut self.rest;
        Ok(match Marker::from_u8(first) {
            Marker::Null => {
                self.take(1)?;
                py.None().into_bound(py)
            }
            Marker::True | Marker::False => {
                self.take(1)?;
                (first == 0xc3).into_pyobject(py)?.to_owned().into_any()
            }
            Marker::F32 => {
                PyFloat::new(py, msgpack::read_f32(rest).map_err(ends)?.into()).into_any()
            }
            Marker::F64 => PyFloat::new(py, msgpack::read_f64(rest).map_err(ends)?).into_any(),
            Marker::U64 => msgpack::read_u64(rest).map_err(ends)?.into_pyobject(py)?.into_any(),
            Marker::FixPos(_)
            | Marker::FixNeg(_)
            | Marker::U8
            | Marker::U16
            | Marker::U32
            | Marker::I8
            | Marker::I16
            | Marker::I32
            | Marker::I64 => {
                let number: i64 = msgpack::read_int(rest).map_err(ends)?;
                number.into_pyobject(py)?.into_any()
            }
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                let length = msgpack::read_str_len(rest).map_err(ends)?;
                let text = PyString::from_bytes(py, self.take(length as usize)?);
                let is_bad = |error: &PyErr| error.is_instance_of::<PyValueError>(py);
                text.map_err(|e| if is_bad(&e) { bad("text is not UTF-8") } else { e })?.into_any()
            }
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => {
                let length = msgpack::read_bin_len(rest).map_err(ends)?;
                new_bytes(py, self.take(length as usize)?)?
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                PyList::new(py, self.items(depth)?)?.into_any()
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => self.map(depth)?,
            Marker::Reserved => return Err(bad("it has a byte that means nothing")),
            _ => {
                let head = msgpack::read_ext_meta(rest).map_err(ends)?;
                let content = self.take(head.size as usize)?;
                let inner = Decoder { body: self.body, make: self.make, rest: content };
                inner.extension(head.typeid, depth + 1)?
            }
        })
    }

    fn items(&mut self, depth: usize) -> PyResult<Vec<Bound<'py, PyAny>>> {
        let length = msgpack::read_array_len(&mut self.rest).map_err(ends)? as usize;
        // Every item takes at least one byte.
        if length > self.rest.len() {
            return Err(ends(()));
        }
        (0..length).map(|_| self.value(depth + 1)).collect()
    }

    fn map(&mut self, depth: usize) -> Decoded<'py> {
        let length = msgpack::read_map_len(&mut self.rest).map_err(ends)?;
        let dict = PyDict::new(self.body.py());
        for _ in 0..length {
            let (key, value) = (self.value(depth + 1)?, self.value(depth + 1)?);
            dict.set_item(key, value)?;
        }
        Ok(dict.into_any())
    }

    /// Decodes the whole content of an extension.
    fn extension(mut self, of: i8, depth: usize) -> Decoded<'py> {
        let py = self.body.py();
        let value = match of {
            kind::TUPLE => PyTuple::new(py, self.items(depth)?)?.into_any(),
            kind::SET => PySet::new(py, self.items(depth)?)?.into_any(),
            kind::FROZENSET => PyFrozenSet::new(py, self.items(depth)?)?.into_any(),
            kind::INT => {
                let signed = [("signed", true)].into_py_dict(py)?;
                let arguments = (PyBytes::new(py, self.take_rest()), "little");
                py.get_type::<PyInt>().call_method("from_bytes", arguments, Some(&signed))?
            }
            kind::DATETIME | kind::DATE | kind::TIME => self.moment(of)?,
            kind::TIMEDELTA => {
                let parts = PyTuple::new(py, self.items(depth)?)?;
                py.import("datetime")?.getattr("timedelta")?.call1(parts)?
            }
            kind::COMPLEX => {
                let half = |bytes: &[u8]| bytes.try_into().map(f64::from_le_bytes).map_err(ends);
                let (real, imag) = (half(self.take(8)?)?, half(self.take(8)?)?);
                PyComplex::from_doubles(py, real, imag).into_any()
            }
            kind::UUID => {
                let bytes = [("bytes", PyBytes::new(py, self.take_rest()))].into_py_dict(py)?;
                py.import("uuid")?.getattr("UUID")?.call((), Some(&bytes))?
            }
            kind::DECIMAL => {
                let text = std::str::from_utf8(self.take_rest()).map_err(|_| bad("a Decimal"))?;
                let class = py.import("decimal")?.getattr("Decimal")?;
                class.call1((text,)).map_err(|_| bad("a Decimal"))?
            }
            kind::BYTEARRAY => new_bytearray(py, self.take_rest())?,
            kind::NDARRAY | kind::NUMPY_SCALAR => self.numbers(of, depth)?,
            kind::ARROW_TABLE | kind::ARROW_BATCH => self.columns(of)?,
            kind::TYPED => {
                let make = self.make.ok_or_else(|| bad("it has a typed value"))?;
                make.call1((self.value(depth - 1)?, self.map(depth - 1)?))?
            }
            other => return Err(bad(&format!("extension {other} is unknown here"))),
        };
        self.end()?;
        Ok(value)
    }

    fn moment(&mut self, of: i8) -> Decoded<'py> {
        let class = match of {
            kind::DATETIME => "datetime",
            kind::DATE => "date",
            _ => "time",
        };
        let fold = self.take(1)?[0];
        let text = std::str::from_utf8(self.take_rest()).map_err(|_| bad("a date or time"))?;
        let class = self.body.py().import("datetime")?.getattr(class)?;
        let value = class.call_method1("fromisoformat", (text,))?;
        if fold == 0 {
            return Ok(value);
        }
        let how = [("fold", fold)].into_py_dict(self.body.py())?;
        value.call_method("replace", (), Some(&how))
    }

    fn numbers(&mut self, of: i8, depth: usize) -> Decoded<'py> {
        let head = <[_; 3]>::try_from(self.items(depth)?);
        let [dtype, shape, columns_first] = head.map_err(|_| bad("an array without its shape"))?;
        let numpy = self.body.py().import("numpy")?;
        let dtype = numpy.getattr("dtype")?.call1((dtype.cast_into::<PyString>()?,))?;
        let letter: String = dtype.getattr("kind")?.extract()?;
        if !"biufcmMSU".contains(&letter) {
            return Err(bad("a dtype that does not travel"));
        }
        let shape = PyTuple::new(self.body.py(), shape.cast_into::<PyList>()?.iter())?;
        let how = PyDict::new(self.body.py());
        how.set_item("shape", shape)?;
        how.set_item("dtype", dtype)?;
        how.set_item("order", if columns_first.is_truthy()? { "F" } else { "C" })?;
        // The array owns these bytes, so they are copied once and can be changed.
        how.set_item("buffer", new_bytearray(self.body.py(), self.take_rest())?)?;
        let array = numpy.getattr("ndarray")?.call((), Some(&how))?;
        // For an array without dimensions, this gives the number itself.
        if of == kind::NDARRAY { Ok(array) } else { array.get_item(PyTuple::empty(self.body.py())) }
    }

    /// Reads Arrow data, which is read-only and keeps its `bytes` alive. Other buffers may hold a file and are copied.
    fn columns(&mut self, of: i8) -> Decoded<'py> {
        let gap = self.take(1)?[0];
        self.take(gap.into())?;
        let content = self.take_rest();
        let (body, start) = match self.body.cast::<PyBytes>() {
            Ok(body) => {
                (self.body.clone(), content.as_ptr().addr() - body.as_bytes().as_ptr().addr())
            }
            Err(_) => (new_bytes(self.body.py(), content)?, 0),
        };
        let arguments = (body, start, content.len(), of == kind::ARROW_TABLE);
        self.body.py().import("hustings._serialization.arrow")?.call_method1("loads", arguments)
    }

    fn take(&mut self, count: usize) -> PyResult<&'a [u8]> {
        self.rest.split_off(..count).ok_or_else(|| ends(()))
    }

    fn take_rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    fn end(&self) -> PyResult<()> {
        match self.rest.len() {
            0 => Ok(()),
            count => Err(bad(&format!("{count} bytes come after it"))),
        }
    }
}
