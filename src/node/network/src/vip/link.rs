//! An Ethernet interface that carries virtual IPs: its addresses and a packet socket.

use std::io::{self, Read as _};
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::sys::socket::LinkAddr;
use rtnetlink::packet_route::address::{AddressAttribute, AddressCacheInfo};
use socket2::{Domain, Socket, Type};

use super::frames;
use crate::NetworkError;
use crate::kernel::netlink::{Netlink, failed, single_address};

/// Frames read in one go, so that a flood cannot hold up the caller.
const MAX_FRAMES: usize = 256;

#[derive(Debug)]
pub struct Link {
    index: u32,
    /// Bound to the interface, so Pods cannot send to it.
    socket: Socket,
}

impl Link {
    pub fn open(index: u32) -> io::Result<Self> {
        let address = link_address(index)?;
        let protocol = i32::from(frames::CLAIM.to_be());
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol.into()))?;
        nix::sys::socket::bind(socket.as_raw_fd(), &address)?;
        Ok(Self { index, socket })
    }

    /// The claims that have arrived since the last call.
    pub fn receive(&self) -> Vec<(IpAddr, u64)> {
        let (mut frame, mut claims) = ([0; 1514], Vec::new());
        for _ in 0..MAX_FRAMES {
            let Ok(length) = (&self.socket).read(&mut frame) else { break };
            claims.extend(frames::parse_claims(&frame[..length]));
        }
        claims
    }

    /// Sends claims, and ARP or NDP announcements.
    pub fn send(&self, claims: &[(IpAddr, u64)], announced: &[IpAddr]) -> io::Result<()> {
        // Read each time: a bond may change its MAC address.
        let mac = link_address(self.index)?.addr().ok_or(io::ErrorKind::AddrNotAvailable)?;
        for frame in frames::claims(mac, claims).chain(announced.iter().map(|it| frames::announcement(mac, *it))) {
            self.socket.send(&frame)?;
        }
        Ok(())
    }

    /// Adds a virtual IP, or renews its lifetime. It is deprecated from the start,
    /// which marks it and keeps IPv6 from choosing it as a source.
    pub async fn lease(&self, netlink: &Netlink, address: IpAddr, lifetime: Duration) -> Result<(), NetworkError> {
        let mut lifetimes = AddressCacheInfo::default();
        lifetimes.ifa_valid = lifetime.as_secs() as u32;
        let mut message = single_address(self.index, address);
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
        let request = netlink.handle.address().replace(message);
        request.execute().await.map_err(failed(format!("add the virtual IP {address}")))
    }
}

fn link_address(index: u32) -> io::Result<LinkAddr> {
    let mut all = nix::ifaddrs::getifaddrs()?.filter_map(|it| it.address?.as_link_addr().copied());
    let address = all.find(|it| it.ifindex() == index as usize && it.halen() == 6);
    address.ok_or_else(|| io::Error::other("the interface is not Ethernet"))
}
