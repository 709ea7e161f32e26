//! Bootstrap tokens, by which new machines come to trust the cluster: with each
//! that may sign, the ConfigMap `kube-public/cluster-info` is signed, and those
//! that have expired are deleted.
//!
//! Source: `pkg/controller/bootstrap`.

use std::time::Duration;

use aws_lc_rs::hmac;
use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_model::clock;
use barque_runtime::{
    Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Record, WriteKind,
};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};

use crate::patch;

const SECRETS: &str = "secrets";
const CONFIG_MAPS: &str = "configmaps";
const TOKEN_NAMESPACE: &str = "kube-system";
const TYPE: &str = "bootstrap.kubernetes.io/token";
const INFO_NAMESPACE: &str = "kube-public";
const INFO_NAME: &str = "cluster-info";
/// Key of a signature, before the id of its token.
const SIGNATURE: &str = "jws-kubeconfig-";

fn is_token(record: &Record) -> bool {
    &*record.key().object.namespace == TOKEN_NAMESPACE && record.object().text(&["type"]) == TYPE
}

/// A field of a Secret, "" if it is not there.
fn field(secret: &Object, name: &str) -> String {
    let bytes = STANDARD.decode(secret.text(&["data", name])).unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}

/// How long a token is still good; `None` if it never expires. A time that
/// cannot be read is over.
fn time_left(secret: &Object, now: Timestamp) -> Option<Duration> {
    let text = field(secret, "expiration");
    let end = text.parse::<Timestamp>().ok();
    (!text.is_empty()).then(|| end.map_or(Duration::ZERO, |end| clock::until(now, end, Duration::ZERO)))
}

/// Signs what new machines are told about the cluster.
pub struct ClusterInfoSigner;

impl Controller for ClusterInfoSigner {
    fn name(&self) -> &'static str {
        "bootstrap-signer"
    }

    fn source(&self) -> EventSource {
        EventSource("bootstrap-signer")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CONFIG_MAPS, SECRETS]
    }

    fn woken_by(&self) -> &'static [&'static str] {
        &["configmaps/cluster-info", SECRETS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[]
    }

    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new(INFO_NAMESPACE, INFO_NAME)]
    }

    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        let (key, info) = (event.record.key(), ObjectName::new(INFO_NAMESPACE, INFO_NAME));
        let matters = if &*key.resource == SECRETS { is_token(&event.record) } else { key.object == info };
        if matters { vec![info] } else { Vec::new() }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(CONFIG_MAPS, &key.namespace, &key.name) else {
            return Reconcile::done();
        };
        let data = record.object().get(&["data"]).and_then(Value::as_object);
        let Some((data, config)) = data.and_then(|data| Some((data, data.get("kubeconfig")?.as_str()?))) else {
            return Reconcile::done();
        };
        let old = data.keys().filter(|key| key.starts_with(SIGNATURE));
        let mut changes: Map<String, Value> = old.map(|key| (key.clone(), Value::Null)).collect();
        for token in context.snapshot.list(SECRETS, Some(TOKEN_NAMESPACE)).filter(|record| is_token(record)) {
            let secret = token.object();
            let (id, value) = (field(secret, "token-id"), field(secret, "token-secret"));
            let may_sign = secret.name().strip_prefix("bootstrap-token-") == Some(id.as_str())
                && !value.is_empty()
                && field(secret, "usage-bootstrap-signing") == "true"
                && time_left(secret, context.now) != Some(Duration::ZERO);
            if may_sign {
                changes.insert(format!("{SIGNATURE}{id}"), json!(signature(config, &id, &value)));
            }
        }
        changes.retain(|key, value| data.get(key) != Some(&*value));
        if changes.is_empty() {
            return Reconcile::done();
        }
        let metadata = json!({"uid": record.uid(), "resourceVersion": record.revision().to_string()});
        let change = json!({"metadata": metadata, "data": changes});
        Reconcile::write(patch::write_to(CONFIG_MAPS, record, WriteKind::Patch(change)))
    }
}

/// A JWS without its content (RFC 7515, appendix F), with HMAC-SHA256.
fn signature(content: &str, id: &str, secret: &str) -> String {
    let header = URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"HS256","kid":"{id}"}}"#));
    let message = format!("{header}.{}", URL_SAFE_NO_PAD.encode(content));
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    format!("{header}..{}", URL_SAFE_NO_PAD.encode(hmac::sign(&key, message.as_bytes())))
}

/// Deletes tokens that have expired.
pub struct TokenCleaner;

impl Controller for TokenCleaner {
    fn name(&self) -> &'static str {
        "token-cleaner"
    }

    fn source(&self) -> EventSource {
        EventSource("token-cleaner")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SECRETS]
    }

    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        if is_token(&event.record) { vec![event.record.key().object.clone()] } else { Vec::new() }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let record = context.snapshot.find(SECRETS, &key.namespace, &key.name);
        let Some(record) = record.filter(|record| is_token(record)) else { return Reconcile::done() };
        let left = time_left(record.object(), context.now);
        if left == Some(Duration::ZERO) {
            return Reconcile::write(patch::delete(SECRETS, record));
        }
        Reconcile { requeue_after: left, ..Reconcile::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::Cluster;

    fn token(cluster: &mut Cluster, id: &str, expiration: &str) {
        let fields = [
            ("token-id", id),
            ("token-secret", "0123456789abcdef"),
            ("usage-bootstrap-signing", "true"),
            ("expiration", expiration),
        ];
        let data: Map<String, Value> =
            fields.into_iter().map(|(key, value)| (key.to_owned(), json!(STANDARD.encode(value)))).collect();
        let metadata = json!({"name": format!("bootstrap-token-{id}"), "namespace": TOKEN_NAMESPACE});
        cluster.create(SECRETS, json!({"metadata": metadata, "type": TYPE, "data": data}));
    }

    #[test]
    fn other_config_maps_do_not_wake_the_signer() {
        assert_eq!(ClusterInfoSigner.woken_by(), [format!("{CONFIG_MAPS}/{INFO_NAME}").as_str(), SECRETS]);
    }

    #[test]
    fn signatures_are_those_of_upstream() {
        // From staging/src/k8s.io/cluster-bootstrap/token/jws/jws_test.go.
        let content = "Hello from the other side. I must have called a thousand times.";
        assert_eq!(
            signature(content, "joshua", "my voice is my passcode"),
            "eyJhbGciOiJIUzI1NiIsImtpZCI6Impvc2h1YSJ9..VShe2taLd-YTrmWuRkcL_8QTNDHYxQIEBsAYYiIj1_8"
        );
    }

    #[test]
    fn a_token_signs_until_it_expires_and_is_deleted_then() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(ClusterInfoSigner) as _, Arc::new(TokenCleaner) as _]);
        let metadata = json!({"name": INFO_NAME, "namespace": INFO_NAMESPACE});
        cluster.create(CONFIG_MAPS, json!({"metadata": metadata, "data": {"kubeconfig": "k"}}));
        token(&mut cluster, "aaaaaa", "");
        // The clock of tests starts with the year.
        token(&mut cluster, "bbbbbb", "2026-01-01T00:01:00Z");
        let signed = |cluster: &Cluster| {
            let info = cluster.object(CONFIG_MAPS, INFO_NAMESPACE, INFO_NAME).unwrap();
            let data = info.get(&["data"]).and_then(Value::as_object).unwrap();
            data.keys().filter_map(|key| key.strip_prefix(SIGNATURE)).map(ToOwned::to_owned).collect::<Vec<_>>()
        };
        cluster.settle();
        assert_eq!(signed(&cluster), ["aaaaaa", "bbbbbb"]);
        cluster.advance(Duration::from_secs(61));
        cluster.settle();
        assert_eq!(signed(&cluster), ["aaaaaa"]);
        assert_eq!(cluster.objects(SECRETS).len(), 1);
    }
}
