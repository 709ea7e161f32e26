//! Requests without a kubeconfig, from a machine that has only a join token.

use std::time::Duration;

use barque_pki::handshake::Verifier;
use rustls::ClientConfig;
use rustls_pki_types::CertificateDer;

use crate::address::{CLUSTER_PORT_HINT, completed};
use crate::remote::Remote;
use crate::routes::{GetCa, Route};
use crate::token::Token;

/// For a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// For an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The server is not reached.
    #[error("{}", crate::address::cannot_reach(.server, .source))]
    Http {
        /// Whom.
        server: String,
        /// Why not.
        #[source]
        source: reqwest::Error,
    },
    /// It is not the cluster of the token.
    #[error(
        "{server} does not belong to the cluster that made the token, or the connection is intercepted: nothing was sent"
    )]
    Authority {
        /// Whom we asked.
        server: String,
    },
    /// The cluster refused.
    #[error("the cluster refused: {0}")]
    Refused(String),
    /// It answered with something else.
    #[error("{server} sent an invalid response: {problem}")]
    Answer {
        /// Who.
        server: String,
        /// What is wrong.
        problem: String,
    },
}

/// Fetches the authority's certificates, and gives those that the token names.
#[expect(clippy::disallowed_methods, reason = "talks only to a master")]
async fn authority(server: &str, token: &Token) -> Result<Vec<CertificateDer<'static>>, RequestError> {
    let http = |source| RequestError::Http { server: server.to_owned(), source };
    // Who answers is not known yet; what it says is checked by the hash.
    let unsure = reqwest::Client::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(ANSWER_TIMEOUT)
        .no_proxy()
        .tls_danger_accept_invalid_certs(true)
        .build()
        .map_err(http)?;
    let answer = unsure.get(format!("{server}{}", GetCa::SPEC.path)).send().await.map_err(|error| {
        // That port ends the connection of a client without a certificate, after the handshake.
        if error.is_request() && !error.is_connect() && !error.is_timeout() {
            RequestError::Refused(format!("{server} closed the connection; {CLUSTER_PORT_HINT}"))
        } else {
            http(error)
        }
    })?;
    let answer = answer.error_for_status().map_err(http)?;
    let trusted = token.trusted(&answer.text().await.map_err(http)?);
    if trusted.is_empty() {
        return Err(RequestError::Authority { server: server.to_owned() });
    }
    Ok(trusted)
}

/// Trusts the token's cluster and nobody else.
async fn tls(server: &str, token: &Token) -> Result<ClientConfig, RequestError> {
    let tls = Verifier::control_plane(authority(&completed(server), token).await?).client();
    let tls = tls.map_err(|error| RequestError::Answer { server: server.to_owned(), problem: error.to_string() })?;
    Ok(tls.with_no_client_auth())
}

/// A client that talks to the token's cluster and to nobody else.
pub async fn connect(server: &str, token: &Token) -> Result<Remote, RequestError> {
    Ok(Remote::with_tls(&completed(server), tls(server, token).await?, CONNECT_TIMEOUT))
}

/// The error for a response that cannot be decoded.
pub fn unreadable(server: &str, error: &serde_json::Error) -> RequestError {
    RequestError::Answer { server: server.to_owned(), problem: error.to_string() }
}
