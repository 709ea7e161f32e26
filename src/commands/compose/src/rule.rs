//! The rule of a Traefik router as pairs of host and path, which is all that an
//! Ingress can match. A rule is translated whole or not at all.

use std::collections::BTreeSet;
use std::net::IpAddr;

use barque_api::names;

/// Pairs of one rule.
const MAX_PAIRS: usize = 64;
/// Nesting of parentheses.
const MAX_DEPTH: usize = 16;

/// What a request must have; `None` matches all.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pair {
    pub host: Option<String>,
    /// With its `pathType`.
    pub path: Option<(String, &'static str)>,
}

/// A request must match one of them.
pub type Pairs = BTreeSet<Pair>;

/// Why a rule has no Ingress.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("the rule is malformed")]
    Syntax,
    #[error("an Ingress has Host, Path and PathPrefix, but not {0}")]
    Matcher(String),
    #[error("an Ingress cannot match the host {0:?}")]
    Host(String),
    #[error("an Ingress cannot match the path {0:?}")]
    Path(String),
    #[error("the rule requires two hosts or two paths at once")]
    Conjunction,
    #[error("the rule has more than {MAX_PAIRS} pairs of host and path")]
    TooLarge,
}

/// A rule of Traefik 2 or 3: ``Host(`a`) && (Path(`/b`) || PathPrefix(`/c`))``.
pub fn parse(rule: &str) -> Result<Pairs, RuleError> {
    let mut parser = Parser { rest: rule };
    let pairs = parser.alternatives(0)?;
    if parser.rest.trim().is_empty() { Ok(pairs) } else { Err(RuleError::Syntax) }
}

/// A rule of Traefik 1: `Host:a,b;PathPrefix:/c`.
pub fn parse_v1(rule: &str) -> Result<Pairs, RuleError> {
    let mut pairs: Option<Pairs> = None;
    for part in rule.split(';').filter(|part| !part.trim().is_empty()) {
        let (name, values) = part.split_once(':').ok_or(RuleError::Syntax)?;
        let values: Vec<&str> = values.split(',').map(str::trim).collect();
        let next = matcher(name.trim(), &values)?;
        pairs = Some(match pairs {
            Some(pairs) => both(&pairs, &next)?,
            None => next,
        });
    }
    pairs.ok_or(RuleError::Syntax)
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn accept(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.trim_start().strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }

    fn require(&mut self, token: &str) -> Result<(), RuleError> {
        if self.accept(token) { Ok(()) } else { Err(RuleError::Syntax) }
    }

    fn alternatives(&mut self, depth: usize) -> Result<Pairs, RuleError> {
        let mut all = Pairs::new();
        loop {
            let mut pairs = self.operand(depth)?;
            while self.accept("&&") {
                pairs = both(&pairs, &self.operand(depth)?)?;
            }
            all.extend(pairs);
            all = bounded(all)?;
            if !self.accept("||") {
                return Ok(all);
            }
        }
    }

    fn operand(&mut self, depth: usize) -> Result<Pairs, RuleError> {
        if self.accept("!") {
            return Err(RuleError::Matcher("negation".to_owned()));
        }
        if depth < MAX_DEPTH && self.accept("(") {
            let pairs = self.alternatives(depth + 1)?;
            self.require(")")?;
            return Ok(pairs);
        }
        let (name, rest) = self.rest.split_once('(').ok_or(RuleError::Syntax)?;
        let name = name.trim();
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphabetic()) {
            return Err(RuleError::Syntax);
        }
        self.rest = rest;
        let mut values = vec![self.quoted()?];
        while self.accept(",") {
            values.push(self.quoted()?);
        }
        self.require(")")?;
        matcher(name, &values)
    }

    fn quoted(&mut self) -> Result<&'a str, RuleError> {
        let quote = ["`", "\""].into_iter().find(|quote| self.accept(quote)).ok_or(RuleError::Syntax)?;
        let (text, rest) = self.rest.split_once(quote).ok_or(RuleError::Syntax)?;
        self.rest = rest;
        Ok(text)
    }
}

fn matcher(name: &str, values: &[&str]) -> Result<Pairs, RuleError> {
    let mut pairs = Pairs::new();
    for value in values {
        pairs.insert(match name.to_ascii_lowercase().as_str() {
            "host" => Pair { host: Some(host(value)?), path: None },
            "path" => Pair { host: None, path: Some((path(value)?, "Exact")) },
            "pathprefix" => Pair { host: None, path: Some((path(value)?, "Prefix")) },
            _ => return Err(RuleError::Matcher(name.to_owned())),
        });
    }
    bounded(pairs)
}

fn host(text: &str) -> Result<String, RuleError> {
    let host = text.trim_end_matches('.').to_ascii_lowercase();
    let is_name = names::dns_subdomain(host.strip_prefix("*.").unwrap_or(&host)).is_empty();
    if is_name && host.parse::<IpAddr>().is_err() { Ok(host) } else { Err(RuleError::Host(text.to_owned())) }
}

/// Braces are patterns before Traefik 3, and a backslash may be an escape. The API refuses the rest.
fn path(text: &str) -> Result<String, RuleError> {
    let is_plain = text.starts_with('/')
        && !text.contains(['{', '\\'])
        && !["//", "%2f", "%2F"].into_iter().any(|part| text.contains(part))
        && !text.split('/').any(|segment| matches!(segment, "." | ".."));
    if is_plain { Ok(text.to_owned()) } else { Err(RuleError::Path(text.to_owned())) }
}

fn both(left: &Pairs, right: &Pairs) -> Result<Pairs, RuleError> {
    let mut pairs = Pairs::new();
    for a in left {
        for b in right {
            if (a.host.is_some() && b.host.is_some()) || (a.path.is_some() && b.path.is_some()) {
                return Err(RuleError::Conjunction);
            }
            let (host, path) = (a.host.as_ref().or(b.host.as_ref()), a.path.as_ref().or(b.path.as_ref()));
            pairs.insert(Pair { host: host.cloned(), path: path.cloned() });
        }
    }
    bounded(pairs)
}

fn bounded(pairs: Pairs) -> Result<Pairs, RuleError> {
    if pairs.len() > MAX_PAIRS { Err(RuleError::TooLarge) } else { Ok(pairs) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(result: Result<Pairs, RuleError>) -> String {
        let pair = |pair: Pair| {
            let (path, kind) = pair.path.unwrap_or_default();
            format!("{}{path}{}", pair.host.unwrap_or_default(), if kind == "Prefix" { "*" } else { "" })
        };
        result.unwrap().into_iter().map(pair).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn rules_become_pairs() {
        for (rule, expected) in [
            ("Host(`A.test`)", "a.test"),
            (" host (\"a\", `b`)&&Path(`/x`) ", "a/x b/x"),
            ("Host(`a`) || Host(`b`) && PathPrefix(`/x`)", "a b/x*"),
            ("(Host(`a`) || Host(`b`)) && (PathPrefix(`/x`) || Path(`/y`))", "a/x* a/y b/x* b/y"),
            ("PathPrefix(`/a)||(`)", "/a)||(*"),
        ] {
            assert_eq!(show(parse(rule)), expected, "{rule}");
        }
        assert_eq!(show(parse_v1("Host: a, b; PathPrefix:/x;")), "a/x* b/x*");
    }

    #[test]
    fn no_part_of_a_rule_is_dropped() {
        let many = (0..=MAX_PAIRS).map(|number| format!("Host(`h{number}`)")).collect::<Vec<_>>().join("||");
        let deep = "(".repeat(100_000);
        for (rule, expected) in [
            ("Host(`a`) && ClientIP(`10.0.0.0/8`)", RuleError::Matcher("ClientIP".into())),
            ("Host(`a`) && !Path(`/admin`)", RuleError::Matcher("negation".into())),
            ("PathPrefix(`/a`) && Path(`/a/b`)", RuleError::Conjunction),
            ("Host(``)", RuleError::Host(String::new())),
            ("Host(`10.0.0.1`)", RuleError::Host("10.0.0.1".into())),
            ("Path(`/{id}`)", RuleError::Path("/{id}".into())),
            ("Host(`a`) & Path(`/`)", RuleError::Syntax),
            ("(Host(`a`)", RuleError::Syntax),
            ("", RuleError::Syntax),
            (deep.as_str(), RuleError::Syntax),
            (many.as_str(), RuleError::TooLarge),
        ] {
            assert_eq!(parse(rule), Err(expected), "{rule:.80}");
        }
        assert_eq!(parse_v1("Host:a;PathPrefixStrip:/x"), Err(RuleError::Matcher("PathPrefixStrip".into())));
    }
}
