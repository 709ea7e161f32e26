//! Transient slices, through the clients that every systemd installation has.
//!
//! systemd rewrites a unit's interface files whenever it reloads, so limits must also be
//! properties of the unit. Interface: org.freedesktop.systemd1(5).

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::{CPU_PERIOD, Error, Group, Resources, Version, drop_ins};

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

    /// Starts a slice, and waits until it is active.
    pub(crate) fn start(&self, group: &Group) -> Result<(), Error> {
        // The property takes effect only at the next reload; until then the drop-ins do its work.
        let start = [
            "StartTransientUnit",
            "ssa(sv)a(sa(sv))",
            group.name(),
            "replace",
            "1",
            "DefaultDependencies",
            "b",
            "false",
            "0",
        ];
        match self.run(group, &[&CALL[..], &start[..]].concat()) {
            // UnitExists, whose wording differs between versions.
            Err(Error::Systemd { message, .. }) if message.contains("already") => {}
            other => other?,
        }
        self.run(group, &["systemctl", "--no-ask-password", "start", group.name()])
    }

    pub(crate) fn set(&self, group: &Group, resources: Resources) -> Result<(), Error> {
        let (weight, memory, accounting): (_, _, &[&str]) = match group.version() {
            Version::V1 => ("CPUShares", "MemoryLimit", &["CPUAccounting", "MemoryAccounting", "TasksAccounting"]),
            Version::V2 => ("CPUWeight", "MemoryMax", &["MemoryAccounting", "TasksAccounting"]),
        };
        let numbers = [
            (weight, Some(resources.weight(group.version()))),
            ("CPUQuotaPerSecUSec", resources.cpu_quota.map(|quota| quota * (1_000_000 / CPU_PERIOD))),
            (memory, resources.memory),
            ("TasksMax", resources.pids),
        ]
        .map(|(name, value)| (name, value.unwrap_or(u64::MAX).to_string()));
        let count = (accounting.len() + numbers.len()).to_string();
        let mut line = CALL.to_vec();
        line.extend(["SetUnitProperties", "sba(sv)", group.name(), "true", count.as_str()]);
        line.extend(accounting.iter().flat_map(|name| [*name, "b", "true"]));
        line.extend(numbers.iter().flat_map(|(name, value)| [*name, "t", value.as_str()]));
        self.run(group, &line)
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

    fn run(&self, group: &Group, line: &[&str]) -> Result<(), Error> {
        (self.client)(line).map_err(|message| Error::Systemd { unit: group.name().to_owned(), message })
    }
}
