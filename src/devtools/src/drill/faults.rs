//! How a fault is brought on and ended.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_admin::messages::Transferee;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::TransferLeader;
use barque_process::run::Run;
use barque_process::{errors, outln};
use futures::future::OptionFuture;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::io::AsyncBufReadExt;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::docker::Docker;
use super::victims::{Master, Means, Target};
use super::{DrillArgs, DrillError, Fault};
use crate::dev::{self, DevError};

/// For `--inject` and `--heal`, which may wait for a machine to boot.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(30);

/// A line of `cluster.json`.
#[derive(Deserialize)]
struct Listed {
    name: String,
    role: String,
    #[serde(default)]
    zone: String,
    pid: Option<i32>,
    host: Option<String>,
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
    powering_off: Mutex<Option<AbortOnDropHandle<Result<(), DevError>>>>,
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
        if let Some(dir) = &args.dir
            && args.faults.iter().any(|fault| fault.means() == Means::PowerOff)
            && listed(dir, &[])?.iter().any(|member| member.host.is_none())
        {
            return Err(DrillError::Fault("power-off faults need a cluster of `barque dev --hosts`".to_owned()));
        }
        let place = match (&args.dir, &args.docker) {
            (Some(dir), _) => Place::Dev(dir.clone()),
            (None, Some(label)) => Place::Docker(Docker::open(label.as_deref(), &args.faults, members).await?),
            (None, None) => Place::Elsewhere,
        };
        Ok(Self {
            place,
            inject: args.inject.clone(),
            heal: args.heal.clone(),
            slowing: Mutex::default(),
            powering_off: Mutex::default(),
        })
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
                entry.call(TransferLeader { body: Transferee { to: None } }).await.map_err(RemoteError::from)?;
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
                dev_done(dev::unplug(dir, &partitioned(dir, fault, victims)?).await)?;
                signal(&nodes, Signal::SIGSTOP)?;
            }
            (Means::PowerOff, Place::Dev(dir)) => {
                // Removing hosts takes a while. The partition makes them vanish together, at a known moment.
                let (dir, hosts) = (dir.clone(), hosts(dir, fault, victims)?);
                dev_done(dev::unplug(&dir, &partitioned(&dir, fault, victims)?).await)?;
                let task = tokio::spawn(async move { dev::power_off(&dir, &hosts).await });
                *self.powering_off.lock() = Some(AbortOnDropHandle::new(task));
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
                let plugged = dev_done(dev::plug(dir, &partitioned(dir, fault, victims)?).await);
                signal(&pids(&nodes(dir, fault, victims)?)?, Signal::SIGCONT)?;
                plugged
            }
            (Means::PowerOff, Place::Dev(dir)) => {
                let task = self.powering_off.lock().take();
                let powered_off = OptionFuture::from(task).await;
                dev_done(dev::plug(dir, &partitioned(dir, fault, victims)?).await)?;
                let Some(powered_off) = powered_off else { return Ok(()) };
                dev_done(powered_off?.and(dev::power_on(dir, &hosts(dir, fault, victims)?).await))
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

/// The members to partition. A host goes as a whole, so it must have no other
/// master: the check for a remaining quorum has not counted that one.
fn partitioned(dir: &Path, fault: Fault, victims: &[Master]) -> Result<Vec<String>, DrillError> {
    let (cut, spared): (Vec<_>, Vec<_>) =
        listed(dir, victims)?.into_iter().partition(|member| member.falls(fault, victims));
    let shares_host = |other: &Listed| other.host.is_some() && cut.iter().any(|member| member.host == other.host);
    if let Some(other) = spared.iter().find(|other| other.role != "agent" && shares_host(other)) {
        return Err(DrillError::Fault(format!(
            "{} would be partitioned too: give each master its own host",
            other.name
        )));
    }
    Ok(cut
        .into_iter()
        .filter(|member| member.role != "agent" || member.host.is_some())
        .map(|member| member.name)
        .collect())
}

fn hosts(dir: &Path, fault: Fault, victims: &[Master]) -> Result<Vec<String>, DrillError> {
    let hosts: BTreeSet<String> =
        processes(dir, fault, victims)?.into_iter().filter_map(|member| member.host).collect();
    Ok(hosts.into_iter().collect())
}

fn processes(dir: &Path, fault: Fault, victims: &[Master]) -> Result<Vec<Listed>, DrillError> {
    Ok(hit(listed(dir, victims)?, fault, victims))
}

/// All of `cluster.json`, which must name the victims.
fn listed(dir: &Path, victims: &[Master]) -> Result<Vec<Listed>, DrillError> {
    let path = dir.join("cluster.json");
    let wrong = |problem: String| DrillError::Fault(format!("{}: {problem}", path.display()));
    let text = std::fs::read_to_string(&path).map_err(|error| wrong(error.to_string()))?;
    let all: Vec<Listed> = serde_json::from_str(&text).map_err(|error| wrong(error.to_string()))?;
    match victims.iter().find(|victim| all.iter().all(|member| member.name != victim.name)) {
        Some(stranger) => Err(wrong(format!("there is no {}", stranger.name))),
        None => Ok(all),
    }
}

/// Nodes without hosts have no cables. One that stands still is as silent as one
/// that is cut off, and its containers go on as well.
fn nodes(dir: &Path, fault: Fault, victims: &[Master]) -> Result<Vec<Listed>, DrillError> {
    let all = processes(dir, fault, victims)?;
    Ok(all.into_iter().filter(|member| member.role == "agent" && member.host.is_none()).collect())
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
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).env("VICTIM", &victim.name).env("VICTIM_URL", &victim.url);
    let run = Run::new(&mut shell, COMMAND_TIMEOUT).stdio(Stdio::inherit(), Stdio::inherit(), Stdio::inherit());
    run.output().await.map(drop).map_err(|error| DrillError::Fault(format!("{line}: {error}")))
}

async fn guide(what: &str, fault: Fault, victims: &[Master]) -> Result<(), DrillError> {
    let mut names: Vec<_> = victims.iter().map(|victim| format!("{} ({})", victim.name, victim.url)).collect();
    if fault.target() == Target::Zone {
        names.push(format!("the nodes of zone {:?}", victims[0].zone));
    }
    outln!("Now {what} {}, and press Enter at the same moment.", names.join(" and "));
    let mut line = String::new();
    let read = tokio::io::BufReader::new(tokio::io::stdin()).read_line(&mut line).await;
    match read {
        Ok(0) | Err(_) => {
            let instead = "give --dir or --docker, or --inject and --heal";
            Err(DrillError::Fault(format!("standard input is closed; {instead}")))
        }
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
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
        #[expect(clippy::disallowed_methods, reason = "the test signals the child itself")]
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
