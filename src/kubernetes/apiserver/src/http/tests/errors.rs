//! What clients are told when they ask for the wrong thing.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use barque_pipeline::auth::{Attributes, User};
use barque_pipeline::options::PipelineOptions;
use barque_store::Limits;
use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use http::{Method, Uri};
use serde_json::json;

use crate::options::ServerOptions;
use crate::testing::{Cluster, config_map, deployment, gzip, pod, request};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test]
async fn whoever_is_unknown_or_not_allowed_is_told_so() {
    let cluster = Cluster::start().await.with_roles().await;
    let ask = |path: &str, headers: &[(&str, &str)]| request(Method::GET, path, headers, Body::empty());
    let nobody = [("x-anonymous", "1")];
    let answer = cluster.send(ask(CONFIG_MAPS, &nobody)).await;
    assert_eq!((answer.code.as_u16(), answer.message().as_str()), (401, "Unauthorized"));
    assert_eq!(cluster.send(ask("/apis", &nobody)).await.code, 401);
    for path in ["/livez", "/readyz", "/healthz", "/version"] {
        assert_eq!(cluster.send(ask(path, &nobody)).await.code, 200, "{path}");
    }
    assert_eq!(cluster.send(ask("/livez", &[("authorization", "Bearer wrong")])).await.code, 401);
    let guest = [("authorization", "Bearer guest-token")];
    let answer = cluster.send(ask(CONFIG_MAPS, &guest)).await;
    assert_eq!(answer.code, 403);
    assert_eq!(
        answer.message(),
        "configmaps is forbidden: User \"guest\" cannot list resource \"configmaps\" in API group \"\" in the namespace \
         \"default\""
    );
    assert_eq!(cluster.send(ask("/apis", &guest)).await.code, 200);
    let answer = cluster.send(ask("/metrics", &guest)).await;
    assert_eq!(answer.message(), "forbidden: User \"guest\" cannot get path \"/metrics\"");
}

#[tokio::test]
async fn errors_are_indented_like_other_answers() {
    let cluster = Cluster::start().await;
    for (query, agent, indented) in
        [("", "a", false), ("?pretty=1", "a", true), ("", "curl/8", true), ("?pretty=0", "curl/8", false)]
    {
        let path = format!("{CONFIG_MAPS}/none{query}");
        let answer = cluster.send(request(Method::GET, &path, &[("user-agent", agent)], Body::empty())).await;
        assert_eq!(answer.bytes.starts_with(b"{\n"), indented, "{query} {agent}");
    }
}

#[tokio::test]
async fn paths_and_methods_that_are_not_served() {
    let cluster = Cluster::start().await;
    for path in [
        "/nothing",
        "/api/v2/pods",
        "/api/v1/unknown",
        "/apis/apps/v1/namespaces/default/pods",
        "/api/v1/pods/a",
        "/api/v1/namespaces/default/bindings/a",
        "/api/v1/namespaces/default/nodes/x",
    ] {
        let answer = cluster.get(path).await;
        assert_eq!(answer.code, 404, "{path}");
        assert_eq!(answer.message(), "the server could not find the requested resource", "{path}");
    }
    for (method, path) in [
        (Method::PUT, CONFIG_MAPS),
        (Method::POST, "/api/v1/namespaces/default/configmaps/a"),
        (Method::POST, "/version"),
        (Method::POST, "/api/v1/configmaps"),
        (Method::OPTIONS, CONFIG_MAPS),
    ] {
        let answer = cluster.send(request(method.clone(), path, &[], Body::from("{}"))).await;
        assert_eq!(answer.code, 405, "{method} {path}");
        assert_eq!(answer.message(), "the server does not allow this method on the requested resource");
    }
}

/// The expected values are those of kube-apiserver 1.34.
#[tokio::test]
async fn odd_requests_get_upstreams_keys_and_codes() {
    let cluster = Cluster::start().await;
    cluster.post(CONFIG_MAPS, config_map("a")).await.expect(201);
    let merge = "application/merge-patch+json";
    for (method, rest, media, body, code) in [
        (Method::GET, "/a//", "", "", 200),
        (Method::GET, "/a%2Fb", "", "", 404),
        (Method::POST, "", "application/json", "null", 422),
        (Method::POST, "", "application/yaml", "", 422),
        (Method::PATCH, "/a", merge, r#"{"kind": "Other"}"#, 422),
        (Method::PATCH, "/a", merge, r#"{"metadata": 1}"#, 422),
        (Method::DELETE, "/a?fieldValidation=x", "", "", 200),
    ] {
        let sent = request(method, &format!("{CONFIG_MAPS}{rest}"), &[("content-type", media)], Body::from(body));
        assert_eq!(cluster.send(sent).await.code, code, "{rest} {body}");
    }
    assert_eq!(cluster.get("/index.html").await.code, 200);
    cluster.get("/apis/networking.k8s.io/v1/ipaddresses?fieldSelector=metadata.namespace%3Da").await.expect(200);
    assert_eq!(cluster.post("/apis/apps", json!({})).await.expect(200)["kind"], "APIGroup");
    assert_eq!(cluster.get("/api/v1/componentstatuses/none").await.expect(404)["details"]["kind"], "componentstatus");
    let versioned = json!({"metadata": {"name": "b", "resourceVersion": "7"}});
    let tried = cluster.post(&format!("{CONFIG_MAPS}?dryRun=All"), versioned).await.expect(201);
    assert_eq!(tried["metadata"]["resourceVersion"], "7");
    let future = cluster.get(&format!("{CONFIG_MAPS}?resourceVersion=999999&resourceVersionMatch=Exact")).await;
    assert_eq!(future.expect(504)["details"].get("retryAfterSeconds"), None);
    let yaml = "application/yaml;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let discovery = cluster.send(request(Method::GET, "/api", &[("accept", yaml)], Body::empty())).await;
    assert_eq!(discovery.headers["content-type"], yaml);
    assert!(String::from_utf8_lossy(&discovery.bytes).contains("kind: APIGroupDiscoveryList"));
}

#[tokio::test]
async fn bodies_that_cannot_be_understood() {
    let options = ServerOptions { body_limit_bytes: 100_000, ..ServerOptions::default() };
    let cluster = Cluster::with(PipelineOptions::default(), options, Limits::default()).await;
    let send = |headers: &[(&str, &str)], body: Vec<u8>| request(Method::POST, CONFIG_MAPS, headers, Body::from(body));
    let deep = format!("{{\"data\":{}{}}}", "[".repeat(10_000), "]".repeat(10_000));
    let yaml = [("content-type", "application/yaml")];
    let bomb = (0..12).fold("a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n".to_owned(), |text, i| {
        let alias = format!("*a{i},").repeat(10);
        format!("{text}a{}: &a{} [{}]\n", i + 1, i + 1, alias.trim_end_matches(','))
    });
    for (headers, body, code) in [
        (&[][..], b"{\"kind\":".to_vec(), 400),
        (&[], b"".to_vec(), 400),
        (&[], b"[1]".to_vec(), 400),
        (&[], b"{\"data\":{\"a\":\"\xff\"}}".to_vec(), 400),
        (&[], deep.into_bytes(), 400),
        (&[], vec![b' '; 200_000], 413),
        (&[], json!({"kind": "Pod", "apiVersion": "v1"}).to_string().into_bytes(), 400),
        (&[], json!({"metadata": {"name": "a", "namespace": "other"}}).to_string().into_bytes(), 400),
        (&[], json!({"metadata": {"name": "a"}, "data": {"x": 1}}).to_string().into_bytes(), 400),
        (&[], json!({"metadata": {"name": "a"}, "kind": 1}).to_string().into_bytes(), 400),
        (&[], json!({"metadata": {"name": "a", "namespace": 1}}).to_string().into_bytes(), 400),
        (&[], json!({"metadata": "a"}).to_string().into_bytes(), 400),
        (&[], json!({"metadata": {"name": "A B"}}).to_string().into_bytes(), 422),
        (&[("content-type", "application/vnd.kubernetes.protobuf")], b"k8s\0".to_vec(), 400),
        (&[("content-type", "application/cbor")], b"\xa0".to_vec(), 415),
        (&[("content-type", "text/plain")], b"{}".to_vec(), 415),
        (&[("accept", "application/cbor")], b"{}".to_vec(), 406),
        (&yaml, bomb.into_bytes(), 400),
        (&yaml, b"a: [".to_vec(), 400),
        (&yaml, b"a: 1\n---\nb: 2\n".to_vec(), 400),
    ] {
        let start = String::from_utf8_lossy(&body[..body.len().min(60)]).into_owned();
        let answer = cluster.send(send(headers, body)).await;
        assert_eq!(answer.code, code, "{start}: {:?}", answer.bytes);
        assert!(!answer.message().is_empty(), "{start}");
    }
    let answer = cluster.send(send(&[], b"apiVersion: v1\nkind: Pod\n".to_vec())).await;
    let expected = "the object provided is unrecognized (must be of type ConfigMap): json parse error: ";
    assert!(answer.message().starts_with(expected), "{}", answer.message());
    let patch =
        request(Method::PATCH, &format!("{CONFIG_MAPS}/a"), &[("content-type", "application/json")], Body::from("{}"));
    assert_eq!(cluster.send(patch).await.code, 415);
}

/// Keeps out: a small body that becomes a huge one in memory.
#[tokio::test]
async fn bodies_are_never_decompressed() {
    let cluster = Cluster::start().await;
    let headers = [("content-type", "application/json"), ("content-encoding", "gzip")];
    let plain = config_map("a").to_string().into_bytes();
    let answer = cluster.send(request(Method::POST, CONFIG_MAPS, &headers, Body::from(gzip(&plain)))).await;
    assert_eq!(answer.code, 400);
    assert_eq!(answer.message(), "the body of the request is compressed: send it without a Content-Encoding");
    // As upstream, the header alone does no harm.
    assert_eq!(cluster.send(request(Method::POST, CONFIG_MAPS, &headers, Body::from(plain))).await.code, 201);
}

/// Keeps out: bodies that nobody looks at because they are never stored.
#[tokio::test]
async fn what_is_not_stored_has_a_shape_too() {
    let cluster = Cluster::start().await;
    let reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let answer = cluster.post(reviews, json!({"x": 1})).await;
    assert_eq!(answer.code, 201);
    assert_eq!(answer.headers["warning"], r#"299 - "unknown field \"x\"""#);
    let pod = "/api/v1/namespaces/default/pods/a";
    for (path, body, end) in [
        (format!("{reviews}?fieldValidation=Strict"), json!({"x": 1}), r#"unknown field "x""#),
        (format!("{pod}/eviction?fieldValidation=Strict"), json!({"x": 1}), r#"unknown field "x""#),
        (format!("{pod}/binding"), json!({"target": 1}), "Binding.target of type v1.ObjectReference"),
    ] {
        let answer = cluster.post(&path, body).await;
        assert!(answer.code == 400 && answer.message().ends_with(end), "{path}: {}", answer.message());
    }
}

/// Keeps out: connections that end without a word under a client that was
/// refused before its body was read.
#[tokio::test]
async fn a_refusal_keeps_the_connection_or_says_that_it_ends() {
    let cluster = Cluster::start().await;
    let stranger = ("authorization", "Bearer wrong");
    for (headers, length, closes) in [
        (&[stranger][..], 1_000, false),
        (&[stranger][..], 1_000_000, true),
        (&[stranger, ("expect", "100-continue")][..], 1_000, true),
    ] {
        let answer = cluster.send(request(Method::POST, CONFIG_MAPS, headers, Body::from(vec![b' '; length]))).await;
        assert_eq!((answer.code.as_u16(), answer.headers.contains_key("connection")), (401, closes), "{length}");
    }
}

#[tokio::test]
async fn wrong_types_are_named() {
    let cluster = Cluster::start().await;
    let mut object = pod("a");
    object["spec"]["containers"][0]["ports"] = json!([{"containerPort": "http"}]);
    let answer = cluster.post("/api/v1/namespaces/default/pods", object).await;
    assert_eq!(answer.code, 400);
    let message = answer.message();
    assert!(
        message.starts_with("Pod in version \"v1\" cannot be handled as a Pod: json: cannot unmarshal string"),
        "{message}"
    );
}

#[tokio::test]
async fn a_body_without_end_times_out_and_one_without_length_is_limited() {
    let options = ServerOptions { body_timeout: Duration::from_millis(50), ..ServerOptions::default() };
    let cluster = Cluster::with(PipelineOptions::default(), options, Limits::default()).await;
    let half =
        futures::stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(b"{"))]).chain(futures::stream::pending());
    let answer = cluster.send(request(Method::POST, CONFIG_MAPS, &[], Body::from_stream(half))).await;
    assert_eq!(answer.code, 408);
    assert!(answer.message().contains("deadline"), "{}", answer.message());
    let options = ServerOptions { body_limit_bytes: 1_000, ..ServerOptions::default() };
    let cluster = Cluster::with(PipelineOptions::default(), options, Limits::default()).await;
    let endless = futures::stream::repeat_with(|| Ok::<_, std::io::Error>(Bytes::from_static(&[b' '; 100])));
    let answer = cluster.send(request(Method::POST, CONFIG_MAPS, &[], Body::from_stream(endless))).await;
    assert_eq!(answer.code, 413);
    assert_eq!(answer.message(), "Request entity too large: limit is 1000");
}

#[tokio::test]
async fn a_request_is_given_up_after_its_own_time_or_the_servers() {
    let short = ServerOptions { request_timeout: Duration::from_millis(50), ..ServerOptions::default() };
    for (options, timeout) in [(ServerOptions::default(), "50ms"), (short, "1h")] {
        let cluster = Cluster::with(PipelineOptions::default(), options, Limits::default()).await;
        let never = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        let answer = cluster.send(request(Method::POST, &format!("{CONFIG_MAPS}?timeout={timeout}"), &[], never)).await;
        assert_eq!(answer.expect(504)["reason"], "Timeout");
        assert!(answer.message().contains("did not complete within requested timeout"), "{}", answer.message());
    }
}

#[tokio::test]
async fn too_much_at_once_is_answered_429() {
    let options = ServerOptions { max_streams: 1, body_memory_bytes: 8 << 10, ..ServerOptions::default() };
    let cluster = Cluster::with(PipelineOptions::default(), options, Limits::default()).await;
    let watch = cluster.open(request(Method::GET, &format!("{CONFIG_MAPS}?watch=1"), &[], Body::empty())).await;
    assert_eq!(watch.status(), 200);
    let second = cluster.get(&format!("{CONFIG_MAPS}?watch=1")).await;
    assert_eq!(second.code, 429);
    assert_eq!(second.headers["retry-after"], "1");
    let mut large = config_map("a");
    large["data"]["key"] = json!("x".repeat(20_000));
    let body = large.to_string();
    let length = body.len().to_string();
    let answer =
        cluster.send(request(Method::POST, CONFIG_MAPS, &[("content-length", &length)], Body::from(body))).await;
    assert_eq!(answer.code, 429);
    let body = config_map("a").to_string();
    let length = body.len().to_string();
    let fits = request(Method::POST, CONFIG_MAPS, &[("content-length", &length)], Body::from(body));
    assert_eq!(cluster.send(fits).await.code, 201);
}

/// Keeps out: refusals that cost an authorization or a new connection, and that
/// a client can have as fast as it asks.
#[tokio::test]
async fn who_finds_the_queues_full_is_refused_first_and_told_late() {
    let long = Duration::from_hours(1);
    let options = ServerOptions { refusal_pause: long, request_timeout: long, ..ServerOptions::default() };
    let cluster = Cluster::with(PipelineOptions::default(), options, Limits::default()).await;
    let create = |query: &str, bytes: usize| {
        let (path, guest) = (format!("{CONFIG_MAPS}{query}"), [("authorization", "Bearer guest-token")]);
        cluster.send(request(Method::POST, &path, &guest, Body::from(vec![b' '; bytes])))
    };
    assert_eq!(create("", 1).await.code, 403);
    let groups = vec!["system:authenticated".to_owned()];
    let guest = Arc::new(User { name: "guest".to_owned(), groups, ..User::default() });
    let asked = Arc::new(Attributes { verb: "get".to_owned(), resource: "nodes".to_owned(), ..Attributes::default() });
    let (uri, mut seated, mut waiting) = (Uri::from_static("/"), Vec::new(), Vec::new());
    loop {
        let snapshot = cluster.pipeline.store().view().snapshot();
        let mut asking = Box::pin(cluster.api.fairness.admit(&guest, &asked, &uri, 0, snapshot));
        match asking.as_mut().now_or_never() {
            Some(Ok(permit)) => seated.push(permit),
            None => waiting.push(asking),
            Some(Err(_)) => break,
        }
    }
    assert!(!seated.is_empty() && !waiting.is_empty());
    let mut held = Box::pin(create("", 1));
    assert!(held.as_mut().now_or_never().is_none(), "it is held back");
    let hurried = create("?timeout=100ms", 1 << 20).await;
    assert_eq!(hurried.code, 429);
    assert!(hurried.headers.contains_key("retry-after") && !hurried.headers.contains_key("connection"));
    assert!(held.now_or_never().is_none(), "it is still held back");
    assert_eq!(cluster.get(CONFIG_MAPS).await.code, 200, "others are served");
}

#[tokio::test]
async fn objects_that_are_too_large_for_the_store_are_refused() {
    let options = PipelineOptions { max_object_bytes: 2_000, ..PipelineOptions::default() };
    let cluster = Cluster::with(options, ServerOptions::default(), Limits::default()).await;
    let mut large = config_map("a");
    large["data"]["key"] = json!("x".repeat(3_000));
    let answer = cluster.post(CONFIG_MAPS, large).await;
    assert_eq!(answer.code, 413);
    assert!(answer.message().ends_with("the limit is 2000"), "{}", answer.message());
}

#[tokio::test]
async fn errors_have_the_details_that_upstream_gives() {
    let cluster = Cluster::start().await;
    for (path, accept, code, details) in [
        (CONFIG_MAPS, "text/html", 406, json!({})),
        (CONFIG_MAPS, "application/json;as=Other", 406, json!(null)),
        ("/apis", "text/html", 406, json!(null)),
        ("/api/v1/nodes/%ff", "*/*", 404, json!({"kind": "nodes", "name": "\u{fffd}"})),
        ("/api/v1/nodes?fieldSelector=x&resourceVersionMatch=x", "*/*", 400, json!(null)),
    ] {
        let response = cluster.send(request(Method::GET, path, &[("accept", accept)], Body::empty())).await;
        assert_eq!(response.expect(code)["details"], details, "{path} as {accept}");
    }
    cluster.create("deployments.apps", deployment("a")).await.expect("created");
    let patch = |media: &str, body: &'static str| {
        let path = "/apis/apps/v1/namespaces/default/deployments/a/scale";
        request(Method::PATCH, path, &[("content-type", media)], Body::from(body))
    };
    assert_eq!(cluster.send(patch("text/plain", "{}")).await.expect(415)["details"], json!({}));
    let other = patch("application/merge-patch+json", r#"{"metadata": {"uid": "other"}}"#);
    assert_eq!(cluster.send(other).await.expect(409)["details"]["kind"], "deployments/scale");
    let list = patch("application/json-patch+json", r#"[{"op": "replace", "path": "", "value": []}]"#);
    assert_eq!(cluster.send(list).await.expect(422)["details"]["causes"][0]["field"], "patch");
}

#[tokio::test]
async fn the_empty_group_may_be_spelled_out() {
    let cluster = Cluster::start().await;
    let body = Body::from(r#"{"apiVersion": "/v1", "metadata": {"name": "a"}}"#);
    assert_eq!(cluster.send(request(Method::POST, CONFIG_MAPS, &[], body)).await.expect(201)["apiVersion"], "v1");
}
