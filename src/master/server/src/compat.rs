//! Released ways to start a master, as adapters to [`start`].

use barque_config::cluster_settings::ClusterSettings;
use barque_config::{Extensions, ServerConfig};
use barque_master_core::error::ServerError;
use barque_settings_rollout::{ExtendedLoader, Loaded, Loader};

use crate::server::start;

/// As [`run_with_settings`], with a configuration that the cluster's settings do not change.
pub async fn run(config: ServerConfig) -> Result<(), ServerError> {
    let fixed = config.clone();
    let loader = move |_: &ClusterSettings| Ok(Loaded { config: fixed.clone(), overridden: Vec::new() });
    run_with_settings(config, Box::new(loader)).await
}

/// As [`start`], with only the options of 0.3.0.
pub async fn run_with_settings(config: ServerConfig, loader: Loader) -> Result<(), ServerError> {
    let extended = move |settings: &ClusterSettings| Ok((loader(settings)?, Extensions::default()));
    run_extended(config, Extensions::default(), Box::new(extended)).await
}

/// As [`start`], with the configuration in two parts.
pub async fn run_extended(
    config: ServerConfig,
    extensions: Extensions,
    loader: ExtendedLoader,
) -> Result<(), ServerError> {
    let reload = move |settings: &ClusterSettings| {
        loader(settings).map(|(loaded, later)| (later.with(loaded.config), loaded.overridden))
    };
    start(extensions.with(config), Box::new(reload)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_released_start_gets_as_far_as_its_data_directory() {
        let config = serde_json::json!({
            "id": 1, "name": "m1", "dataDir": "/dev/null/data", "api": {"listen": "127.0.0.1:0"},
            "cluster": {"listen": "127.0.0.1:0"}, "tls": {"ca": "a", "certificate": "b", "key": "c"},
        });
        let error = Box::pin(run(serde_json::from_value(config).unwrap())).await.unwrap_err();
        assert!(format!("{error:?}").contains("/dev/null/data"), "{error:?}");
    }
}
