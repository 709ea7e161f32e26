//! Released ways to start an agent, as adapters to [`Agent::serve`].

use barque_node_client::{NodeConfig, Options};
use barque_settings::AgentError;
use barque_settings::extensions::AgentExtensions;
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;

impl Agent {
    /// As [`Agent::serve`], with only the options of 0.3.0.
    pub async fn run(options: Options, shutdown: CancellationToken) -> Result<(), AgentError> {
        Self::serve(options.into(), shutdown).await
    }

    /// As [`Agent::serve`], with the configuration in two parts.
    pub async fn run_extended(
        options: Options,
        extensions: AgentExtensions,
        shutdown: CancellationToken,
    ) -> Result<(), AgentError> {
        Self::serve(join(options, extensions), shutdown).await
    }
}

fn join(options: Options, extensions: AgentExtensions) -> NodeConfig {
    let mut config = NodeConfig::from(options);
    (config.mount_namespaces, config.provider_id) = (extensions.mount_namespaces, extensions.provider_id);
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_parts_reach_the_agent() {
        let later = serde_json::json!({"mountNamespaces": true, "providerID": "p"});
        let config = join(Options { max_pods: 3, ..Options::default() }, serde_json::from_value(later).unwrap());
        assert_eq!(
            (config.options.max_pods, config.mount_namespaces, config.provider_id.as_deref()),
            (3, true, Some("p"))
        );
    }
}
