//! Applies revocations to sessions, Pod tokens and certificate renewals.

use std::time::Duration;

use barque_api::world::World;
use barque_pki::revocation::records::{self, REVOKED_NODES, RevokedNode};
use barque_pki::revocation::{Credential, Revoked};
use barque_proto::v1::{RenewReply, RenewRequest};
use barque_store::{RequestId, Snapshot, Store, StoreError, Txn, TxnOutcome};
use tonic::{Request, Status};

use crate::active::NODES;
use crate::certificates::CertificateIssuer;
use crate::identity::Identity;

/// For each of a renewal's two store requests; agents wait ten seconds in all.
const STORE_TIMEOUT: Duration = Duration::from_secs(4);

/// The caller's certificate. It is absent only on transports without TLS, which put
/// an [`Identity`] into the request.
#[derive(Clone)]
pub struct Peer(Option<Credential>);

impl Peer {
    pub fn of<T>(request: &Request<T>) -> Self {
        Self(request.peer_certs().and_then(|chain| Credential::from_der(chain.first()?)))
    }

    /// Fails if it may no longer act as `node`.
    pub fn check(&self, snapshot: &Snapshot, node: &str) -> Result<(), Revoked> {
        let Some(credential) = &self.0 else { return Ok(()) };
        credential.check(snapshot)?;
        credential.check_node(snapshot, node)
    }
}

pub fn denied(revoked: Revoked) -> Status {
    Status::permission_denied(revoked.to_string())
}

fn unavailable(error: StoreError) -> Status {
    Status::unavailable(error.to_string())
}

/// Renews a certificate (DER) unless it is revoked. Wherever the old key was
/// admitted, the new one is too; the old one stays, as the response may be lost.
pub async fn renew(
    store: &dyn Store,
    world: &World,
    issuer: &dyn CertificateIssuer,
    shown: &[u8],
    request: RenewRequest,
) -> Result<RenewReply, Status> {
    let old = Credential::from_der(shown).ok_or_else(|| Status::invalid_argument("the certificate cannot be read"))?;
    let identity = Identity::from_certificate(shown);
    // Witnesses skip this: the quorum may depend on their renewal.
    if identity.is_some() && !request.request_pem.is_empty() {
        store.read_barrier(STORE_TIMEOUT).await.map_err(unavailable)?;
    }
    let snapshot = store.view().snapshot();
    old.check(&snapshot).map_err(denied)?;
    if let Some(group @ Identity::NodeGroup(_)) = &identity {
        check_group(&snapshot, group, &old).map_err(denied)?;
    }
    let reply = issuer.renew(shown, request).await?;
    let Some((identity, new)) = identity.zip(Credential::from_pem(&reply.certificate_pem)) else { return Ok(reply) };
    let (preconditions, ops): (Vec<_>, Vec<_>) = snapshot
        .list(REVOKED_NODES, None)
        .filter(|record| identity.may_open(&record.key().object.name))
        .filter(|record| RevokedNode::of(record).admitted_keys.contains(&old.key))
        .map(|record| records::admit(record, vec![old.key.clone(), new.key.clone()]))
        .unzip();
    if ops.is_empty() {
        return Ok(reply);
    }
    let txn = Txn { request_id: RequestId(world.new_request_id()), actor_term: None, preconditions, ops };
    match store.propose(txn, STORE_TIMEOUT).await.map_err(unavailable)? {
        TxnOutcome::Committed { .. } => Ok(reply),
        _ => Err(Status::aborted("the node's revocation changed during the renewal")),
    }
}

/// Simulated nodes share a certificate, which is refused once all of them are.
fn check_group(snapshot: &Snapshot, group: &Identity, credential: &Credential) -> Result<(), Revoked> {
    let known = snapshot.list(NODES, None).chain(snapshot.list(REVOKED_NODES, None));
    let mut verdict = Ok(());
    for node in known.map(|record| &*record.key().object.name).filter(|node| group.may_open(node)) {
        verdict = credential.check_node(snapshot, node);
        if verdict.is_ok() {
            break;
        }
    }
    verdict
}
