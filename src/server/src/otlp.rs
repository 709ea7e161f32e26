//! Sends spans to an OpenTelemetry collector: OTLP over HTTP, as JSON. What
//! cannot be sent is dropped; traces are no reason to slow anybody down.

use std::time::Duration;

use barque_api::world::World;
use barque_config::ServerConfig;
use barque_outbound::{OutboundError, Proxies, Trust, client_config, client_with};
use barque_store::trace::{Finished, SpanKind, Tracer};
use reqwest::redirect::Policy;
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

fn client() -> Result<reqwest::Client, OutboundError> {
    let tls = client_config(&Trust::System, None, None, true)?;
    let builder = client_with(tls, Proxies::from_environment(), TIMEOUT).timeout(TIMEOUT).redirect(Policy::default());
    builder.build().map_err(|error| OutboundError::broken(&error))
}

async fn send(endpoint: String, master: String, mut spans: mpsc::Receiver<Finished>, shutdown: CancellationToken) {
    let client = match client() {
        Ok(client) => client,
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
            let sent = client.post(&endpoint).json(&body).send().await.and_then(reqwest::Response::error_for_status);
            match sent {
                Ok(_) => fails = false,
                Err(error) if fails => debug!(%error, count, "span export failed"),
                Err(error) => {
                    warn!(endpoint, %error, count, "trace export failed; dropping spans");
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
    use barque_store::trace::SpanContext;

    use super::*;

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
