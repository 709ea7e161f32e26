//! Takes a fault to where the masters run: `barque dev`, Docker, a command, or a person.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use barque_admin::messages::Transferee;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::TransferLeader;
use barque_chaos::{FaultError, Injected, Throttle};
use barque_process::run::Run;
use barque_process::{errors, outln};
use tokio::io::AsyncBufReadExt;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::choice::Choice;
use super::dev_members::DevMembers;
use super::docker::Docker;
use super::report::name;
use super::victims::{Master, Means, Target};
use super::{DrillArgs, DrillError, Fault};
use crate::dev;

/// For `--inject` and `--heal`, which may wait for a machine to boot.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(30);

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
    active: Arc<Mutex<Option<Active>>>,
}

/// What is needed to end the current fault.
enum Active {
    /// `injected` is `None` until the injection has succeeded.
    Dev {
        members: DevMembers,
        injected: Option<Injected>,
    },
    ThrottledContainers(Throttle),
}

impl Injector {
    /// As the options say.
    ///
    /// # Errors
    /// When options that belong together are not given together, or containers
    /// are missing.
    pub async fn new(args: &DrillArgs, chosen: &[Choice], members: &[Master]) -> Result<Self, DrillError> {
        let commanded = chosen.contains(&Choice::Whole(Fault::CommandLeader));
        if commanded != (args.inject.is_some() && args.heal.is_some()) {
            return Err(DrillError::Fault(
                "the fault command-leader needs --inject and --heal, which nothing else uses".to_owned(),
            ));
        }
        chosen.iter().try_for_each(|fault| check_partial(args, *fault))?;
        let injected = |fault: &Choice| if let Means::Inject(fault) = fault.means() { Some(fault) } else { None };
        let faults: Vec<barque_chaos::Fault> = chosen.iter().filter_map(injected).collect();
        if let Some(dir) = &args.dir
            && faults.contains(&barque_chaos::Fault::PowerOff)
            && !DevMembers::have_hosts(dir)?
        {
            return Err(DrillError::Fault("power-off faults need a cluster of `barque dev --hosts`".to_owned()));
        }
        let place = match (&args.dir, &args.docker) {
            (Some(dir), _) => Place::Dev(dir.clone()),
            (None, Some(label)) => Place::Docker(Docker::open(label.as_deref(), &faults, members).await?),
            (None, None) => Place::Elsewhere,
        };
        Ok(Self { place, inject: args.inject.clone(), heal: args.heal.clone(), active: Arc::default() })
    }

    /// Brings a fault on. Returns the moment from which a call meets it, whatever
    /// bringing it on took: a signal takes no time, a person does.
    ///
    /// # Errors
    /// When that is not possible.
    pub async fn begin(&self, entry: &Remote, named: Choice, victims: &[Master]) -> Result<Instant, DrillError> {
        let began = Instant::now();
        match (named.means(), &self.place) {
            (Means::Transfer, _) => {
                entry.call(TransferLeader { body: Transferee { to: None } }).await.map_err(RemoteError::from)?;
                return Ok(began);
            }
            (Means::Command, _) => command(self.inject.as_deref().unwrap_or_default(), &victims[0]).await?,
            (Means::Inject(fault), Place::Elsewhere) => guide(fault.instructions().0, named, victims).await?,
            (Means::Inject(fault), Place::Docker(docker)) => {
                let hit = docker.begin(fault, victims).await?;
                if let barque_chaos::Fault::Throttle(_) = fault {
                    let throttle = throttle_containers(docker.clone(), fault, victims.to_vec());
                    *self.active.lock().await = Some(Active::ThrottledContainers(throttle));
                }
                return Ok(hit);
            }
            (Means::Inject(fault), Place::Dev(dir)) if matches!(named, Choice::Partial(_)) => {
                // It refuses a host with another master.
                DevMembers::hit_by(dir, named, victims)?;
                set_partial(dir, fault, victims, true).await?;
                if named.means().hits_docker() {
                    return Ok(began);
                }
            }
            (Means::Inject(fault), Place::Dev(dir)) => {
                let members = DevMembers::hit_by(dir, named, victims)?;
                let mut slot = Arc::clone(&self.active).lock_owned().await;
                // It finishes even if the drill is interrupted, and holds the lock that `end` waits for.
                let injecting = spawn_blocking(move || {
                    let outcome = barque_chaos::inject(&members, fault, &members.names());
                    let (injected, outcome) = outcome.map_or_else(|error| (None, Err(error)), |it| (Some(it), Ok(())));
                    *slot = Some(Active::Dev { members, injected });
                    outcome
                });
                injecting.await?.map_err(failed)?;
                if !matches!(named.means(), Means::PARTITION | Means::POWER_OFF) {
                    return Ok(began);
                }
            }
        }
        Ok(Instant::now())
    }

    /// Ends a fault: what was killed is started, what stood still goes on.
    ///
    /// # Errors
    /// When that is not possible.
    pub async fn end(&self, named: Choice, victims: &[Master]) -> Result<(), DrillError> {
        let fault = match named.means() {
            Means::Transfer => return Ok(()),
            Means::Command => return command(self.heal.as_deref().unwrap_or_default(), &victims[0]).await,
            Means::Inject(fault) => fault,
        };
        let active = self.active.lock().await.take();
        let healing = spawn_blocking(move || {
            active.map(|active| match active {
                Active::Dev { members, injected: Some(injected) } => injected.heal(&members),
                Active::Dev { members, injected: None } => barque_chaos::heal(&members, fault, &members.names()),
                Active::ThrottledContainers(throttle) => throttle.end(),
            })
        });
        match (&self.place, healing.await?) {
            (Place::Elsewhere, _) => guide(fault.instructions().1, named, victims).await,
            (Place::Dev(dir), _) if matches!(named, Choice::Partial(_)) => {
                set_partial(dir, fault, victims, false).await
            }
            // If throttling has failed, a container may still be paused.
            (Place::Docker(docker), None | Some(Err(_))) => docker.end(fault, victims).await,
            (_, healed) => healed.transpose().map(drop).map_err(failed),
        }
    }
}

/// Refuses a partial fault where it cannot be injected, or not be healed.
fn check_partial(args: &DrillArgs, fault: Choice) -> Result<(), DrillError> {
    let hits_docker = fault.means().hits_docker();
    let why = if matches!(fault, Choice::Partial(_)) && args.docker.is_some() {
        "cannot be injected with --docker: leave that out to inject it by hand"
    } else if hits_docker && (args.stateful.is_some() || args.stateful_dir.is_some()) {
        "cannot be used with a stateful writer: fencing may reset its machine"
    } else if hits_docker && !args.dir.as_deref().map_or(Ok(true), DevMembers::have_hosts)? {
        "needs a cluster of `barque dev --hosts`"
    } else {
        return Ok(());
    };
    Err(DrillError::Fault(format!("the fault {} {why}", name(fault))))
}

async fn set_partial(dir: &Path, fault: barque_chaos::Fault, victims: &[Master], on: bool) -> Result<(), DrillError> {
    let names: Vec<&str> = victims.iter().map(|victim| victim.name.as_str()).collect();
    dev::set_fault(dir, fault, &names, on).await.map_err(|error| DrillError::Fault(errors::chain(&error)))
}

fn failed(error: FaultError) -> DrillError {
    DrillError::Fault(errors::chain(&error))
}

fn throttle_containers(docker: Docker, fault: barque_chaos::Fault, victims: Vec<Master>) -> Throttle {
    let runtime = Handle::current();
    Throttle::start(move |paused| {
        let request = async {
            if paused { docker.begin(fault, &victims).await.map(drop) } else { docker.end(fault, &victims).await }
        };
        runtime.block_on(request).map_err(|error| FaultError::Machines(error.into()))
    })
}

async fn command(line: &str, victim: &Master) -> Result<(), DrillError> {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).env("VICTIM", &victim.name).env("VICTIM_URL", &victim.url);
    let run = Run::new(&mut shell, COMMAND_TIMEOUT).stdio(Stdio::inherit(), Stdio::inherit(), Stdio::inherit());
    run.output().await.map(drop).map_err(|error| DrillError::Fault(format!("{line}: {error}")))
}

async fn guide(what: &str, fault: Choice, victims: &[Master]) -> Result<(), DrillError> {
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
