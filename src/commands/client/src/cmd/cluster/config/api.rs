//! The requests of `barque cluster config`.

use barque_admin::call::CallError;
use barque_admin::remote::Remote;
use barque_admin::routes::GetSettings;
use barque_admin::settings::Overview;
use barque_config::cluster_settings::ClusterSettings;

pub type Version = barque_admin::settings::Version<ClusterSettings>;

pub const LATEST: GetSettings = GetSettings { history: false, secrets: false };

/// The table of routes does not know the type of the settings.
pub async fn overview(remote: &Remote, route: GetSettings) -> Result<Overview<ClusterSettings>, CallError> {
    serde_json::from_value(remote.call(route).await?.json).map_err(|error| remote.malformed(error))
}

/// The latest version, with its secrets hidden; version 0 if there is none.
pub async fn latest(remote: &Remote) -> Result<Version, CallError> {
    Ok(overview(remote, LATEST).await?.versions.pop().unwrap_or_default())
}
