//! JSON as Kubernetes writes it: Go escapes what could be taken for HTML.
//! Clients compare such bytes. By those of a ControllerRevision, upstream's
//! controllers of StatefulSets and DaemonSets, and others made like them,
//! recognize what they have written.
//!
//! And the way to a part of such a text, for those who need not read the rest.

mod parse;
mod reserved;

use serde_json::Value;

use crate::json_span::length;

pub use parse::{RESERVED_PREFIX, depth, from_untrusted, map_has_reserved_key, read, read_converted, read_within};
pub use reserved::{mask_reserved, unmask_reserved};

/// First byte of U+2028 and U+2029, which Go escapes, and of many other characters.
const PUNCTUATION: u8 = 0xe2;
/// A one in each byte of a word.
const ONES: u64 = u64::from_le_bytes([1; 8]);

/// Appends a value.
pub fn write(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::String(text) => write_text(out, text),
        Value::Array(list) => {
            out.push(b'[');
            for (index, item) in list.iter().enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                write(out, item);
            }
            out.push(b']');
        }
        Value::Object(map) => {
            out.push(b'{');
            for (index, (key, item)) in map.iter().enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                write_text(out, key);
                out.push(b':');
                write(out, item);
            }
            out.push(b'}');
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {
            serde_json::to_writer(out, value).expect("a vector takes all that is written");
        }
    }
}

/// Appends a text, in quotation marks.
pub fn write_text(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    let mut rest = text.as_bytes();
    while let Some(at) = first_special(rest) {
        out.extend_from_slice(&rest[..at]);
        rest = &rest[at..];
        let taken = escape(out, rest);
        rest = &rest[taken..];
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

/// Appends what stands for the special byte with which `rest` begins; how many
/// bytes that has taken.
fn escape(out: &mut Vec<u8>, rest: &[u8]) -> usize {
    let digit = |value: u8| b"0123456789abcdef"[usize::from(value & 0xf)];
    match rest[0] {
        PUNCTUATION => {
            if let [_, 0x80, last @ (0xa8 | 0xa9), ..] = *rest {
                out.extend_from_slice(br"\u202");
                out.push(digit(last));
                return 3;
            }
            out.push(PUNCTUATION);
        }
        byte @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', byte]),
        0x08 => out.extend_from_slice(br"\b"),
        0x0c => out.extend_from_slice(br"\f"),
        b'\n' => out.extend_from_slice(br"\n"),
        b'\r' => out.extend_from_slice(br"\r"),
        b'\t' => out.extend_from_slice(br"\t"),
        byte => out.extend_from_slice(&[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte)]),
    }
    1
}

/// Where the first byte is that may need an escape. Mostly there is none, so
/// eight are looked at together.
fn first_special(bytes: &[u8]) -> Option<usize> {
    let (words, tail) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        if let Some(at) = special_in(u64::from_le_bytes(*word)) {
            return Some(index * 8 + at);
        }
    }
    let padded = tail.iter().rev().fold(u64::from_le_bytes([b' '; 8]), |word, byte| (word << 8) | u64::from(*byte));
    special_in(padded).map(|at| words.len() * 8 + at)
}

/// The lowest byte of a word that is a control character, one of `"&<>\`, or
/// [`PUNCTUATION`].
fn special_in(word: u64) -> Option<usize> {
    let each = |byte: u8| ONES * u64::from(byte);
    // Sets the top bit of bytes below the limit; wrongly only above one that is.
    let below = |bytes: u64, limit: u8| bytes.wrapping_sub(each(limit)) & !bytes;
    let equal = |bytes: u64, byte: u8| below(bytes ^ each(byte), 1);
    // `"` and `&` differ in one bit, and so do `<` and `>`.
    let found = below(word, b' ')
        | equal(word | each(b'"' ^ b'&'), b'&')
        | equal(word | each(b'<' ^ b'>'), b'>')
        | equal(word, b'\\')
        | equal(word, PUNCTUATION);
    let tops = found & each(0x80);
    (tops != 0).then_some(tops.trailing_zeros() as usize / 8)
}

/// The text of a member's value in that of an object. Nothing is checked, and
/// what comes after the member is not looked at.
#[must_use]
pub fn member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let (_, value) = find(object, name)?;
    value.get(..length(value)?)
}

/// The texts of an object's members: name, in its quotation marks, and value.
/// Nothing is checked.
pub fn members(object: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut next = past(object, b'{').filter(|from| from.starts_with(b"\""));
    std::iter::from_fn(move || {
        let from = next?;
        let (name, rest) = from.split_at(length(from)?);
        let rest = past(rest, b':')?;
        let (value, rest) = rest.split_at(length(rest)?);
        next = past(rest, b',');
        Some((name, value))
    })
}

/// The text of a stored object without `metadata.managedFields`, if it has them:
/// decoded they take ten times the memory of everything else.
#[must_use]
pub fn without_managed_fields(object: &[u8]) -> Option<Vec<u8>> {
    let (_, metadata) = find(object, "metadata")?;
    let (from, list) = find(metadata, "managedFields").filter(|(_, value)| value.starts_with(b"["))?;
    // What follows is at least the revision, so there is a comma.
    let rest = past(&list[length(list)?..], b',')?;
    Some([&object[..object.len() - from.len()], rest].concat())
}

/// A text that begins with an object: from the name of a member on, and from its
/// value on.
fn find<'a>(object: &'a [u8], name: &str) -> Option<(&'a [u8], &'a [u8])> {
    let mut from = past(object, b'{')?;
    loop {
        let (quoted, rest) = from.split_at(length(from)?);
        let value = past(rest, b':')?;
        if quoted.strip_prefix(b"\"")?.strip_suffix(b"\"")? == name.as_bytes() {
            return Some((from, value));
        }
        from = past(&value[length(value)?..], b',')?;
    }
}

/// What follows the sign with which a text begins.
fn past(text: &[u8], sign: u8) -> Option<&[u8]> {
    let (first, rest) = text.trim_ascii_start().split_first()?;
    (*first == sign).then_some(rest.trim_ascii_start())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn what_could_be_html_is_escaped_as_go_does() {
        let value = json!({"<key>": ["a && b", "\u{2028}\u{2029}", "\u{201c}é\u{201d}", "\\u0026\n", 1, null]});
        let mut out = b"<as it was>".to_vec();
        write(&mut out, &value);
        let json = out.strip_prefix(b"<as it was>").expect("nothing else is touched");
        let expected = r#"{"\u003ckey\u003e":["a \u0026\u0026 b","\u2028\u2029","“é”","\\u0026\n",1,null]}"#;
        assert_eq!(std::str::from_utf8(json), Ok(expected));
        assert_eq!(serde_json::from_slice::<Value>(json).expect("JSON"), value);
    }

    #[test]
    fn a_member_is_found_behind_all_that_looks_like_it() {
        let value = json!({
            "a": {"status": 1}, "b": "\"status\":}\\", "c": [["]"], {"status": {}}], "d": -1.5, "e": null,
            "status": {"phase": "{"}, "z": true,
        });
        for text in [value.to_string(), format!("{value:#}")] {
            for (name, expected) in value.as_object().expect("an object") {
                let found = member(text.as_bytes(), name).expect("it is there");
                assert_eq!(&serde_json::from_slice::<Value>(found).expect("JSON"), expected, "{name}");
            }
            assert_eq!(member(text.as_bytes(), "phase"), None);
        }
        for text in ["", "{}", "[1]", r#"{"a""#, r#"{"a":"#, r#"{"a":[1"#, r#"{"a":"\"#] {
            assert_eq!(member(text.as_bytes(), "a"), None, "{text}");
        }
    }

    /// What Go does not write as `serde_json` does.
    const ESCAPES: [(&str, &str); 5] =
        [("<", r"\u003c"), (">", r"\u003e"), ("&", r"\u0026"), ("\u{2028}", r"\u2028"), ("\u{2029}", r"\u2029")];

    proptest! {
        #[test]
        fn all_else_is_written_as_serde_json_does(
            key in "[\\x00-\\x7f]{0,20}",
            text in "([a-z]{0,12}[\\x00-\\xff\u{2027}-\u{202a}\u{20a8}\u{1f600}]){0,6}[a-z]{0,9}",
            whole in any::<i64>(),
            fraction in any::<f64>(),
        ) {
            let mut value = json!({"list": [text, whole, fraction, true, null, [], {}]});
            value[key.as_str()] = json!({"text": text});
            let expected = ESCAPES.iter().fold(value.to_string(), |json, (plain, escaped)| json.replace(*plain, escaped));
            let mut out = Vec::new();
            write(&mut out, &value);
            prop_assert_eq!(String::from_utf8(out), Ok(expected));
        }
    }
}
