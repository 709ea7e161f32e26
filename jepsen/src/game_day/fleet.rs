//! The machines of a game day: what is installed on each host, and which have power.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use barque_tests::hosts::Role;
use barque_tests::site::Site;
use barque_tests::{docker, process, s3};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use crate::failure::Harness;

/// Hosts for masters. The application runs on the others, so that its data outlives every master.
pub const MASTERS: [&str; 5] = ["h1", "h2", "h3", "h4", "h5"];
pub const NODES: [&str; 2] = ["h6", "h7"];
/// With [`Setup::third_node`], this host is a node and not a master.
pub const THIRD_NODE: &str = MASTERS[4];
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
    /// Its Node was deleted on request while it was off, so the cluster does not miss it.
    pub is_node_deleted: bool,
}

#[derive(Debug, Default)]
pub struct State {
    pub machines: BTreeMap<&'static str, Machine>,
    /// Of power, or the beginning of a partial fault.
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

/// What the machines have before anything is installed.
#[derive(Debug, Default)]
pub struct Setup {
    pub data_disks: bool,
    /// Instead of the binary under test.
    pub binary: Option<PathBuf>,
    /// On every node, beside busybox.
    pub images: Vec<String>,
    /// Whether [`BUCKET_HOST`] has Docker.
    pub builds_images: bool,
    /// Whether [`THIRD_NODE`] has Docker, with busybox as its only image.
    pub third_node: bool,
}

pub struct Fleet {
    pub site: Site,
    images: Vec<String>,
    state: Mutex<State>,
}

impl Fleet {
    /// Boots the hosts, and starts the bucket. Every command and its output goes into `log`.
    pub async fn boot(log: &Path, setup: Setup) -> Harness<Self> {
        let Setup { data_disks, binary, images, builds_images, third_node } = setup;
        let rclone = s3::rclone().ok_or("rclone is missing: run `make clients`")?;
        let outside = if builds_images { Role::Spare } else { Role::Outside };
        let fifth = if third_node { Role::Spare } else { Role::Master };
        let roles = [[Role::Master; 4].as_slice(), &[fifth], &[Role::Spare; 2], &[outside]].concat();
        let log = Some(File::create(log)?);
        let site =
            if data_disks { Site::boot_with_data_disks(&roles, log).await } else { Site::boot_with(&roles, log).await };
        let site = site.ok_or("test hosts with systemd cannot run here")?;
        fs::write(site.dir().join("s3.env"), s3::CREDENTIALS)?;
        // Without symbols, an upgrade has less to send and to hash.
        let script =
            format!("mkdir bin keys; strip -o bin/barque '{}'", binary.unwrap_or_else(process::barque).display());
        site.sh(BUCKET_HOST, &script).await.ok();
        site.serve_bucket(&rclone, BUCKET_HOST, "vault").await;
        let machines = MASTERS.into_iter().chain(NODES).map(|host| (host, Machine::default())).collect();
        let fleet = Self { site, images, state: Mutex::new(State { machines, ..State::default() }) };
        NODES.into_iter().try_for_each(|node| fleet.load_images(node))?;
        Ok(fleet)
    }

    /// There is no registry to pull them from.
    fn load_images(&self, node: &str) -> Harness<()> {
        let images: Vec<&str> = self.images.iter().map(String::as_str).chain([docker::IMAGE]).collect();
        Ok(block_in_place(|| self.site.hosts.bed().host(node)?.load_images(&images))?)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    pub fn address(&self, host: &str) -> String {
        self.site.hosts.ipv4(host).to_string()
    }

    /// Runs a script as root, and returns its standard output, or all that it printed if it fails.
    pub async fn run(&self, host: &str, script: &str) -> Result<String, String> {
        self.site.note(&format!("{host}$ {script}"));
        let outcome = self.run_quietly(host, script).await;
        let (word, text) =
            outcome.as_ref().map_or_else(|all| ("FAILED", all.clone()), |(out, err)| ("ok", format!("{out}{err}")));
        self.site.note(&format!("{host}: {word}: {}\n{text}", script.lines().next().unwrap_or_default()));
        outcome.map(|(out, _)| out)
    }

    /// As [`Fleet::run`], without the log, and with standard error.
    pub async fn run_quietly(&self, host: &str, script: &str) -> Result<(String, String), String> {
        let setup = "PATH=/usr/local/bin:$PWD/bin:$PATH; export KUBECONFIG=/etc/barque/kubeconfig";
        let output = self.site.try_sh(host, &format!("{setup}\n{script}"), COMMAND_TIMEOUT).await?;
        let (out, err) = (output.stdout, output.stderr);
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

    /// One of [`Fleet::masters`].
    pub fn admin(&self, choice: usize) -> Option<&'static str> {
        let masters = self.masters();
        masters.get(choice % masters.len().max(1)).copied()
    }

    pub fn power_off(&self, host: &'static str) {
        let mut state = self.state();
        if state.machines[host].off_since.is_none() {
            let now = Some(Instant::now());
            state.machines.entry(host).or_default().off_since = now;
            state.last_cut = now;
            self.site.power_off(host);
        }
    }

    pub fn power_on(&self, host: &'static str) {
        if self.state().machines.entry(host).or_default().off_since.take().is_some() {
            block_in_place(|| self.site.power_on(host));
        }
    }

    /// The master on a host is gone for good.
    pub fn destroy(&self, host: &'static str) {
        self.power_off(host);
        let mut state = self.state();
        let machine = state.machines.entry(host).or_default();
        (machine.name, machine.is_installed) = (None, false);
    }

    /// An empty machine with a new name, if a host is free. Those at the `taken` addresses come last.
    pub async fn new_machine(&self, taken: &[String]) -> Harness<Option<(&'static str, String)>> {
        let (host, name, is_used) = {
            let mut state = self.state();
            let free = MASTERS.into_iter().filter(|host| state.machines[host].name.is_none());
            let Some(host) = free.min_by_key(|host| taken.contains(&self.address(host))) else { return Ok(None) };
            let name = format!("m{}", state.next_serial());
            let machine = state.machines.entry(host).or_default();
            machine.name = Some(name.clone());
            (host, name, machine.off_since.is_some())
        };
        if is_used {
            self.erase_and_boot(host).await?;
        }
        Ok(Some((host, name)))
    }

    /// Boots a host that is off with an empty disk.
    pub async fn erase_and_boot(&self, host: &'static str) -> Harness<()> {
        self.state().machines.entry(host).and_modify(|machine| {
            (machine.off_since, machine.is_node_deleted) = (None, false);
        });
        self.site.erase_and_boot(host).await;
        if NODES.contains(&host) {
            self.load_images(host)?;
        }
        Ok(())
    }

    pub fn set_installed(&self, host: &'static str, is_installed: bool) {
        let mut state = self.state();
        let machine = state.machines.entry(host).or_default();
        machine.is_installed = is_installed && (machine.name.is_some() || NODES.contains(&host));
    }
}
