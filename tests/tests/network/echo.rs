//! Servers and clients within the network namespaces of Pods and hosts. A server
//! answers with its name and with the client's address as it sees it.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_tests::hosts::{Hosts, NetworkNamespace};
use barque_tests::wait::eventually;
use serde_json::Value;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::task::JoinSet;

/// After this silence a packet counts as dropped.
pub const SILENCE: Duration = Duration::from_millis(900);
pub const PORTS: [u16; 3] = [80, 81, 82];
/// Its answer is padded to many segments of full size.
pub const BULK_PORT: u16 = 90;

/// A source port that is not reused: an earlier flow's conntrack entry would apply.
fn fresh_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    1_024 + NEXT.fetch_add(1, Ordering::Relaxed) % 60_000
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub server: String,
    pub client: IpAddr,
}

fn parse(text: &[u8]) -> io::Result<Answer> {
    let text = String::from_utf8_lossy(text);
    let (server, client) = text.trim().split_once(' ').ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(Answer { server: server.to_owned(), client: client.parse().unwrap() })
}

/// A Pod or a host.
pub struct Echo {
    pub name: String,
    /// IPv4 first.
    pub ips: Vec<IpAddr>,
    pub network: NetworkNamespace,
    /// The source ports of the SCTP packets that arrived.
    sctp: Arc<Mutex<BTreeSet<u16>>>,
    servers: JoinSet<()>,
}

impl Echo {
    /// Creates Pods, and serves in each.
    pub async fn pods<const N: usize>(hosts: &Hosts, pods: [Value; N]) -> [Self; N] {
        for pod in &pods {
            super::create(hosts, pod).await;
        }
        let mut all = Vec::new();
        for pod in &pods {
            all.push(
                Self::in_pod(
                    hosts,
                    pod["metadata"]["namespace"].as_str().unwrap(),
                    pod["metadata"]["name"].as_str().unwrap(),
                )
                .await,
            );
        }
        all.try_into().ok().unwrap()
    }

    pub async fn in_pod(hosts: &Hosts, namespace: &str, name: &str) -> Self {
        let pod = hosts.pod_ready(namespace, name).await;
        let ips =
            pod["status"]["podIPs"].as_array().unwrap().iter().map(|it| it["ip"].as_str().unwrap().parse().unwrap());
        Self::serve(name, ips.collect(), hosts.pod_network(&pod).await, Ipv6Addr::UNSPECIFIED.into())
    }

    pub fn on_host(hosts: &Hosts, host: &str) -> Self {
        Self::on_host_at(hosts, host, Ipv6Addr::UNSPECIFIED.into())
    }

    pub fn on_host_at(hosts: &Hosts, host: &str, listen: IpAddr) -> Self {
        Self::serve(host, vec![hosts.ipv4(host).into(), hosts.ipv6(host).into()], hosts.network(host), listen)
    }

    fn serve(name: &str, ips: Vec<IpAddr>, network: NetworkNamespace, listen: IpAddr) -> Self {
        let mut echo = Self { name: name.to_owned(), ips, network, sctp: Arc::default(), servers: JoinSet::new() };
        for port in PORTS.into_iter().chain([BULK_PORT]) {
            let address = SocketAddr::new(listen, port);
            let [tcp, udp] = [Type::STREAM, Type::DGRAM].map(|kind| echo.socket(address.ip(), kind, None));
            tcp.bind(&address.into()).and_then(|()| tcp.listen(512)).and_then(|()| udp.bind(&address.into())).unwrap();
            let (tcp, udp) = (TcpListener::from_std(tcp.into()).unwrap(), UdpSocket::from_std(udp.into()).unwrap());
            let (name, padding) = (name.to_owned(), " ".repeat(if port == BULK_PORT { 200_000 } else { 0 }));
            let answer =
                move |client: SocketAddr| format!("{padding}{name} {}", client.ip().to_canonical()).into_bytes();
            echo.servers.spawn(async move {
                let mut buffer = [0; 16];
                loop {
                    tokio::select! {
                        Ok((mut stream, client)) = tcp.accept() => drop(stream.write_all(&answer(client)).await),
                        Ok((_, client)) = udp.recv_from(&mut buffer) => drop(udp.send_to(&answer(client), client).await),
                    }
                }
            });
        }
        for ip in echo.ips.clone() {
            let raw = UdpSocket::from_std(echo.socket(ip, Type::RAW, Some(Protocol::SCTP)).into()).unwrap();
            // Only IPv4 delivers its header.
            let (arrived, at) = (Arc::clone(&echo.sctp), if ip.is_ipv4() { 20 } else { 0 });
            echo.servers.spawn(async move {
                let mut packet = [0; 128];
                while raw.recv(&mut packet).await.is_ok() {
                    arrived.lock().unwrap().insert(u16::from_be_bytes([packet[at], packet[at + 1]]));
                }
            });
        }
        echo
    }

    pub fn socket(&self, family: IpAddr, kind: Type, protocol: Option<Protocol>) -> Socket {
        let domain = Domain::for_address((family, 0).into());
        self.network.run(|| Socket::new(domain, kind.nonblocking(), protocol).unwrap()).unwrap()
    }

    pub async fn tcp(&self, ip: IpAddr, port: u16) -> io::Result<Answer> {
        self.tcp_within(SILENCE, ip, port).await
    }

    async fn tcp_within(&self, limit: Duration, ip: IpAddr, port: u16) -> io::Result<Answer> {
        let socket = TcpSocket::from_std_stream(self.socket(ip, Type::STREAM, None).into());
        let exchange = async {
            let mut text = Vec::new();
            socket.connect((ip, port).into()).await?.read_to_end(&mut text).await?;
            parse(&text)
        };
        tokio::time::timeout(limit, exchange).await?
    }

    /// One connection, which must succeed.
    pub async fn ask(&self, ip: IpAddr, port: u16) -> Answer {
        let answer = self.tcp_within(Duration::from_secs(20), ip, port).await;
        answer.unwrap_or_else(|error| panic!("{} to {ip} port {port}: {error}", self.name))
    }

    /// Waits until connections are answered by exactly these servers; returns the last answer.
    pub async fn reaches(&self, ip: IpAddr, port: u16, servers: &[&str]) -> Answer {
        eventually(&format!("{} reaches {servers:?} at {ip} port {port}", self.name), || async {
            let mut answers = Vec::new();
            for _ in 0..20 {
                answers.push(self.tcp(ip, port).await.map_err(|error| error.to_string())?);
            }
            let seen: BTreeSet<&str> = answers.iter().map(|answer| answer.server.as_str()).collect();
            if seen == servers.iter().copied().collect() { Ok(answers[19].clone()) } else { Err(format!("{seen:?}")) }
        })
        .await
    }

    /// Waits until a connection fails in this way.
    pub async fn fails(&self, ip: IpAddr, port: u16, kind: io::ErrorKind) {
        eventually(&format!("{} gets {kind:?} at {ip} port {port}", self.name), || async {
            match self.tcp(ip, port).await {
                Err(error) if error.kind() == kind => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    /// A connected UDP socket, for [`exchange`].
    pub fn udp(&self, ip: IpAddr, port: u16) -> UdpSocket {
        let socket = self.socket(ip, Type::DGRAM, None);
        let own = self.ips[usize::from(ip.is_ipv6())];
        assert!((0..100).any(|_| socket.bind(&SocketAddr::new(own, fresh_port()).into()).is_ok()));
        socket.connect(&SocketAddr::new(ip, port).into()).unwrap();
        UdpSocket::from_std(socket.into()).unwrap()
    }

    /// Whether an SCTP INIT arrives. It is made by hand, as many kernels lack SCTP sockets.
    pub async fn sctp(&self, ip: IpAddr, port: u16, server: &Self) -> bool {
        let source = fresh_port();
        let init = [1, 0, 0, 20, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1];
        let mut packet = [&source.to_be_bytes()[..], &port.to_be_bytes(), &[0; 8], &init].concat();
        let checksum = crc32c::crc32c(&packet).to_le_bytes();
        packet[8..12].copy_from_slice(&checksum);
        self.socket(ip, Type::RAW, Some(Protocol::SCTP)).send_to(&packet, &SocketAddr::new(ip, 0).into()).unwrap();
        let arrived = || async { server.sctp.lock().unwrap().take(&source).ok_or(()) };
        barque_tests::wait::wait_for(SILENCE, arrived).await.is_ok()
    }
}

pub async fn exchange(socket: &UdpSocket) -> io::Result<Answer> {
    let mut buffer = [0; 128];
    socket.send(b"?").await?;
    let length = tokio::time::timeout(SILENCE, socket.recv(&mut buffer)).await??;
    parse(&buffer[..length])
}
