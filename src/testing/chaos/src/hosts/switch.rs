//! The switch: a network namespace with a bridge for each subnet, which routes
//! between them. It has no default route, so packets to any other address are
//! rejected there.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ipnet::Ipv4Net;
use rand::seq::SliceRandom;

use super::addresses::{POOL, Port, RANGE_PREFIX, machine_routes, overlaps};
use super::process::{Holder, append_script, output, wait_until};
use super::{BedError, Host, NetworkNamespace};

/// How long the bed of a killed owner may take to release its range.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// Routers need their link-local address at once, to solicit neighbours.
const SYSCTLS: &str = "cd /proc/sys/net
    echo 1 >ipv4/ip_forward
    echo 1 >ipv6/conf/all/forwarding
    echo 0 | tee ipv6/conf/default/accept_dad ipv4/conf/all/rp_filter ipv4/conf/default/rp_filter
    echo 0 | tee ipv4/icmp_ratelimit ipv6/icmp/ratelimit";

pub struct Switch {
    holder: Holder,
    pub range: Ipv4Net,
}

impl Switch {
    /// Starts a switch. When it ends, it removes the cgroup and a temporary directory.
    pub fn start(
        dir: &Path,
        temporary: bool,
        cgroup: &str,
        wanted: Option<Ipv4Net>,
        ports: &[Port],
    ) -> Result<Self, BedError> {
        let mut command = Command::new("unshare");
        append_script(command.arg("--net"), "switch", include_str!("switch.sh")).arg(dir);
        command.args([cgroup, if temporary { "remove" } else { "keep" }]);
        let holder = Holder::start(&mut command, "the switch", &dir.join("switch.log"))?;
        let range = claim(holder.pid, wanted)?;
        let switch = Self { holder, range };
        output(switch.command("sh").arg("-e"), SYSCTLS)?;

        let mut batch = "link set lo up\n".to_owned();
        let subnets: BTreeSet<u8> = ports.iter().chain([&Port::MACHINE]).map(|port| port.subnet).collect();
        for subnet in subnets {
            let gateway = Port { subnet, number: 0 }.gateway();
            let (bridge, mac, ipv4, ipv6) = (gateway.bridge(), gateway.mac(), gateway.ipv4(range), gateway.ipv6());
            batch.push_str(&format!(
                "link add {bridge} address {mac} up type bridge mcast_snooping 0\n\
                 address add {ipv4}/24 dev {bridge}\n\
                 address add {ipv6}/64 dev {bridge} nodad\n"
            ));
        }
        batch.push_str(&format!("link set machine master {} up\n", Port::MACHINE.bridge()));
        ip(switch.command("ip"), &batch)?;

        let (link, own, gateway) =
            (machine_link(range), Port::MACHINE.ipv4(range), Port::MACHINE.gateway().ipv4(range));
        let batch = format!("address add {own}/24 dev {link}\nlink set {link} up\nroute add {range} via {gateway}\n");
        ip(Command::new("ip"), &batch)?;
        Ok(switch)
    }

    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.holder.pid.to_string(), "--net", "--", program]);
        command
    }

    pub fn network(&self) -> NetworkNamespace {
        NetworkNamespace::of_process(self.holder.pid)
    }

    /// Gives a host its `eth0`, addresses and default routes.
    pub fn connect(&self, port: Port, host: &Host) -> Result<(), BedError> {
        let (link, bridge, mac, pid) = (port.link(), port.bridge(), port.mac(), host.pid());
        let batch = format!(
            "link add {link} type veth peer name eth0 address {mac} netns {pid}\nlink set {link} master {bridge} up\n"
        );
        ip(self.command("ip"), &batch)?;
        let batch = format!(
            "link set lo up\nlink set eth0 up\n\
             address add {}/24 dev eth0\naddress add {}/64 dev eth0 nodad\n\
             route add default via {}\nroute add ::/0 via {}\n",
            port.ipv4(self.range),
            port.ipv6(),
            port.gateway().ipv4(self.range),
            port.gateway().ipv6(),
        );
        ip(host.command("ip"), &batch)
    }

    pub fn disconnect(&self, port: Port) -> Result<(), BedError> {
        output(&mut self.disconnect_command(port), "").map(drop)
    }

    pub fn disconnect_command(&self, port: Port) -> Command {
        let mut command = self.command("ip");
        command.args(["link", "delete", &port.link()]);
        command
    }

    /// Lets packets pass only between ports of one group; the machine is in group 0.
    /// The mark that carries the group survives routing, and is cleared when a packet
    /// leaves the namespace. Address resolution goes on, so that the loss is silent,
    /// and with it the link-layer claims to virtual IPs.
    pub fn partition(&self, groups: impl Iterator<Item = (Port, u32)>) -> Result<(), BedError> {
        let (mut marks, mut drops) = (String::new(), String::new());
        for (link, group) in groups.map(|(port, group)| (port.link(), group)).chain([("machine".to_owned(), 0)]) {
            marks.push_str(&format!("iifname {link} meta mark set {group}\n"));
            drops.push_str(&format!("oifname {link} meta mark != {group} drop\n"));
        }
        let rules = format!(
            "add table bridge partitions
             delete table bridge partitions
             table bridge partitions {{
               chain entering {{
                 type filter hook prerouting priority -200;
                 {marks}
               }}
               chain leaving {{
                 type filter hook postrouting priority -200;
                 ether type {{ arp, 0x88b5 }} accept
                 icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
                 {drops}
               }}
             }}\n"
        );
        output(self.command("nft").args(["-f", "-"]), &rules).map(drop)
    }
}

fn ip(mut command: Command, batch: &str) -> Result<(), BedError> {
    output(command.args(["-batch", "-"]), batch).map(drop)
}

/// The machine's end of its link to the switch.
fn machine_link(range: Ipv4Net) -> String {
    let [_, second, third, _] = range.network().octets();
    format!("bed{second}-{third}")
}

/// Takes a free range by creating the link that is named after it: of two beds
/// that try at once, only one succeeds.
fn claim(switch: u32, wanted: Option<Ipv4Net>) -> Result<Ipv4Net, BedError> {
    let mut candidates: Vec<Ipv4Net> = POOL.subnets(RANGE_PREFIX).into_iter().flatten().collect();
    candidates.shuffle(&mut rand::rng());
    if let Some(wanted) = wanted {
        candidates.retain(|range| *range == wanted);
        wait_until(RELEASE_TIMEOUT, || machine_routes().is_ok_and(|routes| !overlaps(wanted, &routes)));
    }
    let routes = machine_routes()?;
    let mut failure = BedError::RangeInUse(wanted.unwrap_or(POOL));
    for range in candidates.into_iter().filter(|range| !overlaps(*range, &routes)) {
        let batch = format!("link add {} type veth peer name machine netns {switch}\n", machine_link(range));
        match ip(Command::new("ip"), &batch) {
            Ok(()) => return Ok(range),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
