//! Hosts with systemd, on which tests and the game day type the commands of the guides.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use barque_chaos::Fault;
use serde_json::Value;
use tokio::time::Instant;

use crate::client::Client;
use crate::hosts::{Hosts, NO_EVICTION, Plan, Role};
use crate::kubeconfig::Kubeconfig;
use crate::kubectl::Output;
use crate::wait::{DEADLINE, eventually_by_command};
use crate::{docker, process};

/// `kubectl` as the administrator, on a master.
pub const KUBECTL: &str = "kubectl --kubeconfig /etc/barque/kubeconfig";

/// Asserts that a text has a part.
#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing from:\n{text}");
}

/// The hosts, and a log of all that was typed on them.
pub struct Site {
    /// Nothing is installed on them at first.
    pub hosts: Hosts,
    booted: Instant,
    /// Instead of standard error.
    log: Option<File>,
    /// The first one that a command has printed.
    token: OnceLock<String>,
    /// The one printed after it, for nodes.
    node_token: OnceLock<String>,
}

impl Site {
    /// `None` unless hosts are [available](crate::hosts::available).
    pub async fn boot(roles: &[Role]) -> Option<Self> {
        Self::boot_with(roles, None).await
    }

    /// As [`Site::boot`], with a file for the log.
    pub async fn boot_with(roles: &[Role], log: Option<File>) -> Option<Self> {
        Self::boot_plan(Plan::new(roles), log).await
    }

    /// As [`Site::boot_with`], with [`Plan::data_disks`]. [`Site::file`] does not find the files on those.
    pub async fn boot_with_data_disks(roles: &[Role], log: Option<File>) -> Option<Self> {
        Self::boot_plan(Plan { data_disks: true, ..Plan::new(roles) }, log).await
    }

    async fn boot_plan(plan: Plan, log: Option<File>) -> Option<Self> {
        let hosts = Hosts::with_systemd(Plan { ingress: true, ..plan }).await?;
        let site = Self { hosts, booted: Instant::now(), log, token: OnceLock::new(), node_token: OnceLock::new() };
        std::os::unix::fs::symlink(process::barque(), site.dir().join("barque")).unwrap();
        for host in site.hosts.bed().names() {
            site.turn_off_eviction(host).await;
        }
        Some(site)
    }

    async fn turn_off_eviction(&self, host: &str) {
        let variable = NO_EVICTION.replace("--set", "BARQUE_SET");
        self.hosts.sh(host, &format!("echo {variable} >/etc/barque-agent/environment")).await.ok();
    }

    /// The directory that all hosts share, and in which commands run.
    pub fn dir(&self) -> &Path {
        self.hosts.bed().dir()
    }

    /// Where this machine finds a file of a host, also of one that is off.
    pub fn file(&self, host: &str, path: &str) -> PathBuf {
        self.dir().join(host).join(path)
    }

    /// A client for a master, with its own kubeconfig as that is now.
    pub fn client(&self, host: &str) -> Option<Client> {
        let access = Kubeconfig::read(&self.file(host, "etc/barque/kubeconfig")).ok()?.access(None).ok()?;
        Some(Client::at(&access, &self.hosts.url(host)))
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

    /// Runs a script as root without a kubeconfig, in [`Site::dir`], and logs nothing.
    /// Fails if the host is off, or the script outlasts the timeout.
    pub async fn try_sh(&self, host: &str, script: &str, timeout: Duration) -> Result<Output, String> {
        let setup = format!("cd '{}'; PATH=$PWD:$PATH; unset KUBECONFIG; sudo() {{ \"$@\"; }}", self.dir().display());
        self.hosts.try_run(host, Path::new("sh"), &["-ec", &format!("{setup}\n{script}")], timeout).await
    }

    /// As [`Site::try_sh`], with the placeholders of [`Site::fill`] and the log.
    pub async fn sh(&self, host: &str, script: &str) -> Output {
        let output = self.try_sh(host, &self.fill(script), DEADLINE).await.unwrap();
        self.note(format!("{host}$ {script}\n{}{}", output.stdout, output.stderr).trim_end());
        let tokens = output.stdout.split_whitespace().filter(|word| word.starts_with("barque1."));
        for (slot, token) in [&self.token, &self.node_token].into_iter().zip(tokens) {
            slot.get_or_init(|| token.to_owned());
        }
        output
    }

    /// Repeats a command until it succeeds.
    pub async fn until(&self, host: &str, script: &str) {
        let attempt = self.fill(&format!("if {script}; then exit 0; fi; exit 1"));
        eventually_by_command(&format!("{host}$ {script}"), || async {
            let output = self.try_sh(host, &attempt, DEADLINE).await.unwrap();
            if output.status.success() { Ok(()) } else { Err(output.stdout + &output.stderr) }
        })
        .await;
        self.note(&format!("{host}$ until {script}"));
    }

    /// Runs a command that must fail and print `reason`.
    pub async fn refused(&self, host: &str, script: &str, reason: &str) {
        let output = self.sh(host, script).await;
        assert_has(&[output.stdout.clone(), output.fails()].concat(), reason);
    }

    /// Logs the title of a step.
    pub fn step(&self, title: &str) {
        self.note(&format!("=== {title}"));
    }

    /// Logs a text, with the time since the boot.
    pub fn note(&self, text: &str) {
        let line = format!("[{:5.1}s] {text}\n", self.booted.elapsed().as_secs_f64());
        match self.log.as_ref() {
            Some(mut file) => file.write_all(line.as_bytes()).expect("the log can be written"),
            None => eprint!("{line}"),
        }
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
                 --dir-cache-time 250ms storage >rclone.log 2>&1 </dev/null &",
            rclone.display(),
            self.hosts.ipv4(host)
        );
        self.sh(host, &script).await.ok();
    }

    /// Cuts a host's power. Its disk stays.
    pub fn power_off(&self, host: &str) {
        self.step(&format!("power off {host}"));
        barque_chaos::inject(self.hosts.bed(), Fault::PowerOff, &[host]).unwrap();
    }

    /// Boots a host, whose systemd starts the installed services. Blocks.
    pub fn power_on(&self, host: &str) {
        self.step(&format!("power on {host}"));
        barque_chaos::heal(self.hosts.bed(), Fault::PowerOff, &[host]).unwrap();
    }

    /// Boots a host that is off with an empty disk. [`Site::keep_journals`] still finds its journal.
    pub async fn erase_and_boot(&self, host: &str) {
        let kept = format!("journal-{host}-until-{}s", self.booted.elapsed().as_secs());
        let _ = fs::rename(self.file(host, "var/log/journal"), self.dir().join(kept));
        fs::remove_dir_all(self.file(host, "")).unwrap();
        self.power_on(host);
        self.turn_off_eviction(host).await;
    }

    /// Writes each host's journal, and those of the hosts that were erased, into a directory. `reader` must have power.
    pub async fn keep_journals(&self, reader: &str, directory: &Path) -> std::io::Result<()> {
        let present = self.hosts.bed().names().map(|host| (host.to_owned(), self.file(host, "var/log/journal")));
        let entries = fs::read_dir(self.dir())?.flatten().map(|it| (it.file_name().display().to_string(), it.path()));
        for (name, journal) in present.chain(entries.filter(|(name, _)| name.starts_with("journal-"))) {
            let script = format!("journalctl --directory '{}' --unit 'barque*' --output cat 2>&1", journal.display());
            let text = match self.try_sh(reader, &script, DEADLINE).await {
                Ok(output) => output.stdout,
                Err(error) => format!("cannot read the journal: {error}\n"),
            };
            fs::write(directory.join(format!("{name}.log")), text)?;
        }
        Ok(())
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
