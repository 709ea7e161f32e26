//! What masters tell each other over the API, while one of them does for an
//! operator what concerns all.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use barque_admin::bootstrap::{self, RequestError};
use barque_api::{Reason, StatusError};
use barque_apiserver::{OwnAnswer, OwnRequest};
use barque_pki::MASTER_SERVER_NAME;
use barque_pki::tls::{self, TlsError};
use barque_process::errors::chain;
use barque_raft::{MASTER_PREFIX, MASTERS_GROUP, Member, MemberRole, MemberStatus};
use reqwest::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::ClusterPaths;

/// For a connection to another master.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// For its answer, and for that of a name server.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn refused(why: impl Into<String>) -> StatusError {
    StatusError::new(Reason::Conflict, why)
}

/// The operator's command asks again.
pub(super) fn progress(text: String) -> Result<OwnAnswer, StatusError> {
    Ok(OwnAnswer::Json(StatusCode::OK, json!({"done": false, "progress": text})))
}

/// The operator's command ends, and says what is left for people.
pub(super) fn finished<T: Serialize>(text: &str, left: &[T]) -> OwnAnswer {
    OwnAnswer::Json(StatusCode::OK, json!({"done": true, "progress": text, "left": left}))
}

/// A document as the answer.
pub(super) fn report<T: Serialize>(held: &T) -> Result<OwnAnswer, StatusError> {
    let document = serde_json::to_value(held).map_err(|error| StatusError::internal(error.to_string()))?;
    Ok(OwnAnswer::Json(StatusCode::OK, document))
}

/// Where a member's URL leads; its host may be a name.
async fn resolve(url: &str) -> io::Result<Vec<SocketAddr>> {
    let host_and_port = url.trim_start_matches("https://").to_owned();
    let found = timeout(ANSWER_TIMEOUT, lookup_host(host_and_port)).await??;
    Ok(found.collect())
}

impl ClusterPaths {
    /// Gives another master an order; gives its report.
    pub(super) async fn order<O, R>(&self, master: &Member, path: &str, order: &O) -> Result<R, StatusError>
    where
        O: Serialize + Sync,
        R: DeserializeOwned,
    {
        let silent = |why: &dyn std::error::Error| {
            let text = format!("{} does not respond: {}", master.name, chain(why));
            StatusError::new(Reason::ServiceUnavailable, text)
        };
        let addresses = resolve(&master.url).await.map_err(|error| silent(&error))?;
        let client = self.master_client(master, &addresses).map_err(|error| silent(&error))?;
        let server = format!("https://{MASTER_SERVER_NAME}:{}", addresses.first().map_or(0, SocketAddr::port));
        match bootstrap::post(&client, &server, path, order).await {
            Ok(answer) => serde_json::from_value(answer).map_err(|error| silent(&error)),
            Err(RequestError::Refused(why)) => Err(refused(format!("{}: {why}", master.name))),
            Err(error) => Err(silent(&error)),
        }
    }

    /// A client for exactly this master: requests may carry keys.
    #[expect(clippy::disallowed_methods, reason = "talks only to a master")]
    fn master_client(&self, master: &Member, addresses: &[SocketAddr]) -> Result<reqwest::Client, TlsError> {
        let pem = self.certificates.current();
        let verifier = tls::member_verifier(&pem.authority, master.id.0)?;
        reqwest::Client::builder()
            .tls_backend_preconfigured(tls::https_config(verifier, &pem.certificate, &pem.key)?)
            .resolve_to_addrs(MASTER_SERVER_NAME, addresses)
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(ANSWER_TIMEOUT)
            .no_proxy()
            .build()
            .map_err(TlsError::from)
    }

    /// Lets only masters give orders. Witnesses have certificates of masters, too,
    /// and must not learn the keys of which reports tell.
    pub(super) fn check_master(&self, request: &OwnRequest) -> Result<(), StatusError> {
        let asks = |status: &MemberStatus| {
            let name = format!("{MASTER_PREFIX}{}", status.member.id);
            request.user.name == name && status.member.role != MemberRole::Witness
        };
        let in_group = request.user.groups.iter().any(|group| group == MASTERS_GROUP);
        if in_group && self.store.status().members.iter().any(asks) {
            return Ok(());
        }
        Err(StatusError::new(Reason::Forbidden, "only masters may use this route"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn masters_are_found_by_address_and_by_name() {
        for address in ["10.0.0.1:6443", "[2001:db8::1]:443"] {
            let found = resolve(&format!("https://{address}")).await.unwrap();
            assert_eq!(found, [address.parse::<SocketAddr>().unwrap()]);
        }
        let named = resolve("https://localhost:6443").await.unwrap();
        assert!(named.iter().any(|address| address.ip().is_loopback() && address.port() == 6443), "{named:?}");
        assert!(resolve("").await.is_err(), "a member that has not said yet where it is");
    }
}
