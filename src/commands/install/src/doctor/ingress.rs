//! Other programs on the ports that the ingress add-on serves at every node.

use std::net::IpAddr;

use barque_admin::checks::Finding;
use barque_network::host::listeners::{Listener, Owner};
use barque_network::records::Protocol;

/// The check's name.
pub(crate) const CHECK: &str = "ingress";
const PORTS: [u16; 2] = [80, 443];

/// `address` is the node's, if that is known. On a node that `has_joined`, the add-on may have been first.
pub(super) async fn check(docker_socket: &str, address: Option<IpAddr>, has_joined: bool) -> Vec<Finding> {
    match barque_agent::foreign_listeners(docker_socket).await {
        Ok(listeners) => judge(&listeners, address, has_joined),
        Err(error) => {
            let message = format!("not checked whether TCP ports 80 and 443 are free: {error}");
            vec![Finding::warn(CHECK, message, "start Docker, and run this with sudo")]
        }
    }
}

/// Never a failure: the program keeps its port.
fn judge(listeners: &[Listener], address: Option<IpAddr>, has_joined: bool) -> Vec<Finding> {
    let is_in_the_way = |it: &&Listener| address.map_or(!it.address.is_loopback(), |address| it.answers_at(address));
    let mut owners: Vec<(&Owner, String)> = Vec::new();
    for port in PORTS {
        let Some(listener) = listeners.iter().filter(is_in_the_way).find(|it| it.has((Protocol::Tcp, port))) else {
            continue;
        };
        match owners.last_mut() {
            Some((owner, ports)) if **owner == listener.owner => "TCP ports 80 and 443".clone_into(ports),
            _ => owners.push((&listener.owner, format!("TCP port {port}"))),
        }
    }
    if owners.is_empty() {
        return vec![Finding::ok(CHECK, "no other program uses the ports of HTTP and HTTPS")];
    }
    let effect = if has_joined {
        "Ingresses are served at this machine only if they had the port first, and then it gets no clients"
    } else {
        "it keeps its clients, and Ingresses are not served at this machine"
    };
    let finding = |(owner, ports): (&Owner, String)| {
        let free = match owner {
            Owner::Container { project: Some(_), .. } => {
                "run `docker compose down` in the project's directory; to keep the project, run `barque apply --move-in` there".to_owned()
            }
            // Docker starts a stopped container with `restart: always` again at boot.
            Owner::Container { name, .. } => format!("run `docker stop {name}` and `docker update --restart=no {name}`"),
            _ => "stop it, or give it another port, so that it also leaves them free after a reboot".to_owned(),
        };
        let remedy = format!(
            "to serve Ingresses here, {free}. To do without them, install with --disable ingress, or run \
             `barque cluster config set ingress.enabled=false`"
        );
        Finding::warn(CHECK, format!("{owner} uses {ports}: {effect}"), remedy)
    };
    owners.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use barque_admin::checks::Report;
    use barque_network::host::listeners::{Container, foreign};

    use super::super::report::Level;
    use super::*;

    #[test]
    fn the_owner_of_a_web_port_is_a_warning_with_choices() {
        let judged = |bound: [u8; 4]| {
            let mut site = Container::default();
            (site.name, site.project) = ("shop-web-1".to_owned(), Some("shop".to_owned()));
            site.published = PORTS.map(|port| (Protocol::Tcp, IpAddr::from(bound), port)).to_vec();
            Report::from_iter(judge(&foreign(&[], &[site]), Some([10, 0, 0, 1].into()), false))
        };
        let report = judged([0; 4]);
        assert_eq!((report.findings.len(), report.failures()), (1, None));
        for text in ["shop-web-1 of the Compose project shop uses TCP ports 80 and 443", "--move-in", "--disable"] {
            assert!(report.to_string().contains(text), "{report}");
        }
        for elsewhere in [[127, 0, 0, 1], [10, 0, 0, 2]] {
            assert_eq!(judged(elsewhere).findings[0].level, Level::Ok);
        }
    }

    #[test]
    fn the_remedy_for_a_container_outlasts_a_reboot() {
        let mut proxy = Container::default();
        (proxy.name, proxy.published) = ("old".to_owned(), vec![(Protocol::Tcp, IpAddr::from([0; 4]), 80)]);
        let report = Report::from_iter(judge(&foreign(&[], &[proxy]), None, false)).to_string();
        assert!(report.contains("`docker stop old` and `docker update --restart=no old`"), "{report}");
    }
}
