//! Hosts with systemd, on which tests type the commands of the guides.

use std::path::Path;
use std::sync::OnceLock;

use barque_tests::hosts::{Hosts, NO_EVICTION, Plan, Role};
use barque_tests::kubectl::Output;
use barque_tests::{docker, process};
use serde_json::Value;
use tokio::time::Instant;

/// `kubectl` as the administrator, on a master.
pub const KUBECTL: &str = "kubectl --kubeconfig /etc/barque/kubeconfig";

async fn turn_off_eviction(hosts: &Hosts, host: &str) {
    let variable = NO_EVICTION.replace("--set", "BARQUE_SET");
    hosts.sh(host, &format!("echo {variable} >/etc/barque-agent/environment")).await.ok();
}

#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing from:\n{text}");
}

pub struct Site {
    pub hosts: Hosts,
    booted: Instant,
    /// The first one that a command has printed.
    token: OnceLock<String>,
    /// The one printed after it, for nodes.
    node_token: OnceLock<String>,
}

impl Site {
    pub async fn boot(roles: &[Role]) -> Option<Self> {
        let hosts = Hosts::with_systemd(Plan { ingress: true, ..Plan::new(roles) }).await?;
        std::os::unix::fs::symlink(process::barque(), hosts.bed().dir().join("barque")).unwrap();
        for host in hosts.bed().names() {
            turn_off_eviction(&hosts, host).await;
        }
        Some(Self { hosts, booted: Instant::now(), token: OnceLock::new(), node_token: OnceLock::new() })
    }

    /// Replaces the guides' placeholders: `10.0.0.N` (the address of `hN`), `app:1.4`, `TOKEN` and `NODE_TOKEN`.
    pub fn fill(&self, text: &str) -> String {
        let text = text.replace("NODE_TOKEN", self.node_token.get().map_or("NODE_TOKEN", String::as_str));
        let text =
            text.replace("TOKEN", self.token.get().map_or("TOKEN", String::as_str)).replace("app:1.4", docker::IMAGE);
        self.hosts
            .bed()
            .names()
            .fold(text, |text, host| text.replace(&host.replace('h', "10.0.0."), &self.hosts.ipv4(host).to_string()))
    }

    /// Runs as root without a kubeconfig, in a directory that the hosts share.
    pub async fn sh(&self, host: &str, script: &str) -> Output {
        let setup = format!(
            "cd '{}'; PATH=$PWD:$PATH; unset KUBECONFIG; sudo() {{ \"$@\"; }}",
            self.hosts.bed().dir().display()
        );
        let output = self.hosts.sh(host, &format!("{setup}\n{}", self.fill(script))).await;
        eprint!("[{:5.1}s] {host}$ {script}\n{}{}", self.elapsed(), output.stdout, output.stderr);
        let tokens = output.stdout.split_whitespace().filter(|word| word.starts_with("barque1."));
        for (slot, token) in [&self.token, &self.node_token].into_iter().zip(tokens) {
            slot.get_or_init(|| token.to_owned());
        }
        output
    }

    /// Repeats a command until it succeeds.
    pub async fn until(&self, host: &str, script: &str) {
        self.sh(host, &format!("until {script}; do sleep 0.5; done >/dev/null 2>&1")).await.ok();
    }

    /// Runs a command that must fail and print `reason`.
    pub async fn refused(&self, host: &str, script: &str, reason: &str) {
        let output = self.sh(host, script).await;
        assert_has(&[output.stdout.clone(), output.fails()].concat(), reason);
    }

    /// Prints the title of a step of the test.
    pub fn step(&self, title: &str) {
        eprintln!("[{:5.1}s] === {title}", self.elapsed());
    }

    fn elapsed(&self) -> f64 {
        self.booted.elapsed().as_secs_f64()
    }

    /// Installs a cluster without ingress on `h1`, and joins `h2` and `h3`. Returns what `h1` printed.
    pub async fn install_three(&self, first_flags: &str, join_flags: &str) -> String {
        self.step("install three machines");
        let printed = self.sh("h1", &format!("barque install --disable ingress {first_flags}")).await.ok();
        for host in ["h2", "h3"] {
            self.sh(host, &format!("barque install --server 10.0.0.1 TOKEN {join_flags}")).await.ok();
        }
        self.await_voters("h1", 3).await;
        printed
    }

    /// Waits until `barque cluster status` on a master counts so many reachable voters.
    pub async fn await_voters(&self, host: &str, reachable: usize) {
        self.until(host, &format!("barque cluster status -o json | grep '\"reachable\": {reachable}'")).await;
    }

    /// Starts an S3 server on port 9000 of a host. Its bucket is a directory in `storage`.
    pub async fn serve_bucket(&self, rclone: &Path, host: &str, bucket: &str) {
        let script = format!(
            "mkdir -p storage/{bucket}
             setsid '{}' serve s3 --config /dev/null --auth-key barque-test,barque-test-secret --addr {}:9000 \
                 storage >rclone.log 2>&1 </dev/null &",
            rclone.display(),
            self.hosts.ipv4(host)
        );
        self.sh(host, &script).await.ok();
    }

    /// Cuts a host's power. Its disk stays.
    pub fn power_off(&self, host: &str) {
        self.step(&format!("power off {host}"));
        self.hosts.bed().power_off(host).unwrap();
    }

    /// Boots a host, whose systemd starts the installed services.
    pub fn power_on(&self, host: &str) {
        self.step(&format!("power on {host}"));
        self.hosts.bed().boot(host).unwrap();
    }

    /// Boots a host that is off with an empty disk.
    pub async fn erase_and_boot(&self, host: &str) {
        std::fs::remove_dir_all(self.hosts.bed().disk(host).unwrap()).unwrap();
        self.power_on(host);
        turn_off_eviction(&self.hosts, host).await;
    }

    /// Reads a YAML file of a host.
    pub async fn config(&self, host: &str, path: &str) -> Value {
        serde_yaml::from_str(&self.sh(host, &format!("cat {path}")).await.ok()).unwrap()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let bed = self.hosts.bed();
        for host in bed.names().filter(|_| std::thread::panicking()).filter_map(|name| bed.host(name).ok()) {
            let _ = host.command("journalctl").args(["--unit=barque*", "--lines=30", "--no-pager"]).status();
        }
    }
}
