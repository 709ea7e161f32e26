//! Converts sections of a master's configuration to the options of components, and so checks them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_config::{AdmissionConfig, ConfigError, EventLimitConfig, ImagePolicyConfig, ServerConfig, Toleration};
use barque_pipeline::admission::{
    AdmissionOptions, DEFAULT_BUCKETS, EventLimit, Exemptions, ImagePolicyOptions, Labels, Level, LevelVersion,
    LimitType, PodSecurityOptions, TolerationLimits, Version, parse_labels,
};
use barque_process::errors;
use serde_json::Value;

use crate::webhook;

/// [`ServerConfig::check`], and the sections that only their components can judge.
pub fn check(config: &ServerConfig) -> Result<(), ConfigError> {
    config.check()?;
    barque_scheduler::config_file::options(config.scheduler.config_file.as_deref())?;
    admission(&config.admission, false).map(drop)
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

fn event_limit(config: &EventLimitConfig) -> Result<EventLimit, ConfigError> {
    let wrong = |text: String| problem("admission.eventRateLimit.limits", text);
    let kind = LimitType::ALL.iter().find(|(_, name)| *name == config.kind).map(|(kind, _)| *kind);
    let names = || LimitType::ALL.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
    let kind = kind.ok_or_else(|| wrong(format!("type {:?} is not one of {}", config.kind, names())))?;
    if config.qps == 0 || config.burst == 0 {
        return Err(wrong("qps and burst must be positive".to_owned()));
    }
    let buckets = if config.cache_size == 0 { DEFAULT_BUCKETS } else { config.cache_size };
    Ok(EventLimit { kind, per_second: config.qps, burst: config.burst, buckets })
}

fn image_policy(config: &ImagePolicyConfig) -> Result<ImagePolicyOptions, ConfigError> {
    for (option, value, most) in [
        ("admission.imagePolicy.allowTtlSeconds", config.allow_ttl_seconds, 1_800),
        ("admission.imagePolicy.denyTtlSeconds", config.deny_ttl_seconds, 1_800),
        ("admission.imagePolicy.retryBackoffMs", config.retry_backoff_ms, 300_000),
    ] {
        if !(1..=most).contains(&value) {
            return Err(problem(option, format!("must be between 1 and {most}")));
        }
    }
    let (client, _) = webhook::kubeconfig(&config.kubeconfig)
        .map_err(|error| problem("admission.imagePolicy.kubeconfig", errors::chain(&error)))?;
    Ok(ImagePolicyOptions {
        client: Arc::new(client),
        allow_ttl: Duration::from_secs(config.allow_ttl_seconds),
        deny_ttl: Duration::from_secs(config.deny_ttl_seconds),
        retry_backoff: Duration::from_millis(config.retry_backoff_ms),
        default_allow: config.default_allow,
    })
}

fn tolerations(list: &[Toleration]) -> Result<Vec<Value>, ConfigError> {
    let values = list.iter().map(serde_json::to_value).collect::<Result<_, _>>();
    values.map_err(|error| problem("admission.podTolerationRestriction", error))
}

/// The options of admission, checked. `has_key` says whether tokens can be signed.
///
/// # Errors
/// Names the first option that makes no sense.
pub fn admission(config: &AdmissionConfig, has_key: bool) -> Result<AdmissionOptions, ConfigError> {
    let security = &config.pod_security;
    let options = AdmissionOptions {
        enable: config.enable.clone(),
        disable: config.disable.clone(),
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
        not_ready_toleration_seconds: config.not_ready_toleration_seconds,
        unreachable_toleration_seconds: config.unreachable_toleration_seconds,
        mount_tokens: config.mount_tokens && has_key,
        event_limits: config.event_rate_limit.limits.iter().map(event_limit).collect::<Result<_, _>>()?,
        image_policy: config.image_policy.as_ref().map(image_policy).transpose()?,
        node_selectors: node_selectors(config)?,
        tolerations: TolerationLimits {
            default: tolerations(&config.pod_toleration_restriction.default)?,
            allowed: tolerations(&config.pod_toleration_restriction.whitelist)?,
        },
    };
    options.check().map_err(|error| ConfigError::Option { option: "admission", problem: error.to_string() })?;
    Ok(options)
}

fn node_selectors(config: &AdmissionConfig) -> Result<BTreeMap<String, Labels>, ConfigError> {
    let read = |(namespace, text): (&String, &String)| match parse_labels(text) {
        Ok(labels) => Ok((namespace.clone(), labels)),
        Err(why) => Err(problem("admission.podNodeSelector", format!("{namespace}: {why}"))),
    };
    config.pod_node_selector.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_levels_are_checked() {
        let config = |json: &str| admission(&serde_json::from_str(json).unwrap(), false);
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
        let options = admission(&config, false).unwrap();
        let limit = EventLimit { kind: LimitType::Namespace, per_second: 5, burst: 50, buckets: DEFAULT_BUCKETS };
        assert_eq!(options.event_limits, [limit]);
        let policy = options.image_policy.unwrap();
        assert_eq!(policy.client.url(), "https://images.example:8443/review");
        assert_eq!((policy.client.bearer.as_deref(), policy.default_allow), (Some("secret"), true));
        assert_eq!(options.node_selectors["clusterDefaultNodeSelector"]["disk"], "ssd");
        assert_eq!(options.tolerations.default, [serde_json::json!({"key": "a", "operator": "Exists"})]);
    }
}
