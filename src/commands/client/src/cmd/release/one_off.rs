//! The Pod of `barque run`, made from a workload's template. Pure.
//!
//! It has none of the labels by which Services and controllers select. It keeps `barque.dev/unique` and its
//! claims, so the cluster itself keeps it from running beside a twin.

use barque_admin::routes::releases::status::title;
use barque_api::compose::{ONE_OFF, POPULATE_FROM};
use barque_api::selector::LabelSelector;
use barque_api::volume_dumps::RESTORE_COMMAND;
use barque_api::{fencing, uniqueness};
use barque_compose::CONFINED;
use clap::Args;
use serde_json::{Map, Value, json};

use super::objects::{list, text};
use super::streams::Streams;
use crate::cmd::remedy::Remedy;

/// Kinds of volumes that no other Pod writes to.
const PRIVATE_VOLUMES: [&str; 7] =
    ["configMap", "downwardAPI", "emptyDir", "ephemeral", "image", "projected", "secret"];

/// How the container differs from the service's.
#[derive(Debug, Default, Args)]
pub struct Overrides {
    /// The container [default: the first].
    #[arg(long, short)]
    container: Option<String>,
    /// Set a variable. Without a value, it is taken from this shell.
    #[arg(long, short, value_name = "NAME[=VALUE]", value_parser = variable)]
    env: Vec<(String, String)>,
    /// Replace the entrypoint.
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Do not wait for the services in `depends_on`.
    #[arg(long)]
    no_deps: bool,
    /// Mount empty directories in place of the volumes that hold data.
    #[arg(long)]
    no_volumes: bool,
    /// Replaces the service's command, which the entrypoint gets as its arguments.
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
}

fn variable(text: &str) -> Result<(String, String), std::env::VarError> {
    match text.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Ok((text.to_owned(), std::env::var(text)?)),
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("{0} has no such container")]
    NoContainer(String),
    #[error("--entrypoint has a quote that is not closed, or is empty and no command follows")]
    Entrypoint,
    #[error(
        "the volumes of {0} have one writer; use `{remedy}`, or pass --no-volumes",
        remedy = Remedy::new("barque exec", &[])
    )]
    OneWriter(String),
    #[error(
        "{workload} must not run twice, and has the Pod {twin}. Use `{exec}`, pass --no-volumes if its data is \
         not needed, or stop it first: {stop}, and later --replicas 1",
        exec = Remedy::new("barque exec", &[]),
        stop = Remedy::inline("kubectl -n {} scale {} --replicas 0", &[.namespace, .workload])
    )]
    Twin { workload: String, namespace: String, twin: String },
    #[error(
        "an earlier run has not ended; wait, or end it: {}",
        Remedy::inline("kubectl -n {} delete pod {}", &[.namespace, .twin])
    )]
    EarlierRun { namespace: String, twin: String },
}

/// Kubernetes would expand `$(NAME)`.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

fn retain(object: &mut Value, stays: impl Fn(&str) -> bool) {
    if let Some(members) = object.as_object_mut() {
        members.retain(|key, _| stays(key));
    }
}

/// Has an object deleted with `owner`, which does not control it.
fn owned_by(owner: &Value) -> Value {
    let metadata = &owner["metadata"];
    json!([{"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": metadata["name"], "uid": metadata["uid"]}])
}

impl Overrides {
    fn container(&self, workload: &Value, streams: Streams) -> Result<Value, Refusal> {
        let mut all = list(workload, "/spec/template/spec/containers").iter();
        let found = all.find(|it| self.container.as_deref().is_none_or(|name| it["name"] == name));
        let mut container = found.ok_or_else(|| Refusal::NoContainer(title(workload)))?.clone();
        retain(&mut container, |key| {
            !(matches!(key, "ports" | "resizePolicy") || key.ends_with("Probe") || key.starts_with("restartPolicy"))
        });
        if let Some(entrypoint) = &self.entrypoint {
            let words = shlex::split(entrypoint).map(|words| [words, self.command.clone()].concat());
            let words = words.filter(|words| !words.is_empty()).ok_or(Refusal::Entrypoint)?;
            container["command"] = words.iter().map(|word| literal(word)).collect();
            container["args"] = json!([]);
        } else if !self.command.is_empty() {
            container["args"] = self.command.iter().map(|word| literal(word)).collect();
        }
        let mut env = list(&container, "/env").to_vec();
        for (name, value) in &self.env {
            // First, because the others may refer to it.
            env.retain(|it| text(it, "/name") != name);
            env.insert(0, json!({"name": name, "value": literal(value)}));
        }
        container["env"] = json!(env);
        for (key, is_set) in [("stdin", streams.stdin), ("stdinOnce", streams.stdin), ("tty", streams.tty)] {
            container[key] = json!(is_set);
        }
        Ok(container)
    }

    /// Takes the data away, or refuses where the cluster would not see two writers.
    fn guard_volumes(&self, workload: &Value, pod: &mut Value) -> Result<(), Refusal> {
        let mut volumes = list(pod, "/spec/volumes").to_vec();
        for claim in list(workload, "/spec/volumeClaimTemplates") {
            volumes.retain(|volume| volume["name"] != claim["metadata"]["name"]);
            volumes.push(json!({"name": claim["metadata"]["name"]}));
        }
        let holds_data = |volume: &Value| PRIVATE_VOLUMES.iter().all(|kind| volume[*kind].is_null());
        let notes = &workload["spec"]["template"]["metadata"]["annotations"];
        if !self.no_volumes {
            let is_unguarded = workload["kind"] == "StatefulSet"
                || (notes[fencing::ANNOTATION] == fencing::FENCE && notes[uniqueness::ANNOTATION].is_null());
            let is_refused = is_unguarded && volumes.iter().any(holds_data);
            return if is_refused { Err(Refusal::OneWriter(title(workload))) } else { Ok(()) };
        }
        let emptied = |it: Value| if holds_data(&it) { json!({"name": it["name"], "emptyDir": {}}) } else { it };
        pod["spec"]["volumes"] = volumes.into_iter().map(emptied).collect();
        // A Compose service has this value because of its volumes. Any other is the user's, and stays.
        let project = text(workload, "/metadata/labels/app.kubernetes.io~1part-of");
        let is_for_volumes = notes[uniqueness::ANNOTATION] == format!("{project}/{}", text(workload, "/metadata/name"));
        retain(&mut pod["metadata"]["annotations"], |key| match key {
            POPULATE_FROM => false,
            uniqueness::ANNOTATION => !is_for_volumes,
            _ => true,
        });
        Ok(())
    }

    /// It has the scheduling gate [`ONE_OFF`], to be removed once its [`policies`] exist.
    pub fn pod(&self, workload: &Value, id: &str, streams: Streams) -> Result<Value, Refusal> {
        let (template, container) = (&workload["spec"]["template"], self.container(workload, streams)?);
        let [mut labels, mut notes] = ["labels", "annotations"].map(|key| template["metadata"][key].clone());
        retain(&mut labels, |key| key == CONFINED || key.starts_with("network.barque.dev/"));
        retain(&mut notes, |key| {
            !(matches!(key, "barque.dev/restart" | RESTORE_COMMAND) || key.starts_with("barque.dev/backup-"))
        });
        labels[ONE_OFF] = json!(id);
        notes[ONE_OFF] = container["name"].clone();
        let metadata = json!({
            "name": format!("{:.50}-run-{id}", text(&container, "/name")), "namespace": workload["metadata"]["namespace"],
            "labels": labels, "annotations": notes,
            // A finished Job may be deleted at any time.
            "ownerReferences": if workload["kind"] == "Job" { json!([]) } else { owned_by(workload) },
        });
        let mut spec = template["spec"].clone();
        // A gated Pod cannot name its node.
        if let Some(node) = template["spec"].get("nodeName") {
            let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
            spec["affinity"]["nodeAffinity"] =
                json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
        }
        retain(&mut spec, |key| !matches!(key, "hostname" | "subdomain" | "nodeName"));
        let mut gates = list(&spec, "/schedulingGates").to_vec();
        gates.retain(|gate| !self.no_deps || gate["name"] != "barque.dev/depends-on");
        gates.push(json!({"name": ONE_OFF}));
        spec["schedulingGates"] = json!(gates);
        spec["containers"] = json!([container]);
        spec["restartPolicy"] = json!("Never");
        spec["nodeSelector"][ONE_OFF] = json!("true");
        for sidecar in spec.get_mut("initContainers").and_then(Value::as_array_mut).into_iter().flatten() {
            for port in sidecar.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
                retain(port, |key| key != "hostPort");
            }
        }
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        self.guard_volumes(workload, &mut pod)?;
        Ok(pod)
    }
}

pub fn has_ended(pod: &Value) -> bool {
    matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
}

/// Refuses a Pod that would only wait for one of `others`.
pub fn refuse_twin(workload: &Value, pod: &Value, others: &[Value]) -> Result<(), Refusal> {
    let Some(key) = pod["metadata"]["annotations"].get(uniqueness::ANNOTATION) else { return Ok(()) };
    let mut staying = others.iter().filter(|it| !has_ended(it) && it["metadata"]["deletionTimestamp"].is_null());
    let Some(other) = staying.find(|it| it["metadata"]["annotations"][uniqueness::ANNOTATION] == *key) else {
        return Ok(());
    };
    let [namespace, twin] = ["/metadata/namespace", "/metadata/name"].map(|it| text(other, it).to_owned());
    Err(if other["metadata"]["labels"][ONE_OFF].is_null() {
        Refusal::Twin { workload: title(workload), namespace, twin }
    } else {
        Refusal::EarlierRun { namespace, twin }
    })
}

/// For a created Pod, copies of the NetworkPolicies that it would escape without the workload's labels.
pub fn policies(workload: &Value, pod: &Value, all: &[Value]) -> Vec<Value> {
    let none = Map::new();
    let selects = |policy: &Value, pod: &Value| {
        let labels = pod["metadata"]["labels"].as_object().unwrap_or(&none);
        LabelSelector::from_json(&policy["spec"]["podSelector"]).is_ok_and(|it| it.matches(labels))
    };
    let escaped = all.iter().filter(|it| selects(it, &workload["spec"]["template"]) && !selects(it, pod));
    let copy = |(index, policy): (usize, &Value)| {
        let mut spec = policy["spec"].clone();
        spec["podSelector"] = json!({"matchLabels": {ONE_OFF: pod["metadata"]["labels"][ONE_OFF]}});
        let metadata =
            json!({"name": format!("{}-{index}", text(pod, "/metadata/name")), "ownerReferences": owned_by(pod)});
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec})
    };
    escaped.enumerate().map(copy).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIPES: Streams = Streams { stdin: true, tty: false };

    fn database(kind: &str, annotations: Value) -> Value {
        let labels = json!({"app.kubernetes.io/part-of": "shop", "network.barque.dev/back": "true"});
        let container = json!({"name": "db", "args": ["serve"], "ports": [{"hostPort": 1}], "livenessProbe": {}, "env": [{"name": "A", "valueFrom": {}}]});
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {}}, {"name": "key", "secret": {}}]);
        let template = json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": {"containers": [container], "volumes": volumes}});
        json!({"kind": kind, "metadata": {"name": "db", "labels": labels}, "spec": {"template": template}})
    }

    #[test]
    fn it_serves_nothing_and_stays_confined() {
        let workload = database("Deployment", json!({"barque.dev/backup-command": "dump"}));
        let (env, command) = (vec![variable("A=$$=").unwrap()], vec!["$(A)".to_owned()]);
        let pod = Overrides { env, command, ..Overrides::default() }.pod(&workload, "1", PIPES).unwrap();
        assert_eq!(pod["metadata"]["labels"], json!({ONE_OFF: "1", "network.barque.dev/back": "true"}));
        assert_eq!(pod["metadata"]["annotations"], json!({ONE_OFF: "db"}));
        let expected = json!({"name": "db", "args": ["$$(A)"], "env": [{"name": "A", "value": "$$$$="}], "stdin": true, "stdinOnce": true, "tty": false});
        assert_eq!(pod["spec"]["containers"], json!([expected]));
        let policy =
            |labels: Value| json!({"spec": {"podSelector": {"matchLabels": labels}, "policyTypes": ["Egress"]}});
        let all = [json!({}), json!({"other": "x"}), json!({"app.kubernetes.io/part-of": "shop"})].map(policy);
        let [copy] = &policies(&workload, &pod, &all)[..] else { panic!("expected one policy") };
        assert_eq!(copy["spec"], policy(json!({ONE_OFF: "1"}))["spec"]);
    }

    #[test]
    fn it_is_never_a_second_writer() {
        for (kind, annotations, with_and_without_volumes) in [
            ("Deployment", json!({}), [true, true]),
            ("Deployment", json!({uniqueness::ANNOTATION: "shop/db"}), [false, true]),
            ("Deployment", json!({uniqueness::ANNOTATION: "licence"}), [false, false]),
            ("Deployment", json!({fencing::ANNOTATION: fencing::FENCE}), [false, true]),
            ("StatefulSet", json!({}), [false, true]),
        ] {
            let workload = database(kind, annotations);
            let runs = |no_volumes: bool| {
                Overrides { no_volumes, ..Overrides::default() }.pod(&workload, "1", PIPES).is_ok_and(|pod| {
                    assert_eq!(pod["spec"]["volumes"][0]["persistentVolumeClaim"].is_null(), no_volumes);
                    assert!(pod["spec"]["volumes"][1]["secret"].is_object());
                    refuse_twin(&workload, &pod, std::slice::from_ref(&workload["spec"]["template"])).is_ok()
                })
            };
            assert_eq!([false, true].map(runs), with_and_without_volumes, "{workload}");
        }
    }
}
