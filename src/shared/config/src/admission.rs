//! Options of admission, as the configuration writes them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

const TOLERATION_SECONDS: i64 = 300;

/// Which admission plugins are asked, and what they need to know.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AdmissionConfig {
    /// Plugins to ask although they are off by default.
    pub enable: Vec<String>,
    /// Plugins not to ask.
    pub disable: Vec<String>,
    /// What holds in namespaces without labels, and exemptions.
    pub pod_security: PodSecurityConfig,
    /// Whether Pods get a volume with a token for the API, if there is a key to
    /// sign tokens with.
    pub mount_tokens: bool,
    /// Seconds that Pods stay on a node that is not ready.
    pub not_ready_toleration_seconds: i64,
    /// Seconds that Pods stay on a node that is unreachable.
    pub unreachable_toleration_seconds: i64,
    /// How fast Events may come, for EventRateLimit.
    pub event_rate_limit: EventRateLimitConfig,
    /// Whom ImagePolicyWebhook asks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_policy: Option<ImagePolicyConfig>,
    /// Labels of nodes by namespace, and under `clusterDefaultNodeSelector`,
    /// as in `disk=ssd,zone=a`, for PodNodeSelector.
    pub pod_node_selector: BTreeMap<String, String>,
    /// What Pods tolerate, for PodTolerationRestriction.
    pub pod_toleration_restriction: TolerationsConfig,
}

/// How fast Events may come.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct EventRateLimitConfig {
    /// All of them hold.
    pub limits: Vec<EventLimitConfig>,
}

/// One limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EventLimitConfig {
    /// `Server`, `Namespace`, `User` or `SourceAndObject`: what shares an
    /// allowance.
    #[serde(rename = "type")]
    pub kind: String,
    /// Events a second.
    pub qps: u32,
    /// Events at once.
    pub burst: u32,
    /// Allowances that are kept; 0 for the usual number.
    #[serde(default)]
    pub cache_size: usize,
}

/// Whom ImagePolicyWebhook asks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImagePolicyConfig {
    /// Kubeconfig file that names the server.
    pub kubeconfig: PathBuf,
    /// Seconds for which permissions are remembered.
    #[serde(default = "five_minutes")]
    pub allow_ttl_seconds: u64,
    /// Seconds for which refusals are remembered.
    #[serde(default = "half_a_minute")]
    pub deny_ttl_seconds: u64,
    /// Pause before a second attempt.
    #[serde(default = "half_a_second")]
    pub retry_backoff_ms: u64,
    /// Whether Pods are admitted when the server does not answer.
    #[serde(default)]
    pub default_allow: bool,
}

fn five_minutes() -> u64 {
    300
}

fn half_a_minute() -> u64 {
    30
}

fn half_a_second() -> u64 {
    500
}

/// Tolerations in namespaces that say nothing themselves.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TolerationsConfig {
    /// What Pods get.
    pub default: Vec<Toleration>,
    /// What Pods may have; empty for any.
    pub whitelist: Vec<Toleration>,
}

/// A toleration as Pods write it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Toleration {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    operator: Option<TolerationOperator>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    value: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    effect: Option<TaintEffect>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    toleration_seconds: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum TolerationOperator {
    Exists,
    Equal,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[allow(clippy::enum_variant_names, reason = "the API's names")]
enum TaintEffect {
    NoSchedule,
    PreferNoSchedule,
    NoExecute,
}

/// Levels, as in `baseline` or `restricted:v1.30`, and who is left alone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PodSecurityConfig {
    /// Violations are refused.
    pub enforce: String,
    /// Violations are noted in the audit log.
    pub audit: String,
    /// Clients are warned of violations.
    pub warn: String,
    /// Users that are not looked at.
    pub exempt_usernames: Vec<String>,
    /// Namespaces that are not looked at.
    pub exempt_namespaces: Vec<String>,
    /// Runtime classes whose Pods are not looked at.
    pub exempt_runtime_classes: Vec<String>,
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        Self {
            enable: Vec::new(),
            disable: Vec::new(),
            pod_security: PodSecurityConfig::default(),
            mount_tokens: true,
            not_ready_toleration_seconds: TOLERATION_SECONDS,
            unreachable_toleration_seconds: TOLERATION_SECONDS,
            event_rate_limit: EventRateLimitConfig::default(),
            image_policy: None,
            pod_node_selector: BTreeMap::new(),
            pod_toleration_restriction: TolerationsConfig::default(),
        }
    }
}

impl Default for PodSecurityConfig {
    fn default() -> Self {
        let privileged = || "privileged".to_owned();
        Self {
            enforce: privileged(),
            audit: privileged(),
            warn: privileged(),
            exempt_usernames: Vec::new(),
            exempt_namespaces: Vec::new(),
            exempt_runtime_classes: Vec::new(),
        }
    }
}
