//! `MutatingAdmissionPolicy`.

use std::sync::Arc;

use arc_swap::ArcSwap;
use barque_api::patch;
use barque_api::status::Cause;
use barque_api::{Object, Registry, Resource, StatusError, managed};
use barque_cel::{ObjectVal, Value, limits};
use serde_json::Value as Json;

use super::super::webhook::{Review, take_back};
use super::evaluate::{Asker, Budget, Documents, Scope, all_hold};
use super::model::{Binding, Definition, Mutation, Policies, Policy, PolicyKind};
use super::select;
use crate::auth::Authorizer;
use crate::request::{Admission, AdmissionRequest};
use crate::shape::{shape_of, why_unreadable};

/// What has failed, and why.
enum Fault {
    /// The policy's configuration.
    Policy(String),
    /// The configuration of the named binding.
    Binding(String, String),
    /// A condition or mutation, under the named binding.
    Evaluation(String, String),
}

impl Fault {
    fn message(&self, policy: &str) -> String {
        match self {
            Self::Policy(why) => format!("policy '{policy}' denied request: {why}"),
            Self::Binding(binding, why) | Self::Evaluation(binding, why) => {
                format!("policy '{policy}' with binding '{binding}' denied request: {why}")
            }
        }
    }
}

/// Lets the bound policies change objects.
pub(in crate::admission) struct MutatingPolicies {
    policies: Policies,
    registry: Arc<ArcSwap<Registry>>,
    authorizer: Arc<dyn Authorizer>,
}

impl MutatingPolicies {
    pub(in crate::admission) fn new(registry: Arc<ArcSwap<Registry>>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { policies: Policies::new(PolicyKind::Mutating), registry, authorizer }
    }

    /// Lets one policy change the object. What fails does not keep the rest of
    /// the policy from its work.
    fn ask(
        &self,
        policy: &Policy,
        request: &AdmissionRequest<'_>,
        object: &mut Object,
    ) -> Result<Vec<Fault>, StatusError> {
        let definition = &policy.definition;
        let registry = self.registry.load();
        let row = match select::matching_row(&registry, &definition.constraints, request, object) {
            Ok(Some(row)) => row,
            Ok(None) => return Ok(Vec::new()),
            Err(why) => return Ok(vec![Fault::Policy(format!("failed to configure policy: {why}"))]),
        };
        let kind = match select::param_row(&registry, definition) {
            Ok(kind) => kind,
            Err(why) => return Ok(vec![Fault::Policy(format!("failed to configure policy: {why}"))]),
        };
        let mut failures = Vec::new();
        for binding in &policy.bindings {
            let of_binding = |why: String| Fault::Binding(binding.name.clone(), why);
            if let Some(constraints) = &binding.constraints {
                match select::matching_row(&registry, constraints, request, object) {
                    Ok(Some(_)) => {}
                    Ok(None) => continue,
                    Err(why) => {
                        failures.push(of_binding(format!("failed to configure binding: {why}")));
                        continue;
                    }
                }
            }
            match select::params(kind.as_deref(), binding, request) {
                Ok(params) => {
                    for params in &params {
                        let failed = self.invoke(definition, binding, request, &row, params, object)?;
                        failures.extend(failed.into_iter().map(|why| Fault::Evaluation(binding.name.clone(), why)));
                    }
                }
                Err(why) => failures.push(of_binding(format!("failed to configure binding: {why}"))),
            }
        }
        Ok(failures)
    }

    /// One policy, one binding, one parameter; gives what has failed. A JSON
    /// patch that leaves an unreadable object is an error, as upstream,
    /// whatever the policy says of failures.
    fn invoke(
        &self,
        definition: &Definition,
        binding: &Binding,
        request: &AdmissionRequest<'_>,
        row: &Resource,
        params: &Json,
        object: &mut Object,
    ) -> Result<Vec<String>, StatusError> {
        let key = format!(
            "{}/{}/{}/{}",
            definition.name, binding.name, params["metadata"]["namespace"], params["metadata"]["name"]
        );
        let asker = Asker::new(&*self.authorizer, request);
        let namespace = select::namespace_object(request);
        let documents = |object: &Object| Documents::new(Review::new(request, row, object), namespace.as_ref());
        let first = documents(object);
        let holds = all_hold(&definition.conditions, &Scope::of_conditions(&first, params, &asker));
        match holds {
            Ok(true) => {}
            Ok(false) => return Ok(Vec::new()),
            Err(why) => return Ok(vec![why]),
        }
        if request.notes.round() > 0 && !request.notes.policies.borrow_mut().again.remove(&key) {
            return Ok(Vec::new());
        }
        let before = object.clone();
        let mut failures = Vec::new();
        for mutation in &definition.mutations {
            let current = documents(object);
            match mutate(definition, mutation, &current, params, &asker, row) {
                Ok(Some(made)) => {
                    if matches!(mutation, Mutation::JsonPatch(_))
                        && let Some(why) = why_unreadable(&made)
                    {
                        return Err(StatusError::internal(why));
                    }
                    failures.extend(take_back(request, row, made, object).err());
                }
                Ok(None) => {}
                Err(why) => failures.push(why),
            }
        }
        if definition.reinvoke {
            request.notes.policies.borrow_mut().again.insert(key);
        }
        if definition.reinvoke || *object != before {
            request.notes.want_again();
        }
        Ok(failures)
    }
}

/// The object that a mutation makes; `None` if it leaves it alone.
fn mutate(
    definition: &Definition,
    mutation: &Mutation,
    documents: &Documents,
    params: &Json,
    asker: &Asker<'_>,
    row: &Resource,
) -> Result<Option<Object>, String> {
    let scope = Scope::new(documents, params, asker, &definition.variables);
    let mut budget = Budget::new(limits::RUNTIME_COST_BUDGET);
    let Ok(current) = Object::from_value(documents.object().clone()) else { return Ok(None) };
    let (Mutation::Apply(expression) | Mutation::JsonPatch(expression)) = mutation;
    let value = scope.run(&expression.text, &expression.program, &mut budget).map_err(|failure| failure.text())?;
    let after = match (mutation, &value) {
        (Mutation::Apply(_), Value::Object(made)) => {
            check_names(made, "Object")?;
            let config = value.to_json().map_err(|error| error.message)?;
            let Ok(mut config) = Object::from_value(config) else { return Ok(None) };
            if config.get(&["metadata", "managedFields"]).is_some() {
                return Err("metadata.managedFields must not be set in an apply configuration".to_owned());
            }
            for field in ["apiVersion", "kind"] {
                config.set(&[field], current.0[field].clone());
            }
            let shape = shape_of(row, &current);
            if let Some(shape) = shape {
                managed::check_mutation(&config, shape).map_err(|why| format!("error applying patch: {why}"))?;
            }
            managed::merge_configuration(current.clone(), &config, shape)
        }
        (Mutation::JsonPatch(_), Value::List(_)) => {
            let operations = value.to_json().map_err(|error| error.message)?;
            match patch::apply_if_tests_hold(&current, &operations) {
                Ok(Some(after)) => after,
                Ok(None) => return Ok(None),
                Err(error) => {
                    let why = error.causes.first().map_or(error.message.clone(), |cause| cause.message.clone());
                    return Err(format!("JSON Patch: {why}"));
                }
            }
        }
        (_, other) => return Err(format!("expression '{}' gave a {}", expression.text, other.type_of())),
    };
    let same = |path: &[&str]| after.get(path) == current.get(path);
    if !(same(&["apiVersion"]) && same(&["kind"]) && same(&["metadata", "managedFields"])) {
        return Err("apiVersion, kind and metadata.managedFields must not be changed".to_owned());
    }
    Ok(Some(after).filter(|after| *after != current))
}

/// Types of nested objects must be named after the path on which they stand.
fn check_names(object: &ObjectVal<'_>, path: &str) -> Result<(), String> {
    if *object.type_name != *path {
        return Err(format!(
            "type mismatch: unexpected type name {:?}, expected {path:?}, which matches field name path from root Object type",
            &*object.type_name
        ));
    }
    object.fields.iter().try_for_each(|(name, value)| check_value(value, &format!("{path}.{name}")))
}

fn check_value(value: &Value<'_>, path: &str) -> Result<(), String> {
    match value {
        Value::Object(object) => check_names(object, path),
        Value::List(list) => list.iter().flatten().try_for_each(|item| check_value(&item, path)),
        _ => Ok(()),
    }
}

impl Admission for MutatingPolicies {
    fn name(&self) -> &'static str {
        "MutatingAdmissionPolicy"
    }

    fn is_idle(&self, request: &AdmissionRequest<'_>) -> bool {
        self.policies.of(request.snapshot).is_none()
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        request.operation.is_write()
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let Some(policies) = self.policies.of(request.snapshot) else { return Ok(()) };
        if select::is_exempt(request) {
            return Ok(());
        }
        let (mut messages, mut is_invalid) = (Vec::<String>::new(), false);
        for policy in policies.iter() {
            let failures = self.ask(policy, request, object)?;
            if policy.definition.ignore_failures {
                continue;
            }
            for fault in failures {
                is_invalid |= messages.is_empty() && matches!(fault, Fault::Evaluation(..));
                messages.push(fault.message(&policy.definition.name));
            }
        }
        let Some(first) = messages.first() else { return Ok(()) };
        let mut error = super::super::forbidden(request, object, first);
        error.message.clone_from(first);
        error.causes = messages
            .into_iter()
            .map(|message| Cause { reason: String::new(), message, field: String::new() })
            .collect();
        // Kubernetes sends this reason with code 403 if the first fault is a failed evaluation.
        if is_invalid {
            let mut status = error.to_value();
            status["reason"] = Json::from("Invalid");
            error.made_elsewhere = Some(Box::new(status));
        }
        Err(error)
    }
}
