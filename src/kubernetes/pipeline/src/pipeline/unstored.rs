//! Admission of what is asked for and never stored: connections (exec,
//! attach, port-forward, proxies), requests for tokens, and reviews. Whoever
//! admits writes admits these too, before anything is answered.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::{Object, StatusError};
use barque_store::Snapshot;
use serde_json::json;
use tokio::time::Instant;

use super::{AdmissionRequest, Notes, Operation, Pipeline, RequestContext, Target, meta, model};
use crate::auth::token::service_account::{Issued, ServiceAccountTokens, default_request};

/// What admission made of something.
#[derive(Debug, Clone)]
pub struct Heard {
    /// The object as plugins have left it.
    pub object: Object,
    /// Texts for the client's `Warning` headers.
    pub warnings: Vec<String>,
    /// Annotations for the request's entry in the audit log.
    pub annotations: BTreeMap<String, String>,
}

/// Completes and checks an object between the plugins that change it and those
/// that look at the end.
pub type Settle<'a> = &'a (dyn Fn(&Snapshot, &mut Object) -> Result<(), StatusError> + Sync);

/// Refuses a body of another kind than the one that is expected; names the
/// kind where the body does not.
pub fn name_kind(object: &mut Object, api_version: &str, kind: &str) -> Result<(), StatusError> {
    for (field, expected) in [("apiVersion", api_version), ("kind", kind)] {
        let given = object.text(&[field]);
        if !given.is_empty() && given != expected {
            return Err(StatusError::bad_request(format!(
                "the {field} in the data ({given}) does not match the expected {field} ({expected})"
            )));
        }
        object.set(&[field], json!(expected));
    }
    Ok(())
}

impl Pipeline {
    /// Asks admission about a connection. `options` is the connection's
    /// object (`PodExecOptions`, ...), which plugins may change. Permission
    /// has been asked before.
    ///
    /// # Errors
    /// The refusal.
    pub async fn admit_connection(
        &self,
        context: &RequestContext,
        target: &Target,
        subresource: &str,
        options: &Object,
    ) -> Result<Heard, StatusError> {
        self.catch_up(context).await?;
        self.admit_unstored(context, Operation::Connect, target, subresource, options, &|_, _| Ok(())).await
    }

    /// Asks admission about a question that is answered and not stored, by
    /// what this master knows: a review must not wait for a quorum.
    ///
    /// # Errors
    /// The refusal, and what `settle` finds wrong.
    pub async fn admit_question(
        &self,
        context: &RequestContext,
        target: &Target,
        question: &Object,
        settle: Settle<'_>,
    ) -> Result<Heard, StatusError> {
        self.admit_unstored(context, Operation::Create, target, "", question, settle).await
    }

    /// Answers a TokenRequest for the account that the target names.
    ///
    /// # Errors
    /// 403, 404, 409 and 422 as upstream; 501 without a signing key.
    pub async fn request_token(
        &self,
        context: &RequestContext,
        target: &Target,
        tokens: &ServiceAccountTokens,
        request: Object,
    ) -> Result<Issued, StatusError> {
        self.authorize_target(context, "create", target, "token")?;
        let mut request = request;
        name_kind(&mut request, "authentication.k8s.io/v1", "TokenRequest")?;
        meta::check_namespace(target, &request)?;
        request.set(&["metadata", "namespace"], json!(target.namespace));
        default_request(&mut request);
        self.catch_up(context).await?;
        let (namespace, name) = (&target.namespace, &target.name);
        let settle = |snapshot: &Snapshot, request: &mut Object| {
            tokens.complete(&self.world, snapshot, namespace, name, request)
        };
        let heard = self.admit_unstored(context, Operation::Create, target, "token", &request, &settle).await?;
        let snapshot = self.store.view().snapshot();
        let issued = tokens.issue(&self.world, &snapshot, namespace, name, heard.object);
        let mut issued = issued.map_err(|error| error.after_warnings(&heard.warnings))?;
        issued.warnings.splice(0..0, heard.warnings);
        issued.annotations.extend(heard.annotations);
        Ok(issued)
    }

    /// What a request is about may have been written through another master
    /// just now.
    async fn catch_up(&self, context: &RequestContext) -> Result<(), StatusError> {
        self.barrier(Instant::now() + self.timeout(context)).await.map(drop)
    }

    async fn admit_unstored(
        &self,
        context: &RequestContext,
        operation: Operation,
        target: &Target,
        subresource: &str,
        object: &Object,
        settle: Settle<'_>,
    ) -> Result<Heard, StatusError> {
        let context = &context.for_one_operation();
        loop {
            let planned = self.plan_unstored(context, operation, target, subresource, object, settle);
            let questions = context.memo.take_open();
            if questions.is_empty() {
                return planned;
            }
            context.memo.resolve(&*self.caller, questions).await?;
        }
    }

    fn plan_unstored(
        &self,
        context: &RequestContext,
        operation: Operation,
        target: &Target,
        subresource: &str,
        object: &Object,
        settle: Settle<'_>,
    ) -> Result<Heard, StatusError> {
        let snapshot: Arc<Snapshot> = self.store.view().snapshot();
        let (mut object, notes) = (object.clone(), Notes::default());
        if operation == Operation::Create {
            model::own_unstored(context, subresource, &mut object, context.memo.now(&self.world));
        }
        let request = AdmissionRequest {
            operation,
            target,
            subresource,
            old: None,
            context,
            snapshot: &snapshot,
            deletion: None,
            notes: &notes,
        };
        let admitted = self
            .mutate(&request, &mut object)
            .and_then(|()| settle(&snapshot, &mut object))
            .and_then(|()| self.admit(&request, &object));
        let warnings = notes.take_warnings();
        match admitted {
            Ok(_) => Ok(Heard { object, warnings, annotations: notes.take_annotations() }),
            Err(error) => Err(error.after_warnings(&warnings)),
        }
    }
}
