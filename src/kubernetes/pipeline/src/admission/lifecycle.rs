//! Namespaces: nothing comes into being in one that is missing or going away,
//! and some are there for ever.

use barque_api::status::Cause;
use barque_api::{Object, StatusError};
use barque_store::{Precondition, Record};

use super::NAMESPACES;
use crate::request::{Admission, AdmissionRequest, Admitted, Operation};

/// Questions about a namespace, whose answers must not tell whether it exists.
const ACCESS_REVIEWS: &str = "localsubjectaccessreviews.authorization.k8s.io";
/// Namespaces that cannot be deleted.
const IMMORTAL: &[&str] = &["default", "kube-system", "kube-public"];

/// Nothing comes into being in a namespace that is missing or going away.
pub(super) struct NamespaceLifecycle;

/// The namespace of a request, unless it is missing or going away.
fn living<'a>(request: &AdmissionRequest<'a>, object: &Object) -> Result<&'a Record, StatusError> {
    let namespace = &request.target.namespace;
    let Some(record) = request.snapshot.find(NAMESPACES, "", namespace) else {
        return Err(StatusError::not_found("", NAMESPACES, namespace));
    };
    let found = record.object();
    if found.is_terminating() || found.text(&["status", "phase"]) == "Terminating" {
        let why = format!("unable to create new content in namespace {namespace} because it is being terminated");
        let mut error = super::forbidden(request, object, why);
        error.causes.push(Cause {
            reason: "NamespaceTerminating".to_owned(),
            message: format!("namespace {namespace} is being terminated"),
            field: "metadata.namespace".to_owned(),
        });
        return Err(error);
    }
    Ok(record)
}

impl Admission for NamespaceLifecycle {
    fn name(&self) -> &'static str {
        "NamespaceLifecycle"
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        let row = &request.target.resource;
        match request.operation {
            Operation::Create => row.namespaced && &*row.storage != ACCESS_REVIEWS,
            Operation::Delete => &*row.storage == NAMESPACES,
            Operation::Update | Operation::Connect => false,
        }
    }

    /// Before anything else is found wrong: controllers give up on this answer,
    /// and would try again after one about a missing account.
    fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        if request.operation == Operation::Create {
            living(request, object)?;
        }
        Ok(())
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        if request.operation == Operation::Delete {
            let name = &*request.target.name;
            if IMMORTAL.contains(&name) {
                return Err(StatusError::forbidden("", NAMESPACES, name, "this namespace may not be deleted"));
            }
            return Ok(Admitted::default());
        }
        let record = living(request, object)?;
        if !request.subresource.is_empty() {
            return Ok(Admitted::default());
        }
        // The very version: whoever empties a terminating namespace must not
        // be overtaken by a create that saw it alive.
        Ok(Admitted::under(vec![Precondition::Revision(record.key().clone(), record.revision())]))
    }
}

/// Namespaces come into being with the first object in them. The pipeline
/// makes them before it plans the write; here is only the name.
pub(super) struct NamespaceAutoProvision;

impl Admission for NamespaceAutoProvision {
    fn name(&self) -> &'static str {
        super::AUTO_PROVISION
    }

    fn handles(&self, _: &AdmissionRequest<'_>) -> bool {
        false
    }
}

/// Nothing is written in a namespace that is missing.
pub(super) struct NamespaceExists;

impl Admission for NamespaceExists {
    fn name(&self) -> &'static str {
        "NamespaceExists"
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        request.operation != Operation::Connect && !request.target.namespace.is_empty()
    }

    fn validate(&self, request: &AdmissionRequest<'_>, _: &Object) -> Result<Admitted, StatusError> {
        let namespace = &request.target.namespace;
        if request.snapshot.find(NAMESPACES, "", namespace).is_some() {
            return Ok(Admitted::default());
        }
        Err(StatusError::not_found("", NAMESPACES, namespace))
    }
}

/// Refuses every write.
pub(super) struct AlwaysDeny;

impl Admission for AlwaysDeny {
    fn name(&self) -> &'static str {
        "AlwaysDeny"
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        Err(super::forbidden(request, object, "admission control is denying all modifications"))
    }
}
