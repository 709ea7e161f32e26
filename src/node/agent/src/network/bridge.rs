//! Every Docker engine hands out the same addresses on its bridge. An endpoint with
//! such an address on another machine would lead to some other container here, so
//! it is left out of this node's Services and DNS.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use barque_api::k8s_openapi::api::discovery::v1::Endpoint;
use barque_network::services::{Offer, Services};
use bollard::errors::Error;
use bollard::query_parameters::InspectNetworkOptions;
use ipnet::IpNet;

use crate::engine::{Engine, is_status, labels};

/// The ranges from which the engine allocates, if the network is a bridge.
pub async fn ranges(engine: &Engine, network: &str) -> Result<Vec<IpNet>, Error> {
    let network = match engine.docker.inspect_network(network, None::<InspectNetworkOptions>).await {
        Err(error) if is_status(&error, 404) => return Ok(Vec::new()),
        network => network?,
    };
    let pools = network.ipam.filter(|_| network.driver.as_deref() == Some("bridge")).and_then(|ipam| ipam.config);
    let ranges = pools.into_iter().flatten().filter_map(|it| it.ip_range.filter(|it| !it.is_empty()).or(it.subnet));
    Ok(ranges.filter_map(|range| range.parse().ok()).collect())
}

/// The nodes of a cluster that have containers on this engine.
pub async fn nodes_here(engine: &Engine, cluster: &str) -> Result<BTreeSet<String>, Error> {
    let found = engine.find(&[(labels::CLUSTER, cluster)]).await?;
    Ok(found.into_iter().filter_map(|mut container| container.labels.remove(labels::NODE)).collect())
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Filter {
    ranges: Vec<IpNet>,
    /// Nodes that use this machine's engine.
    here: BTreeSet<String>,
    input: Arc<Services>,
    output: Arc<Services>,
    /// Whether endpoints were left out since [`Self::add_nodes`].
    pub is_unsure: bool,
}

impl Filter {
    pub fn new(ranges: Vec<IpNet>, node: &str) -> Self {
        Self { ranges, here: [node.to_owned()].into(), input: Arc::default(), output: Arc::default(), is_unsure: false }
    }

    /// Takes in [`nodes_here`].
    pub fn add_nodes(&mut self, nodes: BTreeSet<String>) {
        self.is_unsure = false;
        if !nodes.is_subset(&self.here) {
            self.here.extend(nodes);
            (self.input, self.output) = Default::default();
        }
    }

    /// The Services without the endpoints that would mislead.
    pub fn apply(&mut self, services: &Arc<Services>) -> Arc<Services> {
        let earlier = std::mem::replace(&mut self.input, Arc::clone(services));
        if !Arc::ptr_eq(&earlier, services) {
            for (name, offer) in services.changes_since(&earlier) {
                let offer = offer.map(|offer| self.without_foreign(Arc::clone(offer)));
                Arc::make_mut(&mut self.output).set(name, offer);
            }
        }
        Arc::clone(&self.output)
    }

    fn without_foreign(&mut self, mut offer: Arc<Offer>) -> Arc<Offer> {
        if offer.endpoints().any(|endpoint| self.is_foreign(endpoint)) {
            self.is_unsure = true;
            for slice in &mut Arc::make_mut(&mut offer).slices {
                Arc::make_mut(slice).endpoints.get_or_insert_default().retain(|endpoint| !self.is_foreign(endpoint));
            }
        }
        offer
    }

    fn is_foreign(&self, endpoint: &Endpoint) -> bool {
        let mut addresses = endpoint.addresses.iter().filter_map(|address| address.parse::<IpAddr>().ok());
        endpoint.node_name.as_ref().is_some_and(|node| !self.here.contains(node))
            && addresses.any(|address| self.ranges.iter().any(|range| range.contains(&address)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::services::testing::services;

    #[test]
    fn bridge_addresses_of_other_machines_are_left_out() {
        let all = Arc::new(services(json!([{"name": "web", "spec": {}, "endpoints": [
            {"addresses": ["172.17.0.2"], "nodeName": "own"},
            {"addresses": ["172.17.0.3"], "nodeName": "far"},
            {"addresses": ["172.17.0.4"], "nodeName": "beside"},
            {"addresses": ["10.244.1.2"], "nodeName": "far"},
            {"addresses": ["172.17.0.1"]},
        ]}])));
        let kept = |filter: &mut Filter| -> Vec<String> {
            filter.apply(&all).get("ns", "web").unwrap().endpoints().map(|it| it.addresses[0].clone()).collect()
        };
        let mut filter = Filter::new(vec!["172.17.0.0/16".parse().unwrap()], "own");
        assert_eq!(kept(&mut filter), ["172.17.0.2", "10.244.1.2", "172.17.0.1"]);
        assert!(filter.is_unsure);
        filter.add_nodes(["beside".to_owned()].into());
        assert_eq!(kept(&mut filter), ["172.17.0.2", "172.17.0.4", "10.244.1.2", "172.17.0.1"]);
    }
}
