//! Which of Traefik's flags cannot work in the add-on's Pod. Pure.
//!
//! That Pod has a read-only root, one writable directory, three ports and no variables of the user's. Traefik logs
//! most such mistakes and stays ready. Messages leave out values, which may be secrets.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::traefik::NAMESPACE;
use barque_api::validation::Fields as _;
use barque_store::Snapshot;

/// The entry points that the Service and the probes use.
const ENTRY_POINTS: [(&str, i64); 3] = [("web", 80), ("websecure", 443), ("traefik", 8080)];
const WRITABLE: [&str; 2] = ["/tmp/", "/dev/"];
/// The mounts, and the public CAs of the image.
const READABLE: [&str; 3] = ["/config/", "/var/run/secrets/kubernetes.io/", "/etc/ssl/"];
/// The last words of flags whose values can be files to read.
const FILE_FLAGS: [&str; 8] = ["ca", "cert", "certauthfilepath", "certfile", "configfile", "key", "keyfile", "rootcas"];

/// The port of an entry point, or of a Gateway's listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Port {
    pub number: i64,
    pub is_udp: bool,
}

impl Port {
    /// From `[host]:port[/tcp|/udp]`.
    fn parse(address: &str) -> Option<Self> {
        let (address, protocol) = address.split_once('/').unwrap_or((address, "tcp"));
        Some(Self { number: address.rsplit_once(':')?.1.parse().ok()?, is_udp: protocol.eq_ignore_ascii_case("udp") })
    }

    /// Whether the add-on's Service leads to it, or one that a user added for the same Pods.
    fn is_exposed(self, snapshot: &Snapshot) -> bool {
        let is_built_in = !self.is_udp && [80, 443].contains(&self.number);
        is_built_in
            || snapshot.list("services", Some(NAMESPACE)).any(|service| {
                let spec = service.object().at("spec");
                spec.at("selector").text("app.kubernetes.io/name") == "traefik"
                    && spec.list("ports").iter().any(|port| {
                        port.int("targetPort") == Some(self.number) && (port.text("protocol") == "UDP") == self.is_udp
                    })
            })
    }
}

/// Values by name. Traefik ignores the case of names.
pub(super) struct Flags<'a>(BTreeMap<String, &'a str>);

impl<'a> Flags<'a> {
    pub fn parse(arguments: impl IntoIterator<Item = &'a str>) -> Self {
        let pairs = arguments.into_iter().map(|flag| flag.split_once('=').unwrap_or((flag, "true")));
        Self(pairs.map(|(name, value)| (name.trim_start_matches('-').to_ascii_lowercase(), value)).collect())
    }

    /// Whether an entry point listens on a port, and clients can reach it.
    pub fn serves(&self, snapshot: &Snapshot, port: Port) -> bool {
        let is_address = |name: &str| matches!(words(name)[..], ["entrypoints", _, "address"]);
        self.0.iter().any(|(name, value)| is_address(name) && Port::parse(value) == Some(port))
            && port.is_exposed(snapshot)
    }

    fn address_problem(&self, snapshot: &Snapshot, entry_point: &str, address: &str) -> Option<String> {
        let port = Port::parse(address);
        if let Some(&(_, number)) = ENTRY_POINTS.iter().find(|(name, _)| *name == entry_point) {
            let is_moved = port != Some(Port { number, is_udp: false });
            return is_moved.then(|| format!("moves the entry point from port {number}, which the add-on uses"));
        }
        // Prometheus scrapes Pods without a Service.
        let metrics = self.0.get("metrics.prometheus.entrypoint");
        let is_reached = metrics.is_some_and(|name| name.eq_ignore_ascii_case(entry_point))
            || port.is_some_and(|port| port.is_exposed(snapshot));
        (!is_reached).then(|| "opens a port to which no Service leads".to_owned())
    }

    fn problem(&self, snapshot: &Snapshot, name: &str, value: &str) -> Option<String> {
        let is_off = ["false", "f", "0"].iter().any(|word| value.eq_ignore_ascii_case(word));
        let is_in = |directories: &[&str]| directories.iter().any(|directory| value.starts_with(*directory));
        let hides_file = "hides the add-on's own file, without which every route returns 404";
        let why = match words(name)[..] {
            // One message for all flags of a resolver or a plugin.
            ["certificatesresolvers", resolver, ..] => {
                return Some(format!(
                    "--certificatesresolvers.{resolver} needs storage that lasts and that all replicas share, \
                     which Traefik's Pods lack; use the setting acme.server"
                ));
            }
            ["experimental", kind @ ("plugins" | "localplugins"), plugin, ..] => {
                return Some(format!("--experimental.{kind}.{plugin} needs a volume for plugins, which Traefik lacks"));
            }
            _ if value.contains("$(") => "names an environment variable, and the add-on takes none of yours",
            ["providers", "file", "directory"] if value.trim_end_matches('/') != "/config" => hides_file,
            ["providers", "file", "filename"] if value != "/config/middlewares.yaml" => hides_file,
            ["providers", "file" | "kubernetesingress"] | ["providers", "file", "watch"] | ["ping"] if is_off => {
                "turns off what the add-on needs"
            }
            ["providers", "docker" | "swarm"] if !is_off && !self.0.contains_key(&format!("{name}.endpoint")) => {
                "needs Docker's socket, which Traefik's Pods lack"
            }
            ["providers", _, "endpoint"] if value.starts_with("unix:") => "needs a socket that Traefik's Pods lack",
            ["providers", "kubernetesingress", "ingressendpoint", "publishedservice"]
                if value != "kube-system/traefik"
                    && value
                        .split_once('/')
                        .is_none_or(|(space, own)| snapshot.find("services", space, own).is_none()) =>
            {
                "names a Service that does not exist, so Ingresses get no address"
            }
            ["ping", "entrypoint"] if value != "traefik" => "moves the health check from where the probes expect it",
            ["ping", "manualrouting"] if !is_off => "moves the health check from where the probes expect it",
            ["entrypoints", entry_point, "address"] => {
                return self.address_problem(snapshot, entry_point, value).map(|why| format!("--{name} {why}"));
            }
            ["entrypoints", "websecure", "http3", ..]
                if !is_off && !(Port { number: 443, is_udp: true }).is_exposed(snapshot) =>
            {
                "needs UDP port 443, to which no Service leads"
            }
            ["entrypoints", "web" | "websecure", "http", "middlewares"] if !value.contains("retry@file") => {
                "drops retry@file, so requests to a dead node are not retried; add it to the list"
            }
            [.., "filepath"] if !value.is_empty() && !is_in(&WRITABLE) => {
                "names a file outside /tmp, where Traefik cannot write; without it, logs go to `kubectl logs`"
            }
            [.., last]
                if FILE_FLAGS.contains(&last)
                    && (value.starts_with('/') || last == "configfile")
                    && !is_in(&READABLE) =>
            {
                "names a file that Traefik's Pods lack, unless it is in your own ingress.image"
            }
            _ => return None,
        };
        Some(format!("--{name} {why}"))
    }
}

fn words(name: &str) -> Vec<&str> {
    name.split('.').collect()
}

/// A sentence for each flag that cannot work in the add-on, or that breaks it.
pub fn flag_problems<'a>(snapshot: &Snapshot, arguments: impl IntoIterator<Item = &'a str>) -> BTreeSet<String> {
    let flags = Flags::parse(arguments);
    flags.0.iter().filter_map(|(name, value)| flags.problem(snapshot, name, value)).collect()
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn flags_that_cannot_work_are_named() {
        let spec = json!({"selector": {"app.kubernetes.io/name": "traefik"}, "ports": [{"targetPort": 2222}]});
        let service = Object::from_value(json!({"metadata": {"name": "ssh"}, "spec": spec})).unwrap();
        let mut snapshot = Snapshot::default();
        snapshot.stage(&Op::Put(Key::new("services", NAMESPACE, "ssh"), Draft::encode(&service)));
        for (flags, expected) in [
            ("--certificatesResolvers.le.acme.storage=/data/a --certificatesresolvers.le.acme.email=e", Some("acme")),
            ("--providers.file.directory=/tmp", Some("404")),
            ("--Providers.File.Filename=/config/mine.yaml", Some("404")),
            ("--providers.file.directory=/config/", None),
            ("--providers.file.watch=false", Some("turns off")),
            ("--ping=False", Some("turns off")),
            ("--ping.entryPoint=web", Some("probes")),
            ("--providers.docker", Some("socket")),
            ("--providers.docker --providers.docker.endpoint=tcp://proxy:2375", None),
            ("--providers.kubernetesingress.ingressendpoint.publishedservice=a/b", Some("no address")),
            ("--providers.kubernetesingress.ingressendpoint.publishedservice=kube-system/ssh", None),
            ("--entryPoints.web.address=:8000/tcp", Some("port 80")),
            ("--entryPoints.websecure.address=0.0.0.0:443/tcp", None),
            ("--entrypoints.mqtt.address=:1883", Some("no Service")),
            ("--entrypoints.ssh.address=:2222", None),
            ("--entrypoints.ssh.address=:2222/udp", Some("no Service")),
            ("--entrypoints.metrics.address=:9100 --metrics.prometheus.entrypoint=metrics", None),
            ("--entrypoints.websecure.http3", Some("UDP")),
            ("--entrypoints.web.http.middlewares=a-b@kubernetescrd", Some("retry@file")),
            ("--entrypoints.web.http.middlewares=a-b@kubernetescrd,retry@file", None),
            ("--experimental.plugins.p.modulename=m --experimental.plugins.p.version=v1", Some("volume")),
            ("--accesslog.filePath=/data/secret.log", Some("cannot write")),
            ("--accesslog.filepath=/tmp/access.log", None),
            ("--serversTransport.rootCAs=/certs/secret.crt", Some("lack")),
            ("--configFile=traefik.yaml", Some("lack")),
            ("--metrics.influxdb2.token=$(secret)", Some("variable")),
            ("--accesslog --log.level=DEBUG --entrypoints.web.http.redirections.entrypoint.to=websecure", None),
        ] {
            let found = flag_problems(&snapshot, flags.split(' '));
            assert_eq!(found.len(), usize::from(expected.is_some()), "{flags}: {found:?}");
            let is_right = |(text, part): (&String, &str)| text.contains(part) && !text.contains("secret");
            assert!(found.iter().zip(expected).all(is_right), "{found:?}");
        }
    }
}
