//! Addresses and networks that not every program reads alike (an IPv4 address
//! within IPv6, bits beyond the prefix) were allowed once, and so was a wish that
//! nobody fulfils. New ones are refused; an object that has one keeps it.

use crate::names::AMBIGUOUS;
use crate::status::FieldError;

/// Said of init containers that shall begin anew for other resources although
/// they are no sidecars.
pub(super) const BEGINS_ANEW: &str = "must not be set to 'RestartContainer' for non-sidecar initContainers";

/// Forgives a changed object such values if it had them before: `before` tells
/// what is wrong with it as it was.
pub fn forgive_known(errors: &mut Vec<FieldError>, before: impl FnOnce() -> Vec<FieldError>) {
    let was_allowed =
        |error: &FieldError| AMBIGUOUS.iter().chain([&BEGINS_ANEW]).any(|text| error.message.ends_with(text));
    if !errors.iter().any(was_allowed) {
        return;
    }
    // The message has the value; where in the object it stands does not matter.
    let before = before();
    errors.retain(|error| !was_allowed(error) || before.iter().all(|known| known.message != error.message));
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::kinds;
    use crate::testing::{object, texts};

    fn problems(group: &str, kind: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
        let registry = kinds::builtin();
        let strategy = &registry.by_kind(group, "v1", kind).expect("a row").strategy;
        let check = |value: &Value| {
            let mut object = object(value.clone());
            (strategy.default)(&mut object);
            (strategy.validate)(&object)
        };
        let mut errors = check(new);
        if let Some(old) = old {
            forgive_known(&mut errors, || check(old));
        }
        texts(errors)
    }

    #[test]
    fn ambiguous_values_are_refused_unless_they_were_there() {
        let balancer = |ranges: &[&str]| json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 80}], "loadBalancerSourceRanges": ranges}});
        let beyond = "\"10.0.0.1/8\": must not have bits set beyond the prefix length";
        let (old, new) = (balancer(&["10.0.0.1/8"]), balancer(&["10.1.0.0/16", "10.0.0.1/8"]));
        assert_eq!(
            problems("", "Service", &new, None),
            [format!("spec.LoadBalancerSourceRanges[1]: Invalid value: {beyond}")]
        );
        assert_eq!(problems("", "Service", &new, Some(&old)), Vec::<String>::new());
        let mapped = balancer(&["::ffff:10.0.0.0/104"]);
        assert_eq!(problems("", "Service", &mapped, Some(&old)).len(), 1, "it is new");

        let external = json!({"spec": {"ports": [{"port": 80}], "externalIPs": ["::ffff:1.2.3.4", "010.0.0.1"]}});
        assert_eq!(
            problems("", "Service", &external, None),
            [
                "spec.externalIPs[0]: Invalid value: \"::ffff:1.2.3.4\": must not be an IPv4-mapped IPv6 address",
                "spec.externalIPs[1]: Invalid value: \"010.0.0.1\": must not have leading 0s",
            ]
        );
        let endpoints = json!({"subsets": [{"addresses": [{"ip": "::ffff:1.2.3.4"}], "ports": [{"port": 80}]}]});
        assert_eq!(problems("", "Endpoints", &endpoints, None).len(), 1);
        assert_eq!(problems("", "Endpoints", &endpoints, Some(&endpoints)), Vec::<String>::new());
        let node = json!({"spec": {"podCIDRs": ["10.0.0.1/24"]}});
        assert_eq!(problems("", "Node", &node, None).len(), 1);
        let containers = json!([{"name": "c", "image": "i"}]);
        let aliases = json!([{"ip": "::ffff:1.2.3.4", "hostnames": ["a"]}]);
        let policy = json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
        let init = json!([{"name": "i", "image": "i", "resizePolicy": policy}]);
        for more in [json!({"hostAliases": aliases}), json!({"initContainers": init})] {
            let mut pod = json!({"metadata": {"name": "a"}, "spec": more});
            pod["spec"]["containers"] = containers.clone();
            assert_eq!(problems("", "Pod", &pod, None).len(), 1, "{pod}");
            assert_eq!(problems("", "Pod", &pod, Some(&pod)), Vec::<String>::new());
        }
    }
}
