//! `/livez`, `/readyz` and `/healthz`, as upstream words them.

use std::collections::BTreeMap;

use axum::body::Body;
use http::{Response, StatusCode};
use parking_lot::Mutex;

use super::Api;
use super::query::Query;
use super::respond::text_response;

/// Parts of Kubernetes' API server that monitoring and tests ask for by name.
/// What they stand for is done once a master has its state.
const STARTED: &[&str] = &[
    "poststarthook/start-apiserver-admission-initializer",
    "poststarthook/generic-apiserver-start-informers",
    "poststarthook/priority-and-fairness-config-consumer",
    "poststarthook/priority-and-fairness-filter",
    "poststarthook/storage-object-count-tracker-hook",
    "poststarthook/start-apiextensions-informers",
    "poststarthook/start-apiextensions-controllers",
    "poststarthook/crd-informer-synced",
    "poststarthook/start-system-namespaces-controller",
    "poststarthook/start-cluster-authentication-info-controller",
    "poststarthook/start-kube-apiserver-identity-lease-controller",
    "poststarthook/start-kube-apiserver-identity-lease-garbage-collector",
    "poststarthook/start-legacy-token-tracking-controller",
    "poststarthook/start-service-ip-repair-controllers",
    "poststarthook/rbac/bootstrap-roles",
    "poststarthook/scheduling/bootstrap-system-priority-classes",
    "poststarthook/priority-and-fairness-config-producer",
    "poststarthook/bootstrap-controller",
    "poststarthook/start-kubernetes-service-cidr-controller",
    "poststarthook/start-kube-aggregator-informers",
    "poststarthook/apiservice-status-local-available-controller",
    "poststarthook/apiservice-status-remote-available-controller",
    "poststarthook/apiservice-registration-controller",
    "poststarthook/apiservice-discovery-controller",
    "poststarthook/kube-apiserver-autoregistration",
    "autoregister-completion",
    "poststarthook/apiservice-openapi-controller",
    "poststarthook/apiservice-openapiv3-controller",
];

/// Names of one and the same thing: whoever leaves one of them out means all.
const STORE: &[&str] = &["group", "etcd", "etcd-readiness"];

/// One thing that must be well.
pub trait HealthCheck: Send + Sync + 'static {
    /// Its name, as in `/readyz/NAME`.
    fn name(&self) -> &str;

    /// Whether it is well.
    ///
    /// # Errors
    /// Why not, for the log and for people.
    fn check(&self) -> Result<(), String>;

    /// Whether a failure means that the process must be restarted: then it
    /// counts for `/livez` and not only for `/readyz`.
    fn is_vital(&self) -> bool {
        false
    }
}

/// How one check has gone.
#[derive(Default)]
struct Tally {
    is_well: bool,
    errors: u64,
    successes: u64,
}

/// How the checks have gone whenever somebody asked for all of them, by name
/// and by `readyz` and the like: what `/metrics/slis` shows.
#[derive(Default)]
pub(super) struct Indicators(Mutex<BTreeMap<(String, &'static str), Tally>>);

impl Indicators {
    fn note(&self, name: &str, kind: &'static str, is_well: bool) {
        let mut tallies = self.0.lock();
        let tally = tallies.entry((name.to_owned(), kind)).or_default();
        tally.is_well = is_well;
        let count = if is_well { &mut tally.successes } else { &mut tally.errors };
        *count += 1;
    }

    /// In Prometheus' form, under upstream's names.
    pub(super) fn page(&self) -> Response<Body> {
        let (mut last, mut all) = (String::new(), String::new());
        for ((name, kind), tally) in &*self.0.lock() {
            let well = u8::from(tally.is_well);
            last.push_str(&format!("kubernetes_healthcheck{{name=\"{name}\",type=\"{kind}\"}} {well}\n"));
            for (status, count) in [("error", tally.errors), ("success", tally.successes)] {
                let labels = format!("name=\"{name}\",status=\"{status}\",type=\"{kind}\"");
                all.push_str(&format!("kubernetes_healthchecks_total{{{labels}}} {count}\n"));
            }
        }
        let text =
            format!("# TYPE kubernetes_healthcheck gauge\n{last}# TYPE kubernetes_healthchecks_total counter\n{all}");
        text_response(StatusCode::OK, text)
    }
}

impl Api {
    pub(super) fn health(&self, kind: &'static str, only: Option<&str>, query: &Query) -> Response<Body> {
        let checks = self.checks.iter().filter(|check| kind != "livez" || check.is_vital());
        let own: Vec<_> = checks.map(|check| (check.name().to_owned(), check.check())).collect();
        // The group of masters is what etcd is elsewhere.
        let store = own.iter().find_map(|(_, result)| result.clone().err()).map_or(Ok(()), Err);
        let mut results: Vec<(String, Result<(), String>)> =
            vec![("ping".to_owned(), Ok(())), ("log".to_owned(), Ok(())), ("etcd".to_owned(), store.clone())];
        if kind == "readyz" {
            results.push(("etcd-readiness".to_owned(), store.clone()));
            results.push(("informer-sync".to_owned(), Ok(())));
        }
        // Without its state one reason is enough, unless somebody asks.
        let started = STARTED.iter().filter(|name| store.is_ok() || only == Some(**name));
        results.extend(started.map(|name| ((*name).to_owned(), store.clone())));
        results.extend(own);
        if kind != "livez" {
            let draining = self.draining.is_cancelled();
            let result = if draining { Err("the master is shutting down".to_owned()) } else { Ok(()) };
            results.push(("shutdown".to_owned(), result));
        }
        if let Some(only) = only {
            let Some((name, result)) = results.into_iter().find(|(name, _)| name == only) else {
                return text_response(StatusCode::NOT_FOUND, "404 page not found\n".to_owned());
            };
            return match result {
                Ok(()) => text_response(StatusCode::OK, "ok".to_owned()),
                Err(why) => text_response(StatusCode::INTERNAL_SERVER_ERROR, format!("{name} check failed: {why}\n")),
            };
        }
        let mut excluded: Vec<&str> = query.all("exclude").collect();
        if excluded.iter().any(|name| STORE.contains(name)) {
            excluded.extend(STORE);
        }
        let mut text = String::new();
        let mut failed = false;
        for (name, result) in &results {
            if !excluded.contains(&name.as_str()) {
                self.indicators.note(name, kind, result.is_ok());
            }
            match result {
                _ if excluded.contains(&name.as_str()) => text.push_str(&format!("[+]{name} excluded: ok\n")),
                Ok(()) => text.push_str(&format!("[+]{name} ok\n")),
                Err(why) => {
                    failed = true;
                    text.push_str(&format!("[-]{name} failed: {why}\n"));
                }
            }
        }
        let is_unknown = |name: &&str| !results.iter().any(|(known, _)| known == name);
        let mut unknown: Vec<_> = query.all("exclude").filter(is_unknown).map(|name| format!("{name:?}")).collect();
        if !unknown.is_empty() {
            unknown.sort();
            let names = unknown.join(",");
            text.push_str(&format!("warn: some health checks cannot be excluded: no matches for {names}\n"));
        }
        if failed {
            text.push_str(&format!("{kind} check failed\n"));
            return text_response(StatusCode::INTERNAL_SERVER_ERROR, text);
        }
        if query.get("verbose").is_some() {
            text.push_str(&format!("{kind} check passed\n"));
            return text_response(StatusCode::OK, text);
        }
        text_response(StatusCode::OK, "ok".to_owned())
    }
}
