//! A service as a Deployment, DaemonSet or Job.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::compose::{NODE_LABEL, PROBE_VARIABLES};
use barque_api::names::{dns_label, qualified_name};
use barque_api::uniqueness;
use serde_json::{Map, Value, json};

use crate::confine::{self, Confinement};
use crate::images::{DESCRIPTION, UNKNOWN_KEYS};
use crate::layout::Layout;
use crate::names::{self, Names};
use crate::network::{self, Address, Ports};
use crate::node::Node;
use crate::order::{self, DEPENDS_ON};
use crate::project::{NAME_LABEL, PROJECT_LABEL, Project, checksum, is_left_out, object_name};
use crate::restart::{self, Restart};
use crate::storage::Storage;
use crate::{ARCHITECTURE_LABEL, Error, agent_keys, container, ingress, middleware, migrate, signal};

/// Changes with the Secrets and ConfigMaps of a Pod, which restarts it.
const CHECKSUM_ANNOTATION: &str = "barque.io/compose-checksum";
/// A user by name, which the agent looks up in the image.
const USER_ANNOTATION: &str = "barque.dev/user";
/// The label of nodes whose agent reads that annotation. A kubelet would run the container as the image's user.
const NAMED_USERS_LABEL: &str = "barque.dev/named-users";
/// Compose's default of `stop_grace_period`.
const GRACE_SECONDS: u64 = 10;

/// What takes a look at all services to decide.
struct Plan {
    layout: Layout,
    dependencies: BTreeMap<String, String>,
    names: BTreeMap<String, Names>,
    is_segmented: bool,
    is_stack: bool,
}

impl Plan {
    fn of(project: &Project<'_>) -> Result<Self, Error> {
        Ok(Self {
            layout: Layout::of(project)?,
            dependencies: order::dependencies(project)?,
            names: names::of(project)?,
            is_segmented: confine::is_segmented(project)?,
            is_stack: restart::is_stack(project),
        })
    }
}

/// Adds the objects of all active services.
pub fn convert_all(project: &mut Project<'_>) -> Result<(), Error> {
    let plan = Plan::of(project)?;
    for (name, service) in project.root.get("services").entries()? {
        if project.is_active(&service)? {
            convert(project, &plan, name, &service)?;
        } else if is_left_out(&service) {
            service
                .skip("the cluster's Traefik takes its place, without its settings, routers and default middlewares");
        } else {
            service.skip("none of its profiles is active; see --profile");
        }
    }
    middleware::report_unused(project)
}

fn convert(project: &mut Project<'_>, plan: &Plan, name: &str, service: &Node<'_>) -> Result<(), Error> {
    let deploy = service.get("deploy");
    let (kind, update) = (kind(project, name, &deploy.get("mode"))?, deploy.get("update_config"));
    let replicas = deploy.get("replicas").or(service.get("scale"));
    let count = replicas.number::<u32>()?;
    let is_single = kind == "Deployment" && count.is_none_or(|count| count <= 1);
    let restart = Restart::read(service, plan.is_stack, kind == "Job")?;
    project.rollback = project.rollback.max(restart::rollback(&update)?);
    confine::refuse_sandboxes(service)?;
    let confinement = Confinement::of(project, service, plan.is_segmented)?;
    let ports = Ports::read(service, confinement.is_closed, project.options.publishes_at_loopback)?;
    let container_ports = ports.of_container();

    if is_single {
        refuse_unknown_volumes(project, name, service)?;
    }
    let mut storage = Storage::convert(project, &plan.layout, name, service, is_single)?;
    let (mut container, probe_has_variables) =
        container::convert(project, name, service, kind == "Job", &mut storage.inputs)?;
    let records_keys = project.options.records_keys;
    let mut pod = pod(service, records_keys)?;
    if let Some(services) = plan.layout.companions(name) {
        pod["affinity"]["podAffinity"] = pod_affinity(project, services);
    }
    let stop_signal = signal::read(service)?;
    let is_unique = is_single && storage.writes_data();
    let is_exclusive = storage.is_stateful()
        || pod["hostNetwork"] == true
        || container_ports.iter().any(|port| !port["hostPort"].is_null());
    let mut notes = annotations(&service.get("labels"))?;
    notes.extend(annotations(&service.get("annotations"))?);
    if !storage.inputs.is_empty() {
        notes.insert(CHECKSUM_ANNOTATION.to_owned(), json!(checksum(&json!(storage.inputs).to_string())));
    }
    let mut added = storage.annotations();
    let (volumes, mounts) = storage.finish();
    container["ports"] = json!(container_ports);
    container["volumeMounts"] = json!(mounts);
    pod["containers"] = json!([container]);
    pod["volumes"] = json!(volumes);
    let user = container::named_user(service)?;
    let earlier =
        if kind == "Job" && user.is_none() { migrate::earlier_job(project, name, count, &notes, &pod) } else { None };
    notes.append(&mut added);
    if is_unique {
        // A value from the file stays: it can make several services exclude each other.
        notes.entry(uniqueness::ANNOTATION).or_insert_with(|| json!(format!("{}/{}", project.name, object_name(name))));
    }
    if let Some(user) = user {
        notes.insert(USER_ANNOTATION.to_owned(), json!(user));
        pod["nodeSelector"] = json!({NAMED_USERS_LABEL: "true"});
    }
    if probe_has_variables {
        notes.insert(PROBE_VARIABLES.to_owned(), json!("true"));
        pod["nodeSelector"][NODE_LABEL] = json!("true");
    }
    if let Some(architecture) = architecture(project, plan, name) {
        pod["nodeSelector"][ARCHITECTURE_LABEL] = json!(architecture);
    }
    if let Some(dependencies) = plan.dependencies.get(name) {
        notes.insert(DEPENDS_ON.to_owned(), json!(dependencies));
        pod["schedulingGates"] = json!([{"name": DEPENDS_ON}]);
    }
    if pod["hostname"].is_null() && is_single {
        // A health check that uses the service's name then reaches its own Pod, not the one it replaces.
        pod["hostname"] = json!(object_name(name));
    }

    let selector = json!({"matchLabels": project.selector(name)});
    let mut labels = project.selector(name);
    for (key, value) in confinement.labels() {
        labels[key] = value;
    }
    let mut template = json!({"metadata": {"labels": labels, "annotations": notes}, "spec": pod});
    let (api_version, mut spec) = match kind {
        "Job" => {
            let mut spec = json!({"completions": count, "parallelism": count, "template": template});
            restart.limit_job(&mut spec);
            ("batch/v1", earlier.unwrap_or(spec))
        }
        "DaemonSet" => {
            replicas.skip("a global service runs once on each node");
            restart.annotate(&mut template);
            ("apps/v1", json!({"selector": selector, "template": template}))
        }
        _ => {
            restart.annotate(&mut template);
            let strategy = strategy(&update, is_exclusive, is_unique)?;
            let spec = json!({"replicas": count, "selector": selector, "strategy": strategy, "template": template});
            ("apps/v1", spec)
        }
    };
    // A Job that the cluster has without one of these stays as it is: under a new name it would run a second time.
    let is_stored_job = |spec: &Value| kind == "Job" && migrate::has_job(project, name, spec);
    if let Some(stop_signal) = stop_signal
        && !is_stored_job(&spec)
    {
        signal::set(&mut spec, &stop_signal);
    }
    let mut has_agent_keys = false;
    if records_keys {
        let obstacle = migrate::against_agent_keys(project, name, is_stored_job(&spec));
        for (key, value) in agent_keys::annotations(name, service, obstacle.as_deref())? {
            spec["template"]["metadata"]["annotations"][key] = json!(value);
            has_agent_keys = true;
        }
    }
    let workload = if kind == "Job" { job_name(name, &spec) } else { name.to_owned() };

    let (none, open) = (Names::default(), ports.open());
    let hosts = plan.names.get(name).unwrap_or(&none);
    let address = Address::of(project, &plan.names, name, &deploy, is_single)?.filter(|_| kind != "Job");
    let reference = format!("{}/{}", kind.to_ascii_lowercase(), object_name(&workload));
    ports.add_services(project, name, service, hosts, address, &reference)?;
    let routed = ingress::convert(project, name, service, &container_ports)?;
    confinement.add_policy(project, name, service, &open, &routed)?;
    let mut metadata = json!({"annotations": annotations(&deploy.get("labels"))?});
    if !project.images.is_unsafe_to_restart(name) {
        metadata["annotations"][DESCRIPTION] = json!(json!(project.images.image(name)).to_string());
    }
    if service.get("x-shares-data").flag()? == Some(true) {
        metadata["annotations"][uniqueness::writers::SHARES_DATA] = json!("true");
    }
    if let Some(pin) = migrate::deferred_pin(project, name, service) {
        metadata["annotations"][migrate::DEFERRED_PIN] = json!(pin);
    }
    let unknown_keys = service.log.unknown_paths();
    if records_keys && !migrate::stays_unrecorded(project, name, has_agent_keys || !unknown_keys.is_empty()) {
        metadata["annotations"][UNKNOWN_KEYS] = json!(json!(unknown_keys).to_string());
    }
    let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec});
    project.add(service, &workload, object)?;
    Ok(())
}

/// Any change replaces the Pod, and only an apply that knows the image takes the data in its `VOLUME`s along.
fn refuse_unknown_volumes(project: &Project<'_>, name: &str, service: &Node<'_>) -> Result<(), Error> {
    let wanted = service.get("x-image-volumes");
    if project.images.would_strand_data(name) && wanted.flag()? != Some(false) && !wanted.is_waived() {
        return Err(service.get("image").error(
            "a restart would lose the data in this image's VOLUMEs, which could not be read; \
             fix that, or pass --waive x-image-volumes if the service has no such data",
        ));
    }
    Ok(())
}

/// A Job cannot be changed, so a changed task is another Job.
pub fn job_name(service: &str, spec: &Value) -> String {
    format!("{service}-{}", checksum(&spec.to_string()))
}

fn kind(project: &Project<'_>, name: &str, mode: &Node<'_>) -> Result<&'static str, Error> {
    match mode.text()? {
        None | Some("replicated") if order::is_awaited(project, name) => Ok("Job"),
        None | Some("replicated") => Ok("Deployment"),
        Some("global") => Ok("DaemonSet"),
        Some("replicated-job") => Ok("Job"),
        Some(other) => Err(mode.error(format!("expected replicated, global or replicated-job, found {other:?}"))),
    }
}

/// The rolling parameters are always written: defaulted ones would stay behind, and
/// make a later change to `Recreate` invalid.
fn strategy(update: &Node<'_>, is_exclusive: bool, is_unique: bool) -> Result<Value, Error> {
    let order = update.get("order");
    let starts_first = order.parse("start-first or stop-first", |order| match order {
        "start-first" => Some(true),
        "stop-first" => Some(false),
        _ => None,
    })?;
    if is_unique && starts_first == Some(true) {
        order.skip("a single replica with a writable volume never runs twice, so its old Pod stops first");
    }
    if is_unique || (is_exclusive && starts_first != Some(true)) {
        return Ok(json!({"type": "Recreate"}));
    }
    let step = match update.get("parallelism").number::<u32>()? {
        Some(0) => json!("100%"),
        step => json!(step.unwrap_or(1)),
    };
    let (surge, unavailable) = if starts_first == Some(false) { (json!(0), step) } else { (step, json!(0)) };
    Ok(json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}))
}

/// Compose labels hold any text, which only annotations can. Traefik's are left to [`ingress`].
fn annotations(labels: &Node<'_>) -> Result<Map<String, Value>, Error> {
    let mut found = Map::new();
    for (key, value) in labels.entries()? {
        let lowercase = key.to_ascii_lowercase();
        if lowercase.starts_with("traefik.") {
            continue;
        }
        if qualified_name(&lowercase).is_empty() {
            found.insert(key.to_owned(), json!(value.text()?.unwrap_or_default()));
        } else {
            value.warn("not carried over: not a valid annotation key");
        }
    }
    Ok(found)
}

/// The Pod's spec without containers and volumes.
fn pod(service: &Node<'_>, reads_gateway: bool) -> Result<Value, Error> {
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
        "hostAliases": network::host_aliases(&service.get("extra_hosts"), reads_gateway)?,
        "dnsConfig": {"searches": service.get("dns_search").texts()?},
        "securityContext": {"sysctls": sysctls, "supplementalGroups": groups},
        "affinity": affinity(&service.get("deploy").get("placement").get("constraints"))?,
    });
    let hostname = service.get("hostname");
    match hostname.text()? {
        Some(name) if dns_label(name).is_empty() => pod["hostname"] = json!(name),
        _ => hostname.skip("the container's own host name must be a DNS label"),
    }
    for (key, field) in [("pid", "hostPID"), ("ipc", "hostIPC")] {
        let mode = service.get(key);
        match mode.text()? {
            Some("host") => pod[field] = json!(true),
            _ => mode.skip("only `host` has a counterpart"),
        }
    }
    if service.get("network_mode").text()? == Some("host") {
        pod["hostNetwork"] = json!(true);
        pod["dnsPolicy"] = json!("ClusterFirstWithHostNet");
    }
    Ok(pod)
}

/// A companion's counts too: the first Pod of a group must not choose a node that the others cannot run on.
fn architecture(project: &Project<'_>, plan: &Plan, name: &str) -> Option<String> {
    let chosen = &project.options.architectures;
    let of_companion = || plan.layout.companions(name)?.iter().find_map(|other| chosen.get(other));
    chosen.get(&object_name(name)).or_else(of_companion).cloned()
}

/// The first Pod of these services chooses a node, and the others follow.
fn pod_affinity(project: &Project<'_>, services: &BTreeSet<String>) -> Value {
    let selector = json!({
        "matchLabels": {PROJECT_LABEL: project.name},
        "matchExpressions": [{"key": NAME_LABEL, "operator": "In", "values": services}],
    });
    let term = json!({"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"});
    json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]})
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
