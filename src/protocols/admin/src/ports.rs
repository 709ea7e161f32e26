//! The request and response of `/barque/v1/join/ports`, by which a machine tests its links before it joins.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::messages::Entrant;
use crate::token::Token;

/// How long a master tries an address. It allows for two retransmissions.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Asks a master to connect to the joining machine.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PortCheck {
    /// Id of the token.
    pub token_id: String,
    /// Its secret.
    pub token_secret: String,
    /// Random text that tells this machine's listeners from any other.
    pub nonce: String,
    /// Where it listens, as `host:port`.
    pub addresses: Vec<String>,
}

impl PortCheck {
    /// A request for these addresses.
    pub fn new(token: &Token, nonce: String, addresses: Vec<String>) -> Self {
        Self { token_id: token.id.clone(), token_secret: token.secret.clone(), nonce, addresses }
    }

    /// What the listeners send to whoever connects. No other service's banner has this prefix.
    pub fn greeting(&self) -> String {
        format!("barque port check {}\n", self.nonce)
    }
}

/// What one master found.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PortReport {
    /// What the token admits.
    pub role: Entrant,
    /// The name of the master that called.
    pub answered_by: String,
    /// The addresses that sent it the greeting.
    pub reached: Vec<String>,
    /// All members.
    pub members: Vec<MemberPorts>,
}

/// Where a member listens.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberPorts {
    /// Its name.
    pub name: String,
    /// `host:port` of its cluster port.
    pub address: String,
    /// Its API. Empty for a witness, and until the master has published it.
    pub url: String,
    /// Whether it is a witness.
    pub witness: bool,
    /// Whether it has just responded to the master that reports.
    pub responds: bool,
}
