//! Address families of Services: what they ask for is settled by what the
//! cluster has, or refused.
//!
//! Rules and texts are those of upstream's allocator
//! (`pkg/registry/core/service/storage/alloc.go`).

use barque_api::{FieldError, Object, StatusError};
use serde_json::{Value, json};

use super::Target;

const IPV4: &str = "IPv4";
const IPV6: &str = "IPv6";
const SINGLE: &str = "SingleStack";
const REQUIRED: &str = "RequireDualStack";
const PREFERRED: &str = "PreferDualStack";
const POLICY: &[&str] = &["spec", "ipFamilyPolicy"];
pub(super) const FAMILIES: &[&str] = &["spec", "ipFamilies"];
pub(super) const ADDRESSES: &[&str] = &["spec", "clusterIPs"];

/// The texts of a list.
pub(super) fn texts(service: &Object, path: &[&str]) -> Vec<String> {
    let list = service.get(path).and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Settles policy and families of a Service that has, or may have, addresses,
/// and lets go of the second address if there is to be one only. `served` are the
/// families that the cluster has, the default one first.
pub(super) fn settle(
    target: &Target,
    served: &[&str],
    old: Option<&Object>,
    service: &mut Object,
) -> Result<(), StatusError> {
    let same = |old: &Object| {
        let paths: [&[&str]; 4] = [&["spec", "type"], POLICY, FAMILIES, ADDRESSES];
        paths.iter().all(|path| old.get(path) == service.get(path))
    };
    // What was a wish stays settled, whoever the Service selects by now and
    // whatever the cluster has.
    if service.text(POLICY) == PREFERRED && old.is_some_and(same) {
        return Ok(());
    }
    let mut addresses = texts(service, ADDRESSES);
    let is_headless = addresses.first().is_some_and(|address| address == "None");
    let selector = service.get(&["spec", "selector"]).and_then(Value::as_object);
    // Whoever writes its endpoints decides what they are.
    let is_open = is_headless && selector.is_none_or(serde_json::Map::is_empty);
    if service.text(POLICY).is_empty() {
        service.set(POLICY, json!(if is_open { REQUIRED } else { SINGLE }));
    }
    let policy = service.text(POLICY).to_owned();
    let mut families = texts(service, FAMILIES);
    let mut errors = Vec::new();
    let mut refuse_policy = |why: &str| {
        errors.push(FieldError::invalid("spec.ipFamilyPolicy", &json!(policy), why));
    };
    if let Some(old) = old {
        for (list, path, what) in [(&mut addresses, ADDRESSES, "cluster IP"), (&mut families, FAMILIES, "IP family")] {
            let before = texts(old, path);
            if policy == SINGLE && *list == before {
                list.truncate(1);
            } else if policy != SINGLE && !list.is_empty() && list.len() < before.len() {
                refuse_policy(&format!("must be 'SingleStack' to release the secondary {what}"));
            }
        }
    }
    for (count, what) in [(addresses.len(), "cluster IPs"), (families.len(), "IP families")] {
        if policy == SINGLE && count > 1 {
            let others = "must be 'RequireDualStack' or 'PreferDualStack'";
            refuse_policy(&format!("{others} when multiple {what} are specified"));
        }
    }
    for (at, address) in addresses.iter().enumerate().skip(families.len()).filter(|_| !is_headless) {
        let family = if address.contains(':') { IPV6 } else { IPV4 };
        if served.contains(&family) {
            families.push(family.to_owned());
        } else {
            let why = format!("{family} is not configured on this cluster");
            errors.push(FieldError::invalid(format!("spec.clusterIPs[{at}]"), &json!(addresses), &why));
        }
    }
    // What follows from a mistake is not told as well.
    if !is_open && errors.is_empty() {
        if policy == REQUIRED && served.len() < 2 {
            let why = "this cluster is not configured for dual-stack services";
            errors.push(FieldError::invalid("spec.ipFamilyPolicy", &json!(policy), why));
        }
        for (at, family) in families.iter().enumerate().filter(|(_, family)| !served.contains(&family.as_str())) {
            let field = format!("spec.ipFamilies[{at}]");
            errors.push(FieldError::invalid(field, &json!(family), "not configured on this cluster"));
        }
    }
    if !errors.is_empty() {
        return Err(target.invalid(&target.name, &errors));
    }
    if families.is_empty() {
        families.extend(served.first().map(|family| (*family).to_owned()));
    }
    if policy != SINGLE && families.len() == 1 && (is_open || served.len() == 2) {
        families.push(if families[0] == IPV4 { IPV6 } else { IPV4 }.to_owned());
    }
    service.set(FAMILIES, json!(families));
    if !addresses.is_empty() {
        service.set(ADDRESSES, json!(addresses));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: &[&str] = &[IPV4, IPV6];

    /// Policy, families and addresses of a Service, or why there are none.
    fn settled(served: &[&str], spec: Value, old: Option<Value>) -> Result<Value, String> {
        let registry = barque_api::kinds::builtin();
        let row = registry.by_kind("", "v1", "Service").expect("a built-in kind");
        let object = |spec: Value| Object::from_value(json!({"spec": spec})).expect("an object");
        let (mut service, old) = (object(spec), old.map(object));
        settle(&Target::new(row, "default", "s"), served, old.as_ref(), &mut service)
            .map(|()| json!([service.text(POLICY), service.get(FAMILIES), texts(&service, ADDRESSES)]))
            .map_err(|error| error.message)
    }

    #[test]
    fn wishes_are_kept_or_refused() {
        for (spec, expected) in [
            (json!({}), json!(["SingleStack", ["IPv4"], []])),
            (json!({"ipFamilyPolicy": "PreferDualStack"}), json!(["PreferDualStack", ["IPv4"], []])),
            (json!({"clusterIPs": ["None"], "selector": {"a": "b"}}), json!(["SingleStack", ["IPv4"], ["None"]])),
            (json!({"clusterIPs": ["None"]}), json!(["RequireDualStack", ["IPv4", "IPv6"], ["None"]])),
            (
                json!({"clusterIPs": ["None"], "ipFamilyPolicy": "SingleStack"}),
                json!(["SingleStack", ["IPv4"], ["None"]]),
            ),
        ] {
            assert_eq!(settled(&[IPV4], spec.clone(), None), Ok(expected), "{spec}");
        }
        for (spec, expected) in [
            (
                json!({"ipFamilyPolicy": "RequireDualStack"}),
                "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": this cluster is not configured for \
                 dual-stack services",
            ),
            (
                json!({"ipFamilies": ["IPv6"]}),
                "spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster",
            ),
            (json!({"clusterIPs": ["fd00::5"]}), "IPv6 is not configured on this cluster"),
            (json!({"ipFamilies": ["IPv4", "IPv6"]}), "when multiple IP families are specified"),
        ] {
            let error = settled(&[IPV4], spec.clone(), None).expect_err("refused");
            assert!(error.contains(expected), "{spec}: {error}");
        }
    }

    #[test]
    fn a_cluster_of_the_newer_family_has_no_other() {
        assert_eq!(settled(&[IPV6], json!({}), None), Ok(json!(["SingleStack", ["IPv6"], []])));
        let error = settled(&[IPV6], json!({"clusterIPs": ["10.0.0.5"]}), None).expect_err("refused");
        assert!(error.contains("IPv4 is not configured on this cluster"), "{error}");
    }

    #[test]
    fn a_cluster_of_both_families_gives_what_is_asked_for() {
        for (spec, expected) in [
            (json!({}), json!(["SingleStack", ["IPv4"], []])),
            (json!({"ipFamilies": ["IPv6"]}), json!(["SingleStack", ["IPv6"], []])),
            (json!({"clusterIPs": ["fd00::5"]}), json!(["SingleStack", ["IPv6"], ["fd00::5"]])),
            (json!({"ipFamilyPolicy": "PreferDualStack"}), json!(["PreferDualStack", ["IPv4", "IPv6"], []])),
            (
                json!({"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6"]}),
                json!(["RequireDualStack", ["IPv6", "IPv4"], []]),
            ),
            (
                json!({"ipFamilyPolicy": "PreferDualStack", "clusterIPs": ["fd00::5"]}),
                json!(["PreferDualStack", ["IPv6", "IPv4"], ["fd00::5"]]),
            ),
        ] {
            assert_eq!(settled(BOTH, spec.clone(), None), Ok(expected), "{spec}");
        }
        let error = settled(BOTH, json!({"clusterIPs": ["10.0.0.5", "fd00::5"]}), None).expect_err("refused");
        assert!(error.contains("when multiple cluster IPs are specified"), "{error}");
    }

    #[test]
    fn a_service_changes_the_number_of_its_families() {
        let spec = |policy: &str, families: &[&str], addresses: &[&str]| json!({"ipFamilyPolicy": policy, "ipFamilies": families, "clusterIPs": addresses});
        let two = ["10.0.0.5", "fd00::5"];
        for (old, new, expected) in [
            (spec(REQUIRED, BOTH, &two), spec(SINGLE, BOTH, &two), json!([SINGLE, [IPV4], ["10.0.0.5"]])),
            (
                spec(SINGLE, &[IPV4], &two[..1]),
                spec(REQUIRED, &[IPV4], &two[..1]),
                json!([REQUIRED, BOTH, ["10.0.0.5"]]),
            ),
            // The cluster has got its second family since.
            (
                spec(PREFERRED, &[IPV4], &two[..1]),
                spec(PREFERRED, &[IPV4], &two[..1]),
                json!([PREFERRED, [IPV4], ["10.0.0.5"]]),
            ),
        ] {
            assert_eq!(settled(BOTH, new, Some(old)), Ok(expected));
        }
        let headless = |policy: &str| spec(policy, BOTH, &["None"]);
        let single = settled(&[IPV4], headless(SINGLE), Some(headless(REQUIRED)));
        assert_eq!(single, Ok(json!([SINGLE, [IPV4], ["None"]])));
        let fewer = json!({"ipFamilyPolicy": REQUIRED, "ipFamilies": [IPV4], "clusterIPs": ["None"]});
        let error = settled(BOTH, fewer, Some(headless(REQUIRED))).expect_err("refused");
        assert!(error.contains("must be 'SingleStack' to release the secondary IP family"), "{error}");
    }

    #[test]
    fn a_service_may_begin_to_select() {
        let old = json!({"clusterIPs": ["None"], "ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv4", "IPv6"]});
        let mut new = old.clone();
        new["selector"] = json!({"a": "b"});
        assert_eq!(settled(&[IPV4], new, Some(old)), Ok(json!(["PreferDualStack", ["IPv4", "IPv6"], ["None"]])));
    }
}
