//! `--dir`: faults for the members of a running `barque dev`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use barque_chaos::{Fault, FaultError, Injected};
use barque_drill::{DrillError, Injection, Master, Place};
use barque_process::errors;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::dev_members::DevMembers;
use crate::devtools::dev;

/// The `barque dev` of a directory.
pub struct DevPlace {
    dir: PathBuf,
    active: Arc<Mutex<Option<Active>>>,
}

/// What is needed to end the current fault.
struct Active {
    members: DevMembers,
    /// `None` unless the injection has succeeded.
    injected: Option<Injected>,
}

impl DevPlace {
    /// Refuses the faults that need hosts, if the cluster has none.
    pub fn open(dir: &Path, injections: &[Injection]) -> Result<Self, DrillError> {
        if let Some(injection) = injections.iter().find(|injection| injection.hits_docker())
            && !DevMembers::have_hosts(dir)?
        {
            let name = injection.name();
            return Err(DrillError::Fault(format!("the fault {name} needs a cluster of `barque dev --hosts`")));
        }
        if injections.iter().any(|injection| injection.fault() == Fault::PowerOff) && !DevMembers::have_hosts(dir)? {
            return Err(DrillError::Fault("power-off faults need a cluster of `barque dev --hosts`".to_owned()));
        }
        Ok(Self { dir: dir.to_owned(), active: Arc::default() })
    }

    async fn set_partial(&self, fault: Fault, victims: &[Master], on: bool) -> Result<(), DrillError> {
        let names: Vec<&str> = victims.iter().map(|victim| victim.name.as_str()).collect();
        dev::set_fault(&self.dir, fault, &names, on).await.map_err(|error| DrillError::Fault(errors::chain(&error)))
    }
}

#[async_trait::async_trait]
impl Place for DevPlace {
    async fn begin(&self, injection: Injection, victims: &[Master]) -> Result<Instant, DrillError> {
        let (began, fault) = (Instant::now(), injection.fault());
        // It refuses a host with another master, also for a partial fault.
        let members = DevMembers::hit_by(&self.dir, injection, victims)?;
        if injection.is_partial() {
            self.set_partial(fault, victims, true).await?;
            return Ok(if injection.hits_docker() { began } else { Instant::now() });
        }
        let mut slot = Arc::clone(&self.active).lock_owned().await;
        // It finishes even if the drill is interrupted, and holds the lock that `end` waits for.
        let injecting = spawn_blocking(move || {
            let outcome = barque_chaos::inject(&members, fault, &members.names());
            let (injected, outcome) = outcome.map_or_else(|error| (None, Err(error)), |it| (Some(it), Ok(())));
            *slot = Some(Active { members, injected });
            outcome
        });
        injecting.await?.map_err(failed)?;
        Ok(if matches!(fault, Fault::Partition | Fault::PowerOff) { Instant::now() } else { began })
    }

    async fn end(&self, injection: Injection, victims: &[Master]) -> Result<(), DrillError> {
        let fault = injection.fault();
        if injection.is_partial() {
            return self.set_partial(fault, victims, false).await;
        }
        let active = self.active.lock().await.take();
        let Some(Active { members, injected }) = active else { return Ok(()) };
        let healing = spawn_blocking(move || match injected {
            Some(injected) => injected.heal(&members),
            None => barque_chaos::heal(&members, fault, &members.names()),
        });
        healing.await?.map_err(failed)
    }
}

fn failed(error: FaultError) -> DrillError {
    DrillError::Fault(errors::chain(&error))
}
