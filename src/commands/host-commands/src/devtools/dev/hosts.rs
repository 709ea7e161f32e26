//! `barque dev --hosts`: members run on separate hosts of a test bed.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use barque_chaos::hosts::{Bed, BedError, BedOptions, Host, HostSpec};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::args::DevArgs;
use super::{DevError, remembered};

pub const FILE: &str = "hosts.json";
/// Of the hosts' watchdogs: what an agent asks of a real device.
pub const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(3);

/// What decides the hosts' addresses, which certificates and the Raft membership name.
#[derive(Serialize, Deserialize)]
struct Topology {
    range: Ipv4Net,
    hosts: u16,
    zones: Vec<String>,
}

/// A host of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DevHost {
    pub name: String,
    pub zone: Option<String>,
    pub address: IpAddr,
    pub docker: bool,
    /// Of its first process; 0 while it is powered off. Clones share it.
    pid: Arc<AtomicU32>,
}

impl DevHost {
    pub fn handle(&self) -> Host {
        Host::attach(self.pid.load(Ordering::Relaxed))
    }

    pub fn is_on(&self) -> bool {
        self.handle().pid() != 0
    }

    /// As [`Self::handle`], but an error while the host is powered off.
    pub fn running(&self) -> Result<Host, BedError> {
        if self.is_on() { Ok(self.handle()) } else { Err(BedError::PoweredOff(self.name.clone())) }
    }

    pub fn set_pid(&self, pid: Option<u32>) {
        self.pid.store(pid.unwrap_or(0), Ordering::Relaxed);
    }
}

/// The host of that name.
pub fn find<'a>(hosts: &'a [DevHost], name: &str) -> Result<&'a DevHost, DevError> {
    hosts.iter().find(|host| host.name == name).ok_or_else(|| {
        let known: Vec<&str> = hosts.iter().map(|host| host.name.as_str()).collect();
        DevError::Refused(format!("there is no host {name:?}; there are: {}", known.join(", ")))
    })
}

/// Checks what can be checked before the directory is touched.
pub fn check(args: &DevArgs) -> Result<(), DevError> {
    let Some(count) = args.hosts else { return Ok(()) };
    if args.zones.len() > usize::from(count) {
        return Err(DevError::Refused(format!("{} zones need as many hosts, not --hosts {count}", args.zones.len())));
    }
    if args.distance().is_some() && args.zones.iter().all(|zone| *zone == args.zones[0]) {
        let problem = "--zone-round-trip-ms and --zone-loss-percent need two different --zones";
        return Err(DevError::Refused(problem.to_owned()));
    }
    Ok(Bed::check(args.agents() > 0)?)
}

/// Boots the hosts, if the cluster has any, with the addresses that they had before.
pub fn boot(dir: &Path, args: &DevArgs) -> Result<(Option<Bed>, Vec<DevHost>), DevError> {
    let earlier = if remembered::is_new(dir) { None } else { same_topology(dir, args)? };
    let Some(count) = args.hosts else {
        // A first start that failed may have left it.
        let _ = std::fs::remove_file(dir.join(FILE));
        return Ok((None, Vec::new()));
    };
    let mut zones = args.zones.iter().cycle().cloned();
    let specs: Vec<HostSpec> = (1..=count)
        .map(|number| HostSpec {
            name: format!("h{number}"),
            zone: zones.next().unwrap_or_default(),
            docker: number <= args.agents(),
        })
        .collect();
    let range = earlier.map(|topology| topology.range);
    let options = BedOptions {
        hosts: specs.clone(),
        routed: true,
        dir: Some(dir.join("hosts")),
        range,
        watchdog_timeout: Some(WATCHDOG_TIMEOUT),
        ..BedOptions::default()
    };
    let bed = Bed::start(options)?;
    if let Some(distance) = args.distance() {
        bed.set_distance(distance)?;
    }
    remembered::write(&dir.join(FILE), &Topology { range: bed.range(), hosts: count, zones: args.zones.clone() })?;
    let mut hosts = Vec::new();
    for HostSpec { name, zone, docker } in specs {
        let (address, pid) = (bed.ipv4(&name)?.into(), Arc::new(AtomicU32::new(bed.host(&name)?.pid())));
        hosts.push(DevHost { name, zone: (!zone.is_empty()).then_some(zone), address, docker, pid });
    }
    Ok((Some(bed), hosts))
}

/// The topology of an existing cluster, provided that the arguments ask for it.
fn same_topology(dir: &Path, args: &DevArgs) -> Result<Option<Topology>, DevError> {
    let created = match remembered::read::<Topology>(&dir.join(FILE))? {
        None if args.hosts.is_none() => return Ok(None),
        Some(earlier) if args.hosts == Some(earlier.hosts) && args.zones == earlier.zones => return Ok(Some(earlier)),
        None => "without --hosts".to_owned(),
        Some(earlier) if earlier.zones.is_empty() => format!("with --hosts {} and no zones", earlier.hosts),
        Some(earlier) => format!("with --hosts {} --zones {}", earlier.hosts, earlier.zones.join(",")),
    };
    let remedy = "start it the same way, or use another directory or --fresh";
    Err(DevError::Refused(format!("the cluster in {} was created {created}: {remedy}", dir.display())))
}
