//! Controllers that work for programs of others: attachers of volumes, network
//! plugins, kubelets, authors of custom resources. On simulated nodes; the test
//! plays the others.

use std::collections::BTreeSet;

use barque_tests::{Client, Cluster, Options, Suite, eventually};
use serde_json::{Value, json};

const NODES: usize = 2;
const DRIVER: &str = "disks.example.com";
const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1beta1/storageversionmigrations";

#[tokio::test(flavor = "multi_thread")]
async fn on_simulated_nodes() {
    let config =
        "podNetworks: {clusterCidrs: [10.244.0.0/16, 'fd00:10:244::/48']}\nvolumes: {nfs: 'files.invalid:/srv'}\n";
    let cluster = Cluster::start(Options { masters: 1, ..Options::simulated(NODES as u32) }.config(config)).await;
    cluster.await_nodes(NODES).await;
    let mut suite = Suite::new();
    suite.case("nodes get addresses for Pods, and advice", nodes(&cluster)).await;
    suite.case("a volume is attached while a Pod needs it", attached(&cluster)).await;
    suite.case("objects are stored in the new version", migrated(&cluster)).await;
    suite.case("a claim of the class nfs is bound, and reclaimed by a node", nfs_claim(&cluster)).await;
    suite.finish();
}

async fn read(client: &Client, path: &str) -> Value {
    client.get(path).await.unwrap().expect(200).json()
}

async fn create(client: &Client, path: &str, object: &Value) -> Value {
    client.post(path, object).await.unwrap().expect(201).json()
}

async fn change(client: &Client, path: &str, patch: &Value) {
    let _ = client.patch(path, "merge", patch).await.unwrap().expect(200);
}

async fn nodes(cluster: &Cluster) {
    let client = cluster.client();
    eventually("each node has its own blocks", || async {
        let list = read(&client, "/api/v1/nodes").await;
        let nodes = list["items"].as_array().unwrap();
        let blocks: BTreeSet<&str> = nodes
            .iter()
            .filter_map(|node| node["spec"]["podCIDRs"].as_array())
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        let advised = nodes.iter().all(|node| node["metadata"]["annotations"]["node.alpha.kubernetes.io/ttl"] == "0");
        let right =
            blocks.len() == 2 * NODES && blocks.contains("10.244.0.0/24") && blocks.contains("fd00:10:244::/64");
        if right && advised { Ok(()) } else { Err(list["items"].to_string()) }
    })
    .await;
}

/// Simulated nodes contact no server.
async fn nfs_claim(cluster: &Cluster) {
    let (client, namespace) = (cluster.client(), cluster.namespace("nfs").await);
    let claims = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
    let spec = json!({
        "storageClassName": "nfs", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}},
    });
    let created = create(&client, &claims, &json!({"metadata": {"name": "shared"}, "spec": spec})).await;
    let name = format!("pvc-{}", created["metadata"]["uid"].as_str().unwrap());
    let (claim, volume) = (format!("{claims}/shared"), format!("/api/v1/persistentvolumes/{name}"));
    eventually("the claim is bound", || async {
        let status = read(&client, &claim).await["status"].clone();
        if status["phase"] == "Bound" { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    let source = json!({"server": "files.invalid", "path": format!("/srv/{namespace}_shared_{name}")});
    assert_eq!(read(&client, &volume).await["spec"]["nfs"], source);
    let _ = client.delete(&claim).await.unwrap().expect(200);
    eventually("the volume is gone", || async {
        let response = client.get(&volume).await.unwrap();
        if response.status == 404 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

async fn attached(cluster: &Cluster) {
    let (client, namespace) = (cluster.client(), cluster.namespace("attach").await);
    let node = read(&client, "/api/v1/nodes").await["items"][0]["metadata"]["name"].as_str().unwrap().to_owned();
    let node_path = format!("/api/v1/nodes/{node}");
    let managed =
        json!({"metadata": {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}});
    change(&client, &node_path, &managed).await;
    let volume = format!("volume-{namespace}");
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "persistentVolumeReclaimPolicy": "Retain",
        "csi": {"driver": DRIVER, "volumeHandle": volume}, "claimRef": {"namespace": namespace, "name": "data"},
    });
    create(&client, "/api/v1/persistentvolumes", &json!({"metadata": {"name": volume}, "spec": spec})).await;
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": "",
        "volumeName": volume,
    });
    let claims = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
    create(&client, &claims, &json!({"metadata": {"name": "data"}, "spec": spec})).await;
    let spec = json!({
        "nodeSelector": {"kubernetes.io/hostname": node}, "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "image": "i", "volumeMounts": [{"name": "v", "mountPath": "/data"}]}],
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}],
    });
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    create(&client, &pods, &json!({"metadata": {"name": "p"}, "spec": spec})).await;

    let asked = || async {
        let list = read(&client, ATTACHMENTS).await;
        let mut all = list["items"].as_array().unwrap().iter();
        all.find(|object| object["spec"]["source"]["persistentVolumeName"] == volume.as_str()).cloned()
    };
    let attachment = eventually("the driver is asked", || async { asked().await.ok_or("nobody asks") }).await;
    assert_eq!((&attachment["spec"]["attacher"], &attachment["spec"]["nodeName"]), (&json!(DRIVER), &json!(node)));
    let path = format!("{ATTACHMENTS}/{}", attachment["metadata"]["name"].as_str().unwrap());
    change(&client, &format!("{path}/status"), &json!({"status": {"attached": true}})).await;
    let name = format!("kubernetes.io/csi/{DRIVER}^{volume}");
    eventually("the node knows", || async {
        let shown = read(&client, &node_path).await["status"]["volumesAttached"].clone();
        if shown[0]["name"] == name.as_str() { Ok(()) } else { Err(shown.to_string()) }
    })
    .await;
    change(&client, &format!("{node_path}/status"), &json!({"status": {"volumesInUse": [name]}})).await;
    let _ = client.delete(&format!("{pods}/p")).await.unwrap().expect(200);
    eventually("the Pod is gone", || async {
        let status = client.get(&format!("{pods}/p")).await.unwrap().status;
        if status == 404 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    assert!(asked().await.is_some(), "the node still has it mounted");
    change(&client, &format!("{node_path}/status"), &json!({"status": {"volumesInUse": null}})).await;
    eventually("it is detached", || async { asked().await.map_or(Ok(()), |object| Err(object.to_string())) }).await;
}

/// A definition of which one version is stored.
fn definition(group: &str, versions: &[(&str, bool)]) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let version =
        |(name, stored): &(&str, bool)| json!({"name": name, "served": true, "storage": stored, "schema": schema});
    let names = json!({"plural": "ships", "singular": "ship", "kind": "Ship", "listKind": "ShipList"});
    let versions: Vec<Value> = versions.iter().map(version).collect();
    json!({
        "metadata": {"name": format!("ships.{group}")},
        "spec": {"group": group, "scope": "Cluster", "names": names, "versions": versions},
    })
}

async fn migrated(cluster: &Cluster) {
    let client = cluster.client();
    let group = format!("{}.example.com", barque_tests::unique("fleet"));
    let path = format!("{DEFINITIONS}/ships.{group}");
    create(&client, DEFINITIONS, &definition(&group, &[("v1", true)])).await;
    let ships = |version: &str| format!("/apis/{group}/{version}/ships");
    eventually("ships are served", || async {
        let answer = client.post(&ships("v1"), &json!({"metadata": {"name": "barque"}, "masts": 3})).await.unwrap();
        if answer.status == 201 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    change(&client, &path, &definition(&group, &[("v1", false), ("v2", true)])).await;
    eventually("the new version is served", || async {
        let status = client.get(&ships("v2")).await.unwrap().status;
        if status == 200 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    let before = read(&client, &format!("{}/barque", ships("v2"))).await;

    let migration = json!({"metadata": {"name": group}, "spec": {"resource": {"group": group, "resource": "ships"}}});
    create(&client, MIGRATIONS, &migration).await;
    eventually("the migration succeeds", || async {
        let status = read(&client, &format!("{MIGRATIONS}/{group}")).await["status"].clone();
        let succeeded = json!(["Succeeded", "True"]);
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let found = conditions.any(|c| json!([c["type"], c["status"]]) == succeeded);
        if found { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    let after = read(&client, &format!("{}/barque", ships("v2"))).await;
    assert_ne!(before["metadata"]["resourceVersion"], after["metadata"]["resourceVersion"], "it was written again");
    assert_eq!(after["masts"], 3);

    // Now nothing needs the old version.
    change(&client, &format!("{path}/status"), &json!({"status": {"storedVersions": ["v2"]}})).await;
    change(&client, &path, &definition(&group, &[("v2", true)])).await;
    eventually("the old version is gone", || async {
        let status = client.get(&ships("v1")).await.unwrap().status;
        if status == 404 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    assert_eq!(read(&client, &format!("{}/barque", ships("v2"))).await["masts"], 3);
    for path in [path, format!("{MIGRATIONS}/{group}")] {
        let _ = client.delete(&path).await.unwrap().expect(200);
    }
}
