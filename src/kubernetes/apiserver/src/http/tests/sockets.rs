//! The server on a real socket: TLS, limits, draining.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use barque_pipeline::options::PipelineOptions;
use barque_pki::handshake::ServerTls;
use barque_store::Limits;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::http::serve;
use crate::options::ServerOptions;
use crate::testing::{Cluster, config_map};

const DEADLINE: Duration = Duration::from_mins(1);

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("valid");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "test-ca");
        Self(
            CertifiedIssuer::self_signed(params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"))
                .expect("signed"),
        )
    }

    fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("valid");
        roots
    }

    fn issue(&self, name: &str, organization: &str) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("valid");
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, organization);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("signed");
        (vec![certificate.der().clone()], PrivateKeyDer::try_from(key.serialize_der()).expect("a key"))
    }
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

impl Authority {
    /// The server's side of TLS, with a new certificate.
    fn server(&self, organization: &str) -> ServerConfig {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots()), provider()).allow_unauthenticated();
        let (chain, key) = self.issue("localhost", organization);
        ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("TLS versions")
            .with_client_cert_verifier(verifier.build().expect("a verifier"))
            .with_single_cert(chain, key)
            .expect("a certificate")
    }
}

struct Server {
    cluster: Cluster,
    authority: Authority,
    address: std::net::SocketAddr,
    tls: ServerTls,
    shutdown: CancellationToken,
    task: JoinHandle<std::io::Result<()>>,
}

impl Server {
    async fn start(options: ServerOptions) -> Self {
        Self::start_on(Vec::new(), options).await
    }

    async fn start_on(runtimes: Vec<Handle>, options: ServerOptions) -> Self {
        // The first test to come installs it for all of them.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let cluster = Cluster::with(PipelineOptions::default(), options, Limits::default()).await;
        let authority = Authority::new();
        let tls = ServerTls::new(authority.server("barque"));
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(serve(listener, tls.clone(), Arc::clone(&cluster.api), runtimes, shutdown.clone()));
        Self { cluster, authority, address, tls, shutdown, task }
    }

    async fn connect(&self, user: Option<&str>, protocol: &[u8]) -> std::io::Result<TlsStream<TcpStream>> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("TLS versions")
            .with_root_certificates(self.authority.roots());
        let mut config = match user {
            Some(name) => {
                let (chain, key) = self.authority.issue(name, "system:masters");
                builder.with_client_auth_cert(chain, key).expect("a certificate")
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![protocol.to_vec()];
        let stream = TcpStream::connect(self.address).await?;
        let name = ServerName::try_from("localhost").expect("a name");
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    /// One request on a connection of its own.
    async fn ask(&self, user: Option<&str>, http2: bool, path: &str) -> (StatusCode, Value) {
        let protocol: &[u8] = if http2 { b"h2" } else { b"http/1.1" };
        let io = TokioIo::new(self.connect(user, protocol).await.expect("connected"));
        let request =
            Request::builder().uri(format!("https://localhost{path}")).header("host", "localhost").body(Body::empty());
        let request = request.expect("a request");
        let response = if http2 {
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.expect("HTTP/2");
            tokio::spawn(connection);
            sender.send_request(request).await
        } else {
            let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.expect("HTTP/1.1");
            tokio::spawn(connection);
            sender.send_request(request).await
        };
        let response = response.expect("an answer");
        let code = response.status();
        let bytes = response.into_body().collect().await.expect("a body").to_bytes();
        (code, serde_json::from_slice(&bytes).unwrap_or(Value::Null))
    }
}

#[tokio::test]
async fn certificates_name_the_user_over_both_protocols() {
    let server = Server::start(ServerOptions::default()).await;
    server.cluster.create("configmaps", config_map("a")).await.expect("created");
    for http2 in [false, true] {
        let (code, object) = server.ask(Some("jane"), http2, "/api/v1/namespaces/default/configmaps/a").await;
        assert_eq!((code.as_u16(), object["metadata"]["name"].as_str()), (200, Some("a")));
        assert_eq!(server.ask(None, http2, "/api/v1/namespaces/default/configmaps/a").await.0, 401);
        assert_eq!(server.ask(None, http2, "/version").await.0, 200);
    }
    server.shutdown.cancel();
    server.task.await.expect("no panic").expect("a clean end");
}

#[test]
fn connections_are_given_to_runtimes_in_turn() {
    let runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let (here, there) = (runtime(), [runtime(), runtime()]);
    let tasks = || there.each_ref().map(|runtime| runtime.handle().metrics().num_alive_tasks());
    here.block_on(async {
        let handles = there.iter().map(|runtime| runtime.handle().clone()).collect();
        let server = Server::start_on(handles, ServerOptions::default()).await;
        let mut open = Vec::new();
        for expected in [[0, 1], [1, 1], [1, 2]] {
            open.push(server.connect(Some("jane"), b"http/1.1").await.expect("connected"));
            assert_eq!(tasks(), expected);
        }
        drop(open);
        for http2 in [false, true, false, true] {
            assert_eq!(server.ask(Some("jane"), http2, "/api/v1/pods").await.0, 200);
        }
        server.shutdown.cancel();
        tokio::time::timeout(DEADLINE, server.task).await.expect("in time").expect("no panic").expect("a clean end");
    });
}

#[tokio::test]
async fn heads_that_never_end_are_cut() {
    let options = ServerOptions { header_read_timeout: Duration::from_millis(200), ..ServerOptions::default() };
    let server = Server::start(options).await;
    let mut half = server.connect(Some("jane"), b"http/1.1").await.expect("connected");
    half.write_all(b"GET /api/v1/pods HTTP/1.1\r\nHost: localhost\r\nX-").await.expect("sent");
    let mut rest = Vec::new();
    tokio::time::timeout(DEADLINE, half.read_to_end(&mut rest)).await.expect("cut in time").ok();
    let text = String::from_utf8_lossy(&rest);
    assert!(text.is_empty() || text.starts_with("HTTP/1.1 408"), "{text}");
}

/// Keeps out a 431 for a token that the authenticator would read.
#[tokio::test]
async fn the_longest_token_reaches_the_authenticator_over_both_protocols() {
    let server = Server::start(ServerOptions::default()).await;
    let bearer = format!("Bearer {}", "x".repeat(barque_pipeline::auth::token::jwt::MAX_TOKEN_BYTES));
    let request = || {
        let builder = Request::get("https://localhost/api/v1/pods").header("host", "localhost");
        builder.header("authorization", bearer.as_str()).body(Body::empty()).expect("a request")
    };
    let io = TokioIo::new(server.connect(None, b"http/1.1").await.expect("connected"));
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.expect("HTTP/1.1");
    tokio::spawn(connection);
    assert_eq!(sender.send_request(request()).await.expect("a response").status(), 401);
    let io = TokioIo::new(server.connect(None, b"h2").await.expect("connected"));
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.expect("HTTP/2");
    tokio::spawn(connection);
    assert_eq!(sender.send_request(request()).await.expect("a response").status(), 401);
}

#[tokio::test]
async fn a_request_may_have_128_headers() {
    let server = Server::start(ServerOptions::default()).await;
    for (headers, expected) in [(128, b"HTTP/1.1 200"), (129, b"HTTP/1.1 431")] {
        let mut socket = server.connect(Some("jane"), b"http/1.1").await.expect("connected");
        let head = format!("GET /version HTTP/1.1\r\nHost: localhost\r\n{}\r\n", "X-More: 1\r\n".repeat(headers - 1));
        socket.write_all(head.as_bytes()).await.expect("sent");
        let mut status = [0; 12];
        tokio::time::timeout(DEADLINE, socket.read_exact(&mut status)).await.expect("in time").expect("an answer");
        assert_eq!(&status, expected, "{headers} headers");
    }
}

/// Keeps out a TLS alert that curl and browsers show as garbage.
#[tokio::test]
async fn plain_http_is_told_to_use_https() {
    let server = Server::start(ServerOptions::default()).await;
    let mut socket = TcpStream::connect(server.address).await.expect("connected");
    socket.write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n").await.expect("sent");
    let mut response = String::new();
    tokio::time::timeout(DEADLINE, socket.read_to_string(&mut response)).await.expect("in time").expect("a response");
    assert!(response.starts_with("HTTP/1.1 400 ") && response.contains("needs https://"), "{response}");
}

/// Keeps out waiting, without a limit, for a first byte that tells the protocol.
#[tokio::test]
async fn heads_that_never_begin_are_cut() {
    let options = ServerOptions { header_read_timeout: Duration::from_millis(200), ..ServerOptions::default() };
    let server = Server::start(options).await;
    let mut silent = server.connect(None, b"http/1.1").await.expect("connected");
    tokio::time::timeout(DEADLINE, silent.read_to_end(&mut Vec::new())).await.expect("cut in time").ok();
}

/// Keeps out slots that are held for ever by who agrees on HTTP/2 and then does
/// not begin it.
#[tokio::test]
async fn prefaces_that_never_end_are_cut() {
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let options = ServerOptions { header_read_timeout: Duration::from_millis(200), ..ServerOptions::default() };
    let server = Server::start(options).await;
    let mut all = Vec::new();
    // Nothing, a part, and all but the SETTINGS that belong to it.
    for length in [0, 10, PREFACE.len()] {
        let mut silent = server.connect(None, b"h2").await.expect("connected");
        silent.write_all(&PREFACE[..length]).await.expect("sent");
        all.push(silent);
    }
    for mut silent in all {
        tokio::time::timeout(DEADLINE, silent.read_to_end(&mut Vec::new())).await.expect("cut in time").ok();
    }
}

#[tokio::test]
async fn silent_connections_do_not_hold_up_a_stop() {
    let server = Server::start(ServerOptions { drain_timeout: DEADLINE * 10, ..ServerOptions::default() }).await;
    let _first = server.connect(None, b"h2").await.expect("connected");
    let _second = server.connect(None, b"http/1.1").await.expect("connected");
    server.shutdown.cancel();
    tokio::time::timeout(DEADLINE, server.task).await.expect("in time").expect("no panic").expect("a clean end");
}

#[tokio::test]
async fn idle_connections_do_not_keep_others_out() {
    let options = ServerOptions { max_connections: 20, header_read_timeout: DEADLINE * 2, ..ServerOptions::default() };
    let server = Server::start(options).await;
    let mut idle = Vec::new();
    for _ in 0..25 {
        idle.push(server.connect(None, b"http/1.1").await.expect("connected"));
    }
    assert_eq!(server.ask(Some("jane"), true, "/api/v1/pods").await.0, 200);
    for oldest in &mut idle[..6] {
        let read = tokio::time::timeout(DEADLINE, oldest.read(&mut [0])).await.expect("it has made room");
        assert!(!matches!(read, Ok(1)));
    }
}

#[tokio::test]
async fn an_unfit_master_ends_watches_and_connections_and_serves_stale_reads() {
    let server = Server::start(ServerOptions::default()).await;
    server.cluster.create("configmaps", config_map("a")).await.expect("created");
    let open = async |query: &str| {
        let io = TokioIo::new(server.connect(Some("jane"), b"h2").await.expect("connected"));
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.expect("HTTP/2");
        let connection = tokio::spawn(connection);
        let response = sender.send_request(get(&format!("/api/v1/configmaps?{query}"))).await.expect("a response");
        // The sender is kept, so that only the server can end the connection.
        let status = response.status().as_u16();
        let rest = async move {
            let body = response.into_body().collect().await.expect("a clean end").to_bytes();
            let _ = connection.await.expect("no panic");
            drop(sender);
            String::from_utf8_lossy(&body).into_owned()
        };
        (status, tokio::time::timeout(DEADLINE, rest))
    };
    for _ in 0..2 {
        let (status, watch) = open("watch=1&allowWatchBookmarks=true").await;
        server.cluster.api.shed_clients("its disk hangs".to_owned(), true);
        let events = watch.await.expect("the watch ends");
        assert!(status == 200 && events.contains("BOOKMARK"), "{events}");
        for (query, code, text) in [
            ("watch=1&resourceVersion=1", 429, "its disk hangs"),
            ("watch=1&resourceVersion=0", 200, "ADDED"),
            ("resourceVersion=0", 200, "ConfigMapList"),
        ] {
            let (status, body) = open(query).await;
            let body = body.await.expect("the connection ends");
            assert!(status == code && body.contains(text), "{query}: {status} {body}");
        }
        server.cluster.api.accept_clients();
    }
}

#[tokio::test]
async fn a_graceful_stop_ends_watches_and_then_the_server() {
    let server = Server::start(ServerOptions::default()).await;
    let io = TokioIo::new(server.connect(Some("jane"), b"h2").await.expect("connected"));
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.expect("HTTP/2");
    tokio::spawn(connection);
    let path = "https://localhost/api/v1/configmaps?watch=1&allowWatchBookmarks=true";
    let request = Request::builder().uri(path).body(Body::empty()).expect("a request");
    let response = sender.send_request(request).await.expect("an answer");
    server.shutdown.cancel();
    let bytes = tokio::time::timeout(DEADLINE, response.into_body().collect()).await.expect("in time");
    let bytes = bytes.expect("a clean end").to_bytes();
    assert!(bytes.starts_with(b"{\"type\":\"BOOKMARK\""), "{bytes:?}");
    tokio::time::timeout(DEADLINE, server.task).await.expect("in time").expect("no panic").expect("a clean end");
}

fn get(path: &str) -> Request<Body> {
    let request = Request::builder().uri(format!("https://localhost{path}")).header("host", "localhost");
    request.body(Body::empty()).expect("a request")
}

/// Keeps out masters that stop serving before a balancer knows.
#[tokio::test]
async fn while_draining_readiness_fails_and_everything_else_goes_on() {
    let options = ServerOptions { drain_notice: DEADLINE, ..ServerOptions::default() };
    let server = Server::start(options).await;
    assert_eq!(server.ask(None, false, "/readyz").await.0, 200);
    server.shutdown.cancel();
    let deadline = tokio::time::Instant::now() + DEADLINE;
    while server.ask(None, false, "/readyz").await.0 != 500 {
        assert!(tokio::time::Instant::now() < deadline, "it stays ready");
    }
    assert_eq!(server.ask(None, false, "/livez").await.0, 200);
    assert_eq!(server.ask(Some("jane"), true, "/api/v1/pods").await.0, 200);
    let io = TokioIo::new(server.connect(Some("jane"), b"http/1.1").await.expect("connected"));
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.expect("HTTP/1.1");
    let connection = tokio::spawn(connection);
    let response = sender.send_request(get("/api/v1/pods")).await.expect("an answer");
    assert_eq!(
        (response.status().as_u16(), &response.headers()["connection"]),
        (200, &"close".parse().expect("valid"))
    );
    response.into_body().collect().await.expect("a whole body");
    tokio::time::timeout(DEADLINE, connection).await.expect("in time").expect("no panic").expect("a clean end");
}

#[tokio::test]
async fn now_and_then_a_connection_is_told_to_go() {
    is_told_to_go(ServerOptions { goaway_chance: 1.0, ..ServerOptions::default() }).await;
}

/// Keeps out clients that watch for days, and stay where a restart drove them.
#[tokio::test]
async fn an_old_connection_is_told_to_go() {
    let age = Some(Duration::from_secs(1));
    is_told_to_go(ServerOptions { connection_age: age, ..ServerOptions::default() }).await;
}

async fn is_told_to_go(options: ServerOptions) {
    let server = Server::start(options).await;
    let deadline = tokio::time::Instant::now() + DEADLINE;
    // On a busy machine a connection may be old before its first request.
    let (mut sender, connection, watch) = loop {
        assert!(tokio::time::Instant::now() < deadline, "no connection takes a request");
        let io = TokioIo::new(server.connect(Some("jane"), b"h2").await.expect("connected"));
        let Ok((mut sender, connection)) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await else {
            continue;
        };
        let connection = tokio::spawn(connection);
        if let Ok(watch) = sender.send_request(get("/api/v1/configmaps?watch=1")).await {
            break (sender, connection, watch);
        }
    };
    // GOAWAY lets what runs go on: the watch still hears of this.
    server.cluster.create("configmaps", config_map("late")).await.expect("created");
    let mut body = watch.into_body();
    let frame = tokio::time::timeout(DEADLINE, body.frame()).await.expect("in time").expect("an event").expect("whole");
    assert!(frame.into_data().is_ok_and(|data| data.starts_with(b"{\"type\":\"ADDED\"")));
    let deadline = tokio::time::Instant::now() + DEADLINE;
    while let Ok(answer) = sender.send_request(get("/version")).await {
        assert!(tokio::time::Instant::now() < deadline, "the connection takes requests for ever");
        answer.into_body().collect().await.expect("a whole body");
    }
    drop(body);
    let _ = tokio::time::timeout(DEADLINE, connection).await.expect("it ends");
}

#[tokio::test]
async fn a_new_certificate_is_shown_to_new_connections_only() {
    let server = Server::start(ServerOptions::default()).await;
    let shown = |stream: &TlsStream<TcpStream>| stream.get_ref().1.peer_certificates().expect("a chain")[0].clone();
    let old = server.connect(Some("jane"), b"http/1.1").await.expect("connected");
    let before = shown(&old);
    server.tls.replace(server.authority.server("barque-renewed"));
    let new = server.connect(Some("jane"), b"h2").await.expect("connected");
    assert_ne!(shown(&new), before);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(old)).await.expect("HTTP/1.1");
    tokio::spawn(connection);
    assert_eq!(sender.send_request(get("/api/v1/pods")).await.expect("an answer").status(), StatusCode::OK);
}

#[tokio::test]
async fn a_watch_can_be_heard_over_a_websocket() {
    let server = Server::start(ServerOptions::default()).await;
    let mut socket = server.connect(Some("jane"), b"http/1.1").await.expect("connected");
    let head = "GET /api/v1/configmaps?watch=1 HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    socket.write_all(head.as_bytes()).await.expect("sent");
    server.cluster.create("configmaps", config_map("told")).await.expect("created");
    let mut heard = Vec::new();
    let whole = async {
        // The head of the answer, then one message that ends with a line.
        while !heard.ends_with(b"}\n") {
            heard.push(socket.read_u8().await.expect("more"));
        }
    };
    tokio::time::timeout(DEADLINE, whole).await.expect("in time");
    let end = heard.windows(4).position(|four| four == b"\r\n\r\n").expect("a head") + 4;
    assert!(heard.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&heard));
    let (frame, event) = heard[end..].split_at(4);
    assert_eq!((frame[0], frame[1]), (0x81, 126), "a text of more than 125 bytes");
    assert_eq!(usize::from(u16::from_be_bytes([frame[2], frame[3]])), event.len());
    let event: Value = serde_json::from_slice(event).expect("JSON");
    assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&"ADDED".into(), &"told".into()));
}
