//! What is kept of a request's credential, so that it can be checked again when the leader acts for its user.
//! It holds nothing with which one could authenticate.

use barque_api::hex;
use barque_api::validation::Fields as _;
use barque_pki::revocation::{Credential, Revoked};
use barque_store::Snapshot;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::User;
use super::authn::{Identity, token_of};
use super::token::jwt::Unverified;

/// A token is accepted for so long after its expiry, because clocks differ.
const LEEWAY_SECONDS: i64 = 60;
const PODS: &str = "pods";

/// See the module. Of a token that only a webhook knows, nothing is kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Proof {
    /// Its subject, and the hash of its key.
    certificate: Option<(String, String)>,
    /// Unix time.
    expires: Option<i64>,
    /// The hash of a token of `auth.tokenFile`.
    static_token: Option<String>,
    /// A service account's token is valid while these exist.
    objects: Vec<Bound>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) impersonation: Option<Impersonation>,
}

/// The credential's own user, and whom its `Impersonate-*` headers named.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Impersonation {
    pub asker: User,
    pub wanted: User,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Bound {
    resource: String,
    namespace: String,
    name: String,
    uid: String,
}

/// Why a credential is no longer good.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Lapsed {
    /// By an administrator.
    #[error(transparent)]
    Revoked(#[from] Revoked),
    /// By the clock.
    #[error("the credential has expired")]
    Expired,
    /// It was a static token.
    #[error("the token is no longer in auth.tokenFile")]
    Withdrawn,
    /// It was bound to this object.
    #[error("the token's {0} is deleted")]
    Unbound(String),
}

fn expiry(token: &Unverified<'_>) -> Option<i64> {
    let seconds = token.claims.get("exp").and_then(Value::as_f64)?;
    Some((seconds as i64).saturating_add(LEEWAY_SECONDS))
}

/// When the token of a request that was authenticated stops being accepted, in Unix time.
pub fn token_expiry(headers: &HeaderMap) -> Option<i64> {
    expiry(&Unverified::parse(&token_of(headers).ok()??)?)
}

/// Those that exist. Another issuer's token may name the objects of another cluster.
fn bound_objects(token: &Unverified<'_>, snapshot: &Snapshot) -> Vec<Bound> {
    let claims = token.claims.at("kubernetes.io");
    let legacy = |name: &str| token.text(&format!("kubernetes.io/serviceaccount/{name}"));
    let kinds = [("serviceaccounts", "serviceaccount"), (PODS, "pod"), ("secrets", "secret")];
    let named = kinds.map(|(resource, claim)| (resource, claims.text("namespace"), claims.at(claim).text("name")));
    let earlier = [("serviceaccounts", "service-account.name"), ("secrets", "secret.name")];
    let earlier = earlier.map(|(resource, claim)| (resource, legacy("namespace"), legacy(claim)));
    let find = |(resource, namespace, name): (&str, &str, &str)| {
        let uid = snapshot.find(resource, namespace, name)?.uid().to_owned();
        Some(Bound { resource: resource.to_owned(), namespace: namespace.to_owned(), name: name.to_owned(), uid })
    };
    named.into_iter().chain(earlier).filter_map(find).collect()
}

impl Proof {
    /// Of a client certificate.
    pub fn of_certificate(credential: &Credential, expires: Option<i64>) -> Self {
        Self { certificate: Some((credential.subject.clone(), credential.key.clone())), expires, ..Self::default() }
    }

    /// Of the token of a request that was authenticated.
    pub fn of_token(headers: &HeaderMap, identity: &dyn Identity, snapshot: &Snapshot) -> Self {
        let Ok(Some(token)) = token_of(headers) else { return Self::default() };
        let digest = hex::encode(&Sha256::digest(&token));
        if identity.has_static_token(&digest) {
            return Self { static_token: Some(digest), ..Self::default() };
        }
        let Some(parsed) = Unverified::parse(&token) else { return Self::default() };
        Self { expires: expiry(&parsed), objects: bound_objects(&parsed, snapshot), ..Self::default() }
    }

    /// For a request in which the credential's user has impersonated `wanted`, if anybody.
    #[must_use]
    pub fn acting_as(self, asker: &User, wanted: Option<User>) -> Self {
        Self { impersonation: wanted.map(|wanted| Impersonation { asker: asker.clone(), wanted }), ..self }
    }

    /// Whether it expires before that Unix time.
    pub(crate) fn expires_before(&self, time: i64) -> bool {
        self.expires.is_some_and(|expires| expires < time)
    }

    /// Fails if somebody has withdrawn it. With `now`, it also fails if it has run out by itself: it has expired,
    /// or its Pod is gone.
    pub(crate) fn check(&self, identity: &dyn Identity, snapshot: &Snapshot, now: Option<i64>) -> Result<(), Lapsed> {
        if let Some((subject, key)) = self.certificate.clone() {
            Credential { subject, key, is_ca: false }.check(snapshot)?;
        }
        if self.static_token.as_ref().is_some_and(|digest| !identity.has_static_token(digest)) {
            return Err(Lapsed::Withdrawn);
        }
        if now.is_some_and(|now| self.expires_before(now)) {
            return Err(Lapsed::Expired);
        }
        let is_gone =
            |it: &&Bound| snapshot.find(&it.resource, &it.namespace, &it.name).is_none_or(|live| live.uid() != it.uid);
        let gone = self.objects.iter().filter(|it| now.is_some() || it.resource != PODS).find(is_gone);
        gone.map_or(Ok(()), |it| Err(Lapsed::Unbound(format!("{}/{}", it.resource, it.name))))
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::json;

    use super::*;
    use crate::auth::{Authenticator, TokenFile};

    fn bearer(token: &str) -> HeaderMap {
        HeaderMap::from_iter([(http::header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap())])
    }

    #[test]
    fn a_token_lapses_with_its_line_its_account_its_pod_and_its_time() {
        let (identity, mut snapshot) =
            (Authenticator::new(TokenFile::parse("secret,ci,1").unwrap()), Snapshot::default());
        let of_file = Proof::of_token(&bearer("secret"), &identity, &snapshot);
        assert_eq!(of_file.check(&identity, &snapshot, Some(0)), Ok(()));
        identity.set_tokens(TokenFile::parse("rotated,ci,1").unwrap());
        assert_eq!(of_file.check(&identity, &snapshot, None), Err(Lapsed::Withdrawn));

        let keys = ["serviceaccounts", PODS].map(|resource| Key::new(resource, "ns", "ci"));
        let object = |uid: &str| Draft::encode(&Object::from_value(json!({"metadata": {"uid": uid}})).unwrap());
        for key in &keys {
            snapshot.stage(&Op::Put(key.clone(), object("first")));
        }
        let bound = json!({"namespace": "ns", "serviceaccount": {"name": "ci"}, "pod": {"name": "ci"}});
        let parts = [json!({"alg": "RS256"}), json!({"exp": 100, "kubernetes.io": bound}), json!("signature")];
        let headers = bearer(&parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join("."));
        let proof = Proof::of_token(&headers, &identity, &snapshot);
        assert_eq!(token_expiry(&headers), Some(160));
        let check = |snapshot: &Snapshot, now| proof.check(&identity, snapshot, now).map_err(|why| why.to_string());
        assert_eq!([Some(160), Some(161), None].map(|now| check(&snapshot, now).is_ok()), [true, false, true]);
        snapshot.stage(&Op::Delete(keys[1].clone()));
        assert_eq!(check(&snapshot, Some(0)), Err("the token's pods/ci is deleted".to_owned()));
        assert_eq!(check(&snapshot, None), Ok(()));
        snapshot.stage(&Op::Put(keys[0].clone(), object("second")));
        assert_eq!(check(&snapshot, None), Err("the token's serviceaccounts/ci is deleted".to_owned()));
    }
}
