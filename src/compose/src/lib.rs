//! Converts Compose files into Kubernetes objects. No I/O: files come through
//! [`Files`], and the environment is an argument.
//!
//! The conversion reads an untyped tree that records which keys were used, and
//! every other key becomes a [`Warning`]. So no key is dropped in silence, not even
//! one of a later version of the specification.
//!
//! Rules: <https://github.com/compose-spec/compose-spec>.

mod container;
mod dotenv;
mod interpolate;
mod load;
mod network;
mod node;
mod project;
mod storage;
#[cfg(test)]
mod tests;
mod workload;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use serde_json::Value;

pub use load::is_compose;

/// Variables by name.
pub type Variables = BTreeMap<String, String>;

/// A file that is copied into the cluster.
#[derive(Debug, Clone)]
pub struct File {
    /// Its bytes.
    pub content: Vec<u8>,
    /// Whether it may be executed.
    pub executable: bool,
}

/// The files around a Compose file. Relative paths start at its directory.
pub trait Files {
    /// Reads a file; fails with `NotFound` or `IsADirectory` as the system does.
    fn read(&self, path: &Path) -> io::Result<File>;

    /// The names in a directory.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
}

/// What to convert.
#[derive(Debug, Default)]
pub struct Input {
    /// The name and text of each Compose file. Later files override earlier ones.
    pub sources: Vec<(String, String)>,
    /// The project's name if nothing else gives one.
    pub directory_name: String,
    /// An existing namespace. Without it the project gets its own.
    pub namespace: Option<String>,
    /// The caller's environment.
    pub environment: Variables,
    /// Files of variables to read instead of `.env`.
    pub env_files: Vec<PathBuf>,
    /// The active profiles.
    pub profiles: Vec<String>,
}

/// The result of [`convert`].
#[derive(Debug)]
pub struct Converted {
    /// The namespace of the objects.
    pub namespace: String,
    /// The objects.
    pub objects: Vec<Value>,
    /// What was left out or behaves differently, sorted by key.
    pub warnings: Vec<Warning>,
}

/// A key that was left out or behaves differently.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Warning {
    /// Its path: `services.web.ulimits`.
    pub key: String,
    /// What became of it.
    pub message: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.message)
    }
}

/// Why a project cannot be converted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{location}: {message}")]
pub struct Error {
    /// The path of a key, or a file.
    pub location: String,
    /// What is wrong there.
    pub message: String,
}

impl Error {
    fn new(location: impl fmt::Display, message: impl fmt::Display) -> Self {
        Self { location: location.to_string(), message: message.to_string() }
    }
}

/// Converts a project.
///
/// # Errors
/// When a file is missing or malformed, or a service could not run at all.
pub fn convert(input: &Input, files: &dyn Files) -> Result<Converted, Error> {
    let log = node::Log::default();
    let (document, variables) = load::load(input, files, &log)?;
    let root = node::Node::root(&document, &log);
    let mut project = project::Project::new(root.clone(), input, &variables, files)?;
    for (name, service) in root.get("services").entries()? {
        if project.is_active(&service)? {
            workload::convert(&mut project, name, &service)?;
        } else {
            service.skip("none of its profiles is active; see --profile");
        }
    }
    root.get("version").ignore();
    root.get("networks").skip(network::ONE_NETWORK);
    root.report_unused();
    Ok(Converted { namespace: project.namespace, objects: project.objects, warnings: log.warnings() })
}
