//! Calls to Pods through a mock agent.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::StatusError;
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::outbound::{ClientConfig, FromPort, JsonCaller as _, PodDialer, PodPort};
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::options::ServerOptions;
use crate::testing::server::server;
use crate::testing::{Cluster, add_node, add_pod};

/// Connects only the Pod `good`, to a local server.
struct Agent {
    server: SocketAddr,
}

#[async_trait]
impl PodDialer for Agent {
    async fn dial(&self, to: &PodPort, mut input: mpsc::Receiver<Bytes>) -> Result<FromPort, StatusError> {
        match to.pod.name.as_str() {
            "good" => {}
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
    let server = server(&["hook.default.svc"], true).await;
    for name in ["hung", "refusing"] {
        let options = ServerOptions { proxy_to_loopback: true, ..ServerOptions::default() };
        let cluster = Cluster::with(PipelineOptions::default(), options, barque_store::Limits::default()).await;
        let agent = Arc::new(Agent { server: server.address });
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
    let server = server(&["hook.default.svc"], true).await;
    let agent = Arc::new(Agent { server: server.address });
    let outbound = cluster.pipeline.outbound();
    outbound.reach_pods(agent, Vec::new());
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
}
