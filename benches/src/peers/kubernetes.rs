//! Kubernetes: etcd, the control plane, containerd, a kubelet and kube-proxy on each host, without Docker.
//! `kubernetes.sh` sets them up.

use std::process::Command;

use barque_tests::Client;
use barque_tests::docker::IMAGE;
use barque_tests::hosts::{Hosts, Plan, Role};
use barque_tests::kubeconfig::Kubeconfig;

use super::Arguments;
use super::api::Api;
use super::system::{HOSTS, Settings, System, Workload};

/// In the workspace. It is not compiled in, so that a change needs no build.
const SCRIPT: &str = "benches/src/peers/kubernetes.sh";
/// In the bed's directory.
const KUBECONFIG: &str = "kubernetes/admin.kubeconfig";
/// There is no DNS, but a kubelet tells each container the addresses of the Services that exist at its start.
const WEB_HOST: &str = "$WEB_SERVICE_HOST";
/// The delay that tuned Barque and Nomad have between an endpoint's removal and its stop signal.
const TUNED_PRE_STOP: &[&str] = &["usleep", "500000"];

pub struct Kubernetes {
    setup: Setup,
    api: Api,
}

/// Runs the script's steps for one cluster. They block, like the other calls to a test bed.
struct Setup {
    hosts: Hosts,
    settings: Settings,
}

/// Those of Kubernetes, etcd, containerd and runc. Fails if one of them is missing.
pub fn versions() -> Result<Vec<String>, String> {
    Ok(run(&mut Command::new("sh"), "versions")?.lines().map(str::to_owned).collect())
}

/// Returns the step's standard output.
fn run(shell: &mut Command, step: &str) -> Result<String, String> {
    let script = barque_tests::workspace_root().join(SCRIPT);
    let output = shell.arg(script).arg(step).output().map_err(|error| format!("{SCRIPT} {step}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{SCRIPT} {step}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Setup {
    fn step(&self, mut shell: Command, step: &str) -> Result<String, String> {
        let members = HOSTS.map(|host| format!("{host}={}", self.hosts.ipv4(host))).join(" ");
        shell.env("BED", self.hosts.bed().dir()).env("MEMBERS", members).env("IMAGE", IMAGE);
        run(shell.env("SETTINGS", format!("{:?}", self.settings)), step)
    }

    fn step_on(&self, host: &str, step: &str) -> Result<String, String> {
        let shell = self.hosts.bed().host(host).map_err(|error| error.to_string())?.command("sh");
        self.step(shell, step).map_err(|error| format!("on {host}: {error}"))
    }

    fn install(&self) -> Result<(), String> {
        let on_each = |hosts: [&str; 3], step: &str| -> Result<(), String> {
            hosts.into_iter().try_for_each(|host| self.step_on(host, step).map(drop))
        };
        self.step(Command::new("sh"), "prepare")?;
        on_each(HOSTS, "etcd")?;
        on_each(HOSTS, "apiserver")?;
        // The others' leader also schedules and replaces containers, so etcd's gets those leases.
        let (leader, mut hosts) = (self.leader()?, HOSTS);
        hosts.sort_by_key(|host| *host != leader);
        on_each(hosts, "controllers")?;
        on_each(HOSTS, "node")?;
        on_each(HOSTS, "ready")
    }

    fn leader(&self) -> Result<&'static str, String> {
        for host in HOSTS {
            if self.step_on(host, "leads")?.trim() == "1" {
                return Ok(host);
            }
        }
        Err("etcd has no leader".to_owned())
    }

    /// Adds the end of each daemon's log, and what the API knows about Nodes and Pods.
    fn explain(&self, error: String) -> String {
        let host = HOSTS.into_iter().find(|host| self.hosts.bed().host(host).is_ok()).unwrap_or(HOSTS[0]);
        let (Ok(details) | Err(details)) = self.step_on(host, "diagnose");
        format!("{error}\n{details}")
    }
}

impl System for Kubernetes {
    const HAS_DOCKER: bool = false;

    async fn launch(settings: Settings, _: &Arguments) -> Result<Self, String> {
        versions()?;
        let hosts = Hosts::bare(Plan::new(&[Role::Outside; 3])).await.ok_or("test hosts cannot run here")?;
        let setup = Setup { hosts, settings };
        setup.install().map_err(|error| setup.explain(error))?;
        let access = Kubeconfig::read(&setup.hosts.bed().dir().join(KUBECONFIG))?.access(None)?;
        let clients = HOSTS.map(|host| Client::at(&access, &setup.hosts.url(host)));
        let pre_stop = (settings == Settings::Tuned).then_some(TUNED_PRE_STOP);
        Ok(Self { setup, api: Api { clients, settings, web_host: WEB_HOST, pre_stop } })
    }

    fn hosts(&self) -> &Hosts {
        &self.setup.hosts
    }

    async fn deploy(&self, workload: &Workload) -> Result<(), String> {
        self.api.deploy(workload).await
    }

    async fn remove(&self, workload: &Workload) -> Result<(), String> {
        self.api.remove(workload).await
    }

    async fn leader(&self) -> Result<String, String> {
        self.setup.leader().map(str::to_owned)
    }

    async fn write(&self, host: &str, name: &str) -> Result<(), String> {
        self.api.write(host, name).await
    }

    fn explain(&self, error: String) -> String {
        self.setup.explain(error)
    }
}
