//! Bodies of the largest size that is accepted. Mutation alone never finds
//! megabytes that parse, so the input is a pattern to repeat.

use barque_api::budget::{MAX_DECODED_BYTES, weight};
use barque_api::patch::{MAX_JSON_PATCH_OPERATIONS, PatchType, apply};
use barque_api::schema::{self, Limits, decode_json};
use barque_api::yaml::decode_yaml;
use barque_api::{Object, json};
use barque_apiserver::decode_protobuf;
use prost::encoding::encode_varint;

/// Field numbers around the repeated part of a protobuf body.
const MAX_WRAPPERS: usize = 16;
/// Bytes left for the envelope and the wrappers.
const WRAPPING_BYTES: usize = 256;

/// The input is `FORMAT|HEAD|UNIT|TAIL`. For protobuf, the head is a kind of
/// the core group and the tail has the numbers of the fields around the units.
pub fn body(bytes: &[u8]) {
    let parts: Vec<&[u8]> = bytes.splitn(4, |byte| *byte == b'|').collect();
    let [format, head, unit, tail] = parts[..] else { return };
    let limits = Limits::default();
    let count = limits.max_bytes.saturating_sub(bytes.len() + WRAPPING_BYTES) / unit.len().max(1);
    let text = |count: usize| [head, unit.repeat(count).as_slice(), tail].concat();
    let value = match format {
        b"json" => decode_json(&text(count), limits).ok().map(|decoded| decoded.value),
        b"yaml" => decode_yaml(&text(count), limits).ok().map(|decoded| decoded.value),
        b"embedded" => json::from_untrusted(&text(count)).ok(),
        b"protobuf" => decode_protobuf(&protobuf(head, unit.repeat(count), tail)).ok(),
        b"patch" => {
            decode_json(&text(count.min(MAX_JSON_PATCH_OPERATIONS / 2)), limits).ok().map(|decoded| decoded.value)
        }
        _ => None,
    };
    let Some(value) = value else { return };
    assert!(weight(&value) <= MAX_DECODED_BYTES, "the decoder built more than it was charged");
    for kind in [PatchType::Json, PatchType::Merge, PatchType::Strategic] {
        if let Ok(patched) = apply(kind, &Object::default(), &value, schema::builtin().kind("", "v1", "Pod")) {
            assert!(weight(&patched.0.into()) <= 2 * MAX_DECODED_BYTES, "a patch multiplied its input");
        }
    }
}

fn protobuf(kind: &[u8], content: Vec<u8>, path: &[u8]) -> Vec<u8> {
    let field = |number: u8, content: &[u8]| {
        let mut out = Vec::new();
        encode_varint(u64::from(number) << 3 | 2, &mut out);
        encode_varint(content.len() as u64, &mut out);
        out.extend_from_slice(content);
        out
    };
    let object = path.iter().take(MAX_WRAPPERS).rev().fold(content, |inner, number| field(*number, &inner));
    [b"k8s\0".to_vec(), field(1, &[field(1, b"v1"), field(2, kind)].concat()), field(2, &object)].concat()
}
