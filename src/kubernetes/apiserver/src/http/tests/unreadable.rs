//! Objects that some decoder rejects: new ones are refused, and those that an
//! earlier version stored can be read in every form, changed and deleted.

use axum::body::Body;
use barque_api::patch::PatchType;
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::{DeleteOptions, Door, Patch};
use barque_store::Limits;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::http::decode_protobuf;
use crate::options::ServerOptions;
use crate::testing::{Cluster, config_map, pod, request};

const RESERVED: &str = "$serde_json::private::RawValue";
const PODS: &str = "/api/v1/namespaces/default/pods";
const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const YAML: &str = "application/yaml";
const FORMS: [&str; 5] = [
    "application/json",
    "application/json;as=Table;v=v1;g=meta.k8s.io",
    "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io",
    YAML,
    PROTOBUF,
];

fn nested(levels: usize) -> Value {
    (0..levels).fold(json!(1), |inner, _| json!({"a": inner}))
}

fn pod_with(attributes: Value) -> Value {
    let mut object = pod("odd");
    object["spec"]["volumes"] =
        json!([{"name": "v", "csi": {"driver": "example.com", "volumeAttributes": attributes}}]);
    object
}

fn revision(data: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": {"name": "odd"}, "revision": 1, "data": data})
}

async fn plant(cluster: &Cluster, storage: &str, mut object: Value) {
    object["metadata"] = json!({"name": "odd", "namespace": "default", "uid": "u", "labels": {"app": "web"}});
    cluster.put(storage, "default", object).await;
}

#[tokio::test]
async fn no_write_stores_what_a_reader_would_reject() {
    let cluster = Cluster::start().await;
    assert!(cluster.post(PODS, pod_with(json!({RESERVED: "text"}))).await.message().contains("are reserved"));
    cluster.post(PODS, pod("odd")).await.expect(201);
    let binding = json!({"metadata": {"name": "odd", "annotations": {RESERVED: "1"}}, "target": {"name": "n"}});
    assert!(cluster.post(&format!("{PODS}/odd/binding"), binding).await.message().contains("are reserved"));
    let early = json!({"status": {"startTime": "0000-01-01T00:00:00+01:00"}});
    let error = cluster.merge("pods", "odd", Door::Status, early).await.unwrap_err();
    assert!(error.message.contains("year out of range"), "{error}");

    cluster.post(REVISIONS, revision(nested(60))).await.expect(201);
    let target = cluster.target("controllerrevisions.apps", "default", "odd");
    for (value, message) in [
        (json!({RESERVED: "1"}), "are reserved"),
        (nested(50), "levels deep"),
        (Value::Array(vec![Value::Null; 80_000]), "too many values"),
    ] {
        let body = json!([{"op": "add", "path": format!("/data{}", "/a".repeat(60)), "value": value}]);
        let patch = Patch { kind: PatchType::Json, body };
        let error = cluster.pipeline.patch(&Cluster::context(), &target, Door::Main, &patch).await.unwrap_err();
        assert!(error.message.contains(message), "{error}");
    }
}

#[tokio::test]
async fn stored_objects_fail_no_list_or_watch_and_can_be_deleted() {
    let cluster = Cluster::start().await;
    for (storage, path, object) in [
        ("pods", PODS, pod_with(json!({RESERVED: "text"}))),
        ("pods", PODS, pod_with(json!({"of the wrong type": []}))),
        ("controllerrevisions.apps", REVISIONS, revision(nested(135))),
        ("controllerrevisions.apps", REVISIONS, revision(json!({"a": [f64::MAX, f64::MIN, 5e-324, u64::MAX]}))),
    ] {
        plant(&cluster, storage, object).await;
        let has_object = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains("odd");
        for form in FORMS {
            let get = |query: &str, form: &str| {
                request(Method::GET, &format!("{path}{query}"), &[("accept", form)], Body::empty())
            };
            let single = form.replace("List", "");
            for (query, form) in [("?pretty=true", form), ("?labelSelector=app%3Dweb", form), ("/odd", single.as_str())]
            {
                let answer = cluster.send(get(query, form)).await;
                assert!(answer.code == 200 && has_object(&answer.bytes), "{query} {form}: {:?}", answer.bytes);
            }
            if form != YAML {
                let mut watch = cluster.open(get("?watch=1&labelSelector=app%3Dweb", &single)).await.into_body();
                let event = watch.frame().await.unwrap().unwrap().into_data().unwrap();
                assert!(has_object(&event), "{form}: {event:?}");
            }
        }
        let delete = request(Method::DELETE, &format!("{path}/odd"), &[("accept", PROTOBUF)], Body::empty());
        let answer = cluster.send(delete).await;
        assert_eq!(answer.code, 200, "{:?}", answer.bytes);
        decode_protobuf(&answer.bytes).unwrap();
        assert_eq!(cluster.find(storage, "default", "odd"), None);
    }
}

#[tokio::test]
async fn stored_objects_keep_their_content_through_updates() {
    let (cluster, storage) = (Cluster::start().await, "controllerrevisions.apps");
    for data in [json!({RESERVED: "text"}), json!({RESERVED: "{}"}), nested(135)] {
        plant(&cluster, storage, revision(data.clone())).await;
        let finalize =
            |names: Value| cluster.merge(storage, "odd", Door::Main, json!({"metadata": {"finalizers": names}}));
        finalize(json!(["example.com/a"])).await.unwrap();
        cluster.delete(storage, "odd", DeleteOptions::default()).await.unwrap();
        assert_eq!(cluster.find(storage, "default", "odd").unwrap()["data"], data);
        assert!(finalize(Value::Null).await.unwrap().removed);
    }
}

#[tokio::test]
async fn an_object_at_the_size_limit_can_be_deleted() {
    let options = PipelineOptions { max_object_bytes: 4_000, ..PipelineOptions::default() };
    let cluster = Cluster::with(options, ServerOptions::default(), Limits::default()).await;
    let mut object = config_map("a");
    object["metadata"]["finalizers"] = json!(["example.com/a"]);
    let size = cluster.create("configmaps", object).await.unwrap().record.bytes().len();
    let filling = json!({"data": {"key": "x".repeat(4_000 - size)}});
    cluster.merge("configmaps", "a", Door::Main, filling).await.unwrap();
    let marked = cluster.delete("configmaps", "a", DeleteOptions::default()).await.unwrap();
    assert!(marked.record.bytes().len() > 4_000);
}

/// Without `float_roundtrip`, `serde_json` changes the last digit of these.
#[tokio::test]
async fn floats_are_stored_as_sent() {
    let cluster = Cluster::start().await;
    let floats = ["901.5260301538721", "30.011746787293074"].map(|text| text.parse::<f64>().unwrap());
    let data = json!({"floats": floats});
    cluster.post(REVISIONS, revision(data.clone())).await.expect(201);
    assert_eq!(cluster.find("controllerrevisions.apps", "default", "odd").unwrap()["data"], data);
}
