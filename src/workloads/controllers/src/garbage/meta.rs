//! The few fields that decide about an object's end, read straight from its
//! bytes: decoding and keeping every object of the store would cost memory
//! that nobody else needs. Pods are read in outline for others anyway.

use std::sync::Arc;

use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use barque_api::object::{FOREGROUND, ORPHAN, OwnerReference};
use barque_runtime::{Outline, Record};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// Part of an object's metadata.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Meta {
    /// When it was does not matter.
    #[serde(default)]
    deletion_timestamp: Option<IgnoredAny>,
    #[serde(default)]
    finalizers: Option<Vec<String>>,
    #[serde(default)]
    owner_references: Option<Vec<OwnerReference>>,
}

#[derive(Deserialize)]
struct Envelope {
    #[serde(default)]
    metadata: Meta,
}

impl Meta {
    /// Reads the fields of an object. One whose references cannot be read
    /// (validation keeps it out of the store) counts as one without owners,
    /// which is never collected.
    pub fn of(record: &Record) -> Self {
        if &*record.key().resource == "pods"
            && let Some(pod) = Outline::of(record)
        {
            return Self::of_metadata(&pod.metadata);
        }
        // Most objects have none of it, which is seen sooner than they are parsed; a
        // new leader looks at all.
        if lacks(record, &["\"deletionTimestamp\"", "\"finalizers\"", "\"ownerReferences\""]) {
            return Self::default();
        }
        serde_json::from_slice::<Envelope>(record.bytes()).map(|envelope| envelope.metadata).unwrap_or_default()
    }

    /// The same, or `None` if it surely has no finalizers. Owners are asked once for each
    /// dependent, and most have none.
    pub fn if_finalized(record: &Record) -> Option<Self> {
        (!lacks(record, &["\"finalizers\""])).then(|| Self::of(record))
    }

    fn of_metadata(metadata: &ObjectMeta) -> Self {
        let owners = metadata.owner_references.as_ref().map(|owners| {
            let same = owners.iter().map(|owner| OwnerReference {
                api_version: owner.api_version.clone(),
                kind: owner.kind.clone(),
                name: owner.name.clone(),
                uid: owner.uid.clone(),
                controller: owner.controller,
                block_owner_deletion: owner.block_owner_deletion,
            });
            same.collect()
        });
        Self {
            deletion_timestamp: metadata.deletion_timestamp.as_ref().map(|_| IgnoredAny),
            finalizers: metadata.finalizers.clone(),
            owner_references: owners,
        }
    }

    pub fn is_terminating(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    pub fn finalizers(&self) -> &[String] {
        self.finalizers.as_deref().unwrap_or_default()
    }

    pub fn has_finalizer(&self, name: &str) -> bool {
        self.finalizers().iter().any(|finalizer| finalizer == name)
    }

    /// Whether the collector has to act before the object can go.
    pub fn has_own_finalizer(&self) -> bool {
        self.has_finalizer(FOREGROUND) || self.has_finalizer(ORPHAN)
    }

    pub fn owners(&self) -> &[OwnerReference] {
        self.owner_references.as_deref().unwrap_or_default()
    }
}

/// Whether none of the texts is anywhere in an object.
fn lacks(record: &Record, texts: &[&str]) -> bool {
    str::from_utf8(record.bytes()).is_ok_and(|json| !texts.iter().any(|text| json.contains(text)))
}

/// The uids under which an object's owners find it.
pub fn owner_uids(record: &Record) -> Vec<Arc<str>> {
    Meta::of(record).owners().iter().map(|owner| Arc::from(owner.uid.as_str())).collect()
}
