//! The `volumes` and `volumes_from` of a service, parsed.

use std::collections::BTreeSet;
use std::path::Path;

use crate::node::Node;
use crate::project::{Project, checksum, object_name};
use crate::{Error, binds};

/// Length of a chain of `volumes_from`.
const MAX_INHERITANCE: usize = 32;

/// What is mounted.
pub enum Source<'a> {
    Tmpfs,
    /// A volume without a name, and the name of its claim if it gets one.
    Anonymous(String),
    /// A key of the top-level `volumes`.
    Named(&'a str),
    /// An absolute path.
    Host(&'a str),
    /// A path in the project's directory.
    Project(&'a str),
    /// A type that has no counterpart.
    Unknown(&'a str),
}

pub struct Mount<'a> {
    /// Where it is written, which may be in another service.
    pub item: Node<'a>,
    pub source: Source<'a>,
    pub target: &'a str,
    pub read_only: bool,
    pub no_copy: bool,
    /// Whether it comes from `volumes_from`.
    pub is_inherited: bool,
    /// The service whose image declares it, unless the file does.
    pub of_image: Option<String>,
}

/// The mounts of a service. Of two at one target the later counts, and its own come last.
/// They keep the file's order, which is part of the Pod's checksum and so of a Job's name.
pub fn of<'a>(project: &Project<'a>, service: &str) -> Result<Vec<Mount<'a>>, Error> {
    let all = collect(project, service, &mut BTreeSet::from([service.to_owned()]), 0)?;
    let mut targets = BTreeSet::new();
    let mut last: Vec<Mount<'a>> =
        all.into_iter().rev().filter(|mount| targets.insert(mount.target.trim_end_matches('/'))).collect();
    last.reverse();
    if project.options.adapts_bind_mounts {
        let targets: Vec<&str> = last.iter().map(|mount| mount.target).collect();
        last.retain_mut(|mount| adapt(project, service, mount, &targets));
    }
    Ok(last)
}

/// Whether a mount stays. Only what would be refused is changed: a claim that exists, or that a waiver asks for, is kept.
fn adapt(project: &Project<'_>, service: &str, mount: &mut Mount<'_>, targets: &[&str]) -> bool {
    let (Source::Project(path), target) = (&mount.source, mount.target) else { return true };
    let is_new = project.options.existing.lacks(&name_in_project(path));
    if !is_new || mount.read_only || mount.is_inherited || mount.item.is_waived() {
        return true;
    }
    if binds::is_built_source(project, service, path, target, targets) {
        if binds::is_context(project, service, path) && !project.options.waived.iter().any(|it| it == binds::WAIVER) {
            mount.item.refuse(format!(
                "the files in {path} are not copied, so the volume would be empty; add :ro to copy them. \
                 If the service keeps no data in {target}, pass --waive {} instead, to use the image's files",
                binds::WAIVER
            ));
            mount.item.log.prefer_waiver(mount.item.path(), binds::WAIVER);
            return true;
        }
        mount.item.skip(format!(
            "the image has {path} at {target}, so apply again after changing it. \
             What the service writes there is lost at each restart; give data a volume of its own"
        ));
        return false;
    }
    mount.read_only = binds::is_configuration(project.files, path, target, targets);
    true
}

fn collect<'a>(
    project: &Project<'a>,
    name: &str,
    seen: &mut BTreeSet<String>,
    depth: usize,
) -> Result<Vec<Mount<'a>>, Error> {
    let services = project.root.get("services");
    let service = services.get(name);
    let mut mounts = of_image(project, name, &service)?;
    for item in service.get("volumes_from").items() {
        let text = item.required()?;
        let (other, mode) = text.split_once(':').unwrap_or((text, "rw"));
        if text.starts_with("container:") || services.value.get(other).is_none() {
            item.refuse("only the volumes of a service of this project can be mounted");
            continue;
        }
        if !matches!(mode, "ro" | "rw") {
            return Err(item.error(format!("expected SERVICE, SERVICE:ro or SERVICE:rw, found {text:?}")));
        }
        if depth == MAX_INHERITANCE {
            return Err(item.error(format!("a chain of volumes_from is longer than {MAX_INHERITANCE}")));
        }
        if !seen.insert(other.to_owned()) {
            continue;
        }
        for mount in collect(project, other, seen, depth + 1)? {
            if !matches!(mount.source, Source::Tmpfs) {
                mounts.push(Mount { read_only: mount.read_only || mode == "ro", is_inherited: true, ..mount });
            }
        }
    }
    for item in service.get("volumes").items() {
        mounts.push(parse(name, item)?);
    }
    Ok(mounts)
}

/// The `VOLUME`s of a service's image, as anonymous volumes.
fn of_image<'a>(project: &Project<'a>, name: &str, service: &Node<'a>) -> Result<Vec<Mount<'a>>, Error> {
    let wanted = service.get("x-image-volumes");
    if wanted.flag()? == Some(false) {
        for path in project.images.volumes(name) {
            let claim = anonymous_name(name, path);
            if project.images.has_claim(name, path) {
                wanted
                    .warn(format!("the service starts without the data at {path}, which stays in the claim {claim:?}"));
            }
        }
        return Ok(Vec::new());
    }
    for path in project.images.dropped(name) {
        service.get("image").warn(format!(
            "it has no VOLUME {path}, unlike the previous one. That data stays in the claim {:?}, \
             which is mounted only if the service's `volumes` have {path}",
            anonymous_name(name, path)
        ));
    }
    let tmpfs = service.get("tmpfs").texts()?;
    let is_tmpfs = |path: &str| tmpfs.iter().any(|it| it.split(':').next().map(Path::new) == Some(Path::new(path)));
    let mount = |target: &'a str| Mount {
        item: service.get("image"),
        source: Source::Anonymous(anonymous_name(name, target)),
        target,
        read_only: false,
        no_copy: false,
        is_inherited: false,
        of_image: Some(name.to_owned()),
    };
    Ok(project.images.volumes(name).filter(|path| !is_tmpfs(path)).map(mount).collect())
}

/// The name of the claim for an anonymous volume.
pub fn anonymous_name(service: &str, target: &str) -> String {
    name_for(&format!("{service}:{}", target.trim_end_matches('/')))
}

fn parse<'a>(service: &str, item: Node<'a>) -> Result<Mount<'a>, Error> {
    let (kind, source, target, read_only, no_copy) = match item.value.as_str() {
        Some(text) => short_syntax(&item, text)?,
        None => (
            item.get("type").text()?.unwrap_or("volume"),
            item.get("source").text()?.unwrap_or_default(),
            item.get("target").required()?,
            item.get("read_only").flag()?.unwrap_or(false),
            item.get("volume").get("nocopy").flag()?.unwrap_or(false),
        ),
    };
    if !target.starts_with('/') {
        return Err(item.error(format!("the path in the container must be absolute, found {target:?}")));
    }
    let source = match (kind, source) {
        ("tmpfs", _) => Source::Tmpfs,
        ("volume", "") => Source::Anonymous(anonymous_name(service, target)),
        ("volume", _) => Source::Named(source),
        ("bind", "") => return Err(item.error("a bind mount needs a source")),
        ("bind", _) if source.starts_with('/') => Source::Host(source),
        ("bind", _) => Source::Project(source),
        _ => Source::Unknown(kind),
    };
    Ok(Mount { item, source, target, read_only, no_copy, is_inherited: false, of_image: None })
}

/// Type, source, target, and the options `ro` and `nocopy`.
fn short_syntax<'t>(item: &Node<'_>, text: &'t str) -> Result<(&'t str, &'t str, &'t str, bool, bool), Error> {
    let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => ("", target, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, options] if !source.is_empty() => (source, target, options),
        _ => return Err(item.error(format!("expected SOURCE:TARGET[:OPTIONS], found {text:?}"))),
    };
    for option in options.split(',').filter(|option| !matches!(*option, "" | "ro" | "rw" | "nocopy")) {
        item.skip(format!("the option {option:?}"));
    }
    let kind = if source.starts_with(['.', '/', '~']) { "bind" } else { "volume" };
    let has = |wanted: &str| options.split(',').any(|option| option == wanted);
    Ok((kind, source, target, has("ro"), has("nocopy")))
}

/// A DNS label that resembles a path, and differs for different paths. Claims are named by it, so it must not change.
pub fn name_for(path: &str) -> String {
    let readable: String = object_name(path).chars().take(40).collect();
    object_name(&format!("{readable}-{}", checksum(path)))
}

/// The name of the claim or Secret for a path in the project's directory.
pub fn name_in_project(path: &str) -> String {
    name_for(path.trim_start_matches("./").trim_end_matches('/'))
}

/// The name of a volume, secret or config, and whether it exists already.
pub fn identity<'n>(definition: &Node<'n>, key: &'n str) -> Result<(&'n str, bool), Error> {
    let external = definition.get("external");
    let is_external = external.value.is_object() || external.flag()? == Some(true);
    let name = definition.get("name").or(external.option("name")).text()?.unwrap_or(key);
    if is_external {
        definition.warn(format!("external: {:?} must exist in the namespace", object_name(name)));
    }
    Ok((name, is_external))
}
