//! The shipped alerts, in a real Prometheus that scrapes a cluster with real faults.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use barque_tests::kubeconfig::Access;
use barque_tests::ports::PortRange;
use barque_tests::s3::{CREDENTIALS, S3Server};
use barque_tests::{Client, Cluster, Member, Options, eventually, tools, wait, workspace_root};
use http::Method;
use regex::Regex;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

const NODES: &[&str] = &["BarqueNodesMissing"];
const MASTERS: &[&str] = &["BarqueMasterDown", "BarqueNoFaultTolerance"];
const QUORUM: &[&str] = &["BarqueNoLeader", "BarqueMasterUnfit", "BarqueDutyMissing"];
const BACKUPS: &[&str] = &["BarqueBackupFails", "BarqueBackupOld", "BarqueBackupUploadFails"];

/// Repeats a request that an election may fail.
async fn post(client: &Client, path: &str, object: Value) -> Value {
    eventually(path, || async {
        let response = client.post(path, &object).await.map_err(|error| error.to_string())?;
        if matches!(response.status.as_u16(), 201 | 409) { Ok(response.json()) } else { Err(response.text()) }
    })
    .await
}

/// A ServiceAccount's token that may only read metrics, as in the monitoring guide.
async fn token(cluster: &Cluster) -> String {
    let (client, namespace) = (cluster.client(), cluster.namespace("monitoring").await);
    let (rbac, metadata) = ("rbac.authorization.k8s.io/v1", json!({"name": "metrics-reader"}));
    let role = json!({"apiVersion": rbac, "kind": "ClusterRole", "metadata": metadata,
        "rules": [{"verbs": ["get"], "nonResourceURLs": ["/metrics"]}]});
    post(&client, &format!("/apis/{rbac}/clusterroles"), role).await;
    let binding = json!({"apiVersion": rbac, "kind": "ClusterRoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "metrics-reader"},
        "subjects": [{"kind": "ServiceAccount", "namespace": namespace, "name": "default"}]});
    post(&client, &format!("/apis/{rbac}/clusterrolebindings"), binding).await;
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let issued = post(&client, &format!("/api/v1/namespaces/{namespace}/serviceaccounts/default/token"), request).await;
    issued["status"]["token"].as_str().unwrap().to_owned()
}

struct Prometheus {
    client: Client,
    _server: Child,
}

impl Prometheus {
    /// With the shipped files, of which only durations, paths and addresses are changed.
    async fn start(cluster: &Cluster, dir: &Path, port: u16) -> Self {
        let shipped =
            |name: &str| fs::read_to_string(workspace_root().join("cluster-configs/monitoring").join(name)).unwrap();
        let rules =
            Regex::new(r"  for: \w+").unwrap().replace_all(&shipped("barque-alerts.yaml"), "  for: 2s").into_owned();
        let mut config: Value =
            serde_yaml::from_str(&shipped("prometheus.yaml").replace("/etc/prometheus/", "")).unwrap();
        config["global"] = json!({"evaluation_interval": "1s"});
        let job = &mut config["scrape_configs"][0];
        job["scrape_interval"] = json!("1s");
        job["static_configs"] = json!([{"targets": cluster.clients().iter().map(Client::address).collect::<Vec<_>>()}]);
        fs::write(dir.join("prometheus.yaml"), config.to_string()).unwrap();
        fs::write(dir.join("barque-alerts.yaml"), rules).unwrap();
        fs::write(dir.join("barque-token"), token(cluster).await).unwrap();
        fs::copy(cluster.dir().join("pki/ca.crt"), dir.join("barque-ca.crt")).unwrap();
        let address = format!("127.0.0.1:{port}");
        let mut command = Command::new(tools::PROMETHEUS.path());
        command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data", "--log.level=warn"]);
        command.args(["--web.listen-address", &address]).current_dir(dir).env_clear().stdin(Stdio::null());
        let access = Access { server: format!("http://{address}"), tls: None, anonymous_tls: None, token: None };
        Self { client: Client::new(&access), _server: command.kill_on_drop(true).spawn().unwrap() }
    }

    /// Waits until a query has so many series.
    async fn expect(&self, query: &str, series: usize) {
        wait::eventually_by_command(&format!("{query} has {series} series"), || async {
            let request = self.client.request(Method::POST, "/api/v1/query");
            let response = request.body("application/x-www-form-urlencoded", format!("query={query}")).send().await;
            let response = response.map_err(|error| error.to_string())?;
            let holds = response.status == 200 && response.json()["data"]["result"].as_array().unwrap().len() == series;
            if holds { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }

    async fn fires(&self, alerts: &[&str]) {
        let query = format!("count by (alertname) (ALERTS{{alertstate='firing',alertname=~'{}'}})", alerts.join("|"));
        self.expect(&query, alerts.len()).await;
    }

    /// Waits until none of them is pending or firing.
    async fn clears(&self, alerts: &[&str]) {
        self.expect(&format!("ALERTS{{alertname=~'{}'}}", alerts.join("|")), 0).await;
    }

    /// `BarqueMasterDown` is among these, so no alert is silent for lack of a scrape.
    async fn all_clear(&self) {
        self.clears(&[NODES, MASTERS, QUORUM, BACKUPS].concat()).await;
    }
}

/// Kills the other masters, the leader last, so that the survivor keeps its role. Returns them.
async fn lose_quorum(cluster: &Cluster, prometheus: &Prometheus, survivor: &Member) -> Vec<Member> {
    let mut others = cluster.masters();
    others.retain(|master| master.name != survivor.name);
    others.sort_by_key(|master| master.role.as_deref() == Some("leader"));
    for master in &others {
        cluster.kill(master).await;
    }
    prometheus.fires(&[QUORUM, MASTERS].concat()).await;
    let counts = "irate(barque_raft_without_leader_seconds_total[10s]) > 0.5 and barque_raft_leads == 0";
    prometheus.expect(counts, 1).await;
    others
}

async fn recover(cluster: &Cluster, prometheus: &Prometheus, dead: &[Member]) {
    for member in dead {
        cluster.restart(&member.name).await;
    }
    prometheus.all_clear().await;
}

/// Keeps out a rule that waits for a value which the real metric never has.
#[tokio::test(flavor = "multi_thread")]
async fn alerts_fire_and_clear_on_real_faults() {
    if !tools::PROMETHEUS.available() {
        return;
    }
    let (dir, ports) = (tempfile::tempdir().unwrap(), PortRange::reserve());
    let (storage, credentials) = (dir.path().join("storage"), dir.path().join("credentials"));
    fs::create_dir_all(storage.join("vault")).unwrap();
    fs::write(&credentials, CREDENTIALS).unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], ports.base()));
    let Some(_bucket) = S3Server::start(&storage, address).await else { return };
    let s3 = json!({"endpoint": format!("http://{address}"), "bucket": "vault", "credentialsFile": credentials});
    let overlay = json!({"backup": {"everyMinutes": 500_000, "s3": s3}});
    let cluster = Cluster::start(Options::simulated(1).config(&overlay.to_string())).await;
    cluster.await_nodes(1).await;
    let prometheus = Prometheus::start(&cluster, dir.path(), ports.base() + 1).await;

    println!("a healthy cluster, once the rules have seen it");
    prometheus.expect("count_over_time(barque_raft_has_leader[1m]) > 2", 3).await;
    prometheus.all_clear().await;

    println!("a node dies");
    let agents = cluster.agents();
    cluster.kill(&agents[0]).await;
    prometheus.fires(NODES).await;
    recover(&cluster, &prometheus, &agents).await;

    println!("a master dies");
    let first = cluster.member("m1");
    cluster.kill(&first).await;
    prometheus.fires(MASTERS).await;
    prometheus.clears(&[NODES, QUORUM, BACKUPS].concat()).await;

    println!("it returns without its backup directory, and the bucket refuses it");
    let backups = first.data_dir.join("backups");
    fs::remove_dir_all(&backups).unwrap();
    fs::write(&backups, "not a directory").unwrap();
    fs::write(&credentials, CREDENTIALS.replace("-secret", "-wrong")).unwrap();
    cluster.restart(&first.name).await;
    prometheus.fires(BACKUPS).await;
    fs::remove_file(&backups).unwrap();
    fs::write(&credentials, CREDENTIALS).unwrap();
    // The masters themselves would retry only after a minute.
    for client in cluster.clients() {
        post(&client, "/barque/v1/backups?upload=true", json!({})).await;
    }
    prometheus.all_clear().await;

    println!("only a follower survives");
    let dead = lose_quorum(&cluster, &prometheus, &cluster.follower().await).await;
    recover(&cluster, &prometheus, &dead).await;

    println!("only the leader survives, and then restarts alone");
    let leader = cluster.leader().await;
    let dead = lose_quorum(&cluster, &prometheus, &leader).await;
    cluster.kill(&leader).await;
    prometheus.clears(QUORUM).await;
    cluster.restart(&leader.name).await;
    prometheus.fires(QUORUM).await;
    recover(&cluster, &prometheus, &dead).await;
    prometheus.expect("irate(barque_raft_without_leader_seconds_total[10s]) == 0", 3).await;
}
