//! `AuthenticationConfiguration`: issuers of tokens, and where anonymous
//! requests are let through.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_cel::UrlParts;
use serde::Deserialize;
use serde_json::Value;

use super::claims::{ClaimRuleConfig, Claims, ClaimsConfig, MappingsConfig, UserRuleConfig};
use super::{Problems, StructuredError, read};
use crate::auth::token::jwt::Algorithm;
use crate::auth::token::oidc::{Provider, discovery_url};

/// Issuers in one file.
const MAX_ISSUERS: usize = 64;

/// The whole file.
#[derive(Debug, Clone)]
pub struct AuthenticationConfiguration {
    /// Whose tokens are accepted.
    pub issuers: Vec<Issuer>,
    /// Where anonymous requests are let through; `None` if the file does not
    /// say.
    pub anonymous: Option<Anonymous>,
}

/// One issuer of tokens.
#[derive(Debug, Clone)]
pub struct Issuer {
    /// Where its tokens come from.
    pub provider: Provider,
    /// PEM of the authority that its server proves itself by; `None`: the
    /// machine's.
    pub authority: Option<String>,
    /// What is asked of its tokens, and read off them.
    pub claims: Arc<Claims>,
}

/// Where anonymous requests are let through.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Anonymous {
    /// Whether they are at all.
    pub enabled: bool,
    /// Only for these paths, unless empty.
    pub paths: Vec<String>,
}

impl Anonymous {
    /// Whether an anonymous request for a path is let through to
    /// authorization.
    #[must_use]
    pub fn allows(&self, path: &str) -> bool {
        self.enabled && (self.paths.is_empty() || self.paths.iter().any(|allowed| allowed == path))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    #[serde(default)]
    jwt: Vec<JwtConfig>,
    anonymous: Option<AnonymousConfig>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AnonymousConfig {
    #[serde(default)]
    enabled: bool,
    #[serde(default)]
    conditions: Vec<AnonymousCondition>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AnonymousCondition {
    path: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct JwtConfig {
    #[serde(default)]
    issuer: IssuerConfig,
    #[serde(default)]
    claim_validation_rules: Vec<ClaimRuleConfig>,
    #[serde(default)]
    claim_mappings: MappingsConfig,
    #[serde(default)]
    user_validation_rules: Vec<UserRuleConfig>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct IssuerConfig {
    url: String,
    #[serde(rename = "discoveryURL")]
    discovery_url: String,
    #[serde(rename = "certificateAuthority")]
    certificate_authority: String,
    audiences: Vec<String>,
    #[serde(rename = "audienceMatchPolicy")]
    audience_match_policy: String,
    #[serde(rename = "egressSelectorType")]
    egress_selector_type: String,
}

impl AuthenticationConfiguration {
    /// Reads a file's document. `own` are the issuers of tokens of service
    /// accounts, which no one else may be.
    ///
    /// # Errors
    /// Everything that is wrong with it.
    pub fn parse(document: &Value, own: &[String]) -> Result<Self, StructuredError> {
        let file: File = read(document, "AuthenticationConfiguration")?;
        let mut problems = Problems::default();
        if file.jwt.len() > MAX_ISSUERS {
            problems.too_many("jwt", file.jwt.len(), MAX_ISSUERS);
            return problems.none_or(Self { issuers: Vec::new(), anonymous: None });
        }
        let mut seen = BTreeSet::new();
        let mut issuers = Vec::new();
        for (index, config) in file.jwt.into_iter().enumerate() {
            let path = format!("jwt[{index}]");
            let issuer = format!("{path}.issuer");
            config.issuer.check(&issuer, own, &mut problems);
            for (field, url) in [("url", &config.issuer.url), ("discoveryURL", &config.issuer.discovery_url)] {
                if !url.is_empty() && !seen.insert((field, url.clone())) {
                    problems.duplicate(format!("{issuer}.{field}"), url);
                }
            }
            let claims = ClaimsConfig {
                rules: config.claim_validation_rules,
                mappings: config.claim_mappings,
                user_rules: config.user_validation_rules,
            };
            let claims = Claims::compile(claims, config.issuer.audiences.clone(), &path, &mut problems);
            issuers.push(config.issuer.issuer(claims));
        }
        let anonymous = file.anonymous.map(|anonymous| anonymous.check(&mut problems));
        problems.none_or(Self { issuers, anonymous })
    }
}

impl AnonymousConfig {
    fn check(self, problems: &mut Problems) -> Anonymous {
        if !self.enabled && !self.conditions.is_empty() {
            problems.invalid("anonymous.conditions", "", "enabled should be set to true when conditions are defined");
        }
        let paths = self.conditions.into_iter().map(|condition| condition.path).collect();
        Anonymous { enabled: self.enabled, paths }
    }
}

impl IssuerConfig {
    fn check(&self, path: &str, own: &[String], problems: &mut Problems) {
        if self.url.is_empty() {
            problems.required(format!("{path}.url"), "URL is required");
        } else {
            if own.contains(&self.url) {
                let what = format!("URL must not overlap with disallowed issuers: {own:?}");
                problems.invalid(format!("{path}.url"), &self.url, &what);
            }
            check_url(&format!("{path}.url"), &self.url, problems);
        }
        if !self.discovery_url.is_empty() {
            let field = format!("{path}.discoveryURL");
            if self.url.trim_end_matches('/') == self.discovery_url.trim_end_matches('/') {
                problems.invalid(field.as_str(), &self.discovery_url, "discoveryURL must be different from URL");
            }
            check_url(&field, &self.discovery_url, problems);
        }
        self.check_audiences(path, problems);
        if !self.certificate_authority.is_empty() {
            use rustls_pki_types::pem::PemObject as _;
            let pem = self.certificate_authority.as_bytes();
            let mut certificates = rustls_pki_types::CertificateDer::pem_slice_iter(pem);
            if certificates.next().is_none_or(|first| first.is_err()) {
                let field = format!("{path}.certificateAuthority");
                problems.invalid(field, "<omitted>", "data does not contain any valid RSA or ECDSA certificates");
            }
        }
        if !self.egress_selector_type.is_empty() {
            let field = format!("{path}.egressSelectorType");
            problems.invalid(field, &self.egress_selector_type, "masters have no egress selectors");
        }
    }

    fn check_audiences(&self, path: &str, problems: &mut Problems) {
        let field = format!("{path}.audiences");
        if self.audiences.is_empty() {
            problems.required(field.as_str(), &format!("at least one {field} is required"));
        }
        for (index, audience) in self.audiences.iter().enumerate() {
            let field = format!("{field}[{index}]");
            if audience.is_empty() {
                problems.required(field.as_str(), "audience can't be empty");
            }
            if self.audiences[..index].contains(audience) {
                problems.duplicate(field, audience);
            }
        }
        let (field, policy) = (format!("{path}.audienceMatchPolicy"), self.audience_match_policy.as_str());
        if self.audiences.len() > 1 && policy != "MatchAny" {
            problems.invalid(field, policy, "audienceMatchPolicy must be MatchAny for multiple audiences");
        } else if !matches!(policy, "" | "MatchAny") {
            problems.invalid(field, policy, "audienceMatchPolicy must be empty or MatchAny for single audience");
        }
    }

    fn issuer(self, claims: Claims) -> Issuer {
        let discovery_url = if self.discovery_url.is_empty() { discovery_url(&self.url) } else { self.discovery_url };
        Issuer {
            provider: Provider { issuer: self.url, discovery_url, algorithms: Algorithm::all() },
            authority: Some(self.certificate_authority).filter(|pem| !pem.is_empty()),
            claims: Arc::new(claims),
        }
    }
}

fn check_url(field: &str, url: &str, problems: &mut Problems) {
    // Go would parse these, but no request could be sent to them.
    let is_usable = |parts: &UrlParts<'_>| !url.contains(' ') && (parts.scheme != "https" || !parts.host.is_empty());
    let Some(parts) = UrlParts::parse(url).ok().filter(is_usable) else {
        problems.invalid(field, url, "is not a URL");
        return;
    };
    for (wrong, detail) in [
        (parts.scheme != "https", "URL scheme must be https"),
        (parts.user.is_some(), "URL must not contain a username or password"),
        (!parts.query.is_empty(), "URL must not contain a query"),
        (!parts.fragment.is_empty(), "URL must not contain a fragment"),
    ] {
        if wrong {
            problems.invalid(field, url, detail);
        }
    }
}
