//! The image of a service, and what must be built for it. The caller builds, and
//! converts again with the names of the images.

use std::collections::BTreeMap;
use std::path::Path;

use crate::node::Node;
use crate::project::{Project, object_name};
use crate::{Error, Files, paths};

/// Where the builder's Docker keeps the images that are shipped.
const LOCAL_REPOSITORIES: &str = "localhost/barque-build";

/// An image to build and push.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Build {
    /// The service's name in the Compose file.
    pub service: String,
    /// A directory, from the project's, or the URL of a repository.
    pub context: String,
    /// The Dockerfile's path, from the context.
    pub dockerfile: Option<String>,
    /// The Dockerfile's text, instead of a path.
    pub inline: Option<String>,
    /// Build arguments.
    pub args: BTreeMap<String, String>,
    /// The stage to build.
    pub target: Option<String>,
    /// The platform to build for, such as `linux/arm64`.
    pub platform: Option<String>,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
    /// The network of the `RUN` instructions.
    pub network: Option<String>,
    /// Whether to build without the cache.
    pub no_cache: bool,
    /// Whether to pull the base images even if they are present.
    pub pull: bool,
    /// Where the image is pushed, or the local name of one that is shipped. It has no tag.
    pub repository: String,
}

impl Build {
    /// Whether the context is a URL.
    pub fn is_remote(&self) -> bool {
        paths::is_remote(&self.context)
    }
}

/// A service that can be built or pulled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OptionalBuild {
    /// Its name in the Compose file.
    pub service: String,
    /// The name of its container.
    pub container: String,
    /// It has `pull_policy: build`.
    pub is_preferred: bool,
    /// Its context is a URL, or a directory with the Dockerfile.
    pub has_context: bool,
}

impl OptionalBuild {
    pub(crate) fn of(files: &dyn Files, name: &str, service: &Node<'_>) -> Option<Self> {
        (!service.value["build"].is_null() && named_image(service).is_some()).then(|| Self {
            service: name.to_owned(),
            container: object_name(name),
            is_preferred: service.value["pull_policy"] == "build",
            has_context: paths::is_remote(&context(service)) || dockerfile(files, service).is_some(),
        })
    }
}

/// The service's `image`, unless it is empty.
pub fn named_image<'a>(service: &Node<'a>) -> Option<&'a str> {
    service.value["image"].as_str().filter(|image| !image.is_empty())
}

/// The context of a service's build, as [`paths::join`] spells it.
pub fn context(service: &Node<'_>) -> String {
    paths::join(paths::ROOT, service.value["build"]["context"].as_str().unwrap_or_default())
}

/// The text of a service's Dockerfile, if it can be read here.
pub fn dockerfile(files: &dyn Files, service: &Node<'_>) -> Option<String> {
    let section = &service.value["build"];
    if let Some(text) = section["dockerfile_inline"].as_str() {
        return Some(text.to_owned());
    }
    let path = paths::join(&context(service), section["dockerfile"].as_str().unwrap_or("Dockerfile"));
    Some(String::from_utf8_lossy(&files.read(Path::new(&path)).ok()?.content).into_owned())
}

/// The image that a service runs. Until it is built, that is its repository without a tag.
pub fn image(project: &mut Project<'_>, name: &str, service: &Node<'_>) -> Result<String, Error> {
    let named = service.get("image").text()?.filter(|image| !image.is_empty());
    let section = service.get("build");
    let Some(builder) = builder(project, name, service)? else {
        let flag = if project.options.ships { "--build" } else { "--registry" };
        section.skip(format!("pass {flag} to build it; the nodes pull `image` instead"));
        let why = if section.is_set() {
            "no image: pass --registry to build and push one"
        } else {
            "no image: name one under `image`"
        };
        return project.chosen_image(name).or(named).map(str::to_owned).ok_or_else(|| service.error(why));
    };
    let built = project.options.built_images.get(&builder).cloned();
    let repository = repository(project, &builder)?;
    if section.is_set() {
        // Also after the build, so that the same keys count as used.
        let build = read(project, name, service, repository.clone())?;
        project.builds.extend(built.is_none().then_some(build));
    }
    Ok(built.unwrap_or(repository))
}

/// Whether a service's image comes from a build.
pub fn is_built(project: &Project<'_>, name: &str, service: &Node<'_>) -> Result<bool, Error> {
    Ok(builder(project, name, service)?.is_some())
}

/// Whether a service's image is pinned or shipped, so that a pull could not change it.
pub fn is_immutable(project: &Project<'_>, name: &str, service: &Node<'_>) -> Result<bool, Error> {
    Ok(project.chosen_image(name).is_some()
        || (project.options.registry.is_none() && is_built(project, name, service)?))
}

/// Whether a service has a `build` that is carried out.
pub fn runs(project: &Project<'_>, name: &str, service: &Node<'_>) -> bool {
    let is_shipped = project.options.ships && (named_image(service).is_none() || project.options.builds.contains(name));
    !service.value["build"].is_null() && (is_shipped || project.options.registry.is_some())
}

/// The service whose build makes this one's image: itself, or another with the same `image`.
fn builder(project: &Project<'_>, name: &str, service: &Node<'_>) -> Result<Option<String>, Error> {
    if !service.value["build"].is_null() {
        return Ok(runs(project, name, service).then(|| name.to_owned()));
    }
    if project.options.registry.is_none() && project.options.builds.is_empty() {
        return Ok(None);
    }
    let untagged = |service: &Node<'_>| named_image(service).map(|it| it.trim_end_matches(":latest").to_owned());
    let Some(image) = untagged(service) else { return Ok(None) };
    for (other_name, other) in project.services()? {
        if runs(project, other_name, &other) && untagged(&other).as_ref() == Some(&image) {
            return Ok(Some(other_name.to_owned()));
        }
    }
    Ok(None)
}

/// See [`Build::repository`].
pub fn repository(project: &Project<'_>, service: &str) -> Result<String, Error> {
    let Some(registry) = project.options.registry.as_deref().map(|it| it.trim_end_matches('/')) else {
        return Ok(format!("{LOCAL_REPOSITORIES}/{}/{}", project.name, object_name(service)));
    };
    let (host, path) = registry.split_once('/').unwrap_or((registry, ""));
    // Docker takes any other name for an account on Docker Hub, where a new repository is public.
    let is_host = (host.contains(['.', ':']) || host == "localhost")
        && host.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[')
        && !host.ends_with(':')
        && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c));
    if !is_host || !path.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-/".contains(c)) {
        let why = "expected a host and a lowercase path, such as registry.example.com:5000 or docker.io/team";
        return Err(Error::new("--registry", why));
    }
    Ok(format!("{registry}/{}-{}", project.name, object_name(service)))
}

/// The build of a service that has one.
pub fn read(project: &Project<'_>, name: &str, service: &Node<'_>, repository: String) -> Result<Build, Error> {
    let section = service.get("build");
    if !section.value.is_object() {
        return Err(section.error("expected a path or a mapping"));
    }
    let text = |node: Node<'_>| Ok::<_, Error>(node.text()?.filter(|text| !text.is_empty()).map(str::to_owned));
    let mut build = Build {
        service: name.to_owned(),
        context: text(section.get("context"))?.unwrap_or_else(|| paths::ROOT.to_owned()),
        dockerfile: text(section.get("dockerfile"))?,
        inline: text(section.get("dockerfile_inline"))?,
        args: BTreeMap::new(),
        target: text(section.get("target"))?,
        platform: text(service.get("platform"))?,
        labels: BTreeMap::new(),
        network: text(section.get("network"))?,
        no_cache: section.get("no_cache").flag()?.unwrap_or(false),
        pull: section.get("pull").flag()?.unwrap_or(false),
        repository,
    };
    if build.dockerfile.is_some() && build.inline.is_some() {
        return Err(section.error("set dockerfile or dockerfile_inline, not both"));
    }
    for (key, value) in section.get("args").entries()? {
        // Without any value, the Dockerfile's default applies.
        if let Some(value) = value.text()?.or(section.log.variable(project.variables, key)?.map(String::as_str)) {
            build.args.insert(key.to_owned(), value.to_owned());
        }
    }
    for (key, value) in section.get("labels").entries()? {
        build.labels.insert(key.to_owned(), value.text()?.unwrap_or_default().to_owned());
    }
    Ok(build)
}
