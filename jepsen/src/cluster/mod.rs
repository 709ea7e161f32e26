//! Masters and agents as processes, each in a network namespace of its own.

mod authority;
mod balancer;
mod disaster;
mod encryption;
mod setup;
mod told;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use barque_chaos::network::{Delay, Network};
use barque_chaos::{FaultError, Machines, Program};
use barque_faults::{BUGS, Bug, ORDERS, Order, REACHED};
use barque_tests::kubeconfig::Access;
use barque_tests::{Client, process};
use http::Method;
use rand::rngs::StdRng;
use serde_json::Value;

use self::authority::Replacement;
use self::encryption::Rotation;
pub use self::setup::{RUNS, SIMULATED_AGENT};
use self::versions::Start;
pub use self::versions::{PerVersion, version_name};
use crate::disk::Disk;
use crate::failure::Harness;

const HANG: barque_chaos::Fault = barque_chaos::Fault::Hang(Program::Barque);
const TERMINATE: barque_chaos::Fault = barque_chaos::Fault::Terminate(Program::Barque);
const API_PORT: u16 = 6443;
const CLUSTER_PORT: u16 = 6444;
/// Seconds without masters after which agents stop what must be unique. Most
/// outages are shorter: containers are dear.
pub const FENCE_AFTER: u64 = 6;
/// The storage quota in runs that fill it.
pub const STORAGE_QUOTA_MIB: usize = 16;
/// What a master is told that behaves like one of the first version.
const FIRST_LEVEL: &str = "storage.maxFeatureLevel=1";
/// Holds a mixed cluster at what the last release reads, so that its masters can always return.
const RELEASED_LEVEL: &str = "storage.maxFeatureLevel=4";

/// What to start.
#[derive(Debug, Clone, Default)]
pub struct Shape {
    /// Masters.
    pub masters: u64,
    /// How many of them, the last ones, are witnesses.
    pub witnesses: u64,
    /// Masters get [`STORAGE_QUOTA_MIB`] instead of the default quota.
    pub storage_quota: bool,
    /// Simulated nodes; 0 for none.
    pub nodes: u32,
    /// Nodes that run containers on this machine's Docker.
    pub docker: u32,
    /// Masters get disks that can be troubled.
    pub disks: bool,
    /// Masters begin with the earlier version.
    pub old: bool,
    /// Only every second master and agent does, whatever `old` says.
    pub mixed: bool,
    /// The earlier version's binary. Without one, it is this version at the lowest feature level.
    pub previous: Option<PathBuf>,
    /// Masters encrypt what they store.
    pub encrypted: bool,
    /// Bugs that all masters have.
    pub bugs: Vec<Bug>,
}

/// What a member is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Master(u64),
    /// An agent that poses as many nodes.
    Simulated,
    /// An agent of one node with real containers.
    Docker,
}

/// What a wall clock does.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// It is off by so many seconds.
    pub seconds: i64,
    /// It goes so much faster than others, in percent, since its process began.
    pub drift: i64,
}

impl Clock {
    /// One that is right.
    pub const RIGHT: Self = Self { seconds: 0, drift: 0 };
}

/// As libfaketime reads it. A rate stays until it is told another one.
impl std::fmt::Display for Clock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:+}s x{:.2}", self.seconds, 1.0 + self.drift as f64 / 100.0)
    }
}

/// One process.
struct Member {
    /// `m1`, `m2`, ..., `nodes`, `d1`, ...
    name: String,
    role: Role,
    /// A master that votes but serves no clients.
    witness: bool,
    child: Option<Child>,
    paused: bool,
    /// What its wall clock does.
    clock: Clock,
    /// A fault may make it end by itself.
    may_end: bool,
    /// It runs the earlier version.
    old: bool,
    /// Its processes so far, oldest first.
    starts: Vec<Start>,
    /// Where a master's data are.
    disk: Option<Disk>,
}

/// The cluster. Dropping it ends all processes and removes the network.
pub struct Cluster {
    directory: PathBuf,
    /// Members that are far away. It stands before the network, which is to go last.
    delays: BTreeMap<String, Delay>,
    network: Network,
    members: Vec<Member>,
    access: Access,
    replacement: Replacement,
    rotation: Rotation,
    /// The load balancer before the masters, if there is one.
    balancer: Option<Child>,
    faketime: Option<PathBuf>,
    mixed: bool,
    previous: Option<PathBuf>,
    bugs: Vec<Bug>,
}

/// Writes a file that a member may be about to read: it finds the old content or
/// the new one, whole.
fn put(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let aside = path.with_extension("new");
    std::fs::write(&aside, content)?;
    std::fs::rename(aside, path)
}

impl Cluster {
    fn spawn(&mut self, index: usize) -> Harness<()> {
        let member = &self.members[index];
        let log = |kind: &str| -> std::io::Result<File> {
            let path = self.directory.join(format!("{}.{kind}", member.name));
            File::options().create(true).append(true).open(path)
        };
        let program = if matches!(member.role, Role::Master(_)) { "server" } else { "agent" };
        let mut command = self.inside(member, program);
        command.stdin(Stdio::null()).stdout(log("out")?).stderr(log("log")?);
        let bugs: Vec<_> = self.bugs.iter().map(|bug| bug.name()).collect();
        command.env(ORDERS, self.orders_file(&member.name)).env(BUGS, bugs.join(","));
        if let Some(library) = &self.faketime {
            let file = self.clock_file(&member.name);
            std::fs::write(&file, member.clock.to_string())?;
            command
                .env("LD_PRELOAD", library)
                .env("FAKETIME_TIMESTAMP_FILE", &file)
                .env("FAKETIME_NO_CACHE", "1")
                // Time-outs run on the monotonic clock, which does not jump.
                .env("DONT_FAKE_MONOTONIC", "1")
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
                // libfaketime ends the timed waits of jemalloc's threads at once. With nothing to decay they have none.
                .env("_RJEM_MALLOC_CONF", "dirty_decay_ms:0");
        }
        let start = Start { offset: self.has_said(&member.name) as usize, role: member.role, old: member.old };
        self.members[index].child = Some(command.spawn()?);
        self.members[index].starts.push(start);
        self.members[index].paused = false;
        Ok(())
    }

    /// A command of the member's own version, with its configuration and in its
    /// place in the network. It ends with this process.
    fn inside(&self, member: &Member, what: &str) -> Command {
        let previous = self.previous.clone().filter(|_| member.old);
        // Linux shares processors among sessions first. In ours, a master that opens
        // its data would be one thread among those of all others, which never rest.
        let mut command = Command::new("setsid");
        command
            .args(["ip", "netns", "exec", &self.network.space(&member.name), "setpriv", "--pdeathsig", "KILL", "--"])
            .arg(previous.clone().unwrap_or_else(process::barque))
            .arg(what)
            .arg("--config")
            .arg(self.directory.join(format!("{}.yaml", member.name)));
        if member.old && previous.is_none() {
            command.args(["--set", FIRST_LEVEL]);
        } else if !member.old && self.mixed && matches!(member.role, Role::Master(_)) {
            command.args(["--set", RELEASED_LEVEL]);
        }
        command
    }

    fn orders_file(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.faults"))
    }

    /// What happens at places in a member's code from now on; it may end by it.
    ///
    /// # Errors
    /// When the file that the member reads cannot be written.
    pub fn order(&mut self, name: &str, order: Option<Order>) -> Harness<()> {
        std::fs::write(self.orders_file(name), order.map(|order| order.to_string()).unwrap_or_default())?;
        if order.is_some() {
            self.may_end(name);
        }
        Ok(())
    }

    /// Places that any member came by.
    pub fn reached(&self) -> BTreeSet<String> {
        let files = self.members.iter().map(|member| self.directory.join(format!("{}.faults{REACHED}", member.name)));
        let lines = |text: String| text.lines().map(ToOwned::to_owned).collect::<Vec<_>>();
        files.filter_map(|file| std::fs::read_to_string(file).ok()).flat_map(lines).collect()
    }

    /// A member may end by itself until it is revived.
    pub fn may_end(&mut self, name: &str) {
        let index = self.index(name);
        self.members[index].may_end = true;
    }

    /// A master's disk, if it has one that can be troubled.
    pub fn disk(&self, name: &str) -> Option<&Disk> {
        self.members[self.index(name)].disk.as_ref()
    }

    /// Cuts the power of some masters, all at once.
    ///
    /// # Errors
    /// When a process cannot be waited for.
    pub async fn cut_power(&mut self, names: &[String], random: &mut StdRng) -> Harness<()> {
        self.kill(names)?;
        for name in names {
            if let Some(disk) = self.disk(name) {
                disk.released().await;
                disk.cut_power(random);
            }
        }
        Ok(())
    }

    /// The network between the members.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// From now on packets to and from a member take so long each way, and up to a
    /// fifth more; `None` ends that.
    ///
    /// # Errors
    /// When the network cannot be changed.
    pub fn delay(&mut self, name: &str, time: Option<Duration>) -> Harness<()> {
        // Dropping an earlier one ends it.
        drop(self.delays.remove(name));
        if let Some(time) = time {
            let delay = self.network.delay(name, time, time / 5)?;
            self.delays.insert(name.to_owned(), delay);
        }
        Ok(())
    }

    /// Whether a member is far away.
    pub fn is_delayed(&self, name: &str) -> bool {
        self.delays.contains_key(name)
    }

    /// Where the others reach a master.
    pub fn peers_at(&self, name: &str) -> String {
        format!("{}:{CLUSTER_PORT}", self.network.address(name))
    }

    /// An address of this machine that members can reach, where nobody listens.
    pub fn nobody(&self) -> String {
        format!("{}:{CLUSTER_PORT}", self.network.host())
    }

    /// Whether all masters vote and have caught up: only then may one of them
    /// lose its data.
    pub async fn is_whole(&self) -> bool {
        for client in self.clients() {
            let asked = client.request(Method::GET, "/barque/v1/leadership").timeout(Duration::from_secs(1));
            let Ok(answer) = asked.send().await else { return false };
            let Ok(page) = serde_json::from_slice::<Value>(&answer.body) else { return false };
            if page["leader"] != page["answeredBy"] {
                continue;
            }
            let masters = page["masters"].as_array().map_or(&[][..], Vec::as_slice);
            let whole = masters.iter().filter(|master| {
                master["voter"] == true
                    && master["connected"] == true
                    && master["lag"].as_u64().is_some_and(|lag| lag < 50)
            });
            return whole.count() == self.masters().len();
        }
        false
    }

    fn clock_file(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.clock"))
    }

    /// Whether wall clocks can be set for each process.
    pub fn has_clocks(&self) -> bool {
        self.faketime.is_some()
    }

    fn names(&self, which: impl Fn(Role) -> bool) -> Vec<String> {
        self.members.iter().filter(|member| which(member.role)).map(|member| member.name.clone()).collect()
    }

    /// Names of all masters.
    pub fn masters(&self) -> Vec<String> {
        self.names(|role| matches!(role, Role::Master(_)))
    }

    /// Names of the masters that serve clients, in the order of [`Self::clients`].
    pub fn servers(&self) -> Vec<String> {
        self.masters().into_iter().filter(|name| !self.is_witness(name)).collect()
    }

    /// Whether a master is a witness.
    pub fn is_witness(&self, name: &str) -> bool {
        self.members[self.index(name)].witness
    }

    /// A master's role, as the configuration and the API spell it.
    pub fn role_of(&self, name: &str) -> &'static str {
        if self.is_witness(name) { "witness" } else { "voter" }
    }

    /// Names of all agents.
    pub fn agents(&self) -> Vec<String> {
        self.names(|role| !matches!(role, Role::Master(_)))
    }

    /// Names of the agents that run containers.
    pub fn docker_agents(&self) -> Vec<String> {
        self.names(|role| role == Role::Docker)
    }

    /// Names of all members.
    pub fn members(&self) -> Vec<String> {
        self.names(|_| true)
    }

    /// The node of an agent that runs containers. No other run has one of that
    /// name, and it marks the containers.
    pub fn node(&self, agent: &str) -> String {
        format!("{agent}-{}", self.network.identity().0)
    }

    /// Clients of each master but the witnesses.
    pub fn clients(&self) -> Vec<Client> {
        self.servers()
            .iter()
            .map(|name| Client::at(&self.access, &format!("https://{}:{API_PORT}", self.network.address(name))))
            .collect()
    }

    fn index(&self, name: &str) -> usize {
        self.members.iter().position(|member| member.name == name).expect("a member of this cluster")
    }

    fn pid(&self, name: &str) -> Option<u32> {
        self.members[self.index(name)].child.as_ref().map(Child::id)
    }

    /// Whether its process is there.
    pub fn runs(&self, name: &str) -> bool {
        self.pid(name).is_some()
    }

    /// kill -9 of all of them at once, and waits for the end.
    ///
    /// # Errors
    /// When a process cannot be waited for.
    pub fn kill(&mut self, names: &[String]) -> Harness<()> {
        let mut ending = Vec::new();
        for name in names {
            let index = self.index(name);
            if let Some(mut child) = self.members[index].child.take() {
                child.kill()?;
                ending.push(child);
            }
        }
        for mut child in ending {
            child.wait()?;
        }
        Ok(())
    }

    /// Asks it to stop, and waits for nothing.
    pub fn terminate(&mut self, name: &str) {
        if barque_chaos::inject(self, TERMINATE, &[name]).is_ok() {
            self.may_end(name);
        }
    }

    /// Asks it to stop and waits for the end; kills it after five seconds, as
    /// service managers do later.
    ///
    /// # Errors
    /// When the process cannot be waited for.
    pub async fn stop(&mut self, name: &str) -> Harness<()> {
        let index = self.index(name);
        let _ = barque_chaos::inject(self, TERMINATE, &[name]);
        let Some(mut child) = self.members[index].child.take() else { return Ok(()) };
        for _ in 0..50 {
            if child.try_wait()?.is_some() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Starts it if it does not run, wakes it if it is paused.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn revive(&mut self, name: &str) -> Harness<()> {
        let index = self.index(name);
        if self.runs(name) {
            if std::mem::take(&mut self.members[index].paused) {
                barque_chaos::heal(self, HANG, &[name])?;
            }
            return Ok(());
        }
        // What troubled it may last longer than what ended it.
        let is_ordered = std::fs::metadata(self.orders_file(name)).is_ok_and(|file| file.len() > 0);
        self.members[index].may_end = is_ordered || self.disk(name).is_some_and(Disk::fails);
        self.spawn(index)
    }

    /// SIGSTOP.
    pub fn pause(&mut self, name: &str) {
        let index = self.index(name);
        if barque_chaos::inject(self, HANG, &[name]).is_ok() {
            self.members[index].paused = true;
        }
    }

    /// Masters that run the earlier version.
    pub fn old_masters(&self) -> Vec<String> {
        self.masters().into_iter().filter(|name| self.members[self.index(name)].old).collect()
    }

    /// From its next start on a master runs the earlier version, or the newer.
    pub fn set_old(&mut self, name: &str, old: bool) {
        let index = self.index(name);
        self.members[index].old = old;
    }

    /// Sets a member's wall clock.
    ///
    /// # Errors
    /// When the file that its clock follows cannot be written.
    pub fn set_clock(&mut self, name: &str, clock: Clock) -> Harness<()> {
        let index = self.index(name);
        self.members[index].clock = clock;
        std::fs::write(self.clock_file(name), clock.to_string())?;
        Ok(())
    }

    /// Members that ended without having been told to: crashes.
    ///
    /// # Errors
    /// When a process cannot be asked.
    pub fn crashed(&mut self) -> Harness<Vec<String>> {
        let mut crashed = Vec::new();
        for member in &mut self.members {
            if let Some(child) = &mut member.child
                && let Some(status) = child.try_wait()?
            {
                if !member.may_end {
                    crashed.push(format!("{} ended by itself: {status}", member.name));
                }
                member.child = None;
            }
        }
        Ok(crashed)
    }
}

impl Machines for Cluster {
    fn pids(&self, name: &str, _: Program) -> Result<Vec<u32>, FaultError> {
        Ok(self.pid(name).into_iter().collect())
    }
}

/// Whether the binary under test has places and bugs that can be switched on.
pub fn is_armed() -> bool {
    static ARMED: OnceLock<bool> = OnceLock::new();
    *ARMED.get_or_init(|| {
        let output = Command::new(process::barque()).arg("--version").output();
        output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains("faults"))
    })
}

impl Member {
    fn new(name: String, role: Role) -> Self {
        Self {
            name,
            role,
            witness: false,
            child: None,
            paused: false,
            clock: Clock::RIGHT,
            may_end: false,
            old: false,
            starts: Vec::new(),
            disk: None,
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop_balancer();
        for member in &mut self.members {
            if let Some(child) = &mut member.child {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
        for agent in self.docker_agents() {
            crate::containers::remove(&self.node(&agent));
        }
    }
}
