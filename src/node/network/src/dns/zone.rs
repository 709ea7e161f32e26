//! What DNS needs to know of the cluster. As JSON, this is the zone file.
//!
//! During an upgrade one version writes the file and another reads it: give new
//! fields a default, and never reject unknown ones. All names are lowercase.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The cluster domain and its Services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The cluster domain, without a trailing dot.
    pub domain: String,
    /// The address at which clients reach this server, on port 53.
    pub server: IpAddr,
    /// The serial of the SOA record.
    pub serial: u32,
    /// Services by namespace and name.
    pub namespaces: BTreeMap<String, BTreeMap<String, Service>>,
}

/// A Service. With neither addresses nor an external name it is headless.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Service {
    /// Its cluster IPs.
    pub addresses: Vec<IpAddr>,
    /// The target of an ExternalName Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_name: Option<String>,
    /// The ports of its cluster IPs.
    pub ports: Vec<Port>,
    /// Its ready endpoints.
    pub slices: Vec<Slice>,
}

/// Endpoints that have the same ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Slice {
    /// The ports of each endpoint.
    pub ports: Vec<Port>,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
}

/// One address of a ready endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The address.
    pub address: IpAddr,
    /// The hostname, if the endpoint has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
}

/// A port of a Service or an endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// Empty for an unnamed port.
    pub name: String,
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
    /// The port number.
    pub number: u16,
}

impl Endpoint {
    /// The endpoint's label below its Service: its hostname, or its address with dashes.
    pub(crate) fn label(&self) -> String {
        self.hostname.clone().unwrap_or_else(|| {
            let dashed = self.address.to_string().replace(['.', ':'], "-");
            // A label cannot end with a dash.
            if dashed.ends_with('-') { dashed + "0" } else { dashed }
        })
    }
}
