//! Server certificate verification for Barque's own clients, and the API listener's configuration.
//!
//! One CA signs for masters and nodes, and version 0.1.0 let a node choose the
//! alternative names in its certificate. A matching name therefore does not prove
//! that a server is a master. The subject, which the CA chooses, is checked too.

mod server;

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use x509_parser::prelude::{FromDer, X509Certificate};

pub use server::ServerTls;

const NODES_GROUP: &str = "system:nodes";

type Check = dyn Fn(&CertificateDer<'_>, &ServerName<'_>) -> Result<(), Error> + Send + Sync;

/// Verifies a server's chain, and then its identity.
pub struct Verifier {
    roots: RootCertStore,
    provider: Arc<CryptoProvider>,
    check: Box<Check>,
}

/// The trust anchors in a PEM bundle.
///
/// # Errors
/// When the PEM is malformed.
pub fn roots(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let roots: Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
    roots.map_err(|error| Error::General(format!("the CA bundle is not valid PEM: {error}")))
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    Ok(X509Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?.1)
}

fn unexpected(certificate: &X509Certificate<'_>, expected: &str) -> Error {
    Error::General(format!(
        "the server's certificate belongs to {:?}, not to {expected}",
        certificate.subject().to_string()
    ))
}

impl Verifier {
    fn new(trusted: Vec<CertificateDer<'static>>, check: Box<Check>) -> Arc<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted);
        Arc::new(Self { roots, provider: Arc::new(aws_lc_rs::default_provider()), check })
    }

    /// Accepts any master or load balancer: the name must match, and the subject must not be a node's.
    #[must_use]
    pub fn control_plane(roots: Vec<CertificateDer<'static>>) -> Arc<Self> {
        let check = |der: &CertificateDer<'_>, name: &ServerName<'_>| {
            let certificate = parse(der)?;
            if certificate.subject().iter_organization().any(|group| group.as_str() == Ok(NODES_GROUP)) {
                return Err(unexpected(&certificate, "a master"));
            }
            verify_server_name(&ParsedCertificate::try_from(der)?, name)
        };
        Self::new(roots, Box::new(check))
    }

    /// Accepts a server by its subject, at any address. `expected` describes it in errors.
    #[must_use]
    pub fn subject(
        roots: Vec<CertificateDer<'static>>,
        expected: String,
        accepts: impl Fn(&CertificateDer<'_>) -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        let check = move |der: &CertificateDer<'_>, _: &ServerName<'_>| {
            if accepts(der) { Ok(()) } else { Err(unexpected(&parse(der)?, &expected)) }
        };
        Self::new(roots, Box::new(check))
    }

    /// Starts a client configuration that uses this verifier.
    ///
    /// # Errors
    /// When the crypto provider supports no TLS version.
    pub fn client(self: Arc<Self>) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider));
        Ok(builder.with_safe_default_protocol_versions()?.dangerous().with_custom_certificate_verifier(self))
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("roots", &self.roots).finish_non_exhaustive()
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
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)?;
        (self.check)(end_entity, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// Self-signed, so that it can be its own trust anchor.
    fn certificate(group: &str) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["api.test".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().der().clone()
    }

    fn accepts(verifier: &Verifier, certificate: &CertificateDer<'_>, name: &str) -> bool {
        let name = ServerName::try_from(name).unwrap();
        verifier.verify_server_cert(certificate, &[], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn the_control_plane_needs_chain_and_name_and_is_no_node() {
        let all = ["system:masters", "balancers", NODES_GROUP].map(certificate);
        let verifier = Verifier::control_plane(all.to_vec());
        assert_eq!(all.each_ref().map(|one| accepts(&verifier, one, "api.test")), [true, true, false]);
        assert!(!accepts(&verifier, &all[0], "other.test"));
        assert!(!accepts(&verifier, &certificate("system:masters"), "api.test"));
    }

    #[test]
    fn a_subject_replaces_the_name_but_not_the_chain() {
        let node = certificate(NODES_GROUP);
        let verifier = |matches: bool| Verifier::subject(vec![node.clone()], "a node".into(), move |_| matches);
        assert!(accepts(&verifier(true), &node, "other.test"));
        assert!(!accepts(&verifier(false), &node, "api.test"));
        assert!(!accepts(&verifier(true), &certificate(NODES_GROUP), "api.test"));
    }
}
