//! What a machine needs to join: a token, and where to present it.

use barque_admin::token::Token;

use crate::error::Error;

/// A token and a server.
#[derive(Debug, Clone)]
pub struct Invitation {
    pub(crate) token: Token,
    /// `https://host:port`.
    pub(crate) server: String,
}

impl Invitation {
    /// Reads both as they are typed.
    pub fn parse(token: &str, server: &str) -> Result<Self, Error> {
        Ok(Self { token: Token::parse(token).ok_or(Error::Token)?, server: barque_admin::address::server_url(server)? })
    }

    /// The shell command that installs a machine with it.
    pub(crate) fn command(&self) -> String {
        let is_plain = self.server.chars().all(|c| c.is_ascii_alphanumeric() || ":/.-".contains(c));
        let server = if is_plain { self.server.clone() } else { format!("'{}'", self.server.replace('\'', r"'\''")) };
        format!("sudo barque install --server {server} {}", self.token)
    }
}
