//! Every declared route and annotation, with every built-in role. Both lists are read from the source, so a new
//! route is walked at once, and a new annotation fails here until it is classified.

use std::collections::BTreeSet;
use std::path::Path;

use barque_tests::{Client, Cluster, Options, Response, eventually, workspace_root};
use futures::StreamExt as _;
use http::Method;
use regex::Regex;
use serde_json::{Value, json};

use super::{RBAC, deployment, expect, ingress, ingresses, pod, send};

/// A team may set these, without the domain. They act on its own objects only.
const OWN: &str = "address-of adopted all-ports avoid-dead-nodes backup backup-after backup-before backup-command \
    backup-container backup-every backup-file backup-keep backup-keep-days backup-volume compose-checksum confined \
    completed-jobs dependencies-met depends-on dns-names health-timeout image image-volume inspect-image load-balancer-ips \
    load-balancer-pool populate populate-from replacement restart rollback-on-failure run-first single stable-for unique \
    one-off internal restarted-at schedule-changed user volumes-of volumes-on will-be-replaced workload account-expires \
    configuration restart-on-change hook-run deferred-pin shared-paths inputs pinned-images writers shares-data \
    created-for created-for-namespace \
    backup-ignore backup-min-percent backup-verify-every restore-command move-to rebalance replaces \
    failed-move import move-cause move-undone serving-since sources unknown-keys init host-gateway copied dump-trial";
/// Admission checks these; see [`guarded`].
const GUARDED: &str = "acme failover loopback-ports publish";
/// Barque reads these only from objects that a team cannot write, or they are no annotations or labels of objects.
const OUT_OF_REACH: &str = "access acme-hosts acme-namespace acme-state agent-labels attached backoff backup- cluster \
    compose-images container delete-on dial-out enforce-size epoch from-setting grace-seconds hosts image-id lingers \
    load-balancer LoadBalancer machine masters max-hosts max-old-backups move named-users namespace nfs nfs-data \
    current-copy memory-cgroup ca-hash rbd rbd-claim rbd-epoch rbd-fsid rbd-image rbd-image-id secret-variables \
    nfs-volumes node node-local node-local-data pod PortInUse probe-variables proof record restore sandbox spec-hash start-time \
    storage loading max-image-bytes namespaces team uid unreliable unused volume-backup-jobs volume-backups volumes-directory";
/// The role with `get` on the URL `*`, and on all resources.
const READER: &str = "reader";
const ADMINISTRATOR: &str = "cluster-admin";

fn keys_below(directory: &Path, pattern: &Regex, found: &mut BTreeSet<(String, String)>) {
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            keys_below(&path, pattern, found);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let text = std::fs::read_to_string(path).unwrap();
            found.extend(pattern.captures_iter(&text).map(|it| (it[1].to_owned(), it[2].to_owned())));
        }
    }
}

/// All keys of [`OWN`] as annotations. Fails if the source has a key that is in no class.
fn own_annotations() -> Value {
    let mut found = BTreeSet::new();
    keys_below(
        &workspace_root().join("src"),
        &Regex::new(r#""(barque\.(?:dev|io))/([A-Za-z-]+)"#).unwrap(),
        &mut found,
    );
    let classified: BTreeSet<&str> = [OWN, GUARDED, OUT_OF_REACH].iter().flat_map(|it| it.split_whitespace()).collect();
    assert_eq!(found.iter().map(|(_, name)| name.as_str()).collect::<BTreeSet<_>>(), classified);
    let own = found.iter().filter(|(_, name)| OWN.split_whitespace().any(|it| it == name));
    own.map(|(domain, name)| (format!("{domain}/{name}"), json!("true"))).collect()
}

/// The method, the path with another team's namespace in it, and the right.
fn routes() -> Vec<(Method, String, String)> {
    let declared = r#"(GET|POST|PUT|DELETE) "([^"]+)"(?: if "(\w+)")? => \d+ [\w<>:]+,\s+(\w+)"#;
    let files = ["src/protocols/admin/src/routes.rs", "src/kubernetes/api/src/routes/releases.rs"];
    let text = files.map(|file| std::fs::read_to_string(workspace_root().join(file)).unwrap()).concat();
    let (declared, parameter) = (Regex::new(declared).unwrap(), Regex::new(r"\{\w+\}").unwrap());
    let route = |it: regex::Captures<'_>| {
        let path = parameter.replace_all(&it[2].replace("{namespace}", "other"), "x").into_owned();
        let query = match (it.get(3), &it[2]) {
            (Some(selector), _) if selector.as_str() == "full" => "?full=true",
            (Some(_), _) => "?revision=1",
            (None, "/volume-backups") => "?namespace=other",
            (None, "/images" | "/images/chunks" | "/images/commit") if &it[1] != "POST" || &it[2] != "/images" => {
                "?namespace=other&image=shipped.barque.internal/other/x:000000000000000000000000"
            }
            (None, "/apply") => "?fieldManager=walk&namespace=other",
            (None, path) if path.ends_with("/rollback") => "?revision=1&to=0",
            (None, path) if path.ends_with("/remove") || path.ends_with("/hooks") => "?revision=1",
            _ => "",
        };
        (it[1].parse().unwrap(), format!("/barque/v1{path}{query}"), it[4].to_owned())
    };
    let all: Vec<_> = declared.captures_iter(&text).map(route).collect();
    assert_eq!(all.len(), Regex::new(r#"(GET|POST|PUT|DELETE) "/"#).unwrap().find_iter(&text).count());
    all
}

fn secret_list() -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "hidden"}}]})
}

/// Collections, each with an object that needs a right or another team's host.
fn guarded() -> Vec<(String, Value)> {
    let (pods, services) = ("/api/v1/namespaces/team/pods".to_owned(), "/api/v1/namespaces/team/services".to_owned());
    let templates = [
        pod(&json!({"barque.dev/failover": "fence"}), None),
        pod(&json!({}), Some(json!({"name": "v", "nfs": {"server": "10.9.9.9", "path": "/"}}))),
        pod(
            &json!({}),
            Some(
                json!({"name": "v", "iscsi": {"targetPortal": "10.9.9.9", "iqn": "iqn.2026-01.test.example:a", "lun": 0}}),
            ),
        ),
    ];
    let published = json!({"name": "s", "annotations": {"barque.dev/publish": "other.test"}});
    let at_loopback = json!({"name": "s", "annotations": {"barque.dev/loopback-ports": "127.0.0.1:5432"}});
    let certified = json!({"name": "i", "annotations": {"barque.dev/acme": "dns-01"}});
    let tls = json!({"rules": [{"host": "own.test"}], "tls": [{"hosts": ["other.test"], "secretName": "s"}]});
    let mut all = vec![
        (services.clone(), json!({"metadata": published, "spec": {"ports": [{"port": 80}]}})),
        (services.clone(), json!({"metadata": at_loopback, "spec": {"ports": [{"port": 5432}]}})),
        (services, json!({"metadata": {"name": "s"}, "spec": {"externalIPs": ["10.9.9.9"], "ports": [{"port": 80}]}})),
        (ingresses("team"), json!({"metadata": certified, "spec": tls})),
    ];
    for template in templates {
        all.extend([
            ("/apis/apps/v1/namespaces/team/deployments".to_owned(), deployment(&template)),
            (pods.clone(), template),
        ]);
    }
    all
}

async fn ask(admin: &Client, user: &str, method: &Method, path: &str, body: &Value) -> Response {
    let request = admin.request(method.clone(), path).header("impersonate-user", user);
    if *method == Method::GET { request } else { request.json(body) }.send().await.unwrap()
}

/// `ROLE@team` has the role in the namespace `team`, and `ROLE@all` everywhere.
async fn walk(admin: &Client, role: &str, routes: &[(Method, String, String)], own: &Value) {
    let (in_team, everywhere) = (format!("{role}@team"), format!("{role}@all"));
    for (method, path, right) in routes {
        let body = match path {
            _ if path.contains("/apply") => secret_list(),
            _ if path.ends_with("/restore") => json!({"backup": "x"}),
            _ => json!({}),
        };
        let is_of_namespace = path.contains("other");
        if is_of_namespace {
            let response = ask(admin, &in_team, method, path, &body).await;
            let is_empty = response.status == 200 && response.json()["items"] == json!([]);
            assert!(
                is_empty || matches!(response.status.as_u16(), 403 | 404),
                "{in_team} {method} {path}: {}",
                response.text()
            );
        } else if matches!(right.as_str(), "Url" | "ClusterAdmin" | "Master") {
            let user = if role == ADMINISTRATOR { &in_team } else { &everywhere };
            let may_read = role == READER && *method == Method::GET && right == "Url" && path != "/barque/v1/backup";
            let response = ask(admin, user, method, path, &body).await;
            assert_eq!(response.status != 403, may_read, "{user} {method} {path}: {}", response.text());
        }
    }

    let create = async |path: &str, object: &Value| {
        ask(admin, &in_team, &Method::POST, &format!("{path}?dryRun=All"), object).await
    };
    for (path, object) in guarded() {
        let response = create(&path, &object).await;
        assert_eq!(
            response.status,
            if role == ADMINISTRATOR { 201 } else { 403 },
            "{in_team} {object}: {}",
            response.text()
        );
    }
    let pods = "/api/v1/namespaces/team/pods";
    let (plain, annotated) = (create(pods, &pod(&json!({}), None)).await, create(pods, &pod(own, None)).await);
    assert_eq!(plain.status, annotated.status, "{in_team}: {}", annotated.text());
    let patch = json!({"metadata": {"annotations": {"barque.dev/hosts": "other.test"}}}).to_string();
    if ["view", "edit", "admin", READER].contains(&role) {
        for path in ["namespaces/team", "nodes/n", "persistentvolumes/v", "namespaces/kube-system/secrets/s"] {
            let request = admin
                .request(Method::PATCH, &format!("/api/v1/{path}?dryRun=All"))
                .header("impersonate-user", &in_team);
            let _ = request.body("application/merge-patch+json", patch.clone()).send().await.unwrap().expect(403);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_built_in_role_reaches_beyond_its_namespace() {
    let (routes, own) = (routes(), own_annotations());
    let cluster = Cluster::start(Options { masters: 1, ..Options::default() }).await;
    let admin = cluster.client();
    for (name, hosts) in [("team", "own.test"), ("other", "other.test")] {
        let namespace = json!({"metadata": {"name": name, "annotations": {"barque.dev/hosts": hosts}}});
        send(&admin, Method::POST, "/api/v1/namespaces", &namespace).await;
    }
    let _ = send(&admin, Method::POST, "/barque/v1/apply?fieldManager=owner&namespace=other&release=x", &secret_list())
        .await
        .expect(200);
    let rules = json!([{"nonResourceURLs": ["*"], "verbs": ["get"]}, {"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"]}]);
    send(&admin, Method::POST, &format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": READER}, "rules": rules}))
        .await;
    let roles: Vec<String> = eventually("the roles are aggregated", || async {
        let list = admin.get(&format!("{RBAC}/clusterroles")).await.map_err(|error| error.to_string())?.json();
        let items = list["items"].as_array().unwrap();
        let is_whole =
            items.iter().any(|it| it["metadata"]["name"] == "admin" && it["rules"].to_string().contains("ingresses"));
        let names = items.iter().map(|it| it["metadata"]["name"].as_str().unwrap().to_owned());
        if is_whole { Ok(names.collect()) } else { Err("not yet".to_owned()) }
    })
    .await;
    for role in &roles {
        for (scope, collection) in [("team", "namespaces/team/rolebindings"), ("all", "clusterrolebindings")] {
            let name = format!("{role}@{scope}");
            let binding = json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": "User", "name": name}]});
            send(&admin, Method::POST, &format!("{RBAC}/{collection}"), &binding).await;
        }
    }
    expect(&admin, "/api/v1/namespaces/team/pods", &pod(&own, None), "").await;
    let _ = ask(&admin, "edit@team", &Method::POST, &ingresses("team"), &ingress("own", "own.test")).await.expect(201);
    futures::stream::iter(&roles).for_each_concurrent(8, |role| walk(&admin, role, &routes, &own)).await;
}
