//! A bridge with one network namespace for each member of a cluster on one
//! machine: real addresses, cables that can be pulled or take their time, and
//! real packets that nftables drops when a fault asks for it. The bridge has a
//! namespace of its own, so that the machine's firewall has no say.
//!
//! [`crate::hosts`] has whole hosts instead, with their own processes, mounts and Docker engines.

pub(crate) mod delay;
pub mod losses;

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use barque_process::run::Run;

pub use self::delay::Delay;

/// For programs that set up or change the network, and for the start of a host.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(5);

/// Names and addresses of one run. Dropping it removes everything.
pub struct Network {
    tag: String,
    subnet: u8,
    members: Vec<String>,
}

/// What becomes of packets on the way from one member to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// So many of a hundred get lost.
    Lost(u8),
    /// What comes faster than so many kilobytes a second gets lost: a slow link.
    Slow(u32),
}

/// Why the network cannot be built or changed.
#[derive(Debug)]
pub struct NetworkError(String);

impl std::fmt::Display for NetworkError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NetworkError {}

fn run(program: &str, arguments: &[&str]) -> Result<String, NetworkError> {
    let result = Run::new(Command::new(program).args(arguments), TIMEOUT).output_blocking();
    result.map_err(|error| NetworkError(format!("{program} {}: {}", arguments.join(" "), error.message())))
}

/// The cables that lead to a bridge of the hub.
fn on(hub: &str, bridge: &str) -> Result<Vec<String>, NetworkError> {
    let links = run("ip", &["-n", hub, "-o", "link", "show", "master", bridge])?;
    // "7: v0@if2: <BROADCAST,...".
    let names = links.lines().filter_map(|line| line.split_whitespace().nth(1)?.split(['@', ':']).next());
    Ok(names.map(str::to_owned).collect())
}

fn is_taken(subnet: u8, addresses: &str) -> bool {
    addresses.contains(&format!(" 10.213.{subnet}."))
}

impl Network {
    /// Builds the network for members of those names.
    ///
    /// # Errors
    /// Without root or `ip`, or when no subnet is free.
    pub fn build(members: &[String]) -> Result<Self, NetworkError> {
        let (tag, subnet) = Self::unused_identity()?;
        Self { tag, subnet, members: members.to_vec() }.set_up()
    }

    /// An identity for [`Network::build_again`], which a caller can record before anything is built.
    ///
    /// # Errors
    /// Without `ip`, or when no subnet is free.
    pub fn unused_identity() -> Result<(String, u8), NetworkError> {
        let tag = format!("{:05x}", rand::random::<u32>() & 0xf_ffff);
        let taken = run("ip", &["-4", "-o", "address"])?;
        // Who builds at the same time is to choose another one.
        let first = rand::random::<u32>() % 250;
        let subnet = (0..250)
            .map(|step| ((first + step) % 250 + 1) as u8)
            .find(|subnet| !is_taken(*subnet, &taken))
            .ok_or_else(|| NetworkError("no subnet of 10.213.0.0/16 is free".to_owned()))?;
        Ok((tag, subnet))
    }

    /// Builds the network that an earlier process had, with the same addresses.
    /// What is left of it is removed first: nobody may use it any more.
    ///
    /// # Errors
    /// As [`Network::build`], and when somebody else has taken the subnet.
    pub fn build_again((tag, subnet): (&str, u8), members: &[String]) -> Result<Self, NetworkError> {
        let network = Self { tag: tag.to_owned(), subnet, members: members.to_vec() };
        network.remove();
        if is_taken(subnet, &run("ip", &["-4", "-o", "address"])?) {
            return Err(NetworkError(format!("the subnet 10.213.{subnet}.0/24 is already in use")));
        }
        network.set_up()
    }

    /// Removes what is left of the network that an earlier process had.
    ///
    /// # Errors
    /// When the namespaces cannot be listed.
    pub fn remove_earlier((tag, subnet): (&str, u8)) -> Result<(), NetworkError> {
        let mut network = Self { tag: tag.to_owned(), subnet, members: Vec::new() };
        let (prefix, listed) = (network.space(""), run("ip", &["netns", "list"])?);
        let names = listed.split_whitespace().filter_map(|name| name.strip_prefix(&prefix));
        network.members = names.filter(|name| *name != "hub").map(str::to_owned).collect();
        drop(network);
        Ok(())
    }

    /// What [`Network::build_again`] wants to know.
    #[must_use]
    pub fn identity(&self) -> (&str, u8) {
        (&self.tag, self.subnet)
    }

    fn set_up(self) -> Result<Self, NetworkError> {
        let (network, members) = (&self, &self.members);
        let (hub, host) = (network.space("hub"), network.host_link());
        run("ip", &["netns", "add", &hub])?;
        run("ip", &["-n", &hub, "link", "add", "br0", "type", "bridge"])?;
        run("ip", &["-n", &hub, "link", "set", "br0", "up"])?;
        run("ip", &["link", "add", &host, "type", "veth", "peer", "name", "host", "netns", &hub])?;
        run("ip", &["-n", &hub, "link", "set", "host", "master", "br0", "up"])?;
        run("ip", &["address", "add", &format!("{}/24", network.host()), "dev", &host])?;
        run("ip", &["link", "set", &host, "up"])?;
        for name in members {
            let (space, outside) = (network.space(name), network.cable(name));
            run("ip", &["netns", "add", &space])?;
            run("ip", &["-n", &hub, "link", "add", &outside, "type", "veth", "peer", "name", "eth0", "netns", &space])?;
            run("ip", &["-n", &hub, "link", "set", &outside, "master", "br0", "up"])?;
            // Where it is led when it is cut off.
            let island = network.island(name);
            run("ip", &["-n", &hub, "link", "add", &island, "type", "bridge"])?;
            run("ip", &["-n", &hub, "link", "set", &island, "up"])?;
            let address = format!("{}/24", network.address(name));
            run("ip", &["-n", &space, "address", "add", &address, "dev", "eth0"])?;
            run("ip", &["-n", &space, "link", "set", "eth0", "up"])?;
            run("ip", &["-n", &space, "link", "set", "lo", "up"])?;
        }
        Ok(self)
    }

    /// Removes all of it, as dropping does; doing so twice is fine.
    pub fn remove(&self) {
        for name in &self.members {
            // What was not made yet is not there to be removed.
            let _ = run("ip", &["netns", "delete", &self.space(name)]);
        }
        let _ = run("ip", &["link", "delete", &self.host_link()]);
        let _ = run("ip", &["netns", "delete", &self.space("hub")]);
    }

    /// The machine's own end of the network.
    fn host_link(&self) -> String {
        format!("bj{}", self.tag)
    }

    /// The namespace of a member.
    #[must_use]
    pub fn space(&self, member: &str) -> String {
        format!("bj{}-{member}", self.tag)
    }

    /// The address of the machine itself on the bridge.
    #[must_use]
    pub fn host(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 213, self.subnet, 254)
    }

    /// The address of a member.
    ///
    /// # Panics
    /// For a name that is no member's.
    #[must_use]
    pub fn address(&self, member: &str) -> Ipv4Addr {
        Ipv4Addr::new(10, 213, self.subnet, self.index(member) as u8 + 1)
    }

    fn index(&self, member: &str) -> usize {
        self.members.iter().position(|name| name == member).expect("a member of this network")
    }

    /// The bridge on which a member is when it is cut off.
    fn island(&self, member: &str) -> String {
        format!("i{}", self.index(member))
    }

    /// Pulls the cable that members share: they reach each other, nothing else
    /// reaches them, and nobody is told.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn unplug(&self, members: &[&str]) -> Result<(), NetworkError> {
        let (hub, names) = (self.space("hub"), self.members.iter());
        for island in names.map(|name| self.island(name)) {
            // There are as many islands as members: one has nobody else on it.
            if on(&hub, &island)?.iter().all(|cable| members.iter().any(|member| *cable == self.cable(member))) {
                return self.lead(members, &island);
            }
        }
        Err(NetworkError("no partition group is free".to_owned()))
    }

    /// The end of a member's cable at the bridge.
    fn cable(&self, member: &str) -> String {
        format!("v{}", self.index(member))
    }

    /// Puts members' cables back.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn plug(&self, members: &[&str]) -> Result<(), NetworkError> {
        self.lead(members, "br0")
    }

    fn lead(&self, members: &[&str], bridge: &str) -> Result<(), NetworkError> {
        let hub = self.space("hub");
        for member in members {
            run("ip", &["-n", &hub, "link", "set", &self.cable(member), "master", bridge])?;
        }
        Ok(())
    }

    /// From now on this becomes of packets that come to a member from others; all
    /// other packets arrive. All of it changes at once.
    ///
    /// # Errors
    /// When nftables refuses.
    pub fn lose(&self, at: &str, fates: &[(&str, Fate)]) -> Result<(), NetworkError> {
        // Making what is there already changes nothing.
        let mut rules = "add table inet faults; add chain inet faults in { type filter hook input priority 0; }; \
                         flush chain inet faults in"
            .to_owned();
        for (from, fate) in fates {
            let which = match fate {
                Fate::Lost(100..) => String::new(),
                Fate::Lost(percent) => format!("numgen random mod 100 < {percent} "),
                // The kernel hands over up to 64 kB at once, which must fit in.
                Fate::Slow(rate) => format!("limit rate over {rate} kbytes/second burst 128 kbytes "),
            };
            rules.push_str(&format!("; add rule inet faults in ip saddr {} {which}drop", self.address(from)));
        }
        run("ip", &["netns", "exec", &self.space(at), "nft", &rules]).map(drop)
    }

    /// Runs `tc` in a member's namespace.
    pub(crate) fn tc(&self, member: &str, arguments: &[&str]) -> Result<(), NetworkError> {
        let space = self.space(member);
        let mut line = vec!["-n", space.as_str()];
        line.extend_from_slice(arguments);
        run("tc", &line).map(drop)
    }

    /// Applies nftables commands at the bridge.
    pub(crate) fn filter(&self, rules: &str) -> Result<(), NetworkError> {
        run("ip", &["netns", "exec", &self.space("hub"), "nft", rules]).map(drop)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.remove();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A port at which nobody listens is refused by who is reached.
    const TRY: &str = "import socket, sys, errno\ns = socket.socket(); s.settimeout(0.5)\n\
                       sys.exit(s.connect_ex((sys.argv[1], 9)) != errno.ECONNREFUSED)";

    /// Keeps out a zone that is cut off and falls apart.
    #[test]
    fn who_is_cut_off_together_stays_together() {
        let members = ["a", "b", "c"].map(str::to_owned);
        let network = match Network::build(&members) {
            Ok(network) => network,
            Err(error) => return barque_prerequisites::missing(&format!("root and iproute2 ({error})")),
        };
        let reaches = |from: &str, to: &str| {
            let (space, address) = (network.space(from), network.address(to).to_string());
            run("ip", &["netns", "exec", &space, "python3", "-c", TRY, &address]).is_ok()
        };
        // Who was looked for in vain is looked for again only after a while.
        let soon = |from: &str, to: &str| (0..100).any(|_| reaches(from, to));
        assert!(soon("a", "b") && soon("a", "c"));
        network.unplug(&["a", "b"]).expect("cables are pulled");
        assert!(soon("a", "b") && !reaches("a", "c") && !reaches("c", "b"));
        network.unplug(&["b"]).expect("a cable is pulled");
        assert!(!reaches("a", "b"));
        // Keeps out that who is cut off alone stays where others are.
        network.unplug(&["a", "b"]).expect("cables are pulled");
        network.unplug(&["a"]).expect("a cable is pulled");
        assert!(!reaches("a", "b"));
        network.plug(&["a", "b"]).expect("cables are put back");
        assert!(soon("a", "b") && soon("a", "c") && soon("c", "b"));
    }
}
