//! Warns before a rendered chart replaces a password that a database on a claim still expects.
//!
//! Charts keep what they have generated with `lookup`, which finds nothing in a plain `helm template`.

use barque_api::hooks::{accompanies, is_hook, name};
use barque_api::validation::Fields as _;
use barque_process::errors::chain;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::hooks::client::Client;
use crate::cmd::release::hooks::inputs::{claims, id, named};

const ADVICE: &str = "If the chart generates these values, the data may still need the old ones. \
                      A rollback of this revision brings them back. After that, and to keep them, render the \
                      chart with --dry-run=server --take-ownership";

/// Names keys, never values.
pub async fn warn(cluster: &Cluster, client: Client<'_>, objects: &[Value]) {
    for (secret, workload) in at_risk(objects, client.namespace) {
        let subject = format!("{}, which {} uses with a claim", name(secret), name(workload));
        let warning = match client.live(secret).await {
            Ok(None) => continue,
            Ok(Some(live)) => match replaced_keys(secret, &live).as_slice() {
                [] => continue,
                keys => format!("this apply replaces {} in {subject}", keys.join(", ")),
            },
            Err(error) => format!("cannot tell whether this apply changes {subject}: {}", chain(&error)),
        };
        cluster.note(format!("Warning: {warning}. {ADVICE}").replace(char::is_control, " "));
    }
}

/// Helm adds no label when it only renders, but by convention charts do.
fn is_of_chart(object: &Value) -> bool {
    let labels = object.at("metadata").at("labels");
    labels.given("helm.sh/chart").is_some()
        || ["app.kubernetes.io/managed-by", "heritage"].into_iter().any(|label| labels.text(label) == "Helm")
}

/// The Secrets of a chart, each with a workload that reads it and has a claim. Charts often leave a Secret without
/// labels, so any object may show that the files are a chart.
fn at_risk<'a>(objects: &'a [Value], namespace: &str) -> Vec<(&'a Value, &'a Value)> {
    if !objects.iter().any(is_of_chart) {
        return Vec::new();
    }
    let has_data = |workload: &&Value| {
        // A StatefulSet that is scaled to 0 keeps its claims.
        !workload.at("spec").list("volumeClaimTemplates").is_empty() || !claims(workload, namespace).is_empty()
    };
    let workloads: Vec<&Value> = objects.iter().filter(has_data).collect();
    let mut found = Vec::new();
    for secret in objects.iter().filter(|object| object["apiVersion"] == "v1" && object["kind"] == "Secret") {
        // An install hook is not applied again.
        if is_hook(secret) && !accompanies(secret, "upgrade") {
            continue;
        }
        let own = id(secret, namespace);
        let reads = |workload: &Value| named(workload, namespace).iter().any(|(_, input)| id(input, namespace) == own);
        found.extend(workloads.iter().copied().find(|workload| reads(workload)).map(|workload| (secret, workload)));
    }
    found
}

/// The keys of a live Secret to which a manifest gives another value.
fn replaced_keys<'a>(manifest: &Value, live: &'a Value) -> Vec<&'a str> {
    let wanted = |key: &str| match manifest.at("stringData").at(key).as_str() {
        Some(text) => Some(STANDARD.encode(text)),
        None => manifest.at("data").at(key).as_str().map(|encoded| encoded.replace(['\r', '\n'], "")),
    };
    let mut keys = Vec::new();
    for (key, value) in live.entries("data") {
        if wanted(key).is_some_and(|new| value.as_str() != Some(new.as_str())) {
            keys.push(key);
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_another_value_replaces_a_key() {
        let live = json!({"data": {"password": "b2xk"}});
        for (manifest, is_replaced) in [
            (json!({"data": {"password": "b2xk\n", "added": "bmV3"}}), false),
            (json!({"data": {"password": "bmV3"}}), true),
            (json!({"data": {"password": "bmV3"}, "stringData": {"password": "old"}}), false),
            (json!({"stringData": {"password": "new"}}), true),
            (json!({}), false),
        ] {
            assert_eq!(replaced_keys(&manifest, &live) == ["password"], is_replaced, "{manifest}");
        }
    }

    #[test]
    fn a_secret_is_at_risk_in_a_chart_with_a_claim() {
        let (helm, none) = (json!({"app.kubernetes.io/managed-by": "Helm"}), json!({}));
        let claim = json!([{"persistentVolumeClaim": {"claimName": "data"}}]);
        for (labels, annotations, volumes, read, expected) in [
            (&helm, &none, &claim, "db", 1),
            (&helm, &json!({"helm.sh/hook": "pre-install,pre-upgrade"}), &claim, "db", 1),
            (&helm, &json!({"helm.sh/hook": "pre-install"}), &claim, "db", 0),
            (&none, &none, &claim, "db", 0),
            (&helm, &none, &json!([]), "db", 0),
            (&helm, &none, &claim, "other", 0),
        ] {
            let pod = json!({"volumes": volumes, "containers": [{"envFrom": [{"secretRef": {"name": read}}]}]});
            let objects = [
                json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "annotations": annotations}}),
                json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db", "labels": labels},
                       "spec": {"template": {"spec": pod}}}),
            ];
            assert_eq!(at_risk(&objects, "shop").len(), expected, "{objects:?}");
        }
    }
}
