//! Whether the node can fence Pods that opt in to automatic failover.

use barque_admin::checks::Finding;
use barque_agent::Options;
use barque_agent::watchdog::{Directory, Unusable};

const PROVE: &str = "drain the node and run `barque doctor --test-watchdog`, which resets the machine";
const RELEASE: &str = "if that is systemd, set RuntimeWatchdogSec=0 and reboot: see docs/operate/fencing.md";

/// Neither loads a module nor opens a device.
pub(super) fn check(options: &Options) -> Finding {
    let policy = options.watchdog_policy();
    let problem = match policy.check(&options.fencing, &Directory::of(&options.data_dir)) {
        Ok(usable) => return Finding::ok("watchdog", usable),
        Err(problem) => problem,
    };
    let message = format!("Pods on this node fail over only with a fence command: {problem}");
    if problem == Unusable::Off {
        Finding::ok("watchdog", message)
    } else if problem == Unusable::Busy {
        Finding::warn("watchdog", message, RELEASE)
    } else if policy.doubt(&options.fencing) == Some(problem) {
        Finding::warn("watchdog", message, PROVE)
    } else {
        Finding::warn("watchdog", message, "set the agent's option fencing.watchdog: see docs/operate/fencing.md")
    }
}
