//! An Ingress or an IngressRoute, as Traefik turns it into routers.

use std::collections::BTreeSet;

use barque_api::Object;
use barque_api::traefik::{self, values};
use barque_api::validation::Fields as _;
use serde_json::Value;

use super::gap::Gap;
use super::rule::{self, Matcher, Scope};

/// Those of ingress-nginx and of Traefik 1.
const IGNORED_DOMAINS: [&str; 3] =
    ["nginx.ingress.kubernetes.io", "ingress.kubernetes.io", "traefik.ingress.kubernetes.io"];
/// Further paths of an IngressRoute are not compared with other routes.
const MAX_PATHS: usize = 1024;

/// One path of an Ingress, or one alternative of a rule of an IngressRoute.
pub(super) struct Path<'a> {
    pub scope: Scope<'a>,
    /// The item of `http.paths` or of `routes`.
    pub entry: &'a Value,
    pub priority: i64,
    /// The rule of its router. Empty for an IngressRoute, whose `entry` has it.
    pub rule: String,
}

impl Path<'_> {
    /// Whether this path selects the other's requests too, and Traefik may prefer it.
    pub fn outranks(&self, other: &Self) -> bool {
        // Twins are common: one of them only redirects to HTTPS.
        let is_twin = self.priority == other.priority && self.scope == other.scope;
        self.priority >= other.priority && !is_twin && self.scope.covers(&other.scope)
    }
}

/// Of an item of an IngressRoute's `routes`. The default is the length of the rule.
pub(super) fn priority(entry: &Value) -> i64 {
    entry.int("priority").filter(|it| *it != 0).unwrap_or(entry.text("match").len() as i64)
}

pub(super) fn paths(route: &Object, strict_prefixes: bool) -> Vec<Path<'_>> {
    if is_ingress(route) {
        return ingress_paths(route, strict_prefixes);
    }
    // A child competes only for the requests that its parent got.
    if !route.at("spec").list("parentRefs").is_empty() {
        return Vec::new();
    }
    let all = route.at("spec").list("routes").iter().flat_map(|entry| {
        rule::scopes(entry.text("match")).into_iter().map(move |scope| Path {
            scope,
            entry,
            priority: priority(entry),
            rule: String::new(),
        })
    });
    all.take(MAX_PATHS).collect()
}

/// A router's default priority is the length of its rule, which Traefik's Ingress provider builds in this way.
fn ingress_paths(ingress: &Object, strict_prefixes: bool) -> Vec<Path<'_>> {
    let chosen = values(ingress, "router.priority").pop().and_then(|it| it.parse::<i64>().ok()).filter(|it| *it != 0);
    let own_matcher = values(ingress, "router.pathmatcher").pop().unwrap_or("PathPrefix");
    let is_v2 = values(ingress, "router.rulesyntax") == ["v2"];
    let mut paths = Vec::new();
    for rule in ingress.at("spec").list("rules") {
        let host = rule.text("host");
        for entry in rule.at("http").list("paths") {
            let matcher = match entry.text("pathType") {
                "Exact" => "Path",
                "Prefix" => "PathPrefix",
                _ => own_matcher,
            };
            let path = entry.text("path");
            let scope = if path.is_empty() {
                Scope::ALL
            } else if matcher == "PathPrefix" && strict_prefixes && path != "/" {
                Scope { path: path.strip_suffix('/').unwrap_or(path), matcher: Matcher::Segments, ..Scope::ALL }
            } else {
                Scope::of(matcher, path)
            };
            let of_host = (!host.is_empty()).then(|| match host.strip_prefix('*') {
                Some(rest) if is_v2 => format!("HostRegexp(`{{subdomain:[a-zA-Z0-9-]+}}{rest}`)"),
                _ => format!("Host({})", quoted(host)),
            });
            let of_path = (!path.is_empty()).then(|| {
                if scope.matcher == Matcher::Segments {
                    format!("(Path({}) || PathPrefix({}))", quoted(scope.path), quoted(&format!("{}/", scope.path)))
                } else {
                    format!("{matcher}({})", quoted(path))
                }
            });
            let rule = of_host.into_iter().chain(of_path).collect::<Vec<_>>().join(" && ");
            let priority = chosen.unwrap_or(rule.len() as i64);
            paths.push(Path { scope: Scope { host, ..scope }, entry, priority, rule });
        }
    }
    paths
}

/// A string literal of Go.
fn quoted(text: &str) -> String {
    printable(&Value::from(text).to_string())
}

/// JSON in which other than printable characters are escaped, in a way that both Go and YAML read.
pub(super) fn printable(json: &str) -> String {
    let escape = |c: char| match u32::from(c) {
        _ if c.is_ascii_graphic() || c.escape_debug().len() == 1 => c.to_string(),
        code @ ..=0xffff => format!("\\u{code:04x}"),
        code => format!("\\U{code:08x}"),
    };
    json.chars().map(escape).collect()
}

pub(super) fn is_ingress(route: &Object) -> bool {
    route.at("spec").given("routes").is_none()
}

/// `*` stands for a rule without a host.
pub(super) fn hosts(route: &Object) -> BTreeSet<String> {
    let spec = route.at("spec");
    let named = spec.list("rules").iter().map(|it| it.at("host").as_str().unwrap_or("*").to_owned());
    named.chain(spec.list("routes").iter().flat_map(|it| traefik::hosts(it.text("match")))).collect()
}

pub(super) fn entry_points(route: &Object) -> Vec<&str> {
    if is_ingress(route) {
        values(route, "router.entrypoints")
    } else {
        route.at("spec").texts("entryPoints").collect()
    }
}

/// Whether it takes only HTTPS requests.
pub(super) fn needs_tls(route: &Object) -> bool {
    if is_ingress(route) {
        traefik::annotations(route).any(|(key, _)| key.starts_with("router.tls")) && !disables_tls(route)
    } else {
        route.at("spec").given("tls").is_some()
    }
}

fn disables_tls(ingress: &Object) -> bool {
    values(ingress, "router.tls").iter().any(|it| it.eq_ignore_ascii_case("false"))
}

/// Its entry points, each with whether it takes HTTPS there.
fn listeners(route: &Object) -> BTreeSet<(&str, bool)> {
    let (named, tls) = (entry_points(route), needs_tls(route));
    let all = if named.is_empty() { vec!["web", "websecure"] } else { named };
    all.into_iter().map(|name| (name, tls || name == "websecure")).collect()
}

/// Whether two routes can get the same connection.
pub(super) fn share_a_listener(one: &Object, other: &Object) -> bool {
    !listeners(one).is_disjoint(&listeners(other))
}

pub(super) fn takes_plain_http(route: &Object) -> bool {
    listeners(route).contains(&("web", false))
}

/// A reference in one of Traefik's resources, as an annotation would have it.
pub(super) fn qualified(namespace: &str, reference: &Value) -> String {
    let (name, named) = (reference.text("name"), reference.text("namespace"));
    if name.contains('@') {
        return name.to_owned();
    }
    format!("{}@kubernetescrd", traefik::id(if named.is_empty() { namespace } else { named }, name))
}

/// The reference to its TLS options, unless they are the default.
pub(super) fn tls_options(route: &Object) -> Option<String> {
    if is_ingress(route) {
        values(route, "router.tls.options").pop().filter(|it| *it != "default").map(str::to_owned)
    } else {
        let options = route.at("spec").at("tls").at("options");
        (!options.text("name").is_empty()).then(|| qualified(route.namespace(), options))
    }
}

/// The first annotation that restricts access with another controller, or that misspells one of Traefik's.
pub(super) fn ignored_annotation(ingress: &Object) -> Option<Gap> {
    ingress.at("metadata").entries("annotations").find_map(|(key, value)| {
        let ((domain, name), value) = (key.split_once('/')?, value.as_str()?.trim());
        if !IGNORED_DOMAINS.contains(&domain) || matches!(value, "" | "false" | "off") {
            return None;
        }
        let name = name.to_ascii_lowercase();
        let restricts = match name.as_str() {
            "router.middleware" | "router.tls.option" | "middlewares" => return Some(Gap::Malformed(key.to_owned())),
            "whitelist-source-range" | "allowlist-source-range" => value.split(',').all(|it| it.trim() != "0.0.0.0/0"),
            "denylist-source-range" | "blacklist-source-range" | "enable-global-auth" | "enable-modsecurity" => true,
            _ => name.starts_with("auth-") || name.ends_with("-snippet"),
        };
        restricts.then(|| Gap::Ignored(key.to_owned()))
    })
}

/// The first annotation for which Traefik drops the Ingress or its TLS options.
pub(super) fn malformed_annotation(ingress: &Object) -> Option<Gap> {
    traefik::annotations(ingress).find_map(|(key, value)| {
        let is_valid = match key.strip_prefix("router.")? {
            "priority" => value.parse::<i64>().is_ok(),
            "pathmatcher" => matches!(value, "" | "Path" | "PathPrefix" | "PathRegexp"),
            "tls.options" => !disables_tls(ingress),
            "entrypoints" | "middlewares" | "rulesyntax" | "tls" | "tls.certresolver" => true,
            other => other.starts_with("tls.domains") || other.starts_with("observability"),
        };
        (!is_valid).then(|| Gap::Malformed(format!("{}{key}", traefik::PREFIX)))
    })
}
