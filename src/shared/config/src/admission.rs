//! Options of admission, as the configuration writes them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_pipeline::admission::{
    AdmissionOptions, DEFAULT_BUCKETS, EventLimit, Exemptions, ImagePolicyOptions, Labels, Level, LevelVersion,
    LimitType, PodSecurityOptions, TolerationLimits, Version, parse_labels,
};
use barque_process::errors;
use barque_settings::ConfigError;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::webhook;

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
        let options = AdmissionOptions::default();
        Self {
            enable: Vec::new(),
            disable: Vec::new(),
            pod_security: PodSecurityConfig::default(),
            mount_tokens: true,
            not_ready_toleration_seconds: options.not_ready_toleration_seconds,
            unreachable_toleration_seconds: options.unreachable_toleration_seconds,
            event_rate_limit: EventRateLimitConfig::default(),
            image_policy: None,
            pod_node_selector: BTreeMap::new(),
            pod_toleration_restriction: TolerationsConfig::default(),
        }
    }
}

impl Default for PodSecurityConfig {
    fn default() -> Self {
        let privileged = || Level::Privileged.as_str().to_owned();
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

/// `baseline` or `baseline:v1.30`.
fn level(option: &'static str, text: &str) -> Result<LevelVersion, ConfigError> {
    let problem = |error: &dyn std::fmt::Display| ConfigError::Option { option, problem: error.to_string() };
    let (level, version) = text.split_once(':').unwrap_or((text, "latest"));
    Ok(LevelVersion {
        level: level.parse::<Level>().map_err(|error| problem(&error))?,
        version: version.parse::<Version>().map_err(|error| problem(&error))?,
    })
}

fn problem(option: &'static str, problem: impl std::fmt::Display) -> ConfigError {
    ConfigError::Option { option, problem: problem.to_string() }
}

impl EventLimitConfig {
    fn limit(&self) -> Result<EventLimit, ConfigError> {
        let wrong = |text: String| problem("admission.eventRateLimit.limits", text);
        let kind = LimitType::ALL.iter().find(|(_, name)| *name == self.kind).map(|(kind, _)| *kind);
        let names = || LimitType::ALL.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
        let kind = kind.ok_or_else(|| wrong(format!("type {:?} is not one of {}", self.kind, names())))?;
        if self.qps == 0 || self.burst == 0 {
            return Err(wrong("qps and burst must be positive".to_owned()));
        }
        let buckets = if self.cache_size == 0 { DEFAULT_BUCKETS } else { self.cache_size };
        Ok(EventLimit { kind, per_second: self.qps, burst: self.burst, buckets })
    }
}

impl ImagePolicyConfig {
    fn options(&self) -> Result<ImagePolicyOptions, ConfigError> {
        for (option, value, most) in [
            ("admission.imagePolicy.allowTtlSeconds", self.allow_ttl_seconds, 1_800),
            ("admission.imagePolicy.denyTtlSeconds", self.deny_ttl_seconds, 1_800),
            ("admission.imagePolicy.retryBackoffMs", self.retry_backoff_ms, 300_000),
        ] {
            if !(1..=most).contains(&value) {
                return Err(problem(option, format!("must be between 1 and {most}")));
            }
        }
        let (client, _) = webhook::kubeconfig(&self.kubeconfig)
            .map_err(|error| problem("admission.imagePolicy.kubeconfig", errors::chain(&error)))?;
        Ok(ImagePolicyOptions {
            client: Arc::new(client),
            allow_ttl: Duration::from_secs(self.allow_ttl_seconds),
            deny_ttl: Duration::from_secs(self.deny_ttl_seconds),
            retry_backoff: Duration::from_millis(self.retry_backoff_ms),
            default_allow: self.default_allow,
        })
    }
}

fn tolerations(list: &[Toleration]) -> Result<Vec<Value>, ConfigError> {
    let values = list.iter().map(serde_json::to_value).collect::<Result<_, _>>();
    values.map_err(|error| problem("admission.podTolerationRestriction", error))
}

impl AdmissionConfig {
    /// The options, checked. `has_key` says whether tokens can be signed.
    ///
    /// # Errors
    /// Names the first option that makes no sense.
    pub fn options(&self, has_key: bool) -> Result<AdmissionOptions, ConfigError> {
        let security = &self.pod_security;
        let options = AdmissionOptions {
            enable: self.enable.clone(),
            disable: self.disable.clone(),
            pod_security: PodSecurityOptions {
                enforce: level("admission.podSecurity.enforce", &security.enforce)?,
                audit: level("admission.podSecurity.audit", &security.audit)?,
                warn: level("admission.podSecurity.warn", &security.warn)?,
                exemptions: Exemptions {
                    usernames: security.exempt_usernames.clone(),
                    runtime_classes: security.exempt_runtime_classes.clone(),
                    namespaces: security.exempt_namespaces.clone(),
                },
            },
            not_ready_toleration_seconds: self.not_ready_toleration_seconds,
            unreachable_toleration_seconds: self.unreachable_toleration_seconds,
            mount_tokens: self.mount_tokens && has_key,
            event_limits: self.event_rate_limit.limits.iter().map(EventLimitConfig::limit).collect::<Result<_, _>>()?,
            image_policy: self.image_policy.as_ref().map(ImagePolicyConfig::options).transpose()?,
            node_selectors: self.node_selectors()?,
            tolerations: TolerationLimits {
                default: tolerations(&self.pod_toleration_restriction.default)?,
                allowed: tolerations(&self.pod_toleration_restriction.whitelist)?,
            },
        };
        options.check().map_err(|error| ConfigError::Option { option: "admission", problem: error.to_string() })?;
        Ok(options)
    }

    fn node_selectors(&self) -> Result<BTreeMap<String, Labels>, ConfigError> {
        let read = |(namespace, text): (&String, &String)| match parse_labels(text) {
            Ok(labels) => Ok((namespace.clone(), labels)),
            Err(why) => Err(problem("admission.podNodeSelector", format!("{namespace}: {why}"))),
        };
        self.pod_node_selector.iter().map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_levels_are_checked() {
        let config = |json: &str| serde_json::from_str::<AdmissionConfig>(json).unwrap().options(false);
        let options = config(r#"{"disable": ["PodSecurity"], "podSecurity": {"enforce": "baseline:v1.30"}}"#).unwrap();
        assert_eq!(options.pod_security.enforce.to_string(), "baseline:v1.30");
        assert_eq!(config("{}").unwrap(), AdmissionOptions::default());
        for (json, text) in [
            (r#"{"enable": ["PodSekurity"]}"#, "unknown admission plugin \"PodSekurity\""),
            (r#"{"podSecurity": {"warn": "strict"}}"#, "must be one of privileged, baseline, restricted"),
            (r#"{"podSecurity": {"audit": "baseline:1.30"}}"#, "must be \"latest\" or \"v1.x\""),
            (r#"{"enable": ["EventRateLimit"]}"#, "\"EventRateLimit\" needs at least one limit"),
            (r#"{"enable": ["ImagePolicyWebhook"]}"#, "\"ImagePolicyWebhook\" needs a kubeconfig"),
            (r#"{"eventRateLimit": {"limits": [{"type": "Pod", "qps": 1, "burst": 1}]}}"#, "is not one of Server, "),
            (r#"{"eventRateLimit": {"limits": [{"type": "User", "qps": 1, "burst": 0}]}}"#, "must be positive"),
            (r#"{"podNodeSelector": {"web": "disk"}}"#, "web: invalid selector: disk"),
            (r#"{"imagePolicy": {"kubeconfig": "/nowhere", "denyTtlSeconds": 0}}"#, "must be between 1 and 1800"),
            (r#"{"imagePolicy": {"kubeconfig": "/nowhere"}}"#, "/nowhere cannot be used as a kubeconfig"),
        ] {
            let error = config(json).unwrap_err().to_string();
            assert!(error.contains(text), "{json}: {error}");
        }
    }

    #[test]
    fn plugins_are_told_what_they_need_to_know() {
        let directory = tempfile::tempdir().unwrap();
        let kubeconfig = directory.path().join("images.yaml");
        let text = "current-context: c\ncontexts: [{name: c, context: {cluster: k, user: u}}]\n\
                    clusters: [{name: k, cluster: {server: 'https://images.example:8443/review'}}]\n\
                    users: [{name: u, user: {token: secret}}]\n";
        std::fs::write(&kubeconfig, text).unwrap();
        let config: AdmissionConfig = serde_json::from_value(serde_json::json!({
            "enable": ["EventRateLimit", "ImagePolicyWebhook", "PodNodeSelector", "PodTolerationRestriction"],
            "eventRateLimit": {"limits": [{"type": "Namespace", "qps": 5, "burst": 50}]},
            "imagePolicy": {"kubeconfig": kubeconfig, "defaultAllow": true},
            "podNodeSelector": {"clusterDefaultNodeSelector": "disk=ssd", "web": ""},
            "podTolerationRestriction": {"default": [{"key": "a", "operator": "Exists"}]},
        }))
        .unwrap();
        let options = config.options(false).unwrap();
        let limit = EventLimit { kind: LimitType::Namespace, per_second: 5, burst: 50, buckets: DEFAULT_BUCKETS };
        assert_eq!(options.event_limits, [limit]);
        let policy = options.image_policy.unwrap();
        assert_eq!(policy.client.url(), "https://images.example:8443/review");
        assert_eq!((policy.client.bearer.as_deref(), policy.default_allow), (Some("secret"), true));
        assert_eq!(options.node_selectors["clusterDefaultNodeSelector"]["disk"], "ssd");
        assert_eq!(options.tolerations.default, [serde_json::json!({"key": "a", "operator": "Exists"})]);
    }
}
