//! `barque ps`.

use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::releases::{Phase, RevisionId};
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::machine::{all_lack_services, without_services};
use barque_api::manifest::PINNED;
use barque_api::names::image_tag;
use barque_process::{errln, out};
use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};

use super::error::ReleaseError;
use super::loopback::{Skipped, bindings};
use super::objects::{Release, Scope, list, selects, text, title};
use crate::cmd::output::{Output, table};
use crate::cmd::remedy::{Remedy, relayed};

/// The nodes that are asked whether they have Services.
const SAMPLED_NODES: usize = 20;

/// Arguments of `barque ps`.
#[derive(Debug, Args)]
pub struct PsArgs {
    /// The release or Compose project [default: the current directory's].
    name: Option<String>,
    #[command(flatten)]
    scope: Scope,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

fn joined(items: impl IntoIterator<Item = String>) -> String {
    let mut all: Vec<String> = items.into_iter().filter(|item| !item.is_empty()).collect();
    all.sort();
    all.dedup();
    if all.is_empty() { "-".to_owned() } else { all.join(",") }
}

/// A table leaves out the digest beside a tag, if `barque apply` pins the workload's images.
fn shown(image: &str, object: &Value, output: Output) -> String {
    let is_pinned = object["metadata"]["annotations"][PINNED] == "true";
    let pin = image.split_once('@').filter(|_| is_pinned && output != Output::Json && !image_tag(image).is_empty());
    pin.map_or(image, |(tagged, _)| tagged).to_owned()
}

fn workload(object: &Value, pods: &[Value], release: &Release, output: Output) -> Value {
    let count = |pointer: &str| object.pointer(pointer).and_then(Value::as_u64);
    let (ready, wanted) = match text(object, "/kind") {
        "DaemonSet" => (count("/status/numberReady"), count("/status/desiredNumberScheduled")),
        "Job" => (count("/status/succeeded"), count("/spec/completions")),
        _ => (count("/status/readyReplicas"), count("/spec/replicas")),
    };
    let own = || pods.iter().filter(|pod| selects(object, pod));
    let restarts: u64 =
        own().flat_map(|pod| list(pod, "/status/containerStatuses")).filter_map(|it| it["restartCount"].as_u64()).sum();
    let state = match release.health(object) {
        Some(known) if known.state == "Deleted" => "replaced since this revision".to_owned(),
        // To a rollout, a workload without replicas is complete.
        Some(known) if known.state == "Healthy" && object["spec"]["replicas"] == 0 => "stopped".to_owned(),
        Some(known) if known.message.is_empty() => known.state.to_lowercase(),
        Some(known) => known.message.clone(),
        None => "no longer in the files".to_owned(),
    };
    let images =
        list(object, "/spec/template/spec/containers").iter().map(|it| shown(text(it, "/image"), object, output));
    json!({
        "name": title(object), "ready": format!("{}/{}", ready.unwrap_or(0), wanted.unwrap_or(1)),
        "restarts": restarts.to_string(), "nodes": joined(own().map(|pod| text(pod, "/spec/nodeName").to_owned())),
        "images": joined(images),
        "state": state,
    })
}

/// Whether the load balancer has refused a Service one of its ports.
fn is_refused(service: &Value, port: &Value) -> bool {
    let mut listed = list(service, "/status/loadBalancer/ingress/0/ports").iter();
    listed.any(|it| it["port"] == port["port"] && it["protocol"] == port["protocol"] && !it["error"].is_null())
}

/// Until an Ingress has an address, its host name leads to whatever else is on port 80. Other controllers than the
/// add-on may serve it without writing one.
fn awaits_addon(object: &Value) -> bool {
    let annotated = object["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str();
    let class = object["spec"]["ingressClassName"].as_str().or(annotated);
    object["kind"] == "Ingress"
        && class.is_none_or(|class| class == "traefik")
        && list(object, "/status/loadBalancer/ingress").is_empty()
}

/// Outside, only addresses that answer. Node ports need nodes that have Services.
fn addresses(object: &Value, has_services: bool, skipped: &Skipped) -> Value {
    let name = text(object, "/metadata/name");
    let balancers = list(object, "/status/loadBalancer/ingress").iter();
    let balancers: Vec<&str> = balancers.filter_map(|it| it["ip"].as_str().or(it["hostname"].as_str())).collect();
    let bracketed = |host: &str| if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let (mut inside, mut outside) = (Vec::new(), Vec::new());
    for rule in list(object, "/spec/rules") {
        let Some(address) = balancers.first().copied().or((!awaits_addon(object)).then_some("ANY-NODE")) else { break };
        let host = rule["host"].as_str().map_or_else(|| bracketed(address), str::to_owned);
        let has_tls = list(object, "/spec/tls").iter().any(|tls| list(tls, "/hosts").contains(&rule["host"]));
        let scheme = if has_tls { "https" } else { "http" };
        outside.extend(list(rule, "/http/paths").iter().map(|it| format!("{scheme}://{host}{}", text(it, "/path"))));
    }
    for port in list(object, "/spec/ports") {
        let protocol = if port["protocol"] == "TCP" {
            String::new()
        } else {
            format!("/{}", text(port, "/protocol").to_lowercase())
        };
        inside.push(format!("{name}:{}{protocol}", port["port"]));
        if !balancers.is_empty() && !is_refused(object, port) {
            outside.extend(balancers.iter().map(|host| format!("{}:{}{protocol}", bracketed(host), port["port"])));
        } else if has_services {
            outside.extend(port["nodePort"].as_u64().map(|port| format!("ANY-NODE:{port}{protocol}")));
        }
    }
    let served = bindings(object).filter(|binding| skipped.note(object, *binding).is_none());
    outside.extend(served.map(|binding| binding.to_string()));
    inside.extend((object["kind"] == "Service" && inside.is_empty()).then(|| name.to_owned()));
    json!({"name": title(object), "inside": joined(inside), "outside": joined(outside)})
}

/// Whether a Service or an Ingress asks for access from outside, and has not got all of it.
fn is_unserved(object: &Value, has_services: bool) -> bool {
    let lacks_address = list(object, "/status/loadBalancer/ingress").is_empty();
    match text(object, "/spec/type") {
        "LoadBalancer" => lacks_address || list(object, "/spec/ports").iter().any(|port| is_refused(object, port)),
        "NodePort" => !has_services,
        _ => awaits_addon(object),
    }
}

/// Says how to reach what [`is_unserved`], or where to read why not.
fn advice(object: &Value, has_services: bool) -> String {
    let (namespace, name) = (text(object, "/metadata/namespace"), title(object));
    if !has_services {
        let why = without_services(namespace, text(object, "/metadata/name"), list(object, "/spec/ports"));
        format!("{name} has no address, {}", relayed(why))
    } else if object["kind"] == "Ingress" {
        let status = Remedy::new("barque cluster status", &[]);
        format!("{name} has no address from an ingress controller; see `{status}`")
    } else {
        let describe = Remedy::new("kubectl -n {} describe {}", &[namespace, &name]);
        format!("{name} lacks an address for some of its ports; see `{describe}`")
    }
}

/// Whether Services answer at any node. A user who may not list nodes is on a cluster with an administrator,
/// and is told of the node ports.
async fn has_services(remote: &Remote) -> Result<bool, RemoteError> {
    let listed = match remote.json(Method::GET, &format!("/api/v1/nodes?limit={SAMPLED_NODES}"), None).await {
        Err(RemoteError::Refused { code: 403, .. }) => return Ok(true),
        listed => listed?,
    };
    let nodes: Vec<Node> =
        list(&listed, "/items").iter().filter_map(|it| serde_json::from_value(it.clone()).ok()).collect();
    Ok(!all_lack_services(&nodes))
}

fn columns(rows: &[Value], fields: &[&str]) -> String {
    let cell = |row: &Value, field: &str| row[field].as_str().unwrap_or("-").replace(char::is_control, " ");
    let header = fields.iter().map(|field| field.to_uppercase()).collect();
    let rows = rows.iter().map(|row| fields.iter().map(|field| cell(row, field)).collect());
    table(&std::iter::once(header).chain(rows).collect::<Vec<Vec<String>>>())
}

/// Runs the command.
pub async fn run(args: PsArgs) -> Result<(), ReleaseError> {
    let release = Release::find(&args.scope, args.name.as_deref()).await?;
    let found = release.all_workloads().await?;
    let pods = release.pods(&found.iter().flatten().cloned().collect::<Vec<_>>()).await?;
    let row = |found: &Result<Value, String>| match found {
        Ok(object) => workload(object, &pods, &release, args.output),
        Err(name) => json!({"name": name, "state": "deleted"}),
    };
    let workloads: Vec<Value> = found.iter().map(row).collect();
    let routes = release.objects(&["services", "ingresses.networking.k8s.io"]).await?;
    // Such a Service only gives another one its address.
    let is_used_by_name = |route: &&Value| route["metadata"]["annotations"][barque_api::compose::ALL_PORTS].is_null();
    let routes: Vec<&Value> = routes.iter().flatten().filter(is_used_by_name).collect();
    let is_served = !routes.iter().any(|route| is_unserved(route, false)) || has_services(&release.remote).await?;
    for route in routes.iter().filter(|route| is_unserved(route, is_served)) {
        errln!("Note: {}.", advice(route, is_served));
    }
    let is_bound = routes.iter().any(|route| bindings(route).next().is_some());
    let skipped = if is_bound { Skipped::read(&release.remote).await? } else { Skipped::default() };
    for note in routes.iter().flat_map(|route| skipped.notes(route)) {
        errln!("Note: {note}.");
    }
    let routes: Vec<Value> = routes.into_iter().map(|route| addresses(route, is_served, &skipped)).collect();
    let RevisionId { namespace, name, revision } = &release.head.id;
    if release.head.phase == Phase::Failed {
        errln!("Warning: revision {revision} has failed: {}", release.head.message.replace(char::is_control, " "));
    }
    if args.output == Output::Json {
        let all = json!({"namespace": namespace, "name": name, "revision": revision, "workloads": workloads, "addresses": routes});
        out!("{all:#}\n");
        return Ok(());
    }
    out!("Release {namespace}/{name}, revision {revision}.\n\n");
    out!("{}", columns(&workloads, &["name", "ready", "restarts", "nodes", "images", "state"]));
    if !routes.is_empty() {
        out!("\n{}", columns(&routes, &["name", "inside", "outside"]));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_does_not_answer_is_not_shown() {
        let ports = json!([{"port": 80, "protocol": "TCP", "nodePort": 30_080}, {"port": 81, "protocol": "TCP"}]);
        let mut service = json!({"kind": "Service", "spec": {"type": "LoadBalancer", "ports": ports}});
        assert_eq!(addresses(&service, true, &Skipped::default())["outside"], "ANY-NODE:30080");
        assert_eq!(addresses(&service, false, &Skipped::default())["outside"], "-");
        let ports = json!([{"port": 80, "protocol": "TCP"}, {"port": 81, "protocol": "TCP", "error": "in use"}]);
        service["status"] = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.1", "ports": ports}]}});
        assert_eq!(addresses(&service, true, &Skipped::default())["outside"], "10.0.0.1:80");
        assert!(is_unserved(&service, true));

        let rule = json!({"host": "shop.test", "http": {"paths": [{"path": "/"}]}});
        let mut ingress = json!({"kind": "Ingress", "spec": {"rules": [rule]}});
        assert_eq!(addresses(&ingress, true, &Skipped::default())["outside"], "-");
        ingress["spec"]["ingressClassName"] = json!("nginx");
        assert_eq!(addresses(&ingress, true, &Skipped::default())["outside"], "http://shop.test/");
        ingress["spec"]["ingressClassName"] = json!("traefik");
        ingress["status"] = service["status"].clone();
        assert_eq!(addresses(&ingress, true, &Skipped::default())["outside"], "http://shop.test/");
    }

    #[test]
    fn only_a_table_hides_a_digest_and_only_that_of_a_pin() {
        let marked = json!({"metadata": {"annotations": {"barque.dev/pinned-images": "true"}}});
        let [pinned, untagged] = ["web:1", "r.test:5000/web"].map(|it| format!("{it}@sha256:{}", "a".repeat(64)));
        assert_eq!(shown(&pinned, &marked, Output::Text), "web:1");
        assert_eq!(shown(&pinned, &json!({}), Output::Text), pinned);
        assert_eq!(shown(&pinned, &marked, Output::Json), pinned);
        assert_eq!(shown(&untagged, &marked, Output::Text), untagged);
    }
}
