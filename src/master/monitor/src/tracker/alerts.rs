//! The requests to a webhook, one alert at a time. No I/O.
//!
//! A pager ignores news under a key that somebody has acknowledged. So each version of an incident is an alert in a
//! group of its own, which is resolved after the next version has fired, or when the incident ends.
//! A grouped webhook gets [`Tracker::message`] instead.

use std::cmp::Reverse;

use barque_admin::findings::Severity;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_notify::Message;

use super::Tracker;
use crate::incident::{Alert, Incident};

/// In the order of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Fire,
    ResolveEnded,
    ResolveSuperseded,
    /// The webhook has become a grouped one.
    ResolveRegrouped,
}

/// What a message from [`Tracker::next_alert`] does.
pub struct Step {
    key: String,
    action: Action,
    alert: Alert,
}

impl Tracker {
    /// The most urgent request that a webhook lacks. An alert counts as firing from now on, because a request that
    /// fails may still have arrived.
    pub fn next_alert(
        &mut self,
        receiver: &str,
        wants: impl Fn(Severity, bool) -> bool,
        now: Timestamp,
    ) -> Option<(Message, Step)> {
        let step = self.next_step(receiver, wants)?;
        self.request(receiver, step, now)
    }

    /// For a grouped webhook: resolves an alert from before it was one, which no message of the group would.
    pub fn next_ungrouped_alert(&mut self, receiver: &str, now: Timestamp) -> Option<(Message, Step)> {
        let closed = self.closed.values().map(|incident| (Action::ResolveEnded, incident));
        let open = self.open.values().map(|open| (Action::ResolveRegrouped, &open.incident));
        let step = closed.chain(open).find_map(|(action, incident)| {
            let alert = incident.firing(receiver).into_iter().find(|alert| alert.escalation.is_some())?;
            Some(Step { key: incident.finding.key(), action, alert })
        })?;
        self.request(receiver, step, now)
    }

    fn request(&mut self, receiver: &str, step: Step, now: Timestamp) -> Option<(Message, Step)> {
        let mut message = Message { escalation: step.alert.escalation, ..Message::default() };
        if step.alert.escalation.is_none() {
            let others = self.open.iter().filter(|(key, _)| **key != step.key).map(|(_, it)| &it.incident);
            let in_group = others.filter(|it| it.firing(receiver).iter().any(|alert| alert.escalation.is_none()));
            message.ongoing = in_group.map(|it| it.finding.clone()).collect();
        }
        let incident = self.incident_of(&step)?;
        let mut finding = incident.finding.clone();
        finding.severity = step.alert.severity;
        match step.action {
            Action::Fire => {
                incident.add_firing(receiver, step.alert);
                message.opened.push(finding);
            }
            Action::ResolveEnded => {
                let end = incident.ended.and_then(|second| Timestamp::from_second(second).ok());
                message.resolved.push((finding, end.unwrap_or(now)));
            }
            Action::ResolveSuperseded => {
                "the problem got worse, and continues as a new alert".clone_into(&mut finding.problem);
                message.resolved.push((finding, now));
            }
            Action::ResolveRegrouped => {
                "the problem continues in the group of all findings".clone_into(&mut finding.problem);
                message.resolved.push((finding, now));
            }
        }
        Some((message, step))
    }

    fn next_step(&self, receiver: &str, wants: impl Fn(Severity, bool) -> bool) -> Option<Step> {
        let is_owed = |it: &Incident| it.concerns(receiver, &wants) && !it.is_known_to(receiver);
        let mut due: Vec<(Action, &Incident, Alert)> = Vec::new();
        for incident in self.closed.values().filter(|it| is_owed(it)) {
            let unsent = Alert { escalation: Some(0), severity: incident.finding.severity };
            due.push((Action::ResolveEnded, incident, incident.firing(receiver).first().copied().unwrap_or(unsent)));
        }
        for (key, open) in &self.open {
            // An earlier incident may have fired with the same labels.
            if open.missing_since.is_some() || self.closed.get(key).is_some_and(is_owed) {
                continue;
            }
            let incident = &open.incident;
            if is_owed(incident) {
                let alert = Alert { escalation: Some(incident.version - 1), severity: incident.finding.severity };
                due.push((Action::Fire, incident, alert));
            } else if let [oldest, _, ..] = incident.firing(receiver).as_slice() {
                due.push((Action::ResolveSuperseded, incident, *oldest));
            }
        }
        let first =
            due.into_iter().min_by_key(|(action, it, alert)| (*action, Reverse(alert.severity), it.is_application));
        first.map(|(action, incident, alert)| Step { key: incident.finding.key(), action, alert })
    }

    fn incident_of(&mut self, step: &Step) -> Option<&mut Incident> {
        if step.action == Action::ResolveEnded {
            self.closed.get_mut(&step.key)
        } else {
            self.open.get_mut(&step.key).map(|it| &mut it.incident)
        }
    }

    /// The webhook has taken the message of this step.
    pub fn mark_alert_sent(&mut self, receiver: &str, step: &Step) {
        let Some(incident) = self.incident_of(step) else { return };
        let mut firing = incident.firing(receiver);
        firing.retain(|it| step.action == Action::Fire || *it != step.alert);
        if step.action == Action::ResolveRegrouped && firing.iter().all(|alert| alert.escalation.is_none()) {
            // No version that is due is zero, so the group's next message has it.
            incident.sent.insert(receiver.to_owned(), 0);
            incident.alerts.remove(receiver);
            return;
        }
        if step.action == Action::Fire || firing.is_empty() {
            incident.sent.insert(receiver.to_owned(), incident.version);
        }
        incident.alerts.insert(receiver.to_owned(), firing);
    }
}
