//! What must be there before an object can be created: its namespace, where
//! namespaces make themselves, and the ServiceAccount `default` in it.

use std::time::Duration;

use barque_api::{Object, Reason, StatusError};
use serde_json::json;
use tokio::time::Instant;

use super::{Pipeline, RequestContext, Target};
use crate::admission::{ACCOUNTS, AUTO_PROVISION, DEFAULT_ACCOUNT, NAMESPACES, account_of};

/// How long a new Pod waits for the account that a controller is about to
/// make; as upstream, which looks ten times.
const PATIENCE: Duration = Duration::from_millis(1_500);

impl Pipeline {
    /// Makes the namespace of what is to be created, if it is missing and
    /// namespaces are made without being asked for.
    pub(super) async fn provide_namespace(&self, context: &RequestContext, target: &Target) -> Result<(), StatusError> {
        let name = &target.namespace;
        let missing = || self.store.view().snapshot().find(NAMESPACES, "", name).is_none();
        if name.is_empty() || context.dry_run || !self.options.admission.is_on(AUTO_PROVISION, false) || !missing() {
            return Ok(());
        }
        // Another master may have made it a moment ago.
        self.barrier(Instant::now() + self.timeout(context)).await?;
        if !missing() {
            return Ok(());
        }
        let mut namespace = Object::default();
        namespace.set(&["metadata", "name"], json!(name));
        let server = self.context_of("apiserver", context.actor_term);
        let made = Box::pin(self.create(&server, &self.target(NAMESPACES, "", "")?, namespace)).await;
        match made {
            Err(error) if error.reason != Reason::AlreadyExists => Err(target.forbidden(&error.message)),
            _ => Ok(()),
        }
    }

    /// Waits a little for the ServiceAccount `default` of a namespace that has
    /// none yet, for a Pod that will run under it.
    pub(super) async fn await_account(&self, target: &Target, object: &Object) {
        if &*target.resource.storage != "pods" || account_of(object) != DEFAULT_ACCOUNT {
            return;
        }
        let view = self.store.view();
        let is_settled = || {
            let snapshot = view.snapshot();
            let is_there = snapshot.find(ACCOUNTS, &target.namespace, DEFAULT_ACCOUNT).is_some();
            let namespace = || snapshot.find(NAMESPACES, "", &target.namespace);
            is_there || namespace().is_none_or(|namespace| namespace.object().is_terminating())
        };
        // Nearly always it is there, and there is nothing to wait for.
        if is_settled() {
            return;
        }
        let deadline = Instant::now() + PATIENCE;
        let mut revisions = view.subscribe_to(&[ACCOUNTS, NAMESPACES]);
        while !is_settled() {
            match tokio::time::timeout_at(deadline, revisions.changed()).await {
                Ok(Ok(())) => {}
                // Admission says what is missing.
                Ok(Err(_)) | Err(_) => return,
            }
        }
    }
}
