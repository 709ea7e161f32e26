//! How Traefik 3 reads its annotations, references and rules, and the names of the add-on that runs it.

use std::collections::BTreeSet;

use crate::names;
use crate::object::Object;
use crate::validation::Fields as _;

/// The add-on's namespace.
pub const NAMESPACE: &str = "kube-system";
/// The label of the add-on's guards: routes that refuse the requests of a restricted route which does not work.
pub const GUARD: (&str, &str) = ("app.kubernetes.io/name", "traefik-guard");
/// The label by which NetworkPolicies for k3s select Traefik's Pods.
pub const K3S_LABEL: (&str, &str) = ("app.kubernetes.io/instance", "traefik-kube-system");
/// The prefix of Traefik's annotations.
pub const PREFIX: &str = "traefik.ingress.kubernetes.io/";
/// A storage name.
pub const INGRESS_ROUTES: &str = "ingressroutes.traefik.io";
/// A storage name.
pub const MIDDLEWARES: &str = "middlewares.traefik.io";
/// A storage name.
pub const TLS_OPTIONS: &str = "tlsoptions.traefik.io";
/// Traefik's own resources. It serves none of them until it can list them all.
pub const RESOURCES: [&str; 10] = [
    INGRESS_ROUTES,
    "ingressroutetcps.traefik.io",
    "ingressrouteudps.traefik.io",
    MIDDLEWARES,
    "middlewaretcps.traefik.io",
    "serverstransports.traefik.io",
    "serverstransporttcps.traefik.io",
    TLS_OPTIONS,
    "tlsstores.traefik.io",
    "traefikservices.traefik.io",
];
/// Nesting of parentheses and negations in a rule.
const MAX_DEPTH: usize = 16;

/// Whether an object has the label [`GUARD`]. Anybody can use the label, but not the namespace.
pub fn is_guard(object: &Object) -> bool {
    object.namespace() == NAMESPACE && object.label(GUARD.0) == Some(GUARD.1)
}

/// Traefik's annotations, without [`PREFIX`] and in lower case, because Traefik ignores the case.
pub fn annotations(object: &Object) -> impl Iterator<Item = (String, &str)> {
    let all = object.at("metadata").entries("annotations");
    all.filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?.to_ascii_lowercase(), value.as_str()?)))
}

/// The comma-separated values of one of [`annotations`].
pub fn values<'a>(object: &'a Object, name: &str) -> Vec<&'a str> {
    let lists = annotations(object).filter(|(key, _)| key == name);
    lists.flat_map(|(_, list)| list.split(',')).map(str::trim).filter(|it| !it.is_empty()).collect()
}

/// The name of an object before `@kubernetescrd`. Objects of different namespaces can have the same.
pub fn id(namespace: &str, name: &str) -> String {
    let words = [namespace, name].into_iter().flat_map(|it| it.split(|c: char| !c.is_alphanumeric()));
    words.filter(|it| !it.is_empty()).collect::<Vec<_>>().join("-")
}

/// The hosts that a rule names, and `*` unless it is certain to match no others.
pub fn hosts(rule: &str) -> BTreeSet<String> {
    let mut parser = Parser { rest: rule, hosts: BTreeSet::new() };
    if parser.alternatives(0) != Some(true) || !parser.rest.trim().is_empty() {
        parser.hosts.insert("*".to_owned());
    }
    parser.hosts
}

/// Each production returns whether it requires a named host, or `None` for syntax that it does not know.
struct Parser<'a> {
    rest: &'a str,
    hosts: BTreeSet<String>,
}

impl Parser<'_> {
    fn accept(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.trim_start().strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }

    fn alternatives(&mut self, depth: usize) -> Option<bool> {
        let mut all = true;
        loop {
            let mut any = self.operand(depth)?;
            while self.accept("&&") {
                any |= self.operand(depth)?;
            }
            all &= any;
            if !self.accept("||") {
                return Some(all);
            }
        }
    }

    fn operand(&mut self, depth: usize) -> Option<bool> {
        if depth < MAX_DEPTH && self.accept("!") {
            return self.operand(depth + 1).and(Some(false));
        }
        let requires_host =
            if depth < MAX_DEPTH && self.accept("(") { self.alternatives(depth + 1)? } else { self.matcher()? };
        self.accept(")").then_some(requires_host)
    }

    /// Up to its closing parenthesis.
    fn matcher(&mut self) -> Option<bool> {
        let (name, rest) = self.rest.split_once('(')?;
        if !name.trim().chars().all(|c| c.is_ascii_alphabetic()) {
            return None;
        }
        self.rest = rest;
        let is_host = name.trim().eq_ignore_ascii_case("host");
        loop {
            let quote = ["`", "\""].into_iter().find(|quote| self.accept(quote))?;
            let (text, rest) = self.rest.split_once(quote)?;
            // It may escape the quote.
            if quote != "`" && text.ends_with('\\') {
                return None;
            }
            self.rest = rest;
            if is_host {
                let host = text.trim_end_matches('.').to_ascii_lowercase();
                if !names::dns_subdomain(host.strip_prefix("*.").unwrap_or(&host)).is_empty() {
                    return None;
                }
                self.hosts.insert(host);
            }
            if !self.accept(",") {
                return Some(is_host);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_confined_only_if_each_alternative_requires_a_host() {
        let deep = "(".repeat(100_000);
        for (rule, expected) in [
            ("Host(`A.`) && (Path(`/x`) || !Header(`k`, `v`))", "a"),
            ("(host(\"a\") || Host(`*.b`)) && Path(`/)||(`)", "*.b a"),
            ("Host(`a`) && !Host(`b`)", "a b"),
            ("Host(`a`) && Path(`/x`) || Path(`/y`)", "* a"),
            ("!Host(`a`)", "* a"),
            ("HostRegexp(`a`)", "*"),
            ("Host(`*`)", "*"),
            ("Path(`/`) // && Host(`a`)", "*"),
            (r#"Path("/\") && Host(`a`) && Path(")")"#, "*"),
            (r#"Host("\x62")"#, "*"),
            (deep.as_str(), "*"),
        ] {
            assert_eq!(hosts(rule).into_iter().collect::<Vec<_>>().join(" "), expected, "{rule:.80}");
        }
    }
}
