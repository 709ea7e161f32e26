//! Reviews: questions about users and permissions that are answered and never
//! stored. `kubectl auth can-i` and `whoami` ask them, and so do servers that
//! leave authentication and authorization to this one.

use std::collections::BTreeMap;

use axum::body::Body;
use barque_api::object::texts;
use barque_api::selector::{FieldSelector, LabelSelector};
use barque_api::validation::Fields as _;
use barque_api::world::format_time;
use barque_api::{FieldError, Object, StatusError, names};
use barque_pipeline::auth::{Attributes, Decision, User};
use barque_pipeline::pipeline::{Heard, Target, name_kind};
use barque_store::Snapshot;
use http::{Response, StatusCode};
use serde_json::{Map, Value, json};

use super::Api;
use super::handle::Call;
use super::negotiate::{Offer, Shape, accepted};
use super::path::ResourcePath;
use super::present::{encode, encode_unstored, partial};
use super::resource::note;
use super::respond::json_response;

const AUTHORIZATION: &str = "authorization.k8s.io";
const AUTHENTICATION: &str = "authentication.k8s.io";

/// One kind of review.
struct Kind {
    group: &'static str,
    plural: &'static str,
    kind: &'static str,
    namespaced: bool,
}

const KINDS: &[Kind] = &[
    kind(AUTHORIZATION, "subjectaccessreviews", "SubjectAccessReview", false),
    kind(AUTHORIZATION, "localsubjectaccessreviews", "LocalSubjectAccessReview", true),
    kind(AUTHORIZATION, "selfsubjectaccessreviews", "SelfSubjectAccessReview", false),
    kind(AUTHORIZATION, "selfsubjectrulesreviews", "SelfSubjectRulesReview", false),
    kind(AUTHENTICATION, "selfsubjectreviews", "SelfSubjectReview", false),
    kind(AUTHENTICATION, "tokenreviews", "TokenReview", false),
];

const fn kind(group: &'static str, plural: &'static str, kind: &'static str, namespaced: bool) -> Kind {
    Kind { group, plural, kind, namespaced }
}

fn find(path: &ResourcePath) -> Option<&'static Kind> {
    KINDS.iter().find(|kind| {
        path.version == "v1"
            && path.name.is_empty()
            && kind.namespaced != path.namespace.is_empty()
            && kind.group == path.group
            && kind.plural == path.plural
    })
}

/// Whether a path is about one of them.
pub(super) fn is_review(path: &ResourcePath) -> bool {
    find(path).is_some()
}

impl Api {
    pub(super) async fn review(&self, call: Call, path: &ResourcePath) -> Result<Response<Body>, StatusError> {
        let kind = find(path).ok_or_else(super::handle::no_such_resource)?;
        let user = call.user.clone();
        let accepted = accepted(&call.headers, &call.query, Offer::Review)?;
        // Nothing is stored, so that a dry run is the same; wrong options are refused.
        let context = call.writer("CreateOptions", false)?;
        let (mut object, complaints) = call.read_unstored(self, &context, kind.group, kind.kind).await?;
        name_kind(&mut object, &format!("{}/v1", kind.group), kind.kind)?;
        if kind.namespaced {
            match object.namespace() {
                "" => object.set(&["metadata", "namespace"], json!(path.namespace)),
                other if other != path.namespace => {
                    return Err(StatusError::bad_request(
                        "the namespace of the provided object does not match the namespace sent on the request",
                    ));
                }
                _ => {}
            }
        } else {
            object.remove(&["metadata", "namespace"]);
        }
        for field in ["uid", "creationTimestamp"] {
            object.metadata_mut().remove(field);
        }
        let registry = self.pipeline.registry();
        let row = registry.by_path(kind.group, "v1", kind.plural).ok_or_else(super::handle::no_such_resource)?;
        let target = Target::new(row, path.namespace.as_str(), object.name());
        let check = |_: &Snapshot, review: &mut Object| check(kind, review);
        let Heard { mut object, warnings, annotations } =
            self.pipeline.admit_question(&context, &target, &object, &check).await?;
        let status = match kind.kind {
            "SelfSubjectReview" => who_am_i(&user),
            "SelfSubjectRulesReview" => self.rules_review(&user, &object),
            "TokenReview" => self.token_review(&object).await,
            _ => self.access_review(kind, &user, &object).await,
        };
        object.metadata_mut();
        // Of these questions nothing comes back.
        match kind.kind {
            "SelfSubjectReview" => {
                object.set(&["metadata"], json!({"creationTimestamp": format_time(self.pipeline.world().now())}));
            }
            "SelfSubjectRulesReview" => {
                object.set(&["metadata"], json!({}));
                object.set(&["spec"], json!({}));
            }
            _ => {}
        }
        object.set(&["status"], status);
        let answer = match &accepted.shape {
            Shape::Metadata(version) => encode(&partial(&object, version)),
            Shape::Own | Shape::Table(_) => encode_unstored(object),
        };
        let mut response = json_response(StatusCode::CREATED, &accepted, self.options.gzip_threshold_bytes, answer)?;
        note(&mut response, &[complaints, warnings].concat(), &annotations);
        Ok(response)
    }

    async fn access_review(&self, kind: &Kind, user: &User, review: &Object) -> Value {
        let (request, ignored) = asked(review);
        let subject = if kind.kind == "SelfSubjectAccessReview" { None } else { Some(subject(review)) };
        let who = subject.as_ref().unwrap_or(user);
        let decision = self.pipeline.decide_finally(who, &request).await;
        let mut status = Map::new();
        status.insert("allowed".to_owned(), json!(decision == Decision::Allow));
        if let Decision::Deny(_) = &decision {
            status.insert("denied".to_owned(), json!(true));
        }
        let reason = match decision {
            Decision::Allow => self.pipeline.explain(who, &request),
            Decision::NoOpinion(reason) | Decision::Deny(reason) => reason,
        };
        if !reason.is_empty() {
            status.insert("reason".to_owned(), json!(reason));
        }
        if !ignored.is_empty() {
            status.insert("evaluationError".to_owned(), json!(ignored.join("; ")));
        }
        Value::Object(status)
    }

    fn rules_review(&self, user: &User, review: &Object) -> Value {
        let namespace = review.text(&["spec", "namespace"]);
        let found = self.pipeline.rules_of(user, namespace);
        let (paths, resources): (Vec<_>, Vec<_>) =
            found.rules.iter().map(|rule| rule.to_value()).partition(|rule| rule.get("nonResourceURLs").is_some());
        let mut status = json!({"resourceRules": resources, "nonResourceRules": paths, "incomplete": found.incomplete});
        if !found.errors.is_empty() {
            let errors = &found.errors;
            status["evaluationError"] =
                if let [one] = errors.as_slice() { json!(one) } else { json!(format!("[{}]", errors.join(", "))) };
        }
        status
    }

    async fn token_review(&self, review: &Object) -> Value {
        let token = review.text(&["spec", "token"]);
        let audiences = texts(review.get(&["spec", "audiences"]));
        match self.identity.review(token, &audiences).await {
            Ok(bearer) => json!({
                "authenticated": true, "user": bearer.user.info(), "audiences": bearer.audiences,
            }),
            Err(error) => json!({"user": {}, "error": error}),
        }
    }
}

/// The rules of a review, once plugins have had their say.
fn check(kind: &Kind, review: &Object) -> Result<(), StatusError> {
    let refuse = |text: &str| Err(StatusError::bad_request(text));
    match kind.kind {
        "SelfSubjectReview" => Ok(()),
        "SelfSubjectRulesReview" if review.text(&["spec", "namespace"]).is_empty() => refuse("no namespace on request"),
        "SelfSubjectRulesReview" => Ok(()),
        "TokenReview" if review.text(&["spec", "token"]).is_empty() => {
            refuse("token is required for TokenReview in authentication")
        }
        "TokenReview" => Ok(()),
        _ => {
            let errors = validate(kind, review);
            if errors.is_empty() {
                return Ok(());
            }
            // As upstream, the details name no kind.
            Err(StatusError { kind: String::new(), ..StatusError::invalid(kind.group, kind.kind, "", &errors) })
        }
    }
}

fn validate(kind: &Kind, review: &Object) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let part = |field: &str| review.get(&["spec", field]).filter(|part| part.is_object());
    let (resource, other) = (part("resourceAttributes"), part("nonResourceAttributes"));
    match (resource, other) {
        (Some(_), Some(other)) => errors.push(FieldError::invalid(
            "spec.nonResourceAttributes",
            other,
            "cannot be specified in combination with resourceAttributes",
        )),
        (None, None) => errors.push(FieldError::invalid(
            "spec.resourceAttributes",
            &Value::Null,
            "exactly one of nonResourceAttributes or resourceAttributes must be specified",
        )),
        _ => {}
    }
    let self_review = kind.kind == "SelfSubjectAccessReview";
    if !self_review && review.text(&["spec", "user"]).is_empty() && texts(review.get(&["spec", "groups"])).is_empty() {
        errors.push(FieldError::invalid("spec.user", &json!(""), "at least one of user or group must be specified"));
    }
    if let Some(resource) = resource {
        for field in ["fieldSelector", "labelSelector"] {
            selector_errors(field, resource, &mut errors);
        }
    }
    let metadata: Map<String, Value> = review
        .metadata()
        .into_iter()
        .flatten()
        .filter(|(key, value)| {
            !(value.is_null() || *key == "managedFields" || (kind.namespaced && *key == "namespace"))
        })
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    if !metadata.is_empty() {
        let what = if kind.namespaced { "must be empty except for namespace" } else { "must be empty" };
        errors.push(FieldError::invalid("metadata", &Value::Object(metadata), what));
    }
    if kind.namespaced {
        let namespace = review.text(&["spec", "resourceAttributes", "namespace"]);
        if resource.is_some() && namespace != review.namespace() {
            let what = "must match metadata.namespace";
            errors.push(FieldError::invalid("spec.resourceAttributes.namespace", &json!(namespace), what));
        }
        if let Some(other) = other {
            let what = "disallowed on this kind of request";
            errors.push(FieldError::invalid("spec.nonResourceAttributes", other, what));
        }
    }
    errors
}

/// A selector comes raw or parsed, not both.
fn selector_errors(field: &str, resource: &Value, errors: &mut Vec<FieldError>) {
    let Some(selector) = resource.get(field).filter(|selector| selector.is_object()) else { return };
    let path = format!("spec.resourceAttributes.{field}");
    let raw = selector.get("rawSelector").and_then(Value::as_str).unwrap_or_default();
    let parsed = selector.get("requirements").and_then(Value::as_array).is_some_and(|list| !list.is_empty());
    if !raw.is_empty() && parsed {
        let what = "may not specified at the same time as requirements";
        errors.push(FieldError::invalid(format!("{path}.rawSelector"), &json!(raw), what));
    }
    if raw.is_empty() && !parsed {
        let what = format!("when {path} is specified, requirements or rawSelector is required");
        errors.push(FieldError::required(format!("{path}.requirements"), &what));
    }
    for (index, requirement) in selector.list("requirements").iter().enumerate() {
        let at = |part: &str| format!("{path}.requirements[{index}].{part}");
        // Other operators are not refused: they may be of a newer version.
        match (requirement.text("operator"), requirement.list("values").is_empty()) {
            ("In" | "NotIn", true) => {
                errors.push(FieldError::required(at("values"), "must be specified when `operator` is 'In' or 'NotIn'"));
            }
            ("Exists" | "DoesNotExist", false) => {
                let what = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.push(FieldError::forbidden(at("values"), what));
            }
            _ => {}
        }
        let key = requirement.text("key");
        if field == "labelSelector" {
            errors
                .extend(names::qualified_name(key).iter().map(|why| FieldError::invalid(at("key"), &json!(key), why)));
            for (index, value) in requirement.texts("values").enumerate() {
                let invalid = |why: String| FieldError::invalid(at(&format!("values[{index}]")), &json!(value), &why);
                errors.extend(names::label_value(value).into_iter().map(invalid));
            }
        } else if key.is_empty() {
            errors.push(FieldError::required(at("key"), "must be specified"));
        }
    }
}

fn subject(review: &Object) -> User {
    let extra = review.get(&["spec", "extra"]).and_then(Value::as_object);
    let extra: BTreeMap<_, _> =
        extra.into_iter().flatten().map(|(key, values)| (key.to_lowercase(), texts(Some(values)))).collect();
    User {
        name: review.text(&["spec", "user"]).to_owned(),
        uid: review.text(&["spec", "uid"]).to_owned(),
        groups: texts(review.get(&["spec", "groups"])),
        extra,
    }
}

/// What a review asks about, and which of its selectors are not understood.
fn asked(review: &Object) -> (Attributes, Vec<String>) {
    let text = |part: &str, field: &str| review.text(&["spec", part, field]).to_owned();
    if review.get(&["spec", "resourceAttributes"]).is_none_or(Value::is_null) {
        let (verb, path) = (text("nonResourceAttributes", "verb"), text("nonResourceAttributes", "path"));
        return (Attributes { verb, path, ..Attributes::default() }, Vec::new());
    }
    let of = |field: &str| text("resourceAttributes", field);
    let mut ignored = Vec::new();
    let [field_selector, label_selector] = ["fieldSelector", "labelSelector"].map(|field| {
        let (text, whole) = selector_text(field, review.at("spec").at("resourceAttributes").at(field));
        if !whole {
            let how = if text.is_empty() { "ignored" } else { "partially ignored" };
            ignored.push(format!("spec.resourceAttributes.{field} {how} due to parse error"));
        }
        text
    });
    let request = Attributes {
        verb: of("verb"),
        group: of("group"),
        version: of("version"),
        resource: of("resource"),
        subresource: of("subresource"),
        namespace: of("namespace"),
        name: of("name"),
        field_selector,
        label_selector,
        path: String::new(),
    };
    (request, ignored)
}

/// A selector in the form of a query, and whether that is all of it. What is not
/// understood is left out: a selector only ever narrows what is asked for.
fn selector_text(field: &str, selector: &Value) -> (String, bool) {
    let (of_fields, raw) = (field == "fieldSelector", selector.text("rawSelector"));
    if !raw.is_empty() {
        let good = if of_fields { FieldSelector::parse(raw).is_ok() } else { LabelSelector::parse(raw).is_ok() };
        return (if good { raw.to_owned() } else { String::new() }, good);
    }
    let part = |requirement: &Value| {
        let text = |field: &str| requirement.get(field).and_then(Value::as_str).unwrap_or_default();
        let (key, values) = (text("key"), texts(requirement.get("values")));
        match (text("operator"), values.as_slice()) {
            ("In", [one]) => Some(format!("{key}={one}")),
            ("NotIn", [one]) => Some(format!("{key}!={one}")),
            _ if of_fields => None,
            ("In", many) => Some(format!("{key} in ({})", many.join(","))),
            ("NotIn", many) => Some(format!("{key} notin ({})", many.join(","))),
            ("Exists", _) => Some(key.to_owned()),
            ("DoesNotExist", _) => Some(format!("!{key}")),
            _ => None,
        }
    };
    let requirements = selector.list("requirements");
    let parts: Vec<String> = requirements.iter().filter_map(part).collect();
    (parts.join(","), parts.len() == requirements.len())
}

fn who_am_i(user: &User) -> Value {
    json!({"userInfo": user.info()})
}
