//! `RenewLease`: a linearizable read of the node's fencing lease, and a conditional write
//! if the request changes it. [`barque_runtime::fencing`] decides.

use std::time::Duration;

use barque_api::world::World;
use barque_proto::v1::{LeaseRequest, LeaseResponse, ObjectRef, lease_response};
use barque_runtime::fencing::{self, Facts, LEASES, Lease, Outcome, PodRef, Renewal, Terms};
use barque_store::{RequestId, Snapshot, Store, StoreError, Term, Txn, TxnOutcome};
use tonic::Status;

use crate::active::NODES;
use crate::identity::Identity;
use crate::node;
use crate::revocation::{self, Peer};
use crate::server::Masters;

/// For the read, and for each write.
const STORE_TIMEOUT: Duration = Duration::from_secs(4);
/// Attempts at a write that conflicts with the leader's, or with another request.
const ATTEMPTS: usize = 4;
/// Pods in one lease.
const MAX_PODS: usize = 1_024;
/// The longest name, namespace or UID.
const MAX_NAME_BYTES: usize = 253;

/// A request from the node's own agent, within all bounds.
pub struct Checked {
    node: String,
    generation: u64,
    terms: Terms,
    /// Empty if the agent does not say.
    instance: String,
    /// The epoch of the assignment that the node obeys, if it has had one since its start.
    epoch: Option<u32>,
}

/// Checks what needs no read.
pub fn check(identity: &Identity, cluster_id: &str, request: LeaseRequest) -> Result<Checked, Status> {
    if !identity.may_open(&request.node_name) {
        return Err(Status::permission_denied("the certificate is not that of the node's agent"));
    }
    if !request.cluster_id.is_empty() && request.cluster_id != cluster_id {
        return Err(Status::permission_denied(format!("the node does not belong to cluster {cluster_id:?}")));
    }
    if request.pods.len() > MAX_PODS {
        return Err(Status::invalid_argument(format!("a fencing lease covers at most {MAX_PODS} Pods")));
    }
    if request.wait_ms == Some(0) {
        return Err(Status::invalid_argument("wait_ms must be above 0, or unset"));
    }
    let is_pod = |pod: &ObjectRef| {
        matches!(pod.resource.as_str(), "" | "pods")
            && [&pod.namespace, &pod.name, &pod.uid].iter().all(|text| (1..=MAX_NAME_BYTES).contains(&text.len()))
    };
    if !request.pods.iter().all(is_pod) {
        let message = format!("each Pod needs a namespace, a name and a UID of at most {MAX_NAME_BYTES} bytes");
        return Err(Status::invalid_argument(message));
    }
    let pods = request.pods.into_iter().map(|pod| PodRef { namespace: pod.namespace, name: pod.name, uid: pod.uid });
    let terms = Terms { pods: pods.collect(), wait_ms: request.wait_ms };
    let epoch = request.obeyed_term.map(|term| Term(term).epoch());
    Ok(Checked { node: request.node_name, generation: request.generation, terms, instance: request.instance, epoch })
}

fn unavailable(error: StoreError) -> Status {
    Status::unavailable(error.to_string())
}

/// Responds once a quorum has confirmed the read, and the write if there is one.
pub async fn renew(
    store: &dyn Store,
    world: &World,
    masters: &dyn Masters,
    peer: &Peer,
    request: &Checked,
) -> Result<LeaseResponse, Status> {
    // A round of ReadIndex that starts now. Later snapshots are at least as new.
    store.read_barrier(STORE_TIMEOUT).await.map_err(unavailable)?;
    for _ in 0..ATTEMPTS {
        let snapshot = store.view().snapshot();
        peer.check(&snapshot, &request.node).map_err(revocation::denied)?;
        let renewal = decide(&snapshot, masters.epoch(), request)?;
        let Some(lease) = &renewal.write else { return Ok(response(renewal)) };
        let revision = snapshot.find(LEASES, "", &request.node).map(|record| record.revision());
        let txn = Txn {
            request_id: RequestId(world.new_request_id()),
            actor_term: None,
            preconditions: vec![fencing::unchanged(&request.node, revision)],
            ops: vec![lease.put(&request.node)],
        };
        if matches!(store.propose(txn, STORE_TIMEOUT).await.map_err(unavailable)?, TxnOutcome::Committed { .. }) {
            return Ok(response(renewal));
        }
    }
    Err(Status::aborted("the fencing lease changed during each attempt to renew it"))
}

fn decide(snapshot: &Snapshot, epoch: u32, request: &Checked) -> Result<Renewal, Status> {
    // A grant would start Pods that this epoch holds back.
    if request.epoch.is_some_and(|obeyed| obeyed != epoch) {
        return Err(Status::failed_precondition("the node has not had its assignment since the cluster was restored"));
    }
    let machine = snapshot.find(NODES, "", &request.node).and_then(|record| node::machine(record));
    if !request.instance.is_empty() && machine.is_some_and(|machine| machine.instance != request.instance) {
        return Err(Status::failed_precondition("the leader has not admitted this machine since its boot"));
    }
    let current = snapshot
        .find(LEASES, "", &request.node)
        .map(|record| Lease::of(record).ok_or_else(|| Status::internal("the stored fencing lease cannot be decoded")))
        .transpose()?;
    let pods = current.iter().flat_map(|lease| lease.pods()).chain(&request.terms.pods);
    let facts = Facts::read(snapshot, &request.node, epoch, pods);
    fencing::renew(current.as_deref(), request.generation, &request.terms, &facts)
        .map_err(|refusal| Status::unavailable(refusal.to_string()))
}

fn response(renewal: Renewal) -> LeaseResponse {
    let outcome = match renewal.outcome {
        Outcome::Granted => lease_response::Outcome::Granted,
        Outcome::Suspended => lease_response::Outcome::Suspended,
        Outcome::Stale => lease_response::Outcome::Stale,
    };
    LeaseResponse { outcome: outcome.into(), generation: renewal.generation, revoked: renewal.revoked }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tonic::{Code, Request};

    use super::*;
    use crate::SessionOptions;
    use crate::fixtures::{Master, pod};

    struct NoMasters;

    impl Masters for NoMasters {
        fn leader_address(&self) -> Option<String> {
            None
        }

        fn addresses(&self) -> Vec<String> {
            Vec::new()
        }
    }

    fn request(pods: &[&str]) -> LeaseRequest {
        let reference = |name: &&str| ObjectRef {
            resource: "pods".to_owned(),
            namespace: "default".to_owned(),
            name: (*name).to_owned(),
            uid: format!("uid-{name}"),
        };
        LeaseRequest {
            node_name: "n".to_owned(),
            cluster_id: "cluster".to_owned(),
            generation: 1,
            pods: pods.iter().map(reference).collect(),
            wait_ms: Some(35_000),
            ..LeaseRequest::default()
        }
    }

    fn checked(request: LeaseRequest) -> Result<Checked, Code> {
        check(&Identity::Node("n".to_owned()), "cluster", request).map_err(|status| status.code())
    }

    #[test]
    fn foreign_and_malformed_requests_are_refused() {
        for (request, code) in [
            (LeaseRequest { node_name: "other".to_owned(), ..request(&[]) }, Code::PermissionDenied),
            (LeaseRequest { cluster_id: "other".to_owned(), ..request(&[]) }, Code::PermissionDenied),
            (LeaseRequest { wait_ms: Some(0), ..request(&["p"]) }, Code::InvalidArgument),
            (request(&[""]), Code::InvalidArgument),
            (request(&vec!["p"; MAX_PODS + 1]), Code::InvalidArgument),
        ] {
            assert_eq!(checked(request).err(), Some(code));
        }
    }

    #[tokio::test]
    async fn a_follower_records_the_terms_once_and_revokes_foreign_pods() {
        let master = Master::new(SessionOptions::default()).await;
        master.client.put("nodes", json!({"metadata": {"name": "n", "uid": "node"}})).await;
        master.client.put("pods", pod("own", "n", "a")).await;
        master.client.put("pods", pod("foreign", "other", "a")).await;
        let (store, world, peer) = (&*master.client.store, World::system(), Peer::of(&Request::new(())));
        let before = store.view().revision();
        for pods in [["own", "foreign", "gone"], ["gone", "own", "foreign"]] {
            let request = checked(request(&pods)).unwrap();
            let response = renew(store, &world, &NoMasters, &peer, &request).await.unwrap();
            assert_eq!(response.outcome(), lease_response::Outcome::Granted);
            assert_eq!(response.revoked, ["uid-foreign", "uid-gone"]);
            assert_eq!(store.view().revision(), before.next());
        }
    }

    #[tokio::test]
    async fn only_the_admitted_machine_of_the_current_epoch_is_heard() {
        let master = Master::new(SessionOptions::default()).await;
        let annotations = json!({barque_api::machine::ANNOTATION: r#"{"instance": "first"}"#});
        master.client.put("nodes", json!({"metadata": {"name": "n", "uid": "node", "annotations": annotations}})).await;
        let snapshot = master.client.store.view().snapshot();
        let restored = 7 << Term::ELECTION_BITS;
        for (instance, obeyed_term, is_heard) in [
            ("first", Some(restored), true),
            ("", None, true),
            ("clone", Some(restored), false),
            ("first", Some(9), false),
        ] {
            let request = checked(LeaseRequest { instance: instance.to_owned(), obeyed_term, ..request(&[]) }).unwrap();
            assert_eq!(decide(&snapshot, 7, &request).is_ok(), is_heard, "{instance} {obeyed_term:?}");
        }
    }
}
