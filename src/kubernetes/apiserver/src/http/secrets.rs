//! A response to a write shows the stored object. One that changes nothing must not be a way to read a Secret.

use std::sync::Arc;

use barque_api::{Object, StatusError};
use barque_pipeline::auth::{Attributes, Decision, User};
use barque_pipeline::pipeline::{RequestContext, Target, Written};
use barque_store::{Draft, Record, Revision};

use super::Api;

pub(super) const SECRETS: &str = "secrets";
/// It repeats the whole object, a Secret's values included.
pub(super) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

pub(super) fn remove_values(secret: &mut Object) {
    secret.remove(&["data"]);
    secret.remove(&["metadata", "annotations", LAST_APPLIED]);
}

impl Api {
    /// The result of a dry run, without the values of a Secret that the user may not `get`.
    pub(super) async fn conceal(&self, context: &RequestContext, written: Written) -> Written {
        let key = written.record.key();
        let (namespace, name) = (&key.object.namespace, &key.object.name);
        if !context.dry_run
            || &*key.resource != SECRETS
            || Box::pin(self.may_get_secret(&context.user, namespace, name)).await
        {
            return written;
        }
        let mut secret = Arc::unwrap_or_clone(written.record.object_once());
        remove_values(&mut secret);
        // Without a revision, no cache takes it for the stored version.
        Written { record: Arc::new(Record::seal(key.clone(), &Draft::encode(&secret), Revision(0))), ..written }
    }

    /// A dry run whose response cannot be concealed needs the right to read Secrets with `verb`.
    pub(super) fn authorize_revealing(
        &self,
        context: &RequestContext,
        verb: &str,
        target: &Target,
    ) -> Result<(), StatusError> {
        let is_secret = target.resource.custom().is_none() && target.resource.kind == "Secret";
        if context.dry_run && is_secret { self.pipeline.authorize_target(context, verb, target, "") } else { Ok(()) }
    }

    pub(super) async fn may_get_secret(&self, user: &User, namespace: &str, name: &str) -> bool {
        let [verb, version, resource, namespace, name] = ["get", "v1", SECRETS, namespace, name].map(str::to_owned);
        let asked = Attributes { verb, version, resource, namespace, name, ..Attributes::default() };
        self.pipeline.decide_fully(user, &asked).await == Decision::Allow
    }
}
