//! Certificates of agents and witnesses: who shows which, until when, and new
//! ones for old.

use std::collections::HashMap;

use async_trait::async_trait;
use barque_proto::v1::{RenewReply, RenewRequest};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Request, Status};
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

/// Agents whose certificates are remembered.
const MAX_REMEMBERED: usize = 20_000;
/// Authorities that are remembered of each.
const MAX_TRUSTED: usize = 16;

/// Answers agents and witnesses that ask about their certificates.
#[async_trait]
pub trait CertificateIssuer: Send + Sync + 'static {
    /// An answer to whoever shows a certificate (DER, verified).
    ///
    /// # Errors
    /// `PermissionDenied` when it is neither an agent's nor a member's,
    /// `FailedPrecondition` when there is no authority's key here,
    /// `InvalidArgument` when the request cannot be signed.
    async fn renew(&self, shown: &[u8], request: RenewRequest) -> Result<RenewReply, Status>;

    /// Whether a certificate (DER) fails strict verification, and a renewal here would correct that.
    fn offers_reissue(&self, _shown: &[u8]) -> bool {
        false
    }
}

/// A certificate that an agent or a witness has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownCertificate {
    /// Its common name.
    pub subject: String,
    /// The common name of the authority that has signed it.
    pub issuer: String,
    /// When it ends (Unix time, in seconds).
    pub not_after: i64,
    /// Common names of the authorities that its holder trusts, if it has told.
    pub trusts: Vec<String>,
    /// When it was shown.
    pub seen: Instant,
}

/// The last one of each agent, or of each witness.
#[derive(Default)]
pub(crate) struct ShownCertificates(Mutex<HashMap<String, ShownCertificate>>);

impl ShownCertificates {
    /// Notes the certificate of a request, and whom its holder trusts (PEM). Who
    /// opens a session does not tell, and its connection may be older than its
    /// certificate: what is known stays.
    pub(crate) fn note<T>(&self, request: &Request<T>, authorities: Option<&str>) {
        let Some(chain) = request.peer_certs() else { return };
        let Some(certificate) = chain.first().and_then(|certificate| read(certificate)) else { return };
        let trusts = names(authorities.unwrap_or_default());
        let mut shown = self.0.lock();
        let is_known = shown.contains_key(&certificate.subject);
        if (is_known && authorities.is_some()) || (!is_known && shown.len() < MAX_REMEMBERED) {
            shown.insert(certificate.subject.clone(), ShownCertificate { trusts, ..certificate });
        }
    }

    /// All of them, by name.
    pub(crate) fn list(&self) -> Vec<ShownCertificate> {
        let mut all: Vec<_> = self.0.lock().values().cloned().collect();
        all.sort_by(|one, other| one.subject.cmp(&other.subject));
        all
    }

    /// Forgets all: others will come.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

fn read(der: &[u8]) -> Option<ShownCertificate> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let name = |name: &X509Name<'_>| Some(name.iter_common_name().next()?.as_str().ok()?.to_owned());
    Some(ShownCertificate {
        subject: name(certificate.subject())?,
        issuer: name(certificate.issuer()).unwrap_or_default(),
        not_after: certificate.validity().not_after.timestamp(),
        trusts: Vec::new(),
        seen: Instant::now(),
    })
}

/// Whose the certificates of a PEM text are.
fn names(pem: &str) -> Vec<String> {
    let blocks = Pem::iter_from_buffer(pem.as_bytes()).take(MAX_TRUSTED);
    blocks.filter_map(|block| Some(read(&block.ok()?.contents)?.subject)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_ends_are_read() {
        let mut params = rcgen::CertificateParams::new(vec!["a".to_owned()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, "system:node:a");
        params.not_after = rcgen::date_time_ymd(2030, 1, 2);
        let certificate =
            params.self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
        let shown = read(certificate.der()).unwrap();
        let name = "system:node:a";
        assert_eq!((shown.subject.as_str(), shown.issuer.as_str(), shown.not_after), (name, name, 1_893_542_400));
        assert_eq!(read(b"nonsense"), None);
        let pem = certificate.pem();
        assert_eq!(names(&format!("{pem}and\n{pem}")), [name, name]);
        assert!(names("nonsense").is_empty());
    }
}
