//! Objects in the shape that a client asked for: as they are stored, in
//! another version's shape, as rows of a table, or their metadata only. Whole
//! objects get the keys that Kubernetes always sends ([`ServedKeys`]).

use std::ops::Range;
use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::resource::split_api_version;
use barque_api::schema::ServedKeys;
use barque_api::{Object, Resource, StatusError, table};
use barque_pipeline::pipeline::shown;
use barque_store::view::json_frame;
use barque_store::{Event, Record, Revision};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::negotiate::{Accepted, Format, Shape};
use super::protobuf::{self, Cache, Encoded, Encoder};
use super::query::Query;
use super::respond::reparse;

/// How much of the object goes along with a table row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Include {
    None,
    Metadata,
    Object,
}

impl Include {
    /// Only tables ask.
    pub(super) fn parse(query: &Query, shape: &Shape) -> Result<Self, StatusError> {
        if !matches!(shape, Shape::Table(_)) {
            return Ok(Self::Metadata);
        }
        match query.text("includeObject") {
            "" | "Metadata" => Ok(Self::Metadata),
            "None" => Ok(Self::None),
            "Object" => Ok(Self::Object),
            other => {
                let why = "must be 'Metadata', 'Object', 'None', or empty";
                let error = barque_api::FieldError::invalid("includeObject", &json!(other), why);
                Err(StatusError::bad_request(format!("Unable to convert to Table as requested: {error}")))
            }
        }
    }
}

/// Everything that decides how objects look.
#[derive(Clone)]
pub(super) struct Presenter {
    pub resource: Arc<Resource>,
    pub format: Format,
    pub shape: Shape,
    pub include: Include,
    pub now: Timestamp,
    /// Only where records are sent as protobuf.
    protobuf: Option<(Encoder, Arc<Cache>)>,
    /// Only where JSON or YAML is sent, of a kind whose objects can lack keys.
    keys: Option<&'static ServedKeys>,
}

impl Presenter {
    pub(super) fn new(
        resource: Arc<Resource>,
        accepted: &Accepted,
        include: Include,
        now: Timestamp,
        cache: &Arc<Cache>,
    ) -> Self {
        let encoder = match (accepted.format, &accepted.shape) {
            (Format::Protobuf, Shape::Own) => Encoder::of(&resource.api_version(), &resource.kind),
            (Format::Protobuf, Shape::Metadata(version)) => {
                Encoder::of(&format!("meta.k8s.io/{version}"), "PartialObjectMetadata")
            }
            _ => None,
        };
        let protobuf = encoder.map(|encoder| (encoder, Arc::clone(cache)));
        let needs_keys = accepted.format != Format::Protobuf && resource.custom().is_none();
        let keys = if needs_keys { ServedKeys::of(&resource.group, &resource.version, &resource.kind) } else { None };
        Self { resource, format: accepted.format, shape: accepted.shape.clone(), include, now, protobuf, keys }
    }

    /// Whether stored objects are shown as they are.
    fn is_plain(&self) -> bool {
        self.shape == Shape::Own && self.resource.conversion.is_none()
    }

    /// Whether stored bytes can be sent without being decoded.
    pub(super) fn is_stored(&self) -> bool {
        self.is_plain() && self.format == Format::Json
    }

    /// The frame that all watchers share for whom [`Presenter::is_stored`] holds.
    pub(super) fn shared_frame(&self, event: &Event) -> Bytes {
        self.keys.map_or_else(|| event.frame(), |keys| event.served_frame(keys)).clone()
    }

    fn served_bytes(&self, record: &Record) -> Bytes {
        self.keys.map_or_else(|| record.bytes().clone(), |keys| record.served(keys))
    }

    fn served_value(&self, mut object: Object) -> Value {
        if let Some(keys) = self.keys {
            keys.fill(&mut object.0);
        }
        Value::Object(object.0)
    }

    /// An item of a list or watch in protobuf, if that is the format. `event` is the
    /// type of watch event that it most likely becomes.
    pub(super) fn encoded(&self, record: &Record, event: &str) -> Option<Encoded> {
        let (encoder, cache) = self.protobuf.as_ref()?;
        Some(cache.get(record, encoder.variant(), || {
            // Items show the metadata as it is stored.
            if self.shape == Shape::Own && self.resource.conversion.is_some() {
                return encoder.object(&self.object(record).0, event);
            }
            encoder.stored(record.bytes(), event).unwrap_or_else(|| encoder.object(&record.object_once().0, event))
        }))
    }

    /// As [`Presenter::document`] in protobuf, where it can share the encoding of an item.
    pub(super) fn encoded_document(&self, record: &Record, event: &str) -> Option<Bytes> {
        if self.shape != Shape::Own && self.resource.conversion.is_some() {
            return None;
        }
        Some(self.encoded(record, event)?.document())
    }

    fn object(&self, record: &Record) -> Arc<Object> {
        let object = record.object_once();
        if self.resource.conversion.is_none() {
            return object;
        }
        Arc::new(shown(&self.resource, Arc::unwrap_or_clone(object)))
    }

    /// A single object as a document of its own.
    pub(super) fn document(&self, record: &Record) -> Bytes {
        if self.is_plain() {
            return self.served_bytes(record);
        }
        let object = self.object(record);
        self.of_object(&object, Some(record.revision()))
    }

    /// As [`Presenter::document`], for an object that is not a record.
    pub(super) fn of_object(&self, object: &Object, revision: Option<Revision>) -> Bytes {
        match &self.shape {
            Shape::Own => encode(&self.served_value(object.clone())),
            Shape::Metadata(version) => encode(&partial(object, version)),
            Shape::Table(version) => {
                let metadata = revision.map_or_else(|| json!({}), |r| json!({"resourceVersion": r.to_string()}));
                self.table(version, &metadata, vec![self.row(object, version)], true)
            }
        }
    }

    /// An object or a table row as JSON.
    fn item(&self, record: &Record) -> Bytes {
        match &self.shape {
            Shape::Own if self.is_plain() => self.served_bytes(record),
            Shape::Own => encode(&self.served_value(Arc::unwrap_or_clone(self.object(record)))),
            Shape::Metadata(version) => {
                partial_bytes(record, version).unwrap_or_else(|| encode(&partial(&self.object(record), version)))
            }
            Shape::Table(version) => encode(&self.row(&self.object(record), version)),
        }
    }

    /// Adds one element of a list as JSON. As upstream, objects of built-in
    /// kinds do without `apiVersion` and `kind`: the list says both.
    pub(super) fn append_item(&self, record: &Record, out: &mut Vec<u8>) {
        if self.shape != Shape::Own || self.resource.custom().is_some() {
            out.extend_from_slice(&self.item(record));
            return;
        }
        let cut = if self.is_plain() { without_type(record, &self.resource) } else { None };
        if let Some(parts) = cut {
            let missing = self.keys.map(|keys| record.missing_keys(keys));
            for part in parts {
                match missing {
                    Some(missing) => missing.append(record.bytes(), part, out),
                    None => out.extend_from_slice(&record.bytes()[part]),
                }
            }
            return;
        }
        let mut object = Arc::unwrap_or_clone(self.object(record));
        object.0.remove("apiVersion");
        object.0.remove("kind");
        out.extend_from_slice(&encode(&self.served_value(object)));
    }

    /// As [`Presenter::append_item`], to be encoded further.
    pub(super) fn item_value(&self, record: &Record) -> Result<Value, StatusError> {
        match &self.shape {
            Shape::Table(version) => Ok(self.row(&self.object(record), version)),
            _ => {
                let mut bytes = Vec::with_capacity(record.bytes().len());
                self.append_item(record, &mut bytes);
                reparse(&bytes)
            }
        }
    }

    /// What a list says besides its elements.
    pub(super) fn list_head(&self) -> ListHead {
        match &self.shape {
            Shape::Own => {
                ListHead { kind: self.resource.list_kind(), api_version: self.resource.api_version(), columns: None }
            }
            Shape::Metadata(version) => ListHead {
                kind: "PartialObjectMetadataList".to_owned(),
                api_version: format!("meta.k8s.io/{version}"),
                columns: None,
            },
            Shape::Table(version) => ListHead {
                kind: "Table".to_owned(),
                api_version: format!("meta.k8s.io/{version}"),
                columns: Some(self.columns()),
            },
        }
    }

    /// The frame of a watch event; only the first table of a watch has
    /// headings.
    pub(super) fn event(&self, kind: &str, record: &Record, first: bool) -> Result<Bytes, StatusError> {
        match &self.shape {
            Shape::Table(version) => {
                let row = self.row(&self.object(record), version);
                let metadata = json!({"resourceVersion": record.revision().to_string()});
                self.frame(kind, &self.table(version, &metadata, vec![row], first))
            }
            _ => match self.encoded(record, kind) {
                Some(encoded) => Ok(encoded.into_event(kind)),
                None => self.frame(kind, &self.item(record)),
            },
        }
    }

    /// A frame around an object that is JSON.
    pub(super) fn frame(&self, kind: &str, object: &[u8]) -> Result<Bytes, StatusError> {
        if self.format == Format::Protobuf {
            return Ok(protobuf::watch_frame(kind, &protobuf::encode_response(&reparse(object)?)?));
        }
        Ok(json_frame(kind, object))
    }

    /// The object of a bookmark.
    pub(super) fn bookmark(&self, revision: Revision, initial_events_end: bool) -> Bytes {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if initial_events_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        match &self.shape {
            Shape::Own => {
                let mut object = Object::default();
                object.set(&["apiVersion"], json!(self.resource.api_version()));
                object.set(&["kind"], json!(self.resource.kind));
                object.set(&["metadata"], metadata);
                encode(&self.served_value(object))
            }
            Shape::Metadata(version) => encode(&json!({
                "kind": "PartialObjectMetadata", "apiVersion": format!("meta.k8s.io/{version}"), "metadata": metadata,
            })),
            Shape::Table(version) => {
                let inner = json!({
                    "kind": "PartialObjectMetadata", "apiVersion": format!("meta.k8s.io/{version}"), "metadata": metadata,
                });
                let row = json!({"cells": [], "object": inner});
                self.table(version, &json!({"resourceVersion": revision.to_string()}), vec![row], false)
            }
        }
    }

    fn table(&self, version: &str, metadata: &Value, rows: Vec<Value>, headings: bool) -> Bytes {
        let columns = if headings { self.columns() } else { Value::Null };
        encode(&json!({
            "kind": "Table", "apiVersion": format!("meta.k8s.io/{version}"), "metadata": metadata,
            "columnDefinitions": columns, "rows": rows,
        }))
    }

    fn columns(&self) -> Value {
        let list = self.resource.columns.iter().map(|column| {
            json!({
                "name": column.name, "type": column.kind, "format": column.format,
                "description": column.description, "priority": column.priority,
            })
        });
        Value::Array(list.collect())
    }

    fn row(&self, object: &Object, version: &str) -> Value {
        let mut row = json!({"cells": self.resource.cells(object, self.now)});
        if let Some(condition) = table::condition(&self.resource, object) {
            row["conditions"] = json!([condition]);
        }
        match self.include {
            Include::None => row["object"] = Value::Null,
            Include::Metadata => row["object"] = partial(object, version),
            Include::Object => row["object"] = self.served_value(object.clone()),
        }
        row
    }
}

/// The parts of a list that are not its elements.
pub(super) struct ListHead {
    pub kind: String,
    pub api_version: String,
    /// A table's headings. Tables have `rows`, other lists `items`.
    pub columns: Option<Value>,
}

/// The bytes of a stored object around its `apiVersion` and `kind`; nothing is
/// decoded. Members stand in the order of their names, so both come before the
/// metadata, and mostly first.
fn without_type(record: &Record, resource: &Resource) -> Option<[Range<usize>; 3]> {
    let bytes: &[u8] = record.bytes();
    let first = bytes.strip_prefix(b"{\"apiVersion\":\"").and_then(behind_text);
    if let Some(rest) = first.and_then(|rest| rest.strip_prefix(b"\"kind\":\"")).and_then(behind_text) {
        return Some([0..1, bytes.len() - rest.len()..bytes.len(), Range::default()]);
    }
    // Within a text the quotation marks would be escaped. Data may have members
    // of these names, but lie between the two.
    let head = std::str::from_utf8(bytes.get(..record.revision_at() as usize)?).ok()?;
    let (version_at, version_end) = match first {
        Some(rest) => (1, bytes.len() - rest.len()),
        None => {
            let version = format!("\"apiVersion\":\"{}\",", resource.api_version());
            let at = head.find(&version)?;
            (at, at + version.len())
        }
    };
    // By single characters: preparing the search for a text costs more than all of this.
    let (metadata_at, _) = head.rmatch_indices('{').find(|(at, _)| head[..*at].ends_with("\"metadata\":"))?;
    let (kind_at, kind_end) = head[..metadata_at].rmatch_indices(',').find_map(|(at, _)| {
        let before = head[..at].strip_suffix('"')?.strip_suffix(&*resource.kind)?.strip_suffix("\"kind\":\"")?;
        Some((before.len(), at + 1))
    })?;
    (version_end <= kind_at).then_some([0..version_at, version_end..kind_at, kind_end..bytes.len()])
}

/// What follows the rest of a text and a comma.
fn behind_text(rest: &[u8]) -> Option<&[u8]> {
    let end = rest.iter().position(|byte| *byte == b'"')?;
    rest[end..].strip_prefix(b"\",")
}

/// The metadata of a stored object as it stands in the bytes.
fn partial_bytes(record: &Record, version: &str) -> Option<Bytes> {
    #[derive(Deserialize)]
    struct Head<'a> {
        #[serde(borrow)]
        metadata: &'a RawValue,
    }
    let head: Head<'_> = serde_json::from_slice(record.bytes()).ok()?;
    let metadata = head.metadata.get();
    Some(Bytes::from(format!(
        "{{\"kind\":\"PartialObjectMetadata\",\"apiVersion\":\"meta.k8s.io/{version}\",\"metadata\":{metadata}}}"
    )))
}

pub(super) fn partial(object: &Object, version: &str) -> Value {
    json!({
        "kind": "PartialObjectMetadata", "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": object.metadata().cloned().unwrap_or_default(),
    })
}

/// The JSON of a built-in kind that is never stored, such as a review.
pub(super) fn encode_unstored(mut object: Object) -> Bytes {
    let (group, version) = split_api_version(object.api_version());
    if let Some(keys) = ServedKeys::of(group, version, object.kind()) {
        keys.fill(&mut object.0);
    }
    encode(&object.0)
}

pub(super) fn encode<T: serde::Serialize + ?Sized>(value: &T) -> Bytes {
    Bytes::from(serde_json::to_vec(value).expect("JSON values always encode"))
}
