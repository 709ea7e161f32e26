//! `AuthorizationConfiguration`: who decides what may be done, in order.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_api::names;
use serde::Deserialize;
use serde_json::Value;

use super::conditions::Conditions;
use super::{Problems, StructuredError, read};

/// Kinds of authorizers that there are.
const TYPES: &[&str] = &["AlwaysAllow", "AlwaysDeny", "Node", "RBAC", WEBHOOK];
/// The one that may occur several times.
const WEBHOOK: &str = "Webhook";
/// Longest wait for a webhook.
const MAX_TIMEOUT: Duration = Duration::from_secs(30);
/// How long answers are remembered unless said otherwise.
const AUTHORIZED_TTL: Duration = Duration::from_mins(5);
const UNAUTHORIZED_TTL: Duration = Duration::from_secs(30);

/// The whole file.
#[derive(Debug, Clone)]
pub struct AuthorizationConfiguration {
    /// In the order in which they are asked.
    pub authorizers: Vec<AuthorizerConfiguration>,
}

/// One of them.
#[derive(Debug, Clone)]
pub enum AuthorizerConfiguration {
    /// Allows everything.
    AlwaysAllow,
    /// Has no opinion about anything.
    AlwaysDeny,
    /// Nodes and what belongs to their Pods.
    Node,
    /// Roles.
    Rbac,
    /// Another server.
    Webhook(WebhookConfiguration),
}

/// Another server that decides.
#[derive(Debug, Clone)]
pub struct WebhookConfiguration {
    /// Its name, for logs.
    pub name: String,
    /// How long permissions are remembered; zero for not at all.
    pub authorized_ttl: Duration,
    /// The same for refusals.
    pub unauthorized_ttl: Duration,
    /// Longest wait for an answer.
    pub timeout: Duration,
    /// Whether it reads `authorization.k8s.io/v1beta1`.
    pub older: bool,
    /// Whether its failure is a refusal; otherwise others decide.
    pub deny_on_failure: bool,
    /// The kubeconfig that names it.
    pub kubeconfig: PathBuf,
    /// It is only asked when these hold.
    pub conditions: Arc<Conditions>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    #[serde(default)]
    authorizers: Vec<AuthorizerFile>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct AuthorizerFile {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    webhook: Option<WebhookFile>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct WebhookFile {
    #[serde(rename = "authorizedTTL")]
    authorized_ttl: Option<String>,
    #[serde(rename = "cacheAuthorizedRequests")]
    cache_authorized: Option<bool>,
    #[serde(rename = "unauthorizedTTL")]
    unauthorized_ttl: Option<String>,
    #[serde(rename = "cacheUnauthorizedRequests")]
    cache_unauthorized: Option<bool>,
    timeout: String,
    #[serde(rename = "subjectAccessReviewVersion")]
    review_version: String,
    #[serde(rename = "matchConditionSubjectAccessReviewVersion")]
    condition_version: String,
    #[serde(rename = "failurePolicy")]
    failure_policy: String,
    #[serde(rename = "connectionInfo")]
    connection: ConnectionFile,
    #[serde(rename = "matchConditions")]
    conditions: Vec<ConditionFile>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct ConnectionFile {
    #[serde(rename = "type")]
    kind: String,
    #[serde(rename = "kubeConfigFile")]
    kubeconfig: Option<PathBuf>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct ConditionFile {
    expression: String,
}

impl AuthorizationConfiguration {
    /// Reads a file's document.
    ///
    /// # Errors
    /// Everything that is wrong with it.
    pub fn parse(document: &Value) -> Result<Self, StructuredError> {
        let file: File = read(document, "AuthorizationConfiguration")?;
        let mut problems = Problems::default();
        if file.authorizers.is_empty() {
            problems.required("authorizers", "at least one authorization mode must be defined");
        }
        let (mut kinds, mut named): (Vec<String>, Vec<String>) = (Vec::new(), Vec::new());
        let mut authorizers = Vec::new();
        for (index, config) in file.authorizers.into_iter().enumerate() {
            let path = format!("authorizers[{index}]");
            if config.kind.is_empty() {
                problems.required(format!("{path}.type"), "");
                continue;
            }
            if !TYPES.contains(&config.kind.as_str()) {
                problems.unsupported(format!("{path}.type"), &config.kind, TYPES);
                continue;
            }
            if config.kind != WEBHOOK && kinds.contains(&config.kind) {
                problems.duplicate(format!("{path}.type"), &config.kind);
                continue;
            }
            let field = format!("{path}.name");
            let wrong = names::dns_subdomain(&config.name);
            if config.name.is_empty() {
                problems.required(field, "");
            } else if named.contains(&config.name) {
                problems.duplicate(field, &config.name);
            } else if !wrong.is_empty() {
                let what = format!("authorizer name is invalid: {}", wrong.join(", "));
                problems.invalid(field, &config.name, &what);
            }
            kinds.push(config.kind.clone());
            named.push(config.name.clone());
            authorizers.extend(config.authorizer(&path, &mut problems));
        }
        problems.none_or(Self { authorizers })
    }
}

impl AuthorizerFile {
    fn authorizer(self, path: &str, problems: &mut Problems) -> Option<AuthorizerConfiguration> {
        let field = format!("{path}.webhook");
        if self.kind == WEBHOOK {
            let Some(webhook) = self.webhook else {
                problems.required(field, "required when type=Webhook");
                return None;
            };
            return Some(AuthorizerConfiguration::Webhook(webhook.webhook(self.name, &field, problems)));
        }
        if self.webhook.is_some() {
            problems.invalid(field, "non-null", "may only be specified when type=Webhook");
        }
        Some(match self.kind.as_str() {
            "AlwaysAllow" => AuthorizerConfiguration::AlwaysAllow,
            "AlwaysDeny" => AuthorizerConfiguration::AlwaysDeny,
            "Node" => AuthorizerConfiguration::Node,
            _ => AuthorizerConfiguration::Rbac,
        })
    }
}

/// How long answers are remembered.
fn lifetime(
    text: Option<&String>,
    cached: Option<bool>,
    usual: Duration,
    field: String,
    problems: &mut Problems,
) -> Duration {
    let given = match text.map(|text| (text, duration(text))) {
        None => usual,
        Some((_, Some(given))) if !given.is_zero() => given,
        Some((text, _)) => {
            problems.invalid(field, text, "must be > 0s");
            usual
        }
    };
    if cached == Some(false) { Duration::ZERO } else { given }
}

impl WebhookFile {
    fn webhook(self, name: String, path: &str, problems: &mut Problems) -> WebhookConfiguration {
        let field = |name: &str| format!("{path}.{name}");
        let timeout = match (self.timeout.as_str(), duration(&self.timeout)) {
            ("", _) => {
                problems.required(field("timeout"), "");
                MAX_TIMEOUT
            }
            (_, Some(timeout)) if !timeout.is_zero() && timeout <= MAX_TIMEOUT => timeout,
            (text, _) => {
                problems.invalid(field("timeout"), text, "must be > 0s and <= 30s");
                MAX_TIMEOUT
            }
        };
        for (name, given, supported) in [
            ("subjectAccessReviewVersion", &self.review_version, &["v1", "v1beta1"][..]),
            ("failurePolicy", &self.failure_policy, &["NoOpinion", "Deny"][..]),
            ("connectionInfo.type", &self.connection.kind, &["KubeConfigFile"][..]),
        ] {
            if given.is_empty() {
                problems.required(field(name), "");
            } else if !supported.contains(&given.as_str()) {
                problems.unsupported(field(name), given, supported);
            }
        }
        match self.condition_version.as_str() {
            "" if !self.conditions.is_empty() => {
                let what = "required if match conditions are specified";
                problems.required(field("matchConditionSubjectAccessReviewVersion"), what);
            }
            "" | "v1" => {}
            other => problems.unsupported(field("matchConditionSubjectAccessReviewVersion"), other, &["v1"]),
        }
        let kubeconfig = self.connection.kubeconfig.unwrap_or_default();
        if kubeconfig.as_os_str().is_empty() {
            problems.required(field("connectionInfo.kubeConfigFile"), "");
        } else if !kubeconfig.is_absolute() {
            let shown = kubeconfig.display().to_string();
            problems.invalid(field("connectionInfo.kubeConfigFile"), &shown, "must be an absolute path");
        }
        let texts: Vec<String> = self.conditions.into_iter().map(|condition| condition.expression).collect();
        WebhookConfiguration {
            name,
            authorized_ttl: lifetime(
                self.authorized_ttl.as_ref(),
                self.cache_authorized,
                AUTHORIZED_TTL,
                field("authorizedTTL"),
                problems,
            ),
            unauthorized_ttl: lifetime(
                self.unauthorized_ttl.as_ref(),
                self.cache_unauthorized,
                UNAUTHORIZED_TTL,
                field("unauthorizedTTL"),
                problems,
            ),
            timeout,
            older: self.review_version == "v1beta1",
            deny_on_failure: self.failure_policy == "Deny",
            kubeconfig,
            conditions: Arc::new(Conditions::compile(&texts, path, problems)),
        }
    }
}

/// Reads a duration as Go writes it: `1h30m`, `500ms`, `3s`.
fn duration(text: &str) -> Option<Duration> {
    u64::try_from(barque_cel::parse_go_duration(text)?).ok().map(Duration::from_nanos)
}
