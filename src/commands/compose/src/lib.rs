//! Converts Compose files into Kubernetes objects. No I/O: files come through
//! [`Files`], and the environment is an argument.
//!
//! The conversion reads an untyped tree that records which keys were used, and
//! every other key becomes a [`Warning`]. So no key is dropped in silence, not even
//! one of a later version of the specification. A key whose loss would widen access
//! or strand data is an error instead, unless the user waives it. With [`Options::checks_keys`],
//! so is a key that the specification does not have.
//!
//! Rules: <https://github.com/compose-spec/compose-spec>.

mod agent_keys;
mod binds;
mod build;
mod classes;
mod confine;
mod container;
mod dockerfile;
mod document;
mod dotenv;
mod existing;
mod extends;
mod health;
mod identity;
mod images;
mod include;
mod ingress;
mod inputs;
mod interpolate;
mod keys;
mod layout;
mod load;
mod merge;
mod middleware;
mod migrate;
mod mounts;
mod names;
mod network;
mod node;
mod order;
mod paths;
mod pins;
mod private;
mod project;
mod recipe;
mod restart;
mod rule;
mod signal;
mod storage;
mod tags;
#[cfg(test)]
mod tests;
mod traefik;
mod volumes;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fmt, io};

pub use build::{Build, OptionalBuild};
pub use classes::Classes;
pub use confine::CONFINED;
pub use existing::{Existing, holds_data};
pub use identity::{environment, project_name};
pub use images::{Images, Inspection};
pub use inputs::Inputs;
pub use layout::PER_NODE_VOLUMES;
pub use load::is_compose;
pub use migrate::DEFERRED_PIN;
pub use recipe::Recipe;
use serde_json::Value;
pub use volumes::{COPIED, Origin, Volume, Volumes};

/// The label with a node's architecture, such as `amd64`.
pub const ARCHITECTURE_LABEL: &str = "kubernetes.io/arch";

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

/// What a conversion needs to know beyond the project's files. The default is that of a caller without a cluster.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Keys that may be dropped although that is unsafe: a whole path, or its end, such as `network_mode`.
    pub waived: Vec<String>,
    /// The registry for the images of services with `build`.
    pub registry: Option<String>,
    /// The images that were built, by Compose service.
    pub built_images: BTreeMap<String, String>,
    /// What the cluster already holds of the project.
    pub existing: Existing,
    /// What is known of the services' images, and what runs of them.
    pub images: Images,
    /// The caller ships what it builds, so a service without `image` is built even without a registry.
    pub ships: bool,
    /// The services of the [`optional_builds`] that are built too.
    pub builds: BTreeSet<String>,
    /// Pinned or shipped images in place of `image`, by the name of the service's container.
    pub chosen_images: BTreeMap<String, String>,
    /// The user has asked to pin what the registries have now.
    pub pulls: bool,
    /// Accepts writable bind mounts of sources that the image has, and of configuration.
    pub adapts_bind_mounts: bool,
    /// The cluster serves ports that are bound to `127.0.0.1` or `::1`, and the caller may publish them.
    pub publishes_at_loopback: bool,
    /// The StorageClasses that the caller has found.
    pub classes: Classes,
    /// The only architecture that a service may run on, by the name of its container. It also holds for the services
    /// that must share its node.
    pub architectures: BTreeMap<String, String>,
    /// The caller copies the files of a writable `./directory` into the new claim; see [`volumes()`].
    pub copies_directories: bool,
    /// The caller takes the data from a Docker that has run the project. A `./directory` may then have files although
    /// it has none here, and a service stays with an absolute path even if it only reads there.
    pub moves_in: bool,
    /// A key that the specification does not have is an error, unless the project already runs with it.
    pub checks_keys: bool,
    /// The [`Images`] are those of the cluster that gets the objects. Workloads then record their unknown keys for
    /// the next apply, and `init` and `host-gateway` carry over, which could otherwise run a Job again.
    pub records_keys: bool,
    /// The cluster's Traefik enforces Middleware objects, so the middlewares in Traefik labels carry over.
    pub serves_middlewares: bool,
}

/// The result of [`convert`].
#[derive(Debug)]
pub struct Conversion {
    /// The namespace of the objects.
    pub namespace: String,
    /// The objects.
    pub objects: Vec<Value>,
    /// What was left out or behaves differently, sorted by key.
    pub warnings: Vec<Warning>,
    /// The project's name, as a DNS label.
    pub project: String,
    /// If a service asks for a rollback on failure: the seconds for which the release must stay healthy.
    pub rollback: Option<u64>,
    /// The images to build before the objects can run.
    pub builds: Vec<Build>,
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
/// When a file is missing or malformed, a service could not run at all, or a key that is not waived cannot be
/// dropped safely.
pub fn convert(input: &Input, files: &dyn Files, options: &Options) -> Result<Conversion, Error> {
    with_project(input, files, options, |mut project| {
        project.forms = migrate::Forms::of(&project)?;
        workload::convert_all(&mut project)?;
        // So that their keys count as used.
        recipe::all(&project)?;
        let project::Project { root, namespace, objects, name, rollback, builds, .. } = project;
        if options.checks_keys {
            root.log.refuse_unknown(|key| options.images.runs_with(key));
        }
        root.get("version").ignore();
        root.report_unused();
        root.log.check_refusals()?;
        Ok(Conversion { namespace, objects, warnings: root.log.warnings(), project: name, rollback, builds })
    })
}

/// The active services that have both `build` and `image`.
///
/// # Errors
/// When a file is missing or malformed.
pub fn optional_builds(input: &Input, files: &dyn Files, options: &Options) -> Result<Vec<OptionalBuild>, Error> {
    with_project(input, files, options, |project| {
        let services = project.services()?;
        Ok(services.iter().filter_map(|(name, service)| OptionalBuild::of(files, name, service)).collect())
    })
}

/// The Kubernetes names of the services whose profiles are not active.
///
/// # Errors
/// When a file is missing or malformed.
pub fn inactive_services(input: &Input, files: &dyn Files, options: &Options) -> Result<BTreeSet<String>, Error> {
    with_project(input, files, options, |project| {
        let mut inactive = BTreeSet::new();
        for (name, service) in project.root.get("services").entries()? {
            if !project.is_active(&service)? {
                inactive.insert(project::object_name(name));
            }
        }
        Ok(inactive)
    })
}

/// How to make the builds of a conversion, in an order in which each finds the images of the others.
///
/// # Errors
/// When a file is missing or malformed.
pub fn recipes(input: &Input, files: &dyn Files, options: &Options) -> Result<Vec<Recipe>, Error> {
    with_project(input, files, options, |project| recipe::all(&project))
}

/// What the claims of the conversion with the same arguments stand for.
///
/// # Errors
/// When a file is missing or malformed.
pub fn volumes(input: &Input, files: &dyn Files, options: &Options) -> Result<Volumes, Error> {
    with_project(input, files, options, |mut project| {
        workload::convert_all(&mut project)?;
        Ok(project.volumes)
    })
}

/// Loads the files, and lends `read` the project, which borrows from them.
fn with_project<T>(
    input: &Input,
    files: &dyn Files,
    options: &Options,
    read: impl FnOnce(project::Project<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let log = node::Log::new(&options.waived);
    let (document, variables) = load::load(input, files, &log)?;
    read(project::Project::new(node::Node::root(&document, &log), input, &variables, files, options)?)
}
