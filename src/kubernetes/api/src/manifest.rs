//! Several objects in one file or request: what the client and the server of an
//! atomic apply have in common.

use serde_json::{Value, json};

use crate::StatusError;
use crate::failure_output::FailureOutput;

/// The route that applies several objects in one transaction.
pub const APPLY_PATH: &str = "/barque/v1/apply";
/// The annotation for [`runs_first`].
pub const RUN_FIRST: &str = "barque.dev/run-first";
/// Objects in one request to that route.
pub const MAX_OBJECTS: usize = 500;

/// How many times larger than other requests one to that route may be.
pub const BODY_FACTOR: usize = 2;

/// Whether an object is to be applied, and a Job to complete, before the rest of its release.
pub fn runs_first(object: &Value) -> bool {
    let annotations = &object["metadata"]["annotations"];
    let mut hooks = annotations["helm.sh/hook"].as_str().unwrap_or_default().split(',');
    annotations[RUN_FIRST] == "true" || hooks.any(|hook| matches!(hook.trim(), "pre-install" | "pre-upgrade"))
}

/// Annotation of a Compose service's workload: later applies pin the project too.
pub const PINNED: &str = "barque.dev/pinned-images";
/// The `reason` of a refusal's cause while the leader does not watch releases.
pub const CAUSE_UNWATCHED: &str = "ReleasesUnwatched";

/// What the message of a release's revision says, for programs.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RevisionDetails {
    /// It removed the release.
    pub is_removal: bool,
    /// It is a rollback to this revision.
    pub returns_to: Option<u64>,
    /// It has failed with healthy workloads, for a problem that a rollback would not fix.
    pub is_preexisting: bool,
    /// It is progressing, but the leader does not watch releases.
    pub is_unwatched: bool,
    /// Of a healthy revision.
    pub warnings: Vec<String>,
    /// The uids of the Compose services that it updated, and that were running before.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub must_keep_running: Vec<String>,
    /// What the container that failed it has printed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<FailureOutput>,
}

/// The `reason` of an error's cause if a request has an object twice. Its `field` is the position of the first.
pub const CAUSE_DUPLICATE: &str = "DuplicateObject";

/// What the message about a rejected object says, for programs.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RejectionDetails {
    /// Such as `configmap/a`.
    pub name: String,
    /// The position of the same object earlier in the request, such as `items[2]`.
    pub duplicate_of: Option<String>,
    /// Another field manager owns some of its fields.
    pub is_field_conflict: bool,
}

impl RejectionDetails {
    /// For the object of this name.
    pub fn new(name: String, error: &StatusError) -> Self {
        let duplicate_of = error.causes.iter().find(|it| it.reason == CAUSE_DUPLICATE).map(|it| it.field.clone());
        Self { name, duplicate_of, is_field_conflict: error.has_cause("FieldManagerConflict") }
    }

    /// Those in one cause of a rejected apply's `Status`. A cause that is not about an object has none.
    pub fn of_cause(cause: &Value) -> Self {
        serde_json::from_value(cause["details"].clone()).unwrap_or_default()
    }
}

/// The objects of a document: the items of a `List`, at any depth, or else the
/// document itself. Items of a typed list (`PodList`) inherit its version and kind.
pub fn objects(mut document: Value) -> Vec<Value> {
    let kind = document["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).map(str::to_owned);
    // A custom kind may be called `AllowList`, but its objects have names.
    let Some(kind) = kind.filter(|kind| kind.is_empty() || document["metadata"]["name"].is_null()) else {
        return vec![document];
    };
    let mut items = match document.get_mut("items") {
        Some(Value::Array(items)) => std::mem::take(items),
        Some(Value::Null) => Vec::new(),
        _ => return vec![document],
    };
    // The copies are outside the decoder's budget: bound their size and number.
    let version = document["apiVersion"].as_str().unwrap_or_default();
    if !kind.is_empty() && kind.len() + version.len() <= MAX_TYPE_BYTES {
        for item in items.iter_mut().take(MAX_OBJECTS).filter_map(Value::as_object_mut) {
            item.entry("apiVersion").or_insert_with(|| json!(version));
            item.entry("kind").or_insert_with(|| json!(kind));
        }
    }
    items.into_iter().flat_map(objects).collect()
}

/// A group, a version and a kind of the greatest valid lengths.
const MAX_TYPE_BYTES: usize = 253 + 1 + 63 + 63;

/// An object as kubectl names it: `deployment.apps/web`.
pub fn describe(api_version: &str, kind: &str, name: &str) -> String {
    let (group, _) = crate::resource::split_api_version(api_version);
    let kind =
        if kind.is_empty() { "object".to_owned() } else { crate::status::qualified(group, &kind.to_lowercase()) };
    if name.is_empty() { kind } else { format!("{kind}/{name}") }
}
