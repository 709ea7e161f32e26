//! Who may use a cached image without asking its registry again (KEP-2535). No I/O.
//!
//! Records are kept by image id, so they hold for every tag, digest and id of an image.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::engine::Image;
use crate::keyring::{Credentials, PullSecret};
use crate::reference::Reference;

/// Secrets remembered for one image and repository. The oldest has to pull again.
const MAX_GRANTS: usize = 100;

/// All pull records of an engine.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Records {
    /// By image id.
    pub images: BTreeMap<String, Record>,
    /// Pulls with Secrets whose outcome is not recorded yet, by full reference, each with the id
    /// that the reference had before. Without them a crash would make an image look preloaded.
    pub intents: BTreeMap<String, Option<String>>,
}

/// What is known about one image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Whether a pull of the agent brought it to the node.
    pub downloaded: bool,
    /// Changes with every pull, so that pruning notices one that overtakes it.
    generation: u64,
    repositories: BTreeMap<String, Access>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Access {
    /// It was obtained without a Pod's Secret.
    public: bool,
    /// The image had this name before the agent first pulled it under another.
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
    /// By a pull whose result was lost.
    Unknown,
}

impl Grant {
    fn new(image: &Image, secret: &PullSecret) -> Self {
        let Credentials { username, password, identity_token, .. } = &secret.credentials;
        let salted = serde_json::json!([image.id, username, password, identity_token]).to_string();
        Self { secret: secret.uid.clone(), hash: STANDARD.encode(Sha256::digest(salted)) }
    }

    /// The same login in any Secret, or the same Secret after a rotation.
    fn matches(&self, other: &Self) -> bool {
        self.hash == other.hash || (!self.secret.is_empty() && self.secret == other.secret)
    }
}

impl Records {
    /// Whether a Pod with these Secrets may use `image`, which the engine found for `name`.
    pub fn allows(&self, name: &Reference, image: &Image, secrets: &[PullSecret], trust_preloaded: bool) -> bool {
        let Some(record) = self.images.get(&image.id) else {
            return trust_preloaded && self.arriving(image).is_empty();
        };
        let offered: Vec<Grant> = secrets.iter().map(|secret| Grant::new(image, secret)).collect();
        let permits = |access: &Access| {
            access.public
                || (access.preloaded && trust_preloaded)
                || access.grants.iter().any(|grant| offered.iter().any(|offer| grant.matches(offer)))
        };
        match record.repositories.get(&name.repository()) {
            Some(access) => permits(access),
            // An id, or a tag that was added by hand.
            None => record.repositories.values().any(permits),
        }
    }

    /// The repositories from which an unrecorded pull may have brought this image.
    fn arriving(&self, image: &Image) -> BTreeSet<String> {
        let intents = self.intents.iter().filter(|(_, before)| before.as_ref() != Some(&image.id));
        let pulls = intents.filter_map(|(name, _)| name.parse::<Reference>().ok());
        let brought = |pull: &Reference| {
            // The engine stores an image, then adds its digest, and its tag last.
            image.names.iter().any(|name| name.to_string() == pull.to_string())
                || image.names.iter().all(|name| name.has_digest() && name.repository() == pull.repository())
        };
        pulls.filter(brought).map(|pull| pull.repository()).collect()
    }

    /// Notes that `name` yielded `image`; `changed` if it named another image or none before.
    pub fn record(&mut self, name: &Reference, image: &Image, origin: &Origin, changed: bool) {
        let mut pulled = self.arriving(image);
        pulled.insert(name.repository());
        let record = self.images.entry(image.id.clone()).or_insert_with(|| {
            // Only tags count: a refused pull can leave a digest name behind.
            let tags = image.names.iter().filter(|name| !name.has_digest());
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
                let grant = Grant::new(image, secret);
                access.grants.retain(|known| *known != grant);
                access.grants.insert(0, grant);
                access.grants.truncate(MAX_GRANTS);
            }
            Origin::Secret(_) | Origin::Unknown => {}
        }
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
