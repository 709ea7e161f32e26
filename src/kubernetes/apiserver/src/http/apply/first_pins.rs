//! Keeps a command of 0.6.0 from running a Compose project's migrations and seeds again. Pure.
//!
//! A cluster that did not pin images does so once it is upgraded. That command then pins every service, which gives
//! a Job a new name, and a service that has ended a new Pod. Later commands leave both as they are.

use barque_api::manifest::PINNED;
use barque_api::validation::Fields as _;
use barque_api::{Reason, StatusError};
use barque_store::{Key, Record, Snapshot};
use http::HeaderMap;
use serde_json::Value;

/// With it, a later command records the pin that an unpinned workload stands for.
const DEFERRED_PIN: &str = "barque.dev/deferred-pin";
/// A Pod that has it may stay ended.
const RESTART: &str = "barque.dev/restart";
/// Together they name a service.
const LABELS: [&str; 2] = ["app.kubernetes.io/part-of", "app.kubernetes.io/name"];

/// Whether the request is that of such a command.
pub(super) fn may_repeat_tasks(headers: &HeaderMap) -> bool {
    headers.get("barque-version").is_some_and(|version| version.as_bytes().starts_with(b"0.6."))
}

fn image(template: &Value) -> &str {
    template["spec"]["containers"][0].text("image")
}

fn template(workload: &Record) -> Value {
    workload.field(&["spec", "template"]).unwrap_or_default()
}

/// Refuses a workload whose first pin would run it again.
pub(super) fn check(snapshot: &Snapshot, key: &Key, workload: &Value) -> Result<(), StatusError> {
    if workload["metadata"]["annotations"][PINNED] == "true" && runs_again(snapshot, key, workload) {
        let why = "this version of `barque` would run it again to pin its image; \
                   apply with the command of 0.7.0, or pass --pin-images=false";
        return Err(StatusError::new(Reason::Conflict, why));
    }
    Ok(())
}

fn runs_again(snapshot: &Snapshot, key: &Key, workload: &Value) -> bool {
    let (wanted, namespace) = (&workload["spec"]["template"], Some(&*key.object.namespace));
    let Some((tag, _)) = image(wanted).split_once('@') else { return false };
    let is_own = |labels: Option<Value>| {
        labels.is_some_and(|labels| LABELS.iter().all(|label| labels[*label] == wanted["metadata"]["labels"][*label]))
    };
    // With another pin than the deferred one, it has a new image.
    let is_unpinned = |live: &Record| {
        let (template, deferred) = (template(live), live.text(&["metadata", "annotations", DEFERRED_PIN]));
        let has_tag = image(&template) == tag || tag.strip_suffix(":latest") == Some(image(&template));
        has_tag && (deferred.is_empty() || deferred == image(wanted))
    };
    match snapshot.get(key) {
        Some(live) => {
            let has_ended = |pod: &Record| {
                let statuses = pod.field(&["status", "containerStatuses"]).unwrap_or_default();
                !pod.text(&["metadata", "annotations", RESTART]).is_empty()
                    && pod.text(&["status", "phase"]) == "Running"
                    && statuses[0]["state"]["terminated"].is_object()
            };
            let mut pods = snapshot.list("pods", namespace);
            is_unpinned(live) && pods.any(|pod| is_own(pod.field(&["metadata", "labels"])) && has_ended(pod))
        }
        None if workload["kind"] == "Job" => {
            let jobs = snapshot.list("jobs.batch", namespace);
            let own = jobs.filter(|job| is_own(job.field(&["spec", "template", "metadata", "labels"])));
            own.max_by_key(|job| job.text(&["metadata", "creationTimestamp"])).is_some_and(|job| is_unpinned(job))
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Op};
    use http::HeaderValue;
    use serde_json::json;

    use super::*;

    const PIN: &str = "app:latest@sha256:1";

    fn pod(service: &str, image: &str) -> Value {
        let labels = json!({"app.kubernetes.io/part-of": "shop", "app.kubernetes.io/name": service});
        let metadata = json!({"labels": labels, "annotations": {RESTART: "no"}});
        json!({"metadata": metadata, "spec": {"containers": [{"image": image}]}})
    }

    fn workload(kind: &str, service: &str, image: &str, annotations: Value) -> Value {
        json!({"kind": kind, "metadata": {"annotations": annotations}, "spec": {"template": pod(service, image)}})
    }

    fn put(snapshot: &mut Snapshot, resource: &str, name: &str, mut object: Value) {
        object["metadata"]["name"] = json!(name);
        object["metadata"]["creationTimestamp"] = json!(format!("2026-01-0{name}T00:00:00Z"));
        let draft = Draft::encode(&Object::from_value(object).unwrap());
        snapshot.stage(&Op::Put(Key::new(resource, "shop", name), draft));
    }

    #[test]
    fn only_the_first_pin_of_a_stored_job_is_refused() {
        let job = |service: &str, image: &str, deferred: &str| {
            workload("Job", service, image, json!({DEFERRED_PIN: deferred}))
        };
        let pinned = workload("Job", "migrate", PIN, json!({PINNED: "true"}));
        for (stored, is_refused) in [
            (vec![], false),
            (vec![job("migrate", "app", "")], true),
            (vec![job("migrate", "app:latest", PIN)], true),
            (vec![job("migrate", "app", "app:latest@sha256:0")], false),
            (vec![job("migrate", "app:0", "")], false),
            (vec![job("other", "app", "")], false),
            (vec![job("migrate", "app", ""), job("migrate", "app:latest@sha256:0", "")], false),
        ] {
            let mut snapshot = Snapshot::default();
            for (name, job) in ["1", "2"].into_iter().zip(&stored) {
                put(&mut snapshot, "jobs.batch", name, job.clone());
            }
            let key = Key::new("jobs.batch", "shop", "new");
            assert_eq!(check(&snapshot, &key, &pinned).is_err(), is_refused, "{stored:?}");
            assert!(check(&snapshot, &key, &job("migrate", "app", "")).is_ok());
        }
    }

    #[test]
    fn the_first_pin_of_a_service_is_refused_once_it_has_ended() {
        let pinned = workload("Deployment", "seed", PIN, json!({PINNED: "true"}));
        for (image, state, is_refused) in
            [("app", "terminated", true), ("app", "running", false), (PIN, "terminated", false)]
        {
            let (mut snapshot, mut pod) = (Snapshot::default(), pod("seed", image));
            pod["status"] = json!({"phase": "Running", "containerStatuses": [{"state": {state: {}}}]});
            put(&mut snapshot, "pods", "1", pod);
            put(&mut snapshot, "deployments.apps", "1", workload("Deployment", "seed", image, json!({})));
            let key = Key::new("deployments.apps", "shop", "1");
            assert_eq!(check(&snapshot, &key, &pinned).is_err(), is_refused, "{image} {state}");
        }
    }

    #[test]
    fn only_commands_of_the_previous_release_are_checked() {
        let is_checked = |version: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("barque-version", HeaderValue::from_static(version));
            may_repeat_tasks(&headers)
        };
        assert_eq!(["0.6.0", env!("CARGO_PKG_VERSION")].map(is_checked), [true, false]);
        assert!(!may_repeat_tasks(&HeaderMap::new()));
    }
}
