//! What the leader does for a user who is no longer there. It is authenticated, authorized and audited as that
//! user's own request would be.

use std::sync::Arc;

use barque_api::{Reason, StatusError};

use super::{Intent, Item, Outcome, Recorded, Trails};
use crate::audit::{self, Audit, Stage, Trail};
use crate::auth::{Attributes, User};
use crate::pipeline::releases::{Applier, Release};
use crate::pipeline::{Permission, Pipeline, RequestContext, judge};

/// The `userAgent` of these requests in the audit log.
const AGENT: &str = "barque-leader";

fn note_impersonation(trail: &Trail, origin: &audit::Request, request: &RequestContext) {
    if origin.user != request.user {
        trail.acts_as(&request.user, "");
    }
}

impl Pipeline {
    /// Rolls a release back for the leader, with the rights of the request's user. What that user may
    /// not delete stays, so that the rest is still restored. Returns the objects that were kept.
    pub async fn roll_back(
        &self,
        request: &RequestContext,
        head: &Release,
        to: u64,
        reason: &str,
    ) -> Result<Vec<String>, StatusError> {
        let mut origin =
            self.leaders_request(request, format!("/barque/v1/releases/{}/{}/rollback", head.namespace, head.name));
        origin.uri.push_str(&format!("?revision={}&to={to}", head.revision));
        // The rollback is refused if the proof cannot be read.
        let impersonation = head.user.proof().ok().flatten().and_then(|proof| proof.impersonation);
        if let Some(impersonation) = &impersonation {
            origin.user = Arc::new(impersonation.asker.clone());
        }
        let wanted = impersonation.as_ref().map(|it| &it.wanted);
        let outcome = self.try_rollback(request, &origin, wanted, head, to, reason).await;
        if let Some(trail) = self.audit_log().and_then(|log| log.trail(origin.clone())) {
            note_impersonation(&trail, &origin, request);
            let response =
                outcome.as_ref().map_or_else(|error| (error.code(), Some(error.to_value())), |_| (200, None));
            trail.stage(Stage::ResponseComplete, self.world.now(), Some(response)).await;
        }
        outcome
    }

    async fn try_rollback(
        &self,
        request: &RequestContext,
        origin: &audit::Request,
        impersonated: Option<&User>,
        head: &Release,
        to: u64,
        reason: &str,
    ) -> Result<Vec<String>, StatusError> {
        self.authenticate_again(&head.user)?;
        let (all, mut intent) =
            self.prepare_rollback(request, &head.namespace, &head.name, head.revision, to, reason).await?;
        let mut items = Vec::with_capacity(all.len());
        for mut item in all {
            let asked = item.address.clone()?.attributes;
            let mut verdict = judge(&request.user, &asked, self.decide_fully(&request.user, &asked).await);
            if let Some(wanted) = impersonated.filter(|_| verdict.is_ok()) {
                verdict = self.act_as(&origin.user, wanted, &asked).await.map(drop);
            }
            match verdict {
                Ok(()) => {
                    item.context.permission = Some(Permission { user: Arc::clone(&request.user), asked });
                    items.push(item);
                }
                Err(_) if item.deletes() => {
                    intent.kept.push(format!("{}: the applier may not delete it", item.display()));
                    intent.held.push(item.address?.key);
                }
                Err(error) => return Err(error),
            }
        }
        let (_, recorded) = self.apply_audited(request, origin, &mut items, Some(&intent)).await?;
        Ok(recorded.release.map(|release| release.kept).unwrap_or_default())
    }

    /// A revision that an earlier version recorded has no proof, and only its user's rights are checked.
    fn authenticate_again(&self, applier: &Applier) -> Result<(), StatusError> {
        let refused = |why: &dyn std::fmt::Display| {
            StatusError::new(Reason::Unauthorized, format!("{:?} can no longer be authenticated: {why}", applier.name))
        };
        let Some(proof) = applier.proof().map_err(|error| refused(&error))? else { return Ok(()) };
        let identity = self.front.get().and_then(|(identity, _)| identity.upgrade());
        let identity =
            identity.ok_or_else(|| StatusError::new(Reason::ServiceUnavailable, "the API is not served yet"))?;
        // Only where users are kept apart: elsewhere, a short-lived credential may end before its rollout.
        let now = self.isolates_namespaces().then(|| self.world.now().as_second());
        proof.check(&*identity, &self.store.view().snapshot(), now).map_err(|why| refused(&why))
    }

    pub(in crate::pipeline) fn audit_log(&self) -> Option<&Audit> {
        self.front.get()?.1.as_ref()
    }

    pub(in crate::pipeline) fn leaders_request(&self, request: &RequestContext, path: String) -> audit::Request {
        audit::Request {
            id: self.world.new_uid(),
            user: Arc::clone(&request.user),
            uri: path.clone(),
            attributes: Attributes { verb: "post".to_owned(), path, ..Attributes::default() },
            version: String::new(),
            agent: AGENT.to_owned(),
            source: Vec::new(),
            received: self.world.now(),
        }
    }

    /// As [`Pipeline::apply_release`], with an audit event for each item. A rejection is an error.
    pub(super) async fn apply_audited(
        &self,
        request: &RequestContext,
        origin: &audit::Request,
        items: &mut [Item],
        intent: Option<&Intent>,
    ) -> Result<(Outcome, Recorded), StatusError> {
        let mut trails = Trails::begin(self.audit_log(), &self.world, origin, items).await;
        for trail in (0..items.len()).filter_map(|index| trails.get(index)) {
            note_impersonation(&trail, origin, request);
        }
        let mut outcome = self.apply_release(request, items, intent).await;
        if matches!(outcome, Ok((Outcome::Rejected, _)))
            && let Some((item, error)) = items.iter().find_map(|item| Some((item, item.error()?)))
        {
            outcome = Err(StatusError::new(error.reason, format!("{}: {}", item.display(), error.message)));
        }
        let failure = outcome.as_ref().err().map(|error| (error.code(), error.to_value()));
        for (index, item) in items.iter().enumerate() {
            let (code, status) = failure.as_ref().map_or((200, None), |(code, status)| (*code, Some(status)));
            trails.finish(index, item, code, status).await;
        }
        outcome
    }
}
