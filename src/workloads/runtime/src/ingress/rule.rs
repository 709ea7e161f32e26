//! The hosts and paths that the `match` of an IngressRoute selects, so that it can be compared with other routes.

/// Nesting of parentheses and negations.
const MAX_DEPTH: usize = 16;
/// Each `&&` multiplies them. Further ones are left out.
const MAX_ALTERNATIVES: usize = 256;

/// Which requests a path selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Matcher {
    Exact,
    /// `/a` selects `/a/b`, but not `/ab`.
    Segments,
    /// `/a` selects both.
    Characters,
}

/// The requests of one path of an Ingress, or of one alternative of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Scope<'a> {
    /// Empty for any.
    pub host: &'a str,
    pub path: &'a str,
    pub matcher: Matcher,
    /// Whether a further condition, such as a header or a regular expression, leaves out some of them.
    pub is_partial: bool,
}

impl<'a> Scope<'a> {
    pub const ALL: Self = Self { host: "", path: "/", matcher: Matcher::Characters, is_partial: false };
    const UNKNOWN: Self = Self { is_partial: true, ..Self::ALL };

    /// Of one of Traefik's matchers.
    pub fn of(name: &str, argument: &'a str) -> Self {
        match name.to_ascii_lowercase().as_str() {
            "host" => Self { host: argument.trim_end_matches('.'), ..Self::ALL },
            "path" => Self { path: argument, matcher: Matcher::Exact, ..Self::ALL },
            "pathprefix" => Self { path: argument, ..Self::ALL },
            // It usually begins with literal segments.
            "pathregexp" if argument.trim_start_matches('^').starts_with('/') => {
                Self { path: argument.trim_start_matches('^'), ..Self::UNKNOWN }
            }
            _ => Self::UNKNOWN,
        }
    }

    fn and(self, other: Self) -> Self {
        let has_path = |it: &Self| it.path != "/" || it.matcher == Matcher::Exact;
        let takes_path = !has_path(&self) || other.path.len() > self.path.len();
        let repeats = (has_path(&self) && has_path(&other)) || !(self.host.is_empty() || other.host.is_empty());
        let host = if self.host.is_empty() { other.host } else { self.host };
        let narrower = if takes_path { other } else { self };
        Self { host, is_partial: self.is_partial || other.is_partial || repeats, ..narrower }
    }

    /// Whether it is certain to select the other's host and path too.
    pub fn covers(&self, other: &Self) -> bool {
        // A wildcard stands for one label.
        let has_host = match (self.host.strip_prefix("*."), other.host.split_once('.')) {
            (Some(own), Some((_, parent))) => own.eq_ignore_ascii_case(parent),
            _ => self.host.is_empty() || self.host.eq_ignore_ascii_case(other.host),
        };
        let has_path = other.path.strip_prefix(self.path).is_some_and(|rest| match self.matcher {
            Matcher::Exact => rest.is_empty() && other.matcher == Matcher::Exact,
            Matcher::Segments => rest.is_empty() || rest.starts_with('/'),
            Matcher::Characters => true,
        });
        has_host && has_path && !self.is_partial
    }
}

/// The alternatives of a rule. It has none if its syntax is unknown.
pub(super) fn scopes(rule: &str) -> Vec<Scope<'_>> {
    let mut parser = Parser { rest: rule };
    let all = parser.alternatives(0);
    all.filter(|_| parser.rest.trim().is_empty()).unwrap_or_default()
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

    fn alternatives(&mut self, depth: usize) -> Option<Vec<Scope<'a>>> {
        let mut all = Vec::new();
        loop {
            let mut product = self.operand(depth)?;
            while self.accept("&&") {
                let factor = self.operand(depth)?;
                let pairs = product.into_iter().flat_map(|left| factor.iter().map(move |right| left.and(*right)));
                product = pairs.take(MAX_ALTERNATIVES).collect();
            }
            all.extend(product);
            all.truncate(MAX_ALTERNATIVES);
            if !self.accept("||") {
                return Some(all);
            }
        }
    }

    fn operand(&mut self, depth: usize) -> Option<Vec<Scope<'a>>> {
        if depth < MAX_DEPTH && self.accept("!") {
            return self.operand(depth + 1).map(|_| vec![Scope::UNKNOWN]);
        }
        let all = if depth < MAX_DEPTH && self.accept("(") { self.alternatives(depth + 1)? } else { self.matcher()? };
        self.accept(")").then_some(all)
    }

    /// Up to its closing parenthesis. In the syntax of Traefik 2, several hosts or paths are alternatives.
    fn matcher(&mut self) -> Option<Vec<Scope<'a>>> {
        let (name, rest) = self.rest.split_once('(')?;
        self.rest = rest;
        let mut all = Vec::new();
        loop {
            let quote = ["`", "\""].into_iter().find(|quote| self.accept(quote))?;
            let (argument, rest) = self.rest.split_once(quote)?;
            self.rest = rest;
            all.push(Scope::of(name.trim(), argument));
            if !self.accept(",") {
                all.dedup();
                return Some(all);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_covers_a_path_only_if_one_alternative_is_certain_to() {
        let (admin, deep) = (scopes("Host(`a.test`) && Path(`/api/admin`)")[0], "(".repeat(100_000));
        for (rule, expected) in [
            ("Host(`A.test.`)", true),
            ("PathPrefix(`/ap`) && Host(`*.test`)", true),
            ("(Host(`b`) || host(\"a.test\")) && (Path(`/`) || PathPrefix(`/api/`))", true),
            ("Host(`b`, `a.test`) && Path(`/api/admin`)", true),
            ("PathPrefix(`/`)", true),
            ("Host(`*.a.test`)", false),
            ("Host(`a.test`) && Path(`/api`)", false),
            ("Path(`/`) && Host(`a.test`)", false),
            ("Host(`a.test`) && PathPrefix(`/x`) || Host(`b`) && PathPrefix(`/api`)", false),
            ("Host(`a.test`) && !PathPrefix(`/api/admin`)", false),
            ("Host(`a.test`) && ClientIP(`10.0.0.0/8`)", false),
            ("Host(`a.test`) &&", false),
            (deep.as_str(), false),
        ] {
            assert_eq!(scopes(rule).iter().any(|it| it.covers(&admin)), expected, "{rule:.80}");
        }
    }
}
