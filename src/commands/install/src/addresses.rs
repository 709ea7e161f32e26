//! Tells a machine's internal address from its external one, by the flags and its interfaces.

use std::net::IpAddr;
use std::path::Path;

use barque_admin::paths::{MASTER_DIR, NODE_DIR};
use barque_network::addresses::{can_be_external, is_private};
use barque_process::files;

use crate::detect;
use crate::error::Error;
use crate::installed::Installed;
use crate::master::Identity;

/// What the user says about how a machine is reached, besides its address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reach {
    /// The address at which clients and other sites reach it.
    pub external: Option<IpAddr>,
    /// Nobody can connect to it.
    pub dial_out: bool,
}

/// Text that cannot be an external address.
#[derive(Debug, thiserror::Error)]
#[error("expected an IP address that other machines can reach, such as 203.0.113.1; pass DNS names with --tls-san")]
pub struct InvalidExternal;

/// Parses `--external-address`.
pub fn parse_external(text: &str) -> Result<IpAddr, InvalidExternal> {
    text.parse().ok().filter(|address| can_be_external(*address)).ok_or(InvalidExternal)
}

/// What this machine's interfaces and routes say.
#[derive(Debug, Clone, Copy)]
struct Observed {
    /// The address of an interface that `--address` stands for.
    own: Option<IpAddr>,
    /// The source address of the default route.
    default_source: IpAddr,
}

impl Observed {
    /// `None` unless `dir` is a default directory: other files may be for another machine.
    fn read(address: &str, dir: &Path) -> Option<Self> {
        let is_for_this_machine = [MASTER_DIR, NODE_DIR].map(Path::new).contains(&dir);
        is_for_this_machine
            .then(|| Self { own: detect::own_ip(address), default_source: barque_agent::node::own_address(&[]) })
    }
}

/// A machine's external address, and how it relates to `--address`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Split {
    /// `None` if the machine has only one address.
    pub external: Option<IpAddr>,
    /// `--address` is the external one, and on no interface. The agent then detects the internal one.
    pub is_translated: bool,
}

impl Reach {
    /// For the machine at `address`, whose files are written to `dir`.
    pub(crate) fn split(self, address: &str, dir: &Path) -> Split {
        self.split_by(address.parse().ok(), Observed::read(address, dir))
    }

    /// `address` is `None` for a DNS name.
    fn split_by(self, address: Option<IpAddr>, observed: Option<Observed>) -> Split {
        let is_public = |ip: &IpAddr| !is_private(*ip) && can_be_external(*ip);
        let found = observed.filter(|_| !self.dial_out).and_then(|Observed { own, default_source }| match own {
            Some(own) => Some(default_source).filter(|source| is_private(own) && is_public(source)),
            None => address.filter(is_public),
        });
        let own = observed.and_then(|it| it.own);
        let external = self.external.or(found).filter(|external| Some(*external) != own);
        Split { external, is_translated: external.is_some() && external == address }
    }

    /// Adds both addresses to the names for a master's certificate. Its files are written to `dir`.
    pub fn certify(self, mut identity: Identity, dir: &Path) -> Identity {
        let observed = Observed::read(&identity.address, dir);
        let split = self.split_by(identity.address.parse().ok(), observed);
        let internal = observed.map(|it| it.default_source).filter(|ip| split.is_translated && !ip.is_loopback());
        for address in split.external.into_iter().chain(internal) {
            add_name(&mut identity, address);
        }
        identity
    }

    /// Fills in what an earlier installation was told, and refuses to contradict it.
    pub(crate) fn or_installed(self, installed: &Installed) -> Result<Self, Error> {
        // An external address that is the machine's only one is not stored.
        let address = installed.address().unwrap_or_else(|| barque_agent::node::own_address(&[]).to_string());
        let given = self.external.filter(|external| !detect::is_same_host(&address, &external.to_string()));
        if let Some(node) = &installed.node {
            let wanted = if node.external_address.is_some() { self.external } else { given };
            if wanted.is_some() && wanted != node.external_address {
                return Err(Error::ReachDiffers { flag: "--external-address", option: "externalAddress" });
            }
            if self.dial_out && !node.dial_out {
                return Err(Error::ReachDiffers { flag: "--dial-out", option: "dialOut" });
            }
            return Ok(Self { external: node.external_address.or(self.external), dial_out: node.dial_out });
        }
        if let Some((master, external)) = installed.master.as_ref().zip(given) {
            let certificate = barque_pki::inspect::first(&files::read_text(&master.tls.certificate)?);
            if !certificate.is_some_and(|it| it.names.contains(&external.to_string())) {
                return Err(Error::NotCertified(external));
            }
        }
        Ok(self)
    }
}

/// Has a certificate name `address`.
pub(crate) fn add_name(identity: &mut Identity, address: IpAddr) {
    let address = address.to_string();
    if !std::iter::once(&identity.address).chain(&identity.also).any(|name| detect::is_same_host(name, &address)) {
        identity.also.push(address);
    }
}

#[cfg(test)]
mod tests {
    use barque_agent::Options;

    use super::*;

    const PRIVATE: &str = "10.0.0.1";
    const PUBLIC: &str = "203.0.113.1";
    const OTHER: &str = "198.51.100.1";

    fn ip(text: &str) -> Option<IpAddr> {
        text.parse().ok()
    }

    #[test]
    fn the_external_address_is_given_or_found() {
        // --address, --external-address, what the former is on this machine, the default route's source.
        for (case, [address, given, own, source], external, is_translated) in [
            ("one private network", [PRIVATE, "", PRIVATE, PRIVATE], "", false),
            ("one public address", [PUBLIC, "", PUBLIC, PUBLIC], "", false),
            ("two public addresses", [OTHER, "", OTHER, PUBLIC], "", false),
            ("a second, public interface", [PRIVATE, "", PRIVATE, PUBLIC], PUBLIC, false),
            ("the same, by name", ["n.example.com", "", PRIVATE, PUBLIC], PUBLIC, false),
            ("the same, with another given", [PRIVATE, OTHER, PRIVATE, PUBLIC], OTHER, false),
            ("a cluster on loopback", ["127.0.0.1", "", "", PUBLIC], "", false),
            ("no default route", [PRIVATE, "", PRIVATE, "127.0.0.1"], "", false),
            ("NAT, given", [PRIVATE, PUBLIC, PRIVATE, PRIVATE], PUBLIC, false),
            ("NAT, found", [PUBLIC, "", "", PRIVATE], PUBLIC, true),
            ("private NAT", ["10.9.0.1", "10.9.0.1", "", PRIVATE], "10.9.0.1", true),
            ("a private address of another machine", ["10.9.0.1", "", "", PUBLIC], "", false),
            ("given twice", [PUBLIC, PUBLIC, PUBLIC, PUBLIC], "", false),
        ] {
            let observed = Observed { own: ip(own), default_source: ip(source).unwrap() };
            let split = Reach { external: ip(given), dial_out: false }.split_by(ip(address), Some(observed));
            assert_eq!(split, Split { external: ip(external), is_translated }, "{case}");
        }
    }

    #[test]
    fn nothing_is_found_for_another_machine_or_one_that_dials_out() {
        assert_eq!(Reach::default().split(PUBLIC, Path::new("/elsewhere")), Split::default());
        let observed = Observed { own: ip(PRIVATE), default_source: ip(PUBLIC).unwrap() };
        assert_eq!(Reach { external: None, dial_out: true }.split_by(ip(PRIVATE), Some(observed)), Split::default());
    }

    #[test]
    fn a_repeated_command_may_leave_flags_out_but_not_change_them() {
        let node = Options { address: ip(PRIVATE), external_address: ip(PUBLIC), ..Options::default() };
        let installed = Installed { node: Some(node), ..Installed::default() };
        let repeat = |given: &str, dial_out| Reach { external: ip(given), dial_out }.or_installed(&installed).ok();
        let kept = Some(Reach { external: ip(PUBLIC), dial_out: false });
        assert_eq!([repeat("", false), repeat(PUBLIC, false)], [kept; 2]);
        assert_eq!([repeat(OTHER, false), repeat(PRIVATE, false), repeat("", true)], [None; 3]);
    }
}
