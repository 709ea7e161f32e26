//! How applications of a development cluster are reached from this machine.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, TcpListener};

use barque_config::cluster_settings::ClusterSettings;
use barque_config::{MasterOverlay, PoolConfig};
use barque_process::outln;
use serde_json::Value;

use super::args::DevArgs;
use super::hosts::DevHost;
use super::pod_network;

/// The last octets of virtual IPs: above the hosts, below their gateway.
const VIRTUAL_IPS: (u8, u8) = (210, 249);

/// The most convenient way in.
pub enum Exposure {
    /// No container runs.
    Nothing,
    PortForward,
    LoadBalancer,
    Ingress {
        image: String,
        /// A node's address, unless Traefik gets a virtual IP.
        address: Option<IpAddr>,
    },
}

/// Whether a program on this machine has a port of Traefik, which then gets no address.
fn has_web_server(address: Option<IpAddr>) -> bool {
    let is_taken = |address: IpAddr, port: u16| {
        TcpListener::bind((address, port)).is_err_and(|it| it.kind() == ErrorKind::AddrInUse)
    };
    address.is_some_and(|address| is_taken(address, 80) || is_taken(address, 443))
}

impl Exposure {
    /// Fills in `ingress` and `loadBalancers`. `bridge` is the machine's address on Docker's bridge.
    /// `settings` are the cluster's, and `has_addons` counts where they say nothing.
    pub fn settle(
        args: &DevArgs,
        with_docker: bool,
        bridge: Option<IpAddr>,
        hosts: &[DevHost],
        settings: &ClusterSettings,
        has_addons: bool,
        overlay: &mut MasterOverlay,
    ) -> Self {
        let (ingress, balancers) = (&mut overlay.config.ingress, &mut overlay.config.load_balancers);
        args.addons.apply(ingress, balancers);
        let node = hosts.first().map(|host| host.address).or(bridge);
        if args.virtual_ips
            && let Some(IpAddr::V4(host)) = node
        {
            let [a, b, c, _] = host.octets();
            let range = format!("{}-{}", Ipv4Addr::new(a, b, c, VIRTUAL_IPS.0), Ipv4Addr::new(a, b, c, VIRTUAL_IPS.1));
            let addresses = vec![range.parse().expect("an ascending range")];
            balancers.pools.push(PoolConfig { name: "dev".to_owned(), addresses, ..PoolConfig::default() });
        }
        let has_services = with_docker && node.is_some() && pod_network::may_change_rules();
        // Traefik reaches the API through a Service, and does not run on a simulated node.
        if (!has_services || args.simulated_nodes > 0) && has_addons {
            ingress.enabled.get_or_insert(false);
        }
        // The files say only what the settings do not, since they win over every later change.
        let settle = |own: &mut Option<bool>, option: &str| {
            let held = settings.get(option).and_then(Value::as_bool);
            if held.is_none() && has_addons {
                own.get_or_insert(true);
            }
            own.or(held)
        };
        let has_ingress = settle(&mut ingress.enabled, "ingress.enabled").unwrap_or(false);
        let has_balancers =
            settle(&mut balancers.enabled, "loadBalancers.enabled").unwrap_or(!balancers.pools.is_empty());
        if !with_docker {
            Self::Nothing
        } else if !has_services || !has_balancers {
            Self::PortForward
        } else if has_ingress && !(hosts.is_empty() && balancers.pools.is_empty() && has_web_server(bridge)) {
            Self::Ingress { image: ingress.image().to_owned(), address: node.filter(|_| balancers.pools.is_empty()) }
        } else {
            Self::LoadBalancer
        }
    }

    /// Prints the commands that start and reach an application.
    pub fn introduce(&self, on_hosts: bool) {
        let steps = match self {
            Self::Nothing => return,
            Self::PortForward => {
                "  kubectl port-forward deployment/web 8080:80    # then: curl http://localhost:8080/".to_owned()
            }
            Self::LoadBalancer => {
                "  kubectl expose deployment web --type LoadBalancer --port 8080 --target-port 80\n  \
                kubectl get service web    # then: curl http://EXTERNAL-IP:8080/"
                    .to_owned()
            }
            Self::Ingress { image, address } => {
                let request = match address {
                    Some(address) => format!("curl http://{address}/"),
                    None => "kubectl get ingress web    # then: curl http://ADDRESS/".to_owned(),
                };
                let source = if on_hosts { "`barque dev load` has copied" } else { "Docker has" };
                format!(
                    "  kubectl expose deployment web --port 80\n  kubectl create ingress web --rule '/*=web:80'\n  {request}\n\
                     Ingress works once {source} {image}; see `kubectl -n kube-system get pods`."
                )
            }
        };
        outln!("Reach an application:\n  kubectl create deployment web --image nginx:1.27\n{steps}\n");
    }
}
