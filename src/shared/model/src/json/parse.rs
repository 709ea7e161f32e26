//! Parsing JSON outside request bodies.
//!
//! `serde_json::from_slice::<Value>` is not the inverse of writing a value. It
//! stops at 128 levels, and it replaces a map whose first key is
//! `$serde_json::private::RawValue` by that key's string, parsed as JSON with
//! a fresh depth limit. Nor does it bound its memory.

use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::{Deserializer, Error, Map, Number, Value};

use crate::budget::{Budget, MAX_DECODED_BYTES, weight};
use crate::schema::{MAX_PARSED_DEPTH, parse_json};

/// Prefix of the map keys that `serde_json` gives a meaning.
pub const RESERVED_PREFIX: &str = "$serde_json::private::";

/// Levels that [`read`] follows beyond the parser's own limit. Earlier versions
/// stored up to 127 levels of embedded JSON below 100 of protobuf.
const EXTRA_DEPTH: usize = 120;

/// Parses a stored object, or JSON that contains one. Every key is an ordinary key.
///
/// # Errors
/// When it is not JSON, or nested more than 240 levels deep.
pub fn read(json: &[u8]) -> Result<Value, Error> {
    read_nested(json, EXTRA_DEPTH)
}

/// Where the parser gives up, splits off one level and tries each part.
fn read_nested(json: &[u8], extra_depth: usize) -> Result<Value, Error> {
    let error = match parse_json(json, MAX_PARSED_DEPTH, &Budget::new(usize::MAX)) {
        Ok(decoded) => return Ok(decoded.value),
        Err(error) => error,
    };
    // Skipping checks the syntax at any depth.
    serde_json::from_slice::<IgnoredAny>(json)?;
    let part = |text: &[u8]| read_nested(text, extra_depth - 1);
    match json.trim_ascii_start().split_first() {
        Some((b'[', rest)) if extra_depth > 0 => parts(rest).map(part).collect(),
        Some((b'{', rest)) if extra_depth > 0 => {
            let parts: Vec<_> = parts(rest).collect();
            parts
                .as_chunks()
                .0
                .iter()
                .map(|&[key, value]| Ok((serde_json::from_slice::<String>(key)?, part(value)?)))
                .collect()
        }
        // The parser's rounding can take the largest floats out of range.
        _ => {
            let number = str::from_utf8(json.trim_ascii()).ok().and_then(|text| text.parse().ok());
            number.and_then(Number::from_f64).map(Value::Number).ok_or(error)
        }
    }
}

/// The texts of the items, or of the keys and values, that follow the opening bracket of valid JSON.
/// `RawValue` would refuse one that has the reserved key.
fn parts(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let mut values = Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (part, tail) = rest.split_at(values.byte_offset());
        rest = tail.trim_ascii_start().get(1..)?;
        Some(part)
    })
}

/// Parses another server's response. Every key is an ordinary key.
///
/// # Errors
/// When it is not JSON, is too deep, or decodes to more than `limit_bytes`.
pub fn read_within(json: &[u8], limit_bytes: usize) -> Result<Value, Error> {
    Ok(parse_json(json, MAX_PARSED_DEPTH, &Budget::new(limit_bytes))?.value)
}

/// Parses a response that returns the objects of `request` in another version. The
/// limit grows with the request, which may hold a whole list.
///
/// # Errors
/// As [`read_within`].
pub fn read_converted(json: &[u8], request: &Value) -> Result<Value, Error> {
    if depth(request) > MAX_PARSED_DEPTH {
        // Only an earlier version stored such an object, and it must not fail its list.
        return read(json);
    }
    read_within(json, MAX_DECODED_BYTES + weight(request))
}

/// As `serde_json::from_slice`, for JSON that a client or a node controls.
///
/// # Errors
/// Also when it is too deep, exceeds the default [`Budget`] or has a reserved key.
pub fn from_untrusted<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    let value = read_within(json, MAX_DECODED_BYTES)?;
    if has_reserved_key(&value) {
        return Err(Error::custom(format!("map keys that begin with {RESERVED_PREFIX:?} are reserved")));
    }
    serde_json::from_value(value)
}

fn has_reserved_key(value: &Value) -> bool {
    match value {
        Value::Array(list) => list.iter().any(has_reserved_key),
        Value::Object(map) => map_has_reserved_key(map),
        _ => false,
    }
}

/// Whether a key at any depth begins with [`RESERVED_PREFIX`].
pub fn map_has_reserved_key(map: &Map<String, Value>) -> bool {
    map.iter().any(|(key, value)| key.starts_with(RESERVED_PREFIX) || has_reserved_key(value))
}

/// Levels of nested lists and maps.
pub fn depth(value: &Value) -> usize {
    match value {
        Value::Array(list) => 1 + list.iter().map(depth).max().unwrap_or(0),
        Value::Object(map) => 1 + map.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_deep_object_is_read_with_reserved_keys_and_white_space() {
        let level = |inner| json!({"$serde_json::private::RawValue": "1", "a": [1.5, [], {}, inner, null], "b": 2});
        let value = (0..80).fold(json!("x"), |inner, _| level(inner));
        for text in [value.to_string(), format!("{value:#}")] {
            assert_eq!(read(text.as_bytes()).unwrap(), value);
            assert!(read(&text.as_bytes()[..text.len() - 1]).is_err());
        }
    }
}
