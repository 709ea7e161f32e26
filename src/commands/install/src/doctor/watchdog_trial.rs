//! `barque doctor --test-watchdog`: lets the watchdog of a drained node reset its machine.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use barque_agent::containers::Containers;
use barque_agent::docker::labels;
use barque_agent::options::{Options, RuntimeOptions};
use barque_agent::pods_with_mounted_namespaces;
use barque_agent::watchdog::{Directory, Survived};
use barque_config::AgentError;
use barque_process::pidfile;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use crate::api;
use crate::installed::Installed;

/// Why a watchdog was not tested, or did not pass.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum WatchdogTestError {
    #[error("no node is installed on this machine; pass --agent-dir if it is elsewhere")]
    NoNode,
    #[error("the test needs root")]
    NotRoot,
    #[error(
        "the watchdog is armed for Pods under a fencing lease; \
         run `kubectl drain {0} --ignore-daemonsets --delete-emptydir-data` first"
    )]
    Armed(String),
    #[error(
        "Pods still run here ({}); run `kubectl drain {node} --ignore-daemonsets --delete-emptydir-data` first",
        pods.join(", ")
    )]
    NotDrained { node: String, pods: Vec<String> },
    #[error("cannot tell which Pods run here")]
    Engine(#[source] AgentError),
    #[error("Pods run here, and no master says whether they belong to DaemonSets: {0}")]
    NoMaster(String),
    #[error("cannot test the watchdog")]
    Watchdog(#[from] barque_agent::watchdog::Error),
    #[error("cannot run the test")]
    Process(#[from] std::io::Error),
    #[error("the test was interrupted, and the watchdog is stopped")]
    Interrupted,
    #[error(
        "the watchdog did not reset the machine within {} s, and is stopped; set fencing.watchdog to another device or softdog",
        .0.as_secs()
    )]
    NoReset(Duration),
}

/// A test that may begin. It displays what will happen.
#[derive(Debug)]
pub struct WatchdogTest<'a> {
    installed: &'a Installed,
    node: &'a Options,
}

impl<'a> WatchdogTest<'a> {
    /// Fails unless the node is drained and its watchdog is free. Changes nothing.
    pub async fn plan(installed: &'a Installed) -> Result<Self, WatchdogTestError> {
        let test = Self { installed, node: installed.node.as_ref().ok_or(WatchdogTestError::NoNode)? };
        test.check().await?;
        Ok(test)
    }

    async fn check(&self) -> Result<(), WatchdogTestError> {
        if !nix::unistd::geteuid().is_root() {
            return Err(WatchdogTestError::NotRoot);
        }
        let (node, directory) = (self.node.node_name.clone(), Directory::of(&self.node.data_dir));
        if directory.is_engaged() {
            return Err(WatchdogTestError::Armed(node));
        }
        barque_agent::watchdog::check(&self.node.fencing, &directory).map_err(barque_agent::watchdog::Error::from)?;
        let running = running_pods(self.node).await?;
        if running.is_empty() {
            return Ok(());
        }
        let pods = undrained(running, &self.assigned_pods().await?);
        if pods.is_empty() { Ok(()) } else { Err(WatchdogTestError::NotDrained { node, pods }) }
    }

    async fn assigned_pods(&self) -> Result<Value, WatchdogTestError> {
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", self.node.node_name);
        let mut problem = "no master is known".to_owned();
        for url in self.installed.api_urls() {
            let listed = match api::as_node(self.node, &url) {
                Ok(master) => api::get(&master, &path).await,
                Err(error) => Err(error.to_string()),
            };
            match listed {
                Ok(list) => return Ok(list),
                Err(error) => problem = error,
            }
        }
        Err(WatchdogTestError::NoMaster(problem))
    }

    /// Returns only if the machine was not reset.
    pub async fn run(self) -> Result<std::convert::Infallible, WatchdogTestError> {
        // A Pod may have arrived during the prompt.
        self.check().await?;
        let (mut interrupt, mut terminate, mut hangup) =
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);
        let interrupted = Arc::new(AtomicBool::new(false));
        let (options, policy, flag) =
            (self.node.fencing.clone(), self.node.watchdog_policy(), Arc::clone(&interrupted));
        let mut test =
            tokio::task::spawn_blocking(move || barque_agent::watchdog::test_reset(&options, &policy, &flag));
        let ended = loop {
            tokio::select! {
                ended = &mut test => break ended.map_err(std::io::Error::other)?,
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
            interrupted.store(true, Ordering::Relaxed);
        };
        Err(match ended? {
            Survived::NoReset(waited) => WatchdogTestError::NoReset(waited),
            Survived::Interrupted => WatchdogTestError::Interrupted,
        })
    }
}

impl fmt::Display for WatchdogTest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let device = String::from(self.node.fencing.watchdog.clone());
        writeln!(f, "This lets {device} reset the machine, as a power cut would.")?;
        if self.installed.master.as_ref().is_some_and(|master| pidfile::running(&master.data_dir).is_some()) {
            writeln!(
                f,
                "WARNING: a master runs here. Check with `barque cluster status` that the others keep a quorum."
            )?;
        }
        writeln!(f, "After the boot, `barque doctor` shows the result.")
    }
}

/// `NAMESPACE/NAME` by UID. A Pod without a running container, as in back-off, has its UID for a name.
async fn running_pods(node: &Options) -> Result<BTreeMap<String, String>, WatchdogTestError> {
    let RuntimeOptions::Docker(docker) = &node.runtime else { return Ok(BTreeMap::new()) };
    if matches!(Path::new(docker.socket.trim_start_matches("unix://")).try_exists(), Ok(false)) {
        return Ok(BTreeMap::new());
    }
    let engine = Containers::open(&docker.socket).await.map_err(WatchdogTestError::Engine)?;
    let containers = engine.running().await.map_err(WatchdogTestError::Engine)?;
    let pods = containers.iter().filter_map(|container| {
        let label = |key: &str| container.labels.get(key);
        Some((label(labels::UID)?.clone(), format!("{}/{}", label(labels::NAMESPACE)?, label(labels::POD)?)))
    });
    let mounted = pods_with_mounted_namespaces(&node.data_dir)?;
    let mut running: BTreeMap<String, String> = mounted.into_iter().map(|uid| (uid.clone(), uid)).collect();
    running.extend(pods);
    Ok(running)
}

/// The running Pods that a drain would not leave behind. `assigned` is a PodList.
fn undrained(mut running: BTreeMap<String, String>, assigned: &Value) -> Vec<String> {
    for pod in assigned["items"].as_array().into_iter().flatten() {
        let field = |key: &str| pod["metadata"][key].as_str();
        let Some(uid) = field("uid") else { continue };
        let mut owners = pod["metadata"]["ownerReferences"].as_array().into_iter().flatten();
        if owners.any(|owner| owner["kind"] == "DaemonSet") {
            running.remove(uid);
        } else if let (Some(shown), Some(namespace), Some(name)) =
            (running.get_mut(uid), field("namespace"), field("name"))
        {
            *shown = format!("{namespace}/{name}");
        }
    }
    running.into_values().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_pods_of_daemon_sets_may_run_during_the_test() {
        let pod = |uid: &str, kind: &str| json!({"metadata": {"uid": uid, "ownerReferences": [{"kind": kind}]}});
        let assigned = json!({"items": [pod("a", "DaemonSet"), pod("b", "StatefulSet")]});
        let running = ["a", "b", "c"].map(|uid| (uid.to_owned(), format!("default/{uid}")));
        assert_eq!(undrained(running.into(), &assigned), ["default/b", "default/c"]);
    }

    #[test]
    fn a_pod_without_a_running_container_gets_its_name_from_the_master() {
        let assigned = json!({"items": [{"metadata": {"uid": "a", "namespace": "shop", "name": "web"}}]});
        let mounted = ["a", "b"].map(|uid| (uid.to_owned(), uid.to_owned()));
        assert_eq!(undrained(mounted.into(), &assigned), ["shop/web", "b"]);
    }
}
