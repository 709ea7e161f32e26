//! What faults need of the machines that they hit.

use crate::fault::{FaultError, Program};
use crate::hosts::{Bed, Host};

/// Machines by name. Test hosts need only [`Machines::bed`]; others override what they can do. All calls block.
pub trait Machines {
    /// The test hosts, if these are some.
    fn bed(&self) -> Result<&Bed, FaultError> {
        Err(FaultError::NeedsHosts)
    }

    /// This machine's PIDs of a program; none if it does not run.
    fn pids(&self, machine: &str, program: Program) -> Result<Vec<u32>, FaultError> {
        Ok(self.bed()?.host(machine).map(|host| find(&host, program)).unwrap_or_default())
    }

    /// Starts a program that has ended.
    fn start_program(&self, machine: &str, program: Program) -> Result<(), FaultError> {
        match program {
            Program::Docker => Ok(self.bed()?.start_docker(machine)?),
            _ => Err(FaultError::CannotStart(program)),
        }
    }

    /// Partitions machines from all others. They still reach each other.
    fn partition(&self, machines: &[&str]) -> Result<(), FaultError> {
        Ok(self.bed()?.partition(machines)?)
    }

    /// Ends their partition.
    fn reconnect(&self, machines: &[&str]) -> Result<(), FaultError> {
        Ok(self.bed()?.heal(machines)?)
    }

    /// Cuts their power.
    fn cut_power(&self, machines: &[&str]) -> Result<(), FaultError> {
        machines.iter().try_for_each(|machine| Ok(self.bed()?.power_off(machine)?))
    }

    /// Boots them.
    fn restore_power(&self, machines: &[&str]) -> Result<(), FaultError> {
        machines.iter().try_for_each(|machine| Ok(self.bed()?.boot(machine)?))
    }
}

impl Machines for Bed {
    fn bed(&self) -> Result<&Bed, FaultError> {
        Ok(self)
    }
}

fn find(host: &Host, program: Program) -> Vec<u32> {
    // The programs' names depend on the environment; their first arguments do not.
    let wanted: &[&str] = match program {
        Program::Barque => &["server", "agent"],
        Program::Master => &["server"],
        Program::Agent => &["agent"],
        Program::Docker => &["--config-file"],
        Program::Watchdog => &["watchdog"],
    };
    let is_wanted = |pid: u32| {
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
        line.is_ok_and(|line| line.split('\0').nth(1).is_some_and(|argument| wanted.contains(&argument)))
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    all.filter(|pid| host.runs(*pid) && is_wanted(*pid)).collect()
}
