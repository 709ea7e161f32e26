//! Helm's hooks, and what a revision records of them. The command runs them, and the masters keep the record.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::failure_output::FailureOutput;
use crate::manifest::describe;

/// The `kind` of [`Hooks`] as the last document of an apply.
pub const KIND: &str = "ReleaseHooks";
const HOOK: &str = "helm.sh/hook";

/// The entries of a comma-separated annotation, as Helm reads them.
pub fn entries(object: &Value, annotation: &str) -> Vec<String> {
    let text = object["metadata"]["annotations"][annotation].as_str().unwrap_or_default();
    text.split(',').map(|entry| entry.trim().to_lowercase()).filter(|entry| !entry.is_empty()).collect()
}

/// Whether an object is annotated with a phase, such as `pre-install`.
pub fn has_phase(object: &Value, phase: &str) -> bool {
    entries(object, HOOK).iter().any(|own| own == phase)
}

/// Whether it is annotated to come before or after an operation, such as `install`.
pub fn accompanies(object: &Value, operation: &str) -> bool {
    ["pre", "post"].iter().any(|when| has_phase(object, &format!("{when}-{operation}")))
}

/// Whether an object is a hook. Namespaces and CRDs never are: the rest could not be checked without them.
pub fn is_hook(object: &Value) -> bool {
    !matches!(object["kind"].as_str(), Some("Namespace" | "CustomResourceDefinition"))
        && !entries(object, HOOK).is_empty()
}

/// An object as kubectl names it: `job.batch/migrate`.
pub fn name(object: &Value) -> String {
    let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    describe(text("/apiVersion"), text("/kind"), text("/metadata/name"))
}

/// The hooks of one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Hooks {
    /// Who applied the manifests. The master sets it.
    pub author: String,
    /// For manifests that name none. The master sets it.
    pub namespace: String,
    /// The manifests of all phases.
    pub objects: Vec<Value>,
    /// What has run for the revision, or is still to.
    pub runs: Vec<Run>,
    /// What the run that failed last has printed, as the command reported it. No other revision inherits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<FailureOutput>,
}

/// One hook in one phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// One of Helm's, or `run-first`.
    pub phase: String,
    /// See [`name`].
    pub name: String,
    /// The revision for which it became due. A later one may inherit it unfinished.
    pub revision: u64,
    /// Where it stands.
    pub outcome: Outcome,
}

/// Where a run stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// No command has seen its end.
    Pending,
    /// A Job or Pod has completed, or another object was applied.
    Succeeded,
    /// A Job or Pod has failed.
    Failed,
    /// By the leader's rollback, or on request.
    Skipped,
}

impl Run {
    /// A pending run.
    pub fn new(object: &Value, phase: &str, revision: u64) -> Self {
        Self { phase: phase.to_owned(), name: name(object), revision, outcome: Outcome::Pending }
    }

    /// One for each hook of a phase.
    pub fn all(objects: &[Value], phase: &str, revision: u64) -> Vec<Self> {
        objects.iter().filter(|it| has_phase(it, phase)).map(|it| Self::new(it, phase, revision)).collect()
    }

    /// Whether it is a run of this hook.
    pub fn is_of(&self, object: &Value) -> bool {
        self.name == name(object) && has_phase(object, &self.phase)
    }

    /// Whether repeating the command takes it up.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.outcome, Outcome::Pending | Outcome::Failed)
    }
}
