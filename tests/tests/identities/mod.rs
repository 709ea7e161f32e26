//! Each credential does its own job and no more. One cluster of two masters, a
//! witness and a node serves all checks but those that need Docker.

pub mod credentials;
mod table;

use std::process::Stdio;

use barque_tests::wait::DEADLINE;
use barque_tests::{Client, Cluster, Options, docker, eventually, process, skip_unless};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::time::timeout;

use credentials::{Credential, is_valid_for, read, subject};

const NODE: &str = "sim-0";
const CSRS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// Only in the certificate of `m2`, while machines join through `m1`.
const BALANCER: &str = "balancer.test";
const RESERVED: [&str; 5] = ["barque-master", "kubernetes.default.svc", "127.0.0.1", "m2", BALANCER];

#[tokio::test(flavor = "multi_thread")]
async fn each_credential_does_its_own_job_and_no_more() {
    let cluster =
        Cluster::start(Options { masters: 2, ..Options::simulated(1).arguments(&["--witnesses", "1"]) }).await;
    cluster.await_nodes(1).await;
    table::check(&cluster).await;
    tokens_yield_no_masters_names(&cluster).await;
    csrs_yield_no_foreign_names(&cluster).await;
    clients_refuse_a_node_as_master(&cluster).await;
    a_name_is_free_once_its_node_is_deleted(&cluster).await;
    // The witness still makes the majority.
    cluster.kill(&cluster.member("m1")).await;
    let survivor = cluster.client_of(&cluster.member("m2"));
    eventually("a write is acknowledged", || async {
        let response = survivor.post("/api/v1/namespaces", &json!({"metadata": {"generateName": "after-"}})).await;
        response.ok().filter(|response| response.status == 201).map(drop).ok_or("not yet")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_masters_reach_an_agents_volumes() {
    skip_unless!(docker::available().await, "Docker and busybox-static");
    let cluster = Cluster::start(Options { masters: 2, ..Options::docker().arguments(&["--witnesses", "1"]) }).await;
    cluster.await_nodes(1).await;
    table::check_docker(&cluster).await;
}

async fn bind(client: &Client, group: &str, role: &str) {
    let binding = json!({
        "metadata": {"generateName": "test-"}, "subjects": [{"kind": "Group", "name": group}],
        "roleRef": {"kind": "ClusterRole", "name": role},
    });
    let _ = client.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await.unwrap().expect(201);
}

fn barque(cluster: &Cluster) -> Command {
    let mut command = Command::new(process::barque());
    command.env("KUBECONFIG", cluster.kubeconfig()).env("XDG_CACHE_HOME", cluster.scratch()).kill_on_drop(true);
    command
}

async fn join_command(cluster: &Cluster, role: &str, name: &str, server: &str, dir: &std::path::Path) -> Command {
    let body = json!({"role": role});
    let token = cluster.client().post("/barque/v1/cluster/tokens", &body).await.unwrap().expect(201).json();
    let mut command = barque(cluster);
    command.args([if role == "node" { "join-node" } else { "join" }, token["token"].as_str().unwrap()]);
    command.args(["--server", server, "--name", name, "--address", "127.0.0.1"]);
    command.arg("--dir").arg(dir).arg("--data-dir").arg(dir.join("data"));
    command
}

/// Joins through `m1`, and asks for all reserved names.
async fn join(cluster: &Cluster, role: &str, name: &str, arguments: &[&str]) -> Result<Credential, String> {
    let dir = tempfile::tempdir().unwrap();
    let mut command = join_command(cluster, role, name, &cluster.member("m1").url.unwrap(), dir.path()).await;
    command.args(["--also", &RESERVED.join(","), "--also", "*.default.svc,own.test"]).args(arguments);
    let output = process::run(command, b"", DEADLINE).await?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let stem = dir.path().join(if role == "node" { "agent" } else { "pki/master" });
    Ok(Credential { certificate: read(stem.with_extension("crt")), key: read(stem.with_extension("key")) })
}

async fn tokens_yield_no_masters_names(cluster: &Cluster) {
    let m2 = Credential::issue(cluster, "barque:master:2", "system:masters", &RESERVED);
    std::fs::write(cluster.dir().join("m2/pki/master.key"), m2.key).unwrap();
    std::fs::write(cluster.dir().join("m2/pki/master.crt"), m2.certificate).unwrap();
    let node = eventually("m2 has published its new name", || async {
        let node = join(cluster, "node", "barque-master", &[]).await.unwrap();
        if is_valid_for(&node.certificate, BALANCER) { Err("it is still issued") } else { Ok(node) }
    })
    .await;
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listen = port.local_addr().unwrap().to_string();
    let witness = join(cluster, "witness", "w", &["--cluster-listen", &listen]).await.unwrap();
    let _ = cluster.client().delete("/barque/v1/cluster/members/w").await.unwrap().expect(200);
    for joined in [node, witness] {
        assert!(is_valid_for(&joined.certificate, "own.test"));
        for name in RESERVED {
            assert!(!is_valid_for(&joined.certificate, name), "{name}");
        }
    }
}

async fn submit_csr(client: &Client, node: &str, hosts: &[&str]) -> Value {
    let (signer, usage) = if hosts.is_empty() {
        ("kube-apiserver-client-kubelet", "client auth")
    } else {
        ("kubelet-serving", "server auth")
    };
    let params = subject(&format!("system:node:{node}"), "system:nodes", hosts);
    let pem = params
        .serialize_request(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .pem()
        .unwrap();
    let spec =
        json!({"request": STANDARD.encode(pem), "signerName": format!("kubernetes.io/{signer}"), "usages": [usage]});
    client.post(CSRS, &json!({"metadata": {"generateName": "r-"}, "spec": spec})).await.unwrap().expect(201).json()
}

async fn csrs_yield_no_foreign_names(cluster: &Cluster) {
    let admin = cluster.client();
    let path = |csr: &Value| format!("{CSRS}/{}", csr["metadata"]["name"].as_str().unwrap());
    let status = async |csr: &Value| admin.get(&path(csr)).await.unwrap().expect(200).json()["status"].to_string();
    let await_status = async |csr: &Value, text: &str| {
        eventually(text, || async { Some(status(csr).await).filter(|now| now.contains(text)).ok_or("not yet") }).await
    };
    bind(&admin, "joining", "system:node-bootstrapper").await;
    bind(&admin, "joining", "system:certificates.k8s.io:certificatesigningrequests:nodeclient").await;
    let joining = Client::new(&Credential::issue(cluster, "machine", "joining", &[]).access(cluster));
    let existing = submit_csr(&joining, NODE, &[]).await;
    await_status(&submit_csr(&joining, "new", &[]).await, "Approved").await;
    for (host, outcome) in
        [("own.test", "\"certificate\":"), ("Kubernetes.Default.Svc", "reserved"), ("127.0.0.1", "reserved")]
    {
        let mut csr = submit_csr(&admin, NODE, &[host]).await;
        csr["status"]["conditions"] = json!([{"type": "Approved", "status": "True"}]);
        let _ = admin.put(&format!("{}/approval", path(&csr)), &csr).await.unwrap().expect(200);
        await_status(&csr, outcome).await;
    }
    assert!(!status(&existing).await.contains("Approved"));
}

/// Two mock servers have the masters' names, and differ only in their subjects.
async fn clients_refuse_a_node_as_master(cluster: &Cluster) {
    let ca = read(cluster.dir().join("pki/ca.crt"));
    let mut agent: Value = serde_yaml::from_str(&read(cluster.agents()[0].data_dir.join("agent.yaml"))).unwrap();
    for (name, group, trusted) in
        [("barque:master:1", "system:masters", true), ("system:node:n", "system:nodes", false)]
    {
        let acceptor = Credential::issue(cluster, name, group, &RESERVED).acceptor();
        for client in ["cluster", "join-node", "agent"] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let (address, dir) = (listener.local_addr().unwrap(), tempfile::tempdir().unwrap());
            let url = format!("https://{address}");
            let mut command = barque(cluster);
            match client {
                "join-node" => command = join_command(cluster, "node", "n", &url, dir.path()).await,
                "cluster" => {
                    command.args(["cluster", "--server", &url, "status"]);
                }
                _ => {
                    agent["masters"] = json!([address]);
                    agent["dataDir"] = json!(dir.path());
                    std::fs::write(dir.path().join("agent.yaml"), agent.to_string()).unwrap();
                    command.args(["agent", "--config"]).arg(dir.path().join("agent.yaml"));
                }
            }
            let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
            let accept =
                async || acceptor.accept(timeout(DEADLINE, listener.accept()).await.expect(client).unwrap().0).await;
            if client == "join-node" {
                // It first fetches the CA without verification, and sends no secret there.
                let mut stream = accept().await.unwrap();
                assert_ne!(stream.read(&mut [0; 1024]).await.unwrap(), 0);
                stream.write_all(format!("HTTP/1.1 200 OK\r\n\r\n{ca}").as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
            }
            assert_eq!(accept().await.is_ok(), trusted, "{client} and {name}");
            child.kill().await.unwrap();
        }
    }
}

async fn a_name_is_free_once_its_node_is_deleted(cluster: &Cluster) {
    let refused = join(cluster, "node", NODE, &[]).await.err().unwrap();
    assert!(refused.contains("kubectl delete node sim-0"), "{refused}");

    let register = async |credential: &Credential| {
        let client = Client::at(&credential.access(cluster), &cluster.member("m1").url.unwrap());
        client.post("/api/v1/nodes", &json!({"metadata": {"name": "worker"}})).await.unwrap().status
    };
    let in_advance = join(cluster, "node", "worker", &[]).await.unwrap();
    let first = join(cluster, "node", "worker", &[]).await.unwrap();
    assert_eq!(register(&in_advance).await, 401);
    assert_eq!(register(&first).await, 201);
    assert!(join(cluster, "node", "worker", &[]).await.is_err());
    let _ = cluster.client().delete("/api/v1/nodes/worker").await.unwrap().expect(200);
    let reinstalled = join(cluster, "node", "worker", &[]).await.unwrap();
    assert_eq!(register(&first).await, 401);
    assert_eq!(register(&reinstalled).await, 201);
}
