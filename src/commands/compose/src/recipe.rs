//! All that Compose would tell Docker about a build, and the order of a project's builds.

use std::collections::BTreeMap;

use crate::build::{self, Build};
use crate::inputs::{self, Inputs};
use crate::node::Node;
use crate::private::unmark;
use crate::project::{Project, object_name};
use crate::{Error, network, paths};

const IMAGE_CONTEXT: &str = "docker-image://";

/// How to build a service's image. Paths start at the project's directory. It holds secrets, so it has no `Debug`.
#[derive(Clone, Default)]
pub struct Recipe {
    /// What every builder understands.
    pub build: Build,
    /// The platform of the nodes, which the caller sets if the user has named none.
    pub inferred_platform: Option<String>,
    /// The name of the service's container.
    pub container: String,
    /// The names that Compose gives the image in the local Docker.
    pub tags: Vec<String>,
    /// Further flags of `docker build`, each with its value: `--shm-size=2g`.
    pub flags: Vec<String>,
    /// The caches to read.
    pub cache_from: Vec<String>,
    /// The caches to write.
    pub cache_to: Vec<String>,
    /// The paths of secrets, by id.
    pub secret_files: BTreeMap<String, String>,
    /// The values of secrets, by id.
    pub secret_values: BTreeMap<String, String>,
    /// The paths of SSH keys or sockets, by id. `None` is the user's agent.
    pub ssh: BTreeMap<String, Option<String>>,
    /// The additional contexts that are directories, by name.
    pub directories: BTreeMap<String, String>,
    /// Those that are images or URLs.
    pub contexts: BTreeMap<String, String>,
    /// The built services whose images it reads.
    pub after: Vec<String>,
    /// What else it reads.
    pub inputs: Inputs,
}

/// The recipes of the services that are built, in order.
pub fn all(project: &Project<'_>) -> Result<Vec<Recipe>, Error> {
    let (mut open, mut made) = (Vec::new(), Vec::new());
    for (name, service) in project.services()? {
        if build::runs(project, name, &service) {
            let recipe = read(project, name, &service)?;
            made.extend(recipe.tags.iter().map(|tag| (tag.clone(), name)));
            open.push(recipe);
        }
    }
    for recipe in &mut open {
        for image in std::mem::take(&mut recipe.inputs.images) {
            let makers: Vec<String> =
                made.iter().filter(|(tag, _)| is_same(tag, &image)).map(|(_, name)| (*name).to_owned()).collect();
            if makers.is_empty() {
                recipe.inputs.images.push(image);
            }
            recipe.after.extend(makers);
        }
    }
    let mut ordered = Vec::new();
    while !open.is_empty() {
        let next = next(project, &open);
        ordered.push(open.remove(next));
    }
    Ok(ordered)
}

/// A base comes first, and then a dependency, as in Compose. A cycle is no error, because Docker may have the images.
fn next(project: &Project<'_>, open: &[Recipe]) -> usize {
    let is_done = |service: &str| open.iter().all(|it| it.build.service != service);
    let has_bases = |recipe: &Recipe| recipe.after.iter().all(|it| is_done(it));
    let has_dependencies = |recipe: &Recipe| {
        let needed = project.root.value["services"][&recipe.build.service]["depends_on"].as_object();
        needed.into_iter().flatten().all(|(name, _)| is_done(name))
    };
    let ready = open.iter().position(|it| has_bases(it) && has_dependencies(it));
    ready.or_else(|| open.iter().position(has_bases)).unwrap_or(0)
}

/// Whether these are spellings of one image's name.
fn is_same(one: &str, other: &str) -> bool {
    let [one, other] = [one, other]
        .map(|it| it.trim_start_matches("docker.io/").trim_start_matches("library/").trim_end_matches(":latest"));
    one == other
}

/// The name under which Compose finds a service's image.
fn image_name(project: &Project<'_>, name: &str, service: &Node<'_>) -> String {
    // No build can be given a digest.
    let named = build::named_image(service).filter(|it| !it.contains('@') || !build::runs(project, name, service));
    if let Some(image) = named {
        return image.to_owned();
    }
    let prefix = project.docker_name().replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), "");
    format!("{}-{}", prefix.trim_start_matches(['_', '-']), name.to_ascii_lowercase())
}

fn texts(node: &Node<'_>) -> Result<Vec<String>, Error> {
    Ok(node.texts()?.into_iter().map(str::to_owned).collect())
}

/// `None` if the user has waived the key.
fn unless_waived(node: Node<'_>) -> Option<Node<'_>> {
    if node.is_waived() {
        node.skip("the build runs without it");
        return None;
    }
    Some(node)
}

fn read(project: &Project<'_>, name: &str, service: &Node<'_>) -> Result<Recipe, Error> {
    let section = service.get("build");
    let build = build::read(project, name, service, build::repository(project, name)?)?;
    let mut recipe = Recipe {
        inputs: inputs::of(build::dockerfile(project.files, service), &build),
        build,
        container: object_name(name),
        tags: [vec![image_name(project, name, service)], texts(&section.get("tags"))?].concat(),
        flags: flags(&section)?,
        cache_from: texts(&section.get("cache_from"))?,
        cache_to: texts(&section.get("cache_to"))?,
        ..Recipe::default()
    };
    // The user says that the sources do not tell the whole image.
    recipe.inputs.is_partial |= service.get("x-keep-image").flag()? == Some(false);
    let platforms = section.get("platforms");
    match (texts(&platforms)?.as_slice(), recipe.build.platform.clone()) {
        ([only], None) => recipe.build.platform = Some(only.clone()),
        (all, Some(platform)) if all.contains(&platform) => {}
        _ => platforms.skip("one image is built, for the service's `platform`"),
    }
    if let Some(secrets) = unless_waived(section.get("secrets")) {
        add_secrets(project, &secrets, &mut recipe)?;
    }
    if let Some(ssh) = unless_waived(section.get("ssh")) {
        for (id, path) in ssh.entries()? {
            recipe.ssh.insert(id.to_owned(), path.text()?.filter(|it| !it.is_empty()).map(str::to_owned));
        }
    }
    if let Some(contexts) = unless_waived(section.get("additional_contexts")) {
        add_contexts(project, &contexts, &mut recipe)?;
    }
    // Under the name of its own base, each build would add to the one before.
    recipe.tags.retain(|tag| !recipe.inputs.images.iter().any(|image| is_same(tag, image)));
    Ok(recipe)
}

fn flags(section: &Node<'_>) -> Result<Vec<String>, Error> {
    let mut flags = Vec::new();
    for (host, address, _) in network::host_entries(&section.get("extra_hosts"))? {
        flags.push(format!("--add-host={host}:{address}"));
    }
    flags.extend(section.get("shm_size").text()?.map(|size| format!("--shm-size={size}")));
    for (name, limit) in section.get("ulimits").entries()? {
        let (soft, hard) = (limit.short_for("soft").required()?, limit.short_for("hard").required()?);
        flags.push(format!("--ulimit={name}={soft}:{hard}"));
    }
    Ok(flags)
}

fn add_secrets(project: &Project<'_>, secrets: &Node<'_>, recipe: &mut Recipe) -> Result<(), Error> {
    for item in secrets.items() {
        let source = item.short_for("source").required()?;
        let id = item.option("target").text()?.unwrap_or(source).to_owned();
        let definition = project.definition(&item, "secrets", source)?;
        if let Some(path) = definition.get("file").text()? {
            recipe.secret_files.insert(id, path.to_owned());
        } else if let Some(variable) = definition.get("environment").text()? {
            let value = item.log.variable(project.variables, variable)?;
            if value.is_none() {
                item.warn(format!("the variable {variable} is not set, so the secret is empty"));
            }
            recipe.secret_values.insert(id, value.cloned().unwrap_or_default());
        } else if let Some(text) = definition.get("content").text()? {
            // So an included project's `environment` arrives.
            recipe.secret_values.insert(id, unmark(text));
        } else {
            return Err(definition.error("a build's secret needs `file` or `environment`"));
        }
    }
    Ok(())
}

fn add_contexts(project: &Project<'_>, contexts: &Node<'_>, recipe: &mut Recipe) -> Result<(), Error> {
    let mut images = Vec::new();
    for (name, entry) in contexts.entries()? {
        recipe.inputs.images.retain(|image| !is_same(image, name));
        let mut value = entry.required()?.to_owned();
        if let Some(wanted) = value.strip_prefix("service:") {
            let Some((other, service)) = project.services()?.into_iter().find(|(other, _)| *other == wanted) else {
                return Err(entry.error(format!("there is no active service {wanted:?}; define it, or pass --profile")));
            };
            value = format!("{IMAGE_CONTEXT}{}", image_name(project, other, &service));
        }
        if !paths::is_remote(&value) {
            recipe.directories.insert(name.to_owned(), value);
            continue;
        }
        match value.strip_prefix(IMAGE_CONTEXT) {
            Some(image) => images.push(image.to_owned()),
            None => recipe.inputs.is_partial = true,
        }
        recipe.contexts.insert(name.to_owned(), value);
    }
    recipe.inputs.images.extend(images);
    Ok(())
}
