//! What can be measured about requests, in Prometheus' form and under
//! upstream's names where there is one.
//!
//! Labels never grow without bound: names of kinds that clients or deleted
//! definitions could make up are replaced by `other` beyond a limit.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use barque_pipeline::auth::Attributes;
use http::{HeaderValue, Method, StatusCode};
use parking_lot::{Mutex, RwLock};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use rustc_hash::FxHashMap;

use super::pool::Reservation;
use super::query::Query;

/// The registry of a whole master; every part adds its own.
pub type SharedRegistry = Arc<Mutex<Registry>>;

/// Kinds (with their subresources) that have series of their own.
const MAX_NAMES: usize = 2_000;
/// What stands for all others.
const OTHER: &str = "other";
/// What answers, as upstream calls it.
const COMPONENT: &str = "apiserver";
/// Upstream's bounds, in seconds. The rules of kubernetes-mixin select those of 1, 5 and 30 s by their label.
const SLI_BUCKETS: [f64; 21] =
    [0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0];
/// Upstream's bounds for the time that a certificate has left, in hours.
const CERTIFICATE_BUCKETS: [f64; 14] =
    [0.0, 0.5, 1.0, 2.0, 6.0, 12.0, 24.0, 48.0, 96.0, 168.0, 720.0, 2160.0, 4320.0, 8640.0];

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabel {
    request_kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LongLabels {
    verb: &'static str,
    group: String,
    resource: String,
    subresource: String,
}

/// What requests are told apart by.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    verb: String,
    group: String,
    resource: String,
    subresource: String,
    version: String,
    scope: &'static str,
    dry_run: &'static str,
    component: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct AnswerLabels {
    #[prometheus(flatten)]
    request: RequestLabels,
    code: u16,
}

/// As [`RequestLabels`], without the dry run.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SliLabels {
    verb: String,
    group: String,
    resource: String,
    subresource: String,
    version: String,
    scope: &'static str,
    component: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TerminationLabels {
    verb: String,
    scope: &'static str,
    component: &'static str,
    code: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct VersionLabels {
    major: &'static str,
    minor: &'static str,
    git_version: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResourceLabels {
    group: String,
    resource: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DeprecatedLabels {
    group: String,
    version: String,
    resource: String,
    subresource: String,
    /// Nobody has said when.
    removed_release: &'static str,
}

/// What a request was about, for labels. Only names of served kinds get here,
/// so that clients cannot make up series.
#[derive(Debug, Clone, Default)]
pub(super) struct Subject {
    pub verb: &'static str,
    pub group: String,
    pub version: String,
    pub resource: String,
    pub subresource: String,
    /// `resource`, `namespace` or `cluster`: how much is asked about.
    pub scope: &'static str,
    /// What the request says about a dry run.
    pub dry_run: &'static str,
    /// Uids of the flow schema and the priority level that it fell under.
    pub flow: Option<[HeaderValue; 2]>,
    /// Time in a priority level's queue and in admission webhooks, which is not the server's own.
    pub waited: Duration,
    /// It got no seat.
    pub is_refused: bool,
}

impl Subject {
    /// Notes what can be read off a request before its kind is known.
    pub(super) fn read(&mut self, asked: &Attributes, query: &Query) {
        self.scope = match asked.verb.as_str() {
            _ if !asked.path.is_empty() => "",
            "list" | "watch" | "deletecollection" if asked.namespace.is_empty() => "cluster",
            "list" | "watch" | "deletecollection" => "namespace",
            _ => "resource",
        };
        self.dry_run = match query.get("dryRun") {
            None => "",
            Some("All") => "All",
            Some(_) => "invalid",
        };
    }
}

/// Answers that are counted together: verb, names (group, version, resource,
/// subresource), scope, dry run and status code.
type Sort = (&'static str, Names, &'static str, &'static str, u16);

/// Group, version, resource and subresource.
type Names = [String; 4];

/// What answers of one sort are counted by.
#[derive(Clone)]
struct Series {
    answered: Counter,
    took: Histogram,
    /// Only for resources: an atomic apply or an administrator's command may rightly take long.
    sli: Option<Histogram>,
}

impl Series {
    fn count(&self, took: Duration, waited: Duration) {
        self.took.observe(took.as_secs_f64());
        if let Some(sli) = &self.sli {
            sli.observe(took.saturating_sub(waited).as_secs_f64());
        }
        self.answered.inc();
    }
}

/// The metrics of the HTTP side.
#[derive(Clone)]
pub(super) struct Metrics {
    requests: Family<AnswerLabels, Counter>,
    durations: Family<RequestLabels, Histogram, fn() -> Histogram>,
    sli_durations: Family<SliLabels, Histogram, fn() -> Histogram>,
    terminations: Family<TerminationLabels, Counter>,
    certificate_lifetimes: Histogram,
    /// The series of the requests and their durations that are in use, so that most answers cost one
    /// look-up and no labels. Its names are bounded, so a cheap hash will do.
    answers: Arc<RwLock<FxHashMap<Sort, Series>>>,
    /// Requests being worked on.
    reading: Gauge,
    changing: Gauge,
    long: Family<LongLabels, Gauge>,
    watch_events: Family<ResourceLabels, Counter>,
    deprecated: Family<DeprecatedLabels, Gauge>,
    names: Arc<RwLock<HashSet<Names>>>,
    pub connections: Gauge,
    pub refused_connections: Counter,
    pub handshake_failures: Counter,
    pub panics: Counter,
}

fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 16))
}

fn sli_durations() -> Histogram {
    Histogram::new(SLI_BUCKETS)
}

/// Shows the version that `/version` has.
pub(super) fn register_version(registry: &mut Registry, git_version: &str) {
    let version = Family::<VersionLabels, Gauge>::default();
    version.get_or_create(&VersionLabels { major: "1", minor: "36", git_version: git_version.to_owned() }).set(1);
    registry.register("kubernetes_build_info", "The version of the Kubernetes API", version);
}

impl Metrics {
    pub(super) fn new(registry: &SharedRegistry) -> Self {
        let in_flight = Family::<KindLabel, Gauge>::default();
        let working = |request_kind| in_flight.get_or_create_owned(&KindLabel { request_kind });
        let metrics = Self {
            requests: Family::default(),
            durations: Family::new_with_constructor(durations),
            sli_durations: Family::new_with_constructor(sli_durations),
            terminations: Family::default(),
            certificate_lifetimes: Histogram::new(CERTIFICATE_BUCKETS.map(|hours| hours * 3600.0)),
            answers: Arc::default(),
            reading: working("readOnly"),
            changing: working("mutating"),
            long: Family::default(),
            watch_events: Family::default(),
            deprecated: Family::default(),
            names: Arc::default(),
            connections: Gauge::default(),
            refused_connections: Counter::default(),
            handshake_failures: Counter::default(),
            panics: Counter::default(),
        };
        let mut registry = registry.lock();
        registry.register("apiserver_request", "Requests served", metrics.requests.clone());
        registry.register(
            "apiserver_request_duration_seconds",
            "Request latency; for streams, time to the first byte",
            metrics.durations.clone(),
        );
        let name = "apiserver_request_sli_duration_seconds";
        registry.register(name, "Request latency without queueing and webhooks", metrics.sli_durations.clone());
        let name = "apiserver_request_terminations";
        registry.register(name, "Requests that got no seat or timed out", metrics.terminations.clone());
        let name = "apiserver_client_certificate_expiration_seconds";
        registry.register(name, "Time left to each request's certificate", metrics.certificate_lifetimes.clone());
        registry.register("apiserver_current_inflight_requests", "Requests in flight", in_flight);
        let name = "apiserver_longrunning_requests";
        registry.register(name, "Watches, logs, proxies and other streams being served", metrics.long.clone());
        registry.register("apiserver_watch_events", "Events sent to watchers", metrics.watch_events.clone());
        let name = "apiserver_requested_deprecated_apis";
        registry.register(name, "Deprecated kinds that have been requested", metrics.deprecated.clone());
        registry.register("barque_apiserver_connections", "Open connections", metrics.connections.clone());
        registry.register(
            "barque_apiserver_connections_refused",
            "Connections closed because there were too many",
            metrics.refused_connections.clone(),
        );
        registry.register(
            "barque_apiserver_handshake_failures",
            "TLS handshakes that failed or took too long",
            metrics.handshake_failures.clone(),
        );
        registry.register("barque_apiserver_panics", "Requests whose handler panicked", metrics.panics.clone());
        drop(registry);
        metrics
    }

    /// The names if they may have series of their own.
    fn bounded(&self, names: [&str; 4]) -> Names {
        let names = names.map(ToOwned::to_owned);
        if self.names.read().contains(&names) {
            return names;
        }
        let mut known = self.names.write();
        if known.len() >= MAX_NAMES && !known.contains(&names) {
            return [OTHER, "", OTHER, ""].map(ToOwned::to_owned);
        }
        known.insert(names.clone());
        names
    }

    pub(super) fn observe(&self, subject: Subject, code: u16, took: Duration) {
        if subject.is_refused || code == StatusCode::GATEWAY_TIMEOUT.as_u16() {
            let (verb, scope) = (subject.verb.to_uppercase(), subject.scope);
            self.terminations.get_or_create(&TerminationLabels { verb, scope, component: COMPONENT, code }).inc();
        }
        let names = [subject.group, subject.version, subject.resource, subject.subresource];
        let sort = (subject.verb, names, subject.scope, subject.dry_run, code);
        if let Some(series) = self.answers.read().get(&sort) {
            series.count(took, subject.waited);
            return;
        }
        self.series(sort).count(took, subject.waited);
    }

    /// A request has come with a client certificate.
    pub(super) fn certificate_used(&self, seconds_left: i64) {
        self.certificate_lifetimes.observe(seconds_left as f64);
    }

    /// The series of a sort of answers that has not been seen yet.
    fn series(&self, sort: Sort) -> Series {
        let (verb, ref names, scope, dry_run, code) = sort;
        let known = self.bounded(names.each_ref().map(String::as_str));
        // Names beyond the limit must not be kept here either.
        let is_known = known == *names;
        let [group, version, resource, subresource] = known;
        let request = RequestLabels {
            verb: verb.to_uppercase(),
            group,
            resource,
            subresource,
            version,
            scope,
            dry_run,
            component: COMPONENT,
        };
        let took = self.durations.get_or_create_owned(&request);
        let sli = (!request.resource.is_empty()).then(|| {
            let RequestLabels { verb, group, resource, subresource, version, scope, component, .. } = request.clone();
            let labels = SliLabels { verb, group, resource, subresource, version, scope, component };
            self.sli_durations.get_or_create_owned(&labels)
        });
        let answered = self.requests.get_or_create_owned(&AnswerLabels { request, code });
        let series = Series { answered, took, sli };
        if is_known {
            self.answers.write().insert(sort, series.clone());
        }
        series
    }

    /// Counts a request while the guard lives.
    pub(super) fn work(&self, method: &Method) -> impl Drop + use<> {
        let reads = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        let gauge = if reads { &self.reading } else { &self.changing };
        Counted::new(gauge.clone())
    }

    /// Counts a watch or another stream for as long as it holds its place.
    pub(super) fn stream(&self, place: Reservation, stream: &Streaming<'_>) -> StreamPermit {
        let [group, _, resource, subresource] = self.bounded([stream.group, "", stream.resource, stream.subresource]);
        let labels = LongLabels { verb: stream.verb, group, resource, subresource };
        StreamPermit { _place: place, _counted: Counted::new(self.long.get_or_create_owned(&labels)) }
    }

    /// The counter of events sent to watchers of a resource.
    pub(super) fn watch_events(&self, group: &str, resource: &str) -> Counter {
        let [group, _, resource, _] = self.bounded([group, "", resource, ""]);
        self.watch_events.get_or_create_owned(&ResourceLabels { group, resource })
    }

    /// Notes that a deprecated kind is asked for.
    pub(super) fn deprecated(&self, subject: &Subject) {
        let Subject { group, version, resource, subresource, .. } = subject;
        let [group, version, resource, subresource] = self.bounded([group, version, resource, subresource]);
        let labels = DeprecatedLabels { group, version, resource, subresource, removed_release: "" };
        self.deprecated.get_or_create(&labels).set(1);
    }

    /// Counts a connection while the guard lives.
    pub(super) fn connection(&self) -> impl Drop + use<> {
        Counted::new(self.connections.clone())
    }
}

/// A stream, for labels.
pub(super) struct Streaming<'a> {
    /// `WATCH`, `GET` of logs, `CONNECT` of the rest.
    pub verb: &'static str,
    pub group: &'a str,
    pub resource: &'a str,
    pub subresource: &'a str,
}

/// Leave to be a stream.
pub(super) struct StreamPermit {
    _place: Reservation,
    _counted: Counted,
}

/// Raises a gauge by one for as long as it lives.
pub(crate) struct Counted(Gauge);

impl Counted {
    pub(crate) fn new(gauge: Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// An OpenMetrics page in the older text form, which every reader knows: those
/// of upstream's tools give up at a type that only OpenMetrics has.
pub(super) fn plain(page: &str) -> String {
    let mut text = String::with_capacity(page.len());
    let mut help = "";
    for line in page.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ').map_or("", |(_, help)| help);
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            // Here a type is that of the samples, by their whole name.
            let (end, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "unknown" => ("", "untyped"),
                _ => ("", kind),
            };
            text.push_str(&format!("# HELP {name}{end} {help}\n# TYPE {name}{end} {kind}\n"));
        } else if !line.starts_with('#') {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_no_series_of_their_own_beyond_a_limit() {
        let metrics = Metrics::new(&SharedRegistry::default());
        let first = metrics.bounded(["", "v1", "pods", "log"]);
        for index in 0..MAX_NAMES + 10 {
            metrics.bounded(["example.com", "v1", &format!("made-up-{index}"), ""]);
        }
        assert_eq!(metrics.bounded(["", "v1", "pods", "log"]), first);
        assert_eq!(metrics.bounded(["example.com", "v1", "made-up-again", ""]), ["other", "", "other", ""]);
        assert_eq!(metrics.names.read().len(), MAX_NAMES);
        metrics.observe(about("example.com", "made-up-again"), 200, Duration::ZERO);
        assert!(metrics.answers.read().is_empty());
    }

    fn about(group: &str, resource: &str) -> Subject {
        Subject { verb: "get", group: group.to_owned(), resource: resource.to_owned(), ..Subject::default() }
    }

    #[test]
    fn waiting_is_not_slowness_and_only_the_servers_own_refusals_are_terminations() {
        let registry = SharedRegistry::default();
        let metrics = Metrics::new(&registry);
        let queued = Subject { waited: Duration::from_secs(7), ..about("batch", "jobs") };
        metrics.observe(queued, 200, Duration::from_secs(9));
        metrics.observe(Subject { is_refused: true, ..about("", "") }, 429, Duration::ZERO);
        // Such as an eviction that a budget forbids.
        metrics.observe(about("", ""), 429, Duration::ZERO);
        metrics.observe(about("", ""), 504, Duration::ZERO);
        let mut page = String::new();
        prometheus_client::encoding::text::encode(&mut page, &registry.lock()).expect("encoded");
        let values = |name: &str| -> Vec<&str> {
            page.lines().filter(|line| line.starts_with(name)).filter_map(|line| line.rsplit(' ').next()).collect()
        };
        assert_eq!(values("apiserver_request_sli_duration_seconds_sum"), ["2.0"]);
        assert_eq!(values("apiserver_request_terminations_total"), ["1", "1"]);
    }

    /// Keeps out pages that upstream's tools cannot read.
    #[test]
    fn pages_have_types_that_every_reader_knows() {
        let page = "# HELP a_b Things.\n# TYPE a_b counter\n# UNIT a_b b\na_b_total{x=\"# y\"} 1\n\
                    # HELP c What runs.\n# TYPE c info\nc_info{v=\"1\"} 1\n\
                    # HELP d Waits.\n# TYPE d histogram\nd_sum 1.0\nd_count 1\nd_bucket{le=\"+Inf\"} 1\n# EOF\n";
        assert_eq!(
            plain(page),
            "# HELP a_b_total Things.\n# TYPE a_b_total counter\na_b_total{x=\"# y\"} 1\n\
             # HELP c_info What runs.\n# TYPE c_info gauge\nc_info{v=\"1\"} 1\n\
             # HELP d Waits.\n# TYPE d histogram\nd_sum 1.0\nd_count 1\nd_bucket{le=\"+Inf\"} 1\n"
        );
    }

    #[test]
    fn answers_are_counted_by_what_they_are_about() {
        let metrics = Metrics::new(&SharedRegistry::default());
        for (resource, code) in [("jobs", 200), ("jobs", 200), ("jobs", 404), ("cronjobs", 200)] {
            metrics.observe(about("batch", resource), code, Duration::ZERO);
        }
        let count = |resource: &str, code| {
            let request = RequestLabels {
                verb: "GET".to_owned(),
                group: "batch".to_owned(),
                resource: resource.to_owned(),
                subresource: String::new(),
                version: String::new(),
                scope: "",
                dry_run: "",
                component: COMPONENT,
            };
            metrics.requests.get_or_create(&AnswerLabels { request, code }).get()
        };
        assert_eq!([count("jobs", 200), count("jobs", 404), count("cronjobs", 200)], [2, 1, 1]);
    }
}
