//! Pods that share a template are stored as if created one by one.

use barque_runtime::Client;
use barque_store::Term;
use serde_json::json;

use super::twins::{SOURCE, create, outcome, start};
use crate::pipeline::RequestContext;
use crate::pipeline::template::Item;

#[tokio::test]
async fn a_batch_stores_the_same_bytes_as_single_creates() {
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let volumes = json!([
        {"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}},
        {"name": "w", "persistentVolumeClaim": {"claimName": "b-v"}},
    ]);
    for (field, value, created) in [
        (
            "containers",
            json!([{"name": "c", "image": "i", "args": ["<&>"], "resources": {"limits": {"cpu": "0.5"}}}]),
            3,
        ),
        ("schedulingGates", json!([{"name": "gate"}]), 3),
        ("volumes", volumes, 2),
        ("restartPolicy", json!("Sometimes"), 0),
        ("unknown", json!(1), 0),
    ] {
        for echo in [false, true] {
            let ((_, batched), (_, single)) = (start(echo).await, start(echo).await);
            let mut writes = Vec::from(["a", "b", "_", "c"].map(|name| create(name, field, &value)));
            writes.push(create("d", "hostname", &json!("other")));
            let results = batched.write_all(Term(1), SOURCE, writes.clone()).await;
            assert_eq!(results.iter().flatten().count(), created + 1, "{field}: {results:?}");
            for (write, result) in writes.into_iter().zip(results) {
                assert_eq!(outcome(result), outcome(single.write(Term(1), SOURCE, write).await), "{field}");
            }
        }
    }
}

#[tokio::test]
async fn validation_is_reused_only_for_an_equal_pod() {
    let (pipeline, _) = start(false).await;
    let writes = Vec::from(["a", "b"].map(|name| create(name, "hostname", &json!("host"))));
    for item in pipeline.share_templates(&RequestContext::internal("test", None), writes) {
        let Item::Replica(template, name) = item else { panic!("the template is not shared") };
        let written = pipeline.create_replica(&template, &name).await.expect("created");
        let mut pod = barque_api::Object::clone(written.record.object());
        pod.remove(&["metadata", "resourceVersion"]);
        assert!(template.is_known_valid(&pod));
        pod.set(&["spec", "hostname"], json!("HOST"));
        assert!(!template.is_known_valid(&pod));
    }
}
