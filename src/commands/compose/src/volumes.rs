//! What each claim of a project stands for under Docker Compose, for a caller that copies the data into it.

use std::collections::{BTreeMap, BTreeSet};

use crate::node::Node;

/// Annotation of a claim that has got a project's earlier data, or that keeps a service with such data. A conversion
/// repeats it as `true`, and leaves the claim its size.
pub const COPIED: &str = "barque.dev/copied";

/// The result of [`volumes`](crate::volumes()).
#[derive(Debug, Clone, Default)]
pub struct Volumes {
    /// The project's name in Docker's labels.
    pub docker_project: String,
    /// By the claim's name. A directory's claim is listed only if it is to get the directory's files.
    pub claims: BTreeMap<String, Volume>,
    /// The absolute paths that keep a service on its node, each after the name of the service's container.
    pub host_paths: BTreeSet<(String, String)>,
}

/// A claim of a project.
#[derive(Debug, Clone)]
pub struct Volume {
    /// What the file has in its place.
    pub origin: Origin,
    /// Whether its manifest has a size from the file.
    pub has_size: bool,
}

/// What a claim stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The volume that has this name in Docker.
    Named(String),
    /// The same, but the conversion does not create the claim.
    External(String),
    /// An anonymous volume, or an image's `VOLUME`.
    Anonymous,
    /// A writable directory of the project.
    Directory {
        /// As the file has it.
        path: String,
        /// The key of its mount, for a waiver.
        key: String,
    },
    /// Nothing: it only keeps services on a node.
    Anchor,
}

impl Volumes {
    /// Compose drops the characters that a project's name may not have.
    pub(crate) fn of_project(lowercase: &str) -> Self {
        let kept = lowercase.replace(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-'), "");
        Self { docker_project: kept.trim_start_matches(['_', '-']).to_owned(), ..Self::default() }
    }

    pub(crate) fn add(&mut self, claim: &str, origin: Origin, definition: &Node<'_>) {
        let has_size = !matches!(origin, Origin::External(_)) && !definition.value["x-size"].is_null();
        self.claims.entry(claim.to_owned()).or_insert(Volume { origin, has_size });
    }
}
