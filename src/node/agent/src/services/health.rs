//! What load balancers and monitors ask a node over HTTP, at kube-proxy's ports
//! and in its words: whether the node has endpoints of a Service
//! (`healthCheckNodePort`), and whether it leads traffic at all.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::{World, format_time};
use barque_network::services::{Offer, Services};
use nix::sys::socket::{setsockopt, sockopt};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::is_ready;

/// Where anybody asks whether the node leads traffic.
const PROXY_PORT: u16 = barque_network::probe::PROBE_PORT;
/// Where programs of the node ask how it does that.
const MODE_PORT: u16 = 10_249;
/// Pause before a port that is taken, or a connection that was lost, is tried
/// again.
const RETRY: Duration = Duration::from_secs(1);
/// Longest time that a client may take.
const PATIENCE: Duration = Duration::from_secs(5);
/// Clients of one port that are answered at once.
const MAX_CLIENTS: usize = 64;
/// Most bytes that are read of a request.
const MAX_REQUEST: usize = 16 * 1024;

/// What the answers are made of.
#[derive(Clone)]
pub struct Facts {
    /// Name of the node.
    pub node: String,
    /// The cluster's Services.
    pub services: watch::Receiver<Arc<Services>>,
    /// Since when the rules are as the Services are; `None` if they are not.
    pub led_since: watch::Receiver<Option<Timestamp>>,
    /// Clock.
    pub world: World,
}

/// What is asked at a port, whatever the path.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Question {
    /// Whether the node leads traffic.
    Proxy,
    /// How it does that.
    Mode,
    /// Whether it has endpoints of the Service with this namespace and name.
    Service(String, String),
}

/// Answers at the ports that the Services name, and at the proxy's own, until
/// `shutdown`.
pub async fn run(facts: Facts, shutdown: CancellationToken) {
    let mut services = facts.services.clone();
    let mut servers: BTreeMap<u16, (Question, AbortOnDropHandle<()>)> = BTreeMap::new();
    loop {
        let asked = questions(&services.borrow_and_update());
        servers.retain(|port, server| asked.get(port) == Some(&server.0));
        for (port, question) in asked {
            servers.entry(port).or_insert_with(|| {
                let server = tokio::spawn(serve(port, question.clone(), facts.clone()));
                (question, AbortOnDropHandle::new(server))
            });
        }
        tokio::select! {
            changed = services.changed() => if changed.is_err() { return },
            () = shutdown.cancelled() => return,
        }
    }
}

fn questions(services: &Services) -> BTreeMap<u16, Question> {
    let mut all = BTreeMap::from([(PROXY_PORT, Question::Proxy), (MODE_PORT, Question::Mode)]);
    for offer in services.iter().filter(|offer| offer.is_proxied()) {
        let port = offer.spec().and_then(|spec| u16::try_from(spec.health_check_node_port?).ok());
        if let Some(port) = port.filter(|port| *port > 0) {
            all.insert(port, Question::Service(offer.namespace().to_owned(), offer.name().to_owned()));
        }
    }
    all
}

async fn serve(port: u16, question: Question, facts: Facts) {
    let address = if question == Question::Mode { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
    let listener = loop {
        match listen(address, port).await {
            Ok(listener) => break listener,
            // Another agent of the machine may answer there.
            Err(error) => debug!(port, %error, "cannot serve health checks yet"),
        }
        sleep(RETRY).await;
    };
    let slots = Arc::new(Semaphore::new(MAX_CLIENTS));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((client, _)) = listener.accept().await else {
            sleep(RETRY).await;
            continue;
        };
        let answer = facts.answer(&question);
        tokio::spawn(async move {
            // Whoever has gone asks again.
            let _ = timeout(PATIENCE, reply(client, &answer)).await;
            drop(slot);
        });
    }
}

/// Listening on all addresses includes IPv6, where the host has it.
async fn listen(address: Ipv4Addr, port: u16) -> io::Result<TcpListener> {
    let dual_stack = || {
        let socket = TcpSocket::new_v6()?;
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
        socket.listen(MAX_CLIENTS as u32)
    };
    match address.is_unspecified().then(dual_stack) {
        Some(Ok(listener)) => Ok(listener),
        _ => TcpListener::bind((address, port)).await,
    }
}

async fn reply(mut client: impl AsyncRead + AsyncWrite + Unpin, answer: &str) -> io::Result<()> {
    let mut asked = Vec::new();
    while asked.len() < MAX_REQUEST && !asked.windows(4).any(|end| end == b"\r\n\r\n") {
        if client.read_buf(&mut asked).await? == 0 {
            break;
        }
    }
    client.write_all(answer.as_bytes()).await?;
    client.shutdown().await
}

impl Facts {
    /// The whole answer, as it is sent.
    fn answer(&self, question: &Question) -> String {
        let led_since = *self.led_since.borrow();
        let (healthy, header, body) = match question {
            Question::Mode => (true, "Content-Type: text/plain".to_owned(), "nftables".to_owned()),
            Question::Proxy => {
                let (now, since) = (format_time(self.world.now()), led_since.map(format_time));
                let body = json!({"lastUpdated": since, "currentTime": now, "nodeEligible": true});
                (led_since.is_some(), "Content-Type: application/json".to_owned(), body.to_string())
            }
            Question::Service(namespace, name) => {
                let local = self.services.borrow().get(namespace, name).map_or(0, |offer| ready_on(offer, &self.node));
                let body = json!({
                    "service": {"namespace": namespace, "name": name},
                    "localEndpoints": local, "serviceProxyHealthy": led_since.is_some(),
                });
                let header = format!("Content-Type: application/json\r\nX-Load-Balancing-Endpoint-Weight: {local}");
                (local > 0 && led_since.is_some(), header, body.to_string())
            }
        };
        let status = if healthy { "200 OK" } else { "503 Service Unavailable" };
        let length = body.len();
        format!("HTTP/1.1 {status}\r\n{header}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}")
    }
}

/// How many endpoints of a Service on a node take new connections.
fn ready_on(offer: &Offer, node: &str) -> usize {
    let all = offer.proxied_endpoints();
    let ready = all.filter(|endpoint| is_ready(endpoint) && endpoint.node_name.as_deref() == Some(node));
    ready.filter_map(|endpoint| endpoint.addresses.first()).collect::<BTreeSet<_>>().len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::testing::services;

    #[test]
    fn a_node_is_healthy_for_a_service_while_it_has_endpoints_that_are_ready() {
        let ending = json!({"ready": false, "serving": true, "terminating": true});
        let all = services(json!([
            {"name": "web", "spec": {"healthCheckNodePort": 30100}, "endpoints": [
                {"addresses": ["10.0.0.1"], "nodeName": "a"}, {"addresses": ["10.0.0.2"], "nodeName": "a"},
                {"addresses": ["10.0.0.3"], "nodeName": "b", "conditions": ending}]},
            {"name": "other", "spec": {}},
            {"name": "foreign", "labels": {"service.kubernetes.io/service-proxy-name": "x"},
             "spec": {"healthCheckNodePort": 30101}},
        ]));
        let web = Question::Service("ns".to_owned(), "web".to_owned());
        let expected = [(MODE_PORT, Question::Mode), (PROXY_PORT, Question::Proxy), (30_100, web.clone())];
        assert_eq!(questions(&all), BTreeMap::from(expected));
        let (_told, services) = watch::channel(Arc::new(all));
        let (leads, led_since) = watch::channel(Some(Timestamp::UNIX_EPOCH));
        let mut facts = Facts { node: "a".to_owned(), services, led_since, world: World::system() };
        let answer = facts.answer(&web);
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert!(answer.contains("\r\nX-Load-Balancing-Endpoint-Weight: 2\r\n"), "{answer}");
        assert!(facts.answer(&Question::Proxy).contains(r#""lastUpdated":"1970-01-01T00:00:00Z""#));
        "b".clone_into(&mut facts.node);
        assert!(facts.answer(&web).starts_with("HTTP/1.1 503 "), "what ends does not count");
        leads.send_replace(None);
        assert!(facts.answer(&Question::Proxy).starts_with("HTTP/1.1 503 "));
    }

    #[tokio::test]
    async fn clients_are_answered_once_they_have_asked() {
        let (mut client, server) = tokio::io::duplex(64);
        let asked = async {
            client.write_all(b"GET /healthz HTTP/1.1\r\nHost: a\r\n").await?;
            client.write_all(b"\r\n").await?;
            let mut told = String::new();
            client.read_to_string(&mut told).await?;
            Ok::<_, io::Error>(told)
        };
        let (told, sent) = tokio::join!(asked, reply(server, "an answer"));
        sent.expect("sent");
        assert_eq!(told.expect("told"), "an answer");
    }
}
