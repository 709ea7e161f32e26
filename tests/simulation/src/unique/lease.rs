//! A model of the node's side of the fencing lease, over the real `RenewLease` RPC.
//! See `docs/rfd/0017-fencing.md`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_proto::v1::lease_response::Outcome;
use barque_proto::v1::sessions_client::SessionsClient;
use barque_proto::v1::{LeaseRequest, LeaseResponse, ObjectRef};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use super::runtime::Runtime;
use super::workloads::NAMESPACE;

const RENEWAL_PERIOD: Duration = Duration::from_secs(2);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(4);
/// From sending a request to the end of its grant.
const LENGTH: Duration = Duration::from_secs(20);
/// From the end of a grant to the reset of a machine that still runs the Pod.
const RESET_AFTER: Duration = Duration::from_secs(14);
/// What the node promises: more than [`LENGTH`] and [`RESET_AFTER`] together.
const WAIT_MS: u64 = 35_000;
/// Clears the generations that an earlier boot may have in flight.
const GENERATION_JUMP: u64 = 1_000;

/// The node's terms, and what the masters have granted.
#[derive(Default)]
pub struct Lease {
    generation: u64,
    /// Names by UID.
    pods: BTreeMap<String, String>,
    is_unconfirmed: bool,
    /// The end of each Pod's grant, by UID.
    grants: BTreeMap<String, Instant>,
}

impl Lease {
    /// Whether a Pod may run.
    pub fn covers(&self, uid: &str, now: Instant) -> bool {
        self.grants.get(uid).is_some_and(|end| now < *end)
    }

    /// Whether a Pod must have stopped.
    pub fn is_overdue(&self, uid: &str, now: Instant) -> bool {
        self.grants.get(uid).is_none_or(|end| now >= *end + RESET_AFTER)
    }

    /// The request that covers `pods` (names by UID), unless none is needed.
    pub fn request(&mut self, pods: BTreeMap<String, String>) -> Option<LeaseRequest> {
        if pods != self.pods {
            self.grants.retain(|uid, _| pods.contains_key(uid));
            self.generation += 1;
            self.pods = pods;
            self.is_unconfirmed = true;
        }
        let pods = self.pods.iter().map(|(uid, name)| ObjectRef {
            resource: "pods".to_owned(),
            namespace: NAMESPACE.to_owned(),
            name: name.clone(),
            uid: uid.clone(),
        });
        let has_pods = !self.pods.is_empty();
        (has_pods || self.is_unconfirmed).then(|| LeaseRequest {
            generation: self.generation,
            pods: pods.collect(),
            wait_ms: has_pods.then_some(WAIT_MS),
            ..LeaseRequest::default()
        })
    }

    /// Takes in the response to the last request, which was `sent` at that time.
    fn respond(&mut self, sent: Instant, response: &LeaseResponse) {
        let is_granted = match response.outcome() {
            Outcome::Granted => true,
            Outcome::Suspended => false,
            Outcome::Stale => {
                self.generation = self.generation.max(response.generation) + GENERATION_JUMP;
                return;
            }
            Outcome::Unspecified => return,
        };
        self.is_unconfirmed = false;
        for uid in self.pods.keys() {
            if response.revoked.contains(uid) {
                self.grants.entry(uid.clone()).and_modify(|end| *end = sent.min(*end));
            } else if is_granted {
                self.grants.insert(uid.clone(), sent + LENGTH);
            }
        }
    }
}

/// Renews the lease for as long as the agent runs.
pub async fn renew(runtime: Arc<Runtime>, channel: Channel, node_name: String, instance: String) {
    let mut client = SessionsClient::new(channel);
    loop {
        if let Some(request) = runtime.lease_request() {
            let request = LeaseRequest { node_name: node_name.clone(), instance: instance.clone(), ..request };
            let sent = Instant::now();
            // A failure grants nothing, and the next renewal is the retry.
            if let Ok(Ok(response)) = timeout(RENEWAL_TIMEOUT, client.renew_lease(request)).await {
                runtime.engine.lock().lease.respond(sent, response.get_ref());
            }
        }
        sleep(RENEWAL_PERIOD).await;
    }
}
