//! The requests of `barque cluster config`.

use barque_admin::remote::{Remote, RemoteError};
use barque_admin::settings::{Overview, PATH};
use barque_config::cluster_settings::ClusterSettings;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::SettingsError;

pub type Version = barque_admin::settings::Version<ClusterSettings>;

/// A POST of the body, or without one a GET.
pub async fn request<T: DeserializeOwned>(
    remote: &Remote,
    path: &str,
    body: Option<&Value>,
) -> Result<T, SettingsError> {
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let response = match remote.json(method, path, body).await {
        Err(RemoteError::Refused { code: 404, .. }) => return Err(SettingsError::TooOld),
        response => response?,
    };
    let server = remote.responder().to_owned();
    Ok(serde_json::from_value(response).map_err(|error| RemoteError::Answer { server, problem: error.to_string() })?)
}

pub async fn overview(remote: &Remote, query: &str) -> Result<Overview<ClusterSettings>, SettingsError> {
    request(remote, &format!("{PATH}{query}"), None).await
}

/// The latest version, with its secrets hidden; version 0 if there is none.
pub async fn latest(remote: &Remote) -> Result<Version, SettingsError> {
    Ok(overview(remote, "").await?.versions.pop().unwrap_or_default())
}
