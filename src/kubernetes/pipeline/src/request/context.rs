//! Who asks for what, and under which conditions.

use std::sync::Arc;
use std::time::Duration;

use barque_api::patch::PatchType;
use barque_api::resource::Part;
use barque_api::schema::Faults;
use barque_api::{FieldError, Resource, StatusError};
use barque_store::{Key, RequestId, Term};
use serde_json::{Value, json};

use super::Memo;
use crate::auth::authz::Texts;
use crate::auth::{Attributes, User};

/// The values of `propagationPolicy`, as upstream lists them.
const POLICIES: &[&str] = &["Foreground", "Background", "Orphan", "nil"];

/// What to do about fields that the kind does not have, or that occur twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FieldValidation {
    /// They are dropped silently.
    Ignore,
    /// They are dropped and the client is warned.
    #[default]
    Warn,
    /// The request is refused.
    Strict,
}

/// What an authorizer has allowed for one request: to this user, and nothing
/// but this.
#[derive(Debug, Clone)]
pub struct Permission {
    /// The user who was authorized.
    pub user: Arc<User>,
    /// What was allowed.
    pub asked: Arc<Attributes>,
}

/// One request, as the pipeline sees it.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// Who asks.
    pub user: Arc<User>,
    /// What was allowed before the request came here; the same question is not
    /// asked again.
    pub permission: Option<Permission>,
    /// Set for the server's own parts: they are not asked for permission.
    pub trusted: bool,
    /// For leader duties: the term under which the write was decided.
    pub actor_term: Option<Term>,
    /// Derived from the client's `Idempotency-Key`; repeats get the first
    /// answer.
    pub request_id: Option<RequestId>,
    /// What the request with that key asks for.
    pub fingerprint: Option<super::Fingerprint>,
    /// Go through everything but write nothing.
    pub dry_run: bool,
    /// Owner of the fields that are set; "" if unknown.
    pub field_manager: Arc<str>,
    /// The client has named no manager: it is called after its program.
    pub manager_is_guessed: bool,
    /// What to do about unknown fields.
    pub field_validation: FieldValidation,
    /// What is wrong with the text of the body. If it has that text, a write
    /// that is planned again reads its object from there.
    pub faults: Faults,
    /// Server-side apply takes fields from other managers.
    pub force: bool,
    /// Overrides the pipeline's write time-out.
    pub timeout: Option<Duration>,
    /// What conversion webhooks have answered.
    pub conversions: super::conversions::Memo,
    /// What the request has asked and made up so far.
    pub memo: Arc<Memo>,
}

impl RequestContext {
    /// A context for a user, with defaults for the rest.
    #[must_use]
    pub fn for_user(user: Arc<User>) -> Self {
        Self {
            user,
            permission: None,
            trusted: false,
            actor_term: None,
            request_id: None,
            fingerprint: None,
            dry_run: false,
            field_manager: Arc::from(""),
            manager_is_guessed: false,
            field_validation: FieldValidation::default(),
            faults: Faults::default(),
            force: false,
            timeout: None,
            conversions: super::conversions::Memo::default(),
            memo: Arc::default(),
        }
    }

    /// Whether the very same question was answered with yes.
    pub(crate) fn is_permitted(&self, asked: &Texts<'_>) -> bool {
        let given = self.permission.as_ref();
        given.is_some_and(|given| Arc::ptr_eq(&given.user, &self.user) && given.asked.texts() == *asked)
    }

    /// The same context with a memory of its own: what one operation asks and
    /// makes up must not reach another one of the same caller.
    #[must_use]
    pub(crate) fn for_one_operation(&self) -> Self {
        Self { memo: Arc::new(self.memo.fresh()), conversions: super::conversions::Memo::default(), ..self.clone() }
    }

    /// The context of a part of the server itself; `term` is the one a leader
    /// duty decided under. Its user is that of clusters without `identities.kubernetes`,
    /// so a master calls `Pipeline::context_of`.
    #[must_use]
    pub fn internal(component: &str, term: Option<Term>) -> Self {
        let groups = vec!["system:masters".to_owned(), "system:authenticated".to_owned()];
        Self::internal_as(User { name: format!("system:{component}"), groups, ..User::default() }, component, term)
    }

    /// The same with another user.
    pub(crate) fn internal_as(user: User, component: &str, term: Option<Term>) -> Self {
        Self {
            trusted: true,
            actor_term: term,
            field_manager: Arc::from(component),
            field_validation: FieldValidation::Strict,
            ..Self::for_user(Arc::new(user))
        }
    }
}

/// The object or collection that a request is about.
#[derive(Clone)]
pub struct Target {
    /// The resource's row.
    pub resource: Arc<Resource>,
    /// Namespace; "" for cluster-scoped resources and for all namespaces.
    pub namespace: String,
    /// Name; "" for the collection.
    pub name: String,
    /// The row that the request named, if objects are stored in the shape of
    /// another one.
    pub requested: Option<Arc<Resource>>,
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}/{}", self.resource.storage, self.namespace, self.name)
    }
}

impl Target {
    /// A target from its parts.
    pub fn new(resource: &Arc<Resource>, namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { resource: Arc::clone(resource), namespace: namespace.into(), name: name.into(), requested: None }
    }

    /// The row that the request named.
    #[must_use]
    pub fn requested(&self) -> &Arc<Resource> {
        self.requested.as_ref().unwrap_or(&self.resource)
    }

    /// The stored object's key.
    #[must_use]
    pub fn key(&self) -> Key {
        Key::new(Arc::clone(&self.resource.storage), self.namespace.as_str(), self.name.as_str())
    }

    /// The same collection with another name.
    #[must_use]
    pub fn named(&self, name: impl Into<String>) -> Self {
        Self { requested: self.requested.clone(), ..Self::new(&self.resource, self.namespace.as_str(), name) }
    }

    /// 404 for this object.
    pub fn not_found(&self) -> StatusError {
        StatusError::not_found(&self.resource.group, &self.resource.plural, &self.name)
    }

    pub(crate) fn conflict(&self, why: &str) -> StatusError {
        StatusError::conflict(&self.resource.group, &self.resource.plural, &self.name, why)
    }

    pub(crate) fn forbidden(&self, why: &str) -> StatusError {
        StatusError::forbidden(&self.resource.group, &self.resource.plural, &self.name, why)
    }

    pub(crate) fn invalid(&self, name: &str, errors: &[barque_api::FieldError]) -> StatusError {
        StatusError::invalid(&self.resource.group, &self.resource.kind, name, errors)
    }
}

/// Which part of an object a write may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Door {
    /// Everything but `status` (where the kind has one).
    Main,
    /// `status` only.
    Status,
    /// As the main door, for a change of `spec.replicas` through `scale`.
    Scale,
    /// What a subresource of the kind lets through.
    Part(&'static Part),
}

impl Door {
    /// Subresource as `managedFields` names it, "" for the main resource.
    #[must_use]
    pub fn subresource(self) -> &'static str {
        match self {
            Self::Main => "",
            Self::Status => "status",
            Self::Scale => "scale",
            Self::Part(part) => part.name,
        }
    }
}

/// A change of an object.
#[derive(Debug, Clone, PartialEq)]
pub struct Patch {
    /// How it is written.
    pub kind: PatchType,
    /// The patch; for apply the whole intent.
    pub body: Value,
}

/// What happens to the dependents of a deleted object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// They are deleted afterwards.
    Background,
    /// They are deleted first.
    Foreground,
    /// They lose their owner.
    Orphan,
}

/// Conditions and manner of a deletion.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeleteOptions {
    /// Overrides the object's own grace period, in seconds.
    pub grace_period_seconds: Option<i64>,
    /// Delete only the object with this uid.
    pub uid: Option<String>,
    /// Delete only this version.
    pub resource_version: Option<String>,
    /// What happens to dependents; `None` leaves it as it is.
    pub propagation: Option<Propagation>,
    /// `orphanDependents: false` was said: such clients are told with 202 that
    /// the object is still there.
    pub cascades: bool,
    /// The object goes with others of its collection: the request names none.
    pub of_collection: bool,
}

/// Whether `dryRun` asks for one; values that mean nothing are errors.
pub fn dry_run<'a>(values: impl Iterator<Item = &'a str>, errors: &mut Vec<FieldError>) -> bool {
    let values: Vec<&str> = values.collect();
    if values.iter().any(|value| *value != "All") {
        errors.push(FieldError::not_supported("dryRun", &json!(values), &["All"]));
    }
    !values.is_empty()
}

impl DeleteOptions {
    /// The options in the shape of `meta.k8s.io/v1` DeleteOptions, and whether
    /// they ask for a dry run.
    ///
    /// # Errors
    /// 400 when a field has the wrong type, 422 when it has a wrong value.
    pub fn parse(body: &Value) -> Result<(Self, bool), StatusError> {
        let wrong = |field: &str| StatusError::bad_request(format!("DeleteOptions: {field} has the wrong type"));
        let map = body.as_object().ok_or_else(|| StatusError::bad_request("DeleteOptions must be an object"))?;
        let text = |value: &Value, field: &str| match value {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text.clone())),
            _ => Err(wrong(field)),
        };
        let (mut options, mut errors) = (Self::default(), Vec::new());
        let (mut policy, mut orphan, mut dry) = (String::new(), None, false);
        for (key, value) in map.iter().filter(|(_, value)| !value.is_null()) {
            match key.as_str() {
                "gracePeriodSeconds" => {
                    options.grace_period_seconds = Some(value.as_i64().ok_or_else(|| wrong(key))?);
                }
                "propagationPolicy" => {
                    policy = text(value, key)?.unwrap_or_default();
                    if policy.is_empty() {
                        errors.push(FieldError::not_supported(key.as_str(), value, POLICIES));
                    }
                }
                "orphanDependents" => orphan = Some(value.as_bool().ok_or_else(|| wrong(key))?),
                "preconditions" => {
                    let inner = value.as_object().ok_or_else(|| wrong(key))?;
                    let field = |name: &str| inner.get(name).map_or(Ok(None), |value| text(value, name));
                    options.uid = field("uid")?;
                    options.resource_version = field("resourceVersion")?;
                }
                "dryRun" => {
                    let list = value.as_array().ok_or_else(|| wrong(key))?;
                    dry |= dry_run(list.iter().filter_map(Value::as_str), &mut errors);
                }
                "kind" if !matches!(value.as_str(), Some("DeleteOptions" | "")) => {
                    return Err(StatusError::bad_request(format!(
                        "the body of a DELETE must be DeleteOptions, not {value}"
                    )));
                }
                _ => {}
            }
        }
        options.propagation = Propagation::parse(&policy, orphan, &mut errors);
        options.cascades = orphan == Some(false);
        if errors.is_empty() {
            Ok((options, dry))
        } else {
            Err(StatusError::invalid("meta.k8s.io", "DeleteOptions", "", &errors))
        }
    }
}

impl Propagation {
    /// From `propagationPolicy` and its predecessor `orphanDependents`.
    pub fn parse(policy: &str, orphan: Option<bool>, errors: &mut Vec<FieldError>) -> Option<Self> {
        if !policy.is_empty() && orphan.is_some() {
            errors.push(FieldError::invalid(
                "propagationPolicy",
                &json!(policy),
                "orphanDependents and deletionPropagation cannot be both set",
            ));
        }
        match (policy, orphan) {
            ("Background", _) | ("", Some(false)) => Some(Self::Background),
            ("Foreground", _) => Some(Self::Foreground),
            ("Orphan", _) | ("", Some(true)) => Some(Self::Orphan),
            ("", None) => None,
            (other, _) => {
                errors.push(FieldError::not_supported("propagationPolicy", &json!(other), POLICIES));
                None
            }
        }
    }
}
