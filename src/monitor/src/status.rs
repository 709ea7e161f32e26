//! The monitor's part in the cluster's status. No I/O.

use barque_admin::findings::{Area, Finding, Health, Severity};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_notify::Receivers;
use barque_store::Snapshot;

use crate::incident::RECEIVER_FAILING;
use crate::{mute, records};

const REMEDY: &str = "check that server and notifications.receiversFile, and run `barque cluster notifications test`";

/// Adds the receivers that fail, and a summary if there is a receiver. `is_off` says that this master runs no monitor.
pub fn add_notifications(
    health: &mut Health,
    snapshot: &Snapshot,
    receivers: &Receivers,
    is_off: bool,
    now: Timestamp,
) {
    let names: Vec<&str> = receivers.all().iter().map(|it| it.name()).collect();
    if is_off {
        let problem = "only a lost quorum is sent, because the controller `monitor` is switched off";
        let finding = Finding::new(Area::Notifications, problem, "add it to `duties` on all masters");
        health.findings.extend((!names.is_empty()).then(|| finding.coded("MonitorOff", Severity::Warning)));
        return;
    }
    if !names.is_empty() {
        let heartbeat = if receivers.has_heartbeat() { "with" } else { "without" };
        let muted = mute::current(snapshot, now).map(|text| format!("; {text}")).unwrap_or_default();
        let line = format!("sent to {}, {heartbeat} a heartbeat{muted}", names.join(", "));
        health.summary.insert(Area::Notifications, line);
    }
    let mut add = |code: &str, subject: &str, problem: String| {
        let finding = Finding::new(Area::Notifications, problem, REMEDY);
        health.findings.push(finding.coded(code, Severity::Warning).about(subject));
    };
    match records::state(snapshot) {
        Ok(state) => {
            for (name, why) in state.failures {
                add(RECEIVER_FAILING, &name, format!("notifications to {name} fail: {why}"));
            }
            if let Some(why) = state.heartbeat_failure {
                add("HeartbeatFailing", "", format!("requests to the heartbeat URL fail: {why}"));
            }
        }
        Err(error) => add(Finding::NOT_CHECKED, "", error.to_string()),
    }
}

/// Gives each finding the start that the leader has stored. One that has no other is new, or as old as the loss of
/// the quorum if it is about the masters.
pub fn add_start_times(health: &mut Health, snapshot: &Snapshot, lost: Option<Timestamp>, now: Timestamp) {
    for finding in health.findings.iter_mut().chain(&mut health.applications) {
        let stored = records::open_incident(snapshot, finding).ok().flatten().and_then(|it| it.finding.since);
        let fallback = lost.filter(|_| finding.area == Area::Masters).unwrap_or(now);
        finding.since = stored.or(finding.since.take()).or_else(|| Some(format_time(fallback)));
    }
}
