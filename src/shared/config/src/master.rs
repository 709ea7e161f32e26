//! Views of a master's configuration. `barque_config::ServerConfig` implements them,
//! so that a crate can read its part without depending on every other component.

use std::net::SocketAddr;
use std::ops::Deref;
use std::path::Path;

use crate::auth::RequestHeaderConfig;
use crate::load_balancers::LoadBalancersConfig;
use crate::pod_networks::PodNetworksConfig;
use crate::services::ServicesConfig;
use crate::tls::{FrontProxyConfig, TlsConfig};

/// What loading and renewing a master's certificates needs.
pub trait CertificateSettings {
    /// `dataDir`.
    fn data_dir(&self) -> &Path;
    /// `tls`.
    fn tls(&self) -> &TlsConfig;
    /// `frontProxy`.
    fn front_proxy(&self) -> Option<&FrontProxyConfig>;
    /// `auth.requestHeader`.
    fn request_header(&self) -> Option<&RequestHeaderConfig>;
}

/// Generic arguments get no deref coercion, so references and smart pointers forward.
impl<P> CertificateSettings for P
where
    P: Deref,
    P::Target: CertificateSettings,
{
    fn data_dir(&self) -> &Path {
        (**self).data_dir()
    }

    fn tls(&self) -> &TlsConfig {
        (**self).tls()
    }

    fn front_proxy(&self) -> Option<&FrontProxyConfig> {
        (**self).front_proxy()
    }

    fn request_header(&self) -> Option<&RequestHeaderConfig> {
        (**self).request_header()
    }
}

/// What the controller of LoadBalancer Services needs.
pub trait BalancerSettings: Send + Sync + 'static {
    /// Whether LoadBalancer Services get addresses, with the default filled in.
    fn is_enabled(&self) -> bool;
    /// `loadBalancers`.
    fn load_balancers(&self) -> &LoadBalancersConfig;
    /// `services`.
    fn services(&self) -> &ServicesConfig;
    /// `podNetworks`.
    fn pod_networks(&self) -> &PodNetworksConfig;
    /// `api.listen` and `cluster.listen`.
    fn listeners(&self) -> [SocketAddr; 2];
    /// The first of WireGuard's two UDP ports, while the Pod network is encrypted.
    fn wireguard_port(&self) -> Option<u16> {
        None
    }
}
