//! One version of one object: its final JSON bytes, with lazily decoded views.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

use barque_model::schema::{MissingKeys, ServedKeys};
use barque_model::selector::{Selectable, SelectableFields};
use barque_model::typed::{self, Decode};
use barque_model::{Object, json};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::decoded::{self, Reservation};
use crate::ids::Revision;
use crate::key::Key;

/// Room in which most objects are encoded without growing it.
const DRAFT_BUFFER_BYTES: usize = 8 * 1024;

/// An encoded object that lacks only its revision, which `apply` splices in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// JSON with an empty text as `metadata.resourceVersion`.
    bytes: Bytes,
    /// Where in `bytes` the revision's digits go.
    revision_at: u32,
    /// `metadata.uid`, for preconditions.
    uid: String,
}

impl Draft {
    /// Encodes an object; whatever `metadata.resourceVersion` it has is
    /// replaced when the draft is applied.
    #[must_use]
    pub fn encode(object: &Object) -> Self {
        Self::encode_with(object, &[])
    }

    /// As [`Draft::encode`], with further fields that are already JSON. They are grouped
    /// by top-level member, and sorted by name. A field that `object` has takes precedence.
    #[must_use]
    pub fn encode_with(object: &Object, skipped: &[(String, Vec<Skipped<'_>>)]) -> Self {
        let mut out = Vec::with_capacity(DRAFT_BUFFER_BYTES);
        let mut revision_at = 0;
        out.push(b'{');
        let empty = Map::new();
        let metadata = object.metadata().unwrap_or(&empty);
        let mut wrote_metadata = false;
        for (key, value) in &object.0 {
            let skipped = skipped.iter().find(|(part, _)| part == key).map(|(_, fields)| fields.as_slice());
            if key == "metadata" {
                revision_at = write_metadata(&mut out, metadata, skipped.unwrap_or_default());
                wrote_metadata = true;
            } else if let (Some(skipped), Value::Object(fields)) = (skipped, value) {
                write_name(&mut out, key);
                out.push(b'{');
                write_fields(&mut out, fields.iter(), skipped);
                out.push(b'}');
            } else {
                write_member(&mut out, key, value);
            }
        }
        if !wrote_metadata {
            revision_at = write_metadata(&mut out, metadata, &[]);
        }
        out.push(b'}');
        Self {
            // A copy, so that the spare room is not kept with it.
            bytes: Bytes::copy_from_slice(&out),
            revision_at: u32::try_from(revision_at).expect("objects are limited to a few MiB"),
            uid: object.uid().to_owned(),
        }
    }

    /// Length of the encoding, in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The [`Record::weight`] that it will have under a key.
    #[must_use]
    pub fn weight(&self, key: &Key) -> u64 {
        crate::weight::of_structure(&key.resource, &self.bytes).max(self.bytes.len() as u64)
    }

    /// Never: an encoding has at least its braces.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// `metadata.uid`.
    #[must_use]
    pub fn uid(&self) -> &str {
        &self.uid
    }
}

/// Name and JSON of a field that is not decoded.
type Skipped<'a> = (String, &'a [u8]);

/// A version that is decoded only in part, to make the next one of: the rest is
/// copied as the text that it is.
pub struct Excerpt<'a> {
    /// What is decoded, to be read and changed.
    pub object: Object,
    /// The other fields, by the part that they are in, in the order of their names.
    skipped: Vec<(String, Vec<Skipped<'a>>)>,
}

impl Excerpt<'_> {
    /// As [`Draft::encode`] of the whole object. A skipped field that has been set
    /// has its new value.
    #[must_use]
    pub fn draft(&self) -> Draft {
        Draft::encode_with(&self.object, &self.skipped)
    }
}

fn read_name(text: &[u8]) -> String {
    serde_json::from_slice(text).expect("the store holds only JSON that it encoded itself")
}

fn write_name(out: &mut Vec<u8>, key: &str) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    json::write_text(out, key);
    out.push(b':');
}

fn write_member(out: &mut Vec<u8>, key: &str, value: &Value) {
    write_name(out, key);
    json::write(out, value);
}

/// Writes fields of both sorts, in the order of their names.
fn write_fields<'a>(out: &mut Vec<u8>, fields: impl Iterator<Item = (&'a String, &'a Value)>, skipped: &[Skipped<'_>]) {
    let mut fields = fields.peekable();
    for (name, text) in skipped {
        while let Some((key, value)) = fields.next_if(|(key, _)| *key < name) {
            write_member(out, key, value);
        }
        if fields.peek().is_none_or(|(key, _)| *key != name) {
            write_name(out, name);
            out.extend_from_slice(text);
        }
    }
    for (key, value) in fields {
        write_member(out, key, value);
    }
}

fn write_metadata(out: &mut Vec<u8>, metadata: &Map<String, Value>, skipped: &[Skipped<'_>]) -> usize {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.extend_from_slice(b"\"metadata\":{");
    write_fields(out, metadata.iter().filter(|(key, _)| *key != "resourceVersion"), skipped);
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.extend_from_slice(b"\"resourceVersion\":\"");
    let at = out.len();
    out.extend_from_slice(b"\"}");
    at
}

/// One immutable version of an object.
pub struct Record {
    key: Key,
    revision: Revision,
    uid: Arc<str>,
    bytes: Bytes,
    revision_at: u32,
    /// Behind a pointer: most objects are never decoded, and room for it all in
    /// each is 64 MB for a million.
    views: OnceLock<Box<Views>>,
}

/// A view of a type that its reader chooses.
pub(crate) type AnyView = dyn Any + Send + Sync;

/// What has been read from a record's bytes.
#[derive(Default)]
struct Views {
    object: OnceLock<Arc<Object>>,
    /// For `object`, if [`Record::object_cached`] decoded it.
    reservation: OnceLock<Box<Reservation>>,
    typed: OnceLock<Arc<dyn Any + Send + Sync>>,
    outline: OnceLock<Arc<dyn Any + Send + Sync>>,
    selectable: OnceLock<Box<Selectable>>,
    attachment: OnceLock<Box<AnyView>>,
    missing_keys: OnceLock<MissingKeys>,
}

impl Record {
    /// Gives a draft its revision.
    #[must_use]
    pub fn seal(key: Key, draft: &Draft, revision: Revision) -> Self {
        let bytes = splice(&draft.bytes, draft.revision_at as usize, 0, revision);
        Self::new(key, draft.uid.as_str().into(), bytes, draft.revision_at, revision)
    }

    /// The same content under another revision: what a DELETED event shows.
    #[must_use]
    pub fn reseal(&self, revision: Revision) -> Self {
        let digits = digits(self.revision);
        let bytes = splice(&self.bytes, self.revision_at as usize, digits, revision);
        Self::new(self.key.clone(), Arc::clone(&self.uid), bytes, self.revision_at, revision)
    }

    /// Rebuilds a record from what was persisted.
    #[must_use]
    pub fn from_parts(key: Key, uid: String, bytes: Bytes, revision_at: u32, revision: Revision) -> Self {
        Self::new(key, uid.into(), bytes, revision_at, revision)
    }

    fn new(key: Key, uid: Arc<str>, bytes: Bytes, revision_at: u32, revision: Revision) -> Self {
        Self { key, revision, uid, bytes, revision_at, views: OnceLock::new() }
    }

    fn views(&self) -> &Views {
        self.views.get_or_init(Box::default)
    }

    /// See [`Key::share_texts`].
    pub fn share_texts(&mut self, other: &Key) {
        self.key.share_texts(other);
    }

    /// The object's full name.
    #[must_use]
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The revision at which this version was written.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// `metadata.uid`.
    #[must_use]
    pub fn uid(&self) -> &str {
        &self.uid
    }

    /// The final JSON.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Which of its kind's `keys` the JSON lacks, found at most once.
    #[must_use]
    pub fn missing_keys(&self, keys: &'static ServedKeys) -> &MissingKeys {
        self.views().missing_keys.get_or_init(|| {
            // The revision is the last member of the metadata: `"}` follows.
            keys.missing(&self.bytes, self.revision_at as usize + digits(self.revision) + 2)
        })
    }

    /// The JSON with all of its kind's `keys`; a copy only if it lacks some.
    #[must_use]
    pub fn served(&self, keys: &'static ServedKeys) -> Bytes {
        let missing = self.missing_keys(keys);
        let added = missing.added_bytes();
        if added == 0 {
            return self.bytes.clone();
        }
        let mut out = Vec::with_capacity(self.bytes.len() + added);
        missing.append(&self.bytes, 0..self.bytes.len(), &mut out);
        Bytes::from(out)
    }

    /// What it counts against the storage quota, in bytes: its JSON without the
    /// revision, or more if it takes much memory when decoded.
    #[must_use]
    pub fn weight(&self) -> u64 {
        let text = self.bytes.len().saturating_sub(digits(self.revision));
        crate::weight::of_structure(&self.key.resource, &self.bytes).max(text as u64)
    }

    /// Offset of the revision's digits in the bytes.
    #[must_use]
    pub fn revision_at(&self) -> u32 {
        self.revision_at
    }

    /// Whether a draft would change anything but the revision.
    #[must_use]
    pub fn differs_from(&self, draft: &Draft) -> bool {
        let at = self.revision_at as usize;
        let digits = digits(self.revision);
        let draft_at = draft.revision_at as usize;
        at != draft_at
            || self.bytes[..at] != draft.bytes[..draft_at]
            || self.bytes[at + digits..] != draft.bytes[draft_at..]
    }

    /// The decoded object, decoded at most once.
    #[must_use]
    pub fn object(&self) -> &Arc<Object> {
        self.views().object.get_or_init(|| self.decode())
    }

    /// The decoded object for a reader that looks at very many objects once:
    /// nothing is kept that has not been decoded before.
    #[must_use]
    pub fn object_once(&self) -> Arc<Object> {
        self.views.get().and_then(|views| views.object.get()).map_or_else(|| self.decode(), Arc::clone)
    }

    /// The decoded object for a client's request, which may concern any number of
    /// objects of any shape: it is kept only while a process-wide budget has room.
    #[must_use]
    pub fn object_cached(&self) -> Arc<Object> {
        if let Some(object) = self.views.get().and_then(|views| views.object.get()) {
            return Arc::clone(object);
        }
        let Some(reservation) = decoded::ON_REQUEST.reserve(decoded::estimate(&self.bytes)) else {
            return self.decode();
        };
        // The loser of a race returns its reservation.
        let _ = self.views().reservation.set(Box::new(reservation));
        Arc::clone(self.object())
    }

    /// One field, read from the JSON. The rest is skipped, and nothing is kept.
    #[must_use]
    pub fn field(&self, path: &[&str]) -> Option<Value> {
        let text = path.iter().try_fold(&self.bytes[..], |object, name| json::member(object, name))?;
        json::read(text).ok()
    }

    /// As [`Record::field`], for a string; empty if the field is missing or of another type.
    #[must_use]
    pub fn text(&self, path: &[&str]) -> String {
        match self.field(path) {
            Some(Value::String(text)) => text,
            _ => String::new(),
        }
    }

    /// Decodes those fields of the object's parts that are `wanted`, which is
    /// asked as in `("spec", "nodeName")`; uid and resourceVersion always are.
    #[must_use]
    pub fn excerpt(&self, wanted: fn(&str, &str) -> bool) -> Excerpt<'_> {
        let mut excerpt = Excerpt { object: Object::default(), skipped: Vec::new() };
        for (part, text) in json::members(&self.bytes) {
            let part = read_name(part);
            if !text.starts_with(b"{") {
                excerpt.object.0.insert(part, json::read(text).unwrap_or_default());
                continue;
            }
            let (mut decoded, mut skipped) = (Map::new(), Vec::new());
            for (name, text) in json::members(text) {
                let name = read_name(name);
                let is_needed = part == "metadata" && matches!(name.as_str(), "uid" | "resourceVersion");
                if is_needed || wanted(&part, &name) {
                    decoded.insert(name, json::read(text).unwrap_or_default());
                } else {
                    skipped.push((name, text));
                }
            }
            excerpt.object.0.insert(part.clone(), Value::Object(decoded));
            excerpt.skipped.push((part, skipped));
        }
        excerpt
    }

    /// An object that cannot be decoded shows only its identity: it fails no list,
    /// and can be deleted.
    fn decode(&self) -> Arc<Object> {
        if let Ok(Value::Object(members)) = json::read(&self.bytes) {
            return Arc::new(Object(members));
        }
        let (mut object, revision) = (Object::default(), self.revision.to_string());
        let identity = [
            ("name", &*self.key.object.name),
            ("namespace", &*self.key.object.namespace),
            ("uid", self.uid()),
            ("resourceVersion", revision.as_str()),
        ];
        for (field, text) in identity.into_iter().filter(|(_, text)| !text.is_empty()) {
            object.set(&["metadata", field], Value::from(text));
        }
        Arc::new(object)
    }

    /// What selectors ask for, found at most once; the decoded object is not
    /// kept for it. `resource` is a built-in row that shows objects as they are
    /// stored.
    #[must_use]
    pub fn selectable(&self, resource: &impl SelectableFields) -> &Selectable {
        self.views().selectable.get_or_init(|| Box::new(Selectable::of(resource, &self.object_once())))
    }

    /// A typed view, decoded at most once for the first type asked for (each
    /// resource has one natural type). It has no `metadata.managedFields`: no
    /// reader of types asks for them, and decoded they take ten times the memory
    /// of everything else.
    ///
    /// # Errors
    /// When a field has a type that `T` does not accept.
    pub fn typed<T: Decode>(&self) -> Result<Arc<T>, serde_json::Error> {
        let view = self.typed_once::<T>()?;
        // Losing the race, or a second type, only costs a decode.
        let _ = self.views().typed.set(Arc::clone(&view) as _);
        Ok(view)
    }

    /// As [`Record::typed`], but keeps nothing that has not been decoded before.
    ///
    /// # Errors
    /// When a field has a type that `T` does not accept.
    pub fn typed_once<T: Decode>(&self) -> Result<Arc<T>, serde_json::Error> {
        let kept = self.views.get().and_then(|views| views.typed.get());
        if let Some(Ok(view)) = kept.map(|any| Arc::clone(any).downcast::<T>()) {
            return Ok(view);
        }
        let shorter = json::without_managed_fields(&self.bytes);
        typed::from_slice::<T>(shorter.as_deref().unwrap_or(&self.bytes)).map(Arc::new)
    }

    /// A view of a few fields, kept beside the typed one and in the same way.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn outline<T: Any + Send + Sync, E>(&self, read: fn(&Self) -> Result<T, E>) -> Result<Arc<T>, E> {
        if let Some(Ok(view)) = self.views().outline.get().map(|any| Arc::clone(any).downcast::<T>()) {
            return Ok(view);
        }
        let view = Arc::new(read(self)?);
        let _ = self.views().outline.set(Arc::clone(&view) as _);
        Ok(view)
    }

    /// Keeps a value until this record is dropped, unless one is attached already.
    /// The API server keeps its encodings here, and accounts for their memory.
    pub fn attach<T: Any + Send + Sync>(&self, value: T) {
        let _ = self.views().attachment.set(Box::new(value));
    }

    /// What [`Record::attach`] keeps, if it is a `T`.
    #[must_use]
    pub fn attachment<T: Any>(&self) -> Option<&T> {
        self.views.get()?.attachment.get()?.downcast_ref()
    }

    /// Whether [`Record::typed`] keeps a view.
    #[must_use]
    pub fn is_typed(&self) -> bool {
        self.views.get().is_some_and(|views| views.typed.get().is_some())
    }

    /// Whether [`Record::outline`] keeps a view.
    #[must_use]
    pub fn is_outlined(&self) -> bool {
        self.views.get().is_some_and(|views| views.outline.get().is_some())
    }

    /// The same version, sharing its bytes but nothing that was decoded.
    pub(crate) fn bare(&self) -> Self {
        Self::new(self.key.clone(), Arc::clone(&self.uid), self.bytes.clone(), self.revision_at, self.revision)
    }

    pub(crate) fn shared_uid(&self) -> &Arc<str> {
        &self.uid
    }

    pub(crate) fn kept_outline(&self) -> Option<&Arc<AnyView>> {
        self.views.get()?.outline.get()
    }

    /// Takes the outline that was read from another copy of this version.
    pub(crate) fn set_outline(&self, outline: Arc<AnyView>) {
        let _ = self.views().outline.set(outline);
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.key, self.revision)
    }
}

impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key && self.revision == other.revision && self.bytes == other.bytes
    }
}

impl Eq for Record {}

/// A record on the wire and on disk.
#[derive(Deserialize)]
struct RecordParts {
    key: Key,
    revision: Revision,
    uid: String,
    revision_at: u32,
    bytes: Bytes,
}

/// The same, borrowed.
#[derive(Serialize)]
struct RecordPartsRef<'a> {
    key: &'a Key,
    revision: Revision,
    uid: &'a str,
    revision_at: u32,
    bytes: &'a Bytes,
}

impl Serialize for Record {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { key, revision, uid, revision_at, bytes, .. } = self;
        RecordPartsRef { key, revision: *revision, uid, revision_at: *revision_at, bytes }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parts = RecordParts::deserialize(deserializer)?;
        Ok(Self::from_parts(parts.key, parts.uid, parts.bytes, parts.revision_at, parts.revision))
    }
}

pub(crate) fn digits(revision: Revision) -> usize {
    revision.0.checked_ilog10().map_or(1, |log| log as usize + 1)
}

fn splice(bytes: &[u8], at: usize, replaced: usize, revision: Revision) -> Bytes {
    let text = revision.0.to_string();
    let mut out = Vec::with_capacity(bytes.len() - replaced + text.len());
    out.extend_from_slice(&bytes[..at]);
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(&bytes[at + replaced..]);
    Bytes::from(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn object(value: Value) -> Object {
        Object::from_value(value).expect("an object")
    }

    #[test]
    fn sealing_splices_the_revision_and_nothing_else() {
        let source = object(json!({
            "kind": "ConfigMap", "apiVersion": "v1",
            "metadata": {"name": "a", "resourceVersion": "7", "uid": "u"},
            "data": {"resourceVersion": ""},
        }));
        let draft = Draft::encode(&source);
        let record = Record::seal(Key::new("configmaps", "default", "a"), &draft, Revision(123));
        assert_eq!(record.object().resource_version(), "123");
        assert_eq!(record.object().get(&["data"]), source.get(&["data"]));
        assert_eq!(record.uid(), "u");
        assert!(!record.differs_from(&draft));
        let later = record.reseal(Revision(99_999));
        assert_eq!(later.object().resource_version(), "99999");
        assert!(!later.differs_from(&draft));
    }

    #[test]
    fn an_excerpt_is_changed_and_encoded_as_the_whole_object() {
        let mut whole = object(json!({
            "count": 1, "data": {}, "list": [{"b": 1}],
            "metadata": {"labels": {"x": "}"}, "managedFields": [{"k:{\"a\"}": {}}], "uid": "u"},
            "spec": {"<a>": "\\", "b": {"c": null}, "d": 1.5, "f": true, "z": null},
        }));
        let record = Record::seal(Key::new("x", "", "a"), &Draft::encode(&whole), Revision(7));
        let mut excerpt = record.excerpt(|part, field| (part, field) == ("spec", "b"));
        assert_eq!(excerpt.object.get(&["spec"]), Some(&json!({"b": {"c": null}})));
        assert_eq!(excerpt.draft(), Draft::encode(&whole));
        for changed in [&mut whole, &mut excerpt.object] {
            changed.remove(&["spec", "b"]);
            for path in [["spec", "0"], ["spec", "d"], ["spec", "e"], ["spec", "zz"], ["metadata", "n"], ["new", "a"]] {
                changed.set(&path, json!("new"));
            }
        }
        assert_eq!(excerpt.draft(), Draft::encode(&whole));
    }

    #[test]
    fn a_typed_view_has_everything_but_managed_fields() {
        let fields = json!({"f:a": {"k:{\"x]\":\"\\\\\"}": {}}, "v:[1]": {}});
        let entry = json!({"manager": "m]", "fieldsV1": fields, "list": [["]"], []]});
        for managed in [json!([entry, entry]), json!([]), Value::Null] {
            let metadata = json!({"name": "a", "annotations": {"x": "\"managedFields\":["}, "uid": "u"});
            let mut value = json!({"kind": "X", "metadata": metadata, "spec": {"managedFields": [1]}});
            let mut expected = value.clone();
            expected["metadata"]["resourceVersion"] = json!("7");
            value["metadata"]["managedFields"] = managed.clone();
            if managed.is_null() {
                expected["metadata"]["managedFields"] = managed;
            }
            let record = Record::seal(Key::new("x", "", "a"), &Draft::encode(&object(value)), Revision(7));
            assert_eq!(*record.typed::<Value>().expect("JSON"), expected);
        }
        let value = json!({"data": {"managedFields": [1]}, "metadata": {"name": "a"}});
        let record = Record::seal(Key::new("x", "", "a"), &Draft::encode(&object(value)), Revision(7));
        assert_eq!(record.typed::<Value>().expect("JSON")["data"], json!({"managedFields": [1]}));
    }

    #[test]
    fn fields_and_one_time_views_leave_nothing_decoded() {
        let value = json!({"a": {"b": "}"}, "empty": {}, "spec": {"a/b": "<\"", "count": 1, "list": [{"b": 2}]}});
        let record = Record::seal(Key::new("x", "", "a"), &Draft::encode(&object(value.clone())), Revision(7));
        assert_eq!(record.field(&["spec"]).as_ref(), value.get("spec"));
        assert_eq!(record.field(&["spec", "count"]), Some(json!(1)));
        for missing in [["spec", "b"], ["empty", "b"], ["other", "b"]] {
            assert_eq!(record.field(&missing), None, "{missing:?}");
        }
        assert_eq!(record.text(&["spec", "a/b"]), "<\"");
        assert_eq!(record.text(&["spec", "count"]), "");
        assert_eq!(record.typed_once::<Value>().expect("JSON")["spec"], value["spec"]);
        assert!(record.views.get().is_none());
        let kept = record.typed::<Value>().expect("JSON");
        assert!(Arc::ptr_eq(&kept, &record.typed_once::<Value>().expect("JSON")));
    }

    /// Keeps out that one list with a selector leaves every Pod decoded.
    #[test]
    fn selectors_leave_nothing_decoded() {
        struct Pods;
        impl SelectableFields for Pods {
            fn selectable_fields(&self, pod: &Object) -> Vec<(&'static str, String)> {
                let node = pod.get(&["spec", "nodeName"]).and_then(Value::as_str);
                vec![("spec.nodeName", node.unwrap_or_default().to_owned())]
            }
        }
        let metadata = json!({"name": "a", "namespace": "default", "labels": {"app": "web"}});
        let pod = object(json!({"metadata": metadata, "spec": {"nodeName": "n1"}}));
        let record = Record::seal(Key::new("pods", "default", "a"), &Draft::encode(&pod), Revision(1));
        let kept = record.selectable(&Pods);
        assert_eq!((kept.label("app"), kept.label("tier")), (Some("web"), None));
        assert_eq!((kept.field("metadata.name"), kept.field("spec.nodeName")), ("a", "n1"));
        assert!(record.views().object.get().is_none());
    }

    #[test]
    fn an_undecodable_object_shows_its_identity() {
        let record = Record::from_parts(Key::new("x", "", "y"), "u".into(), Bytes::from_static(b"{"), 0, Revision(7));
        assert_eq!(**record.object(), object(json!({"metadata": {"name": "y", "uid": "u", "resourceVersion": "7"}})));
    }

    #[test]
    fn an_object_without_metadata_still_gets_a_revision() {
        let draft = Draft::encode(&object(json!({})));
        let record = Record::seal(Key::new("x", "", "y"), &draft, Revision(1));
        assert_eq!(&record.bytes()[..], br#"{"metadata":{"resourceVersion":"1"}}"#);
    }
}
