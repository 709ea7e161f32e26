//! Hands out the addresses of pools, and chooses the nodes that hold them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use barque_config::{AddressRange, PoolConfig};
use barque_model::load_balancer::Holder;

use crate::balancer::model::{Candidate, Cluster, Decision, Placement, Request};

pub struct Pools<'a> {
    cluster: &'a Cluster,
    /// An address is free only once no stored Service shows it.
    owners: BTreeMap<IpAddr, &'a str>,
    /// Services that each node holds.
    load: BTreeMap<&'a str, usize>,
}

impl<'a> Pools<'a> {
    pub fn new(cluster: &'a Cluster, requests: &'a [Request]) -> Self {
        let mut pools = Self { cluster, owners: BTreeMap::new(), load: BTreeMap::new() };
        for request in requests {
            let Some(holder) = &request.holder else { continue };
            *pools.load.entry(&holder.node).or_default() += 1;
            for address in &holder.addresses {
                pools.owners.entry(*address).or_insert(&request.name);
            }
        }
        pools
    }

    pub fn decide(&mut self, request: &'a Request) -> Decision {
        let (found, mut warning) = match self.allocate(request) {
            Ok(found) => (Some(found), None),
            // A mistyped request does not take a Service's address away.
            Err(problem) => (self.present(request), Some(("AllocationFailed", problem))),
        };
        let Some((pool, addresses)) = found else {
            return Decision { warning, ..Decision::default() };
        };
        let present = request.holder.as_ref();
        let chosen = self.choose(request, pool, &addresses);
        if chosen.is_none() {
            warning = Some(("NoNodes", format!("No ready node can hold addresses of the pool {:?}", pool.name)));
        }
        let Some(node) = chosen.or(present.map(|it| it.node.as_str())) else {
            return Decision { warning, ..Decision::default() };
        };
        self.owners.extend(addresses.iter().map(|address| (*address, request.name.as_str())));
        let holder = present.filter(|it| it.node == node && it.addresses == addresses).cloned().unwrap_or_else(|| {
            *self.load.entry(node).or_default() += 1;
            Holder { addresses, node: node.to_owned(), epoch: self.cluster.revision }
        });
        Decision { placement: Placement::Virtual(holder), warning, ..Decision::default() }
    }

    /// Who else uses an address.
    fn user(&self, request: &Request, address: IpAddr) -> Option<String> {
        match self.owners.get(&address) {
            Some(owner) => (*owner != request.name).then(|| format!("Service {owner}")),
            None => self.cluster.used_addresses.get(&address).cloned(),
        }
    }

    /// What a Service has and may keep.
    fn present(&self, request: &Request) -> Option<(&'a PoolConfig, Vec<IpAddr>)> {
        let mut addresses = request.holder.as_ref()?.addresses.clone();
        addresses.retain(|it| self.user(request, *it).is_none());
        let pool = self.cluster.pools.iter().find(|pool| addresses.iter().any(|it| pool.contains(*it)))?;
        addresses.retain(|it| pool.contains(*it));
        Some((pool, addresses))
    }

    fn requested(&self, request: &Request) -> Result<Vec<IpAddr>, String> {
        let mut all: Vec<IpAddr> = Vec::new();
        for text in &request.requested {
            let address: IpAddr =
                text.parse().map_err(|_| format!("The requested address \"{text:.64}\" is not an IP address"))?;
            if !request.families.contains(&address.is_ipv4()) || all.iter().any(|it| it.is_ipv4() == address.is_ipv4())
            {
                return Err(format!("Cannot request {address}: a Service has one address for each of its ipFamilies"));
            }
            if let Some(user) = self.user(request, address) {
                return Err(format!("The requested address {address} is used by {user}"));
            }
            all.push(address);
        }
        Ok(all)
    }

    /// All addresses of a Service come from one pool, because one node holds them.
    fn allocate(&self, request: &Request) -> Result<(&'a PoolConfig, Vec<IpAddr>), String> {
        let requested = self.requested(request)?;
        let held = self.present(request).map(|it| it.1).unwrap_or_default();
        let has_held = |pool: &PoolConfig| held.iter().any(|it| pool.contains(*it));
        let mut pools: Vec<&PoolConfig> = self.cluster.pools.iter().collect();
        if let Some(name) = &request.pool {
            pools.retain(|pool| pool.name == *name);
            if pools.is_empty() {
                return Err(format!("There is no pool \"{name:.64}\" in loadBalancers.pools"));
            }
        } else if requested.is_empty() {
            pools.retain(|pool| pool.auto_assign || has_held(pool));
        }
        pools.retain(|pool| requested.iter().all(|it| pool.contains(*it)));
        if pools.is_empty() {
            return Err(format!(
                "No matching pool in loadBalancers.pools contains {}",
                request.requested.join(" and ")
            ));
        }
        pools.sort_by_key(|pool| (!has_held(pool), self.choose(request, pool, &[]).is_none()));
        for &pool in &pools {
            let one = |&ipv4: &bool| {
                let preferred =
                    requested.iter().chain(&held).copied().filter(|it| it.is_ipv4() == ipv4 && pool.contains(*it));
                let all = pool.addresses.iter().filter(|it| it.is_ipv4() == ipv4).flat_map(AddressRange::addresses);
                preferred.chain(all).find(|it| self.user(request, *it).is_none())
            };
            let addresses: Vec<IpAddr> = request.families.iter().filter_map(one).collect();
            if !addresses.is_empty() && (addresses.len() == request.families.len() || !request.requires_all_families) {
                return Ok((pool, addresses));
            }
        }
        let names: Vec<&str> = pools.iter().map(|pool| pool.name.as_str()).collect();
        Err(format!("No free address of the Service's IP families in the pools: {}", names.join(", ")))
    }

    /// A move breaks connections, so the holder stays unless it cannot serve.
    fn choose(&self, request: &Request, pool: &PoolConfig, addresses: &[IpAddr]) -> Option<&'a str> {
        let Cluster { nodes, down, .. } = self.cluster;
        let holds = |node: &Candidate| request.holder.as_ref().is_some_and(|holder| holder.node == node.name);
        let (is_common, only_hosts) = (self.cluster.most_are_degraded(), self.cluster.depends_on_degraded(request));
        let is_needed = |node: &Candidate| only_hosts && request.hosts.contains(&node.name);
        let serves = |node: &Candidate| node.ready || is_needed(node) || (is_common && node.degraded && holds(node));
        let able = nodes.iter().filter(|node| serves(node) && !down.contains(&node.name) && node.may_hold(pool));
        // A pool may be outside all nodes' subnets, and a switch may fail for all of them.
        let mut on_link = addresses.to_vec();
        on_link.retain(|it| able.clone().any(|node| node.is_on_link(*it) == Some(true)));
        let rank = |node: &&Candidate| {
            let lacks_endpoint = request.local.as_ref().is_some_and(|local| local.get(&node.name) != Some(&true));
            let off_link = on_link.iter().filter(|it| node.is_on_link(**it) == Some(false)).count();
            let load = self.load.get(node.name.as_str()).copied();
            (lacks_endpoint, off_link, !is_needed(node), !holds(node), node.faulty, node.cordoned, load)
        };
        able.min_by_key(rank).map(|node| node.name.as_str())
    }
}
