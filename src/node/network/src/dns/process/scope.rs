//! Moves the DNS process from the agent's systemd service into a transient scope. systemd warns
//! about every process that it finds in a service when it starts that service.
//!
//! Interface: org.freedesktop.systemd1(5).

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use barque_process::run::Run;
use tracing::{info, warn};

use super::control::Connection;

/// Longer than busctl's own.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Moves the directory's process in the background, if it is in the service that this process runs as.
pub async fn leave_service(directory: &Path) {
    // A service's main process is a child of systemd. Others, as in a terminal or a CI job, are not the service.
    if std::os::unix::process::parent_id() != 1 || !Path::new("/run/systemd/system").is_dir() {
        return;
    }
    let Some(pid) = Connection::open(directory).await.ok().and_then(|connection| connection.peer()) else { return };
    let cgroups = |process: &str| std::fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap_or_default();
    if !is_same_service(&cgroups("self"), &cgroups(&pid.to_string())) {
        return;
    }
    tokio::spawn(async move {
        let result = Run::new(Command::new("busctl").args(arguments(pid)), TIMEOUT).output().await;
        match result {
            Ok(_) => info!(pid, "moved the DNS process into a systemd scope"),
            Err(error) => warn!(error = %error.message(), pid, "cannot move the DNS process into a systemd scope"),
        }
    });
}

/// Compares two processes by the content of their `/proc/PID/cgroup`.
fn is_same_service(one: &str, other: &str) -> bool {
    systemd_cgroup(one).is_some_and(|path| path.ends_with(".service") && systemd_cgroup(other) == Some(path))
}

/// The path in systemd's own hierarchy of cgroup v1, or else in the unified one.
fn systemd_cgroup(cgroups: &str) -> Option<&str> {
    let named = cgroups.lines().find_map(|line| line.split_once(":name=systemd:")).map(|(_, path)| path);
    named.or_else(|| cgroups.lines().find_map(|line| line.strip_prefix("0::")))
}

/// With default dependencies, a shutdown would stop DNS while the agent is still terminating Pods.
/// The scope ends with its last process, and successors of an upgrade inherit it.
fn arguments(pid: i32) -> Vec<String> {
    let (unit, pid) = (format!("barque-dns-{pid}.scope"), pid.to_string());
    let parts: [&[&str]; 8] = [
        &["--timeout=30", "call", "org.freedesktop.systemd1", "/org/freedesktop/systemd1"],
        &["org.freedesktop.systemd1.Manager", "StartTransientUnit", "ssa(sv)a(sa(sv))"],
        &[unit.as_str(), "fail", "4"],
        &["Description", "s", "Barque cluster DNS"],
        &["DefaultDependencies", "b", "false"],
        &["CollectMode", "s", "inactive-or-failed"],
        &["PIDs", "au", "1", pid.as_str()],
        &["0"],
    ];
    parts.concat().into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_in_the_agents_service_is_moved() {
        let service = "0::/system.slice/barque-agent.service\n";
        let scope = "0::/system.slice/barque-dns-7.scope\n";
        let legacy = "2:cpu:/\n1:name=systemd:/system.slice/barque-agent.service\n0::/\n";
        assert!(is_same_service(service, service) && is_same_service(legacy, legacy));
        for (agent, dns) in [(service, scope), (service, ""), (scope, scope), ("0::/\n", "0::/\n"), ("", "")] {
            assert!(!is_same_service(agent, dns), "{agent:?} {dns:?}");
        }
    }

    #[test]
    fn the_scope_is_not_stopped_at_shutdown() {
        let line = arguments(7).join(" ");
        assert!(line.contains(" barque-dns-7.scope fail 4 ") && line.ends_with(" PIDs au 1 7 0"), "{line}");
        assert!(line.contains(" DefaultDependencies b false "), "{line}");
    }
}
