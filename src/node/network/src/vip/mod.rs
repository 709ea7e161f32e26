//! Holds virtual IPs on this machine, for agents and for masters.
//!
//! An address goes on the interface of its subnet, so the kernel answers ARP and NDP
//! for it, also while the process restarts. It has a lifetime that the process
//! renews, and disappears if the process stays away.
//!
//! The store says who holds an address, but a holder that cannot reach the masters
//! does not learn that it was replaced. So holders broadcast *claims* with the epoch
//! of their assignment, and give way to a higher one. Claims are plain Ethernet
//! frames: they reach the machines that ARP reaches, whatever IP firewalls do.
//!
//! A holder whose link fails keeps the address until it is replaced, since no other
//! machine may be able to take it. Callers report the failure through the store.

mod frames;
mod in_use;
mod interfaces;
mod link;
mod state;
mod subnets;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::time::Duration;

use nix::errno::Errno;
use tokio::time::Instant;
use tracing::{info, warn};

pub use self::in_use::{check_unused, gateways};
use self::interfaces::{Interfaces, refusal};
use self::link::Link;
pub use self::state::RESIGNING;
use self::state::State;
pub use self::subnets::Subnets;
use crate::NetworkError;
use crate::kernel::netlink::{Netlink, failed, unless};

/// How often callers should call [`Announcer::listen`] and [`Announcer::step`].
pub const STEP_PERIOD: Duration = Duration::from_millis(100);
/// Between a holder's claims.
pub const CLAIM_PERIOD: Duration = Duration::from_millis(400);
/// Between looks at the interfaces of a machine that holds nothing.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// Addresses of interest, with the epoch of those that this machine is to hold.
pub type Assigned = BTreeMap<IpAddr, Option<u64>>;

/// Checks that this machine could hold an address: it is in one of its subnets,
/// and not one of its own.
pub async fn check_segment(address: IpAddr) -> Result<(), NetworkError> {
    let netlink = Netlink::open()?;
    Interfaces::read(&netlink, None).await?.choose(address, None).map(drop)
}

#[derive(Debug, Default)]
struct Address {
    state: State,
    /// Its interface, with or without carrier, unless the last update failed.
    link: Option<u32>,
    renewed: Option<Instant>,
    /// Known not to be left in the kernel, by this process or an earlier one.
    absent: bool,
}

/// What to send on an interface: claims, and addresses to announce.
type Outgoing = BTreeMap<u32, (Vec<(IpAddr, u64)>, Vec<IpAddr>)>;

/// See the module's documentation. Dropping it leaves the addresses to expire.
#[derive(Debug)]
pub struct Announcer {
    fallback: Option<IpAddr>,
    lifetime: Duration,
    listen_until: Instant,
    addresses: BTreeMap<IpAddr, Address>,
    links: BTreeMap<u32, Link>,
    /// When the kernel was last updated, and the epochs of the addresses to be held.
    synced: (Instant, Vec<(IpAddr, Option<u64>)>),
    subnets: Option<Subnets>,
    last_error: Option<String>,
}

impl Announcer {
    /// Addresses outside this machine's subnets go on the interface that has
    /// `fallback`, if given. For the first `listen` no address is taken, so that an
    /// outdated assignment from disk meets the claim of the present holder first.
    pub fn new(fallback: Option<IpAddr>, lifetime: Duration, listen: Duration) -> Self {
        let now = Instant::now();
        Self {
            fallback,
            lifetime,
            listen_until: now + listen,
            addresses: BTreeMap::new(),
            links: BTreeMap::new(),
            synced: (now, Vec::new()),
            subnets: None,
            last_error: None,
        }
    }

    /// The epoch and time of the last claim of another machine.
    pub fn last_claim(&self, address: IpAddr) -> Option<(u64, Instant)> {
        self.addresses.get(&address)?.state.heard
    }

    /// Whether this machine has carrier on the address's segment, and may use packet sockets.
    pub fn has_link(&self, address: IpAddr) -> bool {
        self.addresses.get(&address).is_some_and(|it| it.link.is_some() && !it.state.is_link_down)
    }

    /// Like [`Self::has_link`], once a link that had failed is back for long enough to
    /// have received the holder's claim.
    pub fn can_hold(&self, address: IpAddr) -> bool {
        self.addresses.get(&address).is_some_and(|it| it.link.is_some() && it.state.may_take(Instant::now()))
    }

    /// The machine's subnets. They are read only while there are addresses of interest.
    pub fn subnets(&self) -> Option<&Subnets> {
        self.subnets.as_ref()
    }

    /// Reads the claims that have arrived.
    pub fn listen(&mut self) {
        for (address, epoch) in self.links.values().flat_map(Link::receive) {
            if let Some(address) = self.addresses.get_mut(&address) {
                address.state.hear(epoch, Instant::now());
            }
        }
    }

    /// Takes, renews, announces and releases addresses, as far as that is due.
    /// Failures are logged, and retried by later calls.
    pub async fn step(&mut self, assigned: &Assigned) {
        let now = Instant::now();
        self.addresses.retain(|ip, address| assigned.contains_key(ip) || !address.absent);
        for ip in assigned.keys() {
            self.addresses.entry(*ip).or_default();
        }
        for (ip, address) in &mut self.addresses {
            address.state.epoch = assigned.get(ip).copied().flatten();
        }
        let wanted: Vec<_> =
            self.addresses.iter().map(|(ip, it)| (*ip, it.state.epoch.filter(|_| it.state.should_hold(now)))).collect();
        let period = if wanted.iter().any(|it| it.1.is_some()) { CLAIM_PERIOD } else { IDLE_PERIOD };
        if wanted == self.synced.1 && (wanted.is_empty() || now - self.synced.0 < period) {
            return;
        }
        self.synced = (now, wanted);
        let error = self.sync(now).await.err().map(|error| error.to_string());
        if error.is_some() && error != self.last_error {
            warn!(error, "virtual IP update failed");
        }
        self.last_error = error;
    }

    /// A failure with one address does not keep the others from being served.
    async fn sync(&mut self, now: Instant) -> Result<(), NetworkError> {
        let netlink = Netlink::open()?;
        let interfaces = Interfaces::read(&netlink, self.fallback).await?;
        self.subnets = Some(interfaces.subnets());
        let (mut outgoing, mut result) = (Outgoing::new(), Ok(()));
        for ip in self.addresses.keys().copied().collect::<Vec<_>>() {
            result = result.and(self.sync_address(&netlink, &interfaces, ip, now, &mut outgoing).await);
        }
        self.links.retain(|index, _| self.addresses.values().any(|it| it.link == Some(*index)));
        for (index, link) in &self.links {
            if let Some((claims, announced)) = outgoing.get(index) {
                result = result.and(link.send(claims, announced).map_err(NetworkError::system("announce virtual IPs")));
            }
        }
        result
    }

    async fn sync_address(
        &mut self,
        netlink: &Netlink,
        interfaces: &Interfaces,
        ip: IpAddr,
        now: Instant,
        outgoing: &mut Outgoing,
    ) -> Result<(), NetworkError> {
        let address = self.addresses.entry(ip).or_default();
        let chosen = interfaces.choose(ip, self.fallback);
        let target = chosen.as_ref().ok().copied();
        let has_carrier = target.is_some_and(|index| interfaces.has_carrier(index));
        address.state.observe_link(has_carrier, now);
        let mut existing = interfaces.virtual_ip(ip);
        let holds = address.state.should_hold(now);
        // It would answer ARP there until it expires, and this machine would receive no claims.
        let is_misplaced = holds && existing.is_some_and(|it| Some(it.header.index) != target);
        // Only once: another agent on this machine may be the next holder.
        let is_released = !holds && !address.absent;
        if is_misplaced || is_released {
            if let Some(existing) = existing.take() {
                let deleted = netlink.handle.address().del(existing.clone()).execute().await;
                unless(Errno::EADDRNOTAVAIL, deleted.map_err(failed(format!("delete the virtual IP {ip}"))))?;
                // Makes the winner announce again, for clients that learned this machine.
                outgoing.entry(existing.header.index).or_default().0.push((ip, RESIGNING));
                info!(%ip, "released a virtual IP");
            }
            (address.absent, address.state.taken) = (true, None);
        }
        address.link = None;
        let index = chosen?;
        let link = match self.links.entry(index) {
            Entry::Occupied(link) => link.into_mut(),
            Entry::Vacant(place) => {
                place.insert(Link::open(index).map_err(NetworkError::system("open a packet socket"))?)
            }
        };
        let may_take = address.state.may_take(now);
        let is_active = holds && now >= self.listen_until && (may_take || existing.is_some());
        if let Some(epoch) = address.state.epoch.filter(|_| is_active) {
            address.absent = false;
            if existing.is_none() || address.renewed.is_none_or(|at| now - at >= self.lifetime / 6) {
                link.lease(netlink, ip, self.lifetime).await?;
                address.renewed = Some(now);
            }
            if !may_take {
                address.state.taken = None;
            } else if existing.is_none() || address.state.taken.is_none() {
                address.state.taken = Some(now);
                info!(%ip, epoch, "holding a virtual IP");
                if interfaces.choose(ip, None).is_err() {
                    warn!(%ip, "the virtual IP is outside this machine's subnets; routers need an on-link route to it");
                }
            }
            let (claims, announced) = outgoing.entry(index).or_default();
            claims.extend(has_carrier.then_some((ip, epoch)));
            announced.extend((may_take && address.state.announce(self.lifetime, now)).then_some(ip));
        }
        address.link = Some(index);
        if has_carrier { Ok(()) } else { Err(refusal(ip, "its interface is down or has no carrier")) }
    }
}
