//! The Ethernet frames that the holder of a virtual IP sends. Pure.

use std::net::{IpAddr, Ipv6Addr};

use crate::checksum::checksum;

pub type Mac = [u8; 6];

/// EtherType of claims: IEEE 802's Local Experimental EtherType 1.
pub const CLAIM: u16 = 0x88b5;
/// Tells claims from other uses of that type; the last byte is the version.
const MAGIC: &[u8] = b"barque\0\x01";
const ETHERNET_HEADER: usize = 14;
const BROADCAST: Mac = [0xff; 6];
const ICMPV6: u8 = 58;
/// An IPv6 or IPv4-mapped address, and an epoch.
const CLAIM_BYTES: usize = 24;
/// This many fit into the smallest MTU of IPv6.
const CLAIMS_PER_FRAME: usize = 50;

fn ethernet(to: Mac, from: Mac, ether_type: u16, payload: &[u8]) -> Vec<u8> {
    [&to[..], &from, &ether_type.to_be_bytes(), payload].concat()
}

/// Updates neighbours' caches: a gratuitous ARP request (RFC 5227), or an
/// unsolicited neighbour advertisement (RFC 4861).
pub fn announcement(from: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => {
            // Ethernet, IPv4, their address lengths, request.
            let header = [0, 1, 8, 0, 6, 4, 0, 1];
            let arp = [&header[..], &from, &address.octets(), &[0; 6], &address.octets()].concat();
            ethernet(BROADCAST, from, 0x0806, &arp)
        }
        IpAddr::V6(address) => {
            let ends = [address.octets(), Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1).octets()].concat();
            // Type 136 with the override flag; option 2 is the target's link-layer address.
            let mut icmp = [&[136, 0, 0, 0, 0x20, 0, 0, 0][..], &address.octets(), &[2, 1], &from].concat();
            let length = icmp.len() as u8;
            let sum = checksum(&[&ends[..], &[0, length, 0, ICMPV6], &icmp].concat());
            icmp[2..4].copy_from_slice(&sum.to_be_bytes());
            let packet = [&[0x60, 0, 0, 0, 0, length, ICMPV6, 255][..], &ends, &icmp].concat();
            ethernet([0x33, 0x33, 0, 0, 0, 1], from, 0x86dd, &packet)
        }
    }
}

/// Frames that tell other machines which addresses this one holds, with their epochs.
pub fn claims(from: Mac, held: &[(IpAddr, u64)]) -> impl Iterator<Item = Vec<u8>> {
    held.chunks(CLAIMS_PER_FRAME).map(move |chunk| {
        let mut payload = MAGIC.to_vec();
        for (address, epoch) in chunk {
            payload.extend(match address {
                IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
                IpAddr::V6(address) => address.octets(),
            });
            payload.extend(epoch.to_be_bytes());
        }
        ethernet(BROADCAST, from, CLAIM, &payload)
    })
}

/// The claims in a frame; none if it is something else.
pub fn parse_claims(frame: &[u8]) -> impl Iterator<Item = (IpAddr, u64)> {
    let payload = frame.get(ETHERNET_HEADER..).and_then(|it| it.strip_prefix(MAGIC)).unwrap_or_default();
    payload.as_chunks::<CLAIM_BYTES>().0.iter().filter_map(|claim| {
        let address = Ipv6Addr::from(*claim.first_chunk::<16>()?).to_canonical();
        Some((address, u64::from_be_bytes(*claim.last_chunk()?)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_survive_splitting_and_padding_and_other_frames_hold_none() {
        let mut held: Vec<(IpAddr, u64)> = (0..50).map(|n| (IpAddr::from([192, 0, 2, n]), n.into())).collect();
        held.push(("2001:db8::1".parse().unwrap(), u64::MAX));
        let mut frames: Vec<_> = claims([2; 6], &held).collect();
        frames[1].resize(60, 0);
        assert_eq!(frames.iter().flat_map(|frame| parse_claims(frame)).collect::<Vec<_>>(), held);
        for other in [&frames[1][..5], &frames[1][..40], &[7; 100]] {
            assert_eq!(parse_claims(other).count(), 0);
        }
    }
}
