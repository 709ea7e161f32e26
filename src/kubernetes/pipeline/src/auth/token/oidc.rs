//! ID tokens of an OpenID Connect provider, or of anybody who publishes keys
//! as one does. Its keys are fetched when a token names one that is not known
//! yet. Rules as upstream's `oidc` authenticator.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::jwt::{Algorithm, PublicKey, Unverified, audiences, seconds};
use super::{Bearer, TokenAuthenticator, TokenResult, common};
use crate::auth::remote::Remote;
use crate::auth::{AUTHENTICATED, User};

/// Keys are not fetched again before this many seconds have passed.
const MIN_FETCH_SECONDS: i64 = 10;
/// Keys are fetched again after this many seconds.
const MAX_AGE_SECONDS: i64 = 3_600;
/// `nbf` may be this many seconds ahead: clocks differ.
const LEEWAY_SECONDS: i64 = 300;

/// What is asked of ID tokens, and what is read off them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcOptions {
    /// `iss`, and where the discovery document is.
    pub issuer: String,
    /// `aud` must contain it.
    pub client_id: String,
    /// The claim that is the user's name.
    pub username_claim: String,
    /// Put before the name; `None`: the issuer and `#`, unless the claim is
    /// `email`.
    pub username_prefix: Option<String>,
    /// The claim with the groups; "" for none.
    pub groups_claim: String,
    /// Put before each group.
    pub groups_prefix: String,
    /// Claims that must have these values.
    pub required_claims: BTreeMap<String, String>,
    /// Algorithms that are accepted.
    pub algorithms: Vec<Algorithm>,
}

/// Where tokens come from, and how they are signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// `iss`.
    pub issuer: String,
    /// Where the discovery document is.
    pub discovery_url: String,
    /// Algorithms that are accepted.
    pub algorithms: Vec<Algorithm>,
}

/// Makes a user of claims that are verified to be the provider's.
pub trait ClaimReader: Send + Sync + 'static {
    /// The user, without the group of everybody who is known.
    ///
    /// # Errors
    /// Why the claims are not accepted.
    fn user(&self, claims: &Map<String, Value>) -> Result<User, String>;

    /// What of `aud` is accepted.
    fn audiences(&self) -> &[String];
}

#[derive(Default)]
struct Keys {
    keys: Arc<Vec<PublicKey>>,
    fetched: Option<i64>,
}

/// Knows the ID tokens of one provider.
pub struct OidcAuthenticator {
    provider: Provider,
    reader: Arc<dyn ClaimReader>,
    remote: Arc<dyn Remote>,
    world: World,
    /// The server's own audiences: who may be asked about such tokens.
    audiences: Vec<String>,
    keys: Mutex<Keys>,
    fetching: tokio::sync::Mutex<()>,
}

impl OidcAuthenticator {
    /// Knows the tokens of a provider. `audiences` are the server's own.
    #[must_use]
    pub fn new(
        provider: Provider,
        reader: Arc<dyn ClaimReader>,
        remote: Arc<dyn Remote>,
        world: World,
        audiences: Vec<String>,
    ) -> Self {
        let (keys, fetching) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { provider, reader, remote, world, audiences, keys, fetching }
    }

    /// The provider's keys; fetched if they are old, or lack the one named.
    async fn keys(&self, id: &str) -> Result<Arc<Vec<PublicKey>>, String> {
        let good = |keys: &Keys, now: i64| {
            let age = keys.fetched.map(|at| (now - at).abs());
            let known = id.is_empty() || keys.keys.iter().any(|key| key.id == id);
            age.is_some_and(|age| age < MIN_FETCH_SECONDS || (known && age < MAX_AGE_SECONDS))
        };
        let current = || {
            let keys = self.keys.lock();
            good(&keys, self.world.now().as_second()).then(|| Arc::clone(&keys.keys))
        };
        if let Some(keys) = current() {
            return Ok(keys);
        }
        // One fetches, the others wait for it.
        let _fetching = self.fetching.lock().await;
        if let Some(keys) = current() {
            return Ok(keys);
        }
        let fetched = self.fetch().await;
        let mut keys = self.keys.lock();
        keys.fetched = Some(self.world.now().as_second());
        match fetched {
            Ok(new) => keys.keys = Arc::new(new),
            Err(error) => {
                tracing::warn!(error, issuer = self.provider.issuer, "keys could not be fetched");
                // Old keys are better than none.
                if keys.keys.is_empty() {
                    return Err(error);
                }
            }
        }
        Ok(Arc::clone(&keys.keys))
    }

    async fn fetch(&self) -> Result<Vec<PublicKey>, String> {
        let issuer = &self.provider.issuer;
        let read = |bytes: &[u8]| barque_api::json::from_untrusted::<Value>(bytes).map_err(|error| error.to_string());
        let document = read(&self.remote.get(&self.provider.discovery_url).await?)?;
        let text = |field: &str| document.get(field).and_then(Value::as_str).unwrap_or_default();
        if text("issuer") != issuer {
            return Err(format!(
                "oidc: issuer did not match the issuer returned by provider, expected {issuer:?} got {:?}",
                text("issuer")
            ));
        }
        let set = read(&self.remote.get(text("jwks_uri")).await?)?;
        let keys = set.get("keys").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        Ok(keys.iter().filter_map(PublicKey::from_jwk).collect())
    }

    async fn check(&self, token: &str) -> Result<Option<User>, String> {
        let Some(parsed) = Unverified::parse(token) else { return Ok(None) };
        if parsed.text("iss") != self.provider.issuer {
            return Ok(None);
        }
        if !self.provider.algorithms.contains(&parsed.algorithm) {
            return Err("oidc: verify token: signed with an algorithm that is not accepted".to_owned());
        }
        let keys = self.keys(&parsed.key).await?;
        if !parsed.is_signed_by(keys.iter()) {
            return Err("oidc: verify token: failed to verify signature".to_owned());
        }
        check_times(&parsed.claims, self.world.now())?;
        let (given, accepted) = (audiences(&parsed.claims), self.reader.audiences());
        if !accepted.iter().any(|audience| given.contains(audience)) {
            return Err(format!("oidc: verify token: oidc: expected audience in {accepted:?} got {given:?}"));
        }
        let mut user = self.reader.user(&parsed.claims)?;
        user.groups.push(AUTHENTICATED.to_owned());
        let id = parsed.text("jti");
        if !id.is_empty() {
            let key = "authentication.kubernetes.io/credential-id";
            user.extra.insert(key.to_owned(), vec![format!("JTI={id}")]);
        }
        Ok(Some(user))
    }
}

fn check_times(claims: &Map<String, Value>, now: Timestamp) -> Result<(), String> {
    let time = now.as_second();
    if seconds(claims, "exp").is_none_or(|until| time > until) {
        return Err("oidc: verify token: oidc: token is expired".to_owned());
    }
    if seconds(claims, "nbf").is_some_and(|from| time + LEEWAY_SECONDS < from) {
        return Err("oidc: verify token: oidc: current time is before the nbf (not before) time".to_owned());
    }
    Ok(())
}

/// The text in a claim.
///
/// # Errors
/// When it is not there, empty, or no text; `what` names it in the message.
pub(crate) fn text_claim<'c>(claims: &'c Map<String, Value>, claim: &str, what: &str) -> Result<&'c str, String> {
    let wrong = |why: &str| format!("oidc: parse {what} {claim:?}: {why}");
    match claims.get(claim) {
        None | Some(Value::Null) => Err(wrong("claim not present")),
        Some(Value::String(text)) if text.is_empty() => Err(wrong("claim not present")),
        Some(Value::String(text)) => Ok(text),
        Some(_) => Err(wrong("not a string")),
    }
}

/// An address that is claimed to be verified must be.
pub(crate) fn check_verified(claim: &str, claims: &Map<String, Value>) -> Result<(), String> {
    if claim == "email" && claims.get("email_verified").is_some_and(|verified| *verified != Value::Bool(true)) {
        return Err("oidc: email not verified".to_owned());
    }
    Ok(())
}

/// Groups: one text or several.
pub(crate) fn groups_claim(claims: &Map<String, Value>, claim: &str, prefix: &str) -> Result<Vec<String>, String> {
    match claims.get(claim) {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::String(one)) => Ok(vec![format!("{prefix}{one}")]),
        Some(Value::Array(list)) if list.iter().all(Value::is_string) => {
            Ok(list.iter().filter_map(Value::as_str).map(|group| format!("{prefix}{group}")).collect())
        }
        Some(_) => Err(format!("oidc: parse groups claim {claim:?}: not a list of strings")),
    }
}

/// A claim that must have a value.
pub(crate) fn check_required(claims: &Map<String, Value>, claim: &str, value: &str) -> Result<(), String> {
    match claims.get(claim) {
        None => Err(format!("oidc: required claim {claim} not present in ID token")),
        Some(given) if given.as_str() == Some(value) => Ok(()),
        Some(_) => Err(format!("oidc: required claim {claim} value does not match")),
    }
}

impl OidcOptions {
    /// The provider that the options name.
    #[must_use]
    pub fn provider(&self) -> Provider {
        let issuer = self.issuer.clone();
        Provider { discovery_url: discovery_url(&issuer), issuer, algorithms: self.algorithms.clone() }
    }
}

/// Where an issuer's discovery document is unless said otherwise.
#[must_use]
pub fn discovery_url(issuer: &str) -> String {
    format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
}

impl ClaimReader for OidcOptions {
    fn user(&self, claims: &Map<String, Value>) -> Result<User, String> {
        let claim = &self.username_claim;
        let name = text_claim(claims, claim, "username claims")?;
        check_verified(claim, claims)?;
        let prefix = match &self.username_prefix {
            Some(prefix) if prefix == "-" => String::new(),
            Some(prefix) => prefix.clone(),
            None if claim == "email" => String::new(),
            None => format!("{}#", self.issuer),
        };
        let groups = match self.groups_claim.as_str() {
            "" => Vec::new(),
            claim => groups_claim(claims, claim, &self.groups_prefix)?,
        };
        for (claim, value) in &self.required_claims {
            check_required(claims, claim, value)?;
        }
        Ok(User { name: format!("{prefix}{name}"), groups, ..User::default() })
    }

    fn audiences(&self) -> &[String] {
        std::slice::from_ref(&self.client_id)
    }
}

impl TokenAuthenticator for OidcAuthenticator {
    fn authenticate<'a>(&'a self, token: &'a str, wanted: &'a [String]) -> BoxFuture<'a, TokenResult> {
        Box::pin(async move {
            let meant_for = common(wanted, &self.audiences);
            if meant_for.is_empty() {
                return Ok(None);
            }
            let user = self.check(token).await?;
            Ok(user.map(|user| Bearer::new(Arc::new(user), meant_for)))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use serde_json::json;

    use super::*;
    use crate::auth::token::jwt::{SigningKey, tests::pems};

    const ISSUER: &str = "https://issuer.acme";

    /// A provider that counts how often its documents are asked for.
    struct Provider {
        key: SigningKey,
        asked: AtomicUsize,
    }

    impl Remote for Provider {
        fn get<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Bytes, String>> {
            self.asked.fetch_add(1, Ordering::Relaxed);
            let document = match url {
                "https://issuer.acme/.well-known/openid-configuration" => {
                    json!({"issuer": ISSUER, "jwks_uri": "https://issuer.acme/keys"})
                }
                _ => json!({"keys": [{"kty": "oct"}, self.key.public.to_jwk()]}),
            };
            Box::pin(async move { Ok(Bytes::from(document.to_string())) })
        }

        fn post(&self, _: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
            Box::pin(async { Err("not a webhook".to_owned()) })
        }
    }

    fn options() -> OidcOptions {
        OidcOptions {
            issuer: ISSUER.to_owned(),
            client_id: "barque".to_owned(),
            username_claim: "sub".to_owned(),
            username_prefix: None,
            groups_claim: "groups".to_owned(),
            groups_prefix: "oidc:".to_owned(),
            required_claims: BTreeMap::from([("hd".to_owned(), "acme".to_owned())]),
            algorithms: vec![Algorithm::Rs256, Algorithm::Es256],
        }
    }

    #[tokio::test]
    async fn tokens_of_the_provider_are_known_and_its_keys_kept() {
        for pem in pems() {
            let provider =
                Arc::new(Provider { key: SigningKey::from_pem(&pem).expect("a key"), asked: AtomicUsize::new(0) });
            let world = World::system();
            let own = vec!["api".to_owned()];
            let remote = Arc::clone(&provider) as _;
            let oidc =
                OidcAuthenticator::new(options().provider(), Arc::new(options()), remote, world.clone(), own.clone());
            let until = world.now().as_second() + 60;
            let claims = json!({"iss": ISSUER, "aud": ["barque"], "sub": "jane", "hd": "acme", "groups": ["devs"],
                                "exp": until, "jti": "7"});
            let sign = |claims: &Value| provider.key.sign(claims).expect("signed");
            for _ in 0..3 {
                let bearer = oidc.authenticate(&sign(&claims), &own).await.expect("valid").expect("known");
                assert_eq!(bearer.user.name, "https://issuer.acme#jane");
                assert_eq!(bearer.user.groups, ["oidc:devs", AUTHENTICATED]);
            }
            assert_eq!(provider.asked.load(Ordering::Relaxed), 2);
            for (claim, value, told) in [
                ("aud", json!("other"), "expected audience"),
                ("exp", json!(until - 120), "token is expired"),
                ("nbf", json!(until + 600), "not before"),
                ("sub", json!(""), "claim not present"),
                ("hd", json!("evil"), "required claim hd"),
                ("hd", Value::Null, "required claim hd"),
                ("groups", json!(7), "parse groups claim"),
            ] {
                let mut claims = claims.clone();
                claims[claim] = value;
                let error = oidc.authenticate(&sign(&claims), &own).await.expect_err("refused");
                assert!(error.contains(told), "{error}");
            }
            let mut foreign = claims.clone();
            foreign["iss"] = json!("https://other");
            assert_eq!(oidc.authenticate(&sign(&foreign), &own).await, Ok(None));
            assert_eq!(oidc.authenticate(&sign(&claims), &["vault".to_owned()]).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn a_token_may_name_thousands_of_groups() {
        for pem in pems() {
            let provider =
                Arc::new(Provider { key: SigningKey::from_pem(&pem).expect("a key"), asked: AtomicUsize::new(0) });
            let (world, own) = (World::system(), vec!["api".to_owned()]);
            let groups: Vec<String> = (0..2_400).map(|number| format!("{number:036}")).collect();
            let claims = json!({"iss": ISSUER, "aud": "barque", "sub": "jane", "hd": "acme", "groups": groups,
                                "exp": world.now().as_second() + 60});
            let token = provider.key.sign(&claims).expect("signed");
            let oidc = OidcAuthenticator::new(options().provider(), Arc::new(options()), provider, world, own.clone());
            let bearer = oidc.authenticate(&token, &own).await.expect("valid").expect("known");
            assert_eq!(bearer.user.groups.len(), 2_401);
        }
    }

    #[test]
    fn names_have_a_prefix_unless_they_are_verified_addresses() {
        let claims = json!({"aud": "barque", "sub": "x", "email": "a@b", "hd": "acme"});
        let Value::Object(mut claims) = claims else { panic!("an object") };
        let email = OidcOptions { username_claim: "email".to_owned(), ..options() };
        assert_eq!(email.user(&claims).expect("a user").name, "a@b");
        let bare = OidcOptions { username_prefix: Some("-".to_owned()), ..options() };
        assert_eq!(bare.user(&claims).expect("a user").name, "x");
        claims.insert("email_verified".to_owned(), json!(false));
        assert_eq!(email.user(&claims).expect_err("refused"), "oidc: email not verified");
    }
}
