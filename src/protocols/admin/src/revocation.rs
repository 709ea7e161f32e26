//! Requests and responses of `/barque/v1/revocations`.

use serde::{Deserialize, Serialize};

/// `GET` returns [`Revocations`]; `POST` takes [`Revoke`].
pub const PATH: &str = "/barque/v1/revocations";

/// What to revoke.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase", deny_unknown_fields)]
pub enum Revoke {
    /// Every certificate of a node.
    Node {
        /// The node's name.
        name: String,
        /// Accept a name that no Node has.
        #[serde(default)]
        force: bool,
    },
    /// A master or witness, which is removed.
    Member {
        /// Its name or id.
        name: String,
    },
    /// A client certificate's key.
    Certificate {
        /// The certificate, PEM.
        certificate: String,
    },
}

/// Lets a revoked or deleted node back in.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Readmit {
    /// The node's name.
    pub node: String,
    /// The one certificate to admit, PEM. Without it the revocation is deleted.
    pub certificate: Option<String>,
}

/// The response to a change.
#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// What was done, and what the operator should do next.
    pub message: String,
}

/// Everything that is revoked.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Revocations {
    /// False while the feature level allows masters that ignore revocations.
    pub enforced: bool,
    /// Nodes, then members, then certificates.
    pub items: Vec<Revocation>,
}

/// One revocation.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Revocation {
    /// `node`, `member` or `certificate`.
    pub kind: String,
    /// The node's or member's name, or the certificate's common name.
    pub name: String,
    /// `revoked`, `deleted`, `readmitted` or `removed`.
    pub state: String,
    /// A member's id, or the SHA-256 of a certificate's public key; empty for nodes.
    pub id: String,
}
