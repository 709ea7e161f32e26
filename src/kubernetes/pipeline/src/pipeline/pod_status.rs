//! Writes a Pod's status without decoding its spec.
//!
//! The ordinary plan runs on a reduced Pod, with placeholders for `spec` and for the
//! `f:spec` sets of `managedFields`. Their stored JSON is copied into the result.
//! Whenever the spec could affect the outcome, the whole Pod is planned instead.

use std::collections::HashSet;
use std::sync::Arc;

use aws_lc_rs::digest;
use barque_api::budget::MAX_DECODED_BYTES;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_api::{Object, Resource, json};
use barque_store::{Draft, Op, Record, Snapshot};
use parking_lot::Mutex;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::execute::{Plan, Planned};
use super::{AdmissionRequest, Notes, Operation, Pipeline, RequestContext, Target, model};
use crate::admission::TOKEN_VOLUME;

/// The capacity of [`CanonicalSpecs`].
const MAX_SPECS: usize = 4_096;
/// JSON of this size cannot exceed the limit on decoded size, whatever its shape.
const MAX_POD_BYTES: usize = MAX_DECODED_BYTES / 256;
/// With more entries a write may merge the oldest, which needs their sets.
const MAX_MANAGERS: usize = 9;
const SPEC_SET: &str = "f:spec";

/// The names and the JSON of an object's members.
type Members<'a> = Vec<(String, &'a [u8])>;

/// Digests of specs that normalization and defaulting leave unchanged. Any other spec,
/// such as one stored by an older version, is upgraded by a status write.
#[derive(Default)]
pub(super) struct CanonicalSpecs(Mutex<HashSet<Vec<u8>>>);

impl CanonicalSpecs {
    /// Decodes the spec only if its digest is unknown.
    fn verify(&self, row: &Resource, spec: &[(String, &[u8])], now: Timestamp) -> Option<()> {
        let digest = spec_digest(spec)?;
        if self.0.lock().contains(digest.as_ref()) {
            return Some(());
        }
        let mut stored = Object::default();
        stored.set(&["kind"], Value::from("Pod"));
        for (name, text) in spec {
            stored.set(&["spec", name.as_str()], json::read(text).ok()?);
        }
        let mut canonical = stored.clone();
        model::tidy(row, &mut canonical).ok()?;
        model::default(row, &mut canonical, now);
        if canonical.at("spec") != stored.at("spec") {
            return None;
        }
        let mut known = self.0.lock();
        if known.len() >= MAX_SPECS {
            known.clear();
        }
        known.insert(digest.as_ref().to_vec());
        Some(())
    }
}

/// Omits what differs between replicas and affects no default: the node, and the
/// random suffix of the token volume.
fn spec_digest(spec: &[(String, &[u8])]) -> Option<digest::Digest> {
    let mut hash = digest::Context::new(&digest::SHA256);
    for (name, text) in spec.iter().filter(|(name, _)| name != "nodeName") {
        hash.update(name.as_bytes());
        hash.update(b":");
        let mut rest = std::str::from_utf8(text).ok()?;
        while let Some(at) = rest.find(TOKEN_VOLUME) {
            let (head, tail) = rest.split_at(at + TOKEN_VOLUME.len());
            hash.update(head.as_bytes());
            rest = tail.trim_start_matches(|c: char| c.is_ascii_alphanumeric());
        }
        hash.update(rest.as_bytes());
        hash.update(b",");
    }
    Some(hash.finish())
}

/// The JSON that a reduced Pod omits.
#[derive(Default)]
struct Omitted<'a> {
    spec: Members<'a>,
    /// The `f:spec` sets, by the only key of their placeholder.
    sets: Members<'a>,
}

impl<'a> Omitted<'a> {
    /// Decodes a Pod. Its `spec` is left null.
    fn read_pod(&mut self, pod: &'a [u8]) -> Option<Object> {
        let pod =
            read_map(pod, |name, text| match name {
                "spec" => {
                    self.spec = members(text)?;
                    Some(Value::Null)
                }
                "metadata" => read_map(text, |name, text| {
                    if name == "managedFields" { self.read_entries(text) } else { json::read(text).ok() }
                }),
                _ => json::read(text).ok(),
            })?;
        Object::from_value(pod).ok()
    }

    fn read_entries(&mut self, list: &'a [u8]) -> Option<Value> {
        let raw: Vec<&'a RawValue> = serde_json::from_slice(list).ok()?;
        if raw.len() > MAX_MANAGERS {
            return None;
        }
        let mut entries = Vec::with_capacity(raw.len());
        for entry in raw {
            entries.push(read_map(entry.get().as_bytes(), |name, text| {
                if name == "fieldsV1" { self.read_set(text) } else { json::read(text).ok() }
            })?);
        }
        Some(Value::Array(entries))
    }

    fn read_set(&mut self, set: &'a [u8]) -> Option<Value> {
        read_map(set, |name, text| {
            if name != SPEC_SET {
                return json::read(text).ok();
            }
            let key = format!("f:{}", self.sets.len());
            self.sets.push((key.clone(), text));
            Some(Value::Object(Map::from_iter([(key, Value::Object(Map::new()))])))
        })
    }

    /// A spec that has all its defaults, and the node. `None` if the Pod is unbound.
    fn placeholder_spec(&self, row: &Resource, now: Timestamp) -> Option<Value> {
        let (_, node) = self.spec.iter().find(|(name, _)| name == "nodeName")?;
        let mut pod = Object::default();
        pod.set(&["spec", "nodeName"], json::read(node).ok().filter(|node| node.as_str() != Some(""))?);
        pod.set(&["spec", "containers"], Value::Array(Vec::new()));
        model::default(row, &mut pod, now);
        pod.remove(&["spec"])
    }

    /// Encodes a reduced Pod as the whole one.
    fn encode(&self, mut pod: Object) -> Draft {
        let mut list = vec![b'['];
        let mut parts = vec![("spec".to_owned(), self.spec.clone())];
        pod.set(&["spec"], Value::Object(Map::new()));
        if let Some(Value::Array(entries)) = pod.remove(&["metadata", "managedFields"]) {
            for (at, entry) in entries.iter().enumerate() {
                if at > 0 {
                    list.push(b',');
                }
                self.write(&mut list, entry, &["fieldsV1", SPEC_SET]);
            }
            list.push(b']');
            parts.push(("metadata".to_owned(), vec![("managedFields".to_owned(), list.as_slice())]));
        }
        Draft::encode_with(&pod, &parts)
    }

    /// Appends a value, replacing the placeholder at `path`.
    fn write(&self, out: &mut Vec<u8>, value: &Value, path: &[&str]) {
        if let (Value::Object(map), Some((step, rest))) = (value, path.split_first()) {
            out.push(b'{');
            for (at, (name, member)) in map.iter().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                json::write_text(out, name);
                out.push(b':');
                if name.as_str() == *step {
                    self.write(out, member, rest);
                } else {
                    json::write(out, member);
                }
            }
            out.push(b'}');
        } else if let Some((_, set)) = self.sets.iter().find(|(key, _)| value.get(key.as_str()).is_some()) {
            out.extend_from_slice(set);
        } else {
            json::write(out, value);
        }
    }
}

fn members(object: &[u8]) -> Option<Members<'_>> {
    if !object.starts_with(b"{") {
        return None;
    }
    json::members(object).map(|(name, text)| Some((serde_json::from_slice::<String>(name).ok()?, text))).collect()
}

/// Decodes an object, each member with `read`.
fn read_map<'a>(object: &'a [u8], mut read: impl FnMut(&str, &'a [u8]) -> Option<Value>) -> Option<Value> {
    let mut map = Map::new();
    for (name, text) in members(object)? {
        let value = read(&name, text)?;
        map.insert(name, value);
    }
    Some(Value::Object(map))
}

/// Whether validating a change of status reads more of the spec than the node.
fn needs_spec(old: &Value, new: &Value) -> bool {
    let claims = ["resourceClaimStatuses", "extendedResourceClaimStatus"];
    claims.into_iter().any(|field| new.given(field).is_some())
        || ["containerStatuses", "initContainerStatuses"].into_iter().any(|list| {
            old.list(list).iter().any(|container| container.at("state").given("terminated").is_some())
                || new.list(list).iter().any(|container| container.given("allocatedResourcesStatus").is_some())
        })
}

impl Pipeline {
    /// The plan of a status write. `None` if it needs the whole object, or fails.
    pub(super) fn plan_pod_status(
        &self,
        context: &RequestContext,
        target: &Target,
        snapshot: &Snapshot,
        notes: &Notes,
        record: &Record,
        status: &Value,
    ) -> Option<Plan> {
        let row = &target.resource;
        if self.has_custom_admission || &*row.storage != "pods" || record.bytes().len() > MAX_POD_BYTES {
            return None;
        }
        let mut omitted = Omitted::default();
        let mut pod = omitted.read_pod(record.bytes())?;
        let request = AdmissionRequest {
            operation: Operation::Update,
            target,
            subresource: "status",
            old: Some(&pod),
            context,
            snapshot,
            deletion: None,
            notes,
        };
        let idle = self.asked(&request).all(|(plugin, _)| plugin.is_idle(&request));
        if !idle || pod.is_terminating() || needs_spec(pod.at("status"), status) {
            return None;
        }
        let now = context.memo.now(&self.world);
        pod.set(&["spec"], omitted.placeholder_spec(row, now)?);
        self.canonical_specs.verify(row, &omitted.spec, now)?;
        let put = |plan: &mut Plan, new: Object| plan.ops.push(Op::Put(record.key().clone(), omitted.encode(new)));
        let planned = self.plan_status(context, target, snapshot, notes, record, &Arc::new(pod), status, &put);
        let Ok(Planned::Write(plan)) = planned else { return None };
        let fits = matches!(plan.ops.first(), Some(Op::Put(_, draft)) if draft.len() <= MAX_POD_BYTES);
        fits.then_some(plan)
    }
}
