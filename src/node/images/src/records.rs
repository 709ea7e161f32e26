//! Who may use a cached image without asking its registry again (KEP-2535). No I/O.
//!
//! Records are kept by image id, so they hold for every tag, digest and id of an image.

pub mod pins;

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::engine::Image;
use crate::keyring::{Credentials, PullSecret};
use crate::reference::Reference;
use crate::shipped::Name;

/// Secrets remembered for one image and repository. The oldest has to pull again.
const MAX_GRANTS: usize = 100;
/// Interrupted loads of private copies that are remembered.
const MAX_UNCLAIMED: usize = 1000;

/// All pull records of an engine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Records {
    /// By image id.
    pub images: BTreeMap<String, Record>,
    /// Pulls with Secrets whose outcome is not recorded yet, by full reference, each with the id
    /// that the reference had before. Without them a crash would make an image look preloaded.
    pub intents: BTreeMap<String, Option<String>>,
    /// By `repository@digest`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub aliases: BTreeMap<String, pins::Alias>,
    /// Ids that were loaded under a shipped name. That makes no [`Record`], so other names keep their access.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shipped: BTreeSet<String>,
    /// The newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unclaimed: Vec<Unclaimed>,
}

/// A private copy that was given to the engine and has no record yet. An intent is not enough: it is
/// settled by name, a copy for a digest has none, and its id is known only afterwards.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Unclaimed {
    name: String,
    /// A hash of the diff ids.
    layers: String,
}

impl Unclaimed {
    pub fn new(name: &Reference, layers: &[String]) -> Self {
        Self { name: name.to_string(), layers: STANDARD.encode(Sha256::digest(layers.concat())) }
    }

    pub fn may_be(&self, image: &Image, layers: &[String]) -> bool {
        self.name.parse::<Reference>().is_ok_and(|name| may_bring(&name, image) && *self == Self::new(&name, layers))
    }
}

/// The engine stores an image, then adds its digest, and its tag last.
fn may_bring(pull: &Reference, image: &Image) -> bool {
    image.has_name(pull) || image.names.iter().all(|name| name.has_digest() && name.repository() == pull.repository())
}

/// What is known about one image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Whether the agent pulled it, or copied it from a node that had it from a registry.
    pub downloaded: bool,
    /// Changes with every pull, so that pruning notices one that overtakes it.
    generation: u64,
    repositories: BTreeMap<String, Access>,
}

/// Who may use an image under the names of one repository.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// It was obtained without a Pod's Secret.
    public: bool,
    /// The image had this name before the agent first pulled it under another, or is the copy of a preloaded one.
    preloaded: bool,
    grants: Vec<Grant>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Grant {
    secret: String,
    hash: String,
}

/// How an image was obtained.
#[derive(Debug, Clone)]
pub enum Origin {
    /// Anonymously, with the node's credentials, or from an archive.
    Public,
    /// With a Pod's Secret.
    Secret(PullSecret),
    /// From a node on which it was loaded by hand.
    Preloaded,
    /// By a pull whose result was lost.
    Unknown,
}

impl Grant {
    fn new(id: &str, secret: &PullSecret) -> Self {
        let Credentials { username, password, identity_token, .. } = &secret.credentials;
        let salted = serde_json::json!([id, username, password, identity_token]).to_string();
        Self { secret: secret.uid.clone(), hash: STANDARD.encode(Sha256::digest(salted)) }
    }

    /// The same login in any Secret, or the same Secret after a rotation.
    fn matches(&self, other: &Self) -> bool {
        self.hash == other.hash || (!self.secret.is_empty() && self.secret == other.secret)
    }
}

impl Access {
    /// What entitles a Pod with these Secrets to the image with this id.
    pub fn origin(&self, id: &str, secrets: &[PullSecret], trust_preloaded: bool) -> Option<Origin> {
        if self.public {
            return Some(Origin::Public);
        }
        let granted = secrets.iter().find(|secret| {
            let offer = Grant::new(id, secret);
            self.grants.iter().any(|grant| grant.matches(&offer))
        });
        granted.cloned().map(Origin::Secret).or((self.preloaded && trust_preloaded).then_some(Origin::Preloaded))
    }
}

impl Records {
    /// Whether a Pod with these Secrets may use `image`, which the engine found for `name`.
    pub fn allows(&self, name: &Reference, image: &Image, secrets: &[PullSecret], trust_preloaded: bool) -> bool {
        let Some(record) = self.images.get(&image.id) else {
            // Shipped images are left to `hides`.
            return trust_preloaded && self.arriving(image).iter().all(Name::is_claimed_by);
        };
        let permits = |access: &Access| access.origin(&image.id, secrets, trust_preloaded).is_some();
        match record.repositories.get(&name.repository()) {
            Some(access) => permits(access),
            // An id, or a tag that was added by hand.
            None => record.repositories.values().any(permits),
        }
    }

    /// Who may have a copy of `image` under `name`.
    pub fn access(&self, name: &Reference, image: &Image, trust_preloaded: bool) -> Access {
        match self.images.get(&image.id).and_then(|record| record.repositories.get(&name.repository())) {
            Some(access) => Access { preloaded: access.preloaded && trust_preloaded, ..access.clone() },
            // The name was given by hand.
            None => Access { preloaded: self.allows(name, image, &[], trust_preloaded), ..Access::default() },
        }
    }

    /// Whether `name`, which is not a shipped name, would reach a shipped image by its id.
    pub fn hides(&self, name: &Reference, image: &Image) -> bool {
        let is_shipped = self.shipped.contains(&image.id)
            || image.names.iter().chain(&self.arriving(image)).any(Name::is_claimed_by);
        let is_named = if name.has_digest() { self.pin(name, image).is_some() } else { image.has_name(name) };
        // Whoever ships a pulled image must not take it from its users.
        is_shipped && !is_named && !self.images.contains_key(&image.id)
    }

    /// The unrecorded pulls that may have brought this image.
    fn arriving(&self, image: &Image) -> Vec<Reference> {
        // It was here before them, though its tag may have moved on.
        if self.aliases.values().any(|alias| alias.id == image.id) {
            return Vec::new();
        }
        let intents = self.intents.iter().filter(|(_, before)| before.as_ref() != Some(&image.id));
        intents.filter_map(|(name, _)| name.parse::<Reference>().ok()).filter(|pull| may_bring(pull, image)).collect()
    }

    pub fn expect_copy(&mut self, copy: Unclaimed) {
        self.unclaimed.retain(|known| *known != copy);
        self.unclaimed.insert(0, copy);
        self.unclaimed.truncate(MAX_UNCLAIMED);
    }

    /// Notes that `name` yielded `image`; `changed` if it named another image or none before.
    pub fn record(&mut self, name: &Reference, image: &Image, origin: &Origin, changed: bool) {
        if Name::is_claimed_by(name) {
            self.shipped.insert(image.id.clone());
            return;
        }
        let pulled: BTreeSet<_> = self.arriving(image).iter().chain([name]).map(Reference::repository).collect();
        let record = self.images.entry(image.id.clone()).or_insert_with(|| {
            // Only tags count: a refused pull can leave a digest name behind.
            let tags = image.names.iter().filter(|name| !name.has_digest() && !Name::is_claimed_by(name));
            let others = tags.map(Reference::repository).filter(|other| !pulled.contains(other));
            let repositories: BTreeMap<_, _> =
                others.map(|other| (other, Access { preloaded: true, ..Access::default() })).collect();
            Record { downloaded: changed && repositories.is_empty(), generation: 0, repositories }
        });
        record.generation = record.generation.wrapping_add(1);
        let access = record.repositories.entry(name.repository()).or_default();
        match origin {
            Origin::Public => *access = Access { public: true, ..Access::default() },
            Origin::Secret(secret) if !access.public => {
                let grant = Grant::new(&image.id, secret);
                access.grants.retain(|known| *known != grant);
                access.grants.insert(0, grant);
                access.grants.truncate(MAX_GRANTS);
            }
            Origin::Preloaded => access.preloaded = true,
            Origin::Secret(_) | Origin::Unknown => {}
        }
    }

    /// All images that something is known about.
    pub fn ids(&self) -> BTreeSet<String> {
        self.images.keys().chain(&self.shipped).chain(self.aliases.values().map(|alias| &alias.id)).cloned().collect()
    }

    /// Drops images that were found gone, except those that were recorded again since `before`.
    pub fn forget(&mut self, mut gone: BTreeSet<String>, before: &Self) {
        gone.retain(|id| self.images.get(id) == before.images.get(id));
        self.images.retain(|id, _| !gone.contains(id));
        self.aliases.retain(|_, alias| !gone.contains(&alias.id));
        self.shipped.retain(|id| !gone.contains(id));
    }

    /// Closes the intent of a pull without a result. `image` is what the name stands for now.
    pub fn settle(&mut self, name: &Reference, image: Option<&Image>) {
        if let Some(before) = self.intents.remove(&name.to_string())
            && let Some(image) = image.filter(|image| before.as_ref() != Some(&image.id))
        {
            self.record(name, image, &Origin::Unknown, true);
        }
    }
}
