//! With the option `ports.allAddresses`, a port that the leader has granted at a node's address answers at all its
//! addresses, as with `docker run -p`.
//!
//! In the families of the Service, rules match every local address, so one that is added later needs no agent.
//! Loopback, and IPv6 for a Service without it, are left to a userland proxy. Other programs keep what they have bound.

mod plan;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use barque_model::published::Binding;
use rtnetlink::packet_route::address::{AddressHeaderFlags, AddressMessage};

use self::plan::{Facts, plan};
use crate::addresses::{can_be_external, is_private};
use crate::dead_peers::DeadPeers;
use crate::host::listeners::Listener;
use crate::kernel::netlink::{Netlink, address_of};
use crate::rules::{Fragment, Owner};
use crate::services::Services;
use crate::{Config, Inputs, NetworkError};

/// What the agent must do and report, beyond the node's rules.
#[derive(Debug, Default)]
pub struct Published {
    /// In a dual-stack cluster, the node's address of the other family.
    pub second_address: Option<IpAddr>,
    /// The proxy's ports, with their targets.
    pub forwards: Vec<(Binding, SocketAddr)>,
    /// Where a port is not served, and why.
    pub gaps: Vec<String>,
}

/// The owner of the rules. It comes after Services and sandboxes, whose ids are hexadecimal, so their entries win.
pub(crate) fn owner() -> Owner {
    Owner::Sandbox("published ports".to_owned())
}

/// What changes while the agent runs, and a plan depends on.
#[derive(Debug)]
pub(crate) struct Sources {
    pub services: Arc<Services>,
    pub inputs: Arc<Inputs>,
    pub dead: Arc<DeadPeers>,
    pub listeners: Option<Arc<[Listener]>>,
}

/// Plans again when anything has changed.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    /// The external address, if Services list it in place of the node's own.
    pub alias: Option<IpAddr>,
    pub limits_clients: bool,
    second_address: Option<IpAddr>,
    planned_from: Option<Sources>,
}

impl Publisher {
    /// Makes the next [`Self::update`] start anew.
    pub fn stop(&mut self) {
        self.planned_from = None;
    }

    /// The new rules, and the rest; `None` if nothing has changed. With `verify`, reads the machine's addresses again.
    pub async fn update(&mut self, config: &Config, mut now: Sources, verify: bool) -> Option<(Fragment, Published)> {
        let before = self.second_address;
        if verify || self.planned_from.is_none() {
            match addresses(&now.inputs).await {
                Ok(all) => self.second_address = second_address(&all, config.address, before),
                Err(error) => tracing::debug!(%error, "cannot list the host's addresses; keeping the second one"),
            }
        }
        if let Some(old) = &self.planned_from {
            // A failure to read them must not take served ports away.
            now.listeners = now.listeners.take().or_else(|| old.listeners.clone());
            if Arc::ptr_eq(&old.services, &now.services)
                && Arc::ptr_eq(&old.inputs, &now.inputs)
                && (&old.dead, &old.listeners, before) == (&now.dead, &now.listeners, self.second_address)
            {
                return None;
            }
        }
        let own: Vec<IpAddr> = [self.alias.unwrap_or(config.address)].into_iter().chain(self.second_address).collect();
        let plan = plan(&Facts {
            site: &config.site,
            own: &own,
            limits_clients: self.limits_clients,
            services: &now.services,
            inputs: &now.inputs,
            dead: &now.dead,
            listeners: now.listeners.as_deref(),
        });
        // Of the agents that share a machine, only one can have its ports.
        let first_here = now.inputs.topology.peers.iter().find(|peer| peer.address == config.address);
        let has_proxy = first_here.is_none_or(|peer| peer.name == config.site.node);
        self.planned_from = Some(now);
        let published = Published {
            second_address: self.second_address,
            forwards: plan.forwards.into_iter().filter(|_| has_proxy).collect(),
            gaps: plan.gaps.into_iter().collect(),
        };
        Some((plan.rules, published))
    }
}

/// The machine's addresses; none unless the cluster is dual-stack.
async fn addresses(inputs: &Inputs) -> Result<Vec<AddressMessage>, NetworkError> {
    let has = |is_ipv4: bool| inputs.topology.settings.service_cidrs.iter().any(|it| it.addr().is_ipv4() == is_ipv4);
    if has(true) && has(false) { Netlink::open()?.addresses().await } else { Ok(Vec::new()) }
}

/// A lasting address of the other family on the interface that has `own`: the `current` one, or else a public one.
fn second_address(all: &[AddressMessage], own: IpAddr, current: Option<IpAddr>) -> Option<IpAddr> {
    let ip = |message: &AddressMessage| address_of(message).map(|address| address.addr());
    let interface = all.iter().find(|message| ip(message) == Some(own))?.header.index;
    // In IPv6 the first flag marks temporary addresses. Virtual IPs are deprecated.
    let passing = AddressHeaderFlags::Secondary | AddressHeaderFlags::Deprecated | AddressHeaderFlags::Tentative;
    let lasting = all.iter().filter(|it| it.header.index == interface && !it.header.flags.intersects(passing));
    let candidates = lasting.filter_map(ip).filter(|it| it.is_ipv4() != own.is_ipv4() && can_be_external(*it));
    candidates.min_by_key(|it| (Some(*it) != current, is_private(*it), *it))
}
