//! Who asks, as whom, and whether they may: before anything else is looked at,
//! as upstream's filters do.

use std::sync::Arc;

use barque_api::{Reason, StatusError};
use barque_pipeline::auth::authn::{Asker, unauthorized};
use barque_pipeline::auth::impersonate::Attempt;
use barque_pipeline::auth::proof::Proof;
use barque_pipeline::auth::{Attributes, Credentials, User, impersonate};
use barque_pipeline::pipeline::{Permission, judge};
use barque_pki::revocation::{Credential, Revoked};
use http::Method;
use http::request::Parts;

use super::expiry::Expiry;
use super::path::Route;
use super::{Api, PeerProxy, PeerUser};

impl Api {
    /// Finds out who asks, and what they are to be warned of.
    ///
    /// # Errors
    /// 401 when it is nobody or the certificate is revoked; 403 for a removed member.
    pub(super) async fn authenticate(&self, route: &Route, parts: &Parts) -> Result<Asker, StatusError> {
        if let Some(credential) = parts.extensions.get::<Arc<Credential>>() {
            credential.check(&self.pipeline.store().view().snapshot()).map_err(|revoked| {
                let reason =
                    if matches!(revoked, Revoked::Member(_)) { Reason::Forbidden } else { Reason::Unauthorized };
                StatusError::new(reason, revoked.to_string())
            })?;
        }
        let asker = match self.named_by_proxy(parts) {
            Some(user) => (user, ""),
            None => {
                let certificate = parts.extensions.get::<PeerUser>().map(|peer| &peer.0);
                self.identity.authenticate(Credentials { certificate, headers: &parts.headers }).await?
            }
        };
        self.refuse_anonymous(route, parts, &asker.0)?;
        Ok(asker)
    }

    /// What is kept of the credential of a request that was authenticated.
    pub(super) fn proof(&self, parts: &Parts) -> Proof {
        let is_by_certificate = parts.extensions.get::<PeerUser>().is_some() || self.named_by_proxy(parts).is_some();
        match parts.extensions.get::<Arc<Credential>>().filter(|_| is_by_certificate) {
            Some(credential) => {
                Proof::of_certificate(credential, parts.extensions.get::<Arc<Expiry>>().and_then(|it| it.get()))
            }
            None => Proof::of_token(&parts.headers, &*self.identity, &self.pipeline.store().view().snapshot()),
        }
    }

    /// Finds out on whose behalf somebody asks, if not on their own.
    ///
    /// # Errors
    /// 403 when acting as the user is not allowed.
    pub(super) async fn impersonate(
        &self,
        user: &Arc<User>,
        asked: &Attributes,
        parts: &Parts,
    ) -> Result<Option<Attempt>, StatusError> {
        let Some(wanted) = impersonate::wanted(&parts.headers)? else { return Ok(None) };
        // Few act as others: the room for that is not taken up by every request.
        let found = Box::pin(self.pipeline.act_as(user, &wanted, asked)).await;
        // Not each way that is refused is worth waiting for, only the end is.
        if found.is_ok() || !user.is_authenticated() || !self.pipeline.hear_news().await {
            return found.map(Some);
        }
        Box::pin(self.pipeline.act_as(user, &wanted, asked)).await.map(Some)
    }

    /// The user whom an authenticating proxy names, if the request comes from
    /// one.
    fn named_by_proxy(&self, parts: &Parts) -> Option<Arc<User>> {
        let proxy = self.front_proxy.as_ref()?;
        parts
            .extensions
            .get::<PeerProxy>()
            .and_then(|_| barque_pipeline::auth::front_proxy::user(proxy.options(), &parts.headers))
            .map(Arc::new)
    }

    pub(super) async fn ask(&self, user: &User, request: &Attributes) -> Result<(), StatusError> {
        judge(user, request, self.pipeline.decide_fully(user, request).await)
            .map_err(|refusal| self.pipeline.advise(user, request, refusal))
    }

    /// Refuses what the user may not do. Nobody is asked, and no permission
    /// given, where everybody may go.
    ///
    /// # Errors
    /// 403 in upstream's words.
    pub(super) async fn permit(
        &self,
        route: &Route,
        method: &Method,
        user: &Arc<User>,
        asked: &Arc<Attributes>,
    ) -> Result<Option<Permission>, StatusError> {
        let open = is_public(route) && matches!(asked.verb.as_str(), "get" | "head" | "options");
        let authorizes_each_object = super::apply::is_apply(route) && user.is_authenticated();
        if open || authorizes_each_object || self.is_open(route, method) {
            return Ok(None);
        }
        self.require(user, asked).await?;
        Ok(Some(Permission { user: Arc::clone(user), asked: Arc::clone(asked) }))
    }

    fn refuse_anonymous(&self, route: &Route, parts: &Parts, user: &User) -> Result<(), StatusError> {
        let open = is_public(route) || self.is_open(route, &parts.method);
        let allowed = user.is_authenticated() || self.identity.allows_anonymous(parts.uri.path()) || open;
        if allowed { Ok(()) } else { Err(unauthorized()) }
    }

    pub(super) async fn require(&self, user: &User, request: &Attributes) -> Result<(), StatusError> {
        if !user.is_authenticated() {
            // Strangers must not keep masters busy with each other.
            return self.ask(user, request).await;
        }
        judge(user, request, self.pipeline.decide_finally(user, request).await)
            .map_err(|refusal| self.pipeline.advise(user, request, refusal))
    }
}

/// Open to everybody, whether or not anonymous requests are let through.
fn is_public(route: &Route) -> bool {
    matches!(route, Route::Health(..) | Route::Version | Route::Console(_))
}
