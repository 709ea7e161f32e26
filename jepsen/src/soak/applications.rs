//! What runs on the cluster, from the files in `jepsen/soak`, and the checks that it is whole.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::appends::TWO_WRITERS;
use barque_tests::hosts::fencing_config;
use barque_tests::{tools, workspace_root};

use super::pager;
use super::traffic::sql;
use super::windows::Target;
use crate::failure::{Harness, violation};
use crate::game_day::fleet::{BUCKET_HOST, Fleet, NODES};

pub const POSTGRESQL: &str = "localhost/barque/postgresql:17";
const LEASE: Duration = Duration::from_secs(10);
/// All hosts share a kernel, so the lock is held for as long as any process of an earlier server lives.
const LOCK: &str = "exec 8>/data/lock; flock -n 8 || date >>/data/second-writer";

fn share(fleet: &Fleet) -> PathBuf {
    fleet.site.hosts.bed().shared_dir().join("postgresql")
}

/// Runs a script on the developer's machine, which has Docker.
pub async fn as_developer(fleet: &Fleet, script: &str) -> Harness<String> {
    let kubeconfig = fleet.site.file(fleet.admin(0).ok_or("no master is up")?, "etc/barque/kubeconfig");
    Ok(fleet.run(BUCKET_HOST, &format!("KUBECONFIG='{}'; {script}", kubeconfig.display())).await?)
}

/// The commands that make an application serve this page.
pub fn deploy(target: Target, page: &str) -> String {
    if target == Target::Ingress {
        format!("helm upgrade --install --wait site soak/chart --set page={page}")
    } else {
        format!("cd soak/shop; echo {page} >index.html; barque apply --wait")
    }
}

/// Gives a node that has joined its watchdog and its packet recorder.
pub async fn prepare_node(fleet: &Fleet, node: &str) -> Harness<()> {
    let script = format!(
        "echo '{}' >>/etc/barque-agent/agent.yaml; systemctl restart barque-agent
         cp soak/recorder.service /etc/systemd/system; systemctl enable --now recorder",
        fencing_config(LEASE)
    );
    fleet.run(node, &script).await?;
    Ok(())
}

pub async fn install(fleet: &Fleet, scheduler: &Path) -> Harness<()> {
    let (files, share) = (workspace_root().join("jepsen/soak"), share(fleet).display().to_string());
    let workloads = fs::read_to_string(files.join("workloads.yaml"))?
        .replace("@SHARE@", &share)
        .replace("@SCHEDULER@", &scheduler.to_string_lossy());
    let database = fs::read_to_string(workspace_root().join("cluster-configs/postgresql/fenced.yaml"))?;
    let (before, after) = database.split_once("exec postgres").ok_or("the manifest does not start PostgreSQL")?;
    fs::write(fleet.site.dir().join("all.yaml"), format!("{workloads}---\n{before}{LOCK}; exec postgres{after}"))?;
    let url = format!("http://{}:{}/", fleet.address(BUCKET_HOST), pager::PORT);
    let receivers = format!("receivers: [{{name: pager, webhook: {{url: '{url}'}}}}]");
    fs::write(fleet.site.dir().join("receivers.yaml"), receivers)?;
    let script = format!(
        "cp -r '{}' soak; mkdir -p -m 777 '{share}' ~/.docker; ln -s '{}/cli-plugins' ~/.docker
         barque cluster config set notifications.receiversFile=./receivers.yaml",
        files.display(),
        tools::DOCKER_PLUGINS.path().display()
    );
    as_developer(fleet, &script).await?;
    for node in NODES {
        prepare_node(fleet, node).await?;
    }
    as_developer(fleet, &deploy(Target::Ingress, "first")).await?;
    as_developer(fleet, "kubectl apply -f all.yaml").await?;
    as_developer(fleet, &deploy(Target::Compose, "first")).await?;
    as_developer(fleet, "kubectl rollout status statefulset/postgresql").await?;
    as_developer(fleet, "kubectl exec postgresql-0 -- psql -c 'CREATE TABLE rows (id bigint PRIMARY KEY)'").await?;
    Ok(())
}

/// Whether a target has a part whose running Pods are all on this node.
pub async fn depends_on(fleet: &Fleet, target: Target, node: &str) -> Harness<bool> {
    let parts: &[&str] = match target {
        Target::Api => &[],
        Target::Compose => &["-n shop"],
        Target::Ingress => &["-l app=site", "-n kube-system -l app.kubernetes.io/name=traefik"],
        Target::Database => &["-l app=postgresql"],
    };
    for part in parts {
        let elsewhere = format!("kubectl get pods {part} --field-selector status.phase=Running,spec.nodeName!={node}");
        let pods = as_developer(fleet, &format!("{elsewhere} --no-headers")).await?;
        if pods.lines().all(|pod| pod.contains("Terminating")) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// PostgreSQL has these rows, and has never run twice.
pub async fn check_database(fleet: &Fleet, rows: &BTreeSet<u64>) -> Harness<Vec<Violation>> {
    let stored = sql(fleet, NODES[0], "TABLE rows").await?.lines().map(str::parse).collect::<Result<_, _>>()?;
    let (lost, mut found): (Vec<_>, _) = (rows.difference(&stored).collect(), Vec::new());
    if let Some(first) = lost.first() {
        found.push(violation("lost-data", format!("{} acknowledged rows are missing, such as {first}", lost.len())));
    }
    if let Ok(times) = fs::read_to_string(share(fleet).join("second-writer")) {
        found.push(violation(TWO_WRITERS, format!("PostgreSQL started beside another at {}", times.trim())));
    }
    Ok(found)
}

/// Waits until all replicas are ready, the controller renews its Lease, and the CronJob has succeeded lately.
/// The status is clean while replicas restart, and a drain at that time would evict the last ready one.
pub async fn check_workloads(fleet: &Fleet) -> Option<Violation> {
    let script = r#"within() { at=$(kubectl get $2 -o jsonpath={$3}); echo "$2: $at"
                               [ -n "$at" ] && [ $(($(date +%s) - $(date -d "$at" +%s))) -le $1 ]; }
                    kubectl get deployments -A --no-headers |
                      awk '{ split($3, n, "/") } n[1] != n[2] { print; short = 1 } END { exit short || !NR }'
                    within 15 lease/controller .spec.renewTime; within 150 cronjob/report .status.lastSuccessfulTime"#;
    let error = fleet.insist(None, script).await.err()?;
    Some(violation("no-recovery", format!("a replica, the controller or the CronJob has stopped: {error}")))
}
