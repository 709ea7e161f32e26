//! A test bed of hosts on one machine. Each host has its own network, mount,
//! PID, IPC and UTS namespaces, a FORWARD policy of DROP and, optionally, its
//! own Docker engine.
//!
//! ```text
//! machine ── subnet 0 ─┐
//! h1, h2  ── subnet 1 ─┼─ switch (no default route)
//! h3      ── subnet 2 ─┘
//! ```
//!
//! The machine reaches the hosts over IPv4. Hosts reach each other and the
//! machine's end of that link, and nothing beyond.
//!
//! Hosts share the machine's files, except `/etc`, `/run`, `/var/lib` and `/var/log`. Of
//! these, `/var/log` and the directories of Barque and Docker are kept over a reboot, on the
//! host's [disk](Bed::disk); other changes there are lost. Each boot has its own boot ID.
//!
//! Each host has an emulated [watchdog](WATCHDOG), which powers it off.
//!
//! Nothing outlives the process that owns the bed, even if that is killed.
//! All calls block.

mod addresses;
pub(crate) mod disks;
mod distance;
mod docker;
mod error;
mod host;
mod process;
mod switch;
mod systemd;
#[cfg(test)]
mod tests;
mod watchdog;

use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use parking_lot::Mutex;

use self::addresses::Port;
pub use self::addresses::{machine_routes, overlaps};
use self::disks::DataDisk;
use self::distance::DelayLine;
pub use self::distance::Distance;
pub use self::error::BedError;
pub use self::host::{Host, NetworkNamespace};
use self::process::Holder;
pub(crate) use self::process::{output, wait_until};
use self::switch::Switch;
pub use self::systemd::SYSTEMD;
use self::watchdog::Watchdog;
pub use self::watchdog::{WATCHDOG, WATCHDOG_TIMEOUT, WatchdogStatus};

const PROGRAMS: [&str; 8] = ["unshare", "nsenter", "setsid", "flock", "ip", "nft", "iptables", "ip6tables"];
const LOOP_CONTROL: &str = "/dev/loop-control";
/// What hosts do not share with the machine.
const PRIVATE: [&str; 4] = ["/etc", "/run", "/var/lib", "/var/log"];
/// The name of [`Bed::shared_dir`].
const SHARED: &str = "shared";

/// A host to create.
#[derive(Debug, Clone)]
pub struct HostSpec {
    /// Its host name.
    pub name: String,
    /// Its zone; see [`BedOptions::routed`].
    pub zone: String,
    /// Whether it runs a Docker engine: `dockerd`, or `$BARQUE_DOCKERD`.
    pub docker: bool,
}

/// A test bed to create.
#[derive(Debug, Clone, Default)]
pub struct BedOptions {
    /// Its hosts.
    pub hosts: Vec<HostSpec>,
    /// Whether each zone is a subnet of its own. Otherwise all hosts share one.
    pub routed: bool,
    /// Where the hosts' disks are kept. By default a temporary directory that goes with the bed.
    pub dir: Option<PathBuf>,
    /// The [`Bed::range`] of an earlier bed, to get the same addresses again.
    pub range: Option<Ipv4Net>,
    /// Whether [`SYSTEMD`] is each host's first process. All of `/etc`, `/var` and `/usr/local` is then the host's
    /// own, and is kept over a reboot.
    pub systemd: bool,
    /// For disk faults: the data directories of the master, the agent and Docker are file systems of their own, in
    /// sparse files. They are kept over a reboot. The machine finds their files with [`Host::path`], and not in
    /// [`Bed::disk`].
    pub data_disks: bool,
    /// By default [`WATCHDOG_TIMEOUT`].
    pub watchdog_timeout: Option<Duration>,
    /// The engine of hosts without systemd. By default `$BARQUE_DOCKERD`, or `dockerd`.
    pub dockerd: Option<PathBuf>,
}

/// A host, whether it runs or not.
struct Slot {
    spec: HostSpec,
    port: Port,
    init: Arc<Mutex<Option<Holder>>>,
    watchdog: Arc<Mutex<WatchdogStatus>>,
}

/// A running test bed. Dropping it removes it.
pub struct Bed {
    // Dropped in this order: the switch cleans up after the hosts.
    slots: Vec<Slot>,
    delay_line: Mutex<Option<DelayLine>>,
    switch: Switch,
    /// Each slot's side of the partitions; 0 is the machine's.
    groups: Mutex<Vec<u32>>,
    dir: PathBuf,
    cgroup: String,
    with_systemd: bool,
    with_data_disks: bool,
    watchdog_timeout: Duration,
    /// The engine of hosts without systemd.
    dockerd: PathBuf,
}

impl Bed {
    /// Checks for root and for the programs that hosts need, with or without Docker.
    pub fn check(with_docker: bool) -> Result<(), BedError> {
        if !nix::unistd::geteuid().is_root() {
            return Err(BedError::NotRoot);
        }
        let mut programs = PROGRAMS.map(PathBuf::from).to_vec();
        if with_docker {
            programs.extend([docker::program(), "docker".into()]);
        }
        Self::check_programs(programs)
    }

    /// Checks for what [`BedOptions::data_disks`] needs besides.
    pub fn check_data_disks() -> Result<(), BedError> {
        std::fs::metadata(LOOP_CONTROL).map_err(BedError::io(LOOP_CONTROL))?;
        Self::check_programs(["mkfs.ext4", "losetup", "fsfreeze", "fallocate"].map(PathBuf::from).to_vec())
    }

    fn check_programs(programs: Vec<PathBuf>) -> Result<(), BedError> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let missing = |program: &PathBuf| !std::env::split_paths(&path).any(|dir| dir.join(program).is_file());
        programs.into_iter().find(missing).map_or(Ok(()), |program| Err(BedError::MissingProgram(program)))
    }

    /// Creates the switch and boots all hosts.
    pub fn start(options: BedOptions) -> Result<Self, BedError> {
        if options.data_disks {
            Self::check_data_disks()?;
        }
        let ports = addresses::assign(&options.hosts, options.routed)?;
        Self::check(options.hosts.iter().any(|host| host.docker))?;
        let cgroup = format!("barque-bed-{:08x}", rand::random::<u32>());
        let temporary = options.dir.is_none();
        let dir = options.dir.unwrap_or_else(|| std::env::temp_dir().join(&cgroup));
        std::fs::DirBuilder::new().mode(0o700).recursive(!temporary).create(&dir).map_err(BedError::io(&dir))?;
        let dir = dir.canonicalize().map_err(BedError::io(&dir))?;
        if PRIVATE.iter().any(|private| dir.starts_with(private)) {
            return Err(BedError::PrivateDirectory(dir));
        }
        let switch = Switch::start(&dir, temporary, &cgroup, options.range, &ports)?;
        let shared = dir.join(SHARED);
        std::fs::create_dir_all(&shared).map_err(BedError::io(&shared))?;
        // Pods run as any user. The bed's directory keeps the machine's users out.
        std::fs::set_permissions(&shared, std::fs::Permissions::from_mode(0o777)).map_err(BedError::io(&shared))?;
        let groups = Mutex::new(vec![0; ports.len()]);
        let slots = options.hosts.into_iter().zip(ports).map(|(spec, port)| Slot {
            spec,
            port,
            init: Arc::default(),
            watchdog: Arc::default(),
        });
        let bed = Self {
            slots: slots.collect(),
            delay_line: Mutex::default(),
            switch,
            groups,
            dir,
            cgroup,
            with_systemd: options.systemd,
            with_data_disks: options.data_disks,
            watchdog_timeout: options.watchdog_timeout.unwrap_or(WATCHDOG_TIMEOUT),
            dockerd: options.dockerd.unwrap_or_else(docker::program),
        };
        std::thread::scope(|scope| {
            let bed = &bed;
            let boots: Vec<_> = bed.names().map(|name| scope.spawn(move || bed.boot(name))).collect();
            boots.into_iter().try_for_each(|boot| boot.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        Ok(bed)
    }

    /// The names of all hosts.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.slots.iter().map(|slot| slot.spec.name.as_str())
    }

    /// The range of the bed's IPv4 addresses.
    pub fn range(&self) -> Ipv4Net {
        self.switch.range
    }

    /// The bed's directory, which the machine and all hosts see.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A directory that stands for shared storage: all hosts can write to it, even when partitioned.
    pub fn shared_dir(&self) -> PathBuf {
        self.dir.join(SHARED)
    }

    /// The state of a host's watchdog. A host that it has powered off stays off until [`Bed::boot`].
    pub fn watchdog(&self, name: &str) -> Result<WatchdogStatus, BedError> {
        Ok(*self.slot(name)?.watchdog.lock())
    }

    /// The directory with a host's logs and persistent files, such as `etc/barque`.
    pub fn disk(&self, name: &str) -> Result<PathBuf, BedError> {
        Ok(self.dir.join(&self.slot(name)?.spec.name))
    }

    /// The data disk at a directory of a running host, if the bed has data disks.
    pub(crate) fn data_disk(&self, name: &str, directory: &str) -> Result<Option<DataDisk>, BedError> {
        let (host, disk, init) = (self.host(name)?, self.disk(name)?, Arc::downgrade(&self.slot(name)?.init));
        Ok(self.with_data_disks.then(|| DataDisk::new(&host, &disk, directory, init)))
    }

    /// A host's IPv4 address.
    pub fn ipv4(&self, name: &str) -> Result<Ipv4Addr, BedError> {
        Ok(self.slot(name)?.port.ipv4(self.range()))
    }

    /// A host's IPv6 address.
    pub fn ipv6(&self, name: &str) -> Result<Ipv6Addr, BedError> {
        Ok(self.slot(name)?.port.ipv6())
    }

    /// A running host.
    pub fn host(&self, name: &str) -> Result<Host, BedError> {
        let init = self.slot(name)?.init.lock();
        init.as_ref().map(|init| Host::attach(init.pid)).ok_or_else(|| BedError::PoweredOff(name.to_owned()))
    }

    /// A command that runs in the switch's network namespace, to add routes or filters.
    pub fn switch_command(&self, program: &str) -> Command {
        self.switch.command(program)
    }

    /// Applies nftables commands on the switch.
    pub(crate) fn filter(&self, rules: &str) -> Result<(), BedError> {
        process::output(self.switch.command("nft").args(["-f", "-"]), rules).map(drop)
    }

    /// Boots a host that is powered off, and waits for its Docker engine.
    pub fn boot(&self, name: &str) -> Result<(), BedError> {
        let (slot, disk) = (self.slot(name)?, self.disk(name)?);
        let mut running = slot.init.lock();
        if running.is_some() {
            return Err(BedError::Running(name.to_owned()));
        }
        std::fs::create_dir_all(&disk).map_err(BedError::io(&disk))?;
        let mut command = Command::new("flock");
        command.args(["--shared", "--close"]).arg(&self.dir);
        if self.with_systemd {
            systemd::append_holder(&mut command, &format!("{}/{name}", self.cgroup), slot.spec.docker);
        }
        command.args(["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"]);
        process::append_script(&mut command, "init", include_str!("init.sh")).arg(name).arg(&disk);
        command.arg(slot.port.gateway().ipv4(self.range()).to_string());
        let data_disks: &[&str] =
            if self.with_data_disks { &[disks::MASTER, disks::AGENT, disks::DOCKER] } else { &[] };
        command.env("DATA_DISKS", data_disks.join(" "));
        let init = Holder::start(&mut command, &format!("host {name}"), &disk.join("init.log"))?;
        let host = Host::attach(init.pid);
        let watchdog = Watchdog::open(&host, self.watchdog_timeout)?;
        self.switch.connect(slot.port, &host)?;
        if self.with_systemd {
            systemd::wait_for_boot(&host, &disk)?;
        } else if slot.spec.docker {
            docker::start(&self.dockerd, &host, &disk, &format!("/{}/{name}", self.cgroup), &[])?;
        }
        *running = Some(init);
        let (power, status) = (Arc::downgrade(&slot.init), Arc::clone(&slot.watchdog));
        let disconnect = self.switch.disconnect_command(slot.port);
        std::thread::spawn(move || watchdog.watch(&power, &status, disconnect));
        Ok(())
    }

    /// Starts a host's Docker engine again after it was stopped, and waits for it.
    pub fn start_docker(&self, name: &str) -> Result<(), BedError> {
        if self.with_systemd {
            return process::output(self.host(name)?.command("systemctl").args(["start", "docker"]), "").map(drop);
        }
        self.start_docker_with_flags(name, &[])
    }

    /// As [`Bed::start_docker`], with further flags for `dockerd`. Only for hosts without systemd.
    pub fn start_docker_with_flags(&self, name: &str, flags: &[String]) -> Result<(), BedError> {
        docker::start(&self.dockerd, &self.host(name)?, &self.disk(name)?, &format!("/{}/{name}", self.cgroup), flags)
    }

    /// Cuts a host's power: its processes and kernel state are lost, its disk stays.
    pub fn power_off(&self, name: &str) -> Result<(), BedError> {
        let slot = self.slot(name)?;
        let mut running = slot.init.lock();
        let _init = running.take().ok_or_else(|| BedError::PoweredOff(name.to_owned()))?;
        // The link goes first, so that peers are not sent resets.
        self.switch.disconnect(slot.port)
    }

    /// Partitions hosts from all others and from the machine. They still reach each other.
    pub fn partition(&self, names: &[&str]) -> Result<(), BedError> {
        self.regroup(names, |groups| groups.iter().max().map_or(1, |highest| highest + 1))
    }

    /// Ends the partition of hosts.
    pub fn heal(&self, names: &[&str]) -> Result<(), BedError> {
        self.regroup(names, |_| 0)
    }

    /// Delays and drops packets between routed zones for the rest of the bed's life. Packets within
    /// a zone, to or from the machine, and between partitioned hosts are not affected.
    pub fn set_distance(&self, distance: Distance) -> Result<(), BedError> {
        let mut line = self.delay_line.lock();
        if line.is_some() {
            return Err(BedError::Distance("it is set already"));
        }
        *line = Some(DelayLine::start(&self.switch, self.slots.iter().map(|slot| slot.port), distance)?);
        Ok(())
    }

    /// Copies images from the machine's Docker engine to those of all hosts.
    pub fn load_images(&self, images: &[&str]) -> Result<(), BedError> {
        let mut engines = self.slots.iter().filter(|slot| slot.spec.docker);
        engines.try_for_each(|slot| self.host(&slot.spec.name)?.load_images(images))
    }

    fn regroup(&self, names: &[&str], choose: impl FnOnce(&[u32]) -> u32) -> Result<(), BedError> {
        let mut groups = self.groups.lock();
        let mut next = groups.clone();
        let group = choose(&next);
        for name in names {
            next[self.index(name)?] = group;
        }
        self.switch.partition(self.slots.iter().map(|slot| slot.port).zip(next.iter().copied()))?;
        *groups = next;
        Ok(())
    }

    fn index(&self, name: &str) -> Result<usize, BedError> {
        self.names().position(|known| known == name).ok_or_else(|| BedError::UnknownHost(name.to_owned()))
    }

    fn slot(&self, name: &str) -> Result<&Slot, BedError> {
        Ok(&self.slots[self.index(name)?])
    }
}
