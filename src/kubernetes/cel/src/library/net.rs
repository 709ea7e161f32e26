//! Internet addresses and networks. IPv4-mapped IPv6 addresses, zones and
//! leading zeros are refused.
//!
//! Source: `k8s.io/apiserver/pkg/cel/library/{ip,cidr}.go`.

use std::net::IpAddr;

use ipnet::IpNet;

/// Reads an address.
pub(crate) fn parse_ip(text: &str) -> Result<IpAddr, String> {
    if text.contains('%') {
        return Err(format!("IP address {text:?} with zone value is not allowed"));
    }
    let address =
        read(text).map_err(|why| format!("IP Address {text:?} parse error during conversion from string: {why}"))?;
    if let IpAddr::V6(address) = address
        && address.to_ipv4_mapped().is_some()
    {
        return Err(format!("IPv4-mapped IPv6 address {text:?} is not allowed"));
    }
    Ok(address)
}

/// Any address, or why it is none in the words of Go's `netip`.
fn read(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| {
        if let Some((second, _)) = text.match_indices("::").nth(1) {
            return format!("ParseAddr({text:?}): multiple :: in address (at {:?})", &text[second + 1..]);
        }
        let fields: Vec<&str> = text.split('.').collect();
        let is_numbers = fields.iter().all(|field| !field.is_empty() && field.bytes().all(|b| b.is_ascii_digit()));
        let why = if fields.len() == 1 || !is_numbers {
            "unable to parse IP"
        } else if fields.iter().any(|field| field.len() > 1 && field.starts_with('0')) {
            "IPv4 field has octet with leading zero"
        } else if fields.iter().any(|field| field.parse::<u8>().is_err()) {
            "IPv4 field has value >255"
        } else if fields.len() < 4 {
            "IPv4 address too short"
        } else {
            "IPv4 address too long"
        };
        format!("ParseAddr({text:?}): {why}")
    })
}

/// Parses a network, keeping its host bits. Stricter than [`IpNet`]'s parser, and with the messages of Go's `netip`.
pub(crate) fn parse_cidr(text: &str) -> Result<IpNet, String> {
    const FAILED: &str = "network address parse error during conversion from string";
    // Upstream says it twice.
    let failed = |why: &str| format!("{FAILED}: {FAILED}: netip.ParsePrefix({text:?}): {why}");
    let (address, prefix) = text.split_once('/').ok_or_else(|| failed("no '/'"))?;
    if address.contains('%') {
        return Err(failed("IPv6 zones cannot be present in a prefix"));
    }
    let address = read(address).map_err(|why| failed(&why))?;
    if let IpAddr::V6(v6) = address
        && v6.to_ipv4_mapped().is_some()
    {
        return Err(format!("{FAILED}: IPv4-mapped IPv6 address {text:?} is not allowed"));
    }
    let plain = !prefix.is_empty()
        && prefix.chars().all(|c| c.is_ascii_digit())
        && (prefix.len() == 1 || !prefix.starts_with('0'));
    let prefix: u8 = if plain { prefix.parse().ok() } else { None }
        .ok_or_else(|| failed(&format!("bad bits after slash: {prefix:?}")))?;
    IpNet::new(address, prefix).map_err(|_| failed("prefix length out of range"))
}

/// Properties of an address, by the name of the function that asks.
pub(crate) fn property(address: IpAddr, name: &str) -> Option<bool> {
    Some(match (name, address) {
        ("isUnspecified", address) => address.is_unspecified(),
        ("isLoopback", address) => address.is_loopback(),
        ("isLinkLocalMulticast", IpAddr::V4(v4)) => v4.octets()[..3] == [224, 0, 0],
        ("isLinkLocalMulticast", IpAddr::V6(v6)) => v6.segments()[0] & 0xff0f == 0xff02,
        ("isLinkLocalUnicast", IpAddr::V4(v4)) => v4.is_link_local(),
        ("isLinkLocalUnicast", IpAddr::V6(v6)) => v6.segments()[0] & 0xffc0 == 0xfe80,
        ("isGlobalUnicast", address) => {
            let local = match address {
                IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
                IpAddr::V6(v6) => v6.segments()[0] & 0xffc0 == 0xfe80,
            };
            !(address.is_unspecified() || address.is_loopback() || address.is_multicast() || local)
        }
        _ => return None,
    })
}
