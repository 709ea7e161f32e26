//! Says so if the Pod traffic of a cluster without encryption crosses a public network. Pure.

use std::net::IpAddr;

use barque_admin::checks::Finding;
use barque_network::addresses::{is_private, is_public};

const CHECK: &str = "traffic";
const WIREGUARD: &str = "install wireguard-tools on every node, and run \
    `sudo barque cluster config set wireguard.enabled=true` on a master";

/// For a machine that the cluster knows at `own`, and that has the addresses `candidates`.
/// Without peers there is no such traffic yet, but the address binds those that join.
pub(super) fn judge(own: IpAddr, candidates: &[IpAddr], has_peers: bool, is_node: bool) -> Option<Finding> {
    if !is_public(own) {
        return None;
    }
    let private: Vec<String> = candidates.iter().filter(|ip| is_private(**ip)).map(ToString::to_string).collect();
    // Without it, the command would make a master a node too.
    let role = if is_node { "" } else { " --role master" };
    let otherwise = match private.first() {
        Some(first) => format!(
            "Or use a private network on every machine. This one has {}: pass --address {first}, or once it is \
             installed, run `sudo barque install --address {first}{role}`",
            private.join(" and ")
        ),
        None => "This machine has no private address".to_owned(),
    };
    let remedy = format!("to encrypt it, {WIREGUARD}. {otherwise}");
    Some(if has_peers {
        let problem =
            format!("{own} is a public address, and without WireGuard, Pod traffic to other machines is not encrypted");
        Finding::warn(CHECK, problem, remedy)
    } else {
        let note = format!(
            "{own} is a public address, so without WireGuard, Pod traffic to machines that join later is not encrypted"
        );
        Finding::warn(CHECK, note, remedy)
    })
}

#[cfg(test)]
mod tests {
    use barque_admin::checks::Report;

    use super::*;
    use crate::doctor::report::Level;

    fn check(addresses: &str, has_peers: bool, is_node: bool) -> Option<(Level, String)> {
        let addresses: Vec<IpAddr> = addresses.split(' ').map(|ip| ip.parse().unwrap()).collect();
        let finding = judge(addresses[0], &addresses, has_peers, is_node)?;
        Some((finding.level, Report::from_iter([finding]).to_string()))
    }

    #[test]
    fn a_public_address_is_named_with_the_private_ones_and_wireguard() {
        for private in ["10.0.0.1 203.0.113.1", "100.64.0.1", "fd00::1"] {
            assert_eq!(check(private, true, true), None, "{private}");
        }
        for (addresses, has_peers, is_node, level, advice) in [
            ("203.0.113.1 10.0.0.1 100.64.0.1", true, true, Level::Warn, "has 10.0.0.1 and 100.64.0.1"),
            ("203.0.113.1 10.0.0.1", false, false, Level::Warn, "install --address 10.0.0.1 --role master`"),
            ("203.0.113.1 198.51.100.1", true, true, Level::Warn, "no private address"),
        ] {
            let (found, text) = check(addresses, has_peers, is_node).unwrap();
            assert!(found == level && text.contains(advice) && text.contains("wireguard.enabled=true"), "{text}");
        }
    }
}
