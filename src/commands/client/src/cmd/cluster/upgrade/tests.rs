use std::time::Duration;

use barque_api::Object;
use barque_config::generations;
use barque_teams::{INGRESSES, SERVICES};
use clap::{Args as _, Command};
use serde_json::{Value, json};

use super::changes::VOLUMES;
use super::report::Report;
use super::{UpgradeArgs, preflight};
use crate::cmd::cluster::flagz::Flags;
use crate::cmd::cluster::mock;

/// `options` override `defaults: 4`.
fn report(version: &str, options: &[(&str, &str)]) -> Report {
    let mut flags = Flags::from([("defaults".to_owned(), "4".to_owned())]);
    flags.extend(options.iter().map(|&(option, value)| (option.to_owned(), value.to_owned())));
    let mut report = Report::default();
    report.add_version("master m1", version);
    report.add_version("master m2", env!("CARGO_PKG_VERSION"));
    report.select(Some(&flags));
    report
}

fn object(kind: &str, annotations: Value, spec: Value) -> Value {
    json!({"kind": kind, "metadata": {"namespace": "shop", "name": "a", "annotations": annotations}, "spec": spec})
}

/// The codes of the changes that name a member of a release.
fn codes(mut report: Report, storage: &str, object: &Value) -> String {
    let volume = json!({"spec": {"hostPath": {"path": "/db"}, "claimRef": {"namespace": "shop", "name": "db"}}});
    report.inspect(VOLUMES, Object::from_value(volume).unwrap());
    report.members.insert([storage, "shop", "a"].map(str::to_owned), "web".to_owned());
    report.inspect(storage, Object::from_value(object.clone()).unwrap());
    let document = report.json();
    let named = document["changes"].as_array().unwrap().iter().filter(|it| it["objects"] != json!([]));
    named.map(|it| it["code"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

#[test]
fn from_0_3_only_affected_objects_are_named() {
    let pod = |annotations: Value, source: &str, volume: Value| {
        let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        object("Pod", annotations, json!({"containers": [container], "volumes": [{"name": "v", source: volume}]}))
    };
    let owned = |mut pod: Value, kind: &str| {
        pod["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "u", "controller": true}]);
        pod
    };
    let fenced = |shared: &str| json!({"barque.dev/failover": "fence", "barque.dev/shared-paths": shared});
    let cache = |annotations: Value| pod(annotations, "hostPath", json!({"path": "/cache"}));
    let claimant = pod(fenced(""), "persistentVolumeClaim", json!({"claimName": "db"}));
    let job = |annotations: Value, source: &str| {
        object("Job", annotations, json!({"template": pod(json!({}), source, json!({"name": "x"}))}))
    };
    let role = |group: &str| json!({"rules": [{"apiGroups": [group], "resources": ["*"], "verbs": ["use"]}]});
    let fallback = json!({"traefik.ingress.kubernetes.io/router.priority": "1"});
    for (storage, object, expected) in [
        ("secrets", object("Secret", json!({"helm.sh/hook": "post-install"}), Value::Null), "HookPhases"),
        ("jobs.batch", job(json!({"helm.sh/hook": "pre-install"}), "configMap"), ""),
        ("jobs.batch", job(json!({"barque.dev/run-first": "true"}), "configMap"), "JobInputs"),
        ("jobs.batch", job(json!({"barque.dev/run-first": "true"}), "emptyDir"), ""),
        ("deployments.apps", object("Deployment", json!({}), json!({"template": cache(fenced(""))})), "FencedHostPath"),
        ("pods", owned(cache(fenced("")), "ReplicaSet"), ""),
        ("pods", owned(claimant, "StatefulSet"), "FencedHostPath"),
        ("pods", cache(fenced("/cache")), ""),
        ("pods", pod(json!({}), "cephfs", json!({"monitors": []})), "InlineVolumes"),
        (VOLUMES, json!({"spec": {"rbd": {}}}), "PersistentVolumes"),
        ("pods", cache(json!({"barque.dev/backup-command": "dump | gzip"})), "BackupPipeline"),
        ("pods", cache(json!({"barque.dev/backup-command": "dump || exit 1"})), ""),
        ("roles.rbac.authorization.k8s.io", role("barque.dev"), "NfsRight"),
        ("roles.rbac.authorization.k8s.io", role("*"), ""),
        (INGRESSES, object("Ingress", fallback, json!({"rules": [{"host": "*.a.test"}]})), "WildcardLosesNames"),
    ] {
        assert_eq!(codes(report("0.3.0", &[]), storage, &object), expected, "{object}");
        assert_eq!(codes(report("0.5.0", &[]), storage, &object), "", "{object}");
    }
}

#[test]
fn from_0_4_the_options_decide() {
    let wildcard = object("Ingress", json!({}), json!({"rules": [{"host": "*.a.test"}]}));
    for (options, expected) in [
        (vec![], "ReleaseWarnings WildcardRegainsNames"),
        (vec![("releases.strict", "true")], "WildcardRegainsNames"),
        (vec![("defaults", "3")], "ReleaseWarnings"),
        (generations::settings_through(5).map(|(option, _)| (option, "false")).collect(), "ReleaseWarnings"),
        (generations::settings_through(5).collect(), ""),
    ] {
        assert_eq!(codes(report("0.4.0", &options), INGRESSES, &wildcard), expected, "{options:?}");
    }
    let of_no_release = json!({"metadata": {"namespace": "shop", "name": "b"}});
    assert_eq!(codes(report("0.4.0", &[]), SERVICES, &of_no_release), "");
}

#[test]
fn opt_outs_and_bad_conditions_are_named_from_both_releases() {
    let kept = json!({"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"});
    let deployment = |own: Value, of_pods: &Value| {
        object("Deployment", own, json!({"template": {"metadata": {"annotations": of_pods}}}))
    };
    let node = |annotations: Value, deadlock: &str| {
        let conditions = json!([{"type": "Ready", "status": "True"}, {"type": "KernelDeadlock", "status": deadlock}]);
        json!({"kind": "Node", "metadata": {"name": "a", "annotations": annotations}, "status": {"conditions": conditions}})
    };
    for (storage, object, expected) in [
        ("deployments.apps", deployment(json!({}), &kept), "WorkloadOptOuts"),
        ("deployments.apps", deployment(kept.clone(), &json!({})), "WorkloadOptOuts"),
        ("deployments.apps", deployment(json!({"barque.dev/rebalance": "true"}), &kept), ""),
        ("nodes", node(json!({"karpenter.sh/do-not-disrupt": "true"}), "False"), "NodeOptOuts"),
        ("nodes", node(json!({}), "True"), "NodesRankedLast"),
        ("nodes", node(json!({}), "False"), ""),
    ] {
        for version in ["0.3.0", "0.4.0"] {
            assert_eq!(codes(report(version, &[]), storage, &object), expected, "{version}: {object}");
        }
    }
}

#[tokio::test]
async fn what_is_unknown_is_never_unaffected() {
    let remote = mock::way_to(&mock::master(403, &json!({"message": "forbidden"})).await);
    for report in [report("", &[]), report("0.2.0", &[]), preflight::run(&remote, Duration::from_secs(30)).await] {
        let text = report.text();
        assert!(text.contains("could not check") && !text.contains("No object"), "{text}");
    }
}

#[test]
fn only_a_dry_run_needs_no_goal() {
    for (line, is_valid) in [
        ("upgrade --dry-run", true),
        ("upgrade --dry-run --restart-only", true),
        ("upgrade", false),
        ("upgrade --abort --restart-only", false),
    ] {
        let parsed = UpgradeArgs::augment_args(Command::new("upgrade")).try_get_matches_from(line.split(' '));
        assert_eq!(parsed.is_ok(), is_valid, "{line}");
    }
}
