//! Tokens by which Pods speak to the API: the agent asks a master for those
//! that its Pods' volumes want, and for new ones before they end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::clock;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_node_client::masters::Masters;
use barque_proto::v1::sessions_client::SessionsClient;
use barque_proto::v1::{PodToken, PodTokenRequest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tokio::time::Instant;

pub use crate::pods::files::{Wish, wish};
use crate::pods::model::Desired;
use crate::state_key::StateKey;

/// How long a master may take to answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// Masters asked before the attempt counts as failed.
const MASTERS_ASKED: usize = 3;
/// Pause before a failed renewal is tried again.
const RETRY: Duration = Duration::from_secs(20);
/// Tokens are renewed at this age at the latest, as by kubelets.
const MAX_AGE: Duration = Duration::from_hours(24);

/// Where tokens come from.
#[async_trait]
pub trait TokenSource: Send + Sync + 'static {
    /// A token.
    ///
    /// # Errors
    /// A text for people.
    async fn token(&self, request: PodTokenRequest) -> Result<PodToken, String>;
}

/// Asks the masters.
pub struct FromMasters {
    masters: Arc<Masters>,
}

impl FromMasters {
    /// Asks these masters.
    pub fn new(masters: Arc<Masters>) -> Self {
        Self { masters }
    }
}

#[async_trait]
impl TokenSource for FromMasters {
    async fn token(&self, request: PodTokenRequest) -> Result<PodToken, String> {
        let mut last = "no master is known".to_owned();
        for _ in 0..MASTERS_ASKED {
            let address = self.masters.pick();
            let lease = self.masters.lease(&address).map_err(|error| error.to_string())?;
            let mut client = SessionsClient::new(lease.channel.clone());
            match tokio::time::timeout(PATIENCE, client.token(request.clone())).await {
                Ok(Ok(answer)) => return Ok(answer.into_inner()),
                Ok(Err(status)) => {
                    status.message().clone_into(&mut last);
                    if status.code() == tonic::Code::Unavailable {
                        lease.broken();
                        self.masters.doubt(&address);
                    }
                }
                Err(_) => {
                    last = format!("{address} did not respond");
                    lease.broken();
                    self.masters.doubt(&address);
                }
            }
        }
        Err(last)
    }
}

#[derive(Clone)]
struct Held {
    token: String,
    /// From when on a new one is asked for.
    renew: Instant,
}

/// The tokens of one Pod.
#[derive(Default)]
pub struct PodTokens {
    held: BTreeMap<Wish, Held>,
}

fn validity(token: &str) -> Option<(Timestamp, Timestamp)> {
    let claims: serde_json::Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    let time = |claim: &str| Timestamp::from_second(claims[claim].as_i64()?).ok();
    time("nbf").zip(time("exp"))
}

/// What a Pod's volumes want.
fn wishes(desired: &Desired) -> Vec<Wish> {
    let volumes = desired.spec().volumes.iter().flatten();
    let sources = volumes.filter_map(|volume| volume.projected.as_ref()).flat_map(|p| p.sources.iter().flatten());
    let tokens = sources.filter_map(|source| source.service_account_token.as_ref());
    tokens.map(|token| wish(token.audience.as_deref(), token.expiration_seconds)).collect()
}

impl PodTokens {
    /// Whether a token is missing, or it is time for a new one.
    pub fn is_due(&self, desired: &Desired, now: Instant) -> bool {
        wishes(desired).iter().any(|wish| self.held.get(wish).is_none_or(|held| held.renew <= now))
    }

    /// Asks for what is missing or nearly over. If there is no new token the old
    /// one stays, even expired: most containers can run without the API.
    ///
    /// # Errors
    /// Why a token is missing.
    pub async fn refresh(
        &mut self,
        source: &dyn TokenSource,
        node: &str,
        desired: &Desired,
        now: Instant,
    ) -> Result<(), String> {
        let wanted = wishes(desired);
        self.held.retain(|wish, _| wanted.contains(wish));
        for wish in wanted {
            if self.held.get(&wish).is_some_and(|held| held.renew > now) {
                continue;
            }
            let request = PodTokenRequest {
                node_name: node.to_owned(),
                namespace: desired.namespace().to_owned(),
                pod: desired.name().to_owned(),
                uid: desired.uid().to_owned(),
                audience: wish.0.clone(),
                expiration_seconds: wish.1,
            };
            match source.token(request).await {
                Ok(answer) => {
                    let life = Duration::from_secs(answer.lives_seconds);
                    // As kubelets do: with a fifth of the life to spare.
                    let held = Held { token: answer.token, renew: now + (life * 4 / 5).min(MAX_AGE) };
                    self.held.insert(wish, held);
                }
                Err(problem) => match self.held.get_mut(&wish) {
                    Some(held) => {
                        tracing::warn!(pod = desired.full_name(), problem, "token renewal failed; will retry");
                        held.renew = now + RETRY;
                    }
                    None => return Err(format!("failed to fetch token: {problem}")),
                },
            }
        }
        Ok(())
    }

    /// A copy to [`Self::refresh`] in the background, if a renewal is due. It is then
    /// not due here for a while.
    pub(crate) fn begin_renewal(&mut self, now: Instant) -> Option<Self> {
        let copy = self.held.values().any(|held| held.renew <= now).then(|| Self { held: self.held.clone() })?;
        self.postpone(now);
        Some(copy)
    }

    /// Takes the copy back; returns whether a token has changed.
    pub(crate) fn end_renewal(&mut self, copy: Self, now: Instant) -> bool {
        let before = self.by_wish();
        self.held.extend(copy.held);
        self.postpone(now);
        before != self.by_wish()
    }

    /// Renews soon what a master has issued under a wrong clock.
    pub(crate) fn follow_clock(&mut self, wall: Timestamp, now: Instant) {
        for held in self.held.values_mut() {
            if validity(&held.token).is_some_and(|(start, end)| clock::is_future(wall, start) || end < wall) {
                held.renew = held.renew.min(now + RETRY);
            }
        }
    }

    fn postpone(&mut self, now: Instant) {
        for held in self.held.values_mut() {
            held.renew = held.renew.max(now + RETRY);
        }
    }

    /// The tokens for a checkpoint.
    pub(crate) fn encrypt(&self, key: &StateKey) -> String {
        let tokens: Vec<_> = self.by_wish().into_iter().collect();
        key.encrypt(serde_json::to_vec(&tokens).expect("lists of strings and numbers encode"))
    }

    /// The tokens of a checkpoint, all due for renewal.
    pub(crate) fn decrypt(key: &StateKey, text: &str) -> Option<Self> {
        let tokens: Vec<(Wish, String)> = serde_json::from_slice(&key.decrypt(text)?).ok()?;
        let renew = Instant::now();
        Some(Self { held: tokens.into_iter().map(|(wish, token)| (wish, Held { token, renew })).collect() })
    }

    /// The tokens by what they were asked for.
    pub fn by_wish(&self) -> BTreeMap<Wish, String> {
        self.held.iter().map(|(wish, held)| (wish.clone(), held.token.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    /// Gives out numbered tokens while it is told to.
    struct Numbers(Mutex<(u32, bool)>);

    #[async_trait]
    impl TokenSource for Numbers {
        async fn token(&self, request: PodTokenRequest) -> Result<PodToken, String> {
            let mut state = self.0.lock();
            if !state.1 {
                return Err("away".to_owned());
            }
            state.0 += 1;
            Ok(PodToken {
                token: format!("{}-{}", request.audience, state.0),
                lives_seconds: request.expiration_seconds.unsigned_abs(),
            })
        }
    }

    #[tokio::test]
    async fn tokens_are_renewed_in_time_and_outlast_an_outage() {
        let source = Numbers(Mutex::new((0, false)));
        let pod = desired(json!({"containers": [], "volumes": [{"name": "v", "projected": {"sources": [
            {"serviceAccountToken": {"path": "a", "expirationSeconds": 1000}},
            {"serviceAccountToken": {"path": "b", "audience": "x", "expirationSeconds": 1000}},
        ]}}]}));
        let mut tokens = PodTokens::default();
        let start = Instant::now();
        assert!(tokens.is_due(&pod, start));
        let error = tokens.refresh(&source, "n", &pod, start).await.expect_err("no token yet");
        assert_eq!(error, "failed to fetch token: away");
        source.0.lock().1 = true;
        tokens.refresh(&source, "n", &pod, start).await.expect("given");
        let first =
            BTreeMap::from([((String::new(), 1_000), "-1".to_owned()), (("x".to_owned(), 1_000), "x-2".to_owned())]);
        assert_eq!(tokens.by_wish(), first);
        assert!(!tokens.is_due(&pod, start));
        let later = start + Duration::from_secs(801);
        assert!(tokens.is_due(&pod, later));
        source.0.lock().1 = false;
        tokens.refresh(&source, "n", &pod, later).await.expect("the old ones still hold");
        assert_eq!(tokens.by_wish(), first);
        source.0.lock().1 = true;
        assert!(!tokens.is_due(&pod, later));
        tokens.refresh(&source, "n", &pod, later + RETRY).await.expect("given");
        assert_eq!(tokens.by_wish()[&(String::new(), 1_000)], "-3");

        for (hours, masters_respond) in [(1, false), (2, true)] {
            let expired = later + Duration::from_hours(hours);
            let mut copy = tokens.begin_renewal(expired).expect("due");
            assert!(!tokens.is_due(&pod, expired), "the worker does not wait for it");
            source.0.lock().1 = masters_respond;
            copy.refresh(&source, "n", &pod, expired).await.expect("an expired token is better than none");
            assert_eq!(tokens.end_renewal(copy, expired), masters_respond);
        }
    }

    #[test]
    fn a_token_of_another_time_is_renewed_soon() {
        let (now, token) = (Instant::now(), format!("h.{}.s", URL_SAFE_NO_PAD.encode(r#"{"nbf":1000,"exp":2000}"#)));
        let is_renewed = [0, 1_500, 3_000].map(|second| {
            let held = Held { token: token.clone(), renew: now + MAX_AGE };
            let mut tokens = PodTokens { held: BTreeMap::from([(wish(None, None), held)]) };
            tokens.follow_clock(Timestamp::from_second(second).unwrap(), now);
            tokens.begin_renewal(now + RETRY).is_some()
        });
        assert_eq!(is_renewed, [true, false, true]);
    }
}
