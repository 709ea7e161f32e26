//! Pins images as `NAME:TAG@DIGEST`, so that restarts, new nodes and rollbacks run what was applied.

use std::collections::BTreeMap;

use barque_admin::images::{Resolution, TagQuery, TagSource};
use barque_api::hooks::{is_hook, name};
use barque_api::manifest::{PINNED, runs_first};
use barque_api::validation::Fields as _;
use serde_json::{Value, json};

use super::containers;
use super::error::ApplyError;
use super::tags::{Key, Lookup, pin_of, tag};
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::hooks::inputs::namespace_of;

/// Whether the last apply pinned a project. Jobs stay from earlier ones, so they count only if there is nothing else.
pub fn is_marked(live: &[Value]) -> bool {
    let has_only_jobs = live.iter().all(containers::is_task);
    live.iter().any(|it| it["metadata"]["annotations"][PINNED] == "true" && (has_only_jobs || !containers::is_task(it)))
}

pub fn mark(workload: &mut Value) {
    workload["metadata"]["annotations"][PINNED] = json!("true");
}

/// The digests of the tags that can be pinned.
pub struct Pins<'a> {
    namespace: &'a str,
    digests: BTreeMap<Key, String>,
}

impl<'a> Pins<'a> {
    pub async fn resolve(cluster: &Cluster, lookup: &Lookup<'a>, workloads: &[Value]) -> Result<Self, ApplyError> {
        let mut digests = BTreeMap::new();
        for (key, query, resolution) in lookup.resolve(&cluster.remote, workloads).await? {
            let (digest, warning) = decide(query, resolution)?;
            digests.extend(digest.map(|digest| (key, digest)));
            if let Some(warning) = warning {
                cluster.relay(format!("Warning: {warning}").replace(char::is_control, " "));
            }
        }
        Ok(Self { namespace: lookup.namespace, digests })
    }

    /// Returns warnings. `live` is the object in the cluster, or null: no pin makes an update of that invalid.
    pub fn apply(&self, object: &mut Value, live: &Value) -> Vec<String> {
        let (namespace, title) = (namespace_of(object, self.namespace).to_owned(), name(object));
        let is_replaced = is_hook(object) || runs_first(object);
        let [is_job, is_pod] = ["Job", "Pod"].map(|kind| object["kind"] == kind && !is_replaced);
        let mut warnings = Vec::new();
        for container in containers::all_mut(object) {
            let Some(full) = tag(container) else { continue };
            let image = container.text("image").to_owned();
            let wanted = self.digests.get(&(namespace.clone(), full.clone())).map(String::as_str);
            let digest = match containers::all(live).find(|it| it["name"] == container["name"]) {
                Some(present) if is_job => pin_of(present, &full),
                // Of a Pod, the image can change, but not the policy.
                Some(present) if is_pod && present["imagePullPolicy"] != "IfNotPresent" => None,
                _ => wanted,
            };
            if wanted.is_some() && digest != wanted {
                warnings.push(format!("{title} cannot be changed; delete it to pin it to the present {image}"));
            }
            if let Some(digest) = digest {
                let has_tag = image.rsplit('/').next().is_some_and(|last| last.contains(':'));
                containers::set_image(container, &format!("{image}{}@{digest}", if has_tag { "" } else { ":latest" }));
            }
        }
        warnings
    }
}

/// The digest to pin a tag to, and a warning.
fn decide(query: TagQuery, resolution: Resolution) -> Result<(Option<String>, Option<String>), ApplyError> {
    let TagQuery { image, source, pinned, .. } = query;
    match resolution {
        Resolution::Digest(digest) => Ok((Some(digest), None)),
        Resolution::Unavailable(why) | Resolution::Unknown(why) if pinned.is_some() => {
            if source == TagSource::Always {
                return Err(ApplyError::Unresolved { image, why: why.replace(char::is_control, " ") });
            }
            Ok((pinned, Some(format!("{image} keeps its pin, because it cannot be looked up: {why}"))))
        }
        Resolution::Unavailable(why) | Resolution::Unknown(why) | Resolution::Unpinnable(why) => {
            Ok((None, Some(format!("{image} is not pinned: {why}"))))
        }
        Resolution::Simulated => Ok((None, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_lookup_keeps_the_pin_unless_the_newest_image_was_asked_for() {
        let digest = |source: TagSource, pinned: Option<&str>| {
            let query = TagQuery { source, pinned: pinned.map(str::to_owned), ..TagQuery::default() };
            decide(query, Resolution::Unavailable(String::new())).map(|(digest, _)| digest)
        };
        assert_eq!(digest(TagSource::IfNotPresent, Some("old")).unwrap().as_deref(), Some("old"));
        assert_eq!(digest(TagSource::Always, None).unwrap(), None);
        assert!(digest(TagSource::Always, Some("old")).is_err());
    }

    #[test]
    fn a_job_that_is_not_replaced_keeps_its_image() {
        let [old, new] = ["a", "b"].map(|digit| format!("sha256:{}", digit.repeat(64)));
        let key = ("shop".to_owned(), "r.test:5000/app:latest".to_owned());
        let pins = Pins { namespace: "shop", digests: [(key, new.clone())].into() };
        let [old, new] = [old, new].map(|digest| format!("r.test:5000/app:latest@{digest}"));
        let (plain, old, new) = ("r.test:5000/app", old.as_str(), new.as_str());
        for (kind, live, expected) in
            [("Deployment", Some(old), new), ("Job", None, new), ("Job", Some(old), old), ("Job", Some(plain), plain)]
        {
            let with =
                |it: &str| json!({"kind": kind, "spec": {"template": {"spec": {"containers": [{"image": it}]}}}});
            let mut object = with(plain);
            let warnings = pins.apply(&mut object, &live.map_or(Value::Null, with));
            assert_eq!((containers::first(&object).text("image"), warnings.is_empty()), (expected, expected == new));
        }
    }
}
