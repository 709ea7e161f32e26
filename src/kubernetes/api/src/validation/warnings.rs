//! Texts for `Warning` headers: what is allowed but old, or hardly meant.
//!
//! Source: `pkg/api/{pod,job,service,persistentvolume,node}/warnings.go` and
//! the strategies in `pkg/registry`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use super::{Fields, Path};
use crate::fencing;
use crate::names;
use crate::object::Object;
use crate::quantity::Quantity;
use crate::resource::{differ_beyond_status, spec_or_annotations_differ};
use crate::volume_properties::{SCRATCH_REMEDY, fenced_data};

type Warnings = Vec<String>;

const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
const NO_POD: &str = "a null labelSelector results in matching no pod";
const GONE_SECCOMP: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
const OLD_ANNOTATIONS: &[(&str, &str)] = &[
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
];
const OLD_NODE_LABELS: &[(&str, &str)] = &[
    ("beta.kubernetes.io/arch", "deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
    ("beta.kubernetes.io/os", "deprecated since v1.14; use \"kubernetes.io/os\" instead"),
    (
        "failure-domain.beta.kubernetes.io/region",
        "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead",
    ),
    ("failure-domain.beta.kubernetes.io/zone", "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"),
    ("beta.kubernetes.io/instance-type", "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead"),
    ("node-role.kubernetes.io/master", "use \"node-role.kubernetes.io/control-plane\" instead"),
];
/// Volume sources of Pods and PersistentVolumes: the field, how upstream's
/// text names it, and what became of it.
const OLD_SOURCES: &[(&str, &str, &str)] = &[
    ("photonPersistentDisk", "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "quobyte", "deprecated in v1.22, non-functional in v1.25+"),
];

fn old_label(key: &str) -> Option<&'static str> {
    OLD_NODE_LABELS.iter().find(|(label, _)| *label == key).map(|(_, text)| *text)
}

/// Names that become part of the names of Pods.
fn pod_names(object: &Object, old: Option<&Object>, of: &str) -> Warnings {
    let texts = names::dns_label(object.name());
    if old.is_some() || texts.is_empty() {
        return Vec::new();
    }
    vec![format!(
        "metadata.name: this is used in {of}, which can result in surprising behavior; a DNS label is recommended: [{}]",
        texts.join(" ")
    )]
}

fn is_changed(object: &Object, old: Option<&Object>) -> bool {
    old.is_none_or(|old| differ_beyond_status(object, old))
}

/// About a Pod; changes of Pods are too frequent to be looked at, except for the failover annotation.
pub(crate) fn pod(pod: &Object, old: Option<&Object>) -> Warnings {
    if let Some(old) = old {
        let is_new = |value: &&str| old.annotation(fencing::ANNOTATION) != Some(*value);
        return failover_value(pod.annotation(fencing::ANNOTATION).filter(is_new), &Path::root("metadata"));
    }
    let mut found = pod_names(pod, old, "the Pod's hostname");
    found.extend(pod_spec(pod.at("spec"), pod.at("metadata"), None));
    found
}

/// About a PodTemplate.
pub(crate) fn pod_template(object: &Object, old: Option<&Object>) -> Warnings {
    if is_changed(object, old) { template(object.at("template"), &Path::root("template")) } else { Vec::new() }
}

fn template(template: &Value, path: &Path) -> Warnings {
    pod_spec(template.at("spec"), template.at("metadata"), Some(path))
}

/// About a ReplicationController, ReplicaSet or DaemonSet.
pub(crate) fn workload(object: &Object, old: Option<&Object>) -> Warnings {
    name_and_template(object, old, is_changed(object, old))
}

/// About a Deployment, whose annotations make a new generation, too.
pub(crate) fn deployment(object: &Object, old: Option<&Object>) -> Warnings {
    name_and_template(object, old, old.is_none_or(|old| spec_or_annotations_differ(object, old)))
}

fn name_and_template(object: &Object, old: Option<&Object>, is_new_generation: bool) -> Warnings {
    let mut found = pod_names(object, old, "Pod names and hostnames");
    if is_new_generation {
        let spec = Path::root("spec");
        found.extend(template(object.at("spec").at("template"), &spec.child("template")));
    }
    found.extend(misplaced_failover(object));
    found
}

/// About a StatefulSet.
pub(crate) fn stateful_set(object: &Object, old: Option<&Object>) -> Warnings {
    let spec = object.at("spec");
    let path = Path::root("spec");
    let mut found = Vec::new();
    if is_changed(object, old) {
        found.extend(template(spec.at("template"), &path.child("template")));
        for (at, claim) in spec.list("volumeClaimTemplates").iter().enumerate() {
            let path = path.child("volumeClaimTemplates");
            let path = path.index(at);
            let inner = path.child("Spec");
            found.extend(claim_spec(claim.at("spec"), if old.is_some() { &inner } else { &path }));
        }
    }
    if spec.int("revisionHistoryLimit").is_some_and(|limit| limit < 0) {
        let text = "a negative value retains all historical revisions; a value >= 0 is recommended";
        found.push(format!("spec.revisionHistoryLimit: {text}"));
    }
    found.extend(misplaced_failover(object));
    found
}

/// About a Job.
pub(crate) fn job(job: &Object, old: Option<&Object>) -> Warnings {
    let mut found = pod_names(job, old, "Pod names and hostnames");
    if is_changed(job, old) {
        found.extend(job_spec(job.at("spec"), &Path::root("spec")));
    }
    found
}

fn job_spec(spec: &Value, path: &Path) -> Warnings {
    let mut found = Vec::new();
    let above = |field: &str, limit: i64| spec.int(field).is_some_and(|count| count > limit);
    if spec.text("completionMode") == "Indexed" && above("completions", 100_000) && above("parallelism", 10_000) {
        let text = "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail";
        found.push(format!("{path}: {text}"));
    }
    found.extend(template(spec.at("template"), &path.child("template")));
    found
}

/// About a CronJob.
pub(crate) fn cron_job(cron_job: &Object, old: Option<&Object>) -> Warnings {
    let mut found = pod_names(cron_job, old, "Pod names and hostnames");
    let spec = cron_job.at("spec");
    if is_changed(cron_job, old) {
        let path = Path::root("spec");
        let path = path.child("jobTemplate");
        found.extend(job_spec(spec.at("jobTemplate").at("spec"), &path.child("spec")));
    }
    if spec.text("schedule").contains("TZ") {
        let text = "CRON_TZ or TZ used in schedule, this is not officially supported, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details";
        found.push(format!("spec.schedule: {text}"));
    }
    found
}

/// Addresses or networks in a list that `rule` has something to say about.
fn unusual(found: &mut Warnings, holder: &Value, field: &str, path: &Path, rule: fn(&str) -> Option<String>) {
    for (at, value) in holder.texts(field).enumerate() {
        found.extend(rule(value).map(|text| format!("{}: {text}", path.child(field).index(at))));
    }
}

/// About a Service.
pub(crate) fn service(service: &Object, _: Option<&Object>) -> Warnings {
    use super::service::{TOPOLOGY_HINTS, TOPOLOGY_MODE};
    let spec = service.at("spec");
    let path = Path::root("spec");
    let mut found = Vec::new();
    if service.annotation(TOPOLOGY_HINTS).is_some() {
        found.push(format!("annotation {TOPOLOGY_HINTS} is deprecated, please use {TOPOLOGY_MODE} instead"));
    }
    unusual(&mut found, spec, "clusterIPs", &path, names::unusual_ip);
    let kind = spec.text("type");
    let has_external = !spec.list("externalIPs").is_empty();
    let is_headless = kind != "ExternalName" && spec.text("clusterIP") == "None";
    if is_headless {
        if !spec.text("loadBalancerIP").is_empty() {
            found.push("spec.loadBalancerIP is ignored for headless services".to_owned());
        }
        if has_external {
            found.push("spec.externalIPs is ignored for headless services".to_owned());
        }
        if !matches!(spec.text("sessionAffinity"), "" | "None") {
            found.push("spec.SessionAffinity is ignored for headless services".to_owned());
        }
    }
    unusual(&mut found, spec, "externalIPs", &path, names::unusual_ip);
    if has_external && kind == "ExternalName" {
        found.push("spec.externalIPs is ignored when spec.type is \"ExternalName\"".to_owned());
    } else if has_external && !is_headless {
        found.push("spec.externalIPs is deprecated and may no longer be implemented in some clusters".to_owned());
    }
    found.extend(names::unusual_ip(spec.text("loadBalancerIP")).map(|text| format!("spec.loadBalancerIP: {text}")));
    unusual(&mut found, spec, "loadBalancerSourceRanges", &path, names::unusual_cidr);
    if kind != "ExternalName" && !spec.text("externalName").is_empty() {
        found.push("spec.externalName is ignored when spec.type is not \"ExternalName\"".to_owned());
    }
    if spec.text("trafficDistribution") == "PreferClose" {
        found.push("spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"".to_owned());
    }
    found
}

/// About the status of a Pod.
pub(crate) fn pod_status(pod: &Object) -> Warnings {
    let mut found = Warnings::new();
    for field in ["podIPs", "hostIPs"] {
        for (at, entry) in pod.at("status").list(field).iter().enumerate() {
            found.extend(names::unusual_ip(entry.text("ip")).map(|text| format!("status.{field}[{at}].ip: {text}")));
        }
    }
    found
}

/// About the status of a Service or an Ingress.
pub(crate) fn load_balancer(object: &Object) -> Warnings {
    let points = object.at("status").at("loadBalancer").list("ingress").iter().enumerate();
    let told = points.filter_map(|(at, point)| Some((at, names::unusual_ip(point.text("ip"))?)));
    told.map(|(at, text)| format!("status.loadBalancer.ingress[{at}]: {text}")).collect()
}

/// About Endpoints, unless they are the controller's.
pub(crate) fn endpoints(endpoints: &Object, _: Option<&Object>) -> Warnings {
    let mut found = Vec::new();
    if endpoints.label("endpoints.kubernetes.io/managed-by") == Some("endpoint-controller") {
        return found;
    }
    for (at, subset) in endpoints.list("subsets").iter().enumerate() {
        for field in ["addresses", "notReadyAddresses"] {
            for (index, address) in subset.list(field).iter().enumerate() {
                let text = names::unusual_ip(address.text("ip"));
                found.extend(text.map(|text| format!("subsets[{at}].{field}[{index}].ip: {text}")));
            }
        }
    }
    found
}

/// About an EndpointSlice.
pub(crate) fn endpoint_slice(slice: &Object, old: Option<&Object>) -> Warnings {
    let is_named = old.is_none() && slice.text(&["addressType"]) == "FQDN";
    is_named.then(|| "spec.addressType: FQDN endpoints are deprecated".to_owned()).into_iter().collect()
}

/// About a NetworkPolicy.
pub(crate) fn network_policy(policy: &Object, _: Option<&Object>) -> Warnings {
    let mut found = Vec::new();
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        for (at, rule) in policy.at("spec").list(direction).iter().enumerate() {
            for (index, peer) in rule.list(peers).iter().enumerate() {
                let Some(block) = peer.given("ipBlock") else { continue };
                let place = format!("spec.{direction}[{at}].{peers}[{index}].ipBlock");
                found.extend(names::unusual_cidr(block.text("cidr")).map(|text| format!("{place}.cidr: {text}")));
                unusual(&mut found, block, "except", &Path::root(&place), names::unusual_cidr);
            }
        }
    }
    found
}

/// About a Secret for TLS that has no certificate, or no key.
pub(crate) fn secret(secret: &Object, _: Option<&Object>) -> Warnings {
    use base64::Engine as _;
    const BEGIN: &[u8] = b"-----BEGIN ";
    if secret.text(&["type"]) != "kubernetes.io/tls" {
        return Vec::new();
    }
    let has_pem = |key: &str| {
        let bytes = base64::engine::general_purpose::STANDARD.decode(secret.at("data").text(key));
        bytes.is_ok_and(|bytes| bytes.windows(BEGIN.len()).any(|window| window == BEGIN))
    };
    let lacking = [("tls.crt", "certificate"), ("tls.key", "key")].into_iter().find(|(key, _)| !has_pem(key));
    lacking.map(|(_, what)| format!("tls: failed to find any PEM data in {what} input")).into_iter().collect()
}

/// About a Node.
pub(crate) fn node(node: &Object, _: Option<&Object>) -> Warnings {
    let spec = node.at("spec");
    let mut found = Vec::new();
    if !spec.text("externalID").is_empty() {
        found.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
    }
    unusual(&mut found, spec, "podCIDRs", &Path::root("spec"), names::unusual_cidr);
    found
}

fn class_annotation(object: &Object) -> Option<String> {
    let text = "deprecated since v1.8; use \"storageClassName\" attribute instead";
    object.annotation(CLASS_ANNOTATION).map(|_| format!("metadata.annotations[{CLASS_ANNOTATION}]: {text}"))
}

/// About a PersistentVolume.
pub(crate) fn volume(volume: &Object, _: Option<&Object>) -> Warnings {
    let spec = volume.at("spec");
    let path = Path::root("spec");
    let mut found: Warnings = class_annotation(volume).into_iter().collect();
    if spec.text("persistentVolumeReclaimPolicy") == "Recycle" {
        let text = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.";
        found.push(format!("{}: {text}", path.child("persistentVolumeReclaimPolicy")));
    }
    let affinity = path.child("nodeAffinity");
    let affinity = affinity.child("required");
    node_selector(&mut found, spec.at("nodeAffinity").at("required"), &affinity);
    for (field, shown, text) in OLD_SOURCES {
        if spec.given(field).is_some() {
            found.push(format!("{}: {text}", path.child(shown)));
        }
    }
    found
}

/// About a PersistentVolumeClaim.
pub(crate) fn claim(claim: &Object, _: Option<&Object>) -> Warnings {
    let mut found: Warnings = class_annotation(claim).into_iter().collect();
    found.extend(claim_spec(claim.at("spec"), &Path::root("spec")));
    found
}

fn claim_spec(spec: &Value, path: &Path) -> Warnings {
    let mut found = Vec::new();
    let path = path.child("resources");
    for kind in ["requests", "limits"] {
        fractional(&mut found, spec.at("resources").at(kind), "storage", &path.child(kind));
    }
    found
}

/// Parts of bytes.
fn fractional(found: &mut Warnings, amounts: &Value, name: &str, path: &Path) {
    let Some(amount) = amounts.given(name).and_then(|value| Quantity::from_json(value).ok()) else { return };
    if !amount.is_whole() {
        let text = format!("fractional byte value \"{amount}\" is invalid, must be an integer");
        found.push(format!("{}: {text}", path.key(name)));
    }
}

fn node_term(found: &mut Warnings, term: &Value, path: &Path) {
    for (at, expression) in term.list("matchExpressions").iter().enumerate() {
        let path = path.child("matchExpressions");
        let path = path.index(at);
        let key = expression.text("key");
        if let Some(text) = old_label(key) {
            found.push(format!("{}: {key} is {text}", path.child("key")));
        }
    }
}

/// What no label can be is refused where it is required, and not where it is preferred.
fn impossible_values(found: &mut Warnings, term: &Value, path: &Path) {
    let path = path.child("matchExpressions");
    for (at, expression) in term.list("matchExpressions").iter().enumerate() {
        let path = path.index(at);
        for (at, value) in expression.texts("values").enumerate() {
            for text in names::label_value(value) {
                found.push(format!("{}: {value} is invalid, {text}", path.child("values").index(at)));
            }
        }
    }
}

fn node_selector(found: &mut Warnings, selector: &Value, path: &Path) {
    let path = path.child("nodeSelectorTerms");
    for (at, term) in selector.list("nodeSelectorTerms").iter().enumerate() {
        node_term(found, term, &path.index(at));
    }
}

/// About a Pod's spec; `of` is where its template stands, if it is one.
fn pod_spec(spec: &Value, metadata: &Value, of: Option<&Path>) -> Warnings {
    let (spec_path, annotations_path);
    let metadata_path;
    match of {
        Some(path) => {
            spec_path = path.child("spec");
            metadata_path = path.child("metadata");
        }
        None => {
            spec_path = Path::root("spec");
            metadata_path = Path::root("metadata");
        }
    }
    annotations_path = metadata_path.child("annotations");
    let annotations = metadata.at("annotations");
    let mut found = Vec::new();
    scheduling(&mut found, spec, &spec_path);
    for (key, text) in OLD_ANNOTATIONS {
        if annotations.given(key).is_some() {
            found.push(format!("{}: {text}", annotations_path.key(key)));
        }
    }
    volumes(&mut found, spec, &spec_path);
    repeated(&mut found, spec, "hostAliases", "ip", &spec_path);
    repeated(&mut found, spec, "imagePullSecrets", "name", &spec_path);
    for (at, secret) in spec.list("imagePullSecrets").iter().enumerate() {
        if secret.text("name").is_empty() {
            let path = spec_path.child("imagePullSecrets");
            found.push(format!("{}: invalid empty name \"\"", path.index(at).child("name")));
        }
    }
    for name in ["memory", "ephemeral-storage"] {
        fractional(&mut found, spec.at("overhead"), name, &spec_path.child("overhead"));
    }
    let context = spec.at("securityContext");
    let old_seccomp = "seccomp.security.alpha.kubernetes.io/pod";
    if context.given("seccompProfile").is_none() && annotations.given(old_seccomp).is_some() {
        found.push(format!("{}: {GONE_SECCOMP}", annotations_path.key(old_seccomp)));
    }
    for (field, container, at) in containers(spec) {
        let list_path = spec_path.child(field);
        let path = list_path.index(at);
        let own = container.at("securityContext");
        let key = format!("container.seccomp.security.alpha.kubernetes.io/{}", container.text("name"));
        if own.given("seccompProfile").is_none() && annotations.given(&key).is_some() {
            found.push(format!("{}: {GONE_SECCOMP}", annotations_path.key(&key)));
        }
        let key = format!("container.apparmor.security.beta.kubernetes.io/{}", container.text("name"));
        if annotations.given(&key).is_some() && needs_annotation(spec, own, annotations.text(&key), of.is_none()) {
            let text = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
            found.push(format!("{}: {text}", annotations_path.key(&key)));
        }
        let resources_path = path.child("resources");
        for name in ["memory", "ephemeral-storage"] {
            for kind in ["limits", "requests"] {
                fractional(&mut found, container.at("resources").at(kind), name, &resources_path.child(kind));
            }
        }
        environment(&mut found, container, &path);
    }
    ports(&mut found, spec, &spec_path);
    if spec.int("terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        let text = "must be >= 0; negative values are invalid and will be treated as 1";
        found.push(format!("{}: {text}", spec_path.child("terminationGracePeriodSeconds")));
    }
    affinity(&mut found, spec, &spec_path);
    pod_addresses(&mut found, spec, &spec_path);
    found.extend(unsupported(spec, of));
    found.extend(failover_value(annotations.at(fencing::ANNOTATION).as_str(), &metadata_path));
    found.extend(fenced_host_paths(spec, annotations, &spec_path));
    found
}

/// Barque's own: host paths that may keep a fenced Pod from failing over. Only its node can tell.
fn fenced_host_paths(spec: &Value, annotations: &Value, spec_path: &Path) -> Warnings {
    if annotations.text(fencing::ANNOTATION) != fencing::FENCE {
        return Vec::new();
    }
    let pod = serde_json::json!({"metadata": {"annotations": annotations}, "spec": spec});
    // Validation reports what cannot be decoded.
    let Ok(pod) = serde_json::from_value::<Pod>(pod) else { return Vec::new() };
    let warning = |path: &str| {
        format!(
            "{spec_path}.volumes: the Pod does not fail over if hostPath {path:?} is on its node's own disk; \
             {SCRATCH_REMEDY}"
        )
    };
    fenced_data(&pod, []).into_iter().map(warning).collect()
}

/// Barque's own: a value that does not opt in. It is no error, because a ReplicaSet that was
/// stored with one could no longer create its Pods.
fn failover_value(value: Option<&str>, metadata_path: &Path) -> Warnings {
    if value.is_none_or(|value| value == fencing::FENCE) {
        return Vec::new();
    }
    let path = metadata_path.child("annotations");
    let text = "unknown value, so the Pod does not fail over; the only value is";
    vec![format!("{}: {text} {:?}", path.key(fencing::ANNOTATION), fencing::FENCE)]
}

/// Barque's own: the annotation on a workload, instead of on its Pods.
fn misplaced_failover(object: &Object) -> Option<String> {
    let template = object.at("spec").at("template").at("metadata").at("annotations");
    let text = "has no effect here; set it in spec.template.metadata.annotations";
    (object.annotation(fencing::ANNOTATION).is_some() && template.given(fencing::ANNOTATION).is_none())
        .then(|| format!("metadata.annotations[{}]: {text}", fencing::ANNOTATION))
}

/// Barque's own: fields that its nodes cannot run.
fn unsupported(spec: &Value, of: Option<&Path>) -> Warnings {
    let warning = |field: crate::kinds::UnsupportedField| {
        let template = of.map(|path| format!("{path}.")).unwrap_or_default();
        format!("{template}{} is not supported by Docker nodes, and will keep containers from starting", field.path)
    };
    crate::kinds::unsupported_fields(spec).into_iter().map(warning).collect()
}

fn pod_addresses(found: &mut Warnings, spec: &Value, path: &Path) {
    for (at, server) in spec.at("dnsConfig").texts("nameservers").enumerate() {
        found.extend(names::unusual_ip(server).map(|text| format!("{path}.dnsConfig.nameservers[{at}]: {text}")));
    }
    for (at, alias) in spec.list("hostAliases").iter().enumerate() {
        found.extend(names::unusual_ip(alias.text("ip")).map(|text| format!("{path}.hostAliases[{at}].ip: {text}")));
    }
}

/// Whether no field says what the annotation for a container's AppArmor profile
/// does. In a Pod, the container's own field may have come from the annotation.
fn needs_annotation(spec: &Value, own: &Value, annotation: &str, is_pod: bool) -> bool {
    if is_pod && spec.at("os").text("name") == "windows" {
        return false;
    }
    if own.given("appArmorProfile").is_some() {
        return is_pod;
    }
    let profile = super::pod::app_armor_profile(annotation);
    profile.is_none_or(|profile| profile != *spec.at("securityContext").at("appArmorProfile"))
}

/// All containers, with the name of their list and their place in it.
fn containers(spec: &Value) -> impl Iterator<Item = (&'static str, &Value, usize)> {
    ["initContainers", "containers", "ephemeralContainers"]
        .into_iter()
        .flat_map(move |field| spec.list(field).iter().enumerate().map(move |(at, container)| (field, container, at)))
}

fn scheduling(found: &mut Warnings, spec: &Value, path: &Path) {
    for (key, _) in spec.entries("nodeSelector") {
        if let Some(text) = old_label(key) {
            found.push(format!("{}: {text}", path.child("nodeSelector").key(key)));
        }
    }
    let affinity_path = path.child("affinity");
    let affinity_path = affinity_path.child("nodeAffinity");
    let affinity = spec.at("affinity").at("nodeAffinity");
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    node_selector(found, affinity.at(required), &affinity_path.child(required));
    let preferred = "preferredDuringSchedulingIgnoredDuringExecution";
    for (at, term) in affinity.list(preferred).iter().enumerate() {
        let path = affinity_path.child(preferred);
        let path = path.index(at);
        node_term(found, term.at("preference"), &path.child("preference"));
        impossible_values(found, term.at("preference"), &path.child("preference"));
    }
    for (at, constraint) in spec.list("topologySpreadConstraints").iter().enumerate() {
        let path = path.child("topologySpreadConstraints");
        let path = path.index(at);
        let key = constraint.text("topologyKey");
        if let Some(text) = old_label(key) {
            found.push(format!("{}: {key} is {text}", path.child("topologyKey")));
        }
        if constraint.given("labelSelector").is_none() {
            found.push(format!("{}: {NO_POD}", path.child("labelSelector")));
        }
    }
}

fn affinity(found: &mut Warnings, spec: &Value, path: &Path) {
    let path = path.child("affinity");
    for field in ["podAffinity", "podAntiAffinity"] {
        let affinity = spec.at("affinity").at(field);
        let path = path.child(field);
        let required = "requiredDuringSchedulingIgnoredDuringExecution";
        for (at, term) in affinity.list(required).iter().enumerate() {
            if term.given("labelSelector").is_none() {
                found.push(format!("{}: {NO_POD}", path.child(required).index(at).child("labelSelector")));
            }
        }
        let preferred = "preferredDuringSchedulingIgnoredDuringExecution";
        for (at, term) in affinity.list(preferred).iter().enumerate() {
            if term.at("podAffinityTerm").given("labelSelector").is_none() {
                let path = path.child(preferred);
                let path = path.index(at);
                found.push(format!("{}: {NO_POD}", path.child("podAffinityTerm").child("labelSelector")));
            }
        }
    }
}

fn repeated(found: &mut Warnings, spec: &Value, field: &str, key: &str, path: &Path) {
    let mut seen = BTreeSet::new();
    for (at, item) in spec.list(field).iter().enumerate() {
        let value = item.text(key);
        if !seen.insert(value) {
            found.push(format!("{}: duplicate {key} {value:?}", path.child(field).index(at).child(key)));
        }
    }
}

fn volumes(found: &mut Warnings, spec: &Value, path: &Path) {
    let path = path.child("volumes");
    for (at, volume) in spec.list("volumes").iter().enumerate() {
        let path = path.index(at);
        for (field, shown, text) in OLD_SOURCES {
            if volume.given(field).is_some() {
                found.push(format!("{}: {text}", path.child(shown)));
            }
        }
        if let Some(template) = volume.at("ephemeral").given("volumeClaimTemplate") {
            let path = path.child("ephemeral");
            let path = path.child("volumeClaimTemplate");
            found.extend(claim_spec(template.at("spec"), &path.child("spec")));
        }
    }
    for volume in spec.list("volumes") {
        mapped_paths(found, volume);
    }
}

/// Files of one volume that are in each other's way.
fn mapped_paths(found: &mut Warnings, volume: &Value) {
    let name = volume.text("name");
    for (field, title, named) in
        [("configMap", "ConfigMap", "name"), ("secret", "Secret", "secretName"), ("downwardAPI", "DownwardAPI", "")]
    {
        let Some(source) = volume.given(field) else { continue };
        let what = if named.is_empty() { title.to_owned() } else { format!("{title} {:?}", source.text(named)) };
        let files: Vec<_> = item_paths(source).into_iter().map(|path| (path, Rc::from(""))).collect();
        overlapping(found, &files, name, &what);
    }
    let mut files = Vec::new();
    for source in volume.at("projected").list("sources") {
        let (paths, what) = if let Some(map) = source.given("configMap") {
            (item_paths(map), format!("ConfigMap {:?}", map.text("name")))
        } else if let Some(secret) = source.given("secret") {
            (item_paths(secret), format!("Secret {:?}", secret.text("name")))
        } else if let Some(downward) = source.given("downwardAPI") {
            (item_paths(downward), "DownwardAPI".to_owned())
        } else if let Some(token) = source.given("serviceAccountToken") {
            (vec![token.text("path")], "ServiceAccountToken".to_owned())
        } else if let Some(bundle) = source.given("clusterTrustBundle") {
            let name = bundle.given("name").or_else(|| bundle.given("signerName")).and_then(Value::as_str);
            (vec![bundle.text("path")], format!("ClusterTrustBundle {:?}", name.unwrap_or_default()))
        } else {
            if source.given("podCertificate").is_none() {
                found.push(format!("volume {name:?} (Projected) has no sources provided"));
            }
            continue;
        };
        // Once for all its files: a name can be as long as a request.
        let origin: Rc<str> = format!(" ({what})").into();
        files.extend(paths.into_iter().map(|path| (path, Rc::clone(&origin))));
    }
    overlapping(found, &files, name, "Projected");
}

fn item_paths(source: &Value) -> Vec<&str> {
    source.list("items").iter().map(|item| item.text("path")).collect()
}

/// Most pairs of files in one volume that are told of.
const MAX_OVERLAPS: usize = 32;

/// Each of `files` is a path, and what is said behind it.
fn overlapping(found: &mut Warnings, files: &[(&str, Rc<str>)], volume: &str, kind: &str) {
    let most = found.len() + MAX_OVERLAPS;
    for (at, (path, origin)) in files.iter().enumerate() {
        let path = path.trim_end_matches('/');
        for (other, other_origin) in &files[..at] {
            let other = other.trim_end_matches('/');
            if !other.is_empty() && !path.is_empty() && (is_within(other, path) || is_within(path, other)) {
                let both = format!("{path:?}{origin} with {other:?}{other_origin}");
                found.push(format!("volume {volume:?} ({kind}): overlapping paths: {both}"));
                if found.len() == most {
                    return;
                }
            }
        }
    }
}

/// Whether a path is another one or below it.
fn is_within(path: &str, other: &str) -> bool {
    path.strip_prefix(other).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn environment(found: &mut Warnings, container: &Value, path: &Path) {
    let mut seen = BTreeSet::new();
    for (at, variable) in container.list("env").iter().enumerate() {
        let name = variable.text("name");
        if seen.insert(name) {
            continue;
        }
        let (value, reference) = (variable.text("value"), format!("$({name})"));
        if variable.given("valueFrom").is_some() || value == reference || !value.contains(&reference) {
            let text = format!("hides previous definition of {name:?}, which may be dropped when using apply");
            found.push(format!("{}: {text}", path.child("env").index(at)));
        }
    }
}

fn ports(found: &mut Warnings, spec: &Value, path: &Path) {
    let shown = |(list, container, port): (&str, usize, usize)| {
        path.child(list).index(container).child("ports").index(port).to_string()
    };
    let mut seen: BTreeMap<(i64, &str), Vec<(_, &Value)>> = BTreeMap::new();
    let mut named = BTreeMap::new();
    for (list, container, container_at) in containers(spec) {
        for (at, port) in container.list("ports").iter().enumerate() {
            let place = (list, container_at, at);
            let (host, address) = (port.int("hostPort").unwrap_or_default(), port.text("hostIP"));
            let number = port.int("containerPort").unwrap_or_default();
            let (name, protocol) = (port.text("name"), port.text("protocol"));
            if !address.is_empty() && host == 0 {
                let port =
                    format!("Name:{name} HostPort:0 ContainerPort:{number} Protocol:{protocol} HostIP:{address}");
                found.push(format!("{}: hostIP set without hostPort: {{{port}}}", shown(place)));
            }
            let first = if name.is_empty() { place } else { *named.entry(name).or_insert(place) };
            if first != place {
                let first = shown(first);
                let text = format!("services and probes that select ports by name will use {first}");
                found.push(format!("{}: duplicate port name {name:?} with {first}, {text}", shown(place)));
            }
            let others = seen.entry((number, protocol)).or_default();
            for (other_place, other) in others.iter() {
                let (other_host, other_address) = (other.int("hostPort").unwrap_or_default(), other.text("hostIP"));
                let text = if host == other_host && address == other_address {
                    "duplicate"
                } else if host == 0 || other_host == 0 {
                    "overlapping"
                } else if host == other_host && address.is_empty() != other_address.is_empty() {
                    "dangerously ambiguous"
                } else {
                    continue;
                };
                found.push(format!("{}: {text} port definition with {}", shown(place), shown(*other_place)));
            }
            others.push((place, port));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::object;

    #[test]
    fn pods() {
        let pod_of = |spec: Value| object(json!({"metadata": {"name": "a"}, "spec": spec}));
        let fine = pod_of(json!({
            "volumes": [{"name": "v", "configMap": {"name": "m", "items": [{"key": "k", "path": "a"}, {"key": "l", "path": "ab"}]}}],
            "containers": [{"name": "c", "env": [{"name": "A", "value": "1"}, {"name": "A", "value": "$(A)2"}]}],
        }));
        assert_eq!(pod(&fine, None), Vec::<String>::new());
        let old = pod_of(json!({
            "nodeSelector": {"beta.kubernetes.io/os": "linux"},
            "volumes": [
                {"name": "v", "gitRepo": {}},
                {"name": "p", "projected": {"sources": [
                    {"configMap": {"name": "m", "items": [{"key": "k", "path": "a"}]}},
                    {"secret": {"name": "s", "items": [{"key": "k", "path": "a/b"}]}}
                ]}}
            ],
            "topologySpreadConstraints": [{"topologyKey": "zone"}],
            "containers": [
                {"name": "c", "env": [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}], "ports": [{"name": "p", "containerPort": 80, "protocol": "TCP"}]},
                {"name": "d", "ports": [{"name": "p", "containerPort": 80, "protocol": "TCP"}], "resources": {"limits": {"memory": "100m"}}}
            ]
        }));
        assert_eq!(
            pod(&old, None),
            [
                "spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead",
                "spec.topologySpreadConstraints[0].labelSelector: a null labelSelector results in matching no pod",
                "spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
                "volume \"p\" (Projected): overlapping paths: \"a/b\" (Secret \"s\") with \"a\" (ConfigMap \"m\")",
                "spec.containers[0].env[1]: hides previous definition of \"A\", which may be dropped when using apply",
                "spec.containers[1].resources.limits[memory]: fractional byte value \"100m\" is invalid, must be an integer",
                "spec.containers[1].ports[0]: duplicate port name \"p\" with spec.containers[0].ports[0], services and probes that select ports by name will use spec.containers[0].ports[0]",
                "spec.containers[1].ports[0]: duplicate port definition with spec.containers[0].ports[0]",
                "spec.volumes[0].gitRepo is not supported by Docker nodes, and will keep containers from starting",
            ]
        );
        assert!(pod(&old, Some(&fine)).is_empty(), "changes of Pods are not looked at");
    }

    #[test]
    fn a_failover_annotation_without_effect_is_warned_of() {
        let annotated = |value: &str| json!({"metadata": {"name": "a", "annotations": {fencing::ANNOTATION: value}}});
        let (right, wrong) = (object(annotated("fence")), object(annotated("true")));
        assert!(pod(&right, None).is_empty() && pod(&wrong, Some(&wrong)).is_empty());
        assert!(pod(&wrong, None)[0].starts_with("metadata.annotations[barque.dev/failover]: unknown value"));
        assert_eq!(pod(&wrong, Some(&right)), pod(&wrong, None));
        let set = object(json!({"spec": {"template": annotated("Fence")}}));
        assert!(stateful_set(&set, None)[0].starts_with("spec.template.metadata.annotations[barque.dev/failover]"));
        assert!(stateful_set(&right, None)[0].contains("has no effect here"));
    }

    #[test]
    fn a_host_path_that_may_block_a_failover_is_warned_of_until_it_is_listed() {
        for (listed, expected) in [("", 1), ("/cache", 0)] {
            let annotations = json!({fencing::ANNOTATION: "fence", "barque.dev/shared-paths": listed});
            let spec = json!({
                "containers": [{"name": "a", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
                "volumes": [{"name": "v", "hostPath": {"path": "/cache"}}],
            });
            let set = object(json!({"spec": {"template": {"metadata": {"annotations": annotations}, "spec": spec}}}));
            assert_eq!(stateful_set(&set, None).len(), expected, "{listed}");
        }
    }

    #[test]
    fn workloads_and_services() {
        let deployment = object(json!({
            "metadata": {"name": "a.b"},
            "spec": {"template": {"metadata": {"annotations": {"scheduler.alpha.kubernetes.io/critical-pod": ""}}}}
        }));
        let warnings = workload(&deployment, None);
        assert!(
            warnings[0].starts_with("metadata.name: this is used in Pod names and hostnames, which can"),
            "{warnings:?}"
        );
        assert_eq!(
            warnings[1],
            "spec.template.metadata.annotations[scheduler.alpha.kubernetes.io/critical-pod]: non-functional in v1.16+; use the \"priorityClassName\" field instead"
        );
        assert!(workload(&deployment, Some(&deployment)).is_empty());
        let mut annotated = deployment.clone();
        annotated.set(&["metadata", "annotations", "a"], json!("b"));
        assert!(workload(&annotated, Some(&deployment)).is_empty());
        assert_eq!(super::deployment(&annotated, Some(&deployment)), warnings[1..]);
        let headless = object(
            json!({"spec": {"type": "ClusterIP", "clusterIP": "None", "sessionAffinity": "ClientIP", "externalName": "a"}}),
        );
        assert_eq!(
            service(&headless, None),
            [
                "spec.SessionAffinity is ignored for headless services",
                "spec.externalName is ignored when spec.type is not \"ExternalName\"",
            ]
        );
    }
}
