//! PersistentVolumeClaims of a StatefulSet's Pods: made before the Pod, kept
//! when it is replaced, and deleted only if the set says so.

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::apps::v1::StatefulSet;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use barque_runtime::{EventType, ObjectName, Planned, Record, Snapshot, Write, WriteKind};
use serde_json::{Value, json};

use super::{CLAIMS, Pass, SETS, reference};
use crate::indexes::{Typed, decode};
use crate::{owners, patch};

/// The sets of whose Pods one may wait for the end of a claim.
pub fn sets_of_claim(claim: &ObjectName, snapshot: &Snapshot) -> Vec<ObjectName> {
    snapshot
        .list(SETS, Some(&claim.namespace))
        .filter_map(|record| decode::<StatefulSet>(Arc::clone(record)))
        .filter(|set| {
            let name = &set.record.key().object.name;
            let spec = set.value.spec.as_ref();
            spec.and_then(|spec| spec.volume_claim_templates.as_ref()).into_iter().flatten().any(|template| {
                let volume = template.metadata.name.as_deref().unwrap_or_default();
                let rest = claim.name.strip_prefix(&format!("{volume}-{name}-"));
                rest.is_some_and(|ordinal| ordinal.parse::<i32>().is_ok())
            })
        })
        .map(|set| set.record.key().object.clone())
        .collect()
}

impl Pass<'_> {
    /// Volume and claim of each template, for a Pod.
    pub fn claims_of(&self, ordinal: i32) -> Vec<(&str, String)> {
        let templates = self.spec.volume_claim_templates.iter().flatten();
        let names = templates.map(|template| template.metadata.name.as_deref().unwrap_or_default());
        names.map(|name| (name, format!("{name}-{}-{ordinal}", self.name()))).collect()
    }

    fn claim(&self, name: &str) -> Option<&Arc<Record>> {
        self.context.snapshot.find(CLAIMS, self.namespace(), name)
    }

    /// Creations of the claims that a Pod lacks.
    pub fn missing_claims(&self, ordinal: i32) -> Vec<Planned> {
        let claims = self.claims_of(ordinal).into_iter().enumerate();
        let missing = claims.filter(|(_, (_, name))| self.claim(name).is_none());
        missing.filter_map(|(at, (_, name))| self.new_claim(at, &name, ordinal)).collect()
    }

    fn new_claim(&self, template: usize, name: &str, ordinal: i32) -> Option<Planned> {
        let templates = self.set.record.object().get(&["spec", "volumeClaimTemplates"])?;
        let template = templates.get(template)?;
        let mut metadata = template.get("metadata").cloned().unwrap_or_else(|| json!({}));
        metadata["name"] = json!(name);
        metadata["namespace"] = json!(self.namespace());
        for (label, value) in self.spec.selector.match_labels.iter().flatten() {
            crate::template::insert(&mut metadata, &["labels"], label, value.as_str());
        }
        if self.deletes_claims().0 {
            metadata["ownerReferences"] = json!([reference(self.set)]);
        }
        let value = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": template.get("spec"),
        });
        let claim = Object::from_value(value).ok()?;
        let text = format!("create Claim {name} Pod {} in StatefulSet {} success", self.pod_name(ordinal), self.name());
        let note = self.note(EventType::Normal, "SuccessfulCreate", text);
        Some(Planned { write: patch::create(CLAIMS, claim), notes: vec![note] })
    }

    /// Whether claims go with the set, and with Pods that are too many.
    fn deletes_claims(&self) -> (bool, bool) {
        let policy = self.spec.persistent_volume_claim_retention_policy.as_ref();
        let deletes = |text: Option<&String>| text.is_some_and(|text| text == "Delete");
        (
            deletes(policy.and_then(|policy| policy.when_deleted.as_ref())),
            deletes(policy.and_then(|policy| policy.when_scaled.as_ref())),
        )
    }

    /// Whether a Pod that does not exist has a claim that will go with an
    /// earlier Pod of its name.
    pub fn has_stale_claim(&self, ordinal: i32) -> bool {
        let pod = self.pod_name(ordinal);
        self.claims_of(ordinal)
            .iter()
            .filter_map(|(_, name)| self.claim(name))
            .any(|claim| claim.object().owner_references().iter().any(|owner| owner.kind == "Pod" && owner.name == pod))
    }

    /// Writes that make the claims of a Pod go with whom the policy says.
    pub fn retention_writes(
        &self,
        ordinal: i32,
        pod: &Typed<barque_api::k8s_openapi::api::core::v1::Pod>,
        condemned: bool,
    ) -> Vec<Write> {
        let (with_set, with_scale) = self.deletes_claims();
        let pod_reference = owners::controller_reference("v1", "Pod", &pod.value.metadata);
        let wanted = match (with_set, with_scale, condemned) {
            (_, true, true) => Some(pod_reference),
            (true, _, _) => Some(reference(self.set)),
            _ => None,
        };
        let claims = self.claims_of(ordinal);
        claims.iter().filter_map(|(_, name)| self.own(self.claim(name)?, pod.record.uid(), wanted.as_ref())).collect()
    }

    /// Gives a claim the owner it is to have, among those this controller
    /// gives; `None` if it has it, or if somebody else manages it.
    fn own(&self, claim: &Record, pod_uid: &str, wanted: Option<&OwnerReference>) -> Option<Write> {
        let value = claim.object().get(&["metadata", "ownerReferences"]).cloned();
        let before: Vec<OwnerReference> = value.and_then(|list| serde_json::from_value(list).ok()).unwrap_or_default();
        let ours = |owner: &OwnerReference| owner.uid == self.set.record.uid() || owner.uid == pod_uid;
        if before.iter().any(|owner| owner.controller == Some(true) && !ours(owner)) {
            return None;
        }
        let mut after: Vec<_> = before.iter().filter(|owner| !ours(owner)).cloned().collect();
        after.extend(wanted.cloned());
        let same = before.len() == after.len() && after.iter().all(|owner| before.contains(owner));
        if same {
            return None;
        }
        let references = if after.is_empty() { Value::Null } else { json!(after) };
        let patch = json!({"metadata": {
            "uid": claim.uid(),
            "resourceVersion": claim.revision().to_string(),
            "ownerReferences": references,
        }});
        Some(patch::write_to(CLAIMS, claim, WriteKind::Patch(patch)))
    }
}
