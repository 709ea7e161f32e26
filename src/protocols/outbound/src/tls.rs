//! Whom an outgoing connection trusts, and as whom it shows itself.

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use barque_process::{errors, files};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

use crate::error::OutboundError;

/// Whose certificates are believed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum Trust {
    /// The authorities that the machine trusts.
    #[default]
    System,
    /// These certificates only (PEM).
    Bundle(Arc<[u8]>),
    /// Everybody's: the other side is not checked.
    Anyone,
}

/// A client certificate with its key, both PEM.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ClientIdentity {
    /// The certificate, with its chain.
    pub certificate: Arc<[u8]>,
    /// Its private key.
    pub key: Arc<[u8]>,
}

/// A client certificate that can be replaced while it is in use. Cheap to
/// clone.
#[derive(Clone, Default)]
pub struct SharedIdentity(Arc<ArcSwapOption<ClientIdentity>>);

impl SharedIdentity {
    /// With a certificate, or without one.
    #[must_use]
    pub fn new(identity: Option<ClientIdentity>) -> Self {
        Self(Arc::new(ArcSwapOption::from_pointee(identity)))
    }

    /// What is current.
    #[must_use]
    pub fn current(&self) -> Option<ClientIdentity> {
        self.0.load().as_deref().cloned()
    }

    /// Replaces it for what comes. True if it was another one.
    pub fn replace(&self, identity: ClientIdentity) -> bool {
        let changes = self.0.load().as_deref() != Some(&identity);
        if changes {
            self.0.store(Some(Arc::new(identity)));
        }
        changes
    }
}

impl std::fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientIdentity")
    }
}

/// The TLS configuration of a connection. `server_name` is verified instead of the host's name.
pub fn client_config(
    trust: &Trust,
    identity: Option<&ClientIdentity>,
    server_name: Option<&str>,
    http1_only: bool,
) -> Result<ClientConfig, OutboundError> {
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    config_with(Verifier::new(trust, server_name, algorithms)?, identity, http1_only)
}

/// Trusts the certificates in `pem` besides the machine's CAs.
pub(crate) fn config_also_trusting(pem: Option<&str>) -> Result<ClientConfig, OutboundError> {
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    let mut verifier = Verifier::new(&Trust::System, None, algorithms)?;
    if let (Some(pem), Some(roots)) = (pem, &mut verifier.roots) {
        let more =
            bundle(pem.as_bytes()).map_err(|problem| OutboundError::Certificate { what: "the CA bundle", problem })?;
        roots.add_parsable_certificates(more.iter().cloned());
        verifier.pinned.extend(more);
    }
    config_with(verifier, None, true)
}

fn config_with(
    verifier: Verifier,
    identity: Option<&ClientIdentity>,
    http1_only: bool,
) -> Result<ClientConfig, OutboundError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| OutboundError::Tls(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let problem = |problem: String| OutboundError::Certificate { what: "the client certificate", problem };
            let chain = certificates(&identity.certificate).map_err(problem)?;
            let key = PrivateKeyDer::from_pem_slice(&identity.key).map_err(|error| problem(error.to_string()))?;
            builder.with_client_auth_cert(chain, key).map_err(|error| problem(error.to_string()))?
        }
    };
    config.alpn_protocols =
        if http1_only { vec![b"http/1.1".to_vec()] } else { vec![b"h2".to_vec(), b"http/1.1".to_vec()] };
    Ok(config)
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all {
        Ok(all) if all.is_empty() => Err("there is no certificate in it".to_owned()),
        Ok(all) => Ok(all),
        Err(error) => Err(error.to_string()),
    }
}

/// The certificates of a bundle, of which at least one must be usable as a CA.
fn bundle(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = certificates(pem)?;
    let (usable, _) = RootCertStore::empty().add_parsable_certificates(all.iter().cloned());
    if usable == 0 { Err("there is no usable certificate in it".to_owned()) } else { Ok(all) }
}

/// The PEM text of a CA file, which must hold a usable certificate.
pub fn read_ca_file(path: &Path) -> Result<String, OutboundError> {
    let unusable = |problem: String| OutboundError::Certificate { what: "unusable CA file", problem };
    let pem = files::read_text(path).map_err(|error| unusable(errors::chain(&error)))?;
    bundle(pem.as_bytes()).map_err(|problem| unusable(format!("{}: {problem}", path.display())))?;
    Ok(pem)
}

/// Checks as usual, but also believes a certificate that the bundle names
/// itself: self-signed servers put their own certificate there, marked as an
/// authority, which the strict check refuses as a server's.
#[derive(Debug)]
struct Verifier {
    /// `None` when nobody is checked.
    roots: Option<RootCertStore>,
    pinned: Vec<CertificateDer<'static>>,
    name: Option<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    #[expect(clippy::disallowed_methods, reason = "this is the one place that reads the machine's CAs")]
    fn new(trust: &Trust, name: Option<&str>, algorithms: WebPkiSupportedAlgorithms) -> Result<Self, OutboundError> {
        let pinned = match trust {
            Trust::Anyone => return Ok(Self { roots: None, pinned: Vec::new(), name: None, algorithms }),
            // A machine without CAs can still reach `http` URLs.
            Trust::System => rustls_native_certs::load_native_certs().certs,
            Trust::Bundle(pem) => {
                bundle(pem).map_err(|problem| OutboundError::Certificate { what: "the CA bundle", problem })?
            }
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pinned.iter().cloned());
        let name = name.map(|name| ServerName::try_from(name.to_owned())).transpose();
        let name = name.map_err(|error| OutboundError::Config(format!("tls-server-name: {error}")))?;
        Ok(Self { roots: Some(roots), pinned, name, algorithms })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(end_entity)?;
        if self.pinned.iter().any(|pinned| pinned.as_ref() == end_entity.as_ref()) {
            check_validity(end_entity, now)?;
        } else {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)?;
        }
        verify_server_name(&parsed, self.name.as_ref().unwrap_or(server_name))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn check_validity(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), rustls::Error> {
    let bad = |problem| rustls::Error::InvalidCertificate(problem);
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| bad(CertificateError::BadEncoding))?;
    let now = i64::try_from(now.as_secs()).ok().and_then(|secs| ASN1Time::from_timestamp(secs).ok());
    let now = now.ok_or_else(|| bad(CertificateError::BadEncoding))?;
    if now < parsed.validity().not_before {
        return Err(bad(CertificateError::NotValidYet));
    }
    if now > parsed.validity().not_after {
        return Err(bad(CertificateError::Expired));
    }
    Ok(())
}
