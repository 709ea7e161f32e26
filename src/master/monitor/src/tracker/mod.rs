//! Turns a series of evaluations into incidents, timeline entries and messages. No I/O.
//!
//! A finding must last before anybody hears of it, and must stay away before it is resolved, so that restarts
//! and rollouts are silent.

mod alerts;
mod masking;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::findings::{Finding, Health, Severity};
use barque_admin::timeline::Entry;
use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_notify::Message;
use tokio::time::Instant;

pub use self::alerts::Step;
use self::masking::masks;
use crate::incident::{Incident, MAX_EXTENT, MAX_OBJECTS, bounded, extent};

const STORE_AFTER: Duration = Duration::from_secs(10);
/// A shorter finding counts when it has come back twice, each time within this long.
const RETURN_WITHIN: Duration = Duration::from_secs(30);
pub const SEND_AFTER: Duration = Duration::from_secs(25);
const SEND_INFO_AFTER: Duration = Duration::from_hours(1);
const RESOLVE_AFTER: Duration = Duration::from_secs(15);
/// A new leader's controllers must fail again before their failures show.
const RESOLVE_INHERITED_AFTER: Duration = Duration::from_secs(45);
/// A problem flaps when it has ended so often, with less than the window between two ends.
const FLAPS: u32 = 3;
const FLAP_WINDOW: Duration = Duration::from_hours(1);
const RESOLVE_FLAPPING_AFTER: Duration = Duration::from_mins(15);
/// Of open and of closed incidents, for the cluster and for applications each.
const MAX_INCIDENTS: usize = 200;
/// Its objects are Pods, which come and go while the problem stays the same.
const OF_PODS: &str = "FailoverBlocked";

/// Timers are monotonic. The wall clock is for people, and for starts that were seen elsewhere.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    pub instant: Instant,
    pub time: Timestamp,
}

struct Open {
    incident: Incident,
    is_stored: bool,
    first_seen: Instant,
    /// How often it came back before it was stored.
    returns: u32,
    /// An earlier leader has seen it, and this one has not.
    is_inherited: bool,
    missing_since: Option<Now>,
    /// With how long that kind of change must last.
    differs_since: Option<(Instant, Duration)>,
}

impl Open {
    fn new(incident: Incident, is_inherited: bool, first_seen: Instant) -> Self {
        Self {
            incident,
            is_stored: is_inherited,
            first_seen,
            returns: 0,
            is_inherited,
            missing_since: None,
            differs_since: None,
        }
    }

    fn age(&self, now: Now) -> Duration {
        let stated = self.incident.start().map_or(Duration::ZERO, |start| clock::since(now.time, start));
        stated.max(now.instant - self.first_seen)
    }

    fn is_urgent(&self) -> bool {
        self.incident.finding.severity > Severity::Info
    }

    fn is_waiting(&self) -> bool {
        self.is_stored && self.incident.version == 0 && self.missing_since.is_none()
    }

    fn is_due(&self, now: Now) -> bool {
        self.is_waiting() && self.age(now) >= if self.is_urgent() { SEND_AFTER } else { SEND_INFO_AFTER }
    }

    /// Texts hold ages and counts, so only another severity or another extent is a change.
    fn update(&mut self, mut latest: Finding, mut covered: BTreeSet<u32>, now: Now) -> Option<Entry> {
        let (incident, was_missing) = (&mut self.incident, self.missing_since.take().is_some());
        self.is_inherited = false;
        if was_missing && !self.is_stored {
            (self.first_seen, self.returns) = (now.instant, self.returns + 1);
        }
        let before = &incident.finding;
        let further = latest.objects.iter().filter(|it| !before.objects.contains(it)).count();
        let is_same = further == 0 && latest.impact == before.impact;
        let known = incident.extent.get_or_insert_with(|| if is_same { covered.clone() } else { extent(before) });
        // When an object leaves a truncated list, another one appears in it.
        let has_grown = !covered.is_subset(known) || (further > 0 && before.objects.len() < MAX_OBJECTS);
        let is_worse = !latest.planned && (latest.severity > before.severity || has_grown);
        let looks_different = latest.severity != before.severity || latest.objects != before.objects;
        let differs = looks_different || covered != *known;
        // Machines that restart one after another are no lasting problem.
        let has_moved_on = further > 0 && further == latest.objects.len();
        let was_normal = before.severity == Severity::Info && latest.severity > Severity::Info;
        if incident.version == 0 && (has_moved_on || was_normal) {
            (self.first_seen, self.returns) = (now.instant, 0);
        } else {
            latest.since.clone_from(&before.since);
        }
        if !differs || was_missing {
            self.differs_since = None;
        }
        if !differs {
            if !self.is_stored || (incident.version == 0 && latest.impact != before.impact) {
                incident.finding = latest;
            }
            return None;
        }
        let delay = match is_worse {
            // A workload has had a delay of its own.
            true if further == 0 && latest.severity > before.severity && latest.impact != before.impact => {
                Duration::ZERO
            }
            // A workload drops out for a while whenever its Pods are replaced.
            false if incident.version > FLAPS || !looks_different || latest.planned => RESOLVE_FLAPPING_AFTER,
            _ => SEND_AFTER,
        };
        self.differs_since.take_if(|(_, earlier)| *earlier != delay);
        if incident.version > 0 && now.instant - self.differs_since.get_or_insert((now.instant, delay)).0 < delay {
            return None;
        }
        self.differs_since = None;
        // Workloads that take turns are each told once.
        if is_worse && incident.version > 0 && known.len() < MAX_EXTENT {
            covered.append(known);
        }
        *known = covered;
        incident.finding = latest;
        incident.version += u32::from(is_worse && incident.version > 0);
        incident.is_recorded.then(|| incident.entry(now.time))
    }
}

/// The leader's incidents, by their findings' keys.
#[derive(Default)]
pub struct Tracker {
    open: BTreeMap<String, Open>,
    /// Until all receivers have heard of the end.
    closed: BTreeMap<String, Incident>,
    /// How often a problem has ended lately, and when it did last.
    ends: BTreeMap<String, (u32, Instant)>,
}

/// The findings by key. Those that share a key become one.
fn by_key(health: &Health, now: Timestamp) -> BTreeMap<String, Incident> {
    let mut all: BTreeMap<String, Incident> = BTreeMap::new();
    for (findings, is_application) in [(&health.findings, false), (&health.applications, true)] {
        // What is planned adds nothing to a problem that is not.
        let unplanned: BTreeSet<String> = findings.iter().filter(|it| !it.planned).map(Finding::key).collect();
        let mut lines = BTreeMap::<String, usize>::new();
        for finding in findings.iter().filter(|it| !it.planned || !unplanned.contains(&it.key())) {
            let line = lines.entry(finding.key()).or_default();
            *line += 1;
            all.entry(finding.key())
                .and_modify(|Incident { finding: first, .. }| {
                    first.severity = first.severity.max(finding.severity);
                    first.problem = format!("{}; {}", first.problem, finding.problem);
                    first.objects.extend_from_slice(&finding.objects);
                    first.affected.extend_from_slice(&finding.affected);
                    // A further line is news even if it names no object.
                    first.affected.push(format!("line {line}"));
                })
                .or_insert_with(|| Incident::new(finding.clone(), is_application));
        }
    }
    for incident in all.values_mut() {
        if incident.finding.code == OF_PODS {
            incident.finding.objects.clear();
        }
        incident.extent = Some(extent(&incident.finding));
        incident.finding = bounded(&incident.finding);
        incident.finding.since = Some(format_time(incident.start().map_or(now, |start| start.min(now))));
    }
    all
}

impl Tracker {
    /// Goes on where the last leader stopped.
    pub fn resume(stored: impl IntoIterator<Item = Incident>, now: Instant) -> Self {
        let mut tracker = Self::default();
        for incident in stored {
            if incident.ended.is_some() {
                tracker.add_closed(incident);
            } else {
                tracker.open.insert(incident.finding.key(), Open::new(incident, true, now));
            }
        }
        tracker
    }

    /// Takes an evaluation, and returns what the timeline gains. While muted, no further incident becomes due.
    pub fn observe(&mut self, health: &Health, is_muted: bool, now: Now) -> Vec<Entry> {
        let present = by_key(health, now.time);
        // An operation may restart a machine several times.
        self.open.retain(|key, open| open.is_stored || present.contains_key(key) || health.operations.is_empty());
        let mut entries = self.close_missing(&present, now);
        for (key, latest) in present {
            let peers = self.open.values().filter(|it| it.incident.is_application == latest.is_application).count();
            match self.open.get_mut(&key) {
                Some(open) => entries.extend(open.update(latest.finding, latest.extent.unwrap_or_default(), now)),
                None if peers < MAX_INCIDENTS => drop(self.open.insert(key, Open::new(latest, false, now.instant))),
                None => {}
            }
        }
        for open in self.open.values_mut() {
            let has_lasted = open.missing_since.is_none() && now.instant - open.first_seen >= STORE_AFTER;
            open.is_stored |= has_lasted || open.returns >= 2;
        }
        // The other signs of the same fault go into the same message.
        let has_news = self.open.values().any(|it| it.is_due(now) && it.is_urgent() && !it.incident.is_application);
        for open in self.open.values_mut() {
            let is_due = open.is_due(now) || (has_news && open.is_waiting() && open.is_urgent());
            let is_notable = is_due || (open.is_stored && (open.is_urgent() || open.incident.finding.planned));
            open.incident.version += u32::from(is_due && !is_muted);
            if is_notable && !open.incident.is_recorded {
                open.incident.is_recorded = true;
                entries.push(open.incident.entry(open.incident.start().unwrap_or(now.time)));
            }
        }
        entries
    }

    fn close_missing(&mut self, present: &BTreeMap<String, Incident>, now: Now) -> Vec<Entry> {
        self.ends.retain(|key, (_, last)| now.instant - *last < FLAP_WINDOW || self.open.contains_key(key));
        let is_over = |key: &String, open: &mut Open| {
            if present.contains_key(key) {
                return false;
            }
            if open.incident.version > 0 && present.values().any(|it| masks(&it.finding, &open.incident.finding)) {
                (open.missing_since, open.differs_since) = (None, None);
                return false;
            }
            let delay = match self.ends.get(key) {
                _ if !open.is_stored => RETURN_WITHIN,
                Some((FLAPS.., _)) => RESOLVE_FLAPPING_AFTER,
                _ if open.is_inherited && open.incident.version > 0 => RESOLVE_INHERITED_AFTER,
                _ => RESOLVE_AFTER,
            };
            now.instant - open.missing_since.get_or_insert(now).instant >= delay
        };
        let over: Vec<(String, Open)> = self.open.extract_if(.., is_over).collect();
        let mut entries = Vec::new();
        for (key, Open { mut incident, missing_since, .. }) in over {
            let end = missing_since.unwrap_or(now).time;
            if incident.is_recorded {
                entries.push(incident.closing_entry(end));
                let count = self.ends.get(&key).map_or(0, |(count, _)| *count);
                self.ends.insert(key, (count + 1, now.instant));
            }
            if incident.version > 0 {
                (incident.version, incident.ended) = (incident.version + 1, Some(end.as_second()));
                self.add_closed(incident);
            }
        }
        entries
    }

    /// Keeps an incident that has ended until it is sent. At the limit, the oldest goes, preferably one that
    /// no webhook has seen fire.
    pub fn add_closed(&mut self, mut incident: Incident) {
        if let Some(earlier) = self.closed.remove(&incident.finding.key()) {
            incident.inherit_alerts(&earlier);
        }
        let peers = || self.closed.iter().filter(|(_, it)| it.is_application == incident.is_application);
        let oldest = peers()
            .min_by_key(|(_, it)| (it.alerts.values().any(|all| !all.is_empty()), it.ended))
            .filter(|_| peers().count() >= MAX_INCIDENTS);
        if let Some(key) = oldest.map(|(key, _)| key.clone()) {
            self.closed.remove(&key);
        }
        self.closed.insert(incident.finding.key(), incident);
    }

    /// Whether a timer is about to run out.
    pub fn is_unsettled(&self, now: Now) -> bool {
        self.open.values().any(|open| {
            let is_new = open.incident.version == 0 && now.instant - open.first_seen < SEND_AFTER;
            let is_ending = open.missing_since.is_some_and(|since| now.instant - since.instant < RESOLVE_AFTER);
            is_new || is_ending || open.differs_since.is_some_and(|(since, _)| now.instant - since < SEND_AFTER)
        })
    }

    /// What the store should hold: open incidents first.
    pub fn incidents(&self) -> impl Iterator<Item = &Incident> {
        self.open.values().filter(|it| it.is_stored).map(|it| &it.incident).chain(self.closed.values())
    }

    /// One message with all that a receiver of texts or a grouped webhook has yet to hear.
    pub fn message(&self, receiver: &str, wants: impl Fn(Severity, bool) -> bool) -> Option<Message> {
        let mut message = Message::default();
        for incident in self.incidents().filter(|it| it.concerns(receiver, &wants)) {
            let (finding, key) = (incident.finding.clone(), incident.finding.key());
            let end = incident.ended.and_then(|second| Timestamp::from_second(second).ok());
            match (end, incident.is_known_to(receiver)) {
                // It is about to be resolved.
                (None, false) if self.open.get(&key).is_some_and(|it| it.missing_since.is_some()) => {}
                (None, false) => message.opened.push(finding),
                (None, true) => message.ongoing.push(finding),
                (Some(end), false) if message.opened.iter().all(|it| it.key() != key) => {
                    message.resolved.push((finding, end));
                }
                (Some(_), _) => {}
            }
        }
        (!message.opened.is_empty() || !message.resolved.is_empty()).then_some(message)
    }

    /// The receiver has taken its [`Tracker::message`].
    pub fn mark_sent(&mut self, receiver: &str, wants: impl Fn(Severity, bool) -> bool) {
        let present = self.open.values_mut().filter(|it| it.missing_since.is_none());
        let all = present.map(|it| &mut it.incident).chain(self.closed.values_mut());
        for incident in all.filter(|it| it.concerns(receiver, &wants)) {
            incident.sent.insert(receiver.to_owned(), incident.version);
        }
    }

    /// Forgets the other closed incidents.
    pub fn retain_closed(&mut self, is_needed: impl Fn(&Incident) -> bool) {
        self.closed.retain(|_, incident| is_needed(incident));
    }
}
