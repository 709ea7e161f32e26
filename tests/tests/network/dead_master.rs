//! Clients in Pods leave a master that is no node when it loses power.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use barque_tests::hosts::{Daemon, Hosts, Plan, Role};
use barque_tests::wait::eventually;
use futures::stream::{FuturesUnordered, StreamExt as _};
use socket2::Type;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};

use super::dial_out::join_from_behind_nat;
use super::echo::{Echo, SILENCE};
use super::{has_wireguard, pod, until};

const API: (Ipv4Addr, u16) = (Ipv4Addr::new(10, 96, 0, 1), 443);
/// So many that each master gets one.
const CONNECTIONS: usize = 30;
/// Without a reset, a connection that only waits would never end.
const RESET_TIMEOUT: Duration = Duration::from_secs(30);

async fn connect(pod: &Echo) -> io::Result<Vec<TcpStream>> {
    let (address, mut open) = (SocketAddr::from(API), Vec::new());
    for _ in 0..CONNECTIONS {
        let socket = TcpSocket::from_std_stream(pod.socket(address.ip(), Type::STREAM, None).into());
        open.push(timeout(SILENCE, socket.connect(address)).await??);
    }
    Ok(open)
}

/// A live master closes a silent connection too, but does not reset it.
async fn leaves(pod: &Echo, open: Vec<TcpStream>, since: Instant) {
    let ends: FuturesUnordered<_> = open.into_iter().map(|mut it| async move { it.read_u8().await }).collect();
    let reset = ends.any(|end| async move { end.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset) });
    assert_eq!(timeout(RESET_TIMEOUT, reset).await, Ok(true), "no connection of {} was reset", pod.name);
    eprintln!("{} was reset after {:.1?}", pod.name, since.elapsed());
    connect(pod).await.unwrap_or_else(|error| panic!("{} is still routed to the dead master: {error}", pod.name));
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_leave_a_dedicated_master_beside_a_witness_and_behind_nat() {
    if !has_wireguard() {
        return;
    }
    let roles = [Role::Master, Role::Master, Role::Node, Role::Spare];
    let plan = Plan { routed: true, init_arguments: vec!["--wireguard"], ..Plan::new(&roles) };
    let Some(hosts) = Hosts::launch(plan).await else { return };
    let token = hosts.barque("h1", &["cluster", "token", "create", "--role=witness"]).await.ok();
    let (server, address) = (hosts.url("h1"), hosts.ipv4("h3").to_string());
    hosts.barque("h3", &["join", token.trim(), "--server", &server, "--name", "h3", "--address", &address]).await.ok();
    hosts.start("h3", Daemon::Master);
    join_from_behind_nat(&hosts, "h4").await;
    hosts.node_ready("h4").await;
    let [near, far] = Echo::pods(&hosts, [pod("near", "h3"), pod("far", "h4")]).await;
    let barque = barque_tests::process::barque();
    until(&hosts, "h1", &format!("'{}' cluster status | grep '3 of 3 voters'", barque.display())).await;

    let opened = || async { Ok::<_, io::Error>((connect(&near).await?, connect(&far).await?)) };
    let (of_near, of_far) = eventually("both Pods reach the API", opened).await;
    let since = Instant::now();
    hosts.bed().power_off("h1").unwrap();
    tokio::join!(leaves(&near, of_near, since), leaves(&far, of_far, since));
}
