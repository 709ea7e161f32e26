//! Type checking of validating policies: their rules are compiled once more,
//! with the object in the type of each kind that the policy names. What does
//! not fit becomes a warning in the policy's status.
//!
//! Source: `k8s.io/apiserver/pkg/admission/plugin/policy/validating/typechecking.go`.

use std::sync::Arc;

use barque_cel::{DeclType, ObjectType, Type};
use serde_json::{Value, json};

use super::environment::{Declared, cel_type, environment};
use crate::kinds::expressions::{Expression, Role, expressions};
use crate::object::Object;
use crate::resource::{Registry, Resource};
use crate::schema;
use crate::validation::Fields as _;

/// Kinds that are checked at most.
const MAX_TYPES: usize = 10;

/// The warnings of a policy: `expressionWarnings` of its status.
#[must_use]
pub fn type_check(registry: &Registry, policy: &Object) -> Vec<Value> {
    let rows = rows(registry, policy);
    let params = params_type(registry, policy);
    let all = expressions("admissionregistration.k8s.io", "ValidatingAdmissionPolicy", policy);
    let mut warnings = Vec::new();
    for expression in all.iter().filter(|e| matches!(e.role, Role::Validation | Role::Message)) {
        let found: Vec<String> = rows
            .iter()
            .filter_map(|row| {
                let ty = type_of(row)?;
                let problem = problem(expression, &all, &ty, params.as_ref())?;
                Some(format!("{}/{}, Kind={}: {problem}\n", row.group, row.version, row.kind))
            })
            .collect();
        if !found.is_empty() {
            warnings.push(json!({"fieldRef": expression.field, "warning": found.join("\n")}));
        }
    }
    warnings
}

/// What is wrong with an expression when the object is of a type.
fn problem(
    expression: &Expression<'_>,
    all: &[Expression<'_>],
    object: &Type,
    params: Option<&Type>,
) -> Option<String> {
    let with = |role: Role, declared: &Declared| {
        let env = environment(role, expression.has_params, declared, object);
        match params {
            Some(params) if expression.has_params => env.variable("params", params.clone()),
            _ => env,
        }
    };
    let mut declared = Declared::default();
    for variable in all.iter().filter(|e| e.role == Role::Variable) {
        let compiled = with(Role::Variable, &declared).compile(variable.text.trim());
        declared.add(variable.name, compiled.map_or(Type::Dyn, |program| program.result_type().clone()));
    }
    with(expression.role, &declared).compile(expression.text.trim()).err().map(|error| error.to_string())
}

/// The rows of the resources that a policy names without wildcards.
fn rows<'r>(registry: &'r Registry, policy: &Object) -> Vec<&'r Resource> {
    let mut found: Vec<&Resource> = Vec::new();
    for rule in policy.at("spec").at("matchConstraints").list("resourceRules") {
        let texts = |field: &str| rule.list(field).iter().filter_map(Value::as_str).collect::<Vec<_>>();
        let (groups, versions, resources) = (texts("apiGroups"), texts("apiVersions"), texts("resources"));
        if [&groups, &versions, &resources].iter().any(|list| list.contains(&"*")) {
            continue;
        }
        for group in &groups {
            for version in &versions {
                for resource in resources.iter().filter(|resource| !resource.contains('/')) {
                    let Some(row) = registry.by_path(group, version, resource) else { continue };
                    let known = found.iter().any(|other| {
                        other.kind == row.kind && other.group == row.group && other.version == row.version
                    });
                    if !known && found.len() < MAX_TYPES {
                        found.push(row);
                    }
                }
            }
        }
    }
    found
}

/// A kind that a definition made: what its schema says, with all the
/// metadata that every object has.
struct Custom(Arc<DeclType>);

impl ObjectType for Custom {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn field(&self, name: &str) -> Option<Type> {
        match name {
            "metadata" => named("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"),
            _ => self.0.field(name),
        }
    }
}

/// The type of a definition in the table of built-in schemas.
fn named(definition: &str) -> Option<Type> {
    schema::builtin().reference(definition).map(|shape| cel_type(&shape))
}

/// The type of a kind; `None` for kinds of which nothing is known.
fn type_of(row: &Resource) -> Option<Type> {
    if let Some(custom) = row.custom() {
        let decl = DeclType::from_schema(&custom.version().source, true)?;
        return Some(Type::Object(Arc::new(Custom(decl))));
    }
    let def = schema::builtin().kind(&row.group, &row.version, &row.kind)?;
    named(&def.name)
}

fn params_type(registry: &Registry, policy: &Object) -> Option<Type> {
    let kind = policy.at("spec").at("paramKind");
    let (group, version) = crate::resource::split_api_version(kind.text("apiVersion"));
    type_of(registry.by_kind(group, version, kind.text("kind"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_that_do_not_fit_a_kind_are_warned_of() {
        let policy = Object::from_value(json!({"spec": {
            "matchConstraints": {"resourceRules": [{
                "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments", "deployments/scale"],
            }]},
            "variables": [{"name": "n", "expression": "object.spec.replicas"}],
            "validations": [
                {"expression": "variables.n > 1 && object.spec.template.spec.containers.all(c, c.image != '')"},
                {"expression": "object.spec.replicas > '1'"},
                {"expression": "object.spec.nope == 1", "messageExpression": "'x' + object.nope"},
                {"expression": "object.metadata.creationTimestamp == null"},
            ],
        }}))
        .expect("an object");
        let warnings = type_check(&crate::kinds::builtin(), &policy);
        let refs: Vec<&str> = warnings.iter().filter_map(|w| w["fieldRef"].as_str()).collect();
        assert_eq!(
            refs,
            [
                "spec.validations[1].expression",
                "spec.validations[2].expression",
                "spec.validations[2].messageExpression"
            ]
        );
        assert_eq!(
            warnings[0]["warning"],
            "apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'\n \
             | object.spec.replicas > '1'\n | .....................^\n"
        );
    }

    #[test]
    fn rules_are_checked_against_the_schema_of_a_definition() {
        let crd = Object::from_value(json!({
            "metadata": {"name": "boats.example.com"},
            "spec": {
                "group": "example.com",
                "scope": "Namespaced",
                "names": {"plural": "boats", "singular": "boat", "kind": "Boat", "listKind": "BoatList"},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
                    "type": "object",
                    "properties": {"spec": {"type": "object", "properties": {
                        "length": {"type": "integer"}, "name": {"type": "string"},
                    }}},
                }}}],
            },
        }))
        .expect("an object");
        let definition = std::sync::Arc::new(crate::crd::Definition::parse(&crd).expect("a definition"));
        let registry = crate::kinds::builtin().with(definition.rows());
        let policy = Object::from_value(json!({"spec": {
            "paramKind": {"apiVersion": "example.com/v1", "kind": "Boat"},
            "matchConstraints": {"resourceRules": [{
                "apiGroups": ["example.com"], "apiVersions": ["v1"], "resources": ["boats"],
            }]},
            "validations": [
                {"expression": "object.spec.length > params.spec.length && object.metadata.labels.all(l, l != '')"},
                {"expression": "object.spec.length > 'x'"},
                {"expression": "object.spec.sails == 1"},
                {"expression": "params.spec.name == 1"},
                {"expression": "has(object.status)"},
            ],
        }}))
        .expect("an object");
        let warnings = type_check(&registry, &policy);
        let refs: Vec<&str> = warnings.iter().filter_map(|w| w["fieldRef"].as_str()).collect();
        assert_eq!(refs, [1, 2, 3, 4].map(|at| format!("spec.validations[{at}].expression")));
        let text = warnings[1]["warning"].as_str().expect("a text");
        assert!(text.starts_with("example.com/v1, Kind=Boat: ERROR: <input>:1:12: undefined field 'sails'"), "{text}");
    }
}
