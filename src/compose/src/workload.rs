//! A service as a Deployment, DaemonSet or Job.

use barque_api::names;
use serde_json::{Map, Value, json};

use crate::node::Node;
use crate::project::{Project, checksum, object_name};
use crate::storage::Storage;
use crate::{Error, container, network};

/// Changes with the Secrets and ConfigMaps of a Pod, which restarts it.
const CHECKSUM_ANNOTATION: &str = "barque.io/compose-checksum";
/// Compose's default of `stop_grace_period`.
const GRACE_SECONDS: u64 = 10;

pub fn convert(project: &mut Project<'_>, name: &str, service: &Node<'_>) -> Result<(), Error> {
    let mut storage = Storage::convert(project, service)?;
    let mut container = container::convert(project, name, service, &mut storage.inputs)?;
    let ports = network::convert(project, name, service)?;
    let mut pod = pod(service)?;
    let is_exclusive =
        storage.is_stateful() || pod["hostNetwork"] == true || ports.iter().any(|port| !port["hostPort"].is_null());
    let mut notes = annotations(&service.get("labels"))?;
    notes.extend(annotations(&service.get("annotations"))?);
    if !storage.inputs.is_empty() {
        notes.insert(CHECKSUM_ANNOTATION.to_owned(), json!(checksum(&json!(storage.inputs).to_string())));
    }
    let (volumes, mounts) = storage.finish();
    container["ports"] = json!(ports);
    container["volumeMounts"] = json!(mounts);
    pod["containers"] = json!([container]);
    pod["volumes"] = json!(volumes);
    service.get("depends_on").skip("all services start at once, and restart until they stay up");

    let deploy = service.get("deploy");
    let (mode, selector) = (deploy.get("mode"), project.selector(name));
    let replicas = deploy.get("replicas").or(service.get("scale"));
    let restart = deploy.get("restart_policy").get("condition").or(service.get("restart"));
    let kind = match mode.text()? {
        None | Some("replicated") if is_awaited(project, name) => "Job",
        None | Some("replicated") => "Deployment",
        Some("global") => "DaemonSet",
        Some("replicated-job") => "Job",
        Some(other) => {
            return Err(mode.error(format!("expected replicated, global or replicated-job, found {other:?}")));
        }
    };
    let count = replicas.number::<u32>()?;
    if pod["hostname"].is_null() && kind == "Deployment" && count.is_none_or(|count| count <= 1) {
        // Its own name then resolves before it is ready, as a health check may need.
        pod["hostname"] = json!(object_name(name));
    }
    match (kind, restart.text()?) {
        (_, None) | ("Job", Some("on-failure")) => {}
        ("Job", _) => restart.skip("a Job is retried until it succeeds"),
        (_, Some("always" | "unless-stopped" | "any")) => {}
        _ => restart.skip("the container is always restarted; for a task set deploy.mode to replicated-job"),
    }
    let mut template = json!({"metadata": {"labels": selector, "annotations": notes}, "spec": pod});
    let selector = json!({"matchLabels": selector});
    let (api_version, name, spec) = match kind {
        "Job" => {
            template["spec"]["restartPolicy"] = json!("OnFailure");
            let spec = json!({"completions": count, "parallelism": count, "template": template});
            // A Job cannot be changed, so a changed task is another Job.
            ("batch/v1", format!("{name}-{}", checksum(&spec.to_string())), spec)
        }
        "DaemonSet" => {
            replicas.skip("a global service runs once on each node");
            ("apps/v1", name.to_owned(), json!({"selector": selector, "template": template}))
        }
        _ => {
            let strategy = strategy(&deploy.get("update_config"), is_exclusive)?;
            let spec = json!({"replicas": count, "selector": selector, "strategy": strategy, "template": template});
            ("apps/v1", name.to_owned(), spec)
        }
    };
    let metadata = json!({"annotations": annotations(&deploy.get("labels"))?});
    project.add(
        service,
        &name,
        json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}),
    )?;
    Ok(())
}

/// Whether another service expects this one to run to completion.
fn is_awaited(project: &Project<'_>, name: &str) -> bool {
    let mut services = project.root.value["services"].as_object().into_iter().flatten();
    services.any(|(_, other)| other["depends_on"][name]["condition"] == "service_completed_successfully")
}

/// The rolling parameters are always written: defaulted ones would stay behind, and
/// make a later change to `Recreate` invalid.
fn strategy(update: &Node<'_>, is_exclusive: bool) -> Result<Value, Error> {
    let starts_first = update.get("order").parse("start-first or stop-first", |order| match order {
        "start-first" => Some(true),
        "stop-first" => Some(false),
        _ => None,
    })?;
    if is_exclusive && starts_first != Some(true) {
        return Ok(json!({"type": "Recreate"}));
    }
    let step = match update.get("parallelism").number::<u32>()? {
        Some(0) => json!("100%"),
        step => json!(step.unwrap_or(1)),
    };
    let (surge, unavailable) = if starts_first == Some(false) { (json!(0), step) } else { (step, json!(0)) };
    Ok(json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}))
}

/// Compose labels hold any text, which only annotations can.
fn annotations(labels: &Node<'_>) -> Result<Map<String, Value>, Error> {
    let mut found = Map::new();
    for (key, value) in labels.entries()? {
        if key.starts_with("traefik.") {
            labels.warn("not carried over: traefik.* labels route nothing; write an Ingress");
        } else if names::qualified_name(&key.to_ascii_lowercase()).is_empty() {
            found.insert(key.to_owned(), json!(value.text()?.unwrap_or_default()));
        } else {
            value.warn("not carried over: not a valid annotation key");
        }
    }
    Ok(found)
}

/// The Pod's spec without containers and volumes.
fn pod(service: &Node<'_>) -> Result<Value, Error> {
    let mut sysctls = Vec::new();
    for (name, value) in service.get("sysctls").entries()? {
        sysctls.push(json!({"name": name, "value": value.required()?}));
    }
    let mut groups = Vec::new();
    for group in service.get("group_add").items() {
        match group.required()?.parse::<u32>() {
            Ok(id) => groups.push(id),
            Err(_) => group.skip("Kubernetes needs a numeric id"),
        }
    }
    let mut pod = json!({
        // Compose gives containers neither variables such as `DB_PORT=tcp://...` nor an API token.
        "enableServiceLinks": false,
        "automountServiceAccountToken": false,
        "terminationGracePeriodSeconds": service.get("stop_grace_period").seconds()?.unwrap_or(GRACE_SECONDS),
        "hostAliases": network::host_aliases(&service.get("extra_hosts"))?,
        "dnsConfig": {"searches": service.get("dns_search").texts()?},
        "securityContext": {"sysctls": sysctls, "supplementalGroups": groups},
        "affinity": affinity(&service.get("deploy").get("placement").get("constraints"))?,
    });
    let hostname = service.get("hostname");
    match hostname.text()? {
        Some(name) if names::dns_label(name).is_empty() => pod["hostname"] = json!(name),
        _ => hostname.skip("a host name must be a DNS label"),
    }
    for (key, field) in [("network_mode", "hostNetwork"), ("pid", "hostPID"), ("ipc", "hostIPC")] {
        let mode = service.get(key);
        match mode.text()? {
            Some("host") => pod[field] = json!(true),
            _ => mode.skip("only `host` has a counterpart"),
        }
    }
    if pod["hostNetwork"] == true {
        pod["dnsPolicy"] = json!("ClusterFirstWithHostNet");
    }
    Ok(pod)
}

fn affinity(constraints: &Node<'_>) -> Result<Value, Error> {
    let mut expressions = Vec::new();
    for item in constraints.items() {
        let text = item.required()?;
        let (operator, sides) =
            if text.contains("!=") { ("NotIn", text.split_once("!=")) } else { ("In", text.split_once("==")) };
        let (attribute, value) =
            sides.ok_or_else(|| item.error("expected ATTRIBUTE == VALUE or ATTRIBUTE != VALUE"))?;
        let label = match attribute.trim() {
            "node.hostname" => Some("kubernetes.io/hostname"),
            "node.platform.os" => Some("kubernetes.io/os"),
            other => other.strip_prefix("node.labels."),
        };
        match label {
            Some(label) => expressions.push(json!({"key": label, "operator": operator, "values": [value.trim()]})),
            None => item.skip("label the nodes, and use node.labels"),
        }
    }
    if expressions.is_empty() {
        return Ok(Value::Null);
    }
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": expressions}]});
    Ok(json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}))
}
