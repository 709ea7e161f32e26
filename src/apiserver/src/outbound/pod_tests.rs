//! Routes to Pods, and calls through a mock agent.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::StatusError;
use barque_store::Store as _;
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::route::{NoRoute, Route, Router};
use super::{ClientConfig, Endpoint, HostPort, JsonCaller as _, PodDialer, PodPort, PodRef};
use crate::http::FromPort;
use crate::options::{PipelineOptions, ServerOptions};
use crate::testing::Cluster;

async fn add_node(cluster: &Cluster, name: &str, address: &str, runtime: &str) {
    let node = json!({"metadata": {"name": name, "uid": name}, "status": {
        "addresses": [{"type": "InternalIP", "address": address}],
        "nodeInfo": {"containerRuntimeVersion": runtime, "kubeletVersion": "v1.36.0-barque.1"},
    }});
    cluster.put("nodes", "", node).await;
}

async fn add_pod(cluster: &Cluster, name: &str, node: &str, ip: &str) {
    let pod = json!({
        "metadata": {"namespace": "default", "name": name, "uid": name},
        "spec": {"nodeName": node, "hostNetwork": name == "host"},
        "status": {
            "phase": if name == "finished" { "Succeeded" } else { "Running" },
            "podIP": ip, "podIPs": [{"ip": ip}], "containerStatuses": [{"containerID": "docker://1"}],
        },
    });
    cluster.put("pods", "default", pod).await;
}

#[tokio::test]
async fn a_pod_address_is_dialled_only_where_it_leads_to_that_pod() {
    let cluster = Cluster::start().await;
    add_node(&cluster, "here", "10.0.0.1", "docker://28").await;
    add_node(&cluster, "there", "10.0.0.2", "docker://28").await;
    add_node(&cluster, "simulated", "10.0.0.3", "simulated://1").await;
    for (name, node, ip) in [
        ("local", "here", "172.17.0.2"),
        ("rootless", "here", "172.30.0.2"),
        ("finished", "here", "172.17.0.3"),
        ("twin", "there", "172.17.0.2"),
        ("remote", "there", "172.17.0.3"),
        ("routed", "there", "10.244.1.2"),
        ("macvlan", "there", "10.0.0.50"),
        ("shared", "there", "172.31.0.2"),
        ("shared-too", "deleted", "172.31.0.2"),
        ("host", "there", "10.0.0.2"),
        ("orphan", "deleted", "172.17.0.4"),
        ("simulated", "simulated", "10.9.0.1"),
    ] {
        add_pod(&cluster, name, node, ip).await;
    }
    let snapshot = cluster.store.view().snapshot();
    let pod_ranges = ["10.244.0.0/16".parse().unwrap()];
    for (name, ip, on_network, expected) in [
        ("local", "172.17.0.2", false, Ok("direct, then local")),
        ("rootless", "172.30.0.2", false, Ok("rootless, then direct")),
        ("macvlan", "10.0.0.50", false, Ok("macvlan, then direct")),
        ("shared", "172.31.0.2", false, Ok("shared")),
        ("twin", "172.17.0.2", true, Ok("twin")),
        ("orphan", "172.17.0.4", false, Ok("orphan")),
        ("routed", "10.244.1.2", false, Ok("routed")),
        ("routed", "10.244.1.2", true, Ok("direct, then routed")),
        ("host", "10.0.0.2", false, Ok("direct")),
        ("simulated", "10.9.0.1", false, Ok("direct")),
        ("finished", "172.17.0.3", false, Err(NoRoute::Stale("finished".into()))),
        ("local", "172.17.0.9", false, Err(NoRoute::Stale("local".into()))),
        ("", "10.0.0.9", false, Ok("direct")),
        ("", "172.17.0.3", false, Ok("remote")),
        ("", "10.244.1.2", false, Ok("routed")),
        ("", "172.17.0.2", false, Err(NoRoute::Ambiguous)),
        ("", "10.244.9.9", false, Err(NoRoute::OffNetwork)),
    ] {
        let source_for = |target: IpAddr| match target.to_string() {
            target if target.starts_with("172.17.") => Some(IpAddr::from([172, 17, 0, 1])),
            target if target.starts_with("10.244.") && on_network => Some(IpAddr::from([10, 244, 0, 1])),
            _ => Some(IpAddr::from([10, 0, 0, 1])),
        };
        let endpoint = Endpoint {
            server: HostPort { host: ip.into(), port: 443 },
            namespace: Some("default".into()),
            pod: (!name.is_empty()).then(|| PodRef {
                namespace: "default".into(),
                name: name.into(),
                uid: name.into(),
            }),
        };
        let on_local_bridge = |target: IpAddr| target.to_string().starts_with("172.17.");
        let router = Router {
            snapshot: &snapshot,
            pod_ranges: &pod_ranges,
            source_for: &source_for,
            on_local_bridge: &on_local_bridge,
        };
        let chosen = router.routes(&[endpoint]).remove(0).map(|route| match route {
            Route::Direct => "direct".to_owned(),
            Route::Agent(port) => port.pod.name,
            Route::AgentThenDirect(port) => format!("{}, then direct", port.pod.name),
            Route::DirectThenAgent(port) => format!("direct, then {}", port.pod.name),
        });
        assert_eq!(chosen, expected.map(str::to_owned), "{name} at {ip}");
    }
}

/// Connects only the Pod `good`, to a local server.
struct Agent {
    server: SocketAddr,
    allowed_loopback: Mutex<Vec<bool>>,
}

#[async_trait]
impl PodDialer for Agent {
    async fn dial(
        &self,
        to: &PodPort,
        allow_loopback: bool,
        mut input: mpsc::Receiver<Bytes>,
    ) -> Result<FromPort, StatusError> {
        match to.pod.name.as_str() {
            "good" => self.allowed_loopback.lock().push(allow_loopback),
            "hung" => std::future::pending().await,
            _ => return Err(StatusError::bad_request("connection refused")),
        }
        let (reader, mut writer) = TcpStream::connect(self.server).await.unwrap().into_split();
        tokio::spawn(async move {
            while let Some(chunk) = input.recv().await {
                writer.write_all(&chunk).await.unwrap();
            }
        });
        let output = futures::stream::unfold(reader, |mut reader| async move {
            let mut chunk = BytesMut::with_capacity(1 << 16);
            reader.read_buf(&mut chunk).await.ok().filter(|read| *read > 0)?;
            Some((Ok(chunk.freeze()), reader))
        });
        Ok(output.boxed())
    }
}

#[tokio::test]
async fn a_pod_with_a_unique_address_is_reached_without_its_agent() {
    let server = super::tests::server(&["hook.default.svc"], true).await;
    for name in ["hung", "refusing"] {
        let options = ServerOptions { proxy_to_loopback: true, ..ServerOptions::default() };
        let cluster = Cluster::with(PipelineOptions::default(), options, barque_store::Limits::default()).await;
        let agent = Arc::new(Agent { server: server.address, allowed_loopback: Mutex::default() });
        cluster.pipeline.outbound().reach_pods(agent, Vec::new());
        add_node(&cluster, "there", "", "docker://28").await;
        add_pod(&cluster, name, "there", &server.address.ip().to_string()).await;
        let path = format!("/api/v1/namespaces/default/pods/https:{name}:{}/proxy/openapi/v2", server.address.port());
        assert_eq!(cluster.get(&path).await.expect(200)["swagger"], "2.0", "{name}");
    }
}

#[tokio::test]
async fn webhooks_and_proxies_fail_over_to_a_working_pod() {
    let options = ServerOptions { proxy_to_loopback: true, ..ServerOptions::default() };
    let cluster = Cluster::with(PipelineOptions::default(), options, barque_store::Limits::default()).await;
    let server = super::tests::server(&["hook.default.svc"], true).await;
    let agent = Arc::new(Agent { server: server.address, allowed_loopback: Mutex::default() });
    let outbound = cluster.pipeline.outbound();
    outbound.reach_pods(agent.clone(), Vec::new());
    add_node(&cluster, "there", "", "docker://28").await;
    let mut endpoints = Vec::new();
    for name in ["hung", "refusing", "good"] {
        add_pod(&cluster, name, "there", "127.0.0.9").await;
        endpoints.push(json!({"addresses": ["127.0.0.9"], "targetRef": {"kind": "Pod", "name": name}}));
    }
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "hook"},
        "spec": {"selector": {"app": "hook"}, "ports": [{"port": 443}]},
    });
    cluster.create("services", service).await.unwrap();
    let slice = json!({
        "metadata": {"namespace": "default", "uid": "1", "name": "a", "labels": {"kubernetes.io/service-name": "hook"}},
        "ports": [{"port": server.address.port()}], "endpoints": endpoints,
    });
    cluster.put("endpointslices.discovery.k8s.io", "default", slice).await;

    let config = json!({"service": {"namespace": "default", "name": "hook"}, "caBundle": server.bundle});
    let config = ClientConfig::parse(&config).unwrap();
    let body: Bytes = (0..1_000_000_u32).map(|n| (n % 251) as u8).collect();
    assert_eq!(outbound.post(&config, body.clone(), Duration::from_mins(1)).await.unwrap(), body);
    let proxied = cluster.get("/api/v1/namespaces/default/services/https:hook:443/proxy/openapi/v2").await;
    assert_eq!(proxied.expect(200)["swagger"], "2.0");
    assert_eq!(*agent.allowed_loopback.lock(), [true, false], "a proxy never reaches a Pod's loopback");
}
