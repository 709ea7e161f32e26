//! Whom an outgoing connection trusts, and as whom it shows itself.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

use super::OutboundError;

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

/// The TLS configuration of a connection.
pub(super) fn client_config(
    trust: &Trust,
    identity: Option<&ClientIdentity>,
    http1_only: bool,
) -> Result<ClientConfig, OutboundError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = Arc::new(Verifier::new(trust, &provider)?);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| OutboundError::Tls(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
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

/// The machine's authorities, read once.
fn system_roots() -> &'static [CertificateDer<'static>] {
    static ROOTS: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
    ROOTS.get_or_init(|| rustls_native_certs::load_native_certs().certs)
}

/// Checks as usual, but also believes a certificate that the bundle names
/// itself: self-signed servers put their own certificate there, marked as an
/// authority, which the strict check refuses as a server's.
#[derive(Debug)]
struct Verifier {
    /// `None` when nobody is checked.
    strict: Option<Arc<WebPkiServerVerifier>>,
    pinned: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(trust: &Trust, provider: &Arc<CryptoProvider>) -> Result<Self, OutboundError> {
        let algorithms = provider.signature_verification_algorithms;
        let problem = |problem: String| OutboundError::Certificate { what: "the CA bundle", problem };
        let (roots, pinned) = match trust {
            Trust::Anyone => return Ok(Self { strict: None, pinned: Vec::new(), algorithms }),
            Trust::System => (system_roots().to_vec(), Vec::new()),
            Trust::Bundle(pem) => {
                let all = certificates(pem).map_err(problem)?;
                (all.clone(), all)
            }
        };
        let mut store = RootCertStore::empty();
        let (usable, _) = store.add_parsable_certificates(roots);
        if usable == 0 {
            return Err(problem("there is no usable certificate in it".to_owned()));
        }
        let strict = WebPkiServerVerifier::builder_with_provider(Arc::new(store), Arc::clone(provider))
            .build()
            .map_err(|error| problem(error.to_string()))?;
        Ok(Self { strict: Some(strict), pinned, algorithms })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(strict) = &self.strict else { return Ok(ServerCertVerified::assertion()) };
        match strict.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            Err(error) if !self.pinned.iter().any(|pinned| pinned.as_ref() == end_entity.as_ref()) => Err(error),
            Err(_) => {
                check_validity(end_entity, now)?;
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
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
