//! The name and the files of an image that a user has sent to the cluster (RFD 0027). No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::reference::Reference;

/// The registry in their names. Nothing ever connects to it.
pub const REGISTRY: &str = "shipped.barque.internal";
/// The most that one request or message carries of a file.
pub const CHUNK_BYTES: usize = 1 << 20;
/// The largest configuration, which is read into memory.
pub const MAX_CONFIG_BYTES: u64 = 4 << 20;
/// Docker runs no image with more.
const MAX_LAYERS: usize = 128;
/// Keeps sums of sizes from overflowing.
const MAX_LAYER_BYTES: u64 = 1 << 40;
const MAX_NAMESPACE_BYTES: usize = 63;
const MAX_REPOSITORY_BYTES: usize = 128;
const MAX_PLATFORM_BYTES: usize = 32;
/// Digits of the configuration's digest in the tag.
const TAG_DIGITS: usize = 24;

/// Why a name or a description is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It is no [`Name`].
    #[error("{0:?} is not the name of a shipped image, which is {REGISTRY}/NAMESPACE/NAME:DIGEST")]
    Name(String),
    /// It is no [`Digest`].
    #[error("{0:?} is not a SHA-256 digest")]
    Digest(String),
    /// The [`Contents`] break this rule.
    #[error("invalid image: {0}")]
    Contents(&'static str),
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// A SHA-256 in hexadecimal, and so safe as a file name. It is parsed with or without `sha256:`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(String);

impl Digest {
    /// The result of a hash.
    pub fn of(hash: sha2::Sha256) -> Self {
        Self(sha2::Digest::finalize(hash).iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}")))
    }

    /// Its digits.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Digest {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let digits = text.strip_prefix("sha256:").unwrap_or(text);
        if is_hex(digits, 64) { Ok(Self(digits.to_owned())) } else { Err(Invalid::Digest(text.to_owned())) }
    }
}

impl TryFrom<String> for Digest {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        text.parse()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// `shipped.barque.internal/NAMESPACE/REPOSITORY:TAG`. Each part is safe as a file name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Name {
    namespace: String,
    repository: String,
    tag: String,
}

impl Name {
    /// The name of the image that has this configuration.
    pub fn new(namespace: &str, repository: &str, config: &Digest) -> Result<Self, Invalid> {
        format!("{REGISTRY}/{namespace}/{repository}:{}", &config.0[..TAG_DIGITS]).parse()
    }

    /// Whether a reference is in [`REGISTRY`], be it a valid name or not. Such an image is never pulled.
    pub fn is_claimed_by(reference: &Reference) -> bool {
        reference.registry().eq_ignore_ascii_case(REGISTRY)
    }

    /// The namespace whose Pods may run it.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// What its user calls it.
    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// The start of its configuration's digest.
    pub fn tag(&self) -> &str {
        &self.tag
    }
}

impl FromStr for Name {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let parse = || {
            text.parse::<Reference>().ok()?;
            let (namespace, rest) = text.strip_prefix(REGISTRY)?.strip_prefix('/')?.split_once('/')?;
            let (repository, tag) = rest.split_once(':')?;
            let is_valid = namespace.len() <= MAX_NAMESPACE_BYTES
                && !namespace.contains(['.', '_'])
                && repository.len() <= MAX_REPOSITORY_BYTES
                && !repository.contains(['/', '@'])
                && is_hex(tag, TAG_DIGITS);
            is_valid.then(|| Self { namespace: namespace.into(), repository: repository.into(), tag: tag.into() })
        };
        parse().ok_or_else(|| Invalid::Name(text.to_owned()))
    }
}

impl TryFrom<String> for Name {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        text.parse()
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.to_string()
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{REGISTRY}/{}/{}:{}", self.namespace, self.repository, self.tag)
    }
}

/// A configuration, or a layer that is plain or compressed with gzip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    /// Of its content.
    pub digest: Digest,
    /// In bytes.
    pub size: u64,
}

/// What an image consists of, as its sender claims. A node checks the claim against the files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// Its name.
    pub name: Name,
    /// Such as `linux/amd64`, without a variant.
    pub platform: String,
    /// Its configuration.
    pub config: Blob,
    /// From the lowest. A layer may occur twice.
    pub layers: Vec<Blob>,
}

impl Contents {
    /// The size of each distinct file.
    pub fn files(&self) -> BTreeMap<&Digest, u64> {
        self.blobs().map(|blob| (&blob.digest, blob.size)).collect()
    }

    /// The sum of [`Self::files`].
    pub fn size(&self) -> u64 {
        self.files().into_values().fold(0, u64::saturating_add)
    }

    /// Checks what can be told without the files.
    pub fn check(&self) -> Result<(), Invalid> {
        let files = self.files();
        let is_word = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
        let is_platform = self.platform.len() <= MAX_PLATFORM_BYTES
            && self.platform.split_once('/').is_some_and(|(os, architecture)| is_word(os) && is_word(architecture));
        let rules = [
            (self.config.digest.0.starts_with(&self.name.tag), "its tag is not its configuration's digest"),
            (is_platform, "its platform is not OS/ARCHITECTURE"),
            (self.config.size <= MAX_CONFIG_BYTES, "its configuration is too large"),
            (self.layers.len() <= MAX_LAYERS, "it has too many layers"),
            (self.layers.iter().all(|layer| layer.size <= MAX_LAYER_BYTES), "a layer is too large"),
            (self.blobs().all(|blob| files[&blob.digest] == blob.size), "a file has two sizes"),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, rule)| Err(Invalid::Contents(rule)))
    }

    fn blobs(&self) -> impl Iterator<Item = &Blob> {
        std::iter::once(&self.config).chain(&self.layers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blob(digit: &str, size: u64) -> Blob {
        Blob { digest: digit.repeat(64).parse().expect("a digest"), size }
    }

    #[test]
    fn no_part_of_a_name_can_be_a_path() {
        let name = |namespace, repository| Name::new(namespace, repository, &blob("a", 1).digest);
        assert_eq!(name("shop", "web").expect("valid").to_string(), format!("{REGISTRY}/shop/web:{}", "a".repeat(24)));
        for (namespace, repository) in [("..", "web"), ("shop", ".."), ("a/b", "web"), ("shop", "a/b"), ("", "web")] {
            assert!(name(namespace, repository).is_err(), "{namespace} {repository}");
        }
        assert!("../a".parse::<Digest>().is_err());
    }

    #[test]
    fn a_name_belongs_to_one_configuration_and_a_file_counts_once() {
        let name = Name::new("shop", "web", &blob("a", 1).digest).expect("valid");
        let image = |config, layers| Contents { name: name.clone(), platform: "linux/amd64".into(), config, layers };
        let valid = image(blob("a", 1), vec![blob("b", 10), blob("b", 10)]);
        assert_eq!((valid.check(), valid.size()), (Ok(()), 11));
        assert!(image(blob("c", 1), vec![]).check().is_err());
        assert!(image(blob("a", 1), vec![blob("b", 10), blob("b", 1)]).check().is_err());
    }
}
