//! The shape of the receivers file.

use barque_admin::findings::Severity;
use barque_config::ConfigError;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    pub cluster: Option<String>,
    pub heartbeat: Option<String>,
    #[serde(default)]
    pub receivers: Vec<ReceiverConfig>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReceiverConfig {
    pub name: String,
    #[serde(default)]
    pub min_severity: MinSeverity,
    #[serde(default)]
    pub applications: bool,
    #[serde(default)]
    pub grouped: bool,
    pub webhook: Option<HttpConfig>,
    pub slack: Option<HttpConfig>,
    pub text: Option<HttpConfig>,
    pub email: Option<EmailConfig>,
}

/// [`Severity`] itself would read a misspelled name as `warning`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MinSeverity {
    #[default]
    Info,
    Warning,
    Critical,
}

impl MinSeverity {
    pub fn severity(&self) -> Severity {
        match self {
            Self::Info => Severity::Info,
            Self::Warning => Severity::Warning,
            Self::Critical => Severity::Critical,
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HttpConfig {
    pub url: String,
    pub bearer_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EmailConfig {
    pub server: String,
    #[serde(default)]
    pub tls: TlsMode,
    pub username: Option<String>,
    pub password: Option<String>,
    pub from: String,
    pub to: Vec<String>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    #[default]
    Starttls,
    Implicit,
    None,
}

/// The line and the reason. The reader quotes unknown names, but in `{password:abc}` the secret is such a name.
pub fn describe(error: &ConfigError) -> String {
    let detail = error.detail();
    let unknown = [("unknown field `", "key"), ("unknown variant `", "value")];
    let Some((_, what)) = unknown.into_iter().find(|(sign, _)| detail.contains(*sign)) else { return detail };
    let line = detail.split_inclusive(": ").next().filter(|start| start.starts_with("line ")).unwrap_or_default();
    let advice = detail.rfind(", expected ").max(detail.rfind("; did you mean ")).map_or("", |at| &detail[at..]);
    format!("{line}unknown {what}{advice}")
}
