//! The fenced Pods that a host path keeps from failing over. No I/O.

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::fencing::ANNOTATION;
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::uniqueness::Tie;
use barque_api::volume_properties::SCRATCH_REMEDY;
use barque_runtime::twins;
use barque_store::{Record, Snapshot};

use super::conditions::quote;

fn local_path(snapshot: &Snapshot, record: &Record) -> Option<String> {
    // Most Pods have not opted in, and need not be decoded.
    let may_be_fenced = std::str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(ANNOTATION));
    if !may_be_fenced || !twins::may_be_writing(snapshot, record) {
        return None;
    }
    let pod = record.typed::<Pod>().ok()?;
    let Tie::HostPath(path) = twins::tie(snapshot, &pod)? else { return None };
    Some(path)
}

/// It takes a look at all Pods. A team can cause it, so it notifies nobody.
pub fn blocked(snapshot: &Snapshot) -> Option<Finding> {
    let (mut names, mut texts, mut places) = (Vec::new(), Vec::new(), Vec::new());
    for record in snapshot.list("pods", None) {
        let Some(path) = local_path(snapshot, record) else { continue };
        let name = format!("{}/{}", record.key().object.namespace, record.key().object.name);
        texts.push(format!("{name} ({})", quote(&path)));
        names.push(name);
        places.push(format!("{} {path}", record.key().object.namespace));
    }
    (!names.is_empty()).then(|| {
        let pods = abridged(texts);
        let problem =
            format!("fenced Pods would not fail over, because a hostPath is on their node's own disk: {pods}");
        let remedy = format!("move the path to shared storage; {SCRATCH_REMEDY}");
        Finding::new(Area::Workloads, problem, remedy)
            .coded("FailoverBlocked", Severity::Info)
            .shared_by(names)
            .affecting(places)
    })
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_running_pod_is_named_until_its_path_is_listed() {
        for (phase, listed, expected) in [("Running", "", true), ("Running", "/c", false), ("Succeeded", "", false)] {
            let storage = json!({"barque.dev/storage": r#"{"data": {"/c": "ownDisk"}}"#});
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n", "annotations": storage}});
            let annotations = json!({ANNOTATION: "fence", "barque.dev/shared-paths": listed});
            let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "u",
                "controller": true});
            let pod = json!({
                "apiVersion": "v1", "kind": "Pod", "status": {"phase": phase},
                "metadata": {"namespace": "a", "name": "db-0", "annotations": annotations, "ownerReferences": [owner]},
                "spec": {
                    "nodeName": "n", "volumes": [{"name": "v", "hostPath": {"path": "/c"}}],
                    "containers": [{"name": "db", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
                },
            });
            let mut snapshot = Snapshot::default();
            for (key, object) in [(Key::new("nodes", "", "n"), node), (Key::new("pods", "a", "db-0"), pod)] {
                snapshot.stage(&Op::Put(key, Draft::encode(&Object::from_value(object).unwrap())));
            }
            let is_named = blocked(&snapshot).is_some_and(|it| it.problem.ends_with("a/db-0 (/c)"));
            assert_eq!(is_named, expected, "{phase} {listed}");
        }
    }
}
