//! CertificateSigningRequests: those of kubelets that may have a certificate
//! are approved, approved ones are signed, old ones are deleted.
//!
//! Source: `pkg/controller/certificates`.

use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_runtime::{
    Controller, Event, EventKind, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Record, WriteKind,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::patch;
use crate::timers::Timers;

const REQUESTS: &str = "certificatesigningrequests.certificates.k8s.io";
/// An answered request is kept for this long.
const ANSWERED: Duration = Duration::from_hours(1);
/// One that nobody answers is kept for this long.
const OPEN: Duration = Duration::from_hours(24);

/// What the cluster's authority says to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Signed {
    /// The certificate, PEM.
    Certificate(String),
    /// The request is not what its signer signs.
    Refused(String),
    /// The request is for somebody else, or the authority's key is elsewhere.
    NotHere,
}

/// Whoever has the cluster's authority.
pub trait CertificateAuthority: Send + Sync + 'static {
    /// Signs a request that was approved.
    fn sign(&self, request: &Object, now: Timestamp) -> Signed;

    /// Why a request needs nobody's approval; `None` if it does.
    fn approves(&self, request: &Object) -> Option<&'static str>;

    /// When a certificate (PEM) ends.
    fn end(&self, certificate: &str) -> Option<Timestamp>;
}

fn condition<'a>(request: &'a Object, kind: &str) -> Option<&'a Value> {
    let mut conditions = request.at("status").list("conditions").iter();
    conditions.find(|condition| condition.text("type") == kind && condition.text("status") != "False")
}

fn with_condition(request: &Object, kind: &str, reason: &str, message: &str) -> Vec<Value> {
    let mut conditions = request.at("status").list("conditions").to_vec();
    conditions.push(json!({"type": kind, "status": "True", "reason": reason, "message": message}));
    conditions
}

/// The key of a request that exists.
fn keys(event: &Event) -> Vec<ObjectName> {
    (event.kind != EventKind::Deleted).then(|| event.record.key().object.clone()).into_iter().collect()
}

/// A change under the version that was looked at.
fn change(record: &Record, status: Value) -> Value {
    let version = record.revision().to_string();
    json!({"metadata": {"uid": record.uid(), "resourceVersion": version}, "status": status})
}

/// Signs what was approved.
pub struct Signing(pub Arc<dyn CertificateAuthority>);

impl Controller for Signing {
    fn name(&self) -> &'static str {
        "csrsigning"
    }

    fn source(&self) -> EventSource {
        EventSource("certificate-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[REQUESTS]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        keys(event)
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(REQUESTS, "", &key.name) else { return Reconcile::done() };
        let request = record.object();
        let approved = condition(request, "Approved").is_some()
            && condition(request, "Denied").is_none()
            && condition(request, "Failed").is_none();
        if !approved || !request.text(&["status", "certificate"]).is_empty() {
            return Reconcile::done();
        }
        let status = match self.0.sign(request, context.now) {
            Signed::Certificate(pem) => json!({"certificate": STANDARD.encode(pem)}),
            Signed::Refused(why) => {
                json!({"conditions": with_condition(request, "Failed", "SignerValidationFailure", &why)})
            }
            Signed::NotHere => return Reconcile::done(),
        };
        Reconcile::write(patch::write_to(REQUESTS, record, WriteKind::PatchStatus(change(record, status))))
    }
}

/// Approves what needs nobody's approval.
pub struct Approving(pub Arc<dyn CertificateAuthority>);

impl Controller for Approving {
    fn name(&self) -> &'static str {
        "csrapproving"
    }

    fn source(&self) -> EventSource {
        EventSource("certificate-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[REQUESTS]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        keys(event)
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(REQUESTS, "", &key.name) else { return Reconcile::done() };
        let request = record.object();
        let decided = ["Approved", "Denied"].iter().any(|kind| condition(request, kind).is_some());
        let why = if decided { None } else { self.0.approves(request) };
        let Some(why) = why else { return Reconcile::done() };
        let status = json!({"conditions": with_condition(request, "Approved", "AutoApproved", why)});
        let kind = WriteKind::PatchPart { part: "approval", patch: change(record, status) };
        Reconcile::write(patch::write_to(REQUESTS, record, kind))
    }
}

/// Deletes what is of no more use.
pub struct Cleaner(Arc<dyn CertificateAuthority>, Timers);

impl Cleaner {
    pub fn new(authority: Arc<dyn CertificateAuthority>) -> Self {
        Self(authority, Timers::default())
    }

    /// How long a request is still kept.
    fn left(&self, request: &Object, context: &ReconcileContext) -> Duration {
        let time = |of: &Value, field: &str| of.text(field).parse::<Timestamp>().ok();
        let answers = ["Approved", "Denied", "Failed"].iter().filter_map(|kind| condition(request, kind));
        let answered = answers.filter_map(|answer| time(answer, "lastUpdateTime")).min();
        let certificate = STANDARD.decode(request.text(&["status", "certificate"])).unwrap_or_default();
        let end = std::str::from_utf8(&certificate).ok().and_then(|pem| self.0.end(pem));
        if end.is_some_and(|end| end <= context.now) {
            return Duration::ZERO;
        }
        match answered {
            Some(since) => self.1.left(context, since, ANSWERED),
            None => time(request.at("metadata"), "creationTimestamp")
                .map_or(OPEN, |created| self.1.left(context, created, OPEN)),
        }
    }
}

impl Controller for Cleaner {
    fn name(&self) -> &'static str {
        "csrcleaner"
    }

    fn source(&self) -> EventSource {
        EventSource("csrcleaner")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[REQUESTS]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        keys(event)
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(REQUESTS, "", &key.name) else { return Reconcile::done() };
        let left = self.left(record.object(), context);
        if left.is_zero() {
            return Reconcile::write(patch::delete(REQUESTS, record));
        }
        Reconcile { requeue_after: Some(left), ..Reconcile::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;

    /// Signs all but what is for `refused`, approves what `kubelet` asks.
    struct Office;

    impl CertificateAuthority for Office {
        fn sign(&self, request: &Object, _now: Timestamp) -> Signed {
            match request.text(&["spec", "signerName"]) {
                "refused" => Signed::Refused("invalid usage".to_owned()),
                "foreign" => Signed::NotHere,
                _ => Signed::Certificate("PEM".to_owned()),
            }
        }

        fn approves(&self, request: &Object) -> Option<&'static str> {
            (request.text(&["spec", "username"]) == "kubelet").then_some("Auto approving")
        }

        fn end(&self, _certificate: &str) -> Option<Timestamp> {
            None
        }
    }

    fn cluster() -> Cluster {
        Cluster::with(|_| {
            let office: Arc<dyn CertificateAuthority> = Arc::new(Office);
            let (signing, approving) = (Signing(Arc::clone(&office)), Approving(Arc::clone(&office)));
            vec![Arc::new(signing) as _, Arc::new(approving) as _, Arc::new(Cleaner::new(office)) as _]
        })
    }

    fn ask(cluster: &mut Cluster, name: &str, signer: &str, user: &str, conditions: Value) {
        let spec = json!({"signerName": signer, "username": user});
        cluster
            .create(REQUESTS, json!({"metadata": {"name": name}, "spec": spec, "status": {"conditions": conditions}}));
    }

    #[test]
    fn what_was_approved_is_signed_or_fails() {
        let mut cluster = cluster();
        let approved = json!([{"type": "Approved", "status": "True"}]);
        let denied = json!([{"type": "Denied", "status": "True"}]);
        ask(&mut cluster, "open", "s", "alice", json!([]));
        ask(&mut cluster, "denied", "s", "alice", denied);
        ask(&mut cluster, "approved", "s", "alice", approved.clone());
        ask(&mut cluster, "refused", "refused", "alice", approved.clone());
        ask(&mut cluster, "foreign", "foreign", "alice", approved);
        ask(&mut cluster, "node", "s", "kubelet", json!([]));
        cluster.settle();
        let signed = |name: &str| {
            let request = cluster.object(REQUESTS, "", name).unwrap();
            request.text(&["status", "certificate"]) == STANDARD.encode("PEM")
        };
        assert_eq!(
            ["open", "denied", "approved", "refused", "foreign", "node"].map(signed),
            [false, false, true, false, false, true]
        );
        let refused = cluster.object(REQUESTS, "", "refused").unwrap();
        assert_eq!(refused.get(&["status", "conditions"]).unwrap()[1]["reason"], "SignerValidationFailure");
    }

    #[test]
    fn requests_do_not_stay_for_ever() {
        let mut cluster = cluster();
        let now = cluster.now_text();
        ask(&mut cluster, "open", "s", "alice", json!([]));
        ask(&mut cluster, "denied", "s", "alice", json!([{"type": "Denied", "status": "True", "lastUpdateTime": now}]));
        cluster.settle();
        cluster.advance(ANSWERED);
        cluster.settle();
        assert!(cluster.object(REQUESTS, "", "denied").is_none() && cluster.object(REQUESTS, "", "open").is_some());
        cluster.advance(OPEN.saturating_sub(ANSWERED));
        cluster.settle();
        assert!(cluster.objects(REQUESTS).is_empty());
    }
}
