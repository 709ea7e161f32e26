//! Whom a fault hits, and how it is brought on and ended.

use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_admin::remote::{Remote, RemoteError};
use barque_process::errors;
use barque_raft::majority;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use reqwest::Method;
use serde::Deserialize;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::docker::Docker;
use super::{DrillArgs, DrillError, Fault};
use crate::dev::{self, DevError};

/// A master as the cluster describes it.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Master {
    /// Its name.
    pub name: String,
    /// Where clients reach it.
    pub url: String,
    /// Its zone.
    #[serde(default)]
    pub zone: String,
    /// What it is at the moment.
    pub role: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it answers.
    pub reachable: bool,
    /// Entries that it lacks.
    pub lag: Option<u64>,
}

impl Master {
    /// Whether clients can ask it.
    pub fn serves(&self) -> bool {
        self.reachable && self.role != "witness" && !self.url.is_empty()
    }
}

/// The cluster at a moment.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// Its term.
    pub term: u64,
    /// Who leads.
    pub leader: Option<String>,
    /// All members.
    pub members: Vec<Master>,
}

/// For one look: a connection to a master that was cut off may hang.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// Entries that a member may lack and still count as settled.
const SMALL_LAG: u64 = 1_000;

impl Cluster {
    /// Asks how it is.
    ///
    /// # Errors
    /// When nobody answers.
    pub async fn look(entry: &Remote) -> Result<Self, RemoteError> {
        let answer = entry.json(Method::GET, "/barque/v1/cluster", None).await?;
        serde_json::from_value(answer)
            .map_err(|error| RemoteError::Answer { server: entry.server().to_owned(), problem: error.to_string() })
    }

    /// Why a fault now would be careless.
    pub fn unfit(&self) -> Option<String> {
        if self.leader.is_none() {
            return Some("nobody leads".to_owned());
        }
        let down: Vec<_> = self.members.iter().filter(|member| !member.reachable).map(|member| &*member.name).collect();
        if !down.is_empty() {
            return Some(format!("{} cannot be reached", down.join(", ")));
        }
        // Members tell it soon after their start.
        let hidden = self.members.iter().find(|member| member.role != "witness" && member.url.is_empty());
        if let Some(hidden) = hidden {
            return Some(format!("{} has not said yet where clients reach it", hidden.name));
        }
        let behind = self.members.iter().find(|member| member.lag.is_some_and(|lag| lag > SMALL_LAG));
        behind.map(|member| format!("{} is {} entries behind", member.name, member.lag.unwrap_or_default()))
    }

    /// Waits until everybody is there again.
    ///
    /// # Errors
    /// When that takes longer than the deadline.
    pub async fn settled(entry: &Remote, deadline: Duration) -> Result<Self, DrillError> {
        let end = Instant::now() + deadline;
        loop {
            let look = tokio::time::timeout(LOOK_TIMEOUT, Self::look(entry)).await;
            let problem = match look.unwrap_or_else(|_| Err(entry.silent())) {
                Ok(cluster) => match cluster.unfit() {
                    None => return Ok(cluster),
                    Some(problem) => problem,
                },
                Err(error) => error.to_string(),
            };
            if Instant::now() > end {
                return Err(DrillError::Unfit(problem));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Whom a fault hits.
    ///
    /// # Errors
    /// When there is nobody, or the cluster would not survive it.
    pub fn victims(&self, fault: Fault) -> Result<Vec<Master>, DrillError> {
        let leads = |member: &&Master| Some(&member.name) == self.leader.as_ref();
        let leader = self.members.iter().find(leads).ok_or_else(|| DrillError::Unfit("nobody leads".to_owned()))?;
        let victims: Vec<Master> = match fault.target() {
            Target::Follower => {
                let others: Vec<_> = self.members.iter().filter(|member| !leads(member) && member.voter).collect();
                let other = others.get(rand::random::<u32>() as usize % others.len().max(1));
                vec![(*other.ok_or_else(|| DrillError::Unfit("there is no follower".to_owned()))?).clone()]
            }
            Target::Zone => self.members.iter().filter(|member| member.zone == leader.zone).cloned().collect(),
            Target::Leader => vec![leader.clone()],
        };
        let voters = self.members.iter().filter(|member| member.voter).count();
        let lost = victims.iter().filter(|member| member.voter).count();
        if fault.means().removes() && voters - lost < majority(voters) {
            let names: Vec<_> = victims.iter().map(|victim| victim.name.as_str()).collect();
            return Err(DrillError::Unfit(format!(
                "without {} only {} of {voters} voters are left, and nothing can be decided",
                names.join(", "),
                voters - lost
            )));
        }
        Ok(victims)
    }
}

/// A line of `cluster.json`.
#[derive(Deserialize)]
struct Listed {
    name: String,
    role: String,
    #[serde(default)]
    zone: String,
    pid: Option<i32>,
}

impl Listed {
    /// Whether a fault hits it: with a zone its nodes fall.
    fn falls(&self, fault: Fault, victims: &[Master]) -> bool {
        let is_node = self.role == "agent";
        let is_hit = |victim: &Master| if is_node { victim.zone == self.zone } else { victim.name == self.name };
        (!is_node || fault.target() == Target::Zone) && victims.iter().any(is_hit)
    }
}

/// The processes that a fault hits, those of nodes last.
fn hit(all: Vec<Listed>, fault: Fault, victims: &[Master]) -> Vec<Listed> {
    all.into_iter().filter(|member| member.falls(fault, victims)).collect()
}

/// What is done to a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Means {
    /// SIGKILL.
    Kill,
    /// SIGSTOP, later SIGCONT.
    Pause,
    /// Its cable is pulled.
    Cut,
    /// It stands still most of the time.
    Slow,
    /// SIGTERM.
    Stop,
    /// It hands over.
    Transfer,
    /// Whatever a command does.
    Command,
}

/// To which masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The leader.
    Leader,
    /// Another voter.
    Follower,
    /// All members in the leader's zone, and its nodes.
    Zone,
}

impl Means {
    /// Whether it goes on until it is ended.
    pub fn lasts(self) -> bool {
        matches!(self, Self::Pause | Self::Cut | Self::Slow | Self::Command)
    }

    /// Whether the others must do without the victims.
    fn removes(self) -> bool {
        !matches!(self, Self::Slow | Self::Transfer)
    }

    /// What a person is told to do, and to do at the end.
    fn told(self) -> (&'static str, &'static str) {
        match self {
            Self::Kill => ("kill -9", "start"),
            Self::Pause => ("pause (kill -STOP)", "wake (kill -CONT)"),
            Self::Cut => ("pull the cable of", "put the cable back into"),
            Self::Slow => ("slow down (tc qdisc add dev DEVICE root netem delay 200ms)", "free (tc qdisc del)"),
            Self::Stop | Self::Transfer | Self::Command => ("stop", "start"),
        }
    }
}

impl Fault {
    /// What is done.
    pub fn means(self) -> Means {
        match self {
            Self::KillLeader | Self::KillFollower | Self::KillZone => Means::Kill,
            Self::PauseLeader | Self::PauseFollower | Self::PauseZone => Means::Pause,
            Self::CutLeader | Self::CutFollower | Self::CutZone => Means::Cut,
            Self::SlowLeader | Self::SlowFollower | Self::SlowZone => Means::Slow,
            Self::StopLeader => Means::Stop,
            Self::Transfer => Means::Transfer,
            Self::CommandLeader => Means::Command,
        }
    }

    /// Whether somebody else must lead afterwards.
    pub fn replaces_leader(self) -> bool {
        self.target() != Target::Follower && !matches!(self.means(), Means::Slow | Means::Command)
    }

    /// To whom.
    pub fn target(self) -> Target {
        match self {
            Self::KillFollower | Self::PauseFollower | Self::CutFollower | Self::SlowFollower => Target::Follower,
            Self::KillZone | Self::PauseZone | Self::CutZone | Self::SlowZone => Target::Zone,
            _ => Target::Leader,
        }
    }
}

/// A slow master stands still for so long ...
const STANDS: Duration = Duration::from_millis(80);
/// ... and then runs for so long, again and again.
const RUNS: Duration = Duration::from_millis(20);

/// Where the masters run.
enum Place {
    /// Under the `barque dev` of this directory.
    Dev(PathBuf),
    /// In containers of this machine.
    Docker(Docker),
    /// Where only a person can hit them.
    Elsewhere,
}

/// Brings faults on.
pub struct Injector {
    place: Place,
    inject: Option<String>,
    heal: Option<String>,
    slowing: Mutex<Option<Slowing>>,
}

/// Who is kept slow.
enum Slowed {
    Processes(Vec<Pid>),
    Containers(Docker, Vec<Master>),
}

impl Slowed {
    async fn stand_still(&self) -> Result<(), DrillError> {
        match self {
            Self::Processes(pids) => signal(pids, Signal::SIGSTOP),
            Self::Containers(docker, victims) => docker.begin(Means::Pause, victims).await.map(|_| ()),
        }
    }

    async fn go_on(&self) -> Result<(), DrillError> {
        match self {
            Self::Processes(pids) => signal(pids, Signal::SIGCONT),
            Self::Containers(docker, victims) => docker.end(Means::Pause, victims).await,
        }
    }

    /// Begins with masters that stand still, and ends with masters that run.
    async fn alternate(self, enough: CancellationToken) -> Result<(), DrillError> {
        loop {
            let ends = timeout(STANDS, enough.cancelled()).await.is_ok();
            self.go_on().await?;
            if ends || timeout(RUNS, enough.cancelled()).await.is_ok() {
                return Ok(());
            }
            if let Err(error) = self.stand_still().await {
                // One of them is gone; the others must not stay as they are.
                let _ = self.go_on().await;
                return Err(error);
            }
        }
    }
}

/// Keeps masters slow.
struct Slowing {
    enough: CancellationToken,
    task: AbortOnDropHandle<Result<(), DrillError>>,
}

impl Slowing {
    fn begin(slowed: Slowed) -> Self {
        let enough = CancellationToken::new();
        let task = tokio::spawn(slowed.alternate(enough.clone()));
        Self { enough, task: AbortOnDropHandle::new(task) }
    }

    /// An order to the engine is not given up halfway: it could come true later.
    async fn end(self) -> Result<(), DrillError> {
        self.enough.cancel();
        self.task.await?
    }
}

impl Injector {
    /// As the options say.
    ///
    /// # Errors
    /// When options that belong together are not given together, or containers
    /// are missing.
    pub async fn new(args: &DrillArgs, members: &[Master]) -> Result<Self, DrillError> {
        let commanded = args.faults.contains(&Fault::CommandLeader);
        if commanded != (args.inject.is_some() && args.heal.is_some()) {
            return Err(DrillError::Fault(
                "the fault command-leader needs --inject and --heal, which nothing else uses".to_owned(),
            ));
        }
        let place = match (&args.dir, &args.docker) {
            (Some(dir), _) => Place::Dev(dir.clone()),
            (None, Some(label)) => Place::Docker(Docker::open(label.as_deref(), &args.faults, members).await?),
            (None, None) => Place::Elsewhere,
        };
        Ok(Self { place, inject: args.inject.clone(), heal: args.heal.clone(), slowing: Mutex::default() })
    }

    /// Brings a fault on. Returns the moment from which a call meets it, whatever
    /// bringing it on took: a signal takes no time, a person does.
    ///
    /// # Errors
    /// When that is not possible.
    pub async fn begin(&self, entry: &Remote, fault: Fault, victims: &[Master]) -> Result<Instant, DrillError> {
        let (means, began) = (fault.means(), Instant::now());
        match (means, &self.place) {
            (Means::Transfer, _) => {
                let body = serde_json::json!({"to": null});
                entry.json(Method::POST, "/barque/v1/cluster/leader", Some(&body)).await?;
                return Ok(began);
            }
            (Means::Command, _) => command(self.inject.as_deref().unwrap_or_default(), &victims[0]).await?,
            (_, Place::Elsewhere) => guide(means.told().0, fault, victims).await?,
            (_, Place::Docker(docker)) => {
                let hit = docker.begin(means, victims).await?;
                if means == Means::Slow {
                    let slowed = Slowed::Containers(docker.clone(), victims.to_vec());
                    *self.slowing.lock() = Some(Slowing::begin(slowed));
                }
                return Ok(hit);
            }
            (Means::Cut, Place::Dev(dir)) => {
                let nodes = pids(&nodes(dir, fault, victims)?)?;
                dev_done(dev::unplug(dir, &names(victims)).await)?;
                signal(&nodes, Signal::SIGSTOP)?;
            }
            (Means::Kill | Means::Stop | Means::Pause | Means::Slow, Place::Dev(dir)) => {
                let pids = pids(&processes(dir, fault, victims)?)?;
                let sent = match means {
                    Means::Kill => Signal::SIGKILL,
                    Means::Stop => Signal::SIGTERM,
                    _ => Signal::SIGSTOP,
                };
                signal(&pids, sent)?;
                if means == Means::Slow {
                    *self.slowing.lock() = Some(Slowing::begin(Slowed::Processes(pids)));
                }
                return Ok(began);
            }
        }
        Ok(Instant::now())
    }

    /// Ends a fault: what was killed is started, what stood still goes on.
    ///
    /// # Errors
    /// When that is not possible.
    pub async fn end(&self, fault: Fault, victims: &[Master]) -> Result<(), DrillError> {
        let means = fault.means();
        let slowing = self.slowing.lock().take();
        // If that fails, somebody may still stand still.
        if let Some(slowing) = slowing
            && slowing.end().await.is_ok()
        {
            return Ok(());
        }
        match (means, &self.place) {
            (Means::Transfer, _) => Ok(()),
            (Means::Command, _) => command(self.heal.as_deref().unwrap_or_default(), &victims[0]).await,
            (_, Place::Elsewhere) => guide(means.told().1, fault, victims).await,
            (_, Place::Docker(docker)) => docker.end(means, victims).await,
            (Means::Pause | Means::Slow, Place::Dev(dir)) => {
                signal(&pids(&processes(dir, fault, victims)?)?, Signal::SIGCONT)
            }
            (Means::Cut, Place::Dev(dir)) => {
                let plugged = dev_done(dev::plug(dir, &names(victims)).await);
                signal(&pids(&nodes(dir, fault, victims)?)?, Signal::SIGCONT)?;
                plugged
            }
            (Means::Kill | Means::Stop, Place::Dev(dir)) => {
                for member in processes(dir, fault, victims)? {
                    start(dir, &member.name).await?;
                }
                Ok(())
            }
        }
    }
}

fn dev_done(result: Result<(), DevError>) -> Result<(), DrillError> {
    result.map_err(|error| DrillError::Fault(errors::chain(&error)))
}

fn names(victims: &[Master]) -> Vec<String> {
    victims.iter().map(|victim| victim.name.clone()).collect()
}

fn processes(dir: &Path, fault: Fault, victims: &[Master]) -> Result<Vec<Listed>, DrillError> {
    let path = dir.join("cluster.json");
    let wrong = |problem: String| DrillError::Fault(format!("{}: {problem}", path.display()));
    let text = std::fs::read_to_string(&path).map_err(|error| wrong(error.to_string()))?;
    let all: Vec<Listed> = serde_json::from_str(&text).map_err(|error| wrong(error.to_string()))?;
    match victims.iter().find(|victim| all.iter().all(|member| member.name != victim.name)) {
        Some(stranger) => Err(wrong(format!("there is no {}", stranger.name))),
        None => Ok(hit(all, fault, victims)),
    }
}

/// Nodes have no cables of their own. One that stands still is as silent as one
/// that is cut off, and its containers go on as well.
fn nodes(dir: &Path, fault: Fault, victims: &[Master]) -> Result<Vec<Listed>, DrillError> {
    let all = processes(dir, fault, victims)?;
    Ok(all.into_iter().filter(|member| member.role == "agent").collect())
}

/// All processes are found before the first is hit: victims of one fault fall
/// together.
fn pids(members: &[Listed]) -> Result<Vec<Pid>, DrillError> {
    let pid = |member: &Listed| {
        let pid = member.pid.filter(|pid| *pid > 1).map(Pid::from_raw);
        pid.ok_or_else(|| DrillError::Fault(format!("no process is known for {}", member.name)))
    };
    members.iter().map(pid).collect()
}

/// All are tried, whatever becomes of the first.
fn signal(pids: &[Pid], signal: Signal) -> Result<(), DrillError> {
    let send = |pid: &Pid| kill(*pid, signal).map_err(|error| DrillError::Fault(format!("process {pid}: {error}")));
    let sent: Vec<_> = pids.iter().map(send).collect();
    sent.into_iter().collect()
}

/// Starts a member of `barque dev` again, once its process is gone.
async fn start(dir: &Path, name: &str) -> Result<(), DrillError> {
    let end = Instant::now() + super::ROUND_DEADLINE;
    loop {
        match dev::restart(dir, name).await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() > end => {
                let why = errors::chain(&error);
                return Err(DrillError::Fault(format!("{name} cannot be started: {why}")));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn command(line: &str, victim: &Master) -> Result<(), DrillError> {
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", line]).env("VICTIM", &victim.name).env("VICTIM_URL", &victim.url).kill_on_drop(true);
    let status = shell.status().await.map_err(|error| DrillError::Fault(format!("sh: {error}")))?;
    if status.success() { Ok(()) } else { Err(DrillError::Fault(format!("{line}: {status}"))) }
}

async fn guide(what: &str, fault: Fault, victims: &[Master]) -> Result<(), DrillError> {
    let mut names: Vec<_> = victims.iter().map(|victim| format!("{} ({})", victim.name, victim.url)).collect();
    if fault.target() == Target::Zone {
        names.push(format!("the nodes of zone {:?}", victims[0].zone));
    }
    println!("Now {what} {}, and press Enter at the same moment.", names.join(" and "));
    let mut line = String::new();
    let read = tokio::io::BufReader::new(tokio::io::stdin()).read_line(&mut line).await;
    match read {
        Ok(0) | Err(_) => {
            let instead = "give --dir or --docker, or --inject and --heal";
            Err(DrillError::Fault(format!("nobody is there to press Enter; {instead}")))
        }
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::json;

    use super::*;

    fn master(name: &str, zone: &str) -> Master {
        let role = "follower";
        let master = json!({"name": name, "url": "", "zone": zone, "role": role, "voter": true, "reachable": true});
        serde_json::from_value(master).unwrap()
    }

    #[test]
    fn with_a_zone_its_nodes_fall() {
        let line = |name: &str, role: &str, zone: &str| json!({"name": name, "role": role, "zone": zone, "pid": 7});
        let hit_by = |fault, victims: &[Master]| -> Vec<String> {
            let all = json!([
                line("m1", "leader", "a"),
                line("m2", "follower", "b"),
                line("sim-1", "agent", "a"),
                line("sim-2", "agent", "b"),
            ]);
            let hit = hit(serde_json::from_value(all).unwrap(), fault, victims);
            hit.into_iter().map(|member| member.name).collect()
        };
        assert_eq!(hit_by(Fault::KillZone, &[master("m1", "a")]), ["m1", "sim-1"]);
        assert_eq!(hit_by(Fault::KillLeader, &[master("m1", "a")]), ["m1"]);
    }

    /// Keeps out masters that stand still when a drill is over.
    #[tokio::test]
    async fn who_is_slow_stands_still_at_times_and_runs_in_the_end() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let pid = Pid::from_raw(child.id().cast_signed());
        let stands = || {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
            stat.rsplit_once(") ").unwrap().1.starts_with('T')
        };
        let slowed = Slowed::Processes(vec![pid]);
        slowed.stand_still().await.unwrap();
        let slowing = Slowing::begin(slowed);
        for expected in [true, false, true] {
            let seen = async {
                while stands() != expected {
                    tokio::task::yield_now().await;
                }
            };
            timeout(Duration::from_mins(1), seen).await.expect("it stands still and goes on in turn");
        }
        slowing.end().await.unwrap();
        assert!(!stands());
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
