//! A master's whole configuration; see "Add an option" in docs/ARCHITECTURE.md.

use std::ops::{Deref, DerefMut};

use barque_input::Problem;
use barque_settings::VolumesConfig;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ceph::CephConfig;
use crate::file::{self, Failover, MasterFile, Volumes};
use crate::identities::IdentitiesConfig;
use crate::images::ImagesConfig;
use crate::nodes::NodesConfig;
use crate::notifications::NotificationsConfig;
use crate::ports::PortsConfig;
use crate::releases::ReleasesConfig;
use crate::server::ServerConfig;
use crate::teams::TeamsConfig;
use crate::traefik::TraefikConfig;

/// A master's configuration (`barque server --config FILE`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "MasterFile", into = "MasterFile")]
pub struct MasterConfig {
    /// The options of 0.3.0, to which this type dereferences.
    pub base: ServerConfig,
    /// Whether replicas spread again over zones that have recovered.
    pub rebalance: Option<bool>,
    /// Whether a replaceable Pod that cannot start, or whose node cannot run it, is replaced on another node.
    pub replace_stuck_pods: Option<bool>,
    /// Whether an unfit master closes its clients' connections, besides ending their watches.
    pub drain_unfit_masters: Option<bool>,
    /// The Ceph behind the StorageClass `ceph`.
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

impl MasterConfig {
    /// Reads the document of a file, without checking the result.
    pub fn parse(document: Value) -> Result<Self, Problem> {
        file::parse(document)
    }

    /// The document of a file. Options that earlier versions lack are left out unless they are set.
    pub fn document(&self) -> Value {
        // Only a path that is not text cannot be encoded, and a configuration file is text.
        serde_json::to_value(self).unwrap_or_default()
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
}

impl Deref for MasterConfig {
    type Target = ServerConfig;

    fn deref(&self) -> &ServerConfig {
        &self.base
    }
}

impl DerefMut for MasterConfig {
    fn deref_mut(&mut self) -> &mut ServerConfig {
        &mut self.base
    }
}

impl From<ServerConfig> for MasterConfig {
    fn from(base: ServerConfig) -> Self {
        Self {
            base,
            rebalance: None,
            replace_stuck_pods: None,
            drain_unfit_masters: None,
            ceph: None,
            images: ImagesConfig::default(),
            nodes: NodesConfig::default(),
            notifications: NotificationsConfig::default(),
            releases: ReleasesConfig::default(),
            teams: TeamsConfig::default(),
            traefik: TraefikConfig::default(),
            ports: PortsConfig::default(),
            identities: IdentitiesConfig::default(),
        }
    }
}

/// Converts from and to the file's layout, given the fields that it shares with [`ServerConfig`].
macro_rules! conversions {
    ($($shared:ident)*) => {
        impl From<MasterFile> for MasterConfig {
            fn from(file: MasterFile) -> Self {
                let (failover, volumes) = (file.failover.base(), VolumesConfig { nfs: file.volumes.nfs });
                Self {
                    base: ServerConfig { $($shared: file.$shared,)* failover, volumes },
                    drain_unfit_masters: file.failover.drain_unfit_masters,
                    rebalance: file.failover.rebalance,
                    replace_stuck_pods: file.failover.replace_stuck_pods,
                    ceph: file.volumes.ceph,
                    images: file.images,
                    nodes: file.nodes,
                    notifications: file.notifications,
                    releases: file.releases,
                    teams: file.teams,
                    traefik: file.traefik,
                    ports: file.ports,
                    identities: file.identities,
                }
            }
        }

        impl From<MasterConfig> for MasterFile {
            fn from(config: MasterConfig) -> Self {
                Self {
                    $($shared: config.base.$shared,)*
                    failover: Failover {
                        drain_unfit_masters: config.drain_unfit_masters,
                        rebalance: config.rebalance,
                        replace_stuck_pods: config.replace_stuck_pods,
                        ..Failover::new(&config.base.failover)
                    },
                    volumes: Volumes { nfs: config.base.volumes.nfs, ceph: config.ceph },
                    images: config.images,
                    nodes: config.nodes,
                    notifications: config.notifications,
                    releases: config.releases,
                    teams: config.teams,
                    traefik: config.traefik,
                    ports: config.ports,
                    identities: config.identities,
                }
            }
        }
    };
}

conversions! {
    id name data_dir zone role api connections cluster members leadership tls front_proxy auth admission duties
    scheduler log tracing timings defaults fencing services pod_networks wireguard load_balancers vip ingress acme
    publish address_hook autoscaling storage upgrades audit backup
}
