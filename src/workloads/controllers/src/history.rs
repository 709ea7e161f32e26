//! ControllerRevisions: the templates that a StatefulSet or a DaemonSet has
//! had, so that it can go back to one of them.
//!
//! Source of the rules: `pkg/controller/history`. What is stored is the patch
//! that `kubectl rollout undo` applies.

use std::collections::HashSet;

use barque_api::Object;
use barque_api::k8s_openapi::api::apps::v1::ControllerRevision;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use barque_runtime::{Record, Write, WriteKind};
use serde_json::{Value, json};

use crate::deployment::template_hash;
use crate::indexes::Typed;
use crate::{patch, template};

pub const REVISIONS: &str = "controllerrevisions.apps";
/// Label: which revision a Pod was made from.
pub const HASH_LABEL: &str = "controller-revision-hash";
/// Longest part of the owner's name in the name of a revision.
const MAX_HEAD: usize = 223;

/// One template that an owner has had.
pub struct Revision {
    pub name: String,
    /// The hash in its name.
    pub hash: String,
    /// Its place in the order; the current one has the highest.
    pub number: i64,
    data: Value,
    record: Option<Typed<ControllerRevision>>,
}

impl Revision {
    /// The Pod template.
    pub fn template(&self) -> Value {
        let mut template = self.data.pointer("/spec/template").cloned().unwrap_or_else(|| json!({}));
        if let Some(map) = template.as_object_mut() {
            map.remove("$patch");
        }
        template
    }
}

/// What makes an owner's revisions its own.
pub struct Owner<'a> {
    pub record: &'a Record,
    pub reference: OwnerReference,
    /// The label of a revision that holds its hash.
    pub hash_label: &'static str,
    /// Names that were taken by others so far.
    pub collisions: i32,
}

/// The revisions of an owner, in order, with the one of its present template.
pub struct History {
    pub all: Vec<Revision>,
    /// Position of the revision with the present template.
    pub update: usize,
    /// Collisions after this pass.
    pub collisions: i32,
    /// Writes that make the present template's revision the last one.
    pub writes: Vec<Write>,
}

impl History {
    /// Finds or makes the revision of the owner's present template. `taken`
    /// tells which names there are in the namespace.
    pub fn of(owner: &Owner, existing: Vec<Typed<ControllerRevision>>, taken: impl Fn(&str) -> bool) -> Self {
        let mut all: Vec<Revision> = existing.into_iter().map(|record| stored(owner, record)).collect();
        all.sort_by(|a, b| (a.number, created(a), &a.name).cmp(&(b.number, created(b), &b.name)));
        let data = data_of(owner.record);
        let next = all.last().map_or(0, |last| last.number) + 1;
        let mut history = Self { all, update: 0, collisions: owner.collisions, writes: Vec::new() };
        let template = &data["spec"]["template"];
        let same =
            history.all.iter().rposition(|revision| patch::same_template(&revision.data["spec"]["template"], template));
        match same {
            Some(at) if at + 1 == history.all.len() => history.update = at,
            Some(at) => {
                // Back to an earlier one: it becomes the last.
                let mut revision = history.all.remove(at);
                revision.number = next;
                history.writes.extend(revision.record.as_ref().map(|record| renumber(record, next)));
                history.all.push(revision);
                history.update = history.all.len() - 1;
            }
            None => {
                let (revision, write) = history.create(owner, data, next, taken);
                history.all.push(revision);
                history.writes.extend(write);
                history.update = history.all.len() - 1;
            }
        }
        history
    }

    fn create(
        &mut self,
        owner: &Owner,
        data: Value,
        number: i64,
        taken: impl Fn(&str) -> bool,
    ) -> (Revision, Option<Write>) {
        let (name, hash) = loop {
            let hash = template_hash(&data, Some(self.collisions));
            let head = owner.record.object().name();
            let name = format!("{}-{hash}", &head[..head.floor_char_boundary(MAX_HEAD.min(head.len()))]);
            if !taken(&name) {
                break (name, hash);
            }
            self.collisions = self.collisions.saturating_add(1);
        };
        let object = owner.record.object();
        let mut value = json!({
            "apiVersion": "apps/v1",
            "kind": "ControllerRevision",
            "metadata": {
                "name": name,
                "namespace": object.namespace(),
                "ownerReferences": [owner.reference],
                "labels": object.get(&["spec", "template", "metadata", "labels"]),
            },
            "data": data,
            "revision": number,
        });
        if let Some(annotations) = object.get(&["metadata", "annotations"]) {
            value["metadata"]["annotations"] = annotations.clone();
        }
        template::insert(&mut value, &["metadata", "labels"], owner.hash_label, hash.as_str());
        let write = Object::from_value(value).ok().map(|object| patch::create(REVISIONS, object));
        (Revision { name, hash, number, data, record: None }, write)
    }

    /// The revision of the present template.
    pub fn present(&self) -> &Revision {
        &self.all[self.update]
    }

    /// Deletions of the oldest revisions that are not in use, beyond a limit.
    /// `live` are names or hashes in use.
    pub fn excess(&self, limit: Option<i32>, live: &HashSet<&str>) -> Vec<Write> {
        let in_use = |at: usize, revision: &Revision| {
            at == self.update || live.contains(revision.name.as_str()) || live.contains(revision.hash.as_str())
        };
        let idle: Vec<_> =
            self.all.iter().enumerate().filter(|(at, revision)| !in_use(*at, revision)).map(|(_, r)| r).collect();
        let excess = idle.len().saturating_sub(usize::try_from(limit.unwrap_or(10)).unwrap_or(0));
        let oldest = idle.into_iter().take(excess).filter_map(|revision| revision.record.as_ref());
        oldest.map(|revision| patch::delete(REVISIONS, &revision.record)).collect()
    }
}

fn created(revision: &Revision) -> Option<barque_api::k8s_openapi::jiff::Timestamp> {
    let record = revision.record.as_ref()?;
    record.value.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

fn stored(owner: &Owner, record: Typed<ControllerRevision>) -> Revision {
    let name = record.record.key().object.name.to_string();
    let labelled = record.record.object().label(owner.hash_label).map(ToOwned::to_owned);
    let hash = labelled.unwrap_or_else(|| name.rsplit('-').next().unwrap_or_default().to_owned());
    let data = record.record.object().get(&["data"]).cloned().unwrap_or_default();
    Revision { name, hash, number: record.value.revision, data, record: Some(record) }
}

fn renumber(revision: &Typed<ControllerRevision>, number: i64) -> Write {
    let patch = json!({"metadata": {"uid": revision.record.uid()}, "revision": number});
    patch::write_to(REVISIONS, &revision.record, WriteKind::Patch(patch))
}

/// What is stored of an owner: the patch that gives it its present template.
fn data_of(owner: &Record) -> Value {
    let mut template = owner.object().get(&["spec", "template"]).cloned().unwrap_or_else(|| json!({}));
    template["$patch"] = json!("replace");
    json!({"spec": {"template": template}})
}
