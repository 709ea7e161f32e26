//! The options since 0.4.0 as a struct of their own. It has them all, so that its users can read a new cluster's settings.

use barque_input::{Problem, from_value};
use barque_settings::{ConfigError, extensions, generations};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ceph::CephConfig;
use crate::identities::IdentitiesConfig;
use crate::images::ImagesConfig;
use crate::master::MasterConfig;
use crate::nodes::NodesConfig;
use crate::notifications::NotificationsConfig;
use crate::ports::PortsConfig;
use crate::releases::ReleasesConfig;
use crate::server::ServerConfig;
use crate::teams::TeamsConfig;
use crate::traefik::TraefikConfig;

/// The options that [`ServerConfig`] and its sections lack. The default of each
/// is what a running cluster did before the option existed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Extensions {
    /// Whether replicas spread again over zones that have recovered.
    #[serde(rename = "failover.rebalance")]
    pub rebalance: Option<bool>,
    /// Whether a replaceable Pod that cannot start, or whose node cannot run it, is replaced on another node.
    #[serde(rename = "failover.replaceStuckPods")]
    pub replace_stuck_pods: Option<bool>,
    /// Whether an unfit master closes its clients' connections, besides ending their watches.
    #[serde(rename = "failover.drainUnfitMasters")]
    pub drain_unfit_masters: Option<bool>,
    /// The Ceph behind the StorageClass `ceph`.
    #[serde(rename = "volumes.ceph")]
    pub ceph: Option<CephConfig>,
    /// Copies and pins of images.
    pub images: ImagesConfig,
    /// What joining nodes get.
    pub nodes: NodesConfig,
    /// Where findings are sent.
    pub notifications: NotificationsConfig,
    /// What `barque apply` does and checks.
    pub releases: ReleasesConfig,
    /// How isolated namespaces share the cluster.
    pub teams: TeamsConfig,
    /// What the ingress add-on serves and refuses.
    pub traefik: TraefikConfig,
    /// Where nodes serve published ports.
    pub ports: PortsConfig,
    /// Who the built-in components are to admission and audit.
    pub identities: IdentitiesConfig,
}

impl Extensions {
    /// What a joining master declares in place of its generation of defaults.
    pub const GENERATION: u8 = generations::LATEST;

    /// What a new cluster gets in its settings.
    pub fn for_new_cluster() -> Self {
        Self {
            rebalance: Some(true),
            replace_stuck_pods: Some(true),
            drain_unfit_masters: Some(true),
            images: ImagesConfig {
                copy_between_nodes: Some(true),
                pin_compose_projects: Some(true),
                back_up: Some(true),
                collect_garbage: Some(true),
            },
            nodes: NodesConfig { mount_namespaces: Some(true) },
            releases: ReleasesConfig { strict: Some(true) },
            teams: TeamsConfig { wildcards_own_names: Some(true) },
            traefik: TraefikConfig { strict: Some(true), internal_guards: Some(true) },
            ports: PortsConfig { all_addresses: Some(true) },
            identities: IdentitiesConfig { kubernetes: Some(true) },
            ..Self::default()
        }
    }

    /// Whether `failover.rebalance` is on.
    pub fn rebalances(&self) -> bool {
        self.rebalance == Some(true)
    }

    /// Whether `failover.replaceStuckPods` is on.
    pub fn replaces_stuck_pods(&self) -> bool {
        self.replace_stuck_pods == Some(true)
    }

    /// Whether `failover.drainUnfitMasters` is on.
    pub fn drains_unfit_masters(&self) -> bool {
        self.drain_unfit_masters == Some(true)
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), ConfigError> {
        Ok(())
    }

    /// Reads the document of a master's file, or of an [`Overlay`](crate::Overlay).
    pub fn parse<T: DeserializeOwned>(document: Value) -> Result<(T, Self), Problem> {
        extensions::parse(document, from_value)
    }

    /// The document of a file with `config` and these options.
    pub fn document(&self, config: &impl Serialize) -> Value {
        extensions::document(config, self)
    }

    /// The place of each option or section in the file.
    pub fn names() -> impl Iterator<Item = &'static str> {
        static NAMES: std::sync::LazyLock<Vec<String>> =
            std::sync::LazyLock::new(|| extensions::names::<Extensions>().collect());
        NAMES.iter().map(String::as_str)
    }

    /// These options of a whole configuration.
    pub fn of(config: &MasterConfig) -> Self {
        Self {
            drain_unfit_masters: config.drain_unfit_masters,
            rebalance: config.rebalance,
            replace_stuck_pods: config.replace_stuck_pods,
            ceph: config.ceph.clone(),
            images: config.images,
            nodes: config.nodes,
            notifications: config.notifications.clone(),
            releases: config.releases,
            teams: config.teams,
            traefik: config.traefik,
            ports: config.ports,
            identities: config.identities,
        }
    }

    /// The whole configuration with these options.
    pub fn with(&self, base: ServerConfig) -> MasterConfig {
        MasterConfig {
            base,
            drain_unfit_masters: self.drain_unfit_masters,
            rebalance: self.rebalance,
            replace_stuck_pods: self.replace_stuck_pods,
            ceph: self.ceph.clone(),
            images: self.images,
            nodes: self.nodes,
            notifications: self.notifications.clone(),
            releases: self.releases,
            teams: self.teams,
            traefik: self.traefik,
            ports: self.ports,
            identities: self.identities,
        }
    }
}
