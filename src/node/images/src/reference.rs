//! Image references, by the grammar of `distribution/reference`.
//!
//! The engine takes image names in URL paths, so only parsed references may reach it.

use std::fmt;
use std::str::FromStr;

/// The registry of names without one.
pub const DOCKER_HUB: &str = "docker.io";
/// Its older name.
pub const DOCKER_HUB_INDEX: &str = "index.docker.io";
const MAX_PATH_BYTES: usize = 255;
const MAX_REGISTRY_BYTES: usize = 261;
const MAX_TAG_BYTES: usize = 128;

/// A valid image name or id. It displays in full: `docker.io/library/nginx:latest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    text: String,
    registry: String,
    path: String,
    /// `@digest` if there is one, else `:tag`.
    version: String,
}

/// Why a text is no image reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidReference {
    /// It breaks the grammar.
    #[error("invalid reference format")]
    Format,
    /// Its path has capitals.
    #[error("invalid reference format: repository name must be lowercase")]
    Uppercase,
    /// Its path is too long.
    #[error("repository name must not be more than {MAX_PATH_BYTES} characters")]
    TooLong,
    /// Its digest has an unknown algorithm, or the wrong digits.
    #[error("invalid checksum digest format")]
    Digest,
}

impl Reference {
    /// The reference as it was written.
    pub fn as_written(&self) -> &str {
        &self.text
    }

    /// Host and port of the registry.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// The registry as `docker login` and credential helpers name it.
    pub fn server(&self) -> &str {
        if self.registry == DOCKER_HUB { "https://index.docker.io/v1/" } else { &self.registry }
    }

    /// The path within the registry.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Registry and path.
    pub fn repository(&self) -> String {
        format!("{}/{}", self.registry, self.path)
    }

    /// Whether it has a digest, which overrides a tag.
    pub fn has_digest(&self) -> bool {
        self.version.starts_with('@')
    }

    /// Its digest, with the algorithm.
    pub fn digest(&self) -> Option<&str> {
        self.version.strip_prefix('@')
    }

    /// Its repository with a digest, abbreviated as the engine would. `None` if that is no digest.
    pub(crate) fn with_digest(&self, digest: &str) -> Option<Self> {
        let repository = self.repository();
        let short = repository.strip_prefix("docker.io/library/").or_else(|| repository.strip_prefix("docker.io/"));
        let parse = |name: &str| format!("{name}@{digest}").parse::<Self>().ok();
        short.and_then(parse).filter(|it| it.repository() == repository).or_else(|| parse(&repository))
    }

    /// Whether it is a full image id.
    pub fn is_id(&self) -> bool {
        is_hex(self.text.strip_prefix("sha256:").unwrap_or(&self.text), 64)
    }

    /// What to ask the engine for. A name is not expanded, since it may be an abbreviated id.
    pub fn local_name(&self) -> String {
        if self.has_digest() { self.to_string() } else { self.text.clone() }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}{}", self.registry, self.path, self.version)
    }
}

impl FromStr for Reference {
    type Err = InvalidReference;

    fn from_str(text: &str) -> Result<Self, InvalidReference> {
        let (name, digest) = text.split_once('@').map_or((text, None), |(name, digest)| (name, Some(digest)));
        let (name, tag) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"));
        let is_host = |first: &str| first == "localhost" || first.contains(|c| matches!(c, '.' | ':' | 'A'..='Z'));
        let (registry, path) = name.split_once('/').filter(|(first, _)| is_host(first)).unwrap_or((DOCKER_HUB, name));
        let registry = if registry == DOCKER_HUB_INDEX { DOCKER_HUB } else { registry };
        if path.contains(|c: char| c.is_ascii_uppercase()) {
            return Err(InvalidReference::Uppercase);
        }
        if !(is_registry(registry) && path.split('/').all(is_component) && is_tag(tag)) {
            return Err(InvalidReference::Format);
        }
        let official = registry == DOCKER_HUB && !path.contains('/');
        let path = if official { format!("library/{path}") } else { path.to_owned() };
        if path.len() > MAX_PATH_BYTES {
            return Err(InvalidReference::TooLong);
        }
        let version = match digest {
            Some(digest) if is_digest(digest) => format!("@{digest}"),
            Some(_) => return Err(InvalidReference::Digest),
            None => format!(":{tag}"),
        };
        Ok(Self { text: text.to_owned(), registry: registry.to_owned(), path, version })
    }
}

/// Splits `host:port`; the host may be an IPv6 address in brackets.
pub fn split_port(address: &str) -> (&str, Option<&str>) {
    match address.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (address, None),
    }
}

fn consists_of(text: &str, allowed: impl Fn(char) -> bool) -> bool {
    !text.is_empty() && text.chars().all(allowed)
}

fn is_registry(text: &str) -> bool {
    let (host, port) = split_port(text);
    let is_label =
        |label: &str| consists_of(label, |c| c.is_ascii_alphanumeric() || c == '-') && label.trim_matches('-') == label;
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => consists_of(address, |c| c.is_ascii_hexdigit() || c == ':'),
        // The grammar also lets a path component such as `my_host.local` come first.
        None => host.split('.').all(is_label) || is_component(text),
    };
    is_host && text.len() <= MAX_REGISTRY_BYTES && port.is_none_or(|port| consists_of(port, |c| c.is_ascii_digit()))
}

fn is_component(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |gap: &str| matches!(gap, "." | "_" | "__") || gap.chars().all(|c| c == '-');
    text.starts_with(plain) && text.ends_with(plain) && text.split(plain).all(is_separator)
}

fn is_tag(text: &str) -> bool {
    text.len() <= MAX_TAG_BYTES
        && !text.starts_with(['.', '-'])
        && consists_of(text, |c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

fn is_digest(text: &str) -> bool {
    match text.split_once(':') {
        Some(("sha256", hex)) => is_hex(hex, 64),
        Some(("sha384", hex)) => is_hex(hex, 96),
        Some(("sha512", hex)) => is_hex(hex, 128),
        _ => false,
    }
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && consists_of(text, |c| matches!(c, '0'..='9' | 'a'..='f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_expanded() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (text, full) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("index.docker.io/nginx:1", "docker.io/library/nginx:1"),
            ("team/a--b__c.d:V_1.0-x", "docker.io/team/a--b__c.d:V_1.0-x"),
            ("localhost/a", "localhost/a:latest"),
            ("localhost:5000", "docker.io/library/localhost:5000"),
            ("Registry/a", "Registry/a:latest"),
            ("r.example:5000/a/b", "r.example:5000/a/b:latest"),
            ("[fd00::1]:5000/a:1", "[fd00::1]:5000/a:1"),
            ("[fd00::1]/a", "[fd00::1]/a:latest"),
            (&format!("r.example/a:1@{digest}"), &format!("r.example/a@{digest}")),
        ] {
            assert_eq!(text.parse::<Reference>().unwrap().to_string(), full);
        }
        assert!(digest.parse::<Reference>().unwrap().is_id());
    }

    #[test]
    fn nothing_with_a_meaning_in_a_url_is_accepted() {
        let texts = "|../a|a/../b|./a|/a|a/|a//b|a?b|a:1#|a%2fb|a b|a\\b|a\n|ä|a:|a:-1|a..b|a___b|r:x/a|https://r/a";
        for text in texts.split('|') {
            assert_eq!(text.parse::<Reference>(), Err(InvalidReference::Format), "{text:?}");
        }
        assert_eq!("Nginx".parse::<Reference>(), Err(InvalidReference::Uppercase));
        assert_eq!("a@sha256:0/..".parse::<Reference>(), Err(InvalidReference::Digest));
        assert_eq!("a".repeat(256).parse::<Reference>(), Err(InvalidReference::TooLong));
    }
}
