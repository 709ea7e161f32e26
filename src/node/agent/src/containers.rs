//! Containers that a drill hits: masters that run in Docker. This lies here
//! because no other crate speaks with the engine.

use std::collections::HashMap;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_config::AgentError;
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerInspectResponse, EndpointSettings, NetworkConnectRequest, NetworkDisconnectRequest};
use bollard::query_parameters::{InspectContainerOptions, KillContainerOptionsBuilder};
use futures::StreamExt as _;

use crate::engine;

/// How long a container may take to end before it is started again.
const END_DEADLINE: Duration = Duration::from_secs(90);

/// A running container.
#[derive(Debug, Clone, Default)]
pub struct Container {
    /// Id.
    pub id: String,
    /// Name.
    pub name: String,
    /// Labels.
    pub labels: HashMap<String, String>,
}

/// How a container was made, as far as it matters for bringing it back.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// By the networks' names.
    networks: HashMap<String, EndpointSettings>,
    /// Whether the engine removes it when it ends (`--rm`).
    pub vanishes: bool,
}

impl Settings {
    /// Whether there is a cable to pull. Nobody leaves the machine's own network,
    /// and who shares another container's has none.
    pub fn has_cable(&self) -> bool {
        !self.networks.is_empty() && !self.networks.contains_key("host")
    }
}

/// A connection to the engine.
pub struct Containers {
    docker: Docker,
    socket: String,
}

impl Containers {
    /// Connects.
    ///
    /// # Errors
    /// When no engine answers there; so with all that follows, and when it refuses.
    pub async fn open(socket: &str) -> Result<Self, AgentError> {
        Ok(Self { docker: engine::connect(socket).await?, socket: socket.to_owned() })
    }

    fn failed(&self, source: Error) -> AgentError {
        AgentError::Engine { socket: self.socket.clone(), source: Box::new(source) }
    }

    /// All that run.
    pub async fn running(&self) -> Result<Vec<Container>, AgentError> {
        let all = self.docker.list_containers(None).await.map_err(|error| self.failed(error))?;
        let container = |summary: bollard::models::ContainerSummary| {
            // Links add names of the form /other/name.
            let names = summary.names.unwrap_or_default();
            let name = names.iter().filter_map(|name| name.strip_prefix('/')).find(|name| !name.contains('/'));
            let name = name.unwrap_or_default().to_owned();
            Some(Container { id: summary.id?, name, labels: summary.labels.unwrap_or_default() })
        };
        Ok(all.into_iter().filter_map(container).collect())
    }

    async fn inspect(&self, id: &str) -> Result<ContainerInspectResponse, AgentError> {
        let inspect = self.docker.inspect_container(id, None::<InspectContainerOptions>).await;
        inspect.map_err(|error| self.failed(error))
    }

    /// How a container was made, and which networks it is in now.
    pub async fn settings(&self, id: &str) -> Result<Settings, AgentError> {
        let inspect = self.inspect(id).await?;
        let vanishes = inspect.host_config.and_then(|host| host.auto_remove).unwrap_or(false);
        let networks = inspect.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
        // The rest says what came of it, and would be refused or ignored.
        let asked = |settings: EndpointSettings| EndpointSettings {
            ipam_config: settings.ipam_config,
            links: settings.links,
            aliases: settings.aliases,
            driver_opts: settings.driver_opts,
            gw_priority: settings.gw_priority,
            ..EndpointSettings::default()
        };
        let networks = networks.into_iter().map(|(name, settings)| (name, asked(settings))).collect();
        Ok(Settings { networks, vanishes })
    }

    /// Sends a signal. SIGKILL is answered when the container has ended.
    pub async fn signal(&self, id: &str, signal: &str) -> Result<(), AgentError> {
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        self.docker.kill_container(id, Some(options)).await.map_err(|error| self.failed(error))
    }

    /// How long ago a container ended.
    pub async fn ended_ago(&self, id: &str) -> Result<Duration, AgentError> {
        let ended = self.inspect(id).await?.state.and_then(|state| state.finished_at);
        let ended = ended.and_then(|ended| ended.parse::<Timestamp>().ok()).filter(|ended| ended.as_second() > 0);
        let ago = ended.map(|ended| World::system().now().duration_since(ended));
        Ok(ago.and_then(|ago| Duration::try_from(ago).ok()).unwrap_or_default())
    }

    /// Starts a container again, as soon as it has ended.
    pub async fn start(&self, id: &str) -> Result<(), AgentError> {
        let mut end = Box::pin(self.docker.wait_container(id, None));
        // Exit codes count as errors here; if something is really wrong the start
        // fails as well.
        let _ = tokio::time::timeout(END_DEADLINE, end.next()).await;
        self.docker.start_container(id, None).await.map(drop).map_err(|error| self.failed(error))
    }

    /// Lets a container stand still.
    pub async fn pause(&self, id: &str) -> Result<(), AgentError> {
        self.docker.pause_container(id).await.map_err(|error| self.failed(error))
    }

    /// Lets it go on.
    pub async fn unpause(&self, id: &str) -> Result<(), AgentError> {
        self.docker.unpause_container(id).await.map_err(|error| self.failed(error))
    }

    /// Takes a container out of its networks.
    pub async fn disconnect(&self, id: &str, settings: &Settings) -> Result<(), AgentError> {
        for network in settings.networks.keys() {
            let request = NetworkDisconnectRequest { container: id.to_owned(), force: None };
            self.docker.disconnect_network(network, request).await.map_err(|error| self.failed(error))?;
        }
        Ok(())
    }

    /// Puts a container back into those that it is not in, with the same fixed
    /// addresses and names.
    pub async fn connect(&self, id: &str, settings: &Settings) -> Result<(), AgentError> {
        let present = self.settings(id).await?.networks;
        for (network, endpoint) in &settings.networks {
            if !present.contains_key(network) {
                let endpoint_config = Some(endpoint.clone());
                let request = NetworkConnectRequest { container: id.to_owned(), endpoint_config };
                self.docker.connect_network(network, request).await.map_err(|error| self.failed(error))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_has_a_network_of_its_own_has_a_cable() {
        let has_cable = |names: &[&str]| {
            let networks = names.iter().map(|name| ((*name).to_owned(), EndpointSettings::default())).collect();
            Settings { networks, vanishes: false }.has_cable()
        };
        assert!(has_cable(&["bridge"]) && has_cable(&["a", "b"]));
        assert!(!has_cable(&["host"]), "the machine's");
        assert!(!has_cable(&[]), "another container's");
    }
}
