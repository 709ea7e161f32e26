//! Transient slices, through the clients that every systemd installation has.
//!
//! systemd rewrites a unit's interface files whenever it reloads, so limits must also be
//! properties of the unit. Interface: org.freedesktop.systemd1(5).

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::cgroups::{CPU_PERIOD, Error, Group, Resources, Version, drop_ins};

/// systemd stores quotas in whole percent. In microseconds of a period.
pub(crate) const QUOTA_STEP: u64 = CPU_PERIOD / 100;
/// Well above systemd's 90 s for starting or stopping a unit.
const TIMEOUT: Duration = Duration::from_mins(5);
/// A call of the manager, up to the method's name.
const CALL: [&str; 6] = [
    "busctl",
    "--timeout=30",
    "call",
    "org.freedesktop.systemd1",
    "/org/freedesktop/systemd1",
    "org.freedesktop.systemd1.Manager",
];

/// Runs a command line, and returns its error output if it fails.
pub(crate) type Run = Box<dyn Fn(&[&str]) -> Result<(), String> + Send + Sync>;

/// A name, a D-Bus type and a value.
type Property = [String; 3];

/// The system's service manager.
pub(crate) struct Systemd {
    pub(crate) client: Run,
    /// Its runtime directory.
    pub(crate) runtime: PathBuf,
}

impl Systemd {
    pub(crate) fn system() -> Self {
        let client: Run = Box::new(|line| {
            let result =
                barque_process::run::Run::new(Command::new(line[0]).args(&line[1..]), TIMEOUT).output_blocking();
            result.map(drop).map_err(|error| format!("{}: {}", line[0], error.message()))
        });
        Self { client, runtime: PathBuf::from("/run/systemd") }
    }

    /// Keeps a shutdown from stopping the slices of the tree at `root`, existing and future ones.
    pub(crate) fn exempt_from_shutdown(&self, root: &Group) -> Result<(), Error> {
        drop_ins::install(&self.runtime, root, || self.run(root, &["systemctl", "--no-ask-password", "daemon-reload"]))
    }

    /// Starts a slice with its limits. It need not be active on return: a container's scope requires
    /// its slice and is ordered after it (systemd.resource-control(5)).
    pub(crate) fn start(&self, group: &Group, resources: Resources) -> Result<(), Error> {
        let mut properties = properties(group.version(), resources);
        // This one takes effect only at the next reload; until then the drop-ins do its work.
        properties.push(["DefaultDependencies", "b", "false"].map(str::to_owned));
        let method = ["StartTransientUnit", "ssa(sv)a(sa(sv))", group.name(), "replace"];
        match self.call(group, &method, &properties, &["0"]) {
            // UnitExists, whose wording differs between versions. Before 252, a drop-in is enough for it.
            Err(Error::Systemd { message, .. }) if message.contains("already") => {
                self.run(group, &["systemctl", "--no-ask-password", "start", group.name()])?;
                self.set(group, resources)
            }
            other => other,
        }
    }

    pub(crate) fn set(&self, group: &Group, resources: Resources) -> Result<(), Error> {
        let method = ["SetUnitProperties", "sba(sv)", group.name(), "true"];
        self.call(group, &method, &properties(group.version(), resources), &[])
    }

    /// Sets a slice's swap limit to zero; cgroup v2 only.
    pub(crate) fn disable_swap(&self, group: &Group) -> Result<(), Error> {
        let set = ["SetUnitProperties", "sba(sv)", group.name(), "true", "1", "MemorySwapMax", "t", "0"];
        self.run(group, &[&CALL[..], &set[..]].concat())
    }

    /// Stops a slice and every unit in it.
    pub(crate) fn stop(&self, group: &Group) -> Result<(), Error> {
        self.run(group, &["systemctl", "--no-ask-password", "stop", group.name()])?;
        drop_ins::remove_properties(&self.runtime, group)
    }

    /// Calls a method whose arguments include an array of properties.
    fn call(&self, group: &Group, before: &[&str], properties: &[Property], after: &[&str]) -> Result<(), Error> {
        let count = properties.len().to_string();
        let mut line: Vec<&str> = CALL.to_vec();
        line.extend_from_slice(before);
        line.push(&count);
        line.extend(properties.iter().flatten().map(String::as_str));
        line.extend_from_slice(after);
        self.run(group, &line)
    }

    fn run(&self, group: &Group, line: &[&str]) -> Result<(), Error> {
        (self.client)(line).map_err(|message| Error::Systemd { unit: group.name().to_owned(), message })
    }
}

fn properties(version: Version, resources: Resources) -> Vec<Property> {
    let (weight, memory, accounting): (_, _, &[&str]) = match version {
        Version::V1 => ("CPUShares", "MemoryLimit", &["CPUAccounting", "MemoryAccounting", "TasksAccounting"]),
        Version::V2 => ("CPUWeight", "MemoryMax", &["MemoryAccounting", "TasksAccounting"]),
    };
    let numbers = [
        (weight, Some(resources.weight(version))),
        ("CPUQuotaPerSecUSec", resources.cpu_quota.map(|quota| quota * (1_000_000 / CPU_PERIOD))),
        (memory, resources.memory),
        ("TasksMax", resources.pids),
    ]
    .map(|(name, value)| [name.to_owned(), "t".to_owned(), value.unwrap_or(u64::MAX).to_string()]);
    accounting.iter().map(|name| [*name, "b", "true"].map(str::to_owned)).chain(numbers).collect()
}
