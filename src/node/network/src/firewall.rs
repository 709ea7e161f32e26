//! Keeps a node's nftables table equal to its [`Ruleset`].

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, warn};

use crate::NetworkError;
use crate::dead_peers::DeadPeers;
use crate::external::ExternalTraffic;
use crate::kernel::nft::{self, Generation};
use crate::kernel::{conntrack, iptables, sysctl};
use crate::rules::base::Base;
use crate::rules::{Fragment, Owner, Ruleset, Site, access, identifier, listing, masters, proxies, services};
use crate::services::Services;
use crate::topology::Plan;

/// How often callers should [`Firewall::verify`].
pub const VERIFY_PERIOD: Duration = Duration::from_secs(3);
/// A table that the kernel refused is not offered again sooner than this.
const RETRY: Duration = Duration::from_secs(1);
/// A single failure of iptables may be a timeout on its lock.
const IPTABLES_ATTEMPTS: u32 = 3;
/// Least time between listings of other programs' tables. Block lists are large and change often.
const FOREIGN_PERIOD: Duration = Duration::from_secs(30);

/// See the module's documentation.
#[derive(Debug)]
pub struct Firewall {
    table: String,
    site: Site,
    base: Base,
    external: ExternalTraffic,
    alias: Option<services::Alias>,
    services: Arc<Services>,
    dead: Arc<DeadPeers>,
    /// The option `failover.resetConnections`.
    reset_connections: bool,
    /// Endpoints whose connections are reset once the rules avoid them.
    to_reset: BTreeSet<IpAddr>,
    /// The same for masters, whose machines may have other endpoints.
    masters_to_reset: BTreeSet<SocketAddr>,
    ruleset: Ruleset,
    /// Whether the kernel has what was last committed.
    installed: bool,
    retry_at: Instant,
    iptables: iptables::Rules,
    ip6tables: iptables::Rules,
    iptables_failures: u32,
    generation: Generation,
    /// The generation if nobody else has changed any table since ours was verified.
    expected: Option<u32>,
    /// How far this table's updates have raised the generation.
    own_updates: u32,
    /// Whether other tables may have changed since [`Self::take_foreign_change`].
    foreign_change: bool,
    foreign_check_at: Instant,
}

impl Firewall {
    /// The table of a node of a cluster. Nothing is written before [`Self::apply`].
    pub fn new(cluster: &str, site: Site) -> Self {
        let mut firewall = Self {
            table: format!("{}{}", table_prefix(cluster), identifier(&site.node)),
            site,
            base: Base::default(),
            external: ExternalTraffic::default(),
            alias: None,
            services: Arc::default(),
            dead: Arc::default(),
            reset_connections: false,
            to_reset: BTreeSet::new(),
            masters_to_reset: BTreeSet::new(),
            ruleset: Ruleset::default(),
            installed: false,
            retry_at: Instant::now(),
            iptables: iptables::Rules::new("iptables"),
            ip6tables: iptables::Rules::new("ip6tables"),
            iptables_failures: 0,
            generation: Generation::open(),
            expected: None,
            own_updates: 0,
            foreign_change: true,
            foreign_check_at: Instant::now(),
        };
        firewall.set_base(None, Vec::new());
        firewall
    }

    /// Takes effect with the next [`Self::set_base`].
    pub(crate) fn set_external_traffic(&mut self, external: ExternalTraffic) {
        self.external = external;
    }

    /// Call it before the first [`Self::set_services`].
    pub(crate) fn set_alias(&mut self, alias: Option<services::Alias>) {
        self.alias = alias;
    }

    /// Whether another program may have changed nftables since this was last true,
    /// which it is at most once in [`FOREIGN_PERIOD`].
    pub(crate) fn take_foreign_change(&mut self) -> bool {
        let now = Instant::now();
        let is_due = now >= self.foreign_check_at && std::mem::take(&mut self.foreign_change);
        if is_due {
            self.foreign_check_at = now + FOREIGN_PERIOD;
        }
        is_due
    }

    pub(crate) fn set_base(&mut self, plan: Option<Plan>, rejected: Vec<ipnet::IpNet>) {
        let masquerade_bridge = sysctl::get("bridge/bridge-nf-call-iptables") != Some(1);
        let reserved = self.reserved();
        self.base = Base { plan, rejected, masquerade_bridge };
        self.ruleset.put(Owner::Base, access::fragment(&self.site, &self.base, &self.external));
        if reserved != self.reserved() {
            let services = std::mem::take(&mut self.services);
            self.set_services(&services);
        }
    }

    fn reserved(&self) -> Vec<ipnet::IpNet> {
        self.base.plan.iter().flat_map(|plan| &plan.cluster_cidrs).chain(&self.base.rejected).copied().collect()
    }

    /// Takes in the Services; only those that changed are rendered.
    pub fn set_services(&mut self, all: &Arc<Services>) {
        if Arc::ptr_eq(all, &self.services) {
            return;
        }
        let reserved = self.reserved();
        for (name, offer) in all.changes_since(&self.services) {
            let fragment =
                offer.map(|offer| services::fragment_avoiding(&self.site, &reserved, offer, &self.dead, self.alias));
            self.ruleset.put(Owner::Service(Arc::clone(name)), fragment.unwrap_or_default());
        }
        self.services = Arc::clone(all);
        self.render_avoided();
        // New Pods on the bridge are about to become endpoints.
        if let Some(bridge) = &self.site.bridge
            && let Err(error) = sysctl::hairpin(&Path::new("/sys/class/net").join(bridge).join("brif"))
        {
            debug!(%error, bridge, "cannot enable hairpin mode");
        }
    }

    /// Takes in the dead peers; only Services with endpoints on them are rendered.
    pub(crate) fn set_dead(&mut self, dead: &Arc<DeadPeers>, reset_connections: bool) {
        if *dead == self.dead && reset_connections == self.reset_connections {
            return;
        }
        self.reset_connections = reset_connections;
        let (before, reserved) = (std::mem::replace(&mut self.dead, Arc::clone(dead)), self.reserved());
        for offer in self
            .services
            .iter()
            .filter(|offer| offer.endpoints().any(|it| before.hosts(offer, it) != dead.hosts(offer, it)))
        {
            let name = Arc::new((offer.namespace().to_owned(), offer.name().to_owned()));
            self.ruleset
                .put(Owner::Service(name), services::fragment_avoiding(&self.site, &reserved, offer, dead, self.alias));
        }
        self.to_reset = if reset_connections { dead.dispensable(&self.services) } else { BTreeSet::new() };
        self.masters_to_reset = if reset_connections { dead.masters().clone() } else { BTreeSet::new() };
        // A master that is also a node may be found dead as a node first.
        let resets = if self.masters_to_reset.is_empty() && self.to_reset.is_empty() {
            Fragment::default()
        } else {
            masters::resets()
        };
        self.ruleset.put(masters::owner(), resets);
        self.render_avoided();
    }

    fn render_avoided(&mut self) {
        let endpoints =
            if self.reset_connections { self.dead.dispensable_to_proxies(&self.services) } else { BTreeSet::new() };
        self.ruleset.put(proxies::owner(), proxies::avoided(&endpoints));
    }

    pub(crate) fn put(&mut self, owner: Owner, fragment: Fragment) {
        self.ruleset.put(owner, fragment);
    }

    /// Writes what changed, in one transaction.
    pub async fn apply(&mut self) -> Result<(), NetworkError> {
        // Cleared while a write is under way, in case the caller is cancelled.
        let updated = std::mem::take(&mut self.installed) && self.update().await;
        if !updated {
            tokio::time::sleep_until(self.retry_at).await;
            self.replace().await.inspect_err(|_| self.retry_at = Instant::now() + RETRY)?;
        }
        self.installed = true;
        let (before, now) = self.ruleset.commit();
        let now = if updated { now } else { self.ruleset.udp() };
        if before != now {
            conntrack::delete(move |flow| flow.is_stale(&before, &now)).await;
        }
        // The client's next packet goes to a live endpoint, which accepts a repeated SYN and resets anything else.
        let avoided = std::mem::take(&mut self.to_reset);
        let masters = std::mem::take(&mut self.masters_to_reset);
        if !avoided.is_empty() || !masters.is_empty() {
            conntrack::reset(move |flow| {
                flow.to != flow.endpoint && (avoided.contains(&flow.endpoint.ip()) || masters.contains(&flow.endpoint))
            })
            .await;
        }
        Ok(())
    }

    async fn update(&mut self) -> bool {
        let commands = self.ruleset.update(&self.table);
        if commands.is_empty() {
            return true;
        }
        self.expected = self.expected.map(|generation| generation.wrapping_add(1));
        if let Err(error) = nft::apply(&commands).await {
            warn!(%error, "nftables update failed; replacing the table");
            return false;
        }
        self.own_updates = self.own_updates.wrapping_add(1);
        true
    }

    async fn replace(&mut self) -> Result<(), NetworkError> {
        let commands = self.ruleset.replacement(&self.table);
        let affinity = listing::affinity(&self.list().await, &self.ruleset, &self.table);
        self.expected = self.generation.read().map(|generation| generation.wrapping_add(1));
        if affinity.is_empty() || nft::apply(&format!("{commands}{affinity}")).await.is_err() {
            nft::apply(&commands).await?;
        }
        self.foreign_change = true;
        Ok(())
    }

    /// Empty if the table is missing.
    async fn list(&self) -> String {
        nft::list(&["table", "inet", &self.table]).await.unwrap_or_default()
    }

    /// Like [`Self::apply`], and restores what others removed from the table.
    pub async fn verify(&mut self) -> Result<(), NetworkError> {
        self.apply().await?;
        if let Err(error) = sysctl::keep_half_closed("netfilter/nf_conntrack_tcp_timeout_close_wait") {
            debug!(%error, "cannot raise the conntrack timeout for half-closed connections");
        }
        let generation = self.generation.read();
        if generation.is_none() || generation != self.expected {
            self.installed = listing::agrees(&self.list().await, &self.ruleset);
            self.expected = generation;
            self.foreign_change = true;
            if !self.installed {
                warn!(table = self.table, "the nftables table was changed by another program; restoring it");
                self.apply().await?;
            }
        }
        Ok(())
    }

    /// The generation without this table's updates, which cannot have changed iptables.
    fn foreign_generation(&self) -> Option<u32> {
        Some(self.generation.read()?.wrapping_sub(self.own_updates))
    }

    /// Adds or restores the rules in iptables. Only lasting failure is an error, and
    /// only for the Pod network: Pods on a Docker network work without them.
    pub async fn open_iptables(&mut self) -> Result<(), NetworkError> {
        let generation = self.foreign_generation();
        let mut result = self.iptables.open(generation).await;
        if self.reserved().iter().any(|range| range.addr().is_ipv6()) {
            result = result.and(self.ip6tables.open(generation).await);
        }
        self.iptables_failures = if result.is_ok() { 0 } else { self.iptables_failures.saturating_add(1) };
        if let (Err(error), 1) = (&result, self.iptables_failures) {
            warn!(%error, "cannot update iptables; forwarded traffic may be dropped");
        }
        if self.base.plan.is_some() && self.iptables_failures >= IPTABLES_ATTEMPTS { result } else { Ok(()) }
    }
}

fn table_prefix(cluster: &str) -> String {
    format!("barque-{}-", identifier(cluster))
}

/// Removes the tables of all of a cluster's agents on this machine.
pub(crate) async fn remove(cluster: &str) -> Result<(), NetworkError> {
    let listing = nft::list(&["tables"]).await?;
    let prefix = format!(" {}", table_prefix(cluster));
    let (ours, others): (Vec<_>, Vec<_>) = listing.lines().partition(|table| table.contains(&prefix));
    for table in &ours {
        nft::apply(&format!("delete {table}\n")).await?;
    }
    if ours.is_empty() || others.iter().any(|table| table.contains(" barque-")) {
        Ok(())
    } else {
        iptables::remove().await
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::process::Command;

    use barque_model::typed::from_value;
    use serde_json::json;

    use super::*;
    use crate::kernel::program;
    use crate::rules::pods;
    use crate::services::SERVICE_NAME;

    /// Moves this thread into a new network namespace.
    async fn isolated() -> Option<Firewall> {
        let isolated = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok();
        let dns = ([169, 254, 32, 1].into(), "169.254.32.1:5353".parse().unwrap());
        barque_prerequisites::check(isolated && nft::check().await.is_ok(), "root and nftables")
            .then(|| Firewall::new("c", Site { node: "a".into(), zone: None, bridge: None, dns }))
    }

    fn service_with(endpoints: usize) -> Arc<Services> {
        let metadata = json!({"name": "web", "labels": {SERVICE_NAME: "web"}});
        let service = json!({"metadata": metadata, "spec": {"clusterIP": "10.0.0.99", "ports": [{"port": 80}]}});
        let endpoints: Vec<_> = (1..=endpoints).map(|it| json!({"addresses": [format!("10.0.0.{it}")]})).collect();
        let slice =
            json!({"metadata": metadata, "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": endpoints});
        Arc::new(Services::new(
            std::iter::once(Arc::new(from_value(service).unwrap())),
            std::iter::once(Arc::new(from_value(slice).unwrap())),
        ))
    }

    /// Keeps out the refusal of a SYN that is between two lookups when a transaction commits.
    #[tokio::test]
    async fn no_connection_is_refused_while_endpoints_change() {
        let Some(mut firewall) = isolated().await else { return };
        let loopback = "link set lo up\naddress add 10.0.0.1/24 dev lo\n";
        program::run(Command::new("ip").args(["-batch", "-"]), loopback).await.unwrap();
        firewall.set_services(&service_with(3));
        firewall.apply().await.unwrap();
        let (server, changing) = (TcpListener::bind("0.0.0.0:8080").unwrap(), Arc::new(()));
        let is_changing = Arc::downgrade(&changing);
        let client = std::thread::spawn(move || {
            let mut served = 0;
            while is_changing.strong_count() > 0 {
                let stream = TcpStream::connect("10.0.0.99:80").unwrap();
                // A reset frees the port at once.
                socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
                drop((stream, server.accept().unwrap()));
                served += 1;
            }
            served
        });
        for change in 0..400 {
            firewall.set_services(&service_with(2 + change % 2));
            // A restarted agent replaces the table.
            firewall.installed = change % 20 != 0;
            firewall.apply().await.unwrap();
        }
        drop(changing);
        assert!(client.join().unwrap() > 0);
    }

    /// Keeps out an `iptables -S` after each change of a Pod or a Service.
    #[tokio::test]
    async fn only_foreign_transactions_cause_a_listing_of_iptables() {
        let Some(mut firewall) = isolated().await else { return };
        firewall.apply().await.unwrap();
        let before = firewall.foreign_generation().unwrap();
        for ranges in [["10.244.0.0/24", "fd44::/64"], ["10.244.1.0/24", "fd44:0:0:1::/64"]] {
            firewall.put(pods::ranges_owner(), pods::ranges(&ranges.map(|range| range.parse().unwrap())));
            firewall.apply().await.unwrap();
            let table = firewall.list().await;
            assert!(table.contains(ranges[0]) && listing::agrees(&table, &firewall.ruleset), "{table}");
            assert_eq!(firewall.foreign_generation(), Some(before));
        }
        nft::apply("add table ip other\n").await.unwrap();
        assert_ne!(firewall.foreign_generation(), Some(before));
    }
}
