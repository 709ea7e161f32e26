//! The server on loopback, with mock upstream servers.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::NULL;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use serde_json::{Value, json};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::dns::forwarder::MAX_PENDING_PER_CLIENT;
use crate::dns::upstream::{over_tcp, over_udp};
use crate::dns::{Records, Sockets, Upstreams, serve};

const DEADLINE: Duration = Duration::from_secs(30);
const WEB: &str = "web.ns.svc.cluster.local.";

fn records(domain: &str) -> watch::Receiver<Arc<Records>> {
    let port = |name: &str, protocol: &str, number: u16| json!({"name": name, "protocol": protocol, "number": number});
    let headless = |net: u32, count: u32| {
        let endpoints: Vec<Value> =
            (0..count).map(|n| json!({"address": Ipv4Addr::from_bits((net << 24) + n)})).collect();
        json!({"slices": [{"ports": [port("p", "tcp", 1)], "endpoints": endpoints}]})
    };
    let sql = [port("sql", "tcp", 5432)];
    let db0 = json!({"address": "10.1.0.5", "hostname": "db-0"});
    let services = json!({
        "web": {"addresses": ["10.96.0.7", "fd00::7"], "ports": [port("http", "tcp", 80), port("q", "udp", 443)],
                "slices": [{"ports": [port("http", "tcp", 8080)], "endpoints": [{"address": "10.1.0.5"}]}]},
        "unnamed": {"addresses": ["10.96.0.8"], "ports": [port("", "tcp", 80)]},
        "db": {"slices": [
            {"ports": sql, "endpoints": [db0]},
            {"ports": sql, "endpoints": [db0]},
            {"ports": sql, "endpoints": [{"address": "fd01::5", "hostname": "db-0"}]}]},
        "portless": {"slices": [{"endpoints": [{"address": "fd01::"}]}]},
        "empty": {},
        "alias": {"externalName": WEB},
        "out": {"externalName": "web.ns.svc.test"},
        "dangling": {"externalName": "none.test"},
        "loop": {"externalName": "loop.ns.svc.cluster.local"},
        "eight": headless(11, 8),
        "large": headless(12, 200),
        "huge": headless(13, 4_000),
    });
    let zone = json!({"domain": domain, "server": "169.254.32.1", "serial": 7, "namespaces": {"ns": services}});
    watch::channel(Arc::new(Records::new(serde_json::from_value(zone).unwrap()))).1
}

fn sockets() -> Sockets {
    Sockets::ephemeral(Ipv4Addr::LOCALHOST).unwrap()
}

/// Starts a server, which ends with the test's runtime.
fn start(domain: &str, upstreams: &[SocketAddr]) -> SocketAddr {
    let sockets = sockets();
    let address = sockets.address().into();
    tokio::spawn(serve(sockets, records(domain), Upstreams::Fixed(upstreams.to_vec()), CancellationToken::new()));
    address
}

fn request(name: &str, kind: RecordType) -> Message {
    let mut request = Message::query();
    request.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    request
}

async fn exchange(server: SocketAddr, request: &Message) -> Message {
    timeout(DEADLINE, over_udp(server, request)).await.unwrap().unwrap()
}

async fn addresses(server: SocketAddr, name: &str) -> String {
    summary(&exchange(server, &request(name, RecordType::A)).await)
}

/// The error code, the answers, the types in the authority section, and `+` each additional record.
fn summary(response: &Message) -> String {
    let code = response.metadata.response_code;
    let mut parts = Vec::from_iter((code != ResponseCode::NoError).then(|| format!("{code:?}")));
    parts.extend(response.answers.iter().map(|record| record.data.to_string()));
    parts.extend(response.authorities.iter().map(|record| record.record_type().to_string()));
    parts.extend(response.additionals.iter().map(|record| format!("+{}", record.data)));
    parts.join(", ")
}

/// A client or an upstream server that the test drives message by message.
struct Peer(UdpSocket);

impl Peer {
    async fn new(host: u8) -> Self {
        Self(UdpSocket::bind((Ipv4Addr::new(127, 0, 0, host), 0)).await.unwrap())
    }

    fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    async fn send(&self, message: &Message, to: SocketAddr) {
        self.0.send_to(&message.to_vec().unwrap(), to).await.unwrap();
    }

    async fn receive(&self) -> (Message, SocketAddr) {
        let mut buffer = [0; 4_096];
        let (length, from) = timeout(DEADLINE, self.0.recv_from(&mut buffer)).await.unwrap().unwrap();
        (Message::from_vec(&buffer[..length]).unwrap(), from)
    }

    /// Takes the queries that have arrived, except health probes.
    fn pending_queries(&self) -> Vec<Message> {
        let (mut buffer, mut queries) = ([0; 512], Vec::new());
        while let Ok((length, _)) = self.0.try_recv_from(&mut buffer) {
            queries.push(Message::from_vec(&buffer[..length]).unwrap());
        }
        queries.retain(|query| !query.queries[0].name().is_root());
        queries
    }

    async fn answer(&self, request: Message, host: u8, to: SocketAddr) {
        let mut response = request.into_response();
        let name = response.queries[0].name().clone();
        response.add_answer(Record::from_rdata(name, 300, IpAddr::from([192, 0, 2, host]).into()));
        self.send(&response, to).await;
    }
}

#[tokio::test]
async fn record_by_record() {
    let server = start("cluster.local", &[start("test", &[])]);
    let expand = |text: &str| text.replace('~', ".ns.svc.@").replace('@', "cluster.local.");
    let reverse_v6 = Name::from("fd00::7".parse::<IpAddr>().unwrap()).to_ascii();
    for (name, kind, expected) in [
        ("web~", "A", "10.96.0.7"),
        ("wEb.NS.svc.Cluster.local.", "AAAA", "fd00::7"),
        ("web~", "TXT", "SOA"),
        ("web~", "SRV", "0 100 80 web~, 0 100 443 web~, +10.96.0.7, +fd00::7"),
        ("_http._tcp.web~", "SRV", "0 100 80 web~, +10.96.0.7, +fd00::7"),
        ("http.tcp.web~", "A", "10.96.0.7"),
        ("_http._udp.web~", "SRV", "NXDomain, SOA"),
        ("_tcp.web~", "SRV", "SOA"),
        ("_sctp.web~", "SRV", "NXDomain, SOA"),
        ("10-1-0-5.web~", "SRV", "0 100 8080 10-1-0-5.web~, +10.1.0.5"),
        ("unnamed~", "AAAA", "SOA"),
        ("unnamed~", "SRV", "0 100 80 unnamed~, +10.96.0.8"),
        ("_._tcp.unnamed~", "SRV", "NXDomain, SOA"),
        ("db~", "A", "10.1.0.5"),
        ("db~", "SRV", "0 100 5432 db-0.db~, +10.1.0.5, +fd01::5"),
        ("db-0.db~", "AAAA", "fd01::5"),
        ("10-1-0-5.db~", "A", "NXDomain, SOA"),
        ("_sql._tcp.db-0.db~", "SRV", "NXDomain, SOA"),
        ("fd01--0.portless~", "AAAA", "fd01::"),
        ("portless~", "SRV", "SOA"),
        ("empty~", "A", "NXDomain, SOA"),
        ("*~", "A", "NXDomain, SOA"),
        ("alias~", "A", "web~, 10.96.0.7"),
        ("alias~", "CNAME", "web~"),
        ("www.alias~", "A", "NXDomain, SOA"),
        ("out~", "AAAA", "web.ns.svc.test., fd00::7"),
        ("dangling~", "A", "none.test., SOA"),
        ("loop~", "A", "ServFail"),
        ("10-1-2-3.x.pod.@", "A", "10.1.2.3"),
        ("fd01--9.x.pod.@", "AAAA", "fd01::9"),
        ("10-1-2-300.x.pod.@", "A", "NXDomain, SOA"),
        ("x.pod.@", "A", "SOA"),
        ("svc.@", "A", "SOA"),
        ("ns.svc.@", "A", "SOA"),
        ("none.svc.@", "A", "NXDomain, SOA"),
        ("@", "A", "SOA"),
        ("@", "SOA", "ns.dns.@ hostmaster.@ 7 7200 1800 86400 5"),
        ("@", "NS", "ns.dns.@, +169.254.32.1"),
        ("ns.dns.@", "A", "169.254.32.1"),
        ("dns-version.@", "TXT", "1.1.0"),
        ("kube-dns.kube-system.svc.@", "A", "169.254.32.1"),
        ("7.0.96.10.IN-ADDR.arpa.", "PTR", "web~"),
        ("7.0.96.10.in-addr.arpa.", "A", "SOA"),
        (reverse_v6.as_str(), "PTR", "web~"),
        ("5.0.1.10.in-addr.arpa.", "PTR", "db-0.db~, 10-1-0-5.web~"),
    ] {
        let response = exchange(server, &request(&expand(name), kind.parse().unwrap())).await;
        assert_eq!(summary(&response), expand(expected), "{name} {kind}");
        assert!(response.metadata.authoritative && response.metadata.recursion_available, "{name} {kind}");
        assert_eq!(response.queries[0].name().to_ascii(), expand(name));
    }
}

#[tokio::test]
async fn large_answers_are_shuffled_and_cut_to_size() {
    let server = start("cluster.local", &[start("test", &[])]);
    for (name, kind, edns, expected) in [
        ("large.ns.svc.cluster.local.", RecordType::A, None, (true, 29, 0)),
        ("large.ns.svc.cluster.local.", RecordType::A, Some(1_232), (true, 73, 0)),
        ("large.ns.svc.cluster.local.", RecordType::A, Some(4_096), (false, 200, 0)),
        ("eight.ns.svc.cluster.local.", RecordType::SRV, None, (false, 8, 0)),
        ("eight.ns.svc.cluster.local.", RecordType::SRV, Some(1_232), (false, 8, 8)),
        // Too large for an upstream datagram, so it is fetched over TCP.
        ("large.ns.svc.test.", RecordType::A, Some(4_096), (false, 200, 0)),
        ("large.ns.svc.test.", RecordType::A, None, (true, 29, 0)),
    ] {
        let mut request = request(name, kind);
        if let Some(size) = edns {
            request.edns.insert(Edns::new()).set_max_payload(size);
        }
        let response = exchange(server, &request).await;
        let seen = (response.metadata.truncation, response.answers.len(), response.additionals.len());
        assert_eq!((seen, response.edns.is_some()), (expected, edns.is_some()), "{name} {edns:?}");
    }
    let huge = request("huge.ns.svc.cluster.local.", RecordType::A);
    let (first, second) = (over_tcp(server, &huge).await.unwrap(), over_tcp(server, &huge).await.unwrap());
    assert_eq!(first.answers.iter().map(|record| record.data.ip_addr()).collect::<BTreeSet<_>>().len(), 4_000);
    assert_ne!(first.answers[..10], second.answers[..10]);
}

#[tokio::test]
async fn bad_requests_get_error_codes() {
    let (server, client) = (start("cluster.local", &[]), Peer::new(1).await);
    // These two get no response, or it would be taken for the next one's.
    client.0.send_to(b"short", server).await.unwrap();
    client.send(&request(WEB, RecordType::A).into_response(), server).await;
    let cases: [(fn(&mut Message), ResponseCode); 5] = [
        (|it| it.queries.clear(), ResponseCode::FormErr),
        (|it| it.metadata.op_code = OpCode::Update, ResponseCode::NotImp),
        (|it| it.queries[0].query_class = DNSClass::CH, ResponseCode::Refused),
        (|it| it.queries[0].query_type = RecordType::AXFR, ResponseCode::Refused),
        (|it| _ = it.edns.insert(Edns::new()).set_version(1), ResponseCode::BADVERS),
    ];
    for (change, expected) in cases {
        let mut request = request(WEB, RecordType::A);
        change(&mut request);
        client.send(&request, server).await;
        assert_eq!(u16::from(client.receive().await.0.metadata.response_code), u16::from(expected));
    }
}

#[tokio::test]
async fn only_the_matching_response_is_used_and_cached() {
    let upstream = Peer::new(1).await;
    let server = start("cluster.local", &[upstream.address()]);
    let lookup = tokio::spawn(addresses(server, "a.test."));
    let (forwarded, from) = upstream.receive().await;
    let (mut other_id, mut other_name) = (forwarded.clone(), forwarded.clone());
    other_id.metadata.id ^= 1;
    other_name.queries[0].set_name(Name::root());
    for (request, host) in [(other_id, 1), (other_name, 2), (forwarded, 3)] {
        upstream.answer(request, host, from).await;
    }
    assert_eq!(lookup.await.unwrap(), "192.0.2.3");
    assert_eq!(addresses(server, "A.Test.").await, "192.0.2.3");
}

#[tokio::test]
async fn dnssec_records_pass_unchanged() {
    let upstream = Peer::new(1).await;
    let server = start("cluster.local", &[upstream.address()]);
    let lookup = tokio::spawn(async move { exchange(server, &request("a.test.", RecordType::ANY)).await });
    let (forwarded, from) = upstream.receive().await;
    let mut response = forwarded.into_response();
    let cases: [(RecordType, &[u8]); 8] = [
        (RecordType::RRSIG, b"\0\x01\xfa\x02\0\0\0\x1e\0\0\0\x02\0\0\0\x01\0\x07\x04TeSt\0signature"),
        (RecordType::NSEC, b"\x01B\x04TeSt\0\0\x01\x40"),
        (RecordType::DS, b"\0\x07\xfa\xfadigest"),
        // hickory would reject these: an unknown hash algorithm, unknown flags, another protocol.
        (RecordType::NSEC3, b"\x02\0\0\0\0\x04hash\0\x01\x40"),
        (RecordType::NSEC3, b"\x01\x02\0\0\0\x04hash\0\x01\x40"),
        (RecordType::NSEC3PARAM, b"\x01\x80\0\0\0"),
        (RecordType::DNSKEY, b"\x01\0\x04\x0dkey"),
        (RecordType::KEY, b"\x10\0\x03\x0dkey"),
    ];
    for (code, data) in cases {
        let data = RData::Unknown { code, rdata: NULL::with(data.to_vec()) };
        response.add_answer(Record::from_rdata(Name::from_ascii("a.test.").unwrap(), 30, data));
    }
    upstream.send(&response, from).await;
    assert_eq!(lookup.await.unwrap().answers, response.answers);
}

#[tokio::test]
async fn failover_passes_failing_and_looping_servers() {
    let (looping, failing) = (Peer::new(1).await, start("other", &[]));
    let server = start("cluster.local", &[looping.address(), failing, start("test", &[])]);
    let lookup = tokio::spawn(addresses(server, "web.ns.svc.test."));
    let (forwarded, _) = looping.receive().await;
    let looped = exchange(server, &forwarded).await;
    assert_eq!([lookup.await.unwrap(), summary(&looped)], ["10.96.0.7"; 2]);
    // The looped query did not go to the first server again; retransmissions may have.
    assert!(looping.pending_queries().iter().all(|query| *query == forwarded));
    // Once its probe has failed, later queries skip it.
    for attempt in 0..10 {
        assert_eq!(addresses(server, &format!("none{attempt}.test.")).await, "NXDomain, SOA");
        if looping.pending_queries().is_empty() {
            return;
        }
    }
    panic!("the silent server is still tried first");
}

#[tokio::test]
async fn a_slow_name_does_not_demote_a_healthy_server() {
    let primary = Peer::new(1).await;
    let server = start("cluster.local", &[primary.address(), start("test", &[])]);
    tokio::spawn(async move {
        loop {
            let (query, from) = primary.receive().await;
            if query.queries[0].name().to_ascii() != "slow.test." {
                primary.answer(query, 1, from).await;
            }
        }
    });
    assert_eq!(addresses(server, "slow.test.").await, "NXDomain, SOA");
    for name in ["a.test.", "b.test."] {
        assert_eq!(addresses(server, name).await, "192.0.2.1");
    }
}

#[tokio::test]
async fn a_busy_client_leaves_room_for_others() {
    let (upstream, busy) = (Peer::new(1).await, Peer::new(2).await);
    let server = start("cluster.local", &[upstream.address()]);
    for _ in 0..MAX_PENDING_PER_CLIENT {
        busy.send(&request("slow.test.", RecordType::A), server).await;
        busy.send(&request(WEB, RecordType::A), server).await;
        assert_eq!(summary(&busy.receive().await.0), "10.96.0.7");
    }
    busy.send(&request("slow.test.", RecordType::A), server).await;
    assert_eq!(summary(&busy.receive().await.0), "Refused");
    let lookup = tokio::spawn(addresses(server, "a.test."));
    loop {
        let (forwarded, from) = upstream.receive().await;
        if forwarded.queries[0].name().to_ascii() == "a.test." {
            upstream.answer(forwarded, 1, from).await;
            break;
        }
    }
    assert_eq!(lookup.await.unwrap(), "192.0.2.1");
}

#[tokio::test]
async fn a_draining_server_finishes_its_queries_and_leaves_new_ones() {
    let (upstream, client) = (Peer::new(1).await, Peer::new(1).await);
    let (sockets, drain) = (sockets(), CancellationToken::new());
    let (server, upstreams) = (SocketAddr::from(sockets.address()), Upstreams::Fixed(vec![upstream.address()]));
    let old = tokio::spawn(serve(sockets.try_clone().unwrap(), records("old"), upstreams.clone(), drain.clone()));
    client.send(&request("a.test.", RecordType::A), server).await;
    let (forwarded, from) = upstream.receive().await;
    drain.cancel();
    upstream.answer(forwarded, 1, from).await;
    assert_eq!(summary(&client.receive().await.0), "192.0.2.1");
    client.send(&request(WEB, RecordType::A), server).await;
    old.await.unwrap().unwrap();
    tokio::spawn(serve(sockets, records("cluster.local"), upstreams, CancellationToken::new()));
    assert_eq!(summary(&client.receive().await.0), "10.96.0.7");
}
