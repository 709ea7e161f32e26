//! What happens to an object between defaulting and validation: new objects
//! get the status they start with, and fields that follow from others.

use k8s_openapi::jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::resources::qos_class;
use crate::object::Object;
use crate::validation::Fields as _;
use crate::validation::service::externally_accessible;

/// Finalizer that holds a Namespace until its contents are gone.
pub const NAMESPACE_FINALIZER: &str = "kubernetes";

/// A new object has an empty status.
pub(super) fn empty_status(object: &mut Object) {
    object.0.insert("status".to_owned(), json!({}));
}

/// Counters that Kubernetes always shows.
pub(super) fn empty_replica_status(object: &mut Object) {
    object.0.insert("status".to_owned(), json!({"replicas": 0}));
}

/// See [`empty_replica_status`].
pub(super) fn empty_stateful_set_status(object: &mut Object) {
    object.0.insert("status".to_owned(), json!({"replicas": 0, "availableReplicas": 0}));
}

/// See [`empty_replica_status`].
pub(super) fn empty_budget_status(object: &mut Object) {
    let status = json!({"disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0});
    object.0.insert("status".to_owned(), status);
}

/// Counters that Kubernetes always shows.
pub(super) fn empty_autoscaler_status(object: &mut Object) {
    object.0.insert("status".to_owned(), json!({"desiredReplicas": 0}));
}

/// Counters that Kubernetes always shows, and the number of the template.
pub(super) fn new_daemon_set(set: &mut Object) {
    let status = ["currentNumberScheduled", "desiredNumberScheduled", "numberMisscheduled", "numberReady"];
    let status = status.iter().map(|field| ((*field).to_owned(), json!(0))).collect();
    set.0.insert("status".to_owned(), Value::Object(status));
    if template_number(set) < 1 {
        set.set(&["metadata", "annotations", TEMPLATE_NUMBER], json!("1"));
    }
}

/// The template's number follows the template; nobody else sets it.
pub(super) fn changed_daemon_set(new: &mut Object, old: &Object) {
    let changed = new.at("spec").at("template") != old.at("spec").at("template");
    let number = template_number(old) + i64::from(changed);
    new.set(&["metadata", "annotations", TEMPLATE_NUMBER], json!(number.to_string()));
}

/// Nor does a status.
pub(super) fn daemon_set_status(new: &mut Object, old: &Object, _: Timestamp) {
    if let Some(number) = old.annotation(TEMPLATE_NUMBER) {
        new.set(&["metadata", "annotations", TEMPLATE_NUMBER], json!(number));
    }
}

/// Counts the templates of a DaemonSet; it was a field once.
pub(super) const TEMPLATE_NUMBER: &str = "deprecated.daemonset.template.generation";

fn template_number(set: &Object) -> i64 {
    set.annotation(TEMPLATE_NUMBER).and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Labels of a Job's Pods: what it is called, and its uid.
const JOB_NAME_LABELS: &[&str] = &["job-name", "batch.kubernetes.io/job-name"];
const JOB_UID_LABELS: &[&str] = &["controller-uid", "batch.kubernetes.io/controller-uid"];
/// The one that is selected by.
const JOB_SELECTED_LABEL: &str = "batch.kubernetes.io/controller-uid";

/// A new Job selects its Pods by its uid, unless it says that it has a
/// selector of its own.
pub(super) fn new_job(job: &mut Object) {
    empty_status(job);
    // Labels that come from the template are the whole template's.
    if job.get(&["metadata", "labels"]) == job.get(&["spec", "template", "metadata", "labels"]) {
        job.remove(&["metadata", "labels"]);
    }
    if !job.at("spec").flag("manualSelector") {
        let (name, uid) = (job.name().to_owned(), job.uid().to_owned());
        let named = JOB_NAME_LABELS.iter().map(|label| (*label, &name));
        for (label, value) in named.chain(JOB_UID_LABELS.iter().map(|label| (*label, &uid))) {
            let path = ["spec", "template", "metadata", "labels", label];
            if job.get(&path).is_none() {
                job.set(&path, json!(value));
            }
        }
        let path = ["spec", "selector", "matchLabels", JOB_SELECTED_LABEL];
        if job.get(&path).is_none() {
            job.set(&path, json!(uid));
        }
    }
    super::defaults::batch::job(job);
}

/// A ServiceAccount knows its Secrets by name alone.
pub(super) fn named_secrets(account: &mut Object) {
    for secret in super::defaults::each(&mut account.0, "secrets") {
        secret.retain(|field, _| field == "name");
    }
}

/// A LimitRange needs no name.
pub(super) fn new_limit_range(range: &mut Object) {
    if range.name().is_empty() {
        let name = json!(range.uid());
        range.set(&["metadata", "name"], name);
    }
}

/// Nodes are no longer configured through the API.
pub(super) fn without_configuration(node: &mut Object) {
    node.remove(&["spec", "configSource"]);
    node.remove(&["status", "config"]);
}

/// A new volume is waiting to become available.
pub(super) fn new_volume(volume: &mut Object) {
    let mut status = json!({"phase": "Pending"});
    if let Some(created) = volume.get(&["metadata", "creationTimestamp"]) {
        status["lastPhaseTransitionTime"] = created.clone();
    }
    volume.0.insert("status".to_owned(), status);
}

/// Whoever changes the phase of a volume need not say when.
pub(super) fn volume_status(new: &mut Object, old: &Object, now: Timestamp) {
    let (status, before) = (new.at("status"), old.at("status"));
    let untimed = status.at("lastPhaseTransitionTime") == before.at("lastPhaseTransitionTime");
    if status.text("phase") != before.text("phase") && (untimed || status.given("lastPhaseTransitionTime").is_none()) {
        new.set(&["status", "lastPhaseTransitionTime"], json!(crate::world::format_time(now)));
    } else if status.given("lastPhaseTransitionTime").is_none()
        && let Some(time) = before.given("lastPhaseTransitionTime")
    {
        new.set(&["status", "lastPhaseTransitionTime"], time.clone());
    }
}

/// A new claim waits for its volume.
pub(super) fn new_claim(claim: &mut Object) {
    claim.0.insert("status".to_owned(), json!({"phase": "Pending"}));
    agreeing_sources(claim, None);
}

/// See [`agreeing_sources`].
pub(super) fn changed_claim(new: &mut Object, old: &Object) {
    agreeing_sources(new, Some(old));
}

/// `dataSource` and `dataSourceRef` say the same; whoever sets one of them
/// means both, where both can say it. Only the newer field may bring in other
/// sources than claims and snapshots: the older one was always ignored then.
fn agreeing_sources(claim: &mut Object, before: Option<&Object>) {
    // Sources in other namespaces are switched off upstream; a claim that has one keeps it.
    let is_foreign = |claim: &Object| !claim.text(&["spec", "dataSourceRef", "namespace"]).is_empty();
    if is_foreign(claim) && !before.is_some_and(is_foreign) {
        claim.remove(&["spec", "dataSourceRef"]);
    }
    let spec = claim.at("spec");
    let had_one = before
        .map(|before| before.at("spec"))
        .is_some_and(|spec| spec.given("dataSource").is_some() || spec.given("dataSourceRef").is_some());
    let (old, new) = (spec.given("dataSource").cloned(), spec.given("dataSourceRef").cloned());
    match (old, new) {
        (Some(source), None) => {
            let known = matches!(
                (source.text("apiGroup"), source.text("kind")),
                ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
            );
            if known || had_one {
                claim.set(&["spec", "dataSourceRef"], source);
            } else {
                claim.remove(&["spec", "dataSource"]);
            }
        }
        (None, Some(source)) if !is_foreign(claim) => {
            let mut source = source;
            if let Some(map) = source.as_object_mut() {
                map.remove("namespace");
            }
            claim.set(&["spec", "dataSource"], source);
        }
        _ => {}
    }
}

/// A new Pod is Pending; its class of service is settled for good.
pub(super) fn new_pod(pod: &mut Object) {
    let spec = pod.at("spec");
    let mut status = json!({"phase": "Pending", "qosClass": qos_class(spec)});
    if !spec.list("schedulingGates").is_empty() {
        status["conditions"] = json!([{
            "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        }]);
        if let Some(created) = pod.get(&["metadata", "creationTimestamp"]) {
            status["conditions"][0]["lastTransitionTime"] = created.clone();
        }
    }
    pod.0.insert("status".to_owned(), status);
    crate::validation::pod::adopt_app_armor(pod);
    // Taken out while the labels beside it are read.
    if let Some(mut spec) = pod.0.get_mut("spec").map(Value::take) {
        if let Some(labels) = pod.labels() {
            select_by_own_labels(&mut spec, labels);
        }
        pod.0.insert("spec".to_owned(), spec);
    }
}

/// Selectors get the Pod's own values of the labels in `matchLabelKeys` and
/// `mismatchLabelKeys`.
fn select_by_own_labels(spec: &mut Value, labels: &Map<String, Value>) {
    let complete = |term: &mut Value| {
        for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
            let keys: Vec<String> = term.texts(field).map(str::to_owned).collect();
            let Some(selector) = term.get_mut("labelSelector").and_then(Value::as_object_mut) else { return };
            for (key, value) in keys.iter().filter_map(|key| Some((key, labels.get(key)?))) {
                let own = json!({"key": key, "operator": operator, "values": [value]});
                match selector.get_mut("matchExpressions").and_then(Value::as_array_mut) {
                    Some(expressions) => expressions.push(own),
                    None => {
                        selector.insert("matchExpressions".to_owned(), json!([own]));
                    }
                }
            }
        }
    };
    fn each<'a>(holder: Option<&'a mut Value>, field: &str) -> impl Iterator<Item = &'a mut Value> {
        holder.and_then(|holder| holder.get_mut(field)).and_then(Value::as_array_mut).into_iter().flatten()
    }
    for constraint in spec.get_mut("topologySpreadConstraints").and_then(Value::as_array_mut).into_iter().flatten() {
        complete(constraint);
    }
    let Some(affinity) = spec.get_mut("affinity") else { return };
    for kind in ["podAffinity", "podAntiAffinity"] {
        each(affinity.get_mut(kind), "requiredDuringSchedulingIgnoredDuringExecution").for_each(complete);
        each(affinity.get_mut(kind), "preferredDuringSchedulingIgnoredDuringExecution")
            .filter_map(|term| term.get_mut("podAffinityTerm"))
            .for_each(complete);
    }
}

/// The class of service is settled for good, and whoever knows nothing of
/// observed generations does not take them away.
pub(super) fn pod_status(new: &mut Object, old: &Object, _: Timestamp) {
    let class = old.text(&["status", "qosClass"]);
    if new.text(&["status", "qosClass"]).is_empty() && !class.is_empty() {
        new.set(&["status", "qosClass"], json!(class));
    }
    let Some(status) = new.0.get_mut("status") else { return };
    keep_observed(status, old.at("status"));
    let Some(conditions) = status.get_mut("conditions").and_then(Value::as_array_mut) else { return };
    let before = old.at("status").list("conditions");
    if conditions.iter().all(is_observed) || !before.iter().any(is_observed) {
        return;
    }
    // A type may be there several times: the first goes with the first.
    let mut by_type = std::collections::BTreeMap::<&str, Vec<&Value>>::new();
    for condition in before.iter().rev() {
        by_type.entry(condition.text("type")).or_default().push(condition);
    }
    for condition in conditions {
        if let Some(before) = by_type.get_mut(condition.text("type")).and_then(Vec::pop) {
            keep_observed(condition, before);
        }
    }
}

const OBSERVED: &str = "observedGeneration";

fn is_observed(holder: &Value) -> bool {
    holder.int(OBSERVED).is_some_and(|generation| generation != 0)
}

fn keep_observed(new: &mut Value, old: &Value) {
    if !is_observed(new)
        && let (Some(new), Some(before)) = (new.as_object_mut(), old.given(OBSERVED))
    {
        new.insert(OBSERVED.to_owned(), before.clone());
    }
}

/// A new Namespace is active, and held until its contents are gone.
pub(super) fn new_namespace(namespace: &mut Object) {
    namespace.0.insert("status".to_owned(), json!({"phase": "Active"}));
    let listed = namespace.at("spec").texts("finalizers").any(|f| f == NAMESPACE_FINALIZER);
    if !listed {
        let mut all = namespace.at("spec").list("finalizers").to_vec();
        all.push(json!(NAMESPACE_FINALIZER));
        namespace.set(&["spec", "finalizers"], Value::Array(all));
    }
}

/// The door to the finalizers of a Namespace lets everything through but its status.
pub(super) fn finalized_namespace(mut given: Object, stored: &Object) -> Object {
    given.0.remove("status");
    given.0.extend(stored.0.get("status").map(|status| ("status".to_owned(), status.clone())));
    given
}

/// Finalizers of a Namespace have their own door.
pub(super) fn changed_namespace(new: &mut Object, old: &Object) {
    match old.get(&["spec", "finalizers"]) {
        Some(finalizers) => new.set(&["spec", "finalizers"], finalizers.clone()),
        None => {
            new.remove(&["spec", "finalizers"]);
        }
    }
}

/// A new Service has no load balancer, and its addresses agree.
pub(super) fn new_service(service: &mut Object) {
    service.0.insert("status".to_owned(), json!({"loadBalancer": {}}));
    agreeing_addresses(service, None);
}

/// A changed Service's addresses agree. What its type has no use for any more
/// goes, unless the same change touches it.
pub(super) fn changed_service(new: &mut Object, old: &Object) {
    agreeing_addresses(new, Some(old));
    let policy = ["spec", "externalTrafficPolicy"];
    let accessible = |service: &Object| externally_accessible(service.at("spec"));
    if accessible(old) && !accessible(new) && new.get(&policy) == old.get(&policy) {
        new.remove(&policy);
    }
    let balancer = ["status", "loadBalancer"];
    if new.text(&["spec", "type"]) != "LoadBalancer" && new.get(&balancer) != Some(&json!({})) {
        new.set(&balancer, json!({}));
    }
}

/// `clusterIP` and `clusterIPs[0]` are the same thing; whoever sets one of
/// them means both.
fn agreeing_addresses(service: &mut Object, old: Option<&Object>) {
    let path = ["spec", "clusterIPs"];
    let one = service.text(&["spec", "clusterIP"]).to_owned();
    let many = service.at("spec").list("clusterIPs").to_vec();
    let old_one = old.map_or("", |old| old.text(&["spec", "clusterIP"]));
    let old_many = old.map_or(&[][..], |old| old.at("spec").list("clusterIPs"));
    match (one.is_empty(), many.is_empty()) {
        // Who knows only the first address keeps the second.
        (false, true) if one == old_one && !old_many.is_empty() => service.set(&path, json!(old_many)),
        (false, true) => service.set(&path, json!([one])),
        // The address was changed or removed, the list came along unchanged.
        (true, false) if old.is_some() && many == old_many && !old_one.is_empty() => {
            service.remove(&path);
        }
        (false, false) if old.is_some() && one != old_one && many == old_many => service.set(&path, json!([one])),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    #[test]
    fn new_objects_start_clean() {
        let mut pod = object(
            json!({"spec": {"containers": [{}], "schedulingGates": [{"name": "a/b"}]}, "status": {"phase": "Running"}}),
        );
        new_pod(&mut pod);
        assert_eq!(pod.text(&["status", "phase"]), "Pending");
        assert_eq!(pod.text(&["status", "qosClass"]), "BestEffort");
        assert_eq!(pod.at("status").list("conditions")[0].text("reason"), "SchedulingGated");
        let mut namespace = object(json!({"spec": {"finalizers": ["a/b"]}}));
        new_namespace(&mut namespace);
        assert_eq!(namespace.get(&["spec", "finalizers"]), Some(&json!(["a/b", "kubernetes"])));
    }

    #[test]
    fn observed_generations_are_not_taken_away() {
        let seen = |kind: &str, generation: i64| json!({"type": kind, "observedGeneration": generation});
        let old = object(json!({"status": {"observedGeneration": 1, "conditions": [seen("a", 1), seen("b", 1)]}}));
        let mut new = object(json!({"status": {"conditions": [seen("b", 2), {"type": "a"}, {"type": "a"}]}}));
        pod_status(&mut new, &old, Timestamp::UNIX_EPOCH);
        let conditions = json!([seen("b", 2), seen("a", 1), {"type": "a"}]);
        assert_eq!(new.at("status"), &json!({"observedGeneration": 1, "conditions": conditions}));
    }

    #[test]
    fn pods_are_selected_by_their_own_labels() {
        let term = || json!({"labelSelector": {}, "matchLabelKeys": ["a", "none"], "mismatchLabelKeys": ["b"]});
        let own = json!([
            {"key": "a", "operator": "In", "values": ["1"]}, {"key": "b", "operator": "NotIn", "values": ["2"]}
        ]);
        let mut pod = object(json!({"metadata": {"labels": {"a": "1", "b": "2"}}, "spec": {
            "topologySpreadConstraints": [{"matchLabelKeys": ["a"]}, {"matchLabelKeys": ["a"], "labelSelector": {}}],
            "affinity": {
                "podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term()]},
                "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"podAffinityTerm": term()}]}
            }
        }}));
        new_pod(&mut pod);
        let spec = pod.at("spec");
        let constraints = spec.list("topologySpreadConstraints");
        assert_eq!(constraints[0], json!({"matchLabelKeys": ["a"]}), "nothing selects nothing");
        assert_eq!(constraints[1]["labelSelector"]["matchExpressions"], json!([own[0]]));
        let affinity = spec.at("affinity");
        let required = affinity.at("podAffinity").list("requiredDuringSchedulingIgnoredDuringExecution");
        assert_eq!(required[0]["labelSelector"]["matchExpressions"], own);
        let preferred = affinity.at("podAntiAffinity").list("preferredDuringSchedulingIgnoredDuringExecution");
        assert_eq!(preferred[0]["podAffinityTerm"]["labelSelector"]["matchExpressions"], own);
    }

    #[test]
    fn sources_of_claims_agree() {
        let source = |kind: &str| json!({"apiGroup": "example.com", "kind": kind, "name": "s"});
        let plain = json!({"kind": "PersistentVolumeClaim", "name": "c"});
        for (given, expected) in [
            (json!({"dataSource": plain}), json!({"dataSource": plain, "dataSourceRef": plain})),
            (json!({"dataSource": source("X")}), json!({})),
            (json!({"dataSourceRef": {"kind": "X", "name": "s", "namespace": "other"}}), json!({})),
            (json!({"dataSourceRef": source("X")}), json!({"dataSource": source("X"), "dataSourceRef": source("X")})),
        ] {
            let mut claim = object(json!({"spec": given}));
            new_claim(&mut claim);
            assert_eq!(claim.at("spec"), &expected);
        }
        let old = object(json!({"spec": {"dataSource": source("X"), "dataSourceRef": source("X")}}));
        let mut new = object(json!({"spec": {"dataSource": source("X")}}));
        changed_claim(&mut new, &old);
        assert_eq!(new.at("spec"), old.at("spec"), "what is there stays");
    }

    #[test]
    fn a_service_lets_go_of_what_only_its_old_type_needed() {
        let service = |spec: Value, status: Value| object(json!({"spec": spec, "status": {"loadBalancer": status}}));
        let balancer = json!({"ingress": [{"ip": "192.0.2.1"}]});
        let inside = json!({"type": "ClusterIP", "externalTrafficPolicy": "Local"});
        let mut outside = inside.clone();
        outside["externalIPs"] = json!(["192.0.2.1"]);
        let old = service(outside.clone(), json!({}));
        for (new, kept) in [(outside, "Local"), (inside, "")] {
            let mut new = service(new, balancer.clone());
            changed_service(&mut new, &old);
            assert_eq!(new.text(&["spec", "externalTrafficPolicy"]), kept);
            assert_eq!(new.get(&["status", "loadBalancer"]), Some(&json!({})));
        }
        let mut new = service(json!({"type": "LoadBalancer"}), balancer.clone());
        changed_service(&mut new, &old);
        assert_eq!(new.get(&["status", "loadBalancer"]), Some(&balancer));
    }

    #[test]
    fn addresses_agree() {
        let mut service = object(json!({"spec": {"type": "ClusterIP", "clusterIP": "None"}}));
        new_service(&mut service);
        assert_eq!(service.get(&["spec", "clusterIPs"]), Some(&json!(["None"])));
        let both = json!(["10.0.0.1", "fd00::1"]);
        let old = object(json!({"spec": {"clusterIP": "10.0.0.1", "clusterIPs": both}}));
        for (address, expected) in [("10.0.0.1", both), ("10.0.0.2", json!(["10.0.0.2"]))] {
            let mut service = object(json!({"spec": {"clusterIP": address}}));
            changed_service(&mut service, &old);
            assert_eq!(service.get(&["spec", "clusterIPs"]), Some(&expected));
        }
    }
}
