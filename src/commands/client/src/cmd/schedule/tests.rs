//! Recorded clusters, looked at offline.

use barque_scheduler::config_file;

use super::*;

const SNAPSHOT: &str = "
apiVersion: v1
kind: List
items:
- {kind: Node, metadata: {name: a}, status: {allocatable: {cpu: '2', memory: 4Gi, pods: '10'}}}
- {kind: Node, metadata: {name: b}, spec: {unschedulable: true}, status: {allocatable: {cpu: '2', memory: 4Gi, pods: '10'}}}
- kind: Pod
  metadata: {name: runs, namespace: default, uid: '1'}
  spec: {nodeName: a, containers: [{name: c, resources: {requests: {cpu: '1'}}}]}
---
kind: Pod
metadata: {name: waits, namespace: default, uid: '2'}
spec: {containers: [{name: c, resources: {requests: {cpu: '1500m'}}}]}
---
kind: Pod
metadata: {name: fits, namespace: default, uid: '3'}
spec: {containers: [{name: c, resources: {requests: {cpu: '1'}}}]}
";

fn snapshot() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("snapshot.yaml");
    std::fs::write(&path, SNAPSHOT).unwrap();
    (directory, path)
}

#[test]
fn a_recorded_cluster_is_planned_offline() {
    let (_directory, path) = snapshot();
    let state = || load(read_objects(&path).unwrap(), Arc::default()).unwrap();
    let replayed = replay(state(), false);
    assert_eq!(replayed.bound, [Placement { pod: "default/fits".into(), node: "a".into(), reason: String::new() }]);
    assert!(replayed.waiting[0].reason.contains("1 Insufficient cpu, 1 node(s) were unschedulable"));
    let shown = text::replayed(&replayed);
    assert!(shown.ends_with("1 bound, 1 waiting\n"), "{shown}");
    assert_eq!(replay(state(), true).bound.len(), 2);
}

#[tokio::test]
async fn a_pod_of_a_template_is_explained_offline() {
    let (directory, path) = snapshot();
    let file = directory.path().join("web.yaml");
    let deployment = "{kind: Deployment, metadata: {name: web}, spec: {template: {spec: {containers: [{name: c}]}}}}";
    std::fs::write(&file, deployment).unwrap();
    let explain = |name: Option<&str>, file: Option<PathBuf>| {
        let (path, name) = (path.clone(), name.map(ToOwned::to_owned));
        async move { explained(&RemoteArgs::default(), Arc::default(), name, file.as_deref(), None, Some(&path)).await }
    };
    let explained = explain(None, Some(file)).await.unwrap();
    assert_eq!((explained.pod.as_str(), explained.nodes[0].node.as_str()), ("default/web-0", "a"));
    assert_eq!(explained.nodes[1].rejected[0].plugin, "NodeUnschedulable");
    let shown = text::explanation(&explained);
    assert!(shown.starts_with("default/web-0 (default-scheduler): goes to a\n"), "{shown}");
    assert!(shown.contains("NodeResourcesFit*1") && shown.contains("REJECTED BY"), "{shown}");
    let running = explain(Some("runs"), None).await.unwrap();
    assert!(!running.nodes[0].scores.is_empty(), "as if it did not run yet");
    assert!(explain(Some("gone"), None).await.unwrap_err().to_string().contains("there is no Pod default/gone"));
}

#[test]
fn the_defaults_that_kube_scheduler_writes_out_are_ours() {
    let written = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/data/kube-scheduler.yaml");
    let options = config_file::options(Some(&written)).unwrap();
    assert_eq!(options.profiles, Arc::default());
}

/// Keeps out a sample that rotted.
#[test]
fn the_sample_configuration_is_valid() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../cluster-configs/scheduler/packing.yaml");
    let options = config_file::options(Some(&sample)).unwrap();
    assert_eq!(options.profiles.position("packing"), Some(1));
    assert!(config_file::options(Some(Path::new("/nowhere"))).is_err());
}
