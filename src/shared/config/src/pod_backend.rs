//! The backend of the Pod network, and the checks that apply once one is on.

use std::net::{IpAddr, SocketAddr};

use barque_model::networks::{overlap, parse_stored};
use barque_model::pod_network::{Backend, Settings};
use ipnet::IpNet;

use crate::error::ConfigError;
use crate::pod_networks::{DEFAULT_VXLAN_PORT, PodNetworksConfig};
use crate::services::ServicesConfig;

const CLUSTER_CIDRS: &str = "podNetworks.clusterCidrs";
/// The packet sizes that every host must accept (RFC 791, RFC 8200).
const MIN_MTU_IPV4: u32 = 576;
const MIN_MTU_IPV6: u32 = 1_280;
/// The largest IP packet, less VXLAN's headers.
const MAX_MTU: u32 = 65_485;
/// A node's block needs addresses for the node and for at least one Pod.
const MIN_HOST_BITS: u8 = 2;
/// Unspecified, loopback, link-local and multicast addresses.
pub(crate) const UNROUTABLE: [&str; 7] =
    ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/4", "::/64", "fe80::/10", "ff00::/8"];

pub(crate) fn invalid(option: &'static str, problem: impl Into<String>) -> ConfigError {
    ConfigError::Option { option, problem: problem.into() }
}

fn parse<'a>(option: &'static str, ranges: impl Iterator<Item = &'a str>) -> Result<Vec<IpNet>, ConfigError> {
    let one = |text: &str| parse_stored(text.trim()).map_err(|error| invalid(option, format!("{text:?}: {error}")));
    ranges.map(|text| one(text).map(|range| range.trunc())).collect()
}

impl PodNetworksConfig {
    /// Whether Barque sets up a Pod network.
    pub fn has_backend(&self) -> bool {
        self.backend != Backend::None
    }

    /// The settings that agents receive.
    ///
    /// # Errors
    /// When they cannot work; the error names the option and the cause.
    pub fn settings(&self, services: &ServicesConfig) -> Result<Settings, ConfigError> {
        services.blocks()?;
        self.options(services)?;
        if self.vxlan_port == 0 {
            return Err(invalid("podNetworks.vxlanPort", "must be between 1 and 65535"));
        }
        if self.vxlan_port != DEFAULT_VXLAN_PORT && !self.has_backend() {
            return Err(invalid("podNetworks.vxlanPort", "has no effect while podNetworks.backend is none"));
        }
        if self.mtu.is_some() && !self.has_backend() {
            return Err(invalid("podNetworks.mtu", "has no effect while podNetworks.backend is none"));
        }
        let settings = Settings {
            backend: self.backend,
            cluster_cidrs: parse(CLUSTER_CIDRS, self.cluster_cidrs.iter().map(String::as_str))?,
            service_cidrs: parse("services.clusterIpRange", services.cluster_ip_range.split(','))?,
            vxlan_port: self.vxlan_port,
            mtu: self.mtu,
            ..Settings::default()
        };
        if !self.has_backend() {
            return Ok(settings);
        }
        if !settings.cluster_cidrs.iter().any(|range| range.addr().is_ipv4()) {
            return Err(invalid(CLUSTER_CIDRS, "the Pod network needs an IPv4 range, such as 10.244.0.0/16"));
        }
        for range in &settings.cluster_cidrs {
            self.check_range(range, &settings.service_cidrs)?;
        }
        Ok(settings)
    }

    fn check_range(&self, range: &IpNet, services: &[IpNet]) -> Result<(), ConfigError> {
        if let Some(other) = services.iter().find(|other| overlap(range, other)) {
            return Err(invalid(CLUSTER_CIDRS, format!("the Pod range {range} overlaps the Service range {other}")));
        }
        if let Some(other) = UNROUTABLE.iter().find(|other| other.parse().is_ok_and(|other| overlap(range, &other))) {
            return Err(invalid(CLUSTER_CIDRS, format!("the Pod range {range} overlaps the reserved range {other}")));
        }
        let (option, mask, min_mtu) = match range {
            IpNet::V4(_) => ("podNetworks.nodeMaskSizeIpv4", self.node_mask_size_ipv4, MIN_MTU_IPV4),
            IpNet::V6(_) => ("podNetworks.nodeMaskSizeIpv6", self.node_mask_size_ipv6, MIN_MTU_IPV6),
        };
        let longest = range.max_prefix_len() - MIN_HOST_BITS;
        if mask > longest {
            return Err(invalid(option, format!("a /{mask} block has no room for Pods; use at most {longest}")));
        }
        if self.mtu.is_some_and(|mtu| !(min_mtu..=MAX_MTU).contains(&mtu)) {
            return Err(invalid("podNetworks.mtu", format!("must be between {min_mtu} and {MAX_MTU} for {range}")));
        }
        Ok(())
    }

    /// The ranges that agents route to Pods; none without a backend.
    pub fn routed_ranges<T: std::str::FromStr>(&self) -> Vec<T> {
        let routed = if self.has_backend() { self.cluster_cidrs.as_slice() } else { &[] };
        routed.iter().filter_map(|range| parse_stored(range).ok()?.to_string().parse().ok()).collect()
    }

    /// Checks a machine's address, with or without a port. Host names pass.
    ///
    /// # Errors
    /// When it lies in a range that is routed to Pods.
    pub fn check_host(&self, name: &str, address: &str) -> Result<(), ConfigError> {
        let ip = address.parse::<SocketAddr>().map(|address| address.ip()).or_else(|_| address.parse::<IpAddr>());
        let Ok(ip) = ip else { return Ok(()) };
        match self.routed_ranges::<IpNet>().iter().find(|range| range.contains(&ip)) {
            Some(range) => {
                Err(invalid(CLUSTER_CIDRS, format!("the Pod range {range} contains {ip}, the address of {name}")))
            }
            None => Ok(()),
        }
    }

    /// Compares the routed ranges with this machine's addresses and routes.
    ///
    /// # Errors
    /// When they overlap, or the kernel's tables cannot be read.
    #[cfg(feature = "machine")]
    pub async fn check_this_machine(&self) -> Result<(), ConfigError> {
        for range in self.routed_ranges::<IpNet>() {
            let problem = match barque_network::ranges::overlap_with_host(&[range]).await {
                Ok(None) => continue,
                Ok(Some(what)) => format!("the Pod range overlaps this machine's network: {what}"),
                Err(error) => format!("cannot read this machine's routes: {}", barque_process::errors::chain(&error)),
            };
            return Err(invalid(CLUSTER_CIDRS, problem));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(options: &str) -> PodNetworksConfig {
        serde_yaml::from_str(&format!("{{{options}}}")).unwrap()
    }

    #[test]
    fn bad_settings_name_their_cause() {
        for (backend, ranges, more, cause) in [
            ("vxlan", "'fd00::/48'", "", "needs an IPv4 range"),
            ("direct", "10.0.0.0/8", "", "10.0.0.0/8 overlaps the Service range 10.96.0.0/16"),
            ("vxlan", "10.96.4.0/22", "", "overlaps the Service range"),
            ("vxlan", "127.1.0.0/16", "", "reserved range 127.0.0.0/8"),
            ("vxlan", "10.244.0.0/16", "nodeMaskSizeIpv4: 31", "a /31 block has no room"),
            ("vxlan", "10.244.0.0/16", "vxlanPort: 0", "between 1 and 65535"),
            ("vxlan", "10.244.0.0/16", "mtu: 70000", "between 576 and"),
            ("vxlan", "10.244.0.0/16, 'fd00::/48'", "mtu: 1200", "between 1280 and"),
            ("none", "10.244.0.0/16", "vxlanPort: 4789", "no effect"),
            ("none", "", "mtu: 1400", "no effect"),
        ] {
            let config = config(&format!("backend: {backend}, clusterCidrs: [{ranges}], {more}"));
            let error = config.settings(&ServicesConfig::default()).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn without_a_backend_its_options_are_not_written() {
        let config = config("clusterCidrs: [10.0.0.0/8]");
        config.settings(&ServicesConfig::default()).unwrap();
        config.check_host("m1", "10.0.0.1:6444").unwrap();
        let written =
            serde_json::json!({"clusterCidrs": ["10.0.0.0/8"], "nodeMaskSizeIpv4": 24, "nodeMaskSizeIpv6": 64});
        assert_eq!(serde_json::to_value(config).unwrap(), written);
    }
}
