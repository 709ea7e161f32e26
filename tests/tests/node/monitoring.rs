//! Monitoring and logging stacks: the kubelet endpoints, `/var/log`, and add-ons that replace the metrics API.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use barque_tests::hosts::Daemon;
use barque_tests::kubeconfig::Access;
use barque_tests::ports::PortRange;
use barque_tests::wait::eventually_by_command;
use barque_tests::{process, tools};
use http::Method;
use tokio::process::Command;

use super::*;

const CA: &str = "/etc/barque/pki/ca.crt";
const API_SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io";
const READER: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:aggregated-metrics-reader";

/// In the style of common dashboards. Each must give exactly one series.
const QUERIES: &[&str] = &[
    "sum(up) == 10",
    r#"rate(container_cpu_usage_seconds_total{job="/metrics/cadvisor",image!="",pod="busy"}[1m]) > 0"#,
    r#"container_cpu_cfs_throttled_periods_total{job="/metrics/cadvisor",container="main",pod="busy"} > 0"#,
    r#"container_memory_working_set_bytes{job="/metrics/cadvisor",container!="",pod="busy"} > 0 < 2^26"#,
    r#"container_memory_rss{job="/metrics/cadvisor",container="",pod="busy"} > 0"#,
    r#"container_spec_memory_limit_bytes{job="proxy/metrics/cadvisor",container="main",pod="busy"} == 2^26"#,
    r#"container_fs_usage_bytes{job="/metrics/cadvisor",pod="busy"} >= 0"#,
    r#"container_network_receive_bytes_total{job="/metrics/cadvisor",pod="busy",interface="eth0"} > 0"#,
    r#"machine_cpu_cores{job="/metrics/cadvisor"} > 0"#,
    r#"rate(node_cpu_usage_seconds_total{job="/metrics/resource"}[1m]) > 0"#,
    r#"pod_memory_working_set_bytes{job="/metrics/resource",pod="busy"} > 0"#,
    r#"prober_probe_total{job="/metrics/probes",pod="busy",probe_type="Readiness",result="successful"} > 0"#,
    r#"kubelet_node_name{job="/metrics",node="h1"}"#,
    r#"kubelet_volume_stats_capacity_bytes{job="/metrics",persistentvolumeclaim="data"} > 0"#,
    r#"histogram_quantile(0.5, kubelet_pod_start_duration_seconds_bucket{job="/metrics"}) > 0"#,
    r#"kubelet_runtime_operations_total{job="/metrics",operation_type="start_container"} > 0"#,
    r#"process_start_time_seconds{job="/metrics"} > time() - 3600"#,
];

/// The objects of metrics-server and kube-prometheus that 0.1.0 had too.
const ADD_ON: &str = "
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec:
  group: metrics.k8s.io
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: default, name: metrics-server}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: 'system:aggregated-metrics-reader'}
rules: [{apiGroups: [metrics.k8s.io], resources: [pods], verbs: [get, list, watch]}]
";

#[tokio::test]
async fn monitoring_and_logging_stacks_work() {
    if !(tools::CURL.available()
        && tools::OPENSSL.available()
        && tools::PROMETHEUS.available()
        && tools::HELM.available())
    {
        return;
    }
    let Some(node) = Node::launch("").await else { return };
    let scraper = token(&node, "scraper", "nodes/metrics,nodes/proxy").await;
    tokio::join!(statistics(&node, &scraper), permissions(&node), log_files(&node), log_since(&node));
    upgrade(&node, &scraper).await;
    tokio::join!(add_ons(&node), log_files_after_a_restart(&node));
}

async fn token(node: &Node, name: &str, resources: &str) -> String {
    let kubectl = node.kubectl();
    kubectl.ok(&format!("create serviceaccount {name}")).await;
    kubectl.ok(&format!("create clusterrole {name} --verb=get --resource={resources} --resource-name={HOST}")).await;
    kubectl.ok(&format!("create clusterrolebinding {name} --clusterrole={name} --serviceaccount=default:{name}")).await;
    kubectl.ok(&format!("create token {name}")).await.trim().to_owned()
}

/// Waits for the status of a request to the node's port, made on its host. The host's
/// names are reserved for its master, so the node's certificate cannot be verified.
async fn expect_status(node: &Node, arguments: &str, path: &str, status: u16) {
    let curl = format!("curl -s --noproxy '*' --insecure -o /dev/null -w '%{{http_code}}' {arguments}");
    node.until(&format!("code=$({curl} https://{HOST}:10250{path}); echo $code; [ $code = {status} ]")).await;
}

async fn permissions(node: &Node) {
    let bearer = format!("--oauth2-bearer {}", token(node, "stats", "nodes/stats").await);
    for (arguments, path, status) in [
        ("", "/stats/summary", 401),
        ("--oauth2-bearer wrong", "/stats/summary", 401),
        (&bearer, "/stats/summary", 200),
        (&format!("--http1.1 {bearer}"), "/stats/summary", 200),
        (&format!("-X POST {bearer}"), "/stats/summary", 405),
        (&bearer, "/metrics", 403),
        (&bearer, "/pods", 403),
        (&bearer, "/exec/default/busy/main", 404),
    ] {
        expect_status(node, arguments, path, status).await;
    }
    node.sh(
        "cd /run; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout user.key -out user.crt \
             -subj /CN=user/O=system:monitoring -addext basicConstraints=CA:FALSE \
             -CA /etc/barque/pki/ca.crt -CAkey /etc/barque/pki/ca.key",
    )
    .await
    .ok();
    let certificate = "--cert /run/user.crt --key /run/user.key";
    expect_status(node, certificate, "/metrics/slis", 200).await;
    node.hosts.barque(HOST, &["cluster", "revoke", "certificate", "/run/user.crt"]).await.ok();
    node.kubectl().ok("delete serviceaccount stats").await;
    expect_status(node, certificate, "/metrics/slis", 401).await;
    expect_status(node, &bearer, "/stats/summary", 401).await;
}

async fn statistics(node: &Node, token: &str) {
    node.create(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}))
        .await;
    let spec = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]});
    let container = json!({"resources": {"limits": {"cpu": "50m", "memory": "64Mi"}},
        "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    node.run(&pod("busy", "httpd; while :; do :; done", spec, container)).await;
    let proxied = format!("/api/v1/nodes/{HOST}/proxy/stats/summary");
    let summary = eventually_by_command("the summary has the Pod", || async {
        let summary = node.hosts.get(&proxied).await?;
        let has_pod = summary["pods"][0]["volume"][0]["pvcRef"]["name"] == "data"
            && summary["pods"][0]["containers"][0]["cpu"]["usageNanoCores"].as_u64() > Some(0);
        if has_pod { Ok(summary) } else { Err(summary.to_string()) }
    })
    .await;
    assert!(summary["node"]["runtime"]["imageFs"]["capacityBytes"].as_u64() > Some(0), "{summary}");
    let short = node.hosts.get(&format!("{proxied}?only_cpu_and_memory=true")).await.unwrap();
    assert!(short["node"]["cpu"].is_object() && short["node"]["fs"].is_null(), "{short}");
    expect_status(node, &format!("--oauth2-bearer {token}"), "/pods", 200).await;
    prometheus(node, token).await;
}

/// Scrapes the node directly and through the proxy.
async fn prometheus(node: &Node, token: &str) {
    let (dir, ports) = (tempfile::tempdir().unwrap(), PortRange::reserve());
    // Debian builds it without Kubernetes discovery, which would read this field.
    let object = node.hosts.get(&format!("/api/v1/nodes/{HOST}")).await.unwrap();
    let (ip, port) = (node.hosts.ipv4(HOST), &object["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"]);
    let target = format!("{ip}:{port}");
    let jobs = ["/metrics", "/metrics/cadvisor", "/metrics/probes", "/metrics/resource", "/metrics/slis"].map(|path| {
        let authorization = json!({"credentials": token});
        [
            json!({"job_name": path, "scheme": "https", "metrics_path": path, "authorization": authorization,
                "tls_config": {"insecure_skip_verify": true},
                "static_configs": [{"targets": [target]}]}),
            json!({"job_name": format!("proxy{path}"), "scheme": "https", "authorization": authorization,
                "metrics_path": format!("/api/v1/nodes/{HOST}/proxy{path}"), "tls_config": {"ca_file": "ca.crt"},
                "static_configs": [{"targets": [node.client().address()]}]}),
        ]
    });
    let config = json!({"global": {"scrape_interval": "3s"}, "scrape_configs": jobs.concat()});
    fs::write(dir.path().join("config.yaml"), config.to_string()).unwrap();
    fs::write(dir.path().join("ca.crt"), node.sh(&format!("cat {CA}")).await.ok()).unwrap();
    let address = format!("127.0.0.1:{}", ports.base());
    let mut server = Command::new(tools::PROMETHEUS.path())
        .args([
            "--config.file=config.yaml",
            "--storage.tsdb.path=data",
            "--log.level=warn",
            "--web.listen-address",
            &address,
        ])
        .current_dir(&dir)
        .env_clear()
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let client =
        Client::new(&Access { server: format!("http://{address}"), tls: None, anonymous_tls: None, token: None });
    for query in QUERIES {
        eventually_by_command(query, || async {
            let request = client.request(Method::POST, "/api/v1/query");
            let response = request.body("application/x-www-form-urlencoded", format!("query={query}")).send().await;
            let response = response.map_err(|error| error.to_string())?;
            let holds = response.status == 200 && response.json()["data"]["result"].as_array().unwrap().len() == 1;
            if holds { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }
    server.kill().await.unwrap();
}

async fn log_files(node: &Node) {
    let spec = json!({"restartPolicy": "Never", "initContainers": [container("init", "echo first")]});
    node.create(&pod("short", "echo hello", spec, json!({}))).await;
    let pod = node.phase("short", "Succeeded").await;
    let uid = pod["metadata"]["uid"].as_str().unwrap();
    let id = pod["status"]["containerStatuses"][0]["containerID"].as_str().unwrap().trim_start_matches("docker://");
    node.until(&format!("grep hello /var/log/containers/short_default_main-{id}.log")).await;
    node.until(&format!("grep first /var/log/pods/default_short_{uid}/init/0.log")).await;
    node.delete("short").await;
    node.until("! find /var/log | grep short").await;
}

/// Missing links are made, as for Pods of 0.1.0, and stale ones removed.
async fn log_files_after_a_restart(node: &Node) {
    node.hosts.stop(HOST, Daemon::Agent).await;
    node.sh("rm -r /var/log/*/*talker*; docker rm -f $(docker ps -q -f label=barque.io/pod=busy)").await.ok();
    node.hosts.start(HOST, Daemon::Agent);
    node.until("grep -q new /var/log/containers/talker_*; ! find /var/log -xtype l | grep .").await;
}

async fn log_since(node: &Node) {
    node.run(&pod("talker", "seq 3000; sleep 3; echo new; seq 300; sleep 900", json!({}), json!({}))).await;
    let log = async |query: &str| {
        node.client().get(&format!("{NAMESPACE}/pods/talker/log?{query}")).await.unwrap().expect(200).text()
    };
    node.until("[ $(cat /var/log/containers/talker_* | wc -l) = 3301 ]").await;
    let all = log("timestamps=true").await;
    let second = &all.lines().nth(3000).unwrap()[.."2000-01-01T00:00:00".len()];
    let expected: Vec<_> = all.lines().filter(|line| *line >= second).collect();
    assert_eq!(log(&format!("timestamps=true&sinceTime={second}Z")).await.lines().collect::<Vec<_>>(), expected);
    assert_eq!(log("timestamps=true&sinceSeconds=3600").await, all);
}

/// Stores what 0.1.0 did, and restarts the master. A scraper goes on meanwhile.
async fn upgrade(node: &Node, token: &str) {
    let kubectl = node.kubectl();
    kubectl
        .ok("create clusterrole system:aggregated-metrics-reader --verb=get --resource=nodes --field-manager=bootstrap")
        .await;
    let service = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": "v1beta1.metrics.k8s.io", "labels": {"kube-aggregator.kubernetes.io/automanaged": "true"}},
        "spec": {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 1000, "versionPriority": 100}});
    kubectl.apply(&service.to_string()).await;
    let bearer = format!("--oauth2-bearer {token}");
    expect_status(node, &bearer, "/metrics", 200).await;
    node.hosts.kill(HOST, Daemon::Master).await;
    expect_status(node, &bearer, "/metrics", 200).await;
    expect_status(node, "--oauth2-bearer unknown", "/metrics", 503).await;
    node.hosts.start(HOST, Daemon::Master);
    node.hosts.master_ready(HOST).await;
    for path in [API_SERVICE, READER] {
        node.wait_at(path, "is deleted", |status| status["code"] == 404).await;
    }
}

async fn add_ons(node: &Node) {
    const METRICS: &str = "/apis/metrics.k8s.io/v1beta1/nodes";
    // The add-on's Service does not exist.
    let is_replaced = async || assert_eq!(node.client().get(METRICS).await.unwrap().text(), "service unavailable\n");
    let returns = async || node.wait_at(METRICS, "is built in", |list| list["items"][0]["usage"].is_object()).await;
    node.kubectl().with_input(&["apply", "--server-side", "-f", "-"], ADD_ON).await.ok();
    is_replaced().await;
    node.kubectl().with_input(&["delete", "-f", "-"], ADD_ON).await.ok();
    returns().await;

    let home = tempfile::tempdir().unwrap();
    fs::create_dir_all(home.path().join("chart/templates")).unwrap();
    fs::write(home.path().join("chart/Chart.yaml"), "{apiVersion: v2, name: metrics, version: 1.0.0}").unwrap();
    fs::write(home.path().join("chart/templates/all.yaml"), ADD_ON).unwrap();
    let helm = async |arguments: &[&str]| {
        let mut command = Command::new(tools::HELM.path());
        command
            .args(arguments)
            .current_dir(&home)
            .env_clear()
            .env("HOME", home.path())
            .env("KUBECONFIG", node.hosts.kubeconfig());
        let output = process::run(command, b"", Duration::from_mins(2)).await.unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    helm(&["install", "metrics", "./chart"]).await;
    is_replaced().await;
    helm(&["uninstall", "metrics"]).await;
    returns().await;
}
