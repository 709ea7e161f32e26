//! Beyond the storage quota growth is refused; reads, failover and deletions go on.

use barque_tests::{Client, Cluster, Options, eventually};
use serde_json::json;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const CONFIGMAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn await_status(client: &Client, path: &str, status: u16) {
    eventually(&format!("{path} answers {status}"), || async {
        let response = client.get(path).await.map_err(|error| error.to_string())?;
        if response.status == status { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

/// Creates objects whose deletion takes writes, and returns the paths that delete them.
pub(crate) async fn create_deletable(cluster: &Cluster) -> Vec<String> {
    let client = cluster.client();
    let namespace = cluster.namespace("doomed").await;
    let (pods, apps) =
        (format!("/api/v1/namespaces/{namespace}/pods"), format!("/apis/apps/v1/namespaces/{namespace}/replicasets"));
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    let _ = client.post(&pods, &json!({"metadata": {"name": "p"}, "spec": spec})).await.unwrap().expect(201);
    for name in ["foreground", "orphan"] {
        let template = json!({"metadata": {"labels": {"app": name}}, "spec": spec});
        let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
        let _ = client.post(&apps, &json!({"metadata": {"name": name}, "spec": spec})).await.unwrap().expect(201);
    }
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let names = json!({"plural": "widgets", "kind": "Widget"});
    let spec = json!({"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]});
    let _ = client
        .post(CRDS, &json!({"metadata": {"name": "widgets.example.com"}, "spec": spec}))
        .await
        .unwrap()
        .expect(201);
    let widgets = "/apis/example.com/v1/widgets";
    await_status(&client, widgets, 200).await;
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}});
    let _ = client.post(widgets, &widget).await.unwrap().expect(201);
    eventually("the Pods run", || async {
        let running = client.get(&format!("{pods}?fieldSelector=status.phase%3DRunning")).await.unwrap();
        if running.json()["items"].as_array().map(Vec::len) == Some(3) { Ok(()) } else { Err(running.text()) }
    })
    .await;
    vec![
        format!("{pods}/p"),
        format!("{apps}/foreground?propagationPolicy=Foreground"),
        format!("{apps}/orphan?propagationPolicy=Orphan"),
        format!("{CRDS}/widgets.example.com"),
        format!("/api/v1/namespaces/{namespace}"),
    ]
}

/// Deletes each object and waits until it is gone.
pub(crate) async fn delete_to_completion(client: &Client, paths: &[String]) {
    for path in paths {
        let _ = client.delete(path).await.unwrap().expect(200);
        await_status(client, path.split('?').next().unwrap(), 404).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn growth_is_refused_until_objects_are_deleted() {
    let cluster = Cluster::start(Options::simulated(1).config("storage: { quotaMib: 1 }\n")).await;
    let deletable = create_deletable(&cluster).await;
    let client = cluster.client_of(&cluster.follower().await);
    // This also uses up the headroom: no deletion may depend on it.
    let data = json!({"a": "x".repeat(1_000_000)});
    let large = json!({"metadata": {"name": "large", "annotations": {"a": "x".repeat(200_000)}}, "data": data});
    let _ = client.post(CONFIGMAPS, &large).await.unwrap().expect(201);
    let small = json!({"metadata": {"name": "small"}});
    let refused = client.post(CONFIGMAPS, &small).await.unwrap();
    assert!(refused.json()["message"].as_str().unwrap().starts_with("the storage quota is exceeded"));
    refused.expect_reason(507, "InsufficientStorage");

    let status = client.get("/barque/v1/cluster").await.unwrap().expect(200).json();
    assert_eq!(status["storage"]["quotaBytes"], 1 << 20, "{status}");
    assert!(status["problems"].to_string().contains("storage quota"), "{status}");
    let metrics = client.get("/metrics").await.unwrap().expect(200).text();
    assert!(metrics.contains("barque_storage_quota_bytes 1048576"));

    cluster.kill(&cluster.leader().await).await;
    let large = format!("{CONFIGMAPS}/large");
    await_status(&client, &large, 200).await;
    delete_to_completion(&client, &deletable).await;
    let _ = client.post(CONFIGMAPS, &small).await.unwrap().expect(507);
    let _ = client.delete(&large).await.unwrap().expect(200);
    let _ = client.post(CONFIGMAPS, &small).await.unwrap().expect(201);
}
