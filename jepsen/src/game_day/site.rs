//! The hosts of a game day, and what is really the case on them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use barque_tests::hosts::{Hosts, NO_EVICTION, Plan, Role};
use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::{Client, process, s3, tools};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use crate::cluster::Harness;

/// Hosts for masters. The application runs on the others, so that its data outlives every master.
pub const MASTERS: [&str; 5] = ["h1", "h2", "h3", "h4", "h5"];
pub const NODES: [&str; 2] = ["h6", "h7"];
pub const BUCKET_HOST: &str = "h8";
/// Longer than an upgrade.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(8);
/// For a command that is repeated until it succeeds.
const RETRY_TIMEOUT: Duration = Duration::from_mins(3);
pub const PAUSE: Duration = Duration::from_secs(1);

/// One host.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    /// Of the master that it is, or is becoming. Without one, a master's host is wiped before its next use.
    pub name: Option<String>,
    /// Its installation has ended, and no reset has begun.
    pub is_installed: bool,
    pub off_since: Option<Instant>,
}

#[derive(Debug, Default)]
pub struct State {
    pub machines: BTreeMap<&'static str, Machine>,
    pub last_cut: Option<Instant>,
    /// From a disaster until its repair, the quorum is not Barque's to keep.
    pub is_in_disaster: bool,
    /// The voters and the leader, as a master has last reported them.
    pub voters: Vec<String>,
    pub leader: Option<String>,
    /// Masters and binaries are numbered.
    serial: usize,
}

impl State {
    /// The host of a master.
    pub fn host_of(&self, name: &str) -> Option<&'static str> {
        self.machines.iter().find(|(_, it)| it.name.as_deref() == Some(name)).map(|(host, _)| *host)
    }

    pub fn next_serial(&mut self) -> usize {
        self.serial += 1;
        self.serial
    }
}

pub struct Site {
    hosts: Hosts,
    state: Mutex<State>,
    log: Mutex<File>,
    started: Instant,
}

impl Site {
    /// Boots the hosts, and starts the bucket. Every command and its output goes into `log`.
    pub async fn boot(log: &Path) -> Harness<Self> {
        let rclone = s3::rclone().ok_or("rclone is missing: run `make clients`")?;
        let roles = [[Role::Master; 5].as_slice(), &[Role::Spare; 2], &[Role::Outside]].concat();
        let hosts = Hosts::with_systemd(Plan::new(&roles)).await.ok_or("test hosts with systemd cannot run here")?;
        let machines = MASTERS.into_iter().chain(NODES).map(|host| (host, Machine::default())).collect();
        let state = Mutex::new(State { machines, ..State::default() });
        let site = Self { hosts, state, log: Mutex::new(File::create(log)?), started: Instant::now() };
        fs::write(site.dir().join("s3.env"), s3::CREDENTIALS)?;
        // Without symbols, an upgrade has less to send and to hash.
        let script = format!(
            "mkdir -p bin storage/vault keys; strip -o bin/barque '{}'
             setsid '{}' serve s3 --config /dev/null --auth-key barque-test,barque-test-secret --addr {}:9000 \
                 storage >rclone.log 2>&1 </dev/null &",
            process::barque().display(),
            rclone.display(),
            site.address(BUCKET_HOST)
        );
        site.run(BUCKET_HOST, &script).await?;
        for node in NODES {
            site.turn_off_eviction(node).await?;
        }
        Ok(site)
    }

    pub async fn turn_off_eviction(&self, node: &str) -> Result<String, String> {
        let variable = NO_EVICTION.replace("--set", "BARQUE_SET");
        self.run(node, &format!("echo {variable} >/etc/barque-agent/environment")).await
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    /// The directory that all hosts share, and in which commands run.
    pub fn dir(&self) -> &Path {
        self.hosts.bed().dir()
    }

    pub fn address(&self, host: &str) -> String {
        self.hosts.ipv4(host).to_string()
    }

    /// Where this machine finds a file of a host, also of one that is off.
    pub fn file(&self, host: &str, path: &str) -> PathBuf {
        self.dir().join(host).join(path)
    }

    pub fn note(&self, text: &str) {
        let mut log = self.log.lock().expect("no holder panics");
        let _ = writeln!(log, "[{:5.1}s] {text}", self.started.elapsed().as_secs_f64());
    }

    /// Runs a script as root, and returns its standard output, or all that it printed if it fails.
    pub async fn run(&self, host: &str, script: &str) -> Result<String, String> {
        self.note(&format!("{host}$ {script}"));
        let outcome = self.run_quietly(host, script).await;
        let (word, text) =
            outcome.as_ref().map_or_else(|all| ("FAILED", all.clone()), |(out, err)| ("ok", format!("{out}{err}")));
        self.note(&format!("{host}: {word}: {}\n{text}", script.lines().next().unwrap_or_default()));
        outcome.map(|(out, _)| out)
    }

    /// As [`Site::run`], without the log, and with standard error.
    pub async fn run_quietly(&self, host: &str, script: &str) -> Result<(String, String), String> {
        let mut command = self.hosts.bed().host(host).map_err(|error| error.to_string())?.command("sh");
        let (dir, path) = (self.dir().display(), std::env::var("PATH").unwrap_or_default());
        command.arg("-ec").arg(format!("cd '{dir}'\n{script}"));
        command.env("PATH", format!("/usr/local/bin:{dir}/bin:{path}:{}", tools::directory().display()));
        command.env("KUBECONFIG", "/etc/barque/kubeconfig").env("HOME", self.file(host, ""));
        let output = process::run(command.into(), b"", COMMAND_TIMEOUT).await?;
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if output.status.success() { Ok((out, err)) } else { Err(format!("{script}: {out}{err}")) }
    }

    /// Repeats a script until it succeeds: on a host, or else on whichever master is up.
    pub async fn insist(&self, host: Option<&str>, script: &str) -> Result<String, String> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        for attempt in 0.. {
            let outcome = match host.or_else(|| self.admin(attempt)) {
                Some(host) => self.run(host, script).await,
                None => Err("no master is up".to_owned()),
            };
            if outcome.is_ok() || Instant::now() >= deadline {
                return outcome;
            }
            sleep(PAUSE).await;
        }
        unreachable!("the loop returns")
    }

    /// The hosts of installed masters that have power.
    pub fn masters(&self) -> Vec<&'static str> {
        let state = self.state();
        let is_up = |host: &&str| state.machines[*host].is_installed && state.machines[*host].off_since.is_none();
        MASTERS.into_iter().filter(is_up).collect()
    }

    /// One of [`Site::masters`].
    pub fn admin(&self, choice: usize) -> Option<&'static str> {
        let masters = self.masters();
        masters.get(choice % masters.len().max(1)).copied()
    }

    /// A client for a master, with its own kubeconfig as that is now.
    pub fn client(&self, host: &str) -> Option<Client> {
        let access = Kubeconfig::read(&self.file(host, "etc/barque/kubeconfig")).ok()?.access(None).ok()?;
        Some(Client::at(&access, &self.hosts.url(host)))
    }

    pub fn power_off(&self, host: &'static str) -> Harness<()> {
        let mut state = self.state();
        if state.machines[host].off_since.is_none() {
            self.note(&format!("=== power off {host}"));
            let now = Some(Instant::now());
            state.machines.entry(host).or_default().off_since = now;
            state.last_cut = now;
            self.hosts.bed().power_off(host)?;
        }
        Ok(())
    }

    pub fn power_on(&self, host: &'static str) -> Harness<()> {
        if self.state().machines.entry(host).or_default().off_since.take().is_some() {
            self.note(&format!("=== power on {host}"));
            block_in_place(|| self.hosts.bed().boot(host))?;
        }
        Ok(())
    }

    /// The master on a host is gone for good.
    pub fn destroy(&self, host: &'static str) -> Harness<()> {
        self.power_off(host)?;
        let mut state = self.state();
        let machine = state.machines.entry(host).or_default();
        (machine.name, machine.is_installed) = (None, false);
        Ok(())
    }

    /// An empty machine with a new name, if a host is free. Those at the `taken` addresses come last.
    pub fn new_machine(&self, taken: &[String]) -> Harness<Option<(&'static str, String)>> {
        let mut state = self.state();
        let free = MASTERS.into_iter().filter(|host| state.machines[host].name.is_none());
        let Some(host) = free.min_by_key(|host| taken.contains(&self.address(host))) else { return Ok(None) };
        let name = format!("m{}", state.next_serial());
        let machine = state.machines.entry(host).or_default();
        machine.name = Some(name.clone());
        let is_used = machine.off_since.is_some();
        drop(state);
        if is_used {
            self.erase_and_boot(host, &name)?;
        }
        Ok(Some((host, name)))
    }

    /// Boots a host that is off with an empty disk. Its journal is kept as the one before `label`.
    pub fn erase_and_boot(&self, host: &'static str, label: &str) -> Harness<()> {
        let _ = fs::rename(self.file(host, "var/log/journal"), self.dir().join(format!("journal-before-{label}")));
        fs::remove_dir_all(self.file(host, ""))?;
        self.power_on(host)?;
        // There is no registry to pull it from.
        if NODES.contains(&host) {
            self.hosts.bed().host(host)?.load_images(&[barque_tests::docker::IMAGE])?;
        }
        Ok(())
    }

    pub fn set_installed(&self, host: &'static str, is_installed: bool) {
        let mut state = self.state();
        let machine = state.machines.entry(host).or_default();
        machine.is_installed = is_installed && (machine.name.is_some() || NODES.contains(&host));
    }

    /// Writes each machine's journal, and those of the machines that were wiped, into a directory.
    pub async fn keep_journals(&self, store: &Path) -> Harness<()> {
        let present =
            MASTERS.into_iter().chain(NODES).map(|host| (host.to_owned(), self.file(host, "var/log/journal")));
        let entries =
            fs::read_dir(self.dir())?.flatten().map(|it| (it.file_name().to_string_lossy().into_owned(), it.path()));
        for (name, journal) in present.chain(entries.filter(|(name, _)| name.starts_with("journal-"))) {
            let script = format!("journalctl --directory '{}' --unit 'barque*' --output cat", journal.display());
            if let Ok((text, _)) = self.run_quietly(BUCKET_HOST, &script).await {
                fs::write(store.join(format!("{name}.log")), text)?;
            }
        }
        Ok(())
    }
}
