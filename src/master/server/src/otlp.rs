//! Sends spans to an OpenTelemetry collector: OTLP over HTTP, as JSON. What
//! cannot be sent is dropped; traces are no reason to slow anybody down.

use std::time::Duration;

use barque_api::world::World;
use barque_config::ServerConfig;
use barque_outbound::{OutboundError, Proxies, Trust, client_config, client_with};
use barque_store::trace::{Finished, SpanKind, Tracer};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Url};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

/// Spans that wait to be sent.
const WAITING: usize = 4_096;
/// Spans of one request.
const BATCH: usize = 512;
/// A batch is sent after this long, full or not.
const PERIOD: Duration = Duration::from_secs(1);
/// How long the collector may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Begins to record and send, if the configuration says so.
pub fn start(config: &ServerConfig, world: &World, shutdown: CancellationToken) {
    let Some(endpoint) = config.tracing.endpoint.clone() else { return };
    let (sender, spans) = mpsc::channel(WAITING);
    Tracer::new(sender, config.tracing.sample_ratio, world.clone()).install();
    tokio::spawn(send(endpoint, config.name.clone(), spans, shutdown));
}

/// Where spans are sent, and the routes that lead there.
struct Collector {
    endpoint: String,
    client: Client,
    /// Set if `ALL_PROXY` applies to the endpoint. That variable is often meant for other programs, and
    /// its proxy may not reach the collector. So there is also a direct route, and the one that works is kept.
    fallback: Option<Client>,
    uses_all_proxy: bool,
}

impl Collector {
    /// `build` finishes each client.
    fn new(
        endpoint: String,
        proxies: Proxies,
        build: impl Fn(ClientBuilder) -> reqwest::Result<Client>,
    ) -> Result<Self, OutboundError> {
        let client_for = |proxies: Proxies| -> Result<Client, OutboundError> {
            let tls = client_config(&Trust::System, None, None, true)?;
            let builder = client_with(tls, proxies, TIMEOUT).timeout(TIMEOUT).redirect(Policy::default());
            build(builder).map_err(|error| OutboundError::broken(&error))
        };
        let applies = |all: &Proxies| Url::parse(&endpoint).is_ok_and(|url| all.for_url(&url) != proxies.for_url(&url));
        let (client, fallback) = match proxies.with_all_proxy().filter(applies) {
            Some(all) => (client_for(all)?, Some(client_for(proxies)?)),
            None => (client_for(proxies)?, None),
        };
        Ok(Self { endpoint, client, uses_all_proxy: fallback.is_some(), fallback })
    }

    /// If both routes fail, the error is that of the first.
    async fn export(&mut self, body: &Value) -> reqwest::Result<()> {
        let Err(error) = post(&self.client, &self.endpoint, body).await else { return Ok(()) };
        let Some(fallback) = &mut self.fallback else { return Err(error) };
        if post(fallback, &self.endpoint, body).await.is_err() {
            return Err(error);
        }
        std::mem::swap(&mut self.client, fallback);
        self.uses_all_proxy = !self.uses_all_proxy;
        let route = if self.uses_all_proxy { "ALL_PROXY" } else { "direct" };
        warn!(endpoint = self.endpoint, %error, route, "trace export failed; switched to another route");
        Ok(())
    }
}

async fn post(client: &Client, endpoint: &str, body: &Value) -> reqwest::Result<()> {
    client.post(endpoint).json(body).send().await?.error_for_status().map(drop)
}

async fn send(endpoint: String, master: String, mut spans: mpsc::Receiver<Finished>, shutdown: CancellationToken) {
    let mut collector = match Collector::new(endpoint, Proxies::from_environment(), ClientBuilder::build) {
        Ok(collector) => collector,
        Err(error) => {
            warn!(%error, "traces cannot be sent");
            return;
        }
    };
    let mut fails = false;
    let mut batch = Vec::with_capacity(BATCH);
    loop {
        let until = tokio::time::Instant::now() + PERIOD;
        // One batch: until it is full, or its time is over.
        while batch.len() < BATCH {
            let room = BATCH - batch.len();
            tokio::select! {
                received = spans.recv_many(&mut batch, room) => if received == 0 { return },
                () = tokio::time::sleep_until(until) => break,
                () = shutdown.cancelled() => break,
            }
        }
        if !batch.is_empty() {
            let count = batch.len();
            let body = document(&master, &batch);
            batch.clear();
            match collector.export(&body).await {
                Ok(()) => fails = false,
                Err(error) if fails => debug!(%error, count, "span export failed"),
                Err(error) => {
                    warn!(endpoint = collector.endpoint, %error, count, "trace export failed; dropping spans");
                    fails = true;
                }
            }
        }
        if shutdown.is_cancelled() {
            return;
        }
    }
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

/// An `ExportTraceServiceRequest` in OTLP's JSON form.
fn document(master: &str, spans: &[Finished]) -> Value {
    let spans: Vec<Value> = spans
        .iter()
        .map(|span| {
            let (trace, id, parent) = span.ids();
            let kind = match span.kind {
                SpanKind::Internal => 1,
                SpanKind::Server => 2,
            };
            let status = span.failure.as_ref().map_or(json!({}), |why| json!({"code": 2, "message": why}));
            json!({
                "traceId": trace, "spanId": id, "parentSpanId": parent, "name": span.name, "kind": kind,
                "startTimeUnixNano": span.began_nanos.to_string(),
                "endTimeUnixNano": span.began_nanos.saturating_add(span.took_nanos).to_string(),
                "attributes": span.attributes.iter().map(|(key, value)| attribute(key, value)).collect::<Vec<_>>(),
                "status": status,
            })
        })
        .collect();
    let resource = [
        attribute("service.name", "barque"),
        attribute("service.version", env!("CARGO_PKG_VERSION")),
        attribute("service.instance.id", master),
    ];
    json!({"resourceSpans": [{
        "resource": {"attributes": resource},
        "scopeSpans": [{"scope": {"name": "barque"}, "spans": spans}],
    }]})
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use barque_store::trace::SpanContext;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// A server that gives every request this status, and counts them.
    async fn server(status: u16) -> (SocketAddr, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, requests) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
        let counter = Arc::clone(&requests);
        let response = format!("HTTP/1.1 {status} Mock\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                // The body is `{}`.
                stream.read_until(b'}', &mut Vec::new()).await.unwrap();
                counter.fetch_add(1, Ordering::Relaxed);
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        (address, requests)
    }

    /// Keeps out traces that ignore `ALL_PROXY`, and traces that are lost to a proxy that is meant for other programs.
    #[tokio::test]
    async fn traces_follow_all_proxy_if_it_works() {
        barque_pki::tls::install_provider();
        for (scheme, status, expected) in [("http", 200, [2, 0]), ("http", 502, [1, 2]), ("socks5", 200, [0, 2])] {
            let ((proxy, proxied), (address, direct)) = (server(status).await, server(200).await);
            let proxies = Proxies::from_variables(|name| (name == "ALL_PROXY").then(|| format!("{scheme}://{proxy}")));
            let endpoint = format!("http://collector.test:{}/v1/traces", address.port());
            let build = |builder: ClientBuilder| builder.resolve("collector.test", address).build();
            let mut collector = Collector::new(endpoint, proxies, build).unwrap();
            for _ in 0..2 {
                collector.export(&json!({})).await.unwrap();
            }
            assert_eq!([proxied, direct].map(|it| it.load(Ordering::Relaxed)), expected, "{scheme} {status}");
        }
    }

    #[test]
    fn spans_are_sent_in_otlps_form() {
        let context = SpanContext { trace: [1; 16], span: [2; 8], sampled: true };
        let span = Finished {
            context,
            parent: Some([3; 8]),
            name: "GET pods".into(),
            kind: SpanKind::Server,
            began_nanos: 1_000,
            took_nanos: 50,
            attributes: vec![("http.response.status_code", "500".to_owned())],
            failure: Some("broken".to_owned()),
        };
        let document = document("m1", &[span]);
        let resource = &document["resourceSpans"][0];
        assert_eq!(resource["resource"]["attributes"][2]["value"]["stringValue"], "m1");
        let span = &resource["scopeSpans"][0]["spans"][0];
        assert_eq!(span["traceId"], "01010101010101010101010101010101");
        assert_eq!(
            (span["spanId"].as_str(), span["parentSpanId"].as_str()),
            (Some("0202020202020202"), Some("0303030303030303"))
        );
        assert_eq!(
            (span["startTimeUnixNano"].as_str(), span["endTimeUnixNano"].as_str()),
            (Some("1000"), Some("1050"))
        );
        assert_eq!(span["status"], json!({"code": 2, "message": "broken"}));
        assert_eq!(span["attributes"][0]["key"], "http.response.status_code");
    }
}
