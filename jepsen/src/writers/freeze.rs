//! Pauses a whole host, as a hypervisor does. Its watchdog does not fire meanwhile.

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use barque_chaos::Program::{Agent, Watchdog};
use barque_chaos::hosts::WATCHDOG;
use barque_chaos::{Fault, inject};
use barque_tests::hosts::Hosts;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::POLL;
use crate::failure::Harness;

/// How long the Pods of a woken host run before its agent does. Only their storage can stop them then.
const HEAD_START: Duration = Duration::from_secs(20);
/// Stops the processes of a host that run, except this shell, and the first process with its `cat`, which end the host.
const STOP: &str = r#"ps -eo pid=,ppid=,stat=,comm= | awk '$2 != 0 && $3 !~ /T/ && $4 != "cat" {print $1}' >/run/frozen
kill -STOP $(cat /run/frozen) || true"#;
const RESUME: &str = "kill -CONT $(cat /run/frozen) || true";

/// Keeps a host frozen until `wait` is over.
pub async fn during<T>(hosts: &Hosts, host: &str, wait: impl Future<Output = Harness<T>>) -> Harness<T> {
    let mut watchdog = File::options().write(true).open(hosts.bed().host(host)?.path(WATCHDOG))?;
    let mut pings = JoinSet::new();
    pings.spawn(async move {
        while watchdog.write_all(b".").is_ok() {
            sleep(POLL).await;
        }
    });
    let agent = inject(hosts, Fault::Hang(Agent), &[host])?;
    let holder = inject(hosts, Fault::Hang(Watchdog), &[host])?;
    hosts.sh(host, STOP).await.ok();
    // The kernel would still respond.
    let partition = inject(hosts, Fault::Partition, &[host])?;
    let outcome = wait.await;
    partition.heal(hosts)?;
    hosts.sh(host, RESUME).await.ok();
    sleep(HEAD_START).await;
    holder.heal(hosts)?;
    agent.heal(hosts)?;
    outcome
}
