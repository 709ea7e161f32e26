//! What a machine needs to join: a token, and where to present it.

use barque_admin::bootstrap::{RequestError, connect};
use barque_admin::call::CallError;
use barque_admin::messages::JoinCheck;
use barque_admin::remote::Remote;
use barque_admin::routes::{CheckJoin, Route};
use barque_admin::token::Token;
use barque_process::outln;
use serde::de::DeserializeOwned;

use crate::error::Error;

/// A token and a server.
#[derive(Debug, Clone)]
pub struct Invitation {
    pub(crate) token: Token,
    /// `https://host:port`.
    pub(crate) server: String,
    /// The name of the dead machine that this one replaces.
    pub(crate) replaces: Option<String>,
}

impl Invitation {
    /// Reads both as they are typed.
    pub fn parse(token: &str, server: &str) -> Result<Self, Error> {
        let token = Token::parse(token).ok_or(Error::Token)?;
        Ok(Self { token, server: barque_admin::address::server_url(server)?, replaces: None })
    }

    /// Makes the join replace a dead machine, for which the token must have been created.
    pub fn replacing(self, old: Option<String>) -> Self {
        Self { replaces: old, ..self }
    }

    /// Whether a node of this cluster must encrypt. The join reports a bad token.
    pub(crate) async fn needs_wireguard(&self) -> Result<bool, Error> {
        let body = JoinCheck { token_id: self.token.id.clone(), token_secret: self.token.secret.clone() };
        match connect(&self.server, &self.token).await?.call(CheckJoin { body }).await {
            Ok(reply) => Ok(reply.body.wireguard),
            Err(CallError::Refused { code: 401 | 403, .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a join request.
    pub(crate) async fn post<R: Route>(&self, remote: &Remote, request: R) -> Result<R::Response, Error>
    where
        R::Response: DeserializeOwned,
    {
        let response = match remote.call(request).await {
            Err(CallError::Refused { message, .. }) => return Err(RequestError::Refused(message).into()),
            other => other?.body,
        };
        if let Some(old) = &self.replaces {
            outln!("The old machine {old} is removed, and its certificates are revoked");
        }
        Ok(response)
    }

    /// The shell command that installs a machine with it.
    pub(crate) fn command(&self) -> String {
        let is_plain = self.server.chars().all(|c| c.is_ascii_alphanumeric() || ":/.-".contains(c));
        let server = if is_plain { self.server.clone() } else { format!("'{}'", self.server.replace('\'', r"'\''")) };
        format!("sudo barque install --server {server} {}", self.token)
    }
}
