//! Decides about all LoadBalancer Services together, since they share addresses and
//! ports. Pure.

use crate::balancer::model::{Cluster, Decision, Request};
use crate::balancer::node_addresses::Ports;
use crate::balancer::virtual_ips::Pools;

/// A decision for each request. Services keep what they have; what is free goes to
/// those that name it, and then to the earlier ones in `requests`.
pub fn plan(cluster: &Cluster, requests: &[Request]) -> Vec<Decision> {
    let (mut pools, mut ports) = (Pools::new(cluster, requests), Ports::new(cluster, requests));
    let is_automatic = cluster.pools.iter().any(|pool| pool.auto_assign);
    let mut decisions = vec![Decision::default(); requests.len()];
    let mut order: Vec<_> = requests.iter().zip(&mut decisions).collect();
    order.sort_by_key(|(request, _)| request.requested.is_empty());
    for (request, decision) in order {
        let is_virtual = is_automatic || request.pool.is_some() || !request.requested.is_empty();
        *decision = if is_virtual { pools.decide(request) } else { ports.decide(request) };
    }
    decisions
}
