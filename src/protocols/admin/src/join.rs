//! Requests and responses of `/barque/v1/join`.

use std::net::{IpAddr, SocketAddr};

use barque_model::member::MemberRole;
use barque_settings::{
    ConfigError, Defaults, FailoverConfig, IngressConfig, LoadBalancersConfig, PodNetworksConfig, ServicesConfig,
    VolumesConfig, WireGuardConfig,
};
use serde::{Deserialize, Serialize};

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
    /// The cluster's network settings; older masters send none.
    #[serde(default)]
    pub networks: ClusterNetworks,
    /// The settings that live in the cluster, if it has any; not for witnesses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<serde_json::Value>,
}

/// The network settings that all masters must share. A joining master declares
/// that it adopts them with the query parameter `networks=true`, and the latest
/// generation of defaults that it knows with `defaults=N`.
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
    /// The generation of default settings.
    #[serde(default)]
    pub defaults: Defaults,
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
    /// The cluster's default for `upgrades.enabled`; older masters send none.
    #[serde(default)]
    pub upgrades_enabled: bool,
}
