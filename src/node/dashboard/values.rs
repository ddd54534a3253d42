//! Shows stored values as JSON and as text. Pickles are never decoded.

use super::trouble::Texts;
use hustings_core::proto::{Codec, Payload};
use rmpv::Value as Packed;
use serde_json::{Value, json};

/// Characters of the text of a value.
const MAX_TEXT: usize = 2_000;
const MAX_DEPTH: usize = 64;

/// An object with `codec`, `bytes` and `text`; with `value` too if that is data in the log.
pub(super) fn show(stored: &Payload, texts: Texts) -> Value {
    let bytes = stored.blob.as_ref().map_or(stored.body.len() as u64, |blob| blob.size);
    let is_readable = stored.blob.is_none() && texts >= Texts::Values;
    let (codec, value) = match stored.codec() {
        Codec::Pickle => ("pickle", None),
        Codec::Safe => ("safe", is_readable.then(|| unpack(&stored.body)).flatten()),
        _ => ("json", is_readable.then(|| serde_json::from_slice(&stored.body).ok()).flatten()),
    };
    let text = match &value {
        Some(value) => cut(value.to_string()),
        None if codec == "pickle" => format!("<{bytes} bytes, pickled>"),
        None => format!("<{bytes} bytes>"),
    };
    let mut shown = json!({ "codec": codec, "bytes": bytes, "text": text });
    if let Some(value) = value {
        shown["value"] = value;
    }
    if is_readable && codec == "pickle" && texts == Texts::Pickles {
        shown["pickle"] = json!(hex::encode(&stored.body));
    }
    shown
}

/// Like [`show`]. The value has `args` and `kwargs`.
pub(super) fn show_arguments(stored: &Payload, texts: Texts) -> Value {
    let mut shown = show(stored, texts.min(Texts::Values));
    let Some(call) = shown.get("value") else { return shown };
    let args = call.get(0).unwrap_or(&call["args"]).as_array().cloned().unwrap_or_default();
    let kwargs = call.get(1).unwrap_or(&call["kwargs"]).as_object().cloned().unwrap_or_default();
    let named = kwargs.iter().map(|(name, value)| format!("{name}={}", cut(value.to_string())));
    let all: Vec<_> = args.iter().map(|value| cut(value.to_string())).chain(named).collect();
    shown["text"] = json!(format!("({})", all.join(", ")));
    shown["value"] = json!({ "args": args, "kwargs": kwargs });
    shown
}

fn cut(mut text: String) -> String {
    if let Some((at, _)) = text.char_indices().nth(MAX_TEXT) {
        text.replace_range(at.., "...");
    }
    text
}

/// Decodes the codec `safe`.
pub(super) fn unpack(mut body: &[u8]) -> Option<Value> {
    read(&mut body, MAX_DEPTH)
}

fn read(body: &mut &[u8], depth: usize) -> Option<Value> {
    // The library counts two levels for each container.
    convert(rmpv::decode::read_value_with_max_depth(body, 2 * depth).ok()?, depth)
}

fn convert(packed: Packed, depth: usize) -> Option<Value> {
    let depth = depth.checked_sub(1)?;
    Some(match packed {
        Packed::Nil => Value::Null,
        Packed::Boolean(flag) => json!(flag),
        Packed::Integer(whole) => whole.as_i64().map_or(json!(whole.as_u64()), Value::from),
        Packed::F64(number) if number.is_finite() => json!(number),
        Packed::F32(_) | Packed::F64(_) => json!(packed.to_string()),
        Packed::String(text) => json!(text.as_str()?),
        Packed::Binary(bytes) => json!(format!("b'{}'", bytes.escape_ascii())),
        Packed::Array(items) => {
            items.into_iter().map(|it| convert(it, depth)).collect::<Option<_>>()?
        }
        Packed::Map(pairs) => {
            let pair = |(key, value)| {
                let key = convert(key, depth)?;
                Some((
                    key.as_str().map_or_else(|| key.to_string(), str::to_owned),
                    convert(value, depth)?,
                ))
            };
            pairs.into_iter().map(pair).collect::<Option<_>>()?
        }
        Packed::Ext(kind, content) => extension(kind, &content, depth)?,
    })
}

/// `src/python/safe/mod.rs` has the table of these numbers.
fn extension(kind: i8, mut content: &[u8], depth: usize) -> Option<Value> {
    let text = match kind {
        1..=3 => return read(&mut content, depth),
        4 if content.len() <= 16 => {
            let mut bytes = [if *content.last()? > 127 { 255 } else { 0 }; 16];
            bytes[..content.len()].copy_from_slice(content);
            i128::from_le_bytes(bytes).to_string()
        }
        5..=7 => String::from_utf8_lossy(content.get(1..)?).into_owned(),
        8 => {
            let it = read(&mut content, depth)?;
            format!("timedelta({}, {}, {})", it[0], it[1], it[2])
        }
        9 => {
            let half = |bytes: &[u8; 8]| f64::from_le_bytes(*bytes);
            format!("{}{:+}j", half(content.first_chunk()?), half(content.last_chunk()?))
        }
        10 => uuid::Uuid::from_slice(content).ok()?.to_string(),
        11 => String::from_utf8_lossy(content).into_owned(),
        12 => format!("b'{}'", content.escape_ascii()),
        13 | 14 => {
            let head = read(&mut content, depth)?;
            match (kind, head[0].as_str()?, content.try_into()) {
                (14, "<i8", Ok(bytes)) => return Some(json!(i64::from_le_bytes(bytes))),
                (14, "<f8", Ok(bytes)) => return convert(f64::from_le_bytes(bytes).into(), depth),
                (_, dtype, _) => format!("<array of {dtype}, shape {}>", head[1]),
            }
        }
        17 => return Some(typed(&read(&mut content, depth)?, read(&mut content, depth)?)),
        _ => format!("<{} bytes>", content.len()),
    };
    Some(json!(text))
}

/// `_serialization/typed/sent.py` has the kinds. A record is shown as its fields.
fn typed(head: &Value, mut fields: Value) -> Value {
    let is_record = matches!(head[0].as_u64(), Some(0..=2));
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|name, _| !name.starts_with('\0'));
    }
    match fields.get("value") {
        // pydantic's `SecretStr` and `SecretBytes` do not show their values either.
        _ if !is_record && head[1].as_str().is_some_and(|name| name.starts_with("Secret")) => {
            json!("**********")
        }
        Some(value) if !is_record => value.clone(),
        _ => fields,
    }
}
