//! Asks the cluster what the tags of some workloads stand for.

use std::collections::BTreeMap;

use barque_admin::call::CallError;
use barque_admin::images::{Resolution, TagQuery, TagSource};
use barque_admin::remote::Remote;
use barque_admin::routes::ResolveTag;
use barque_api::names::image_tag;
use barque_api::validation::Fields as _;
use barque_compose::DEFERRED_PIN;
use barque_images::Reference;
use barque_images::shipped::Name;
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::Value;

use super::containers;
use crate::cmd::release::hooks::inputs::namespace_of;

const CONCURRENCY: usize = 8;
const SHORT_ID_DIGITS: usize = 12;
const PULL_SECRET_TYPES: [&str; 2] = ["kubernetes.io/dockerconfigjson", "kubernetes.io/dockercfg"];

/// A namespace and a [`tag`]. Each is resolved once, so that a migration and its service get the same image.
pub type Key = (String, String);

/// The full name of a container's image, if that can come to mean another.
pub fn tag(container: &Value) -> Option<String> {
    let image = containers::image(container)?;
    let digits = image.as_written().trim_start_matches("sha256:");
    let is_id = digits.len() >= SHORT_ID_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    (!is_id && !image.has_digest() && !Name::is_claimed_by(&image)).then(|| image.to_string())
}

/// The digest of a live container that is pinned for this tag.
pub fn pin_of<'a>(container: &'a Value, tag: &str) -> Option<&'a str> {
    digest_for(container.text("image"), tag)
}

fn digest_for<'a>(image: &'a str, tag: &str) -> Option<&'a str> {
    let (name, digest) = image.split_once('@')?;
    let full = name.parse::<Reference>().ok()?.to_string();
    (full == tag && !image_tag(image).is_empty()).then_some(digest)
}

/// The digest that a live workload is pinned to for this tag, or would be if that did not run it again.
fn pin_of_workload<'a>(workload: &'a Value, tag: &str) -> Option<&'a str> {
    let deferred = || digest_for(workload["metadata"]["annotations"].text(DEFERRED_PIN), tag);
    containers::all(workload).find_map(|container| pin_of(container, tag)).or_else(deferred)
}

/// What a lookup depends on, beside the workloads.
pub struct Lookup<'a> {
    /// For objects that name none.
    pub namespace: &'a str,
    /// What is about to be applied, for its ServiceAccounts and Secrets.
    pub objects: &'a [Value],
    /// The workloads as the cluster has them.
    pub live: &'a [Value],
    /// `--pull`.
    pub pull: bool,
}

impl Lookup<'_> {
    pub async fn resolve(
        &self,
        remote: &Remote,
        workloads: &[Value],
    ) -> Result<Vec<(Key, TagQuery, Resolution)>, CallError> {
        let calls = self.queries(workloads).into_iter().map(|(key, query)| async move {
            let resolution = match remote.call(ResolveTag { namespace: key.0.clone(), body: query.clone() }).await {
                // The apply reports a lack of rights, object by object.
                Err(error @ CallError::Refused { code: 403, .. }) => Resolution::Unknown(error.to_string()),
                reply => reply?.body,
            };
            Ok::<_, CallError>((key, query, resolution))
        });
        futures::stream::iter(calls).buffered(CONCURRENCY).try_collect().await
    }

    fn queries(&self, workloads: &[Value]) -> BTreeMap<Key, TagQuery> {
        let mut queries = BTreeMap::<Key, TagQuery>::new();
        for workload in workloads {
            let namespace = namespace_of(workload, self.namespace);
            for container in containers::all(workload) {
                let Some(tag) = tag(container) else { continue };
                let query = queries.entry((namespace.to_owned(), tag.clone())).or_default();
                let (source, is_first) = (self.source(container), query.image.is_empty());
                if is_first {
                    container.text("image").clone_into(&mut query.image);
                    query.pinned = self.pinned(namespace, &tag);
                }
                if is_first || source == TagSource::Always || query.source == TagSource::Never {
                    query.source = source;
                }
                if query.pull_secrets.is_empty() && query.service_account.is_empty() {
                    self.add_credentials(query, namespace, containers::pod_spec(workload));
                }
            }
        }
        queries
    }

    fn source(&self, container: &Value) -> TagSource {
        match container.text("imagePullPolicy") {
            "Never" => TagSource::Never,
            "" if image_tag(container.text("image")) == "latest" => TagSource::Always,
            policy if self.pull || policy == "Always" => TagSource::Always,
            _ => TagSource::IfNotPresent,
        }
    }

    /// A Job may be left from another revision, so its pin counts last.
    fn pinned(&self, namespace: &str, tag: &str) -> Option<String> {
        let live = self.live.iter().filter(|it| namespace_of(it, self.namespace) == namespace);
        let pins = live.filter_map(|it| Some((it, pin_of_workload(it, tag)?)));
        pins.min_by_key(|(it, _)| containers::is_task(it)).map(|(_, digest)| digest.to_owned())
    }

    fn add_credentials(&self, query: &mut TagQuery, namespace: &str, spec: &Value) {
        let objects = self.objects.iter().filter(|it| namespace_of(it, self.namespace) == namespace);
        spec.text("serviceAccountName").clone_into(&mut query.service_account);
        let name = if query.service_account.is_empty() { "default" } else { query.service_account.as_str() };
        let account = objects.clone().find(|it| it["kind"] == "ServiceAccount" && it["metadata"]["name"] == name);
        let holder = account.filter(|_| spec.list("imagePullSecrets").is_empty()).unwrap_or(spec);
        let names: Vec<String> = holder.list("imagePullSecrets").iter().map(|it| it.text("name").to_owned()).collect();
        // Without names, the stored ServiceAccount may name any of them.
        let is_needed = |it: &&Value| {
            let is_named = names.is_empty() || names.iter().any(|name| name == it["metadata"].text("name"));
            it["kind"] == "Secret" && PULL_SECRET_TYPES.contains(&it.text("type")) && is_named
        };
        query.new_secrets = objects.filter(is_needed).cloned().collect();
        query.pull_secrets = names;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(image: &str, policy: &str) -> Value {
        json!({"kind": "Pod", "spec": {"initContainers": [{"image": image, "imagePullPolicy": policy}]}})
    }

    #[test]
    fn each_tag_is_asked_for_once_with_its_pin_and_new_credentials() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let objects = [
            json!({"kind": "ServiceAccount", "metadata": {"name": "default"}, "imagePullSecrets": [{"name": "a"}]}),
            json!({"kind": "Secret", "metadata": {"name": "a"}, "type": PULL_SECRET_TYPES[0]}),
            json!({"kind": "Secret", "metadata": {"name": "b"}, "type": PULL_SECRET_TYPES[0]}),
        ];
        let live = [pod(&format!("a:latest@{digest}"), ""), pod(&format!("b:0@{digest}"), "")];
        let mut workloads = vec![pod("a", "Never"), pod("docker.io/a:latest", ""), pod("b:1", ""), pod("c", "Never")];
        workloads.extend([live[1].clone(), pod(&digest, ""), pod("shipped.barque.internal/shop/a:1", "")]);
        for (pull, source) in [(false, TagSource::IfNotPresent), (true, TagSource::Always)] {
            let queries = Lookup { namespace: "shop", objects: &objects, live: &live, pull }.queries(&workloads);
            let found: Vec<_> =
                queries.values().map(|it| (it.image.as_str(), it.source, it.pinned.is_some())).collect();
            assert_eq!(found, [("a", TagSource::Always, true), ("b:1", source, false), ("c", TagSource::Never, false)]);
            assert!(queries.values().all(|it| it.pull_secrets == ["a"] && it.new_secrets == objects[1..2]));
        }
    }

    #[test]
    fn a_deferred_pin_does_not_follow_its_tag_either() {
        let (digest, workloads) = (format!("sha256:{}", "a".repeat(64)), [pod("a:1", ""), pod("a:2", "")]);
        let mut live = workloads[0].clone();
        live["metadata"] = json!({"annotations": {DEFERRED_PIN: format!("a:1@{digest}")}});
        let queries = Lookup { namespace: "shop", objects: &[], live: &[live], pull: false }.queries(&workloads);
        assert_eq!(queries.into_values().map(|query| query.pinned).collect::<Vec<_>>(), [Some(digest), None]);
    }
}
