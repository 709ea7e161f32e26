//! Serves the responses to HTTP-01 challenges (RFC 8555, section 8.3). The leader stores
//! them and Traefik forwards the CA's request to any master, so a challenge needs no Pod of
//! its own and survives a leader change.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::routes::GetChallenge;
use barque_api::{Reason, StatusError};
use barque_apiserver::{OwnAnswer, Router};
use barque_pipeline::auth::User;
use barque_store::Store;
use barque_store::tables::{DecodeError, Table, registry};

/// Key authorizations by token.
pub const CHALLENGES: Table<String> = Table::new(registry::ACME_CHALLENGES);

/// Covers an election, and is shorter than the time that Traefik waits.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether Traefik forwards requests for this token: base64url of at least 128 bits.
pub fn is_token(text: &str) -> bool {
    (22..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// Serves `/barque/v1/acme-challenges/TOKEN` without authentication.
pub struct ChallengePaths {
    store: Arc<dyn Store>,
    /// Whether this master has ACME turned on. If not, it still serves what its replica has, because
    /// settings reach masters one at a time, but anonymous requests cause no traffic between masters.
    is_enabled: bool,
}

impl ChallengePaths {
    /// Serves the challenges in `store`.
    pub fn new(store: Arc<dyn Store>, is_enabled: bool) -> Self {
        Self { store, is_enabled }
    }

    fn stored(&self, token: &str) -> Result<Option<String>, DecodeError> {
        CHALLENGES.get(&self.store.view().snapshot(), token)
    }

    async fn key_authorization(&self, token: &str) -> Result<Option<String>, StatusError> {
        let found = self.stored(token)?;
        if found.is_some() || !self.is_enabled {
            return Ok(found);
        }
        // The CA can be faster than replication to this master.
        let barrier = self.store.read_barrier(BARRIER_TIMEOUT).await;
        barrier.map_err(|error| StatusError::new(Reason::ServiceUnavailable, error.to_string()))?;
        Ok(self.stored(token)?)
    }

    /// Adds the route.
    pub fn register(self, router: &mut Router) {
        router.route_raw(&Arc::new(self), Self::respond);
    }

    async fn respond(&self, _: &User, GetChallenge { token }: GetChallenge) -> Result<OwnAnswer, StatusError> {
        let found = if is_token(&token) { self.key_authorization(&token).await? } else { None };
        Ok(found.map_or(OwnAnswer::NotFound, |text| OwnAnswer::Text("text/plain", text)))
    }
}

#[cfg(test)]
mod tests {
    use barque_store::{MemoryStore, RequestId, Txn};

    use super::*;

    const TOKEN: &str = "0123456789-abcdefgh_XY";

    #[test]
    fn only_paths_with_a_token_are_served() {
        assert!(is_token(TOKEN));
        for rest in [TOKEN[1..].to_owned(), "a".repeat(129), format!("{TOKEN}."), format!("{TOKEN}/more")] {
            assert!(!is_token(&rest), "{rest}");
        }
    }

    #[tokio::test]
    async fn a_stored_response_is_found_by_its_token() {
        let store = Arc::new(MemoryStore::default());
        let ops = vec![CHALLENGES.put(TOKEN, &"response".to_owned())];
        let txn = Txn { request_id: RequestId(1), actor_term: None, preconditions: Vec::new(), ops };
        store.propose(txn, BARRIER_TIMEOUT).await.unwrap();
        for is_enabled in [false, true] {
            let paths = ChallengePaths::new(store.clone(), is_enabled);
            assert_eq!(paths.key_authorization(TOKEN).await.unwrap().as_deref(), Some("response"));
            assert_eq!(paths.key_authorization("another").await.unwrap(), None);
        }
    }
}
