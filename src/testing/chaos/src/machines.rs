//! What faults need of the machines that they hit.

use crate::fault::{Fault, FaultError, Program};
use crate::hosts::disks::{self, DataDisk};
use crate::hosts::{Bed, Host, output};
use crate::network::Network;
use crate::{bandwidth, filter};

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

    /// Begins or ends a fault that drops some IPv4 packets, by the victims' addresses: [`Fault::DropInbound`],
    /// [`Fault::DropOutbound`], [`Fault::CutLink`], [`Fault::OneWay`], [`Fault::NoPeers`], [`Fault::Flap`],
    /// [`Fault::BlockInboundCalls`] or [`Fault::BlockOutboundCalls`].
    /// Machines on a [`Network`] can pass the call on to it.
    fn set_network_fault(&self, fault: Fault, victims: &[&str], on: bool) -> Result<(), FaultError> {
        let bed = self.bed()?;
        let addresses = victims.iter().map(|victim| bed.ipv4(victim)).collect::<Result<Vec<_>, _>>()?;
        Ok(bed.filter(&filter::commands(fault, &addresses, on)?)?)
    }

    /// Begins or ends [`Fault::LowBandwidth`].
    fn limit_bandwidth(&self, machine: &str, on: bool) -> Result<(), FaultError> {
        let host = self.bed()?.host(machine)?;
        for arguments in bandwidth::commands(on) {
            output(host.command("tc").args(arguments), "")?;
        }
        Ok(())
    }

    /// Begins or ends [`Fault::HungDisk`], [`Fault::FullDisk`] or [`Fault::ReadOnlyDisk`].
    /// Test hosts must be on, and have [data disks](crate::hosts::BedOptions::data_disks).
    fn set_disk_fault(&self, fault: Fault, machine: &str, on: bool) -> Result<(), FaultError> {
        for disk in data_disks(self.bed()?, fault, machine)? {
            match fault {
                Fault::HungDisk(_) if on => disk.freeze()?,
                Fault::HungDisk(_) => disk.thaw(),
                Fault::FullDisk(_) => disk.set_full(on)?,
                _ if on => disk.abort()?,
                _ => return self.cut_power(&[machine]).and_then(|()| self.restore_power(&[machine])),
            }
        }
        Ok(())
    }
}

impl Machines for Bed {
    fn bed(&self) -> Result<&Bed, FaultError> {
        Ok(self)
    }
}

impl Machines for Network {
    fn set_network_fault(&self, fault: Fault, victims: &[&str], on: bool) -> Result<(), FaultError> {
        let addresses: Vec<_> = victims.iter().map(|victim| self.address(victim)).collect();
        self.filter(&filter::commands(fault, &addresses, on)?).map_err(|error| FaultError::Machines(error.into()))
    }

    fn limit_bandwidth(&self, machine: &str, on: bool) -> Result<(), FaultError> {
        for arguments in bandwidth::commands(on) {
            self.tc(machine, &arguments).map_err(|error| FaultError::Machines(error.into()))?;
        }
        Ok(())
    }
}

/// The disks that a fault hits on a host.
pub fn data_disks(bed: &Bed, fault: Fault, machine: &str) -> Result<Vec<DataDisk>, FaultError> {
    let (Fault::HungDisk(program) | Fault::FullDisk(program) | Fault::ReadOnlyDisk(program)) = fault else {
        return Err(FaultError::Unsupported(fault));
    };
    let directories: &[&str] = match program {
        Program::Barque => &[disks::MASTER, disks::AGENT],
        Program::Master => &[disks::MASTER],
        Program::Agent => &[disks::AGENT],
        Program::Docker => &[disks::DOCKER],
        Program::Watchdog => return Err(FaultError::Unsupported(fault)),
    };
    directories.iter().map(|directory| bed.data_disk(machine, directory)?.ok_or(FaultError::NeedsDataDisks)).collect()
}

/// Whether a command line from `/proc` is that of a program.
fn is_command_of(program: Program, line: &str) -> bool {
    let mut words = line.split('\0');
    let name = words.next().and_then(|path| path.rsplit('/').next());
    // The programs' names depend on the environment; their first arguments do not.
    let wanted: &[&str] = match program {
        Program::Barque => &["server", "agent"],
        Program::Master => &["server"],
        Program::Agent => &["agent"],
        // Except for Docker's: systemd gives it none, and a wrapper script may put its own first.
        Program::Docker if name == Some("dockerd") => return true,
        Program::Docker => &["--config-file"],
        Program::Watchdog => &["watchdog"],
    };
    words.next().is_some_and(|argument| wanted.contains(&argument))
}

fn find(host: &Host, program: Program) -> Vec<u32> {
    let is_wanted = |pid: u32| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| is_command_of(program, &line))
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    all.filter(|pid| host.runs(*pid) && is_wanted(*pid)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_is_found_however_it_was_started() {
        for (line, is_docker) in [
            ("/usr/sbin/dockerd", true),
            ("dockerd-28 --config-file daemon.json", true),
            ("/opt/sbin/dockerd --feature containerd-snapshotter=true --config-file daemon.json", true),
            ("containerd --config containerd.toml", false),
            ("pidof dockerd", false),
        ] {
            assert_eq!(is_command_of(Program::Docker, &(line.replace(' ', "\0") + "\0")), is_docker, "{line}");
        }
    }
}
