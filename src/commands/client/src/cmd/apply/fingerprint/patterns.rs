//! The wildcards of `COPY` and `.dockerignore`, by the rules of moby's `patternmatcher`. Pure.

/// Its parts between slashes. Without any, it is the whole context.
#[derive(Default)]
pub struct Pattern(Vec<String>);

impl Pattern {
    /// `None` if it has more than `*`, `?` and `**` between slashes.
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<String> = text.split('/').filter(|it| !matches!(*it, "" | ".")).map(str::to_owned).collect();
        let is_unknown = |it: &String| it == ".." || it.contains(['[', '\\', '^']) || (it != "**" && it.contains("**"));
        (!parts.iter().any(is_unknown)).then_some(Self(parts))
    }

    /// Whether it may match the path, one of its parents, or something below it.
    pub fn concerns(&self, path: &[&str]) -> bool {
        self.0.iter().take_while(|part| *part != "**").zip(path).all(|(part, name)| matches(part, name))
    }
}

/// Whether a pattern matches the path or one of its parents.
fn covers(pattern: &[String], path: &[&str]) -> bool {
    match (pattern, path) {
        ([], _) => true,
        (_, []) => false,
        ([part, rest @ ..], [_, below @ ..]) if part == "**" => covers(rest, path) || covers(pattern, below),
        ([part, rest @ ..], [name, below @ ..]) => matches(part, name) && covers(rest, below),
    }
}

fn matches(part: &str, name: &str) -> bool {
    let (mut wanted, mut found) = (part.chars(), name.chars());
    match (wanted.next(), found.next()) {
        (Some('*'), first) => matches(wanted.as_str(), name) || (first.is_some() && matches(part, found.as_str())),
        (Some(one), Some(other)) => (one == '?' || one == other) && matches(wanted.as_str(), found.as_str()),
        (one, other) => one == other,
    }
}

/// The lines of a `.dockerignore`, each with whether it is an exception.
#[derive(Default)]
pub struct Ignored(Vec<(Pattern, bool)>);

impl Ignored {
    /// A line that it does not understand makes it ignore less than Docker, never more.
    pub fn parse(text: &str) -> Self {
        let mut rules = Vec::new();
        for line in text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#')).map(str::trim) {
            let exception = line.strip_prefix('!').map(str::trim);
            match Pattern::parse(exception.unwrap_or(line)) {
                Some(pattern) if !pattern.0.is_empty() => rules.push((pattern, exception.is_some())),
                _ if exception.is_some() => rules.clear(),
                _ => {}
            }
        }
        Self(rules)
    }

    pub fn has(&self, path: &[&str]) -> bool {
        self.0.iter().rfind(|(pattern, _)| covers(&pattern.0, path)).is_some_and(|(_, is_exception)| !is_exception)
    }

    pub fn has_exception_below(&self, path: &[&str]) -> bool {
        self.0.iter().any(|(pattern, is_exception)| *is_exception && pattern.concerns(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_ignored_that_docker_sends() {
        for (text, path, expected) in [
            ("# a\n\n /build/ ", "build/a/b", true),
            ("*.log", "src/a.log", false),
            ("**/*.lo?", "src/a.log", true),
            ("**/cache", "cache/a", true),
            ("a/**", "a", false),
            ("*\n!src", "src/main", false),
            ("*\n!src\nsrc/*.md", "src/a.md", true),
            ("*.py[cod]\nlogs", "logs", true),
            ("*\n![a-z]*", "a", false),
            (".", "a", false),
        ] {
            assert_eq!(Ignored::parse(text).has(&path.split('/').collect::<Vec<_>>()), expected, "{text} {path}");
        }
    }
}
