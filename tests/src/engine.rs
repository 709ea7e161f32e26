//! One host whose containerd is a service of its own, as packages install it, so that either daemon can stop alone.

use crate::hosts::{Daemon, Hosts, Plan, Role};

/// The host, its master and its node.
pub const HOST: &str = "h1";
/// Where dockerd keeps the files of a containerd that it has started.
const MANAGED: &str = "/run/docker/containerd";
/// The program, `PATH`, configuration and PID of the separate one.
const SERVICE: &str = "/run/containerd-service";

/// Installs a master and a node, with `live-restore` off. `None` unless hosts are [available](crate::hosts::available).
pub async fn launch() -> Option<Hosts> {
    let hosts = Hosts::bare(Plan::new(&[Role::MasterAndNode])).await?;
    // The containerd that dockerd has started suits it, and has the images.
    let copy = format!(
        r#"mkdir {SERVICE}; cd {SERVICE}; pid=$(cat {MANAGED}/containerd.pid); cp {MANAGED}/containerd.toml .
        ln -s "$(readlink /proc/$pid/exe)" containerd; tr '\0' '\n' </proc/$pid/environ | sed -n 's/^PATH=//p' >path"#
    );
    hosts.sh(HOST, &copy).await.ok();
    stop_docker(&hosts).await;
    start_containerd(&hosts).await;
    start_docker(&hosts, false);
    hosts.install(HOST, Daemon::Master).await;
    hosts.start(HOST, Daemon::Master);
    hosts.master_ready(HOST).await;
    hosts.install(HOST, Daemon::Agent).await;
    hosts.start(HOST, Daemon::Agent);
    hosts.node_ready(HOST).await;
    Some(hosts)
}

/// Sends dockerd SIGTERM, and waits until it is gone.
pub async fn stop_docker(hosts: &Hosts) {
    end(hosts, "/run/docker.pid", "TERM").await;
}

/// Sends dockerd SIGKILL, and waits until it is gone.
pub async fn kill_docker(hosts: &Hosts) {
    end(hosts, "/run/docker.pid", "KILL").await;
}

/// Starts dockerd, and blocks until it responds.
pub fn start_docker(hosts: &Hosts, live_restore: bool) {
    let flags = [format!("--containerd={MANAGED}/containerd.sock"), format!("--live-restore={live_restore}")];
    hosts.bed().start_docker_with_flags(HOST, &flags).expect("Docker starts");
}

/// Sends containerd SIGTERM, and waits until it is gone. Containers keep running.
pub async fn stop_containerd(hosts: &Hosts) {
    end(hosts, &format!("{SERVICE}/pid"), "TERM").await;
}

/// Starts containerd, and waits for its socket. It logs to dockerd's file.
pub async fn start_containerd(hosts: &Hosts) {
    let log = hosts.bed().disk(HOST).unwrap().join("dockerd.log");
    let script = format!(
        "cd {SERVICE}; rm -f {MANAGED}/containerd.sock
        PATH=$(cat path) setsid --fork sh -c 'echo $$ >pid; exec ./containerd --config containerd.toml' \
            </dev/null >>'{}' 2>&1
        until [ -S {MANAGED}/containerd.sock ]; do sleep 0.1; done",
        log.display()
    );
    hosts.sh(HOST, &script).await.ok();
}

async fn end(hosts: &Hosts, pid_file: &str, signal: &str) {
    let script = format!("pid=$(cat {pid_file}); kill -{signal} $pid; while kill -0 $pid; do sleep 0.1; done");
    hosts.sh(HOST, &script).await.ok();
}
