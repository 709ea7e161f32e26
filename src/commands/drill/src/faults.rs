//! Takes a fault to the masters: through the API, by a command, or through their [`Place`].

use std::process::{Command, Stdio};
use std::time::Duration;

use barque_admin::messages::Transferee;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::TransferLeader;
use barque_process::run::Run;
use tokio::time::Instant;

use super::place::{Injection, Place};
use super::report::name;
use super::victims::{Master, Means};
use super::{DrillArgs, DrillError, Fault};

/// For `--inject` and `--heal`, which may wait for a machine to boot.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(30);

/// Brings faults on.
pub struct Injector {
    place: Box<dyn Place>,
    inject: Option<String>,
    heal: Option<String>,
}

impl Injector {
    /// The options must have passed [`check`].
    pub fn new(args: &DrillArgs, place: Box<dyn Place>) -> Self {
        Self { place, inject: args.inject.clone(), heal: args.heal.clone() }
    }

    /// Brings a fault on. Returns the moment from which a call meets it, whatever
    /// bringing it on took: a signal takes no time, a person does.
    ///
    /// # Errors
    /// When that is not possible.
    pub async fn begin(&self, entry: &Remote, named: Fault, victims: &[Master]) -> Result<Instant, DrillError> {
        if let Some(injection) = Injection::of(named) {
            self.place.begin(injection, victims).await
        } else if named.means() == Means::Command {
            command(self.inject.as_deref().unwrap_or_default(), &victims[0]).await?;
            Ok(Instant::now())
        } else {
            let began = Instant::now();
            entry.call(TransferLeader { body: Transferee { to: None } }).await.map_err(RemoteError::from)?;
            Ok(began)
        }
    }

    /// Ends a fault: what was killed is started, what stood still goes on.
    ///
    /// # Errors
    /// When that is not possible.
    pub async fn end(&self, named: Fault, victims: &[Master]) -> Result<(), DrillError> {
        if let Some(injection) = Injection::of(named) {
            self.place.end(injection, victims).await
        } else if named.means() == Means::Command {
            command(self.heal.as_deref().unwrap_or_default(), &victims[0]).await
        } else {
            Ok(())
        }
    }
}

/// Refuses faults and options that do not go together.
pub fn check(args: &DrillArgs) -> Result<(), DrillError> {
    let commanded = args.faults.contains(&Fault::CommandLeader);
    if commanded != (args.inject.is_some() && args.heal.is_some()) {
        return Err(DrillError::Fault(
            "the fault command-leader needs --inject and --heal, which nothing else uses".to_owned(),
        ));
    }
    args.faults.iter().try_for_each(|fault| check_partial(args, *fault))
}

/// Refuses a partial fault where it cannot be injected, or not be healed.
fn check_partial(args: &DrillArgs, fault: Fault) -> Result<(), DrillError> {
    let why = if fault.is_partial() && args.docker.is_some() {
        "cannot be injected with --docker: leave that out to inject it by hand"
    } else if fault.means().hits_docker() && (args.stateful.is_some() || args.stateful_dir.is_some()) {
        "cannot be used with a stateful writer: fencing may reset its machine"
    } else {
        return Ok(());
    };
    Err(DrillError::Fault(format!("the fault {} {why}", name(fault))))
}

async fn command(line: &str, victim: &Master) -> Result<(), DrillError> {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).env("VICTIM", &victim.name).env("VICTIM_URL", &victim.url);
    let run = Run::new(&mut shell, COMMAND_TIMEOUT).stdio(Stdio::inherit(), Stdio::inherit(), Stdio::inherit());
    run.output().await.map(drop).map_err(|error| DrillError::Fault(format!("{line}: {error}")))
}
