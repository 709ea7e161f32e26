//! `barque diff`: what an apply would change, according to a dry run on the server.

use std::error::Error;
use std::time::Duration;

use barque_admin::remote::RemoteArgs;
use barque_admin::routes::releases::Item;
use barque_api::world::World;
use barque_api::yaml::encode_yaml;
use barque_process::out;
use clap::Args;
use serde_json::{Value, json};
use similar::TextDiff;

use super::first::First;
use super::request::{Request, RequestArgs, Watch};
use super::sources::{SourceArgs, Sources};
use crate::cmd::release::cluster::Cluster;

/// The server's own members of `metadata`.
const BOOKKEEPING: [&str; 5] = ["creationTimestamp", "generation", "managedFields", "resourceVersion", "uid"];
/// It repeats the whole object, a Secret's values included.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// After this long, the diff of one object is completed coarsely.
const DIFF_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `barque diff`.
#[derive(Debug, Args)]
pub struct DiffArgs {
    #[command(flatten)]
    sources: SourceArgs,
    #[command(flatten)]
    request: RequestArgs,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// No failure, but it has an exit code of its own.
#[derive(Debug, thiserror::Error)]
#[error("the cluster differs from the files")]
pub struct Differs;

/// Runs the command.
pub async fn run(args: DiffArgs) -> Result<(), Box<dyn Error>> {
    let mut sources = Sources::read(&args.sources, true, args.request.prune)?;
    let clusters = Cluster::open_all(&args.remote)?;
    sources.prepare(&clusters, false).await?;
    let key = World::system().new_uid();
    let request = Request {
        args: &args.request,
        watch: Watch::default(),
        dry_run: true,
        key: &key,
        tickets: &[],
        checks_images: false,
    };
    let mut output = String::new();
    for cluster in &clusters {
        let manifests = sources.manifests(Some(cluster), true).await?;
        let plan = First { cluster, manifests: &manifests, request }.checkable().await?;
        let applied = request.apply(cluster, &plan.manifests()).await?;
        for item in applied.items {
            output.push_str(&diff(&cluster.prefix, item));
        }
        for name in &applied.pruned {
            output.push_str(&format!("{}{name} would be pruned\n", cluster.prefix));
        }
        output.push_str(&plan.lines(&cluster.prefix));
    }
    out!("{output}");
    if output.is_empty() { Ok(()) } else { Err(Differs.into()) }
}

fn diff(prefix: &str, item: Item) -> String {
    let name = format!("{prefix}{}", item.name);
    let (mut before, mut after) = match (item.result.as_str(), item.previous, item.object) {
        ("unchanged", ..) => return String::new(),
        ("created", _, Some(after)) => (Value::Null, after),
        ("configured", Some(before), Some(after)) => (before, after),
        // Without both versions, nothing can be compared.
        (result, ..) => return format!("{name} would be {result}\n"),
    };
    if is_secret(&after) {
        mask(&mut before, &mut after);
    }
    let [before, after] = [before, after].map(yaml);
    let lines = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(before.as_str(), after.as_str());
    let mut unified = lines.unified_diff();
    unified.header(&format!("{name} (cluster)"), &format!("{name} (files)"));
    unified.to_string()
}

fn is_secret(object: &Value) -> bool {
    object["apiVersion"] == "v1" && object["kind"] == "Secret"
}

/// Hides the values that Secrets had before a dry run, in the response to an apply.
pub(super) fn mask_previous(response: &mut Value) {
    for item in response.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
        if !is_secret(&item["previous"]) {
            continue;
        }
        let mut after = item["object"].clone();
        let previous = &mut item["previous"];
        mask(previous, &mut after);
        if let Some(Value::Object(annotations)) = previous.pointer_mut("/metadata/annotations") {
            annotations.remove(LAST_APPLIED);
        }
    }
}

/// Hides a Secret's values, but not which of them differ.
fn mask(before: &mut Value, after: &mut Value) {
    let (old, new) = (before["data"].clone(), after["data"].clone());
    for (secret, other, marker) in [(before, new, "*** (before)"), (after, old, "*** (after)")] {
        for (key, value) in secret.get_mut("data").and_then(Value::as_object_mut).into_iter().flatten() {
            let differs = other.get(key.as_str()).is_some_and(|other| *other != *value);
            *value = json!(if differs { marker } else { "***" });
        }
    }
}

/// An object without its status and bookkeeping; empty for none.
fn yaml(object: Value) -> String {
    let Value::Object(mut object) = object else { return String::new() };
    object.remove("status");
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|key, _| !BOOKKEEPING.contains(&key.as_str()));
        if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
            annotations.remove(LAST_APPLIED);
            if annotations.is_empty() {
                metadata.remove("annotations");
            }
        }
    }
    encode_yaml(&Value::Object(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(version: &str, data: Value) -> Value {
        let annotations = json!({LAST_APPLIED: data.to_string()});
        let metadata = json!({"name": "s", "resourceVersion": version, "annotations": annotations});
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})
    }

    fn shown(result: &str, previous: Option<Value>, object: Value) -> String {
        let (name, result) = ("secret/s".to_owned(), result.to_owned());
        diff("", Item { name, result, previous, object: Some(object), ..Item::default() })
    }

    #[test]
    fn a_secret_shows_which_values_change_but_none_of_them() {
        let before = secret("1", json!({"same": "hidden1", "changed": "hidden2", "removed": "hidden3"}));
        let after = secret("2", json!({"same": "hidden1", "changed": "hidden4"}));
        let text = shown("configured", Some(before), after.clone());
        assert!(text.starts_with("--- secret/s (cluster)\n+++ secret/s (files)\n"), "{text}");
        let keys = |sign: &str| -> Vec<String> {
            text.lines().filter_map(|line| Some(line.strip_prefix(sign)?.split_once(':')?.0.to_owned())).collect()
        };
        assert_eq!(keys("-  "), ["changed", "removed"], "{text}");
        assert_eq!(keys("+  "), ["changed"], "{text}");
        let created = shown("created", None, after);
        assert!(created.contains("+kind: Secret") && !created.contains("hidden") && !text.contains("hidden"));
    }

    #[test]
    fn json_output_has_no_previous_value_of_a_secret() {
        let before = secret("1", json!({"same": "hidden1", "changed": "hidden2", "removed": "hidden3"}));
        let after = secret("2", json!({"same": "hidden1", "changed": "new"}));
        let others = [json!({"previous": {"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "b"}}}), json!({})];
        let mut response = json!({"items": [others[0], others[1], {"previous": before, "object": after}]});
        mask_previous(&mut response);
        let items = response["items"].as_array().unwrap();
        assert_eq!(items[..2], others);
        assert_eq!(items[2]["previous"]["data"], json!({"same": "***", "changed": "*** (before)", "removed": "***"}));
        assert!(!items[2]["previous"].to_string().contains("hidden"));
        assert_eq!(items[2]["object"], after);
    }

    #[test]
    fn bookkeeping_is_no_difference_but_a_change_that_cannot_be_shown_is_one() {
        assert_eq!(shown("configured", Some(secret("1", json!({}))), secret("2", json!({}))), "");
        assert_eq!(shown("configured", None, secret("2", json!({}))), "secret/s would be configured\n");
    }
}
