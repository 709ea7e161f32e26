//! The faults that a running `barque dev` injects for `barque drill`, since it owns the network and the hosts.

use barque_chaos::network::Network;
use barque_chaos::{Fault, Machines, Program};
use barque_process::errors;

use super::DevError;
use super::layout::Layout;

/// None of them ends when its [`barque_chaos::Injected`] is dropped.
const FAULTS: [Fault; 9] = [
    Fault::NoPeers,
    Fault::CutLink,
    Fault::OneWay,
    Fault::Flap,
    Fault::BlockInboundCalls,
    Fault::BlockOutboundCalls,
    Fault::LowBandwidth,
    Fault::Terminate(Program::Docker),
    Fault::Hang(Program::Docker),
];

/// The command on the control socket that begins or ends a fault.
pub fn command(fault: Fault, on: bool) -> String {
    format!("{}-{fault:?}", if on { "inject" } else { "heal" })
}

/// The reverse of [`command`].
pub fn parse(word: &str) -> Option<(Fault, bool)> {
    let mut all = FAULTS.into_iter().flat_map(|fault| [(fault, true), (fault, false)]);
    all.find(|(fault, on)| command(*fault, *on) == word)
}

/// Begins or ends a fault on the machines of members, whose names have commas in between. Blocks.
pub fn set(layout: &Layout, network: Option<&Network>, fault: Fault, names: &str, on: bool) -> Result<(), DevError> {
    let refused = || DevError::Refused("this fault needs a cluster with --isolated or --hosts".to_owned());
    let machines: &dyn Machines = match (&layout.bed, network) {
        (Some(bed), _) => bed,
        (None, Some(network)) => network,
        (None, None) => return Err(refused()),
    };
    let mut victims = Vec::new();
    for name in names.split(',') {
        let member = layout.members.iter().find(|member| member.name == name);
        let member = member.ok_or_else(|| DevError::Refused(format!("there is no member {name:?}")))?;
        victims.push(match &member.host {
            Some(host) if !host.docker && matches!(fault, Fault::Terminate(_) | Fault::Hang(_)) => {
                return Err(DevError::Refused(format!("the host of {name} has no Docker")));
            }
            Some(host) => host.name.as_str(),
            None if member.space.is_some() => name,
            None => return Err(refused()),
        });
    }
    let outcome = if on {
        barque_chaos::inject(machines, fault, &victims).map(drop)
    } else {
        barque_chaos::heal(machines, fault, &victims)
    };
    outcome.map_err(|error| DevError::Refused(errors::chain(&error)))
}
