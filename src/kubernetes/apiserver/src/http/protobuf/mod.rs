//! Kubernetes' protobuf, which client-go and kubectl send for built-in kinds
//! and some clients insist on in answers: turned into the JSON that
//! everything else works on, and made from it.
//!
//! The schema knows the JSON side, [`table`] the numbers. Go writes scalars
//! that are not set as zeros; those are left out again, except where a zero
//! can only have been meant.

mod cache;
mod decode;
mod encode;
mod encoded;
mod table;
mod transcode;
mod wire;

use barque_api::budget::Budget;
use barque_api::resource::split_api_version;
use barque_api::schema::Decoded;
use barque_api::{Resource, StatusError};
use bytes::Bytes;
pub(super) use cache::{Cache, MIN_CACHE_BYTES};
use decode::{Envelope, Limits, read_message};
use encode::{Mismatch, write_message};
use encoded::Variant;
pub(super) use encoded::{Encoded, watch_frame};
use serde_json::{Map, Value, json};
use table::{Message, table};
use wire::{Backwards, heading};

/// Media type of these bodies.
pub(super) const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";
/// What every body begins with.
const MAGIC: &[u8] = b"k8s\0";
/// Deepest nesting of messages.
const MAX_DEPTH: usize = 100;
/// The empty encoding and content type at the end of every body.
const ENVELOPE_END: &[u8] = &[3 << 3 | 2, 0, 4 << 3 | 2, 0];

/// Decodes a body.
///
/// # Errors
/// 400 when it is no such body or of a kind that is not known.
pub(super) fn decode(body: &[u8]) -> Result<Decoded, StatusError> {
    decode_as(body, "", "", &Budget::default())
}

/// As [`decode`], with the version and kind of a body that names none.
///
/// # Errors
/// See there.
pub(super) fn decode_as(
    body: &[u8],
    api_version: &str,
    kind: &str,
    budget: &Budget<'_>,
) -> Result<Decoded, StatusError> {
    let refuse = |why: &str| StatusError::bad_request(format!("the protobuf body cannot be decoded: {why}"));
    let body = body.strip_prefix(MAGIC).ok_or_else(|| refuse("it does not begin with the expected prefix"))?;
    if body.is_empty() {
        return Err(refuse("it is empty"));
    }
    let mut envelope = Envelope::read(body).map_err(|_| refuse("its envelope is malformed"))?;
    if envelope.api_version.is_empty() {
        envelope.api_version = api_version;
    }
    if envelope.kind.is_empty() {
        envelope.kind = kind;
    }
    if !envelope.encoding.is_empty() {
        return Err(refuse("its content encoding is not supported"));
    }
    let message = message_of(envelope.api_version, envelope.kind).or_else(|| table().meta(envelope.kind));
    let message = message.ok_or_else(|| {
        StatusError::bad_request(format!(
            "no kind {:?} is registered for version {:?}",
            envelope.kind, envelope.api_version
        ))
    })?;
    let mut object = Map::new();
    read_message(message, envelope.raw, Limits { depth: MAX_DEPTH, budget }, &mut object)
        .map_err(|_| budget.explain(refuse("it is malformed")))?;
    for (field, text) in [("apiVersion", envelope.api_version), ("kind", envelope.kind)] {
        if !text.is_empty() {
            object.insert(field.to_owned(), json!(text));
        }
    }
    Ok(Decoded { value: Value::Object(object), duplicates: Vec::new() })
}

fn message_of(api_version: &str, kind: &str) -> Option<&'static Message> {
    let (group, version) = split_api_version(api_version);
    table().kind(group, version, kind)
}

/// Whether objects of a kind can be shown in protobuf. Custom ones cannot, even
/// under the name of a Kubernetes kind that is not served: their fields may differ.
pub(super) fn covers(row: &Resource) -> bool {
    row.custom().is_none() && table().kind(&row.group, &row.version, &row.kind).is_some()
}

/// Encodes an object or list that says which kind it has.
///
/// # Errors
/// 406 when its kind has no protobuf form; 500 when a field has another type
/// than its kind says.
pub(super) fn encode(value: &Value) -> Result<Bytes, StatusError> {
    let empty = Map::new();
    encode_into(value.as_object().unwrap_or(&empty), Backwards::default())
}

/// As [`encode_object`], of any response.
pub(super) fn encode_response(value: &Value) -> Result<Bytes, StatusError> {
    encode_object(value.as_object().unwrap_or(&Map::new()))
}

/// As [`encode`], for a stored object. A field of the wrong type is logged and
/// omitted: one such object must not fail every list and watch of its kind.
///
/// # Errors
/// 406 when its kind has no protobuf form.
fn encode_object(map: &Map<String, Value>) -> Result<Bytes, StatusError> {
    encode_into(map, Backwards::default()).or_else(|error| {
        let bytes = encode_into(map, Backwards::lenient())?;
        report_omission(map, &error);
        Ok(bytes)
    })
}

fn report_omission(object: &Map<String, Value>, error: &StatusError) {
    let metadata = object.get("metadata").unwrap_or(&Value::Null);
    let (namespace, name) = (metadata["namespace"].as_str(), metadata["name"].as_str());
    tracing::warn!(namespace, name, %error, "omitting a field from a protobuf response");
}

fn encode_into(map: &Map<String, Value>, mut out: Backwards) -> Result<Bytes, StatusError> {
    let text = |name: &str| map.get(name).and_then(Value::as_str).unwrap_or_default();
    let (api_version, kind) = (text("apiVersion"), text("kind"));
    // Some discovery documents have no version.
    let message = if api_version.is_empty() { table().meta(kind) } else { message_of(api_version, kind) };
    let message = message.ok_or_else(|| {
        let why = format!("objects of kind {kind:?} in version {api_version:?} cannot be shown as {MEDIA_TYPE}");
        StatusError::new(barque_api::Reason::NotAcceptable, why)
    })?;
    out.bytes(ENVELOPE_END);
    out.message(2, |out| write_message(message, map, out)).map_err(|error| mismatch(&error))?;
    write_type(api_version, kind, &mut out);
    out.bytes(MAGIC);
    Ok(Bytes::from(out.finish()))
}

fn write_type(api_version: &str, kind: &str, out: &mut Backwards) {
    let written: Result<(), ()> = out.message(1, |out| {
        out.field(2, kind.as_bytes());
        out.field(1, api_version.as_bytes());
        Ok(())
    });
    written.expect("nothing in it can fail");
}

fn mismatch(error: &Mismatch) -> StatusError {
    StatusError::internal(format!("an object cannot be shown as {MEDIA_TYPE}: {} has an unexpected type", error.field))
}

/// The parts of a list whose items are written one by one.
pub(super) struct ListFrame {
    /// What comes before the items.
    pub head: Bytes,
    /// What comes behind them.
    pub tail: &'static [u8],
}

/// Encodes stored objects of one kind.
#[derive(Clone)]
pub(super) struct Encoder {
    message: &'static Message,
    api_version: String,
    kind: String,
}

impl Encoder {
    /// For a kind that has a protobuf form.
    pub(super) fn of(api_version: &str, kind: &str) -> Option<Self> {
        let message = message_of(api_version, kind)?;
        Some(Self { message, api_version: api_version.to_owned(), kind: kind.to_owned() })
    }

    /// What its encodings are cached under.
    pub(super) fn variant(&self) -> Variant {
        Variant { message: std::ptr::from_ref(self.message).addr(), is_v1: self.api_version.ends_with("v1") }
    }

    /// As lenient as [`encode_object`]. `event` is the type of watch event that it most likely becomes.
    pub(super) fn object(&self, object: &Map<String, Value>, event: &str) -> Encoded {
        let write = |out| self.envelop(out, event, |out| write_message(self.message, object, out));
        write(Backwards::default()).unwrap_or_else(|error| {
            report_omission(object, &mismatch(&error));
            write(Backwards::lenient()).expect("a lenient writer omits what fails")
        })
    }

    /// The same from stored JSON, unless it has something that only [`Encoder::object`] handles.
    pub(super) fn stored(&self, json: &[u8], event: &str) -> Option<Encoded> {
        let index = transcode::Index::of(json)?;
        let out = Backwards::with_capacity(json.len() + 256);
        self.envelop(out, event, |out| index.write(self.message, out)).ok()
    }

    fn envelop(
        &self,
        mut out: Backwards,
        event: &str,
        content: impl FnOnce(&mut Backwards) -> Result<(), Mismatch>,
    ) -> Result<Encoded, Mismatch> {
        out.bytes(ENVELOPE_END);
        out.message(2, content)?;
        let item = (out.written(), ENVELOPE_END.len());
        write_type(&self.api_version, &self.kind, &mut out);
        out.bytes(MAGIC);
        Ok(Encoded::new(out, item, event))
    }
}

/// What stands around items of altogether `items` bytes.
///
/// # Errors
/// 406 when the kind has no protobuf form; 500 when the metadata has other
/// types than it should.
pub(super) fn list_frame(
    api_version: &str,
    kind: &str,
    metadata: &Value,
    items: usize,
) -> Result<ListFrame, StatusError> {
    let message = message_of(api_version, kind)
        .ok_or_else(|| StatusError::internal(format!("{kind} in {api_version} has no protobuf form")))?;
    let mut inner = Backwards::default();
    let map = Map::from_iter([("metadata".to_owned(), metadata.clone())]);
    write_message(message, &map, &mut inner).map_err(|error| mismatch(&error))?;
    let inner = inner.finish();
    let mut typed = Backwards::default();
    write_type(api_version, kind, &mut typed);
    let mut head = [MAGIC, &typed.finish()].concat();
    heading(2, inner.len() + items, &mut head);
    head.extend_from_slice(&inner);
    Ok(ListFrame { head: Bytes::from(head), tail: ENVELOPE_END })
}

#[cfg(test)]
mod tests;
