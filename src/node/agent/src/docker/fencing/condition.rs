//! The Node condition `WatchdogAvailable`, and the rest of fencing that may wait for the disk.

use std::sync::Arc;
use std::time::Duration;

use barque_api::fencing::WATCHDOG_CONDITION;
use barque_api::k8s_openapi::api::core::v1::NodeCondition;
use tokio::sync::watch;
use tokio::time::timeout;

use super::aside;
use crate::docker::DockerRuntime;
use crate::fencing::lease::Lease;
use crate::fencing::{Fencing, Keeper};
use crate::member::Member;
use crate::options::Options;
use crate::watchdog::{Directory, FencingOptions, Policy, Watchdog};

/// Between two checks of a watchdog that is unusable, while no Pod needs it.
const RECHECK: Duration = Duration::from_mins(5);
/// In the data directory: exists if the node has ever had a lease.
const MARKER: &str = "agent/fencing-used";

impl DockerRuntime {
    /// Reports on the watchdog. Call it once the stored Pods have been handed to the runtime.
    pub(crate) fn report_fencing(&self, keeper: &Keeper, options: &Options, member: Arc<Member>) {
        let (fencing, marker) = (Arc::clone(&keeper.fencing), options.data_dir.join(MARKER));
        // A Pod may have opted out just before a reboot, and still be in the masters' record.
        if keeper.lost_state || marker.exists() {
            fencing.change(Lease::doubt_record);
        }
        let policy = options.watchdog_policy();
        let (directory, options) = (Directory::of(&options.data_dir), options.fencing.clone());
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            let mark = async {
                while fencing.lease.lock().pods().is_empty() {
                    fencing.wake_marker.notified().await;
                }
                if let Err(error) = tokio::fs::write(&marker, b"").await {
                    tracing::warn!(%error, "cannot record that the node has a fencing lease");
                }
            };
            tokio::join!(mark, report(&fencing, &options, &policy, &directory, &member));
        }));
    }
}

async fn report(fencing: &Fencing, options: &FencingOptions, policy: &Policy, directory: &Directory, member: &Member) {
    let mut changes: watch::Receiver<_> = fencing.watchdog.subscribe();
    loop {
        let known = changes.borrow_and_update().clone();
        if let Some(known) = &known {
            let doubt = {
                let (options, policy) = (options.clone(), policy.clone());
                aside(move || Ok(policy.doubt(&options))).await.ok().flatten().map(|doubt| doubt.to_string())
            };
            let condition = condition(known, doubt.as_ref(), options.watchdog == Watchdog::Off);
            member.edit_status(|status| {
                let conditions = status.conditions.get_or_insert_default();
                conditions.retain(|other| other.type_ != condition.type_);
                conditions.insert(0, condition);
            });
            let has_changed = timeout(RECHECK, changes.changed()).await.is_ok();
            if has_changed || known.is_ok() || !fencing.lease.lock().is_dormant() {
                continue;
            }
        }
        let (options, policy, directory) = (options.clone(), policy.clone(), directory.clone());
        let checked = aside(move || policy.check(&options, &directory).map_err(std::io::Error::other)).await;
        // The outcome of a real arming says more.
        if *fencing.watchdog.borrow() == known {
            fencing.watchdog.send_replace(Some(checked.map_err(|problem| problem.to_string())));
        }
    }
}

/// `doubt` says why the device is unproven.
fn condition(usable: &Result<String, String>, doubt: Option<&String>, is_off: bool) -> NodeCondition {
    let (status, reason, message) = match (usable, doubt) {
        (Ok(message), None) => ("True", "WatchdogUsable", message),
        (Ok(_), Some(doubt)) => ("False", "WatchdogUnproven", doubt),
        (Err(message), _) if is_off => ("False", "WatchdogOff", message),
        (Err(message), Some(doubt)) if message == doubt => ("False", "WatchdogUnproven", message),
        (Err(message), _) => ("False", "WatchdogUnusable", message),
    };
    NodeCondition {
        type_: WATCHDOG_CONDITION.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.clone()),
        ..NodeCondition::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unproven_device_is_unavailable_even_while_it_is_armed() {
        let doubt = "unproven".to_owned();
        for (usable, status, reason) in [
            (Ok("usable".to_owned()), "False", "WatchdogUnproven"),
            (Err(doubt.clone()), "False", "WatchdogUnproven"),
            (Err("busy".to_owned()), "False", "WatchdogUnusable"),
        ] {
            let shown = condition(&usable, Some(&doubt), false);
            assert_eq!((shown.status.as_str(), shown.reason.as_deref()), (status, Some(reason)));
        }
    }
}
