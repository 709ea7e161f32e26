//! Names the webhooks that this master fails to call, and probes them.

use std::sync::Arc;
use std::time::Duration;

use barque_outbound::CallLimits;
use barque_store::Snapshot;
use bytes::Bytes;
use futures::future::join_all;
use http::Request;
use http_body_util::Empty;
use tokio::time::{Instant, timeout};

use super::Pipeline;
use super::custom::conversion_client;
use crate::admission::webhook;
use crate::outbound::failures::is_gateway_error;
use crate::outbound::{ClientConfig, MAX_ANSWER_BYTES, Outbound};

const PROBE_LIMITS: CallLimits = CallLimits { timeout: Duration::from_secs(5), max_bytes: MAX_ANSWER_BYTES };
/// Slower probes count for the next report.
const PROBE_WAIT: Duration = Duration::from_millis(500);

/// A webhook whose last call failed.
#[derive(Debug)]
pub struct FailingWebhook {
    /// Its name, that of its CRD, or its scheme, host and port.
    pub name: String,
    /// What configures it, such as `ValidatingWebhookConfiguration policy`.
    pub source: String,
    /// Whether the requests that it matches fail with it.
    pub blocks_requests: bool,
    /// Why it fails. This has no part of the URL but host and port.
    pub error: String,
    /// For how long it has failed.
    pub duration: Duration,
}

/// The client, name and source of each webhook that an object configures, and whether it blocks requests.
fn configured(snapshot: &Snapshot) -> Vec<(ClientConfig, String, String, bool)> {
    let mut all = webhook::configured(snapshot);
    all.extend(snapshot.list(barque_model::crd::STORAGE, None).filter_map(|record| {
        let definition = record.object();
        let client = conversion_client(definition.get(&["spec", "conversion", "webhook", "clientConfig"])?).ok()?;
        Some((client, definition.name().to_owned(), "the CustomResourceDefinition".to_owned(), true))
    }));
    all
}

/// Sends no review, which could have side effects.
async fn probe(outbound: &Outbound, to: &ClientConfig) {
    let Ok(request) = Request::get(to.path.as_str()).body(Empty::<Bytes>::new()) else { return };
    let response = outbound.exchange(&to.peer, request, PROBE_LIMITS).await;
    let responds = response.is_ok_and(|it| !is_gateway_error(it.status().as_u16()));
    outbound.failures.probed(to, responds, Instant::now());
}

impl Pipeline {
    /// The webhooks that fail on this master. It takes up to half a second if there are any.
    pub async fn failing_webhooks(&self) -> Vec<FailingWebhook> {
        let failures = &self.outbound.failures;
        let suspects = failures.all();
        if suspects.is_empty() {
            return Vec::new();
        }
        let mut webhooks = configured(&self.store.view().snapshot());
        for (to, failure) in suspects {
            if failure.owner.is_some_and(|owner| owner.strong_count() > 0) {
                let name = to.peer.location.origin();
                webhooks.push((to, name, "the auth settings".to_owned(), false));
            } else if webhooks.iter().all(|(client, ..)| *client != to) {
                failures.clear(&to);
            }
        }
        if let Ok(turn) = Arc::clone(&self.probing_webhooks).try_lock_owned() {
            let outbound = Arc::clone(&self.outbound);
            let probes = tokio::spawn(async move {
                let (_turn, suspects) = (turn, outbound.failures.all());
                let mut probes = Vec::new();
                for to in suspects.keys() {
                    probes.push(probe(&outbound, to));
                }
                join_all(probes).await;
            });
            let _ = timeout(PROBE_WAIT, probes).await;
        }
        let failing = failures.all();
        let named = webhooks.into_iter().filter_map(|(client, name, source, blocks_requests)| {
            let failure = failing.get(&client)?;
            let (error, duration) = (failure.error.clone(), failure.first.elapsed());
            Some(FailingWebhook { name, source, blocks_requests, error, duration })
        });
        named.collect()
    }
}
