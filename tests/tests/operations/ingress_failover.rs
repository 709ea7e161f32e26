//! Requests through an Ingress while a node loses power, and connections that outlast Traefik's default timeouts.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use barque_tests::eventually;
use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::wait::{DEADLINE, eventually_by_command};
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, interval, sleep_until, timeout};

use crate::ingress::{echo_frame, open_websocket, traefik_image};

/// Transfers move one byte a second, for longer than the 60 s that Traefik allows by default.
const SLOW_BYTES: usize = 70;
const REQUEST_PERIOD: Duration = Duration::from_millis(100);
/// A request that the dead node had acknowledged ends at a TCP keep-alive, after 30 s. Without resets, others take minutes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(50);

/// Connects, and sends the head of a request with a body of `length` bytes.
async fn begin(address: Ipv4Addr, request: &str, length: usize) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect((address, 80)).await?;
    let head = format!("{request} HTTP/1.1\r\nHost: web.test\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    Ok(stream)
}

/// The body of a successful response.
async fn finish(mut stream: TcpStream) -> io::Result<String> {
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(response.clone())),
    }
}

async fn get(address: Ipv4Addr, path: &str) -> io::Result<String> {
    finish(begin(address, &format!("GET {path}"), 0).await?).await
}

async fn upload(address: Ipv4Addr) -> io::Result<String> {
    let mut stream = begin(address, &format!("PUT /upload/{SLOW_BYTES}"), SLOW_BYTES).await?;
    let mut seconds = interval(Duration::from_secs(1));
    for _ in 0..SLOW_BYTES {
        seconds.tick().await;
        stream.write_all(b"x").await?;
    }
    finish(stream).await
}

/// Sends requests at a fixed rate, and returns their results in order. A body is the backend's node,
/// and whether Traefik's connection to it was `new` or `reused`.
async fn load(address: Ipv4Addr, requests: u32) -> Vec<io::Result<String>> {
    let start = Instant::now();
    let request = |number: u32| async move {
        sleep_until(start + REQUEST_PERIOD * number).await;
        timeout(REQUEST_TIMEOUT, get(address, "/")).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    };
    join_all((0..requests).map(request)).await
}

/// Waits until so many requests in a row succeed, and these bodies are among the responses.
async fn serves(address: Ipv4Addr, requests: u32, expected: &[&str]) {
    eventually(&format!("{requests} requests succeed, with {expected:?}"), || async {
        let results: io::Result<Vec<String>> = load(address, requests).await.into_iter().collect();
        let bodies = results.map_err(|error| error.to_string())?;
        let is_complete = expected.iter().all(|wanted| bodies.iter().any(|body| body == wanted));
        if is_complete { Ok(()) } else { Err(format!("{bodies:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_leave_a_dead_node_and_long_connections_are_not_cut() {
    let Some(image) = traefik_image().await else { return };
    let plan = Plan {
        ingress: true,
        routed: true,
        init_arguments: vec!["--ingress-image", image],
        ..Plan::new(&[Role::MasterAndNode, Role::Node, Role::Node])
    };
    let Some(hosts) = Hosts::bare(plan).await else { return };
    let booted = Instant::now();
    let step = |title: &str| eprintln!("[{:.1?}] {title}", booted.elapsed());
    hosts.bed().load_images(&[image]).unwrap();
    hosts.install("h1", Daemon::Master).await;
    hosts.start("h1", Daemon::Master);
    hosts.master_ready("h1").await;
    hosts.install("h1", Daemon::Agent).await;
    hosts.start("h1", Daemon::Agent);

    step("h1 is the only node, so the long connections end there");
    let (kubectl, address) = (hosts.kubectl("h1"), hosts.ipv4("h1"));
    // With this policy h1's own replica serves all requests, and only backends die.
    let local = r#"-n kube-system patch service traefik -p {"spec":{"externalTrafficPolicy":"Local"}}"#;
    for arguments in [local, "get serviceaccount default"] {
        eventually_by_command(arguments, || async {
            let output = kubectl.run(arguments).await;
            if output.status.success() { Ok(()) } else { Err(output.stderr) }
        })
        .await;
    }
    kubectl.apply(include_str!("../../data/ingress.yaml")).await;
    kubectl.apply(include_str!("../../data/ingress-failover.yaml")).await;
    hosts.pod_ready("default", "sites").await;
    serves(address, 3, &["h1 reused"]).await;
    let mut websocket =
        eventually("a WebSocket opens", || async { timeout(DEADLINE / 4, open_websocket(address)).await? }).await;
    let uploaded = tokio::spawn(upload(address));
    let downloaded = tokio::spawn(async move { get(address, &format!("/download/{SLOW_BYTES}")).await });

    step("two more nodes join");
    for node in ["h2", "h3"] {
        hosts.install(node, Daemon::Agent).await;
        hosts.start(node, Daemon::Agent);
    }
    // A peer that has never responded is not avoided.
    let probed = r#"grep '"h3":[^}]*"hasAnswered":true' /var/lib/barque-agent/network/peers.json"#;
    eventually_by_command("h1 has probed h3", || async {
        let output = hosts.sh("h1", probed).await;
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    })
    .await;
    serves(address, 12, &["h1 reused", "h2 reused", "h3 reused"]).await;

    step("h3 loses power");
    let during = tokio::spawn(load(address, 100));
    hosts.bed().power_off("h3").unwrap();
    for (result, number) in during.await.unwrap().into_iter().zip(0_u32..) {
        if let Err(error) = result {
            let sent = REQUEST_PERIOD * number;
            assert_ne!(error.kind(), io::ErrorKind::TimedOut, "the request sent after {sent:?} hangs");
            step(&format!("the request sent after {sent:?} failed: {:?}", error.to_string()));
        }
    }
    serves(address, 20, &["h1 reused", "h2 reused"]).await;

    step("the long connections end");
    for (what, transfer) in [("upload", uploaded), ("download", downloaded)] {
        let body = timeout(DEADLINE, transfer).await.expect(what).unwrap().expect(what);
        assert_eq!(body, "x".repeat(SLOW_BYTES), "{what}");
    }
    timeout(DEADLINE, echo_frame(&mut websocket)).await.unwrap().expect("the idle WebSocket is still open");
    step("done");
}
