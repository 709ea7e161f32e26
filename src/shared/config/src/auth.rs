//! How clients say who they are, and who decides what they may do.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Other ways for clients to say who they are.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuthConfig {
    /// CSV file of static bearer tokens: `token,user,uid,"group1,group2"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// Whether requests of nobody are authorized like others, as
    /// `system:anonymous`, instead of refused.
    pub anonymous: bool,
    /// Whether Secrets of type `bootstrap.kubernetes.io/token` are accepted.
    pub bootstrap_tokens: bool,
    /// Tokens of service accounts.
    pub service_accounts: ServiceAccountsConfig,
    /// ID tokens of an OpenID Connect provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc: Option<OidcConfig>,
    /// A server that says who stands behind other tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_webhook: Option<TokenWebhookConfig>,
    /// An `AuthenticationConfiguration` of `apiserver.config.k8s.io/v1`:
    /// issuers of tokens, and where anonymous requests are let through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication_config: Option<PathBuf>,
    /// Proxies in front that say on whose behalf they ask.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_header: Option<RequestHeaderConfig>,
    /// Who decides what may be done.
    pub authorization: AuthorizationConfig,
}

/// Proxies in front that say on whose behalf they ask.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RequestHeaderConfig {
    /// Authority of their certificates (PEM): not the cluster's, unless names
    /// are given.
    pub ca: PathBuf,
    /// Common names of their certificates; empty for any.
    #[serde(default)]
    pub allowed_names: Vec<String>,
    /// Headers with the user's name.
    #[serde(default = "remote_user")]
    pub username_headers: Vec<String>,
    /// Headers with the user's uid.
    #[serde(default = "remote_uid")]
    pub uid_headers: Vec<String>,
    /// Headers with the user's groups.
    #[serde(default = "remote_group")]
    pub group_headers: Vec<String>,
    /// Beginnings of headers with what else is known of the user.
    #[serde(default = "remote_extra")]
    pub extra_header_prefixes: Vec<String>,
}

fn remote_user() -> Vec<String> {
    vec!["X-Remote-User".to_owned()]
}

fn remote_uid() -> Vec<String> {
    vec!["X-Remote-Uid".to_owned()]
}

fn remote_group() -> Vec<String> {
    vec!["X-Remote-Group".to_owned()]
}

fn remote_extra() -> Vec<String> {
    vec!["X-Remote-Extra-".to_owned()]
}

/// ID tokens of an OpenID Connect provider.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OidcConfig {
    /// The provider: `iss` of its tokens, an `https` URL.
    pub issuer_url: String,
    /// What `aud` must contain.
    pub client_id: String,
    /// The claim that is the user's name.
    #[serde(default = "subject_claim")]
    pub username_claim: String,
    /// Put before the name; by default the issuer and `#`, unless the claim is
    /// `email`; `-` for nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username_prefix: Option<String>,
    /// The claim with the groups, "" for none.
    #[serde(default)]
    pub groups_claim: String,
    /// Put before each group.
    #[serde(default)]
    pub groups_prefix: String,
    /// Claims that must have these values.
    #[serde(default)]
    pub required_claims: BTreeMap<String, String>,
    /// Algorithms of signatures that are accepted.
    #[serde(default = "usual_algorithms")]
    pub signing_algs: Vec<String>,
    /// Authority of the provider's certificate (PEM); without it the
    /// machine's authorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

fn subject_claim() -> String {
    "sub".to_owned()
}

fn usual_algorithms() -> Vec<String> {
    vec!["RS256".to_owned()]
}

/// Version of the reviews that another server reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReviewVersion {
    /// `v1`
    #[default]
    V1,
    /// `v1beta1`
    V1beta1,
}

/// A server that says who stands behind tokens (TokenReview).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenWebhookConfig {
    /// Kubeconfig file that names it.
    pub kubeconfig: PathBuf,
    /// Seconds for which answers are remembered.
    #[serde(default = "two_minutes")]
    pub cache_seconds: u64,
    /// What it reads.
    #[serde(default)]
    pub version: ReviewVersion,
}

fn two_minutes() -> u64 {
    120
}

/// Who decides what may be done.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuthorizationConfig {
    /// `Node`, `RBAC`, `Webhook`, in the order in which they are asked.
    /// Members of `system:masters` may everything before that.
    pub modes: Vec<String>,
    /// The server that `Webhook` asks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<AuthorizationWebhookConfig>,
    /// An `AuthorizationConfiguration` of `apiserver.config.k8s.io/v1`, in
    /// place of modes and webhook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_file: Option<PathBuf>,
}

impl Default for AuthorizationConfig {
    fn default() -> Self {
        Self { modes: vec!["Node".to_owned(), "RBAC".to_owned()], webhook: None, config_file: None }
    }
}

/// A server that decides what may be done (SubjectAccessReview).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuthorizationWebhookConfig {
    /// Kubeconfig file that names it.
    pub kubeconfig: PathBuf,
    /// Seconds for which permissions are remembered.
    #[serde(default = "five_minutes")]
    pub authorized_seconds: u64,
    /// Seconds for which refusals are remembered.
    #[serde(default = "half_a_minute")]
    pub unauthorized_seconds: u64,
    /// What it reads.
    #[serde(default)]
    pub version: ReviewVersion,
}

fn five_minutes() -> u64 {
    300
}

fn half_a_minute() -> u64 {
    30
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            token_file: None,
            anonymous: false,
            bootstrap_tokens: true,
            service_accounts: ServiceAccountsConfig::default(),
            oidc: None,
            token_webhook: None,
            authentication_config: None,
            request_header: None,
            authorization: AuthorizationConfig::default(),
        }
    }
}

/// Tokens of service accounts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ServiceAccountsConfig {
    /// `iss` of new tokens; the same for all masters.
    pub issuer: String,
    /// Other issuers whose tokens are accepted.
    pub accepted_issuers: Vec<String>,
    /// Audiences that mean this cluster; empty: the issuer.
    pub audiences: Vec<String>,
    /// Where the discovery document says the keys are; "" for the issuer's
    /// own.
    pub jwks_uri: String,
    /// Private key (PEM, RSA or ECDSA) that signs, the same for all masters;
    /// without it `service-accounts.key` next to `tls.ca`, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_key: Option<PathBuf>,
    /// Further keys (PEM) whose tokens are accepted: those of the past and
    /// the future.
    pub verification_keys: Vec<PathBuf>,
    /// No token is valid for longer than this many seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_expiration_seconds: Option<i64>,
    /// Whether tokens injected into Pods live on for a year.
    pub extend_expiration: bool,
}

impl Default for ServiceAccountsConfig {
    fn default() -> Self {
        Self {
            issuer: "https://kubernetes.default.svc.cluster.local".to_owned(),
            accepted_issuers: Vec::new(),
            audiences: Vec::new(),
            jwks_uri: String::new(),
            signing_key: None,
            verification_keys: Vec::new(),
            max_expiration_seconds: None,
            extend_expiration: true,
        }
    }
}

impl RequestHeaderConfig {
    /// Checks the header names.
    pub fn check(&self) -> Result<(), String> {
        if self.username_headers.is_empty() {
            return Err("usernameHeaders must name at least one header".to_owned());
        }
        let lists = [&self.username_headers, &self.uid_headers, &self.group_headers, &self.extra_header_prefixes];
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        match lists.into_iter().flatten().find(|name| !is_name(name)) {
            Some(name) => Err(format!("{name:?} is not a valid header name")),
            None => Ok(()),
        }
    }
}
