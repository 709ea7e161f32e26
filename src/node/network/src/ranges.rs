//! Checks of address ranges against the networks of this machine.

use ipnet::IpNet;

use crate::NetworkError;
use crate::kernel::netlink::Netlink;

/// Describes an address or route of this machine that collides with one of the
/// ranges. What Barque set up itself does not count.
pub async fn overlap_with_host(ranges: &[IpNet]) -> Result<Option<String>, NetworkError> {
    let host = Netlink::open()?.host().await?;
    Ok(ranges.iter().find_map(|range| host.overlap(range, &[])))
}
