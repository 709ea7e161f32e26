use std::sync::Arc;
use std::time::Duration;

use barque_outbound::{CallLimits, OutboundError};
use barque_store::Store;
use bytes::Bytes;
use http::Request;
use http_body_util::{Empty, Full};
use serde_json::{Value, json};

use super::{ClientConfig, JsonCaller, Outbound};
use crate::testing::Cluster;
use crate::testing::server::{bomb, server, small_maps};

const SOON: Duration = Duration::from_secs(20);

async fn post(outbound: &Outbound, config: Value, timeout: Duration) -> Result<Bytes, String> {
    let config = ClientConfig::parse(&config).map_err(|e| e.to_string())?;
    outbound.post(&config, Bytes::from_static(b"{\"a\":1}"), timeout).await.map_err(|e| e.to_string())
}

fn outbound(cluster: &Cluster) -> Outbound {
    Outbound::new(Arc::clone(&cluster.store) as Arc<dyn Store>)
}

#[tokio::test]
async fn a_service_is_found_through_its_endpoints_and_verified_by_its_name() {
    let cluster = Cluster::start().await;
    let server = server(&["hook.default.svc"], true).await;
    let outbound = outbound(&cluster);
    let config = json!({
        "service": {"namespace": "default", "name": "hook", "path": "echo", "port": 8443}, "caBundle": server.bundle,
    });
    assert_eq!(post(&outbound, config.clone(), SOON).await.unwrap_err(), "service \"hook\" not found");
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "hook"},
        "spec": {"selector": {"app": "hook"}, "ports": [{"name": "https", "port": 8443}]},
    });
    cluster.create("services", service).await.expect("created");
    let none = "no endpoints available for service \"hook\"";
    assert_eq!(post(&outbound, config.clone(), SOON).await.unwrap_err(), none);
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"namespace": "default", "uid": "1", "name": "hook-1", "labels": {"kubernetes.io/service-name": "hook"}},
        "ports": [{"name": "https", "port": server.address.port(), "protocol": "TCP"}],
        "endpoints": [
            {"addresses": ["127.0.0.9"], "conditions": {"ready": false}},
            {"addresses": ["127.0.0.1"], "conditions": {"ready": true}},
        ],
    });
    // Past validation, which keeps loopback addresses out.
    cluster.put("endpointslices.discovery.k8s.io", "default", slice).await;
    assert_eq!(post(&outbound, config.clone(), SOON).await.expect("answers"), "{\"a\":1}");
    let mut other_port = config;
    other_port["service"]["port"] = json!(1);
    assert_eq!(post(&outbound, other_port, SOON).await.unwrap_err(), "no service port 1 found for service \"hook\"");
}

#[tokio::test]
async fn what_goes_wrong_is_said_in_the_known_words() {
    let cluster = Cluster::start().await;
    let outbound = outbound(&cluster);
    let (local, foreign) = (server(&["localhost"], false).await, server(&["elsewhere"], false).await);
    let port = local.address.port();
    let url = |path: &str| json!({"url": format!("https://localhost:{port}{path}"), "caBundle": local.bundle});
    assert!(post(&outbound, url("/x"), SOON).await.is_ok());
    assert_eq!(
        post(&outbound, url("/never"), Duration::from_millis(200)).await.unwrap_err(),
        "context deadline exceeded"
    );
    assert_eq!(
        post(&outbound, url("/broken"), SOON).await.unwrap_err(),
        "an error on the server (\"short and stout\") has prevented the request from succeeding"
    );
    let mut distrusted = url("/x");
    distrusted["caBundle"] = json!(foreign.bundle);
    assert_eq!(
        post(&outbound, distrusted, SOON).await.unwrap_err(),
        "tls: failed to verify certificate: x509: certificate signed by unknown authority"
    );
    let wrong_name =
        json!({"url": format!("https://localhost:{}/", foreign.address.port()), "caBundle": foreign.bundle});
    assert_eq!(
        post(&outbound, wrong_name, SOON).await.unwrap_err(),
        "tls: failed to verify certificate: x509: certificate is valid for elsewhere, not localhost"
    );
    // Taken, so that nobody else comes to listen there.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let closed = socket.local_addr().expect("bound").port();
    let refused = post(&outbound, json!({"url": format!("https://127.0.0.1:{closed}/")}), SOON).await.unwrap_err();
    assert_eq!(refused, format!("dial tcp 127.0.0.1:{closed}: connect: connection refused"));
    for bad in [json!({}), json!({"url": "ftp://a/"}), json!({"url": "https://a", "service": {}})] {
        assert!(post(&outbound, bad.clone(), SOON).await.is_err(), "{bad}");
    }
}

#[tokio::test]
async fn answers_are_bounded() {
    let cluster = Cluster::start().await;
    let server = server(&["localhost"], false).await;
    let config = json!({"url": format!("https://localhost:{}/", server.address.port()), "caBundle": server.bundle});
    let config = ClientConfig::parse(&config).expect("good");
    let request = Request::post("/").body(Full::new(Bytes::from(vec![b'x'; 100]))).expect("a request");
    let limits = CallLimits { timeout: SOON, max_bytes: 99 };
    let error = outbound(&cluster).exchange(&config.peer, request, limits).await.expect_err("too large");
    assert!(matches!(error, OutboundError::TooLarge { limit: 99 }), "{error}");
    // What is compressed stays so: it cannot grow behind the limit.
    let request = Request::get("/bomb").body(Empty::<Bytes>::new()).expect("a request");
    let limits = CallLimits { timeout: SOON, max_bytes: 64 << 10 };
    let packed = outbound(&cluster).exchange(&config.peer, request, limits).await.expect("small as it is");
    assert_eq!(packed.into_body(), bomb());
}

#[tokio::test]
async fn a_conversion_response_is_budgeted_by_its_request() {
    let cluster = Cluster::start().await;
    let server = server(&["localhost"], false).await;
    let (outbound, port) = (outbound(&cluster), server.address.port());
    let deep = (0..135).fold(json!(1), |inner, _| json!([inner]));
    for (path, body, fits) in [("echo", small_maps(), true), ("echo", deep, true), ("small-maps", json!({}), false)] {
        let config = json!({"url": format!("https://localhost:{port}/{path}"), "caBundle": server.bundle});
        match crate::pipeline::Converter::post(&outbound, &config, &body).await {
            Ok(response) => assert!(fits && response == body, "{path}"),
            Err(error) => assert!(!fits && error.contains("too much memory"), "{path}: {error}"),
        }
    }
}
