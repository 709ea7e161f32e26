//! Requests and responses of `/barque/v1/join`.

use std::net::{IpAddr, SocketAddr};

use barque_config::{
    ConfigError, FailoverConfig, IngressConfig, LoadBalancersConfig, PodNetworksConfig, ServicesConfig, VolumesConfig,
    WireGuardConfig,
};
use barque_model::member::MemberRole;
use serde::{Deserialize, Serialize};

/// The version of the join protocol, which a joining member sends as the parameter `defaults`. A master refuses a
/// lower one, whose sender would take unset options for off.
pub const PROTOCOL_VERSION: u8 = 8;

/// What a joining machine asks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Asked {
    /// Id of the token.
    pub token_id: String,
    /// Its secret.
    pub token_secret: String,
    /// Name of the new member.
    pub name: String,
    /// `host:port` of its cluster listener.
    pub address: String,
    /// Its failure zone.
    pub zone: String,
    /// Names and addresses under which it is reached.
    pub names: Vec<String>,
    /// A certificate request (PEM): its key counts, what it says does not.
    pub request: String,
    /// The name of the dead machine that it replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace: Option<String>,
}

/// What it gets.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Admitted {
    /// Its id.
    pub id: u64,
    /// What it is.
    pub role: MemberRole,
    /// The cluster's id.
    pub cluster_id: String,
    /// Its certificate, PEM.
    pub certificate: String,
    /// The authority's certificates, PEM.
    pub authority: String,
    /// The authority's key; not for witnesses.
    pub authority_key: Option<String>,
    /// The key that signs tokens of service accounts; not for witnesses.
    pub service_account_key: Option<String>,
    /// Keys of what is stored; not for witnesses, which have their own.
    pub encryption_keys: Option<String>,
    /// The front proxy's certificate; not for witnesses.
    pub front_proxy: Option<FrontProxyFiles>,
    /// The cluster's network settings.
    pub networks: ClusterNetworks,
    /// The settings that live in the cluster, if it has any; not for witnesses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<serde_json::Value>,
    /// Whether the admitting master has `upgrades.enabled`. Masters of 0.6.0 do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrades_enabled: Option<bool>,
}

/// The network settings that all masters must share.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterNetworks {
    /// The `podNetworks` section.
    pub pod_networks: PodNetworksConfig,
    /// The `services` section.
    pub services: ServicesConfig,
    /// The `loadBalancers` section.
    #[serde(default)]
    pub load_balancers: LoadBalancersConfig,
    /// The API's virtual IP.
    #[serde(default)]
    pub vip: Option<IpAddr>,
    /// Only from a master of 0.6.0: the `defaults` of its file, for `barque_config::migrate::master`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defaults: Option<u8>,
    /// The `ingress` section.
    #[serde(default)]
    pub ingress: IngressConfig,
    /// The `volumes` section.
    #[serde(default, skip_serializing_if = "VolumesConfig::is_default")]
    pub volumes: VolumesConfig,
    /// The `failover` section.
    #[serde(default)]
    pub failover: FailoverConfig,
    /// The `wireguard` section.
    #[serde(default, skip_serializing_if = "WireGuardConfig::is_unset")]
    pub wireguard: WireGuardConfig,
}

impl ClusterNetworks {
    /// The API's addresses that every master's certificate contains.
    pub fn api_addresses(&self) -> impl Iterator<Item = String> {
        self.services.api_address().into_iter().chain(self.vip.map(|vip| vip.to_string()))
    }

    /// Checks the pools and the API's virtual IP for a master with this
    /// `cluster.advertise` and `api.listen`.
    ///
    /// # Errors
    /// As [`LoadBalancersConfig::check`].
    pub fn check_virtual_ips(&self, advertise: &str, listen: SocketAddr) -> Result<(), ConfigError> {
        self.load_balancers.check(self.vip, &self.pod_networks.settings(&self.services)?, advertise, listen)
    }
}

/// The front proxy's certificate, PEM.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FrontProxyFiles {
    /// Its authority.
    pub ca: String,
    /// The authority's key, with which each master renews the certificate.
    pub ca_key: Option<String>,
    /// The certificate.
    pub certificate: String,
    /// Its key.
    pub key: String,
}

/// What a joining node asks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeAsked {
    /// Id of the token.
    pub token_id: String,
    /// Its secret.
    pub token_secret: String,
    /// Name of the new node.
    pub name: String,
    /// Names and addresses under which it is reached.
    pub names: Vec<String>,
    /// A certificate request (PEM).
    pub request: String,
    /// The name of the dead machine that it replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace: Option<String>,
}

/// What it gets.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeAdmitted {
    /// Its certificate, PEM.
    pub certificate: String,
    /// The authority's certificates, PEM.
    pub authority: String,
    /// Where masters take sessions (`host:port`).
    pub masters: Vec<String>,
    /// Whether the admitting master has `upgrades.enabled`.
    pub upgrades_enabled: bool,
    /// Says `nodes.mountNamespaces` in the form that nodes and masters of 0.6.0 know; see [`Self::defaults_for`].
    pub defaults: u8,
}

impl NodeAdmitted {
    /// The lowest `defaults` with which an agent of 0.6.0 has mount namespaces.
    const WITH_MOUNT_NAMESPACES: u8 = 5;

    /// The value of [`Self::defaults`] in a cluster with this `nodes.mountNamespaces`.
    pub fn defaults_for(mounts_namespaces: bool) -> u8 {
        if mounts_namespaces { Self::WITH_MOUNT_NAMESPACES } else { Self::WITH_MOUNT_NAMESPACES - 1 }
    }

    /// The node's `mountNamespaces`.
    pub fn mounts_namespaces(&self) -> bool {
        self.defaults >= Self::WITH_MOUNT_NAMESPACES
    }
}
