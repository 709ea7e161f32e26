//! The monitor's part in the cluster's status and timeline. No I/O.

use barque_admin::findings::{Area, Finding, Health, Severity};
use barque_admin::timeline::Timeline;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::migrate;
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

/// Whether the leader has stored the finding, and not its end. A record that cannot be decoded does not count.
pub fn is_open(snapshot: &Snapshot, finding: &Finding) -> bool {
    matches!(records::open_incident(snapshot, finding), Ok(Some(_)))
}

/// Marks the entries of the problems that have not ended, and warns of those that have none after `since`.
pub fn mark_open(timeline: &mut Timeline, snapshot: &Snapshot, since: Timestamp) {
    let mut earlier = 0;
    for incident in records::incidents(snapshot).filter(|it| it.ended.is_none() && it.is_recorded) {
        let (key, start, mut is_shown) = (incident.finding.key(), incident.start(), false);
        for entry in &mut timeline.entries {
            let is_own = entry.finding == key
                || (entry.finding.is_empty() && migrate::is_entry_about(&entry.text, &incident.finding.problem));
            if is_own && entry.time.parse::<Timestamp>().ok() >= start {
                (entry.open, is_shown) = (true, true);
            }
        }
        earlier += usize::from(!is_shown && start < Some(since));
    }
    if earlier > 0 {
        timeline
            .warnings
            .push(format!("open problems from before this period: {earlier}; see `barque cluster status`"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::incident::Incident;

    #[test]
    fn only_the_entries_since_a_problems_last_start_are_open() {
        let (mut snapshot, at) = (Snapshot::default(), |second| Timestamp::from_second(second).unwrap());
        let finding = Finding::new(Area::Nodes, "a is down", "").began(Some(at(100)));
        let incident = Incident { is_recorded: true, ..Incident::new(finding, false) };
        for op in records::changes(&snapshot, std::iter::once(&incident), &records::State::default()).1 {
            snapshot.stage(&op);
        }
        assert!(is_open(&snapshot, &incident.finding));

        let (mut timeline, mut keyless) = (Timeline::default(), incident.entry(at(100)));
        keyless.finding.clear();
        timeline.entries.extend([
            incident.entry(at(0)),
            incident.closing_entry(at(50)),
            keyless,
            incident.entry(at(150)),
        ]);
        mark_open(&mut timeline, &snapshot, at(0));
        assert_eq!(timeline.entries.iter().map(|it| it.open).collect::<Vec<_>>(), [false, false, true, true]);
        timeline.entries.clear();
        mark_open(&mut timeline, &snapshot, at(200));
        assert_eq!(timeline.warnings, ["open problems from before this period: 1; see `barque cluster status`"]);
    }
}
