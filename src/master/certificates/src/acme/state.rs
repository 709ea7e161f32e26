//! What is kept about one certificate across leader changes, and how each outcome changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_api::StatusError;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_model::backoff::Backoff;
use barque_pki::inspect::{self, Inspected};
use barque_runtime::DutyContext;
use barque_store::{Record, Revision, Snapshot};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::Failure;
use super::secrets::{self, SYSTEM};
use super::wanted::{STATE_PREFIX, Wanted};
use super::{dns, migrate};

/// The label of a state Secret that names its certificate's namespace.
const NAMESPACE: &str = "barque.dev/acme-namespace";
const HOSTS: &str = "barque.dev/acme-hosts";
/// The period over which new orders are counted.
const ORDER_WINDOW: Duration = Duration::from_hours(3);
/// Doubled twice for each failed order. That allows four in the first hour, where Let's Encrypt allows five.
const AFTER_REJECTION: Backoff = Backoff::new(Duration::from_mins(1), Duration::from_hours(6));
const AFTER_INTERRUPTION: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_mins(10));
const AFTER_RATE_LIMIT: Duration = Duration::from_hours(1);
/// The longest period of Let's Encrypt's limits.
const MAX_WAIT: Duration = Duration::from_hours(7 * 24);
/// An order that is interrupted so often, which takes over two hours, is given up.
const MAX_INTERRUPTIONS: u32 = 20;
/// How long a state outlives its last order, even if no Ingress wants it.
const RETENTION: Duration = Duration::from_hours(24);

/// An issued certificate, in PEM. Like the other types here, it has no `Debug` that would print the key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Certificate {
    pub chain: String,
    pub key: String,
}

/// An order that the CA has accepted and not finished.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OpenOrder {
    pub url: String,
    /// The key to be certified, in PEM.
    pub key: String,
    /// The HTTP-01 challenges that may have a record.
    pub tokens: BTreeSet<String>,
    /// Empty once the state is read; see [`migrate::take_txt_records`].
    pub txt_records: BTreeSet<(String, String)>,
}

/// The content of a state Secret.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    pub certificate: Option<Certificate>,
    pub order: Option<OpenOrder>,
    /// The records that may exist in DNS. Each is listed before it is added, and until it is removed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub dns_records: BTreeSet<dns::Record>,
    /// Failed orders since the last certificate.
    pub failures: u32,
    /// Interrupted attempts since the last order began or ended.
    pub interruptions: u32,
    /// No attempt begins earlier.
    pub retry_at: Option<Timestamp>,
    /// The message of the Event about the last attempt, if that failed.
    pub last_failure: Option<String>,
    /// When the latest orders were placed.
    pub ordered_at: Vec<Timestamp>,
    /// What `certificate` says.
    #[serde(skip)]
    pub inspected: Option<Inspected>,
    /// Of the Secret that this was read from.
    #[serde(skip)]
    pub revision: Option<Revision>,
    /// Whom it is charged to, as that Secret's label says.
    #[serde(skip)]
    pub namespace: String,
    /// With commas, as that Secret's annotation says.
    #[serde(skip)]
    pub hosts: String,
}

/// In either direction, so that a clock that was wrong blocks nothing for long.
fn is_within(period: Duration, one: Timestamp, other: Timestamp) -> bool {
    one.as_second().abs_diff(other.as_second()) <= period.as_secs()
}

impl State {
    /// All states, by the names of their Secrets.
    pub fn all(snapshot: &Snapshot) -> BTreeMap<String, Self> {
        let records =
            snapshot.list("secrets", Some(SYSTEM)).filter(|it| it.key().object.name.starts_with(STATE_PREFIX));
        records.filter_map(|record| Some((record.key().object.name.to_string(), Self::read(record)?))).collect()
    }

    /// The current state of a certificate, which is empty if its Secret is missing or unreadable.
    pub fn load(context: &DutyContext, wanted: &Wanted) -> Self {
        let snapshot = context.store.view().snapshot();
        let Some(record) = snapshot.find("secrets", SYSTEM, &wanted.state) else { return Self::default() };
        Self::read(record).unwrap_or_else(|| Self { revision: Some(record.revision()), ..Self::default() })
    }

    fn read(record: &Record) -> Option<Self> {
        let mut state: Self = secrets::read(record)?;
        if let Some(order) = &mut state.order {
            state.dns_records.extend(migrate::take_txt_records(&mut order.txt_records));
        }
        state.hosts = record.text(&["metadata", "annotations", HOSTS]);
        let inspected = state.certificate.as_ref().and_then(|certificate| inspect::first(&certificate.chain));
        let namespace = record.text(&["metadata", "labels", NAMESPACE]);
        Some(Self { inspected, revision: Some(record.revision()), namespace, ..state })
    }

    /// Fails if the Secret has changed since [`State::load`].
    pub async fn save(self, context: &DutyContext, wanted: &Wanted) -> Result<(), StatusError> {
        Self { namespace: wanted.namespace.clone(), hosts: wanted.hosts.join(","), ..self }
            .store(context, &wanted.state)
            .await
    }

    /// As [`State::save`], for one that was read from the Secret of this name.
    pub async fn store(self, context: &DutyContext, name: &str) -> Result<(), StatusError> {
        let mut fields = secrets::own(&self);
        fields["metadata"] = json!({"labels": {NAMESPACE: self.namespace}, "annotations": {HOSTS: self.hosts}});
        secrets::put(context, SYSTEM, name, self.revision, fields).await
    }

    fn is_waiting(&self, now: Timestamp) -> bool {
        self.retry_at.is_some_and(|at| now < at && is_within(MAX_WAIT, at, now))
    }

    /// The certificate, unless it has expired.
    pub fn unexpired(&self, now: Timestamp) -> Option<&Certificate> {
        self.certificate.as_ref().filter(|_| self.inspected.as_ref().is_some_and(|it| now < it.not_after))
    }

    /// Whether it is time to place or resume an order.
    pub fn needs_attempt(&self, now: Timestamp) -> bool {
        // The CA's clock is right, so another certificate would begin in our future too.
        let is_due = self.inspected.as_ref().is_none_or(|it| now >= it.not_before && it.is_due(now));
        !self.is_waiting(now) && (self.order.is_some() || is_due)
    }

    /// Whether deleting it loses neither a certificate nor anything that the CA's limits depend on.
    pub fn is_obsolete(&self, now: Timestamp) -> bool {
        let is_recent = self.ordered_at.iter().any(|at| is_within(RETENTION, *at, now));
        self.unexpired(now).is_none() && !self.is_waiting(now) && !is_recent
    }

    /// The orders of the last three hours.
    pub fn recent_orders(&self, now: Timestamp) -> usize {
        self.ordered_at.iter().filter(|at| is_within(ORDER_WINDOW, **at, now)).count()
    }

    /// Counts an order that is about to be placed.
    pub fn count_order(&mut self, now: Timestamp) {
        self.ordered_at.retain(|at| is_within(ORDER_WINDOW, *at, now));
        self.ordered_at.push(now);
    }

    /// Ends the order with a certificate.
    pub fn succeed(&mut self, certificate: Certificate, inspected: Inspected, now: Timestamp) {
        // If the clocks disagree, a new certificate can look due at once.
        let life = inspected.not_after.as_second().abs_diff(inspected.not_before.as_second());
        self.retry_at = Some(now + Duration::from_secs(life / 3).min(MAX_WAIT));
        (self.certificate, self.inspected) = (Some(certificate), Some(inspected));
        (self.order, self.last_failure, self.failures, self.interruptions) = (None, None, 0, 0);
    }

    /// Records a failed attempt, and returns the time of the next, which is not before the CA's `retry_after`.
    pub fn fail(&mut self, failure: Failure, retry_after: Option<Duration>, now: Timestamp) -> Timestamp {
        let wait = match failure {
            Failure::RateLimited => AFTER_RATE_LIMIT,
            Failure::Interrupted if self.order.is_none() || self.interruptions < MAX_INTERRUPTIONS => {
                self.interruptions = self.interruptions.saturating_add(1);
                AFTER_INTERRUPTION.delay(self.interruptions - 1)
            }
            Failure::Interrupted | Failure::Rejected => {
                let wait = AFTER_REJECTION.delay(self.failures.saturating_mul(2));
                (self.order, self.failures, self.interruptions) = (None, self.failures.saturating_add(1), 0);
                wait
            }
        };
        let retry_at = now + wait.max(retry_after.unwrap_or_default()).min(MAX_WAIT);
        self.retry_at = Some(retry_at);
        retry_at
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};

    use super::*;

    fn minute(minutes: i64) -> Timestamp {
        Timestamp::from_second(minutes * 60).unwrap()
    }

    fn ordering() -> State {
        State { order: Some(OpenOrder::default()), ..State::default() }
    }

    /// With a certificate for minutes 0 to 9,000.
    fn issued_at(now: Timestamp) -> State {
        let chain = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap().cert.pem();
        let inspected =
            Inspected { not_before: minute(0), not_after: minute(9_000), ..inspect::first(&chain).unwrap() };
        let mut state = ordering();
        state.count_order(now);
        state.succeed(Certificate { chain, key: "key".to_owned() }, inspected, now);
        state
    }

    #[test]
    fn failed_orders_stay_below_five_an_hour() {
        let (mut state, mut now) = (ordering(), minute(0));
        for expected in [1, 5, 21, 85, 341, 701, 1_061] {
            now = state.fail(Failure::Rejected, None, now);
            assert_eq!(now, minute(expected));
            assert!(state.order.is_none() && state.needs_attempt(now) && !state.needs_attempt(minute(expected - 1)));
        }
    }

    #[test]
    fn an_interrupted_order_is_resumed_but_not_for_ever() {
        let mut state = ordering();
        let waits: Vec<_> =
            (0..MAX_INTERRUPTIONS).map(|_| state.fail(Failure::Interrupted, None, minute(0)).as_second()).collect();
        assert_eq!(waits[..9], [5, 10, 20, 40, 80, 160, 320, 600, 600]);
        assert!(state.order.is_some());
        state.fail(Failure::Interrupted, None, minute(0));
        assert!(state.order.is_none());
    }

    #[test]
    fn a_rate_limit_is_waited_out() {
        for (seconds, expected) in [(0, 60), (7_200, 120), (u64::MAX, 7 * 24 * 60)] {
            let mut state = ordering();
            let retry_at = state.fail(Failure::RateLimited, Some(Duration::from_secs(seconds)), minute(0));
            assert_eq!(retry_at, minute(expected));
            assert!(state.order.is_some() && !state.needs_attempt(minute(0)) && !state.is_obsolete(minute(0)));
        }
    }

    #[test]
    fn a_certificate_is_renewed_at_two_thirds_and_kept_until_it_expires() {
        let state = issued_at(minute(0));
        assert!(!state.needs_attempt(minute(5_999)) && state.needs_attempt(minute(6_000)));
        assert!(!state.is_obsolete(minute(8_999)) && state.is_obsolete(minute(9_000)));
        assert_eq!([180, 181].map(|now| state.recent_orders(minute(now))), [1, 0]);
        assert!(!issued_at(minute(7_000)).needs_attempt(minute(7_001)), "a wrong clock causes no loop");
    }

    #[test]
    fn the_next_leader_reads_the_order_and_the_backoff() {
        let mut state = State { order: Some(OpenOrder::default()), ..issued_at(minute(0)) };
        state.fail(Failure::RateLimited, None, minute(10));
        let (name, mut secret) = (format!("{STATE_PREFIX}1"), secrets::own(&state));
        secret["metadata"] = json!({"name": name, "uid": "1"});
        let draft = Draft::encode(&Object::from_value(secret).unwrap());
        let mut snapshot = Snapshot::default();
        snapshot.stage(&Op::Put(Key::new("secrets", SYSTEM, name.as_str()), draft));
        let read = State::all(&snapshot).remove(&name).unwrap();
        assert!(read.inspected.is_some() && !read.needs_attempt(minute(69)) && read.needs_attempt(minute(70)));
    }
}
