use std::time::Duration;

use barque_admin::remote::RemoteArgs;
use barque_api::traefik::{INGRESS_ROUTES, MIDDLEWARES, RESOURCES};
use barque_api::{Object, crd};
use barque_runtime::ingress::STRICT_MARKER;
use clap::{Args as _, Command};
use serde_json::{Value, json};

use super::checks::{CLAIMS, NETWORK_POLICIES, PODS};
use super::facts::{Facts, Member, NODES};
use super::preflight::Preflight;
use super::report::Report;
use super::{UpgradeArgs, admission, routes};
use crate::cmd::cluster::flagz::Flags;
use crate::cmd::cluster::mock;

const CURRENT: &str = env!("CARGO_PKG_VERSION");
const INGRESSES: &str = "ingresses.networking.k8s.io";
/// The options of a cluster that 0.6.0 created.
const NEW: &str = "defaults=4 dataDir=/var/lib/barque storage.encryptionKeys=/k admission.enable=[] \
    failover.drainUnfitMasters=true failover.rebalance=true failover.replaceStuckPods=true \
    images.copyBetweenNodes=true images.pinComposeProjects=true images.backUp=true images.collectGarbage=true \
    nodes.mountNamespaces=true releases.strict=true teams.wildcardsOwnNames=true traefik.strict=true \
    traefik.internalGuards=true identities.kubernetes=true ports.allAddresses=true";

fn member(is_agent: bool, version: &str) -> Member {
    Member { is_agent, name: "h1".to_owned(), version: version.to_owned(), is_up: true, is_skipped: false }
}

/// Two masters of 0.6.0. The second has these options instead of a new cluster's.
fn cluster(options: &str) -> Facts {
    let old_masters = vec![Flags::default().with(NEW), Flags::default().with(NEW).with(options)];
    Facts { members: vec![member(false, "0.6.0"), member(true, "0.6.0")], old_masters, ..Facts::default() }
}

/// Adds an object of that kind and name, which is `NAMESPACE/NAME` or `NAME`.
fn add(facts: &mut Facts, storage: &str, kind: &str, name: &str, mut object: Value) {
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    object["kind"] = json!(kind);
    for (key, value) in [("namespace", namespace), ("name", name), ("uid", name)] {
        object["metadata"][key] = json!(value);
    }
    facts.add(storage, &Object::from_value(object).unwrap());
}

fn rows(facts: Facts) -> Vec<Value> {
    Report::new(facts, &[]).json()["changes"].as_array().unwrap().clone()
}

/// Each object that stops the upgrade, as `CODE NAME`.
fn stops(facts: Facts) -> Vec<String> {
    let mut found = Vec::new();
    for row in rows(facts).iter().filter(|row| row["stops"] == true) {
        let names = row["objects"].as_array().unwrap().iter().map(|object| object["name"].as_str().unwrap());
        found.extend(names.map(|name| format!("{} {name}", row["code"].as_str().unwrap())));
    }
    found
}

fn add_traefik(facts: &mut Facts, env: Value, flag: &str) {
    let deployment = json!({
        "metadata": {"labels": {"app.kubernetes.io/managed-by": "barque"}},
        "spec": {"template": {"spec": {"containers": [{"env": env, "args": ["--entrypoints.web.address=:80", flag]}]}}},
    });
    add(facts, routes::DEPLOYMENTS, "Deployment", "kube-system/traefik", deployment);
}

#[test]
fn a_cluster_that_0_6_created_or_that_is_upgraded_passes_clean() {
    let mut created = cluster("backup.volumes.enabled=true");
    add_traefik(&mut created, json!([{"name": STRICT_MARKER}]), "");
    let mut half = cluster("");
    half.members.push(member(false, CURRENT));
    let upgraded = Facts { members: vec![member(false, CURRENT), member(true, CURRENT)], ..Facts::default() };
    for facts in [created, half, upgraded] {
        let report = Report::new(facts, &[]);
        assert!(report.obstacles().is_empty() && report.text().starts_with("No object"), "{}", report.text());
    }
}

#[test]
fn a_row_informs_only_a_cluster_that_lacks_its_behaviour() {
    let declined =
        "defaults=1 failover.replacePods=false failover.resetConnections=false failover.terminationDelayMs=0";
    for (code, lacks, has) in [
        ("TraefikRestarts", "traefik.internalGuards=", ""),
        ("TraefikRestarts", "defaults=2", "defaults=3"),
        ("ControllerNames", "identities.kubernetes=false", ""),
        ("FastFailover", "defaults=", "defaults=2"),
        ("FastFailover", "defaults= failover.replacePods=true", declined),
        ("ScheduledBackups", "defaults=2", "defaults=2 backup.enabled=false"),
        ("RecoveryKey", "defaults=2", "defaults=2 storage.encryptionKeys="),
        ("VolumeSizes", "defaults=2", "defaults=3"),
        ("CleanupFinalizer", "defaults=2", "defaults=3"),
        ("ReadWriteOnce", "defaults=3", "defaults=3 failover.enforceReadWriteOnce=false"),
        ("NamespaceIsolation", "defaults=3", r#"defaults=3 admission.disable=["NamespaceIsolation"]"#),
        ("StrictFencing", "defaults=3", ""),
        ("PrivateDataDirectory", "defaults=3 dataDir=/srv", "defaults=3"),
        ("UnfitMasters", "failover.drainUnfitMasters=", "failover.drainUnfitMasters=false"),
        ("StuckPods", "failover.replaceStuckPods=", "failover.replaceStuckPods=false"),
        ("Rebalance", "failover.rebalance=", "failover.rebalance=false"),
        ("ImageCopies", "images.copyBetweenNodes=", "images.copyBetweenNodes=false"),
        ("ImagePins", "images.pinComposeProjects=", "images.pinComposeProjects=false"),
        ("NoSandboxes", "nodes.mountNamespaces=false", ""),
        ("StrictApplies", "releases.strict=false", ""),
        ("TeamPorts", "releases.strict=", "releases.strict=false"),
        ("StrictStatus", "images.backUp=", "images.backUp=false"),
        ("WildcardNames", "teams.wildcardsOwnNames=", "teams.wildcardsOwnNames= releases.strict="),
        ("WildcardNames", "teams.wildcardsOwnNames=false", ""),
        ("ImageBackups", "images.backUp= backup.volumes.enabled=true", "images.backUp="),
        ("BackupVerification", "releases.strict= backup.volumes.enabled=true", "backup.volumes.enabled=true"),
        ("GarbageCollection", "images.collectGarbage=", "images.collectGarbage=false"),
        ("ComposeKeys", "ports.allAddresses=", "ports.allAddresses=false"),
    ] {
        for (options, expected) in [(lacks, true), (has, false)] {
            let mut facts = cluster(options);
            add_traefik(&mut facts, json!([{"name": STRICT_MARKER}]), "");
            let rows = rows(facts);
            assert_eq!(rows.iter().any(|row| row["code"] == code), expected, "{code} with {options}");
            assert!(rows.iter().all(|row| row["stops"] == false), "{options}");
        }
    }
}

#[test]
fn an_old_member_stops_it_unless_it_is_a_skipped_dead_node() {
    for (is_agent, is_up, is_skipped, has_begun, expected) in [
        (false, false, true, true, true),
        (true, false, false, true, true),
        (true, true, true, false, true),
        (true, false, true, false, false),
        (true, true, true, true, false),
    ] {
        let mut facts = cluster("");
        facts.members.push(Member { is_up, is_skipped, ..member(is_agent, "0.5.0") });
        facts.members.extend(has_begun.then(|| member(false, CURRENT)));
        let obstacles = Report::new(facts, &["TooOld".to_owned()]).obstacles();
        assert_eq!(obstacles == ["TooOld"], expected, "{is_agent} {is_up} {is_skipped} {has_begun}");
    }
}

/// Routes with and without a gap, beside the first `definitions` of Traefik's CRDs.
fn with_routes(env: Value, flag: &str, definitions: usize) -> Facts {
    let mut facts = cluster("traefik.strict=");
    add_traefik(&mut facts, env, flag);
    for name in &RESOURCES[..definitions] {
        add(&mut facts, crd::STORAGE, "CustomResourceDefinition", name, json!({}));
    }
    for (name, middlewares) in [("open", ""), ("login", "shop-login@kubernetescrd"), ("typo", "shop-x@kubernetescrd")] {
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web"}}}]);
        let ingress = json!({
            "metadata": {"annotations": {"traefik.ingress.kubernetes.io/router.middlewares": middlewares}},
            "spec": {"rules": [{"host": format!("{name}.test"), "http": {"paths": paths}}]},
        });
        add(&mut facts, INGRESSES, "Ingress", &format!("shop/{name}"), ingress);
    }
    add(&mut facts, MIDDLEWARES, "Middleware", "shop/login", json!({"spec": {"basicAuth": {"secret": "users"}}}));
    assert_eq!(Vec::from_iter(routes::secrets(&facts)), [("shop".to_owned(), "users".to_owned())]);
    add(&mut facts, "secrets", "Secret", "shop/users", json!({"data": {"users": "YTpi"}}));
    for (name, class) in [("shop/ours", ""), ("shop/theirs", "other")] {
        let route = json!({"spec": {"ingressClassName": class, "routes": [{"match": "Host(`admin.test`)"}]}});
        add(&mut facts, INGRESS_ROUTES, "IngressRoute", name, route);
    }
    facts
}

#[test]
fn routes_that_will_be_refused_or_begin_to_be_served_stop_it() {
    let typo = "RoutesRefused ingress/typo";
    let dormant = [typo, "TraefikResources ingressroute/ours", "TraefikResources middleware/login"];
    assert_eq!(stops(with_routes(json!([]), "", 10)), dormant);
    assert_eq!(stops(with_routes(json!([]), "", 9)), ["RoutesRefused ingress/login", typo]);
    assert_eq!(stops(with_routes(json!([]), "--providers.kubernetescrd=true", 10)), [typo]);
    assert!(stops(with_routes(json!([{"name": STRICT_MARKER}]), "", 10)).is_empty());
    let mut foreign = with_routes(json!([]), "", 10);
    add(&mut foreign, routes::DEPLOYMENTS, "Deployment", "kube-system/traefik", json!({}));
    assert!(stops(foreign).is_empty());
}

fn rule(operation: &str, group: &str, resource: &str) -> Value {
    json!([{"operations": [operation], "apiGroups": [group], "resources": [resource]}])
}

fn with_policy(options: &str, rules: &Value, expression: &str, bound: &str) -> Facts {
    let mut facts = cluster(options);
    let spec = json!({"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": expression}]});
    add(&mut facts, admission::INPUTS[2], "Policy", "p", json!({"spec": spec}));
    add(&mut facts, admission::INPUTS[3], "Binding", "b", json!({"spec": {"policyName": bound}}));
    facts
}

const OLD_NAMES: &str = "identities.kubernetes=";
const EXEMPTS_MASTERS: &str = "'system:masters' in request.userInfo.groups";

#[test]
fn admission_rules_stop_it_if_they_tell_the_old_controllers_from_the_new() {
    let pods = rule("CREATE", "", "pods");
    for (rules, expression, expected) in [
        (&pods, EXEMPTS_MASTERS, true),
        (&pods, r#"request.userInfo.username == "system:replicaset-controller""#, true),
        (&pods, "authorizer.group('').resource('pods').check('escalate').allowed()", true),
        (&pods, "request.userInfo.username == 'system:serviceaccount:kube-system:job-controller'", false),
        (&pods, "request.userInfo.username.startsWith('system:') || 'system:nodes' in request.userInfo.groups", false),
        (&rule("*", "*", "*"), EXEMPTS_MASTERS, true),
        (&rule("UPDATE", "", "nodes/status"), EXEMPTS_MASTERS, true),
        (&rule("DELETE", "example.com", "widgets"), EXEMPTS_MASTERS, true),
        (&rule("CREATE", "example.com", "widgets"), EXEMPTS_MASTERS, false),
        (&rule("CREATE", "", "limitranges"), EXEMPTS_MASTERS, false),
        (&rule("*", "", "pods/exec"), EXEMPTS_MASTERS, false),
    ] {
        let policy = stops(with_policy(OLD_NAMES, rules, expression, "p"));
        assert_eq!(policy == ["AdmissionIdentities policy/p"], expected, "{rules} {expression}");
        let mut facts = cluster(OLD_NAMES);
        let webhooks = json!({"webhooks": [{"rules": rules, "matchConditions": [{"expression": expression}]}]});
        add(&mut facts, admission::INPUTS[4], "Webhooks", "w", webhooks);
        assert_eq!(stops(facts) == ["AdmissionIdentities webhooks/w"], expected, "{rules} {expression}");
    }
    assert!(stops(with_policy(OLD_NAMES, &pods, EXEMPTS_MASTERS, "another")).is_empty());
    assert!(stops(with_policy("", &pods, EXEMPTS_MASTERS, "p")).is_empty());
    for (user, expected) in [("system:job-controller", 1), ("alice", 0)] {
        let options = format!(r#"{OLD_NAMES} admission.podSecurity.exemptUsernames=["{user}"]"#);
        assert_eq!(stops(cluster(&options)).len(), expected, "{user}");
    }
}

#[test]
fn a_claim_for_one_node_stops_it_while_several_use_it() {
    for (options, mode, node, phase, expected) in [
        ("defaults=3", "ReadWriteOnce", "h2", "Running", true),
        ("defaults=3", "ReadWriteMany", "h2", "Running", false),
        ("defaults=3", "ReadWriteOnce", "h1", "Running", false),
        ("defaults=3", "ReadWriteOnce", "h2", "Succeeded", false),
        ("defaults=3 failover.enforceReadWriteOnce=false", "ReadWriteOnce", "h2", "Running", false),
    ] {
        let mut facts = cluster(options);
        add(&mut facts, CLAIMS, "Claim", "shop/data", json!({"spec": {"accessModes": [mode]}}));
        for (name, node, phase) in [("shop/a", "h1", "Running"), ("shop/b", node, phase), ("blog/c", "h3", "Running")] {
            let spec = json!({"nodeName": node, "volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]});
            add(&mut facts, PODS, "Pod", name, json!({"spec": spec, "status": {"phase": phase}}));
        }
        assert_eq!(stops(facts) == ["SharedReadWriteOnce claim/data"], expected, "{options} {mode} {node} {phase}");
    }
}

fn add_node(facts: &mut Facts, name: &str, [kind, status, reason]: [&str; 3]) {
    let conditions = json!([{"type": kind, "status": status, "reason": reason}]);
    add(facts, NODES, "Node", name, json!({"status": {"conditions": conditions}}));
}

#[test]
fn an_unproven_watchdog_stops_it_where_fenced_pods_rely_on_it() {
    let mut facts = cluster("");
    for (node, status, reason, failover) in [
        ("relies", "True", "WatchdogUnproven", "fence"),
        ("strict", "False", "WatchdogUnproven", "fence"),
        ("proven", "True", "WatchdogUsable", "fence"),
        ("unfenced", "True", "WatchdogUnproven", ""),
    ] {
        add_node(&mut facts, node, ["WatchdogAvailable", status, reason]);
        let pod = json!({"metadata": {"annotations": {"barque.dev/failover": failover}}, "spec": {"nodeName": node}});
        add(&mut facts, PODS, "Pod", &format!("shop/{node}"), pod);
    }
    assert_eq!(stops(facts), ["UnprovenWatchdog node/relies"]);
}

#[test]
fn a_network_policy_stops_it_if_no_node_enforces_it() {
    for (reason, expected) in [("DockerNetwork", true), ("PodNetworkReady", false)] {
        let mut facts = cluster("");
        add_node(&mut facts, "h1", ["NetworkUnavailable", "False", reason]);
        add(&mut facts, NETWORK_POLICIES, "NetworkPolicy", "shop/deny", json!({}));
        assert_eq!(stops(facts) == ["UnenforcedNetworkPolicies networkpolicy/deny"], expected, "{reason}");
    }
}

#[test]
fn an_obstacle_is_accepted_by_name_and_holds_up_no_upgrade_that_has_begun() {
    let obstacles = |accepted: &[&str], has_begun: bool| {
        let mut facts = with_policy(OLD_NAMES, &rule("CREATE", "", "pods"), EXEMPTS_MASTERS, "p");
        facts.skip("pods", "timed out");
        facts.members.extend(has_begun.then(|| member(false, CURRENT)));
        let report = Report::new(facts, &accepted.iter().map(|code| (*code).to_owned()).collect::<Vec<_>>());
        assert!(report.text().contains("policy/p: names system:masters; bound by b"), "{}", report.text());
        report.obstacles().join(" ")
    };
    assert_eq!(obstacles(&["RoutesRefused"], false), "AdmissionIdentities NotChecked");
    assert_eq!(obstacles(&["AdmissionIdentities"], false), "NotChecked");
    assert_eq!(obstacles(&["AdmissionIdentities", "NotChecked"], false), "");
    assert_eq!(obstacles(&[], true), "");
}

#[tokio::test]
async fn what_is_unknown_is_never_unaffected() {
    let silent = json!({
        "clusterId": "c", "answeredBy": "m1", "term": 1, "featureLevel": 4, "voters": 1, "needed": 1, "reachable": 0,
        "tolerates": 0, "members": [barque_admin::status::MemberView::default()], "problems": [],
        "apiVersion": "v1", "kind": "NodeList", "metadata": {}, "items": [],
    });
    for (code, response) in [(403, json!({"message": "forbidden"})), (200, silent)] {
        let remote = mock::way_to(&mock::master(code, &response).await);
        let preflight = Preflight { remote: &remote, connection: &RemoteArgs::default(), skipped: &[] };
        let report = Report::new(preflight.run(Duration::from_secs(30)).await, &[]);
        assert_eq!(report.obstacles(), ["NotChecked"]);
        assert!(report.text().contains("could not check") && !report.text().contains("No object"), "{}", report.text());
    }
}

#[test]
fn only_a_dry_run_needs_no_goal_and_only_obstacles_are_accepted() {
    for (line, is_valid) in [
        ("upgrade --dry-run", true),
        ("upgrade --dry-run --restart-only", true),
        ("upgrade --restart-only --accept RoutesRefused --accept NotChecked", true),
        ("upgrade --restart-only --accept TooOld", false),
        ("upgrade --restart-only --accept Rebalance", false),
        ("upgrade", false),
        ("upgrade --abort --restart-only", false),
    ] {
        let parsed = UpgradeArgs::augment_args(Command::new("upgrade")).try_get_matches_from(line.split(' '));
        assert_eq!(parsed.is_ok(), is_valid, "{line}");
    }
}
