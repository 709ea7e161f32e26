//! Fits a Compose project into a namespace that is a team's, or has other projects. Pure.

use barque_api::compose::DNS_NAMES;
use barque_api::validation::Fields as _;
use serde_json::{Value, json};

fn project(object: &Value) -> &str {
    object.at("metadata").at("labels").text("app.kubernetes.io/part-of")
}

fn aliases(service: &Value) -> impl Iterator<Item = &str> {
    service.at("metadata").at("annotations").text(DNS_NAMES).split(',').filter(|name| !name.is_empty())
}

/// A name that the project is about to gain, with the other project that has it. No object stands for such a name,
/// so the release's check of ownership misses it.
pub fn taken_name<'a>(objects: &'a [Value], services: &'a [Value]) -> Option<(&'a str, &'a str)> {
    let mut wanted = objects.iter().flat_map(|object| aliases(object).map(move |name| (name, object)));
    wanted.find_map(|(name, object)| {
        let holders = || services.iter().filter(|service| aliases(service).any(|it| it == name));
        let is_own =
            |it: &Value| project(it) == project(object) || it["metadata"]["name"] == object["metadata"]["name"];
        holders().next().filter(|_| !holders().any(is_own)).map(|other| (name, project(other)))
    })
}

/// NetworkPolicies that open the published ports, which a team's policy closes. A confined service has its own.
pub fn openings(objects: &[Value]) -> Vec<Value> {
    let is_published =
        |it: &&Value| it["kind"] == "Service" && matches!(it.at("spec").text("type"), "LoadBalancer" | "NodePort");
    let policy = |service: &Value| {
        let port = |it: &Value| json!({"port": it.given("targetPort").unwrap_or(&it["port"]), "protocol": it["protocol"].as_str().unwrap_or("TCP")});
        let ports: Vec<Value> = service.at("spec").list("ports").iter().map(port).collect();
        let unconfined = json!([{"key": barque_compose::CONFINED, "operator": "DoesNotExist"}]);
        let pods = json!({"matchLabels": service["spec"]["selector"], "matchExpressions": unconfined});
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": service["metadata"],
            "spec": {"podSelector": pods, "policyTypes": ["Ingress"], "ingress": [{"ports": ports}]},
        })
    };
    objects.iter().filter(is_published).map(policy).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(project: &str, names: &str) -> Value {
        let labels = json!({"app.kubernetes.io/part-of": project});
        json!({"kind": "Service", "metadata": {"name": project, "labels": labels, "annotations": {DNS_NAMES: names}}})
    }

    #[test]
    fn a_project_gains_no_name_of_another() {
        let own = [service("b", "x,my_db")];
        assert_eq!(taken_name(&own, &[service("a", "my_db")]), Some(("my_db", "a")));
        assert_eq!(taken_name(&own, &[service("a", "my_db"), service("b", "my_db")]), None);
        assert_eq!(taken_name(&[service("b", "")], &[service("a", "")]), None);
    }

    #[test]
    fn only_published_ports_are_opened() {
        let mut published = service("a", "");
        published["spec"] =
            json!({"type": "LoadBalancer", "selector": {"a": "b"}, "ports": [{"port": 8081, "targetPort": 80}]});
        let [policy] = &openings(&[service("a", ""), published])[..] else { panic!("expected one policy") };
        assert_eq!(policy["spec"]["ingress"], json!([{"ports": [{"port": 80, "protocol": "TCP"}]}]));
    }
}
