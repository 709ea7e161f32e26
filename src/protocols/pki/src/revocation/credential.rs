//! What revocation needs to know of a certificate, and whether it is revoked.

use barque_model::hex;
use barque_store::tables::is_removed;
use barque_store::{MasterId, Snapshot};
use sha2::{Digest, Sha256};
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::revocation::records::{REVOKED_KEYS, RevokedNode};

/// Whom a certificate's common name stands for. This grants nothing: rights also
/// depend on the organization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder<'a> {
    /// A master or a witness.
    Member(MasterId),
    /// The agent of one node.
    Node(&'a str),
    /// Anybody else, including a process of simulated nodes.
    Other,
}

/// Why a certificate is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Revoked {
    /// Its key is revoked.
    #[error("the certificate of {0:?} is revoked")]
    Key(String),
    /// Its node is revoked or deleted.
    #[error(
        "node {0:?} was revoked or deleted; run `barque join-node` again, or \
         `barque cluster readmit {0} --certificate FILE`"
    )]
    Node(String),
    /// Its member is removed.
    #[error("master {0} was removed from the cluster")]
    Member(MasterId),
}

/// A certificate's subject and key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    /// The common name.
    pub subject: String,
    /// SHA-256 of the public key info, in hex. A hash of the whole certificate would
    /// not do: its holder can rewrite an ECDSA signature into another valid one.
    pub key: String,
    /// Whether this is a CA's own certificate.
    pub is_ca: bool,
}

impl Credential {
    /// Reads a DER certificate, without verifying it.
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let subject = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        Some(Self {
            subject: subject.unwrap_or_default().to_owned(),
            key: hex::encode(&Sha256::digest(certificate.public_key().raw)),
            is_ca: certificate.is_ca(),
        })
    }

    /// Reads the first certificate of a PEM text.
    pub fn from_pem(pem: &str) -> Option<Self> {
        let mut blocks = Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok);
        Self::from_der(&blocks.find(|block| block.label == "CERTIFICATE")?.contents)
    }

    /// Whom the subject stands for.
    pub fn holder(&self) -> Holder<'_> {
        if let Some(id) = self.subject.strip_prefix("barque:master:").and_then(|id| id.parse().ok()) {
            return Holder::Member(MasterId(id));
        }
        self.subject.strip_prefix("system:node:").map_or(Holder::Other, Holder::Node)
    }

    /// Fails if the key or its holder is revoked.
    pub fn check(&self, snapshot: &Snapshot) -> Result<(), Revoked> {
        if snapshot.find(REVOKED_KEYS, "", &self.key).is_some() {
            return Err(Revoked::Key(self.subject.clone()));
        }
        match self.holder() {
            Holder::Member(id) if is_removed(snapshot, id) => Err(Revoked::Member(id)),
            Holder::Node(name) => self.check_node(snapshot, name),
            Holder::Member(_) | Holder::Other => Ok(()),
        }
    }

    /// Fails if `node` is revoked and this key was not admitted for it since.
    pub fn check_node(&self, snapshot: &Snapshot, node: &str) -> Result<(), Revoked> {
        match RevokedNode::find(snapshot, node) {
            Some(revoked) if !revoked.admitted_keys.contains(&self.key) => Err(Revoked::Node(node.to_owned())),
            _ => Ok(()),
        }
    }
}

/// The last second in which a DER certificate is valid, in Unix time.
pub fn not_after(der: &[u8]) -> Option<i64> {
    Some(X509Certificate::from_der(der).ok()?.1.validity().not_after.timestamp())
}
