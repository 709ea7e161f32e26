//! The format of join tokens. Each carries the hash of the CA's key, by which a
//! new machine recognizes the cluster.

use barque_model::hex;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

/// First part of every token.
const PREFIX: &str = "barque1";

/// Characters of an id.
pub const ID_LENGTH: usize = 6;

/// Bytes of a secret.
pub const SECRET_BYTES: usize = 16;

/// A token in its parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// Names it; no secret.
    pub id: String,
    /// The secret, in hexadecimal.
    pub secret: String,
    /// SHA-256 of the authority's public key, in hexadecimal.
    pub authority: String,
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{PREFIX}.{}.{}.{}", self.id, self.secret, self.authority)
    }
}

impl Token {
    /// Reads a token; `None` for anything else.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.trim().split('.').collect();
        let [PREFIX, id, secret, authority] = parts.as_slice() else { return None };
        let hex = |text: &str, length: usize| text.len() == length && text.chars().all(|c| c.is_ascii_hexdigit());
        let plain = id.len() == ID_LENGTH && id.chars().all(|c| c.is_ascii_alphanumeric());
        (plain && hex(secret, 2 * SECRET_BYTES) && hex(authority, 64)).then(|| Self {
            id: (*id).to_owned(),
            secret: (*secret).to_owned(),
            authority: authority.to_ascii_lowercase(),
        })
    }

    /// The certificates of a PEM bundle whose key this token names.
    #[must_use]
    pub fn trusted(&self, bundle: &str) -> Vec<CertificateDer<'static>> {
        let all = CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten();
        all.filter(|certificate| key_hash(certificate).as_deref() == Some(self.authority.as_str())).collect()
    }
}

/// SHA-256 of a certificate's public key, as kubeadm computes it.
pub fn key_hash(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(hex::encode(&Sha256::digest(parsed.public_key().raw)))
}

/// The hash by which a PEM bundle's first certificate is recognized.
pub fn authority_hash(bundle: &str) -> Option<String> {
    let first = CertificateDer::pem_slice_iter(bundle.as_bytes()).next()?.ok()?;
    key_hash(&first)
}
