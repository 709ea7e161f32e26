//! The controller `acme`: starts attempts, copies certificates into the Ingresses' Secrets, reports and cleans up.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::StatusError;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_config::{AcmeConfig, PublishConfig, ServerConfig};
use barque_model::backoff::Backoff;
use barque_process::errors::chain;
use barque_runtime::{Duty, DutyContext, EventNote, EventType, Loop, LoopError, Pass, drive, record_event};
use barque_store::{Op, Revision, Snapshot};
use barque_teams::limits;
use futures::future::{join_all, select_all};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::challenges::CHALLENGES;
use super::metrics::Expirations;
use super::order::Issuer;
use super::schedule::{self, Hold};
use super::secrets;
use super::state::{Certificate, State};
use super::wanted::{INGRESSES, Method, Requests, Served, Wanted};

/// That of Ingresses comes first.
const WATCHES: [&str; 4] = [INGRESSES, "secrets", "namespaces", CHALLENGES.resource()];
/// The least time between two passes, and so between two attempts for a certificate.
const TICK: Duration = Duration::from_secs(1);
/// Objects are read again when they change, and after this long, which retries failed writes.
const RESYNC: Duration = Duration::from_mins(1);
/// States whose DNS records one pass removes.
const MAX_REMOVALS: usize = 16;
/// How often the Event about a lasting condition is repeated, since Events expire.
const REMINDER: Duration = Duration::from_hours(1);

/// The controller. It also runs without `acme.server`, to tell annotated Ingresses so.
pub fn duty(config: &ServerConfig) -> Arc<dyn Duty> {
    Arc::new(Acme {
        config: config.acme.clone(),
        publish: config.publish.clone(),
        is_isolated: config.isolates_namespaces(),
    })
}

struct Acme {
    config: AcmeConfig,
    publish: PublishConfig,
    is_isolated: bool,
}

/// What was read from one snapshot.
struct Observed {
    stamps: [Revision; 4],
    at: Instant,
    requests: Requests,
    states: BTreeMap<String, State>,
    /// Events about Secrets that could not be written.
    copy_failures: Vec<EventNote>,
    is_isolated: bool,
}

impl Observed {
    fn max_hosts(&self, snapshot: &Snapshot, namespace: &str) -> Option<usize> {
        self.is_isolated.then(|| limits::HOSTS.of(snapshot, namespace))
    }

    fn is_unused(&self) -> bool {
        self.requests.wanted.is_empty() && self.requests.invalid.is_empty() && self.states.is_empty()
    }

    /// When the next certificate becomes due, or else [`RESYNC`].
    fn next_due(&self, now: Timestamp) -> Duration {
        let waiting: Vec<&State> = self.states.values().filter(|state| !state.needs_attempt(now)).collect();
        let mut delays = (1..RESYNC.as_secs()).map(Duration::from_secs);
        delays.find(|delay| waiting.iter().any(|state| state.needs_attempt(now + *delay))).unwrap_or(RESYNC)
    }

    /// Secrets change often in a large cluster, and cannot matter while no Ingress is annotated.
    fn is_current(&self, snapshot: &Snapshot) -> bool {
        let compared = if self.is_unused() { 1 } else { self.stamps.len() };
        self.stamps[..compared] == stamps(snapshot)[..compared] && self.at.elapsed() < RESYNC
    }
}

fn stamps(snapshot: &Snapshot) -> [Revision; 4] {
    WATCHES.map(|resource| snapshot.changed(resource))
}

#[async_trait]
impl Duty for Acme {
    fn name(&self) -> &'static str {
        secrets::NAME
    }

    async fn run(&self, context: DutyContext) {
        let issuer = Arc::new(Issuer::new(context.clone(), self.config.clone(), self.publish.dns.clone()));
        let (expirations, reminders) = (Expirations::default(), Reminders::default());
        drive(Orders { acme: self, issuer, running: Vec::new(), expirations, reminders, last: None }, &context).await;
    }
}

/// The controller in one term.
struct Orders<'a> {
    acme: &'a Acme,
    issuer: Arc<Issuer>,
    running: Vec<(Wanted, AbortOnDropHandle<()>)>,
    expirations: Expirations,
    reminders: Reminders,
    last: Option<Observed>,
}

impl Loop for Orders<'_> {
    const NAME: &'static str = secrets::NAME;
    const WATCHES: &'static [&'static str] = &WATCHES;
    const REST: Duration = TICK;
    const BACKOFF: Backoff = Backoff::new(TICK, Duration::from_secs(10));

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let context = pass.context;
        // Before the snapshot, which so has the outcome of every attempt that has ended.
        self.running.retain(|(_, task)| !task.is_finished());
        let snapshot = context.store.view().snapshot();
        let (observed, cleaned) = match self.last.take().filter(|observed| observed.is_current(&snapshot)) {
            Some(observed) => (observed, Ok(())),
            None => {
                let mut observed = self.acme.observe(&self.issuer, &snapshot);
                self.expirations.show(&observed.requests.served);
                observed.copy_failures = copy_all(context, &observed).await;
                let removed = self.remove_leftovers(&observed, context.world.now()).await;
                let cleaned = clean_up(context, &snapshot, &observed).await.and(removed);
                (observed, cleaned)
            }
        };
        let conditions = start_attempts(&self.issuer, &observed, &snapshot, &mut self.running, pass);
        drop(snapshot);
        for note in self.reminders.due(conditions, Instant::now()) {
            record_event(context, secrets::NAME, note).await;
        }
        cleaned?;
        if !observed.is_unused() {
            pass.again_after(observed.next_due(context.world.now()));
        }
        self.last = Some(observed);
        Ok(())
    }

    async fn woken(&mut self) {
        if self.running.is_empty() {
            return std::future::pending().await;
        }
        let (_, ended, _) = select_all(self.running.iter_mut().map(|(_, task)| task)).await;
        drop(self.running.swap_remove(ended));
        sleep(TICK).await;
    }
}

impl Orders<'_> {
    /// Ends the attempts that no Ingress wants any more, and removes the DNS records that no attempt needs.
    async fn remove_leftovers(&mut self, observed: &Observed, now: Timestamp) -> Result<(), LoopError> {
        let wanted = &observed.requests.wanted;
        if self.running.iter().any(|(it, _)| !wanted.contains_key(&it.state)) {
            // An addition that is on its way could overtake its removal.
            let _idle = self.issuer.adding.lock().await;
            self.running.retain(|(it, _)| wanted.contains_key(&it.state));
        }
        let mut removals = Vec::new();
        for (name, state) in observed.states.iter().filter(|(_, state)| !state.dns_records.is_empty()) {
            let is_open = state.order.is_some() && wanted.get(name).is_some_and(|it| it.method == Method::Dns01);
            if !(is_open && state.needs_attempt(now)) && self.running.iter().all(|(it, _)| it.state != *name) {
                removals.push(self.issuer.remove_records(name, state.clone()));
            }
        }
        removals.truncate(MAX_REMOVALS);
        Ok(join_all(removals).await.into_iter().collect::<Result<(), _>>()?)
    }
}

impl Acme {
    fn observe(&self, issuer: &Issuer, snapshot: &Snapshot) -> Observed {
        let dns = std::cell::OnceCell::new();
        let check_dns = || dns.get_or_init(|| issuer.dns().map(drop).map_err(|error| chain(&error))).clone();
        let api_name = self.publish.api_name.as_deref();
        let requests = Requests::read(snapshot, self.config.directory_url(), api_name, &check_dns);
        let states = State::all(snapshot);
        Observed {
            stamps: stamps(snapshot),
            at: Instant::now(),
            requests,
            states,
            copy_failures: Vec::new(),
            is_isolated: self.is_isolated,
        }
    }
}

/// Returns an Event for everything that is amiss now.
fn start_attempts(
    issuer: &Arc<Issuer>,
    observed: &Observed,
    snapshot: &Snapshot,
    running: &mut Vec<(Wanted, AbortOnDropHandle<()>)>,
    pass: &mut Pass<'_>,
) -> Vec<EventNote> {
    let (requests, now) = (&observed.requests, pass.context.world.now());
    let answers_http = !requests.wanted.is_empty() && barque_controllers::answers_challenges(snapshot);
    let busy: Vec<&Wanted> = running.iter().map(|(wanted, _)| wanted).collect();
    let plan = schedule::plan(
        &requests.wanted,
        &observed.states,
        &busy,
        answers_http,
        &|it| observed.max_hosts(snapshot, it),
        now,
    );
    for wanted in plan.start {
        let task = tokio::spawn(Arc::clone(issuer).attempt(wanted.clone()));
        running.push((wanted.clone(), AbortOnDropHandle::new(task)));
    }

    let mut notes = observed.copy_failures.clone();
    for (ingress, problem) in &requests.invalid {
        notes.push(ingress.event(EventType::Warning, "InvalidCertificateRequest", problem.to_string()));
    }
    for wanted in requests.wanted.values() {
        if let Some(message) = observed.states.get(&wanted.state).and_then(|state| state.last_failure.as_deref()) {
            notes.extend(wanted.events(EventType::Warning, "CertificateFailed", message));
        }
    }
    for (wanted, hold) in plan.held {
        // Cheaper than being woken by every Pod.
        pass.again_after(TICK);
        let (reason, cause) = match hold {
            Hold::Ingress => ("WaitingForIngress", "http-01 needs the built-in Traefik, ready and fully rolled out"),
            Hold::RateLimit => ("WaitingForRateLimit", "the cluster has placed too many orders in three hours"),
            Hold::Share => ("WaitingForRateLimit", "the namespace has placed its share of the orders of three hours"),
        };
        notes.extend(wanted.events(EventType::Normal, reason, &format!("{}: {cause}", wanted.title())));
    }
    notes.extend(requests.served.iter().filter_map(|served| expiring(served, now)));
    notes
}

/// A warning from halfway between the time for renewal and the expiry.
fn expiring(served: &Served, now: Timestamp) -> Option<EventNote> {
    let (start, end) = (served.certificate.not_before, served.certificate.not_after);
    (end.as_second() - now.as_second() < (end.as_second() - start.as_second()) / 6).then(|| {
        let message = format!("Secret {} has not been renewed, and is valid until {}", served.secret, format_time(end));
        served.ingress.event(EventType::Warning, "CertificateExpiring", message)
    })
}

/// Brings the Ingresses' Secrets up to date. Returns Events about those that could not be written.
async fn copy_all(context: &DutyContext, observed: &Observed) -> Vec<EventNote> {
    let mut failures = Vec::new();
    for wanted in observed.requests.wanted.values() {
        let Some(state) = observed.states.get(&wanted.state) else { continue };
        let (Some(certificate), Some(inspected)) = (state.unexpired(context.world.now()), &state.inspected) else {
            continue;
        };
        for secret in &wanted.secrets {
            match copy(context, wanted, secret, certificate).await {
                Ok(false) => {}
                Ok(true) => {
                    let message = format!("Secret {secret} is valid until {}", format_time(inspected.not_after));
                    for note in wanted.events(EventType::Normal, "CertificateIssued", &message) {
                        record_event(context, secrets::NAME, note).await;
                    }
                }
                Err(error) => {
                    let message = format!("Secret {secret} cannot be written: {error}");
                    failures.extend(wanted.events(EventType::Warning, "CertificateFailed", &message));
                }
            }
        }
    }
    failures
}

/// Whether the Secret had to be written.
async fn copy(
    context: &DutyContext,
    wanted: &Wanted,
    name: &str,
    certificate: &Certificate,
) -> Result<bool, StatusError> {
    // Earlier copies took time, in which the namespace or the Secret may have become somebody else's.
    let snapshot = context.store.view().snapshot();
    if snapshot.find("namespaces", "", &wanted.namespace).is_none_or(|it| it.uid() != wanted.namespace_uid) {
        return Ok(false);
    }
    let mut fields = secrets::tls(&certificate.chain, &certificate.key);
    fields["metadata"]["annotations"] = json!({"barque.dev/acme-state": wanted.state});
    let existing = snapshot.find("secrets", &wanted.namespace, name);
    if let Some(record) = existing {
        let secret = record.object_once();
        let is_current =
            ["tls.crt", "tls.key"].into_iter().all(|key| fields["data"][key] == secret.text(&["data", key]));
        if is_current || !secrets::is_managed(&secret) {
            return Ok(false);
        }
    }
    let revision = existing.map(|record| record.revision());
    secrets::put(context, &wanted.namespace, name, revision, fields).await?;
    Ok(true)
}

/// An order lists a token before its record is written, so a record that none lists is finished with.
fn unlisted_challenges(snapshot: &Snapshot, states: &BTreeMap<String, State>) -> Vec<Op> {
    let orders = states.values().filter_map(|state| state.order.as_ref());
    let listed: BTreeSet<&str> = orders.flat_map(|order| &order.tokens).map(String::as_str).collect();
    let keys = CHALLENGES.records(snapshot).map(|record| record.key());
    keys.filter(|key| !listed.contains(&*key.object.name)).map(|key| Op::Delete(key.clone())).collect()
}

/// Removes finished challenges and one obsolete state. That causes the next pass.
async fn clean_up(context: &DutyContext, snapshot: &Snapshot, observed: &Observed) -> Result<(), LoopError> {
    let finished = unlisted_challenges(snapshot, &observed.states);
    if !finished.is_empty() {
        context.commit(Vec::new(), finished).await?;
    }
    let now = context.world.now();
    let wanted = &observed.requests.wanted;
    let surplus = schedule::surplus(wanted, &observed.states, &|it| observed.max_hosts(snapshot, it), now);
    for (name, state) in &observed.states {
        let is_over = surplus == Some(name) || (!wanted.contains_key(name) && state.is_obsolete(now));
        if is_over && state.dns_records.is_empty() {
            return Ok(secrets::delete(context, name, state.revision).await?);
        }
    }
    Ok(())
}

/// When the Event about each current condition was last recorded, by the Ingress's UID and the message.
#[derive(Default)]
struct Reminders(HashMap<(String, String), Instant>);

impl Reminders {
    /// The conditions that are new or due again. Those that have ended are forgotten.
    fn due(&mut self, mut conditions: Vec<EventNote>, now: Instant) -> Vec<EventNote> {
        let previous = std::mem::take(&mut self.0);
        conditions.retain(|note| {
            let key = (note.uid.clone(), note.message.clone());
            let recent = previous.get(&key).copied().filter(|at| now - *at < REMINDER);
            self.0.insert(key, recent.unwrap_or(now)).is_none() && recent.is_none()
        });
        conditions
    }
}

#[cfg(test)]
mod tests {
    use barque_pki::inspect::{self, Inspected};
    use barque_store::ObjectName;

    use super::*;
    use crate::acme::state::OpenOrder;
    use crate::acme::wanted::Ingress;

    fn ingress() -> Ingress {
        Ingress { name: ObjectName::new("default", "shop"), uid: "1".to_owned() }
    }

    #[test]
    fn a_lasting_condition_is_recorded_hourly() {
        let (mut reminders, start) = (Reminders::default(), Instant::now());
        let note = ingress().event(EventType::Warning, "Reason", "text".to_owned());
        for (minutes, copies, expected) in [(0, 2, 1), (59, 1, 0), (60, 1, 1), (61, 0, 0), (62, 1, 1)] {
            let due = reminders.due(vec![note.clone(); copies], start + Duration::from_mins(minutes));
            assert_eq!(due.len(), expected, "minute {minutes}");
        }
    }

    #[test]
    fn the_last_sixth_of_a_life_causes_a_warning() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let pem = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap().cert.pem();
        let certificate = Inspected { not_before: at(0), not_after: at(600), ..inspect::first(&pem).unwrap() };
        let served = Served { ingress: ingress(), secret: "shop".to_owned(), certificate };
        assert_eq!([500, 501, 999].map(|now| expiring(&served, at(now)).is_some()), [false, true, true]);
    }

    #[test]
    fn only_challenges_of_open_orders_stay() {
        let mut snapshot = Snapshot::default();
        for token in ["finished", "open"] {
            snapshot.stage(&CHALLENGES.put(token, &"response".to_owned()));
        }
        let order = Some(OpenOrder { tokens: BTreeSet::from(["open".to_owned()]), ..OpenOrder::default() });
        let states = BTreeMap::from([("a".to_owned(), State { order, ..State::default() })]);
        assert_eq!(unlisted_challenges(&snapshot, &states), [CHALLENGES.delete("finished")]);
    }
}
