//! What Flux and kube-prometheus-stack read.

use axum::body::Body;
use http::Method;

use crate::testing::{Cluster, config_map, request};

/// Without it, Flux limits its own rate of requests.
#[tokio::test]
async fn a_health_check_names_its_flow_schema() {
    let cluster = Cluster::start().await;
    for headers in [&[][..], &[("authorization", "Bearer guest-token")][..]] {
        let answer = cluster.send(request(Method::HEAD, "/livez/ping", headers, Body::empty())).await;
        assert_eq!(answer.code, 200);
        for name in ["x-kubernetes-pf-flowschema-uid", "x-kubernetes-pf-prioritylevel-uid"] {
            assert!(!answer.headers[name].is_empty(), "{name}");
        }
    }
}

#[tokio::test]
async fn the_series_of_the_kubernetes_mixin_are_served() {
    let cluster = Cluster::start().await;
    cluster.post("/api/v1/namespaces/default/configmaps", config_map("a")).await.expect(201);
    let page = cluster.get("/metrics").await;
    let page = std::str::from_utf8(&page.bytes).expect("UTF-8");
    for parts in [
        &["apiserver_request_sli_duration_seconds_bucket{", "verb=\"POST\"", "le=\"1.0\""][..],
        &["apiserver_request_sli_duration_seconds_bucket{", "resource=\"configmaps\"", "le=\"30.0\"", "} 1"][..],
        &["apiserver_client_certificate_expiration_seconds_bucket{le=\"604800.0\"} 0"][..],
        &["kubernetes_build_info{", "git_version=\"v1.36.0+barque\"", "} 1"][..],
    ] {
        assert!(page.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?}\n{page}");
    }
}
