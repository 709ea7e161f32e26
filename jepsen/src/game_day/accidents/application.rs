//! The application: a StatefulSet that appends numbered lines to a file on its claim, and dumps and loads that file.

use barque_chaos::history::accidents::Writes;
use barque_tests::cluster::is_ready;
use barque_tests::docker;
use barque_tests::wait::{DEADLINE, poll};
use serde_json::{Value, json};

use super::cluster::{self, MACHINES, MASTER};
use crate::failure::Harness;
use crate::game_day::fleet::{Fleet, PAUSE};

pub const NAMESPACE: &str = "shop";
pub const CLAIM: &str = "data-db-0";
/// The claim, as findings and the bucket name it.
pub const FULL_NAME: &str = "shop/data-db-0";
/// On a node. While this file exists, the restore command fails there.
pub const FAILING_LOADS: &str = "/run/gate/fail";
/// Makes a dump with one write much larger than an empty one, so that a loss counts as shrinking.
const PADDING_BYTES: usize = 200;

/// The claim's PersistentVolume.
pub struct Volume {
    pub name: String,
    /// `None` while a restore looks for a node.
    pub machine: Option<&'static str>,
    is_used: bool,
}

/// The Pod, while it is ready on a machine that has power.
#[derive(PartialEq, Eq)]
pub struct ReadyPod {
    pub machine: &'static str,
    uid: String,
}

fn manifest() -> Value {
    let labels = json!({"app": "db"});
    let annotations = json!({
        // An empty dump would fail the backup.
        "barque.dev/backup-command": "echo header && cat /data/rows",
        "barque.dev/restore-command": "test ! -e /gate/fail && sed 1d >/data/rows && sync /data/rows",
    });
    let mounts =
        json!([{"name": "data", "mountPath": "/data"}, {"name": "gate", "mountPath": "/gate", "readOnly": true}]);
    let command = ["sh", "-c", "touch /data/rows; exec sleep 99999"];
    let pod = json!({
        "terminationGracePeriodSeconds": 1,
        "volumes": [{"name": "gate", "hostPath": {"path": "/run/gate", "type": "DirectoryOrCreate"}}],
        "containers": [{"name": "main", "image": docker::IMAGE, "command": command, "volumeMounts": mounts}],
    });
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}});
    let spec = json!({
        "serviceName": "db", "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    });
    json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": NAMESPACE},
         "spec": spec},
    ]})
}

pub async fn deploy(fleet: &Fleet) -> Harness<()> {
    fleet.insist(None, &format!("echo '{}' | kubectl apply --validate=false -f -", manifest())).await?;
    Ok(())
}

/// Waits until the Pod serves, and the cluster knows that the volume is used. It refuses a backup before that.
pub async fn await_first_use(fleet: &Fleet) -> Harness<()> {
    poll(DEADLINE, PAUSE, || check_use(fleet)).await
}

async fn check_use(fleet: &Fleet) -> Harness<()> {
    let is_used = volume(fleet).await?.is_some_and(|volume| volume.is_used);
    if is_used && served(fleet).await?.is_some() { Ok(()) } else { Err("the application did not start".into()) }
}

/// A `barque volume` command for the claim.
pub fn command(verb: &str, flags: &str) -> String {
    format!("barque volume {verb} {CLAIM} -n {NAMESPACE} {flags}")
}

fn machine_named(name: &Value) -> Option<&'static str> {
    MACHINES.into_iter().find(|machine| name.as_str() == Some(*machine))
}

fn is_terminating(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// `None` if the claim is missing, unbound or being deleted.
pub async fn volume(fleet: &Fleet) -> Harness<Option<Volume>> {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims/{CLAIM}");
    let claim = cluster::object(fleet, &path).await?.filter(|claim| !is_terminating(claim));
    let name = claim.as_ref().and_then(|claim| claim["spec"]["volumeName"].as_str());
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(None) };
    let found = cluster::object(fleet, &format!("/api/v1/persistentvolumes/{name}")).await?;
    Ok(found.map(|volume| {
        let annotations = &volume["metadata"]["annotations"];
        Volume {
            name: name.to_owned(),
            machine: machine_named(&annotations["barque.dev/node"]),
            is_used: annotations["barque.dev/unused"].is_null(),
        }
    }))
}

pub async fn ready_pod(fleet: &Fleet) -> Harness<Option<ReadyPod>> {
    let found = cluster::object(fleet, &format!("/api/v1/namespaces/{NAMESPACE}/pods/db-0")).await?;
    let Some(pod) = found.filter(|pod| is_ready(pod) && !is_terminating(pod)) else { return Ok(None) };
    let machine = machine_named(&pod["spec"]["nodeName"]).filter(|name| cluster::machines_on(fleet).contains(name));
    Ok(machine.map(|machine| ReadyPod { machine, uid: pod["metadata"]["uid"].to_string() }))
}

fn in_pod(script: &str) -> String {
    format!("timeout 20 kubectl -n {NAMESPACE} exec db-0 -- sh -ec '{script}'")
}

fn line(write: u32) -> String {
    format!("write {write} {}", "x".repeat(PADDING_BYTES))
}

/// The writes in the application's file, or in a dump of it. A line that is cut short is none.
pub fn writes_in(text: &str) -> Writes {
    let parse = |found: &str| {
        let write: u32 = found.split(' ').nth(1)?.parse().ok()?;
        (line(write) == found).then_some(write)
    };
    text.lines().filter_map(parse).collect()
}

/// Appends a write and syncs it. True if it is acknowledged.
pub async fn append(fleet: &Fleet, write: u32) -> bool {
    fleet.run(MASTER, &in_pod(&format!("echo {} >>/data/rows; sync /data/rows /data", line(write)))).await.is_ok()
}

/// What the Pod has, unless it is down.
pub async fn served(fleet: &Fleet) -> Harness<Option<Writes>> {
    let Some(pod) = ready_pod(fleet).await? else { return Ok(None) };
    let Ok((text, _)) = fleet.run_quietly(MASTER, &in_pod("cat /data/rows")).await else { return Ok(None) };
    // A successor has the same name, and may not have loaded its dump yet.
    Ok((ready_pod(fleet).await? == Some(pod)).then(|| writes_in(&text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_lines_are_writes() {
        let dump = format!("header\n{}\n{}\nwrite 13 xx", line(1), line(12));
        assert_eq!(writes_in(&dump), Writes::from([1, 12]));
    }
}
