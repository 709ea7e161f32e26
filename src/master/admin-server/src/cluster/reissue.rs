//! The master's side of [`barque_admin::reissue`].

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::messages::Reissued;
use barque_admin::reissue::{REQUEST_PREFIX, request_name};
use barque_admin::routes::ReissueCertificate;
use barque_api::StatusError;
use barque_master_core::master_names::MasterNames;
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_pki::Subject;
use barque_pki::inspect::{self, Inspected};
use barque_pki::revocation::Credential;
use barque_sessions::Identity;
use barque_store::{Snapshot, Store};
use tracing::info;

use super::ClusterPaths;
use super::node::{Fate, REQUESTS, SIGNER, fate, forbidden};
use super::orders::refused;

const MAX_NAMED: usize = 10;
/// The request is stored.
const MAX_REQUEST_BYTES: usize = 16 << 10;

/// Names the machines that wait for approval.
pub(super) fn finding(snapshot: &Snapshot) -> Option<Finding> {
    let named = snapshot.list(REQUESTS, None).filter(|it| it.key().object.name.starts_with(REQUEST_PREFIX));
    let waiting =
        named.map(|it| it.object()).filter(|it| it.text(&["spec", "signerName"]) == SIGNER && fate(it) == Fate::Waits);
    // The names go into a command.
    let names = waiting.map(|it| it.name()).filter(|name| barque_api::names::dns_subdomain(name).is_empty());
    let names = names.take(MAX_NAMED).collect::<Vec<_>>().join(" ");
    let remedy =
        format!("if you have started them, run `kubectl certificate approve {names}`; deny a request that is obsolete");
    let finding = Finding::new(Area::Certificates, "machines whose certificates have expired ask for new ones", remedy);
    (!names.is_empty()).then(|| finding.coded("CertificateRequested", Severity::Warning).shared_by(names.split(' ')))
}

impl ClusterPaths {
    /// The request's signature proves that its sender has the key.
    pub(super) async fn reissue(
        &self,
        _: &User,
        ReissueCertificate { body }: ReissueCertificate,
    ) -> Result<Reissued, StatusError> {
        let foreign = || forbidden("this is no certificate of a node or witness of the cluster");
        let der = inspect::certificates(&body.certificate).into_iter().next();
        let der = der.filter(|der| inspect::is_issued_by(der, &self.authority())).ok_or_else(foreign)?;
        let (old, credential) = Inspected::of(&der).zip(Credential::from_der(&der)).ok_or_else(foreign)?;
        let member = barque_raft_model::tls::master_of(Some(std::slice::from_ref(&der))).ok();
        let is_witness = self.store.members().iter().any(|it| Some(it.id) == member && it.role == MemberRole::Witness);
        let is_node = matches!(Identity::from_certificate(&der), Some(Identity::Node(_)));
        let subject = Subject::again(&old).filter(|_| is_node || is_witness).ok_or_else(foreign)?;
        let now = self.world.now();
        if old.is_valid(now) {
            return Err(refused(format!("the certificate is valid by the clock of {}", self.config.name)));
        }
        if body.request.len() > MAX_REQUEST_BYTES || !inspect::is_request_of(&body.request, &der) {
            return Err(forbidden("the request is not signed with the certificate's key"));
        }
        let has_expired = now > old.not_after;
        // The quorum may depend on a witness, and the membership has answered for it.
        if is_node || has_expired {
            self.barrier().await?;
        }
        let snapshot = self.store.view().snapshot();
        credential.check(&snapshot).map_err(|revoked| forbidden(revoked.to_string()))?;
        if has_expired {
            let name = request_name(&old);
            match self.approved(&name, &body.request).await? {
                Fate::Approved => {}
                Fate::Refused(why) => return Err(forbidden(format!("{name} was not approved: {why}"))),
                Fate::Waits => return Ok(Reissued::Pending { waits_for: name }),
            }
        }
        let subject = MasterNames::read(&self.config, &snapshot)?.strip(subject);
        let signed = self.signing_authority()?.sign(&body.request, &subject, now);
        let certificate = signed.map_err(|error| StatusError::bad_request(format!("cannot sign the {error}")))?;
        info!(subject = old.name, has_expired, "replaced a certificate that was not valid");
        Ok(Reissued::Issued { certificate })
    }
}
