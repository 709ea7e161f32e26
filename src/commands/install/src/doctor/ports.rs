//! Tests the TCP ports between a joining machine and the members, in both directions, before the cluster changes.
//!
//! The machine connects to each member. It also listens on its own ports for a moment, and asks each master to
//! connect to them. Only a port that is known to be closed is a failure. What cannot be tested is a warning, so
//! that a member that is down blocks neither a join nor its own replacement.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use barque_admin::bootstrap::{self, RequestError};
use barque_admin::call::{CallError, Options};
use barque_admin::checks::{Finding, Report};
use barque_admin::messages::Entrant;
use barque_admin::ports::{MemberPorts, PortCheck, PortReport};
use barque_admin::routes::CheckJoinPorts;
use barque_api::world::World;
use barque_process::errors::chain;
use futures::future::join_all;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::peers;
use crate::addresses::Reach;
use crate::detect;
use crate::error::Error;
use crate::invitation::Invitation;
use crate::master::Place;

const CHECK: &str = "ports";
/// For one master's response, which waits for a read barrier and for its calls.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const CHECK_LATER: &str = "compare the firewalls with docs/start/installation.md#requirements";

/// A machine that is about to join.
pub(crate) struct Joiner<'a> {
    /// Host name or address at which others reach it.
    pub address: &'a str,
    pub reach: Reach,
    /// Where its files go.
    pub dir: &'a Path,
    /// Present if it joins as a member.
    pub master: Option<&'a Place>,
    /// The agent's port, if it joins as a node.
    pub node: Option<SocketAddr>,
}

/// One of the joining machine's ports.
struct Port {
    listen: SocketAddr,
    /// Where masters will call it, as `host:port`. One of them must work.
    addresses: Vec<String>,
    /// A witness serves only its cluster port, and which role the token admits is not known in advance.
    is_cluster_port: bool,
}

impl Joiner<'_> {
    fn ports(&self) -> Result<Vec<Port>, Error> {
        let at = |host: &str, listen: SocketAddr| barque_config::advertised(host, listen.port());
        let ip = self.address.parse::<IpAddr>().ok();
        // A listener on loopback is not meant for other machines, and port 0 is chosen at each start.
        let is_public = |listen: &SocketAddr| {
            listen.port() != 0 && (!listen.ip().is_loopback() || ip.is_some_and(|ip| ip.is_loopback()))
        };
        let mut ports = Vec::new();
        if let Some(place) = self.master {
            let listen = place.cluster_listen;
            ports.push(Port { listen, addresses: vec![at(self.address, listen)?], is_cluster_port: true });
            // The address that `barque_master_core::announce::client_url` will publish.
            let listen = place.api_listen;
            let host = if !listen.ip().is_unspecified() {
                listen.ip().to_string()
            } else if listen.is_ipv4() && ip.is_some_and(|ip| ip.is_ipv6()) {
                barque_agent::node::own_address(&[]).to_string()
            } else {
                self.address.to_owned()
            };
            if is_public(&listen) {
                ports.push(Port { listen, addresses: vec![at(&host, listen)?], is_cluster_port: false });
            }
        }
        if let Some(listen) = self.node.filter(|listen| !self.reach.dial_out && is_public(listen)) {
            // Masters try a node's internal and external addresses.
            let split = self.reach.split(self.address, self.dir);
            let other = if split.is_translated { Some(barque_agent::node::own_address(&[])) } else { split.external };
            // An agent resolves its name itself and publishes the address, so masters need not know the name.
            let resolved = || detect::own_ip(self.address).unwrap_or_else(|| barque_agent::node::own_address(&[]));
            let published = ip.is_none().then(resolved);
            let mut addresses = vec![at(self.address, listen)?];
            addresses
                .extend(published.into_iter().chain(other).map(|ip| SocketAddr::new(ip, listen.port()).to_string()));
            ports.push(Port { listen, addresses, is_cluster_port: false });
        }
        Ok(ports)
    }
}

/// Tests all links of a machine whose services do not run yet. The errors are those that the join would meet too.
pub(crate) async fn check(joiner: &Joiner<'_>, invitation: &Invitation) -> Result<Report, Error> {
    let (mut findings, mut ports, mut listeners) = (Vec::new(), Vec::new(), Vec::new());
    for port in joiner.ports()? {
        match TcpListener::bind(port.listen).await {
            Ok(listener) => {
                listeners.push(listener);
                ports.push(port);
            }
            Err(error) => findings.push(unchecked(&format!("calls to {}", port.listen), &error.to_string())),
        }
    }
    let addresses = ports.iter().flat_map(|port| port.addresses.clone()).collect();
    let request = PortCheck::new(&invitation.token, World::system().new_uid(), addresses);
    let mut greeters = JoinSet::new();
    for listener in listeners {
        greeters.spawn(greet(listener, request.greeting()));
    }
    let links = check_links(joiner.master.is_some(), ports, &request, invitation).await;
    // The services need these ports next.
    greeters.shutdown().await;
    findings.extend(links?);
    Ok(findings.into_iter().collect())
}

async fn greet(listener: TcpListener, greeting: String) {
    loop {
        match listener.accept().await {
            // A caller that has left needs no greeting.
            Ok((mut stream, _)) => drop(stream.write_all(greeting.as_bytes()).await),
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => {}
            Err(_) => return,
        }
    }
}

async fn check_links(
    is_member: bool,
    mut ports: Vec<Port>,
    request: &PortCheck,
    invitation: &Invitation,
) -> Result<Vec<Finding>, Error> {
    let Invitation { token, server, replaces } = invitation;
    let remote = bootstrap::connect(server, token).await?;
    let first = match remote.call(CheckJoinPorts { body: request.clone() }).await {
        Ok(reply) => reply.body,
        // The join reports a bad token.
        Err(CallError::Refused { code: 401 | 403, .. }) => {
            let why = format!("{server} refuses the token");
            return Ok(vec![unchecked("the ports between this machine and the masters", &why)]);
        }
        Err(CallError::Refused { message, .. }) => return Err(RequestError::Refused(message).into()),
        Err(error) => return Err(error.into()),
    };
    if is_member && first.role == Entrant::Node {
        // The join says that the token is for another role.
        return Ok(Vec::new());
    }
    let is_witness = first.role == Entrant::Witness;
    ports.retain(|port| port.is_cluster_port || !is_witness);
    let mut request = request.clone();
    request.addresses.retain(|address| ports.iter().any(|port| port.addresses.contains(address)));
    let links = Links {
        invitation,
        request,
        ports,
        // Masters call each other's API. Other machines may have been given only a load balancer.
        needs_api: (is_member && !is_witness) || first.members.iter().any(|member| member.url == *server),
        first: &first,
    };
    // Nodes and witnesses never connect to each other.
    let members = first.members.iter().filter(|member| is_member || !member.witness);
    let members = members.filter(|member| Some(&member.name) != replaces.as_ref());
    Ok(join_all(members.map(|member| links.with(member))).await.into_iter().flatten().collect())
}

/// What is needed to test the links with any member.
struct Links<'a> {
    invitation: &'a Invitation,
    request: PortCheck,
    /// Those on which this machine listens.
    ports: Vec<Port>,
    /// Whether a master's closed API port is a failure.
    needs_api: bool,
    /// The response of the invitation's server.
    first: &'a PortReport,
}

impl Links<'_> {
    async fn with(&self, member: &MemberPorts) -> Vec<Finding> {
        let name = &member.name;
        if !member.responds {
            let why = format!("it does not respond to {}", self.first.answered_by);
            return vec![unchecked(&format!("the ports between this machine and {name}"), &why)];
        }
        let api = peers::socket_address(&member.url).filter(|_| !member.witness);
        let api_problem = async {
            let address = api.as_deref()?;
            Some((address, closed_towards(name, address).await?))
        };
        let (cluster_problem, api_problem) = tokio::join!(closed_towards(name, &member.address), api_problem);
        let can_ask = api.is_some() && api_problem.is_none();
        let remedy = |address: &str| format!("allow TCP from this machine to {address}, in the firewall of {name} too");
        let mut findings = Vec::new();
        findings.extend(cluster_problem.map(|problem| Finding::fail(CHECK, problem, remedy(&member.address))));
        findings.extend(api_problem.map(|(address, problem)| {
            if self.needs_api {
                Finding::fail(CHECK, problem, remedy(address))
            } else {
                Finding::warn(CHECK, problem, remedy(address))
            }
        }));
        if !self.ports.is_empty() {
            findings.extend(self.calls_from(member, can_ask).await);
        }
        if findings.is_empty() {
            let direction = if self.ports.is_empty() { "to" } else { "to and from" };
            findings.push(Finding::ok(CHECK, format!("open {direction} {name}")));
        }
        findings
    }

    /// The problems of a member's connections to this machine.
    async fn calls_from(&self, member: &MemberPorts, can_ask: bool) -> Vec<Finding> {
        let name = &member.name;
        if *name == self.first.answered_by {
            return closed_from(name, &self.ports, &self.first.reached);
        }
        let why = if member.witness {
            "a witness has no API".to_owned()
        } else if !can_ask {
            "its API is not reachable".to_owned()
        } else {
            match self.ask(&member.url).await {
                Ok(report) if report.answered_by == *name => return closed_from(name, &self.ports, &report.reached),
                Ok(report) => format!("{} responds at {}", report.answered_by, member.url),
                Err(error) => chain(&error),
            }
        };
        vec![unchecked(&format!("calls from {name}"), &why)]
    }

    async fn ask(&self, url: &str) -> Result<PortReport, Error> {
        let remote = bootstrap::connect(url, &self.invitation.token).await?;
        let request = CheckJoinPorts { body: self.request.clone() };
        Ok(remote.call_with(request, Options::once(RESPONSE_TIMEOUT)).await?.body)
    }
}

/// The problem, if this machine cannot connect to a member's port.
pub(super) async fn closed_towards(name: &str, address: &str) -> Option<String> {
    let error = peers::connect(address).await.err()?;
    Some(format!("this machine cannot connect to {name} at {address}: {error}"))
}

/// A failure for each port that a master has reached at none of its addresses.
fn closed_from(master: &str, ports: &[Port], reached: &[String]) -> Vec<Finding> {
    let closed = ports.iter().filter(|port| !port.addresses.iter().any(|address| reached.contains(address)));
    let finding = |port: &Port| {
        let problem = format!("{master} cannot connect to this machine at {}", port.addresses.join(" or "));
        let remedy = format!(
            "allow TCP {} from {master} to this machine, and check --address; for NAT, see docs/operate/nat.md",
            port.listen.port()
        );
        Finding::fail(CHECK, problem, remedy)
    };
    closed.map(finding).collect()
}

pub(super) fn unchecked(what: &str, why: &str) -> Finding {
    Finding::warn(CHECK, format!("not checked: {what}: {why}"), CHECK_LATER)
}

#[cfg(test)]
mod tests {
    use barque_admin::token::Token;

    use super::*;
    use crate::doctor::Preflight as _;

    fn joiner<'a>(master: Option<&'a Place>, node: &str, reach: Reach) -> Joiner<'a> {
        Joiner { address: "10.0.0.2", reach, dir: Path::new("/elsewhere"), master, node: node.parse().ok() }
    }

    #[test]
    fn each_role_listens_where_masters_will_call_it() {
        let (place, direct) = (Place::default(), Reach::default());
        let nat = Reach { external: "203.0.113.2".parse().ok(), dial_out: false };
        let local_api = Place { api_listen: "127.0.0.1:6443".parse().unwrap(), ..Place::default() };
        for (joiner, expected) in [
            (joiner(Some(&place), "0.0.0.0:10250", direct), "10.0.0.2:6444 10.0.0.2:6443 10.0.0.2:10250"),
            (joiner(Some(&local_api), "", direct), "10.0.0.2:6444"),
            (joiner(None, "0.0.0.0:10250", nat), "10.0.0.2:10250|203.0.113.2:10250"),
            (joiner(None, "0.0.0.0:10250", Reach { external: None, dial_out: true }), ""),
            (joiner(None, "0.0.0.0:0", direct), ""),
        ] {
            let ports: Vec<String> = joiner.ports().unwrap().iter().map(|port| port.addresses.join("|")).collect();
            assert_eq!(ports.join(" "), expected);
        }
    }

    #[test]
    fn one_address_of_a_port_is_enough() {
        let nat = Reach { external: "203.0.113.2".parse().ok(), dial_out: false };
        let ports = joiner(None, "0.0.0.0:10250", nat).ports().unwrap();
        assert!(closed_from("m1", &ports, &["203.0.113.2:10250".to_owned()]).is_empty());
        let report: Report = closed_from("m1", &ports, &[]).into_iter().collect();
        let expected = "m1 cannot connect to this machine at 10.0.0.2:10250 or 203.0.113.2:10250";
        assert!(report.into_detailed_result().unwrap_err().to_string().contains(expected));
    }

    /// Keeps out a join through an open API port to a master whose cluster port is closed.
    #[tokio::test]
    async fn a_closed_port_fails_only_if_its_member_runs() {
        // Bound, so that no other test takes the port, but not listening.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let closed = socket.local_addr().unwrap().to_string();
        let token = Token { id: String::new(), secret: String::new(), authority: String::new() };
        let request = PortCheck::new(&token, String::new(), Vec::new());
        let invitation = Invitation { token, server: String::new(), replaces: None };
        let first =
            PortReport { role: Entrant::Voter, answered_by: "m1".to_owned(), reached: Vec::new(), members: Vec::new() };
        let links = Links { invitation: &invitation, request, ports: Vec::new(), needs_api: true, first: &first };
        for (responds, expected) in [
            (true, format!("FAIL  ports     this machine cannot connect to m2 at {closed}")),
            (false, "WARN  ports     not checked: the ports between this machine and m2".to_owned()),
        ] {
            let member = MemberPorts {
                name: "m2".to_owned(),
                address: closed.clone(),
                url: String::new(),
                witness: false,
                responds,
            };
            let report = links.with(&member).await.into_iter().collect::<Report>().to_string();
            assert!(report.contains(&expected), "{report}");
        }
    }
}
