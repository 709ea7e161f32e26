//! A cluster behaves as a new one does, whichever release created it, also after a restore. Only what would open
//! a port or grant root stays off where it was off.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use barque_tests::wait::eventually_by_command;
use barque_tests::{Client, Suite, eventually};
use http::Method;
use serde_json::{Value, json};
use tokio::process::Child;

use super::master::Master;
use super::requests::{
    INGRESSES, POLICY_MESSAGE, await_object, create, create_policy_that_exempts_masters, flags, restricted_route,
};
use super::{barque, command, entries, read, releases};

const DEFAULT: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const TRAEFIK: &str = "/apis/apps/v1/namespaces/kube-system/deployments/traefik";

/// What shows only with Docker or a bucket, where the tests of new clusters check it.
const IN_EFFECT: [(&str, &str); 11] = [
    ("backup.volumes.verifyEveryMinutes", "1440"),
    ("failover.drainUnfitMasters", "true"),
    ("failover.rebalance", "true"),
    ("failover.replacePods", "true"),
    ("failover.replaceStuckPods", "true"),
    ("failover.resetConnections", "true"),
    ("failover.terminationDelayMs", "2000"),
    ("images.backUp", "true"),
    ("images.collectGarbage", "true"),
    ("images.copyBetweenNodes", "true"),
    ("nodes.mountNamespaces", "true"),
];

/// What a release turned on in the clusters that it created.
#[derive(Clone, Copy)]
struct Created {
    /// The Pod network, load balancers and the ingress add-on.
    networking: bool,
    upgrades: bool,
    all_addresses: bool,
}

impl Created {
    fn by(release: &Path) -> Self {
        let (networking, upgrades, all_addresses) = match release.file_name().unwrap().to_str().unwrap() {
            "2d83ae1" => (false, false, false),
            "f42f5ec" => (true, false, false),
            "cf00863" | "3b88641" | "1d2dea7" | "81ac994" => (true, true, false),
            _ => (true, true, true),
        };
        Self { networking, upgrades, all_addresses }
    }
}

/// The one whose `server.yaml` is as `barque init` wrote it.
fn archive(release: &Path) -> PathBuf {
    let is_encrypted = |path: &PathBuf| path.to_str().unwrap().ends_with("-encrypted.tar.gz");
    entries(&release.join("masters")).into_iter().find(is_encrypted).unwrap()
}

#[tokio::test]
async fn a_cluster_of_any_release_behaves_as_a_new_one() {
    let mut suite = Suite::new();
    for release in releases() {
        let master = Master::unpack(&archive(&release)).await;
        let data = master.home().join("data");
        fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap();
        if data.join("backups").exists() {
            fs::remove_dir_all(data.join("backups")).unwrap();
        }
        suite.case(&release.display().to_string(), check(&master, Created::by(&release))).await;
    }
    suite.finish();
}

#[tokio::test]
async fn a_restored_cluster_of_any_release_behaves_as_a_new_one() {
    let mut suite = Suite::new();
    for release in releases() {
        let master = Master::unpack(&archive(&release)).await;
        fs::remove_dir_all(master.home().join("data")).unwrap();
        barque(master.home(), &format!("restore --from backup {}", master.arguments())).await.unwrap();
        suite.case(&release.display().to_string(), check(&master, Created::by(&release))).await;
    }
    suite.finish();
}

async fn check(master: &Master, created: Created) {
    let mut server = master.start("").await;
    let mut agent = start_two_nodes(master).await;
    let client = &master.client;
    let balancer = json!({"metadata": {"name": "public"}, "spec": {"type": "LoadBalancer", "ports": [{"port": 8000}]}});
    create(client, &format!("{DEFAULT}/services"), &balancer).await;

    let guest = Guest::admit(client).await;
    a_namespace_keeps_its_host_names(client, &guest).await;
    a_policy_for_pods_applies_to_a_deployments_pods(client, &guest).await;
    an_apply_restarts_what_reads_a_changed_config_map(client).await;
    a_read_write_once_claim_stays_on_one_node(client).await;
    let enforces_sizes = |class: &Value| class["metadata"]["annotations"]["barque.dev/enforce-size"] == "true";
    await_object(client, "/apis/storage.k8s.io/v1/storageclasses/node-local", "enforces sizes", enforces_sizes).await;
    a_scheduled_backup_opens_with_the_recovery_key(master).await;
    if created.networking {
        a_restricted_route_is_guarded(client).await;
    } else {
        a_network_policy_is_refused(client).await;
    }
    // Last, so that the controllers have had their turn at what must stay undone.
    only_what_was_on_is_on(client, created).await;
    let mode = fs::metadata(master.home().join("data")).unwrap().permissions().mode();
    assert_eq!(mode & 0o007, 0, "other users can read the store");

    agent.kill().await.unwrap();
    server.kill().await.unwrap();
}

/// The simulated nodes `sim-0` and `sim-1`.
async fn start_two_nodes(master: &Master) -> Child {
    let home = master.home();
    barque(home, "certs node --name sim --group --address 127.0.0.1 --dir pki").await.unwrap();
    let config = json!({
        "nodeName": "sim", "dataDir": "nodes", "masters": [master.cluster_address()], "address": "127.0.0.1",
        "logsListen": "127.0.0.1:0", "tls": {"ca": "pki/ca.crt", "cert": "pki/sim.crt", "key": "pki/sim.key"},
        "log": {"level": "warn"}, "runtime": {"simulated": {"count": 2}},
    });
    fs::write(home.join("agent.yaml"), config.to_string()).unwrap();
    command(home, "agent --config agent.yaml").spawn().unwrap()
}

/// A user who may edit the namespace `guests`.
struct Guest<'a>(&'a Client);

impl<'a> Guest<'a> {
    async fn admit(client: &'a Client) -> Self {
        create(client, "/api/v1/namespaces", &json!({"metadata": {"name": "guests"}})).await;
        let binding = json!({
            "metadata": {"name": "guest"}, "subjects": [{"kind": "User", "name": "guest"}],
            "roleRef": {"kind": "ClusterRole", "name": "edit"},
        });
        create(client, "/apis/rbac.authorization.k8s.io/v1/namespaces/guests/rolebindings", &binding).await;
        Self(client)
    }

    /// Repeats a dry run until it gets this status, with this text.
    async fn gets(&self, path: &str, object: &Value, status: u16, text: &str) {
        eventually(&format!("{object} gets {status} {text:?}"), || async {
            let request = self.0.request(Method::POST, &format!("{path}?dryRun=All")).json(object);
            let response =
                request.header("impersonate-user", "guest").send().await.map_err(|error| error.to_string())?;
            if response.status == status && response.text().contains(text) { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }
}

fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": "i"}]}})
}

fn deployment(template: &Value) -> Value {
    let spec = json!({"selector": {"matchLabels": template["metadata"]["labels"]}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": template["metadata"], "spec": spec})
}

async fn a_namespace_keeps_its_host_names(client: &Client, guest: &Guest<'_>) {
    let ingress = |name: &str, host: &str| json!({"metadata": {"name": name}, "spec": {"rules": [{"host": host}]}});
    create(client, INGRESSES, &ingress("exact", "blog.test")).await;
    create(client, INGRESSES, &ingress("wildcard", "*.shop.test")).await;
    let (own, taken) = (INGRESSES.replace("default", "guests"), "belongs to another namespace");
    for (host, status, text) in [("free.test", 201, ""), ("blog.test", 403, taken), ("pay.shop.test", 403, taken)] {
        guest.gets(&own, &ingress("site", host), status, text).await;
    }
}

async fn a_policy_for_pods_applies_to_a_deployments_pods(client: &Client, guest: &Guest<'_>) {
    create_policy_that_exempts_masters(client).await;
    guest.gets("/api/v1/namespaces/guests/pods", &pod("forbidden"), 403, POLICY_MESSAGE).await;
    create(client, DEPLOYMENTS, &deployment(&pod("forbidden"))).await;
    let is_refused = |deployment: &Value| deployment["status"]["conditions"].to_string().contains(POLICY_MESSAGE);
    await_object(client, &format!("{DEPLOYMENTS}/forbidden"), "has a refused Pod", is_refused).await;
}

async fn an_apply_restarts_what_reads_a_changed_config_map(client: &Client) {
    let mut reader = pod("reader");
    reader["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "password"}}]);
    for (value, rollouts) in [("old", 1), ("new", 2)] {
        let settings =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "password"}, "data": {"A": value}});
        let list = json!({"apiVersion": "v1", "kind": "List", "items": [settings, deployment(&reader)]});
        create(client, "/barque/v1/apply?fieldManager=test&namespace=default", &list).await;
        let has_them = |list: &Value| list["items"].as_array().is_some_and(|items| items.len() == rollouts);
        let sets = "/apis/apps/v1/namespaces/default/replicasets?labelSelector=app%3Dreader";
        await_object(client, sets, &format!("has {rollouts} rollouts"), has_them).await;
    }
}

async fn a_read_write_once_claim_stays_on_one_node(client: &Client) {
    let (size, modes) = (json!({"storage": "1Mi"}), ["ReadWriteOnce"]);
    let volume = json!({"capacity": size, "accessModes": modes, "hostPath": {"path": "/shared"}});
    create(client, "/api/v1/persistentvolumes", &json!({"metadata": {"name": "shared"}, "spec": volume})).await;
    let claim = json!({"storageClassName": "", "accessModes": modes, "resources": {"requests": size}});
    let claim = json!({"metadata": {"name": "shared"}, "spec": claim});
    create(client, &format!("{DEFAULT}/persistentvolumeclaims"), &claim).await;
    for (node, outcome) in [("sim-0", "\"Running\""), ("sim-1", "that use its ReadWriteOnce claim")] {
        let mut writer = pod(node);
        writer["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
        writer["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "shared"}}]);
        create(client, &format!("{DEFAULT}/pods"), &writer).await;
        let has_outcome = |pod: &Value| pod["status"].to_string().contains(outcome);
        await_object(client, &format!("{DEFAULT}/pods/{node}"), outcome, has_outcome).await;
    }
}

async fn a_scheduled_backup_opens_with_the_recovery_key(master: &Master) {
    let (home, client) = (master.home(), &master.client);
    // Exporting the key would create it.
    let is_sealed = |list: &Value| list["recoveryKeyId"].is_string() && list["masters"][0]["backups"][0].is_object();
    await_object(client, "/barque/v1/backups", "has a recovery key and a backup", is_sealed).await;
    let exported = client.request(Method::POST, "/barque/v1/recovery-key").send().await.unwrap().expect(200).json();
    let key = exported["key"].as_str().unwrap();
    if home.join("recovery.key").exists() {
        assert_eq!(key, read(home, "recovery.key").trim(), "the saved key was replaced");
    }
    eventually_by_command("the newest backup opens with the recovery key", || async {
        let list = client.get("/barque/v1/backups").await.map_err(|error| error.to_string())?.json();
        let name = list["masters"][0]["backups"][0]["name"].as_str().ok_or_else(|| list.to_string())?;
        barque(home, &format!("cluster backup verify data/backups/{name} --recovery-key {key}")).await
    })
    .await;
}

async fn a_restricted_route_is_guarded(client: &Client) {
    create(client, INGRESSES, &restricted_route()).await;
    let route = await_object(client, &format!("{INGRESSES}/admin"), "exists", |_| true).await;
    let guard = format!("refusing-{}", route["metadata"]["uid"].as_str().unwrap());
    let has_guard = |config: &Value| config["data"]["guards.yaml"].as_str().is_some_and(|file| file.contains(&guard));
    await_object(client, "/api/v1/namespaces/kube-system/configmaps/traefik", "has the guard", has_guard).await;
    let allows_long_uploads = |traefik: &Value| traefik["spec"].to_string().contains("readtimeout=0");
    await_object(client, TRAEFIK, "has its timeouts", allows_long_uploads).await;
}

async fn a_network_policy_is_refused(client: &Client) {
    // What a Docker node reports in a cluster without a Pod network.
    let condition = json!({"type": "NetworkUnavailable", "status": "False", "reason": "DockerNetwork"});
    let node = json!({"metadata": {"name": "bridged"}, "status": {"conditions": [condition]}});
    create(client, "/api/v1/nodes", &node).await;
    let policy = json!({"metadata": {"name": "deny"}, "spec": {"podSelector": {}}});
    let response = client.post("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", &policy).await.unwrap();
    assert!(response.expect(403).text().contains("would not be enforced"));
}

async fn only_what_was_on_is_on(client: &Client, created: Created) {
    let is_as_created = |service: &Value| {
        service["metadata"]["finalizers"].to_string().contains("load-balancer-cleanup") == created.networking
    };
    await_object(client, &format!("{DEFAULT}/services/public"), "is served only if that was on", is_as_created).await;
    assert_eq!(client.get(TRAEFIK).await.unwrap().status, if created.networking { 200 } else { 404 });

    let is_as_created = |defaults: &Value| {
        defaults["pinComposeProjects"] == true && (defaults["allAddresses"] == true) == created.all_addresses
    };
    await_object(client, "/barque/v1/images/defaults", "pins, and opens no address", is_as_created).await;
    let flags = flags(client).await.unwrap();
    assert_eq!(flags["upgrades.enabled"] == "true", created.upgrades, "{flags}");
    for (option, value) in IN_EFFECT {
        assert_eq!(flags[option], value, "{option}");
    }

    // For masters that join later, whose files do not imply it.
    let is_recorded = |config: &Value| {
        let settings = &config["versions"][0]["settings"];
        ["ingress", "loadBalancers"].iter().all(|section| (settings[section]["enabled"] == true) == created.networking)
    };
    await_object(client, "/barque/v1/cluster/config", "records what was on", is_recorded).await;
}
