//! Names, labels and volumes by which a Pod of a StatefulSet is that one.

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{Pass, reference};
use crate::history::HASH_LABEL;
use crate::template;

/// Label: the Pod's own name.
pub const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
/// Label: the Pod's ordinal.
pub const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The ordinal in the name of a Pod of this set; `None` if the name is not
/// one of its Pods'.
pub fn ordinal(set: &str, pod: &str) -> Option<i32> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    let plain = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let ordinal: i32 = digits.parse().ok().filter(|_| plain)?;
    // `web-01` is not the name of any Pod.
    (ordinal.to_string() == digits).then_some(ordinal)
}

/// The name of the revision that a Pod was made from.
pub fn revision(pod: &Pod) -> &str {
    let labels = pod.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(HASH_LABEL)).map(String::as_str).unwrap_or_default()
}

impl Pass<'_> {
    pub fn pod_name(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.name())
    }

    /// Labels that a Pod of this ordinal must have.
    pub fn identity_labels(&self, ordinal: i32) -> [(&'static str, String); 2] {
        [(NAME_LABEL, self.pod_name(ordinal)), (INDEX_LABEL, ordinal.to_string())]
    }

    /// The Pod of an ordinal, made from the revision that it is to have.
    pub fn new_pod(&self, ordinal: i32) -> Option<Object> {
        let revision = &self.history.all[self.wanted_revision(ordinal)];
        let mut template = revision.template();
        let name = self.pod_name(ordinal);
        for (label, value) in self.identity_labels(ordinal) {
            template::insert(&mut template, &["metadata", "labels"], label, value);
        }
        template::insert(&mut template, &["metadata", "labels"], HASH_LABEL, revision.name.as_str());
        template::insert(&mut template, &["spec"], "hostname", name.as_str());
        if let Some(service) = self.spec.service_name.as_deref().filter(|name| !name.is_empty()) {
            template::insert(&mut template, &["spec"], "subdomain", service);
        }
        let claims = self.claims_of(ordinal);
        let mut volumes: Vec<Value> = claims
            .iter()
            .map(|(volume, claim)| json!({"name": volume, "persistentVolumeClaim": {"claimName": claim}}))
            .collect();
        let others = template.pointer("/spec/volumes").and_then(Value::as_array).cloned().unwrap_or_default();
        volumes.extend(others.into_iter().filter(|volume| !claims.iter().any(|(name, _)| volume["name"] == **name)));
        if !volumes.is_empty() {
            template::insert(&mut template, &["spec"], "volumes", volumes);
        }
        let metadata = json!({"name": name, "generateName": format!("{}-", self.name())});
        template::pod(&template, metadata, self.namespace(), &reference(self.set))
    }

    /// Position of the revision that a new Pod of an ordinal is made from.
    fn wanted_revision(&self, ordinal: i32) -> usize {
        let strategy = self.spec.update_strategy.as_ref();
        if strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
            return self.history.update;
        }
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let kept = match rolling {
            Some(rolling) => rolling.partition.unwrap_or(0),
            None => self.set.value.status.as_ref().and_then(|status| status.current_replicas).unwrap_or(0),
        };
        if ordinal < self.start().saturating_add(kept) { self.current } else { self.history.update }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinals() {
        for (pod, expected) in [
            ("web-0", Some(0)),
            ("web-12", Some(12)),
            ("web-01", None),
            ("web-", None),
            ("web", None),
            ("web-x", None),
            ("web-+1", None),
            ("webb-1", None),
            ("web-99999999999", None),
        ] {
            assert_eq!(ordinal("web", pod), expected, "{pod}");
        }
    }
}
