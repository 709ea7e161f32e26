//! Rules for changes of a Pod's status.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::super::{Fields, Path, Report, rules};
use super::{annotations, security};
use crate::names;
use crate::object::Object;
use crate::status::FieldError;

/// Lists in the status, and the containers that they are about.
const CONTAINER_STATUSES: [(&str, &str); 3] = [
    ("containerStatuses", "containers"),
    ("initContainerStatuses", "initContainers"),
    ("ephemeralContainerStatuses", "ephemeralContainers"),
];
const EXTENDED: &str = "extendedResourceClaimStatus";
const HEALTHS: &[&str] = &["Healthy", "Unhealthy", "Unknown"];

/// Rules for a changed status.
pub(crate) fn validate_status_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let (status, before, spec) = (new.at("status"), old.at("status"), old.at("spec"));
    let path = Path::root("status");
    let metadata = Path::root("metadata");
    annotations::validate_update(&mut report, new, old);
    let annotated = new.at("metadata").at("annotations");
    if annotated != old.at("metadata").at("annotations") {
        annotations::validate(&mut report, annotated, spec, &metadata.child("annotations"));
    }
    for (at, condition) in status.list("conditions").iter().enumerate() {
        let kind = condition.text("type");
        let path = path.child("conditions");
        observed(&mut report, condition, &path.index(at));
        if !matches!(kind, "PodScheduled" | "Ready" | "Initialized") {
            report.all_invalid(&path.index(at).child("Type"), kind, names::qualified_name(kind));
        }
    }
    observed(&mut report, status, &path);
    if new.at("spec").text("nodeName") != spec.text("nodeName") {
        report.forbidden(&path.child("nodeName"), "may not be changed directly");
    }
    let nominated = status.text("nominatedNodeName");
    if !nominated.is_empty() && nominated != before.text("nominatedNodeName") {
        report.all_invalid(&path.child("nominatedNodeName"), nominated, names::dns_subdomain(nominated));
        if !spec.text("nodeName").is_empty() {
            let text = "may not be set on pods that are already bound to a node";
            report.forbidden(&path.child("nominatedNodeName"), text);
        }
    }
    if status.text("qosClass") != before.text("qosClass") {
        report.invalid(&path.child("qosClass"), status.text("qosClass"), super::super::report::IMMUTABLE);
    }
    if !restarts_as_a_whole(spec) {
        for (field, containers) in [("containerStatuses", "containers"), ("initContainerStatuses", "initContainers")] {
            transitions(&mut report, status, before, field, &path, &|name, code| {
                let mut all = spec.list(containers).iter();
                all.find(|c| c.text("name") == name).is_some_and(|c| may_restart(c, spec.text("restartPolicy"), code))
            });
        }
    }
    transitions(&mut report, status, before, "ephemeralContainerStatuses", &path, &|_, _| false);
    for (field, list) in CONTAINER_STATUSES {
        for (at, reported) in status.list(field).iter().enumerate() {
            let containers = (list != "ephemeralContainers").then(|| spec.list(list));
            container_status(&mut report, reported, containers, &path.child(field).index(at));
        }
    }
    claim_statuses(&mut report, status, new.at("spec"), &path.child("resourceClaimStatuses"));
    if let Some(claim) = status.given(EXTENDED).filter(|claim| *claim != before.at(EXTENDED)) {
        extended_claim(&mut report, claim, spec, &path.child(EXTENDED));
    }
    addresses(&mut report, status, "podIPs", &path);
    if let Some(first) = status.list("hostIPs").first()
        && first.text("ip") != status.text("hostIP")
    {
        report.invalid(&path.child("hostIPs").index(0).child("ip"), first.text("ip"), "must be equal to `hostIP`");
    }
    addresses(&mut report, status, "hostIPs", &path);
    report.errors
}

fn observed(report: &mut Report, holder: &Value, path: &Path) {
    if let Some(generation) = holder.int("observedGeneration").filter(|generation| *generation < 0) {
        report.invalid(&path.child("observedGeneration"), generation, "must be a non-negative integer");
    }
}

/// Whether some container's end may restart all of them.
fn restarts_as_a_whole(spec: &Value) -> bool {
    let containers = ["containers", "initContainers"].iter().flat_map(|field| spec.list(field));
    let mut rules = containers.flat_map(|container| container.list("restartPolicyRules"));
    rules.any(|rule| rule.text("action") == "RestartAllContainers")
}

/// Whether a container that has ended with `code` may run again: its own
/// rules decide, then its own policy, then that of its Pod.
fn may_restart(container: &Value, pod_policy: &str, code: i64) -> bool {
    let matches = |rule: &Value| {
        let codes = rule.at("exitCodes");
        let listed = codes.list("values").iter().any(|value| value.as_i64() == Some(code));
        rule.given("exitCodes").is_some() && listed == (codes.text("operator") == "In")
    };
    let own = container.text("restartPolicy");
    if !own.is_empty() && container.list("restartPolicyRules").iter().any(matches) {
        return true;
    }
    let policy = if own.is_empty() { pod_policy } else { own };
    match policy {
        "Never" => false,
        "OnFailure" => code != 0,
        _ => true,
    }
}

/// A container that must not be restarted stays terminated.
fn transitions(
    report: &mut Report,
    new: &Value,
    old: &Value,
    field: &str,
    path: &Path,
    may_restart: &dyn Fn(&str, i64) -> bool,
) {
    for (at, before) in old.list(field).iter().enumerate() {
        let name = before.text("name");
        let Some(terminated) = before.at("state").given("terminated") else { continue };
        let revived = |status: &Value| status.text("name") == name && status.at("state").given("terminated").is_none();
        if new.list(field).iter().any(revived) && !may_restart(name, terminated.int("exitCode").unwrap_or_default()) {
            report.forbidden(
                &path.child(field).index(at).child("state"),
                "may not be transitioned to non-terminated state",
            );
        }
    }
}

/// Whom a container runs as, and how its devices are. Ephemeral ones have none,
/// and come without `containers`.
fn container_status(report: &mut Report, status: &Value, containers: Option<&[Value]>, path: &Path) {
    if let Some(user) = status.at("user").given("linux") {
        let path = path.child("user");
        let path = path.child("linux");
        security::id(report, user, "uid", &path);
        security::id(report, user, "gid", &path);
        security::groups(report, user, &path);
    }
    let path = path.child("allocatedResourcesStatus");
    let Some(containers) = containers else {
        if !status.list("allocatedResourcesStatus").is_empty() {
            report.forbidden(&path, "must not be specified in container status");
        }
        return;
    };
    let own = LazyCell::new(|| containers.iter().find(|container| container.text("name") == status.text("name")));
    for (at, allocated) in status.list("allocatedResourcesStatus").iter().enumerate() {
        let path = path.index(at);
        if let Some(container) = *own {
            asked_for(report, allocated.text("name"), container.at("resources"), &path.child("name"));
        }
        let path = path.child("resources");
        let mut seen = BTreeSet::new();
        for (at, device) in allocated.list("resources").iter().enumerate() {
            let path = path.index(at);
            if !HEALTHS.contains(&device.text("health")) {
                report.not_supported(&path.child("health"), device.text("health"), HEALTHS);
            }
            if !seen.insert(device.text("resourceID")) {
                report.duplicate(&path.child("resourceID"), device.text("resourceID"));
            }
        }
    }
}

/// A container has only the devices that it has asked for.
fn asked_for(report: &mut Report, name: &str, resources: &Value, path: &Path) {
    let Some(claim) = name.strip_prefix("claim:") else {
        if resources.at("requests").given(name).is_none() {
            report.invalid(path, name, "must match one of the container's resource requests");
        }
        return;
    };
    let wanted = claim.split_once('/').unwrap_or((claim, ""));
    if !resources.list("claims").iter().any(|claim| (claim.text("name"), claim.text("request")) == wanted) {
        let text = "must match one of the container's resource claims in a format 'claim:<claimName>/<request>' or \
                    'claim:<claimName>' if request is empty";
        report.invalid(path, name, text);
    }
}

/// Claims that were made for the Pod belong to entries of its spec.
fn claim_statuses(report: &mut Report, status: &Value, spec: &Value, path: &Path) {
    let list = status.list("resourceClaimStatuses");
    for (at, entry) in list.iter().enumerate() {
        let path = path.index(at);
        let name = entry.text("name");
        if !spec.list("resourceClaims").iter().any(|claim| claim.text("name") == name) {
            let text = "must match the name of an entry in `spec.resourceClaims`";
            report.invalid(&path.child("name"), name, text);
        }
        if list[..at].iter().any(|other| other.text("name") == name) {
            report.duplicate(&path.child("name"), name);
        }
        if let Some(claim) = entry.given("resourceClaimName").and_then(Value::as_str) {
            report.all_invalid(&path.child("name"), claim, names::dns_subdomain(claim));
        }
    }
}

/// The claim for extended resources serves what containers have asked for. One
/// resource of a container may be served by several requests.
fn extended_claim(report: &mut Report, claim: &Value, spec: &Value, path: &Path) {
    let (mappings, listed) = (claim.list("requestMappings"), path.child("requestMappings"));
    if mappings.is_empty() {
        report.required(&listed, "at least one request mapping is required");
    }
    let containers = spec.list("containers").iter().chain(spec.list("initContainers"));
    let containers: BTreeMap<&str, &Value> = containers.map(|one| (one.text("name"), one)).collect();
    let mut seen = BTreeSet::new();
    for (at, mapping) in mappings.iter().enumerate() {
        let here = listed.index(at);
        let (name, resource) = (mapping.text("containerName"), mapping.text("resourceName"));
        let request = mapping.text("requestName");
        let asked = containers.get(name).map(|one| one.at("resources").at("requests"));
        if asked.is_none() {
            let text = "must match the name of an entry in spec.initContainers.name or spec.containers.name";
            report.invalid(&here.child("containerName"), name, text);
        } else if asked.and_then(|requests| requests.given(resource)).is_none() {
            let text = "must match the extended resource name of an entry in spec.initContainers.resources.requests \
                        or spec.containers.resources.requests";
            report.invalid(&here.child("resourceName"), resource, text);
        }
        if !seen.insert((name, resource, request)) {
            report.duplicate(&here.child("containerName"), name);
            report.duplicate(&here.child("resourceName"), resource);
        }
        report.all_invalid(&path.child("requestName"), request, names::dns_label(request));
    }
    match claim.text("resourceClaimName") {
        "" => report.required(&path.child("resourceClaimName"), ""),
        name => report.all_invalid(&path.child("resourceClaimName"), name, names::dns_subdomain(name)),
    }
}

fn addresses(report: &mut Report, status: &Value, field: &str, path: &Path) {
    let list = status.list(field);
    let path = path.child(field);
    for (at, entry) in list.iter().enumerate() {
        rules::ip(report, entry.text("ip"), &path.index(at));
    }
    if list.len() > 1 && !rules::one_of_each_family(list.iter().map(|entry| entry.text("ip"))) {
        report.invalid(&path, status.at(field).clone(), "may specify no more than one IP for each IP family");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::object;

    #[test]
    fn the_claim_for_extended_resources_serves_what_is_asked_for() {
        let spec = json!({"containers": [{"name": "a", "resources": {"requests": {"x.io/gpu": "1"}}}]});
        let of = |container: &str, resource: &str, request: &str| json!({"containerName": container, "resourceName": resource, "requestName": request});
        let good = of("a", "x.io/gpu", "r");
        for (mappings, name, problems) in [
            (json!([good, of("a", "x.io/gpu", "s")]), "c", 0),
            (json!([]), "", 2),
            (json!([good, good]), "c", 2),
            (json!([of("b", "x.io/gpu", "r"), of("a", "cpu", "R")]), "C", 4),
        ] {
            let status = json!({EXTENDED: {"requestMappings": mappings, "resourceClaimName": name}});
            let (new, old) = (object(json!({"spec": spec, "status": status})), object(json!({"spec": spec})));
            assert_eq!(validate_status_update(&new, &old).len(), problems, "{status}");
        }
    }
}
