//! Reads the HTTP routers from a service's Traefik labels, as Traefik's Docker
//! provider does. Every other label is reported, and one that guards a route is refused
//! unless it carries over.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::Error;
use crate::node::Node;
use crate::project::Project;
use crate::rule::{self, Pairs};

/// The entry points of the cluster's Traefik, on ports 80 and 443.
pub const WEB: &str = "web";
pub const WEBSECURE: &str = "websecure";
/// Labels about the discovery of containers, which need no counterpart.
const DISCOVERY: [&str; 4] = ["docker.network", "swarm.network", "docker.lbswarm", "swarm.lbswarm"];
/// What guards a route in Traefik 1: the starts of keys below `frontend.`.
const V1_GUARDS: [&str; 5] = ["auth", "whitelist", "ratelimit", "redirect", "headers.sslredirect"];
/// The start of the keys that define middlewares.
pub const MIDDLEWARES: &str = "http.middlewares.";
pub const UNGUARDED: &str =
    "the cluster's Traefik has no counterpart, so the route would be open without this protection";

/// A router that an Ingress can stand for.
pub struct Router<'a> {
    pub name: String,
    /// The label of its rule.
    pub rule: Node<'a>,
    pub pairs: Pairs,
    /// As Traefik ranks it: by default the length of the rule.
    pub priority: i64,
    pub entry_points: BTreeSet<&'static str>,
    pub is_tls: bool,
    /// The label that names its certificate resolver.
    pub resolver: Option<Node<'a>>,
    /// The label that lists its middlewares. Whoever serves the router must convert or refuse it.
    pub middlewares: Option<Node<'a>>,
    /// The container's port, and the protocol that it speaks.
    pub backend: Backend,
}

pub type Backend = (u16, &'static str);

/// The routers of a service whose container has these ports.
pub fn routers<'a>(project: &Project<'_>, service: &Node<'a>, ports: &[Value]) -> Result<Vec<Router<'a>>, Error> {
    let mut labels = Labels::read(service)?;
    if labels.all.is_empty() {
        return Ok(Vec::new());
    }
    match labels.get("enable").map(|label| label.flag()).transpose()?.flatten() {
        Some(true) => {}
        Some(false) => return Ok(Vec::new()),
        None if mentions(project, "exposedbydefault=false") => {
            labels.report_unused("traefik.enable is not set, and the project's Traefik has exposedByDefault=false");
            return Ok(Vec::new());
        }
        None => {}
    }
    labels.used.extend(DISCOVERY.map(str::to_owned));
    let tcp: Vec<&Value> = ports.iter().filter(|port| port["protocol"] == "TCP").collect();
    let only_port = match tcp.as_slice() {
        [port] => port["containerPort"].as_u64().and_then(|port| u16::try_from(port).ok()),
        _ => None,
    };
    let mut routers = Vec::new();
    let names = labels.between("http.routers.", ".rule");
    for name in &names {
        routers.extend(labels.router(name, only_port)?);
    }
    // A file with both kinds of labels is meant for either version, not for both at once.
    if names.is_empty() {
        for segment in labels.between("", "frontend.rule") {
            routers.extend(labels.frontend(&segment, only_port)?);
        }
    }
    labels.report_unused("an Ingress has only the hosts and paths of HTTP routers");
    Ok(routers)
}

/// Whether any service holds this lowercase text, in a key or a value.
pub fn mentions(project: &Project<'_>, text: &str) -> bool {
    crate::private::unmark(&project.root.value["services"].to_string()).to_ascii_lowercase().contains(text)
}

/// A service's labels by their lowercase keys, without `traefik.`.
pub fn labels<'a>(service: &Node<'a>) -> Result<BTreeMap<String, Node<'a>>, Error> {
    Ok(Labels::read(service)?.all)
}

struct Labels<'a> {
    /// By their lowercase keys, without `traefik.`.
    all: BTreeMap<String, Node<'a>>,
    used: BTreeSet<String>,
}

impl<'a> Labels<'a> {
    fn read(service: &Node<'a>) -> Result<Self, Error> {
        let mut all: BTreeMap<String, Node<'a>> = BTreeMap::new();
        for section in [service.get("labels"), service.get("deploy").get("labels")] {
            for (key, label) in section.entries()? {
                let key = key.to_ascii_lowercase();
                let Some(key) = key.strip_prefix("traefik.") else { continue };
                let label = match all.remove(key) {
                    Some(earlier) => label.or(earlier),
                    None => label,
                };
                all.insert(key.to_owned(), label);
            }
        }
        Ok(Self { all, used: BTreeSet::new() })
    }

    /// A label that has a value. It counts as used from now on.
    fn get(&mut self, key: &str) -> Option<Node<'a>> {
        self.used.insert(key.to_owned());
        self.all.get(key).filter(|label| label.is_set() && *label.value != "").cloned()
    }

    fn text(&mut self, key: &str) -> Result<Option<&'a str>, Error> {
        Ok(self.get(key).map(|label| label.text()).transpose()?.flatten().map(str::trim))
    }

    /// The middle of each key with this start and end.
    fn between(&self, start: &str, end: &str) -> Vec<String> {
        self.all.keys().filter_map(|key| Some(key.strip_prefix(start)?.strip_suffix(end)?.to_owned())).collect()
    }

    fn refuse(&mut self, key: &str) {
        if let Some(label) = self.get(key) {
            label.refuse(UNGUARDED);
        }
    }

    fn report_unused(&self, why: &str) {
        // Another service's router may use a middleware.
        let is_shared = |key: &str| key.strip_prefix(MIDDLEWARES).is_some_and(|rest| rest.contains('.'));
        for (_, label) in self.all.iter().filter(|(key, _)| !self.used.contains(*key) && !is_shared(key.as_str())) {
            label.skip(why);
        }
    }

    /// A router of Traefik 2 or 3.
    fn router(&mut self, name: &str, only_port: Option<u16>) -> Result<Option<Router<'a>>, Error> {
        let prefix = format!("http.routers.{name}.");
        let wanted = self.text(&format!("{prefix}service"))?.map(str::to_ascii_lowercase);
        // Also if the router is dropped: a wider one beside it would serve its requests unguarded.
        let needs_guards = wanted.as_ref().is_none_or(|wanted| !wanted.ends_with("@internal"));
        if needs_guards && self.text(&format!("{prefix}tls.options"))? != Some("default") {
            self.refuse(&format!("{prefix}tls.options"));
        }
        let below = self.between("http.services.", "");
        let defined: BTreeSet<&str> = below.iter().filter_map(|rest| rest.split('.').next()).collect();
        let own = wanted.as_deref().map(|wanted| wanted.trim_end_matches("@docker").trim_end_matches("@swarm"));
        let backend = match own.or(defined.first().copied()) {
            None => backend(None, None, only_port),
            Some(_) if own.is_none() && defined.len() > 1 => Err("it must name one of the Traefik services".to_owned()),
            Some(service) if defined.contains(service) => {
                self.refuse(&format!("http.services.{service}.middlewares"));
                let server = format!("http.services.{service}.loadbalancer.server");
                backend(self.text(&format!("{server}.port"))?, self.text(&format!("{server}.scheme"))?, only_port)
            }
            Some(service) => Err(format!("these labels do not define its service {service:?}")),
        };
        let router = self.finish(name, &prefix, rule::parse, backend)?;
        if needs_guards && router.is_none() {
            self.refuse(&format!("{prefix}middlewares"));
        }
        Ok(router)
    }

    /// A frontend of Traefik 1. `segment` is empty, or ends with a dot.
    fn frontend(&mut self, segment: &str, only_port: Option<u16>) -> Result<Option<Router<'a>>, Error> {
        // A segment inherits the labels that have none.
        for start in [format!("{segment}frontend."), "frontend.".to_owned()] {
            for rest in self.between(&start, "") {
                if V1_GUARDS.iter().any(|guard| rest.starts_with(*guard)) {
                    self.refuse(&format!("{start}{rest}"));
                }
            }
        }
        self.used.insert(format!("{segment}backend"));
        let port = self.text(&format!("{segment}port"))?.or(self.text("port")?);
        let scheme = self.text(&format!("{segment}protocol"))?.or(self.text("protocol")?);
        let (name, prefix) = (format!("{segment}frontend"), format!("{segment}frontend."));
        let inherited = self.get("frontend.entrypoints");
        if let Some(label) = inherited {
            self.all.entry(format!("{prefix}entrypoints")).or_insert(label);
        }
        self.finish(&name, &prefix, rule::parse_v1, backend(port, scheme, only_port))
    }

    /// Reads the labels below `prefix` that all versions share.
    fn finish(
        &mut self,
        name: &str,
        prefix: &str,
        parse: fn(&str) -> Result<Pairs, rule::RuleError>,
        backend: Result<Backend, String>,
    ) -> Result<Option<Router<'a>>, Error> {
        let Some(rule) = self.get(&format!("{prefix}rule")) else { return Ok(None) };
        let text = rule.required()?;
        let (pairs, backend) = match (parse(text).map_err(|error| error.to_string()), backend) {
            (Ok(pairs), Ok(backend)) => (pairs, backend),
            (Err(why), _) | (_, Err(why)) => {
                rule.skip(format!("this router gets no Ingress: {why}"));
                let own = self.between(prefix, "");
                self.used.extend(own.iter().map(|rest| format!("{prefix}{rest}")));
                return Ok(None);
            }
        };
        let priority = match self.get(&format!("{prefix}priority")) {
            Some(label) => label.parse("an integer", |text| text.parse::<i64>().ok())?,
            None => None,
        };
        let is_tls = match self.text(&format!("{prefix}tls"))? {
            Some(value) => !value.eq_ignore_ascii_case("false"),
            None => !self.between(&format!("{prefix}tls"), "").is_empty(),
        };
        let entry_points = self.entry_points(&format!("{prefix}entrypoints"))?;
        Ok(Some(Router {
            name: name.to_owned(),
            rule,
            pairs,
            priority: priority.filter(|priority| *priority != 0).unwrap_or(text.len() as i64),
            entry_points: if is_tls { BTreeSet::from([WEBSECURE]) } else { entry_points },
            is_tls,
            resolver: self.get(&format!("{prefix}tls.certresolver")).filter(|_| is_tls),
            middlewares: self.get(&format!("{prefix}middlewares")),
            backend,
        }))
    }

    /// Without any that is known, a router gets both.
    fn entry_points(&mut self, key: &str) -> Result<BTreeSet<&'static str>, Error> {
        let mut known = BTreeSet::new();
        if let Some(label) = self.get(key) {
            for name in label.required()?.split(',').map(str::trim) {
                match name.to_ascii_lowercase().as_str() {
                    "web" | "http" => known.extend([WEB]),
                    "websecure" | "web-secure" | "https" => known.extend([WEBSECURE]),
                    _ => label.refuse(format!(
                        "the cluster's Traefik has only the public ports 80 and 443, and {name:?} may be private"
                    )),
                }
            }
        }
        Ok(if known.is_empty() { BTreeSet::from([WEB, WEBSECURE]) } else { known })
    }
}

/// The backend from the labels of its port and scheme, or why there is none.
fn backend(port: Option<&str>, scheme: Option<&str>, only_port: Option<u16>) -> Result<Backend, String> {
    let port = match port {
        Some(text) => {
            text.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(|| format!("{text:?} is no port"))?
        }
        None => only_port.ok_or("set loadbalancer.server.port, or name exactly one TCP port under `expose`")?,
    };
    let scheme = scheme.unwrap_or("http");
    let known = ["http", "https", "h2c"].into_iter().find(|known| known.eq_ignore_ascii_case(scheme));
    Ok((port, known.ok_or_else(|| format!("the scheme {scheme:?} is unknown"))?))
}
