//! `ImagePolicyWebhook`: another server says whether a Pod's images may be
//! used (`imagepolicy.k8s.io/v1alpha1` ImageReview). Answers are remembered
//! for a while.
//!
//! Source: `plugin/pkg/admission/imagepolicy`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::validation::Fields as _;
use barque_api::{Object, StatusError};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::brings_images;
use crate::outbound::ClientConfig;
use crate::request::{Admission, AdmissionRequest, Admitted, NoAnswer, Question, QuestionId, Retry};

/// Name of the plugin.
pub(super) const NAME: &str = "ImagePolicyWebhook";
/// Prefix of its audit annotations.
const AUDIT_PREFIX: &str = "imagepolicywebhook.image-policy.k8s.io/";
/// Part of the keys of a Pod's annotations that are sent along.
const SENT_ANNOTATIONS: &str = ".image-policy.k8s.io/";
/// Answers remembered; beyond it all are forgotten at once.
const MAX_ANSWERS: usize = 1_024;
/// Attempts at one question.
const ATTEMPTS: u32 = 5;
/// Longest wait for one answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Whom to ask, and what to make of silence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImagePolicyOptions {
    /// The server.
    pub client: Arc<ClientConfig>,
    /// For how long permissions are remembered.
    pub allow_ttl: Duration,
    /// For how long refusals are remembered.
    pub deny_ttl: Duration,
    /// Pause before the second attempt; it doubles from then on.
    pub retry_backoff: Duration,
    /// Whether Pods are admitted when there is no answer.
    pub default_allow: bool,
}

/// What is remembered of an answer.
#[derive(Debug, Clone, PartialEq)]
struct Verdict {
    allowed: bool,
    reason: String,
    annotations: Vec<(String, String)>,
}

impl Verdict {
    fn read(review: &Value) -> Self {
        let status = review.at("status");
        let annotations = status.entries("auditAnnotations");
        let annotations = annotations.filter_map(|(key, value)| Some((key.to_owned(), value.as_str()?.to_owned())));
        Self {
            allowed: status.flag("allowed"),
            reason: status.text("reason").to_owned(),
            annotations: annotations.collect(),
        }
    }
}

/// See the module's documentation.
pub(super) struct ImagePolicyWebhook {
    options: ImagePolicyOptions,
    answers: Mutex<HashMap<QuestionId, (Instant, Verdict)>>,
}

/// What is asked about a Pod.
fn review(namespace: &str, pod: &Object) -> Value {
    let lists = ["containers", "initContainers", "ephemeralContainers"];
    let containers = lists.iter().flat_map(|list| pod.at("spec").list(list));
    let images: Vec<Value> = containers.map(|container| json!({"image": container.text("image")})).collect();
    let mut spec = json!({"containers": images, "namespace": namespace});
    let annotations = pod.get(&["metadata", "annotations"]).and_then(Value::as_object).into_iter().flatten();
    let sent: Map<String, Value> = annotations
        .filter(|(key, _)| key.contains(SENT_ANNOTATIONS))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    if !sent.is_empty() {
        spec["annotations"] = Value::Object(sent);
    }
    json!({"apiVersion": "imagepolicy.k8s.io/v1alpha1", "kind": "ImageReview", "spec": spec})
}

impl ImagePolicyWebhook {
    pub(super) fn new(options: ImagePolicyOptions) -> Self {
        Self { options, answers: Mutex::default() }
    }

    fn known(&self, id: QuestionId) -> Option<Verdict> {
        let answers = self.answers.lock();
        answers.get(&id).filter(|(until, _)| *until > Instant::now()).map(|(_, verdict)| verdict.clone())
    }

    fn remember(&self, id: QuestionId, verdict: &Verdict) {
        let lifetime = if verdict.allowed { self.options.allow_ttl } else { self.options.deny_ttl };
        let mut answers = self.answers.lock();
        if answers.len() >= MAX_ANSWERS {
            answers.clear();
        }
        answers.insert(id, (Instant::now() + lifetime, verdict.clone()));
    }
}

impl Admission for ImagePolicyWebhook {
    fn name(&self) -> &'static str {
        NAME
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        brings_images(request)
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        let review = review(&request.target.namespace, object).to_string();
        let id = QuestionId::of(&[NAME.as_bytes(), review.as_bytes()]);
        let memo = &request.context.memo;
        let verdict = match (self.known(id), memo.answer(id)) {
            (Some(verdict), _) => verdict,
            (None, None) => {
                return Err(memo.ask(vec![Question {
                    id,
                    client: Arc::clone(&self.options.client),
                    body: Bytes::from(review),
                    timeout: TIMEOUT,
                    retry: Retry { attempts: ATTEMPTS, pause: self.options.retry_backoff },
                    webhook: None,
                }]));
            }
            (None, Some(Ok(answer))) => {
                let verdict = Verdict::read(&answer);
                self.remember(id, &verdict);
                verdict
            }
            (None, Some(Err(NoAnswer { message, .. }))) => {
                if !self.options.default_allow {
                    return Err(super::forbidden(request, object, message));
                }
                request.notes.annotate(format!("{AUDIT_PREFIX}failed-open"), "true");
                return Ok(Admitted::default());
            }
        };
        for (key, value) in &verdict.annotations {
            request.notes.annotate(format!("{AUDIT_PREFIX}{key}"), value.as_str());
        }
        if verdict.allowed {
            return Ok(Admitted::default());
        }
        let why = if verdict.reason.is_empty() {
            "one or more images rejected by webhook backend".to_owned()
        } else {
            format!("image policy webhook backend denied one or more images: {}", verdict.reason)
        };
        Err(super::forbidden(request, object, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::parse;

    #[test]
    fn a_review_tells_images_and_what_is_meant_for_the_policy() {
        let pod = parse(json!({
            "metadata": {"annotations": {"mine.image-policy.k8s.io/break-glass": "ticket-1", "other": "x"}},
            "spec": {"containers": [{"image": "a"}], "initContainers": [{"image": "b"}],
                "ephemeralContainers": [{"image": "c"}]},
        }));
        assert_eq!(
            review("web", &pod)["spec"],
            json!({
                "containers": [{"image": "a"}, {"image": "b"}, {"image": "c"}], "namespace": "web",
                "annotations": {"mine.image-policy.k8s.io/break-glass": "ticket-1"},
            })
        );
    }
}
