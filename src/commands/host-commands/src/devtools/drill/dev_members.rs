//! The members of a running `barque dev` that a fault hits, as machines for the shared faults.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_chaos::Fault::Hang;
use barque_chaos::{FaultError, Machines, Program};
use barque_drill::{DrillError, Injection, Master};
use barque_process::errors;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::devtools::dev::{self, DevError};

/// For a member's process to end, so that it can be started again.
const RESTART_TIMEOUT: Duration = Duration::from_mins(1);

/// A line of `cluster.json`.
#[derive(Deserialize)]
struct Listed {
    name: String,
    role: String,
    #[serde(default)]
    zone: String,
    pid: Option<u32>,
    host: Option<String>,
}

impl Listed {
    /// Whether a fault hits it: with a zone its nodes fall.
    fn falls(&self, hits_zone: bool, victims: &[Master]) -> bool {
        let is_node = self.role == "agent";
        let is_hit = |victim: &Master| if is_node { victim.zone == self.zone } else { victim.name == self.name };
        (!is_node || hits_zone) && victims.iter().any(is_hit)
    }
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

/// Each member is a machine with one program.
pub struct DevMembers {
    dir: PathBuf,
    hit: Vec<Listed>,
    runtime: Handle,
    powering_off: Mutex<Option<AbortOnDropHandle<Result<(), DevError>>>>,
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> FaultError {
    FaultError::Machines(error.into())
}

impl DevMembers {
    /// Whether the cluster was started with `--hosts`.
    pub fn have_hosts(dir: &Path) -> Result<bool, DrillError> {
        Ok(listed(dir, &[])?.iter().all(|member| member.host.is_some()))
    }

    /// A host is partitioned as a whole, so it must have no other master: the check for a
    /// remaining quorum has not counted that one.
    pub fn hit_by(dir: &Path, injection: Injection, victims: &[Master]) -> Result<Self, DrillError> {
        let (hit, spared): (Vec<_>, Vec<_>) =
            listed(dir, victims)?.into_iter().partition(|member| member.falls(injection.hits_zone(), victims));
        let shares_host = |other: &Listed| other.host.is_some() && hit.iter().any(|member| member.host == other.host);
        if injection.drops_packets()
            && let Some(other) = spared.iter().find(|other| other.role != "agent" && shares_host(other))
        {
            let problem = format!("{} would be partitioned too: give each master its own host", other.name);
            return Err(DrillError::Fault(problem));
        }
        Ok(Self { dir: dir.to_owned(), hit, runtime: Handle::current(), powering_off: Mutex::default() })
    }

    /// All of them, those of nodes last.
    pub fn names(&self) -> Vec<&str> {
        self.hit.iter().map(|member| member.name.as_str()).collect()
    }

    fn named(&self, names: &[&str]) -> impl Iterator<Item = &Listed> {
        self.hit.iter().filter(|member| names.contains(&member.name.as_str()))
    }

    /// Those with a link, and the nodes without a host. A node that is paused is as silent as one
    /// that is partitioned, and its containers go on as well.
    fn by_link(&self, names: &[&str]) -> (Vec<String>, Vec<&str>) {
        let (linked, others): (Vec<_>, Vec<_>) =
            self.named(names).partition(|member| member.role != "agent" || member.host.is_some());
        (linked.iter().map(|it| it.name.clone()).collect(), others.iter().map(|it| it.name.as_str()).collect())
    }

    fn hosts(&self, names: &[&str]) -> Vec<String> {
        self.named(names).filter_map(|member| member.host.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

impl Machines for DevMembers {
    fn pids(&self, name: &str, _: Program) -> Result<Vec<u32>, FaultError> {
        let pid = self.named(&[name]).find_map(|member| member.pid.filter(|pid| *pid > 1));
        Ok(vec![pid.ok_or_else(|| failed(format!("no process is known for {name}")))?])
    }

    /// Waits until its process is gone.
    fn start_program(&self, name: &str, _: Program) -> Result<(), FaultError> {
        let end = Instant::now() + RESTART_TIMEOUT;
        self.runtime.block_on(async {
            while let Err(error) = dev::restart(&self.dir, name).await {
                if Instant::now() > end {
                    return Err(failed(format!("{name} cannot be started: {}", errors::chain(&error))));
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Ok(())
        })
    }

    fn partition(&self, names: &[&str]) -> Result<(), FaultError> {
        let (linked, nodes) = self.by_link(names);
        self.runtime.block_on(dev::unplug(&self.dir, &linked)).map_err(failed)?;
        barque_chaos::inject(self, Hang(Program::Agent), &nodes).map(drop)
    }

    fn reconnect(&self, names: &[&str]) -> Result<(), FaultError> {
        let (linked, nodes) = self.by_link(names);
        let plugged = self.runtime.block_on(dev::plug(&self.dir, &linked)).map_err(failed);
        barque_chaos::heal(self, Hang(Program::Agent), &nodes).and(plugged)
    }

    /// Removing hosts takes a while. A partition makes them vanish together, at a known moment.
    fn cut_power(&self, names: &[&str]) -> Result<(), FaultError> {
        self.partition(names)?;
        let (dir, hosts) = (self.dir.clone(), self.hosts(names));
        let task = self.runtime.spawn(async move { dev::power_off(&dir, &hosts).await });
        *self.powering_off.lock() = Some(AbortOnDropHandle::new(task));
        Ok(())
    }

    fn restore_power(&self, names: &[&str]) -> Result<(), FaultError> {
        let task = self.powering_off.lock().take();
        let powered_off = task.map(|task| self.runtime.block_on(task));
        self.reconnect(names)?;
        let Some(powered_off) = powered_off else { return Ok(()) };
        let booted = self.runtime.block_on(dev::power_on(&self.dir, &self.hosts(names)));
        powered_off.map_err(failed)?.and(booted).map_err(failed)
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
        let hit_by = |hits_zone, victims: &[Master]| -> Vec<String> {
            let all = json!([
                line("m1", "leader", "a"),
                line("m2", "follower", "b"),
                line("sim-1", "agent", "a"),
                line("sim-2", "agent", "b"),
            ]);
            let all: Vec<Listed> = serde_json::from_value(all).unwrap();
            all.into_iter().filter(|member| member.falls(hits_zone, victims)).map(|member| member.name).collect()
        };
        assert_eq!(hit_by(true, &[master("m1", "a")]), ["m1", "sim-1"]);
        assert_eq!(hit_by(false, &[master("m1", "a")]), ["m1"]);
    }
}
