//! What a machine needs to join: a token, and where to present it.

use barque_admin::bootstrap::{self, RequestError};
use barque_admin::token::Token;
use barque_process::outln;
use serde_json::{Value, json};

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

    /// Sends a join request, which is a JSON object.
    pub(crate) async fn post(&self, client: &reqwest::Client, path: &str, mut request: Value) -> Result<Value, Error> {
        if let Some(old) = &self.replaces {
            request["replace"] = json!(old);
        }
        let response = match bootstrap::post(client, &self.server, path, &request).await {
            Err(RequestError::Refused(why)) if why.contains("unknown field `replace`") => {
                return Err(Error::CannotReplace(self.server.clone()));
            }
            other => other?,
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
