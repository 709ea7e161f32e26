//! A status write stores the same whether or not it decodes the spec.

use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_runtime::{Client, WriteKind};
use barque_store::{Draft, Op, Record, RequestId, Term, Txn};
use serde_json::{Value, json};

use super::twins::{SOURCE, create, outcome, start, write};
use crate::pipeline::{Notes, Pipeline, RequestContext};

fn stored(pipeline: &Pipeline) -> Arc<Record> {
    let key = pipeline.target("pods", "default", "a").expect("served").key();
    pipeline.store().view().snapshot().get(&key).cloned().expect("stored")
}

fn skips_spec(pipeline: &Pipeline, status: &Value) -> bool {
    let (context, snapshot) = (RequestContext::internal("test", None), pipeline.store().view().snapshot());
    let target = pipeline.target("pods", "default", "a").expect("served");
    pipeline.plan_pod_status(&context, &target, &snapshot, &Notes::default(), &stored(pipeline), status).is_some()
}

#[tokio::test]
async fn replacing_a_status_stores_the_same_bytes_as_an_update() {
    let with = |state: Value| json!({"phase": "Running", "containerStatuses": [{"name": "main", "state": state}]});
    for echo in [false, true] {
        let ((pipeline, partial), (twin, whole)) = (start(echo).await, start(echo).await);
        for client in [&partial, &whole] {
            client.write(Term(1), SOURCE, create("a", "nodeName", &json!("n1"))).await.expect("created");
        }
        for (status, skips) in [
            (json!({"podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "False"}]}), true),
            (with(json!({"running": {}})), true),
            (with(json!({"running": {}})), true),
            (json!({"podIP": "invalid"}), false),
            (json!({"resourceClaimStatuses": [{"name": "missing"}]}), false),
            (with(json!({"terminated": {"exitCode": 1}})), true),
            (with(json!({"running": {}})), false),
        ] {
            assert_eq!(skips_spec(&pipeline, &status), skips && !echo, "{status}");
            let mut pod = Object::clone(stored(&twin).object());
            pod.set(&["status"], status.clone());
            let expected = whole.write(Term(1), SOURCE, write("a", WriteKind::UpdateStatus(pod))).await;
            let replace = WriteKind::ReplaceStatus { version: stored(&pipeline).revision(), status };
            assert_eq!(outcome(partial.write(Term(1), SOURCE, write("a", replace)).await), outcome(expected));
        }
    }
}

#[tokio::test]
async fn a_spec_that_lacks_a_default_is_decoded() {
    let (pipeline, client) = start(false).await;
    let record = client.write(Term(1), SOURCE, create("a", "nodeName", &json!("n1"))).await.expect("created");
    let status = json!({"phase": "Running"});
    assert!(skips_spec(&pipeline, &status));
    let mut pod = Object::clone(record.object());
    pod.remove(&["spec", "dnsPolicy"]);
    let ops = vec![Op::Put(record.key().clone(), Draft::encode(&pod))];
    let txn = Txn { request_id: RequestId(1), actor_term: None, preconditions: Vec::new(), ops };
    pipeline.store().propose(txn, Duration::from_secs(5)).await.expect("stored");
    assert!(!skips_spec(&pipeline, &status));
}
