//! Whether a cluster is older than 0.4.0, which began to give new teams load balancers and node ports.

use barque_admin::call::CallError;
use barque_admin::remote::Remote;
use barque_admin::routes::GetSettings;
use serde_json::Value;

/// Every cluster since 0.4.0 is created with these settings. Turning one off leaves it stored.
const INITIAL_SETTINGS: [(&str, &str); 7] = [
    ("failover", "drainUnfitMasters"),
    ("failover", "rebalance"),
    ("failover", "replaceStuckPods"),
    ("images", "copyBetweenNodes"),
    ("images", "pinComposeProjects"),
    ("nodes", "mountNamespaces"),
    ("releases", "strict"),
];

pub async fn is_older(remote: &Remote) -> Result<bool, CallError> {
    let overview = remote.call(GetSettings { history: false, secrets: false }).await?.body;
    Ok(overview.versions.last().is_none_or(|latest| lacks_initial_settings(&latest.settings)))
}

fn lacks_initial_settings(settings: &Value) -> bool {
    INITIAL_SETTINGS.into_iter().any(|(section, option)| settings[section][option].is_null())
}

#[cfg(test)]
mod tests {
    use barque_config::cluster_settings::ClusterSettings;
    use serde_json::json;

    use super::*;

    #[test]
    fn one_option_does_not_change_the_generation() {
        let mut new = json!(ClusterSettings::for_new_cluster());
        new["releases"]["strict"] = json!(false);
        assert!(!lacks_initial_settings(&new));
        assert!(lacks_initial_settings(&json!({"releases": {"strict": true}})));
    }
}
