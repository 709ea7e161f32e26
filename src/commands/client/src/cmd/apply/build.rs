//! Builds and pushes the images of a Compose project with the `docker` command, which
//! has the user's context, credentials and cache.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use barque_compose::Recipe;
use barque_process::errln;
use barque_process::run::{Run, RunError};

use super::docker::query;
use super::programs;
use super::targets::DEFAULT_PLATFORM;
use crate::cmd::files::ProjectDirectory;
use crate::cmd::image::platform;

/// Digits of an image's id in its tag.
const TAG_DIGITS: usize = 12;
/// For each step. A build may compile for hours.
const TIMEOUT: Duration = Duration::from_hours(12);
/// The variable that selects the builder of buildx.
const BUILDER: &str = "BUILDX_BUILDER";

/// Why an image was not built or pushed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error("cannot run docker, which builds the images; nothing was applied")]
    Docker(#[source] io::Error),
    #[error("services.{service}.build: `docker {step}` failed ({status}); nothing was applied")]
    Failed { service: String, step: &'static str, status: ExitStatus },
    #[error(
        "services.{service}.build: `docker build` failed ({status}); nothing was applied. It builds for {wanted} on \
         {engine}, which needs buildx, base images for {wanted}, and an emulator for RUN. After \"exec format error\", \
         install one with `docker run --privileged --rm tonistiigi/binfmt --install {wanted}`"
    )]
    CrossFailed { service: String, status: ExitStatus, wanted: String, engine: String },
    #[error(
        "services.{service}.build: Docker built an image for {found} instead of {wanted}; nothing was applied. \
         Install buildx, and check that the last FROM has an image for {wanted} and no --platform"
    )]
    Architecture { service: String, found: String, wanted: String },
    #[error("services.{service}.build: `docker build` reported no image id; nothing was applied")]
    NoImage { service: String },
    #[error("cannot write a temporary file for the build")]
    Temporary(#[source] io::Error),
}

/// What holds for all builds of a command.
#[derive(Clone, Copy, Default)]
pub struct Settings {
    /// The images go to the cluster, not to a registry.
    pub is_shipped: bool,
    /// Unset in a dry run, which writes neither images nor caches to a registry.
    pub may_push: bool,
    pub no_cache: bool,
}

pub struct Built {
    pub id: String,
    /// For a registry, its tag comes from the id, so that a rollback finds the earlier image.
    pub name: String,
    /// Whether the builder took the bases that Docker has, rather than those of their registries.
    pub uses_local_images: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Builder {
    /// `docker build` without buildx.
    Classic,
    /// Buildx with the daemon's own builder, the only one that sees the daemon's images.
    Daemon,
    /// The builder that the user has selected, in a container or elsewhere.
    Separate,
}

impl Builder {
    fn of(recipe: &Recipe) -> Self {
        static HAS_BUILDX: LazyLock<bool> = LazyLock::new(|| query(&["build", "--load", "--help"]).is_some());
        if !*HAS_BUILDX {
            return Self::Classic;
        }
        let is_wanted = std::env::var_os(BUILDER).is_some()
            || !recipe.cache_to.is_empty()
            || recipe.cache_from.iter().any(|cache| cache.contains('='));
        let is_separate = |line: &str| line.strip_prefix("Driver:").is_some_and(|driver| driver.trim() != "docker");
        if is_wanted
            && recipe.after.is_empty()
            && query(&["buildx", "inspect"]).is_some_and(|text| text.lines().any(is_separate))
        {
            return Self::Separate;
        }
        Self::Daemon
    }

    fn reads(self, cache: &str) -> bool {
        self != Self::Classic || !cache.contains('=')
    }

    fn writes(self, cache: &str) -> bool {
        self == Self::Separate || (self == Self::Daemon && cache == "type=inline")
    }
}

/// The tag that each build for shipping takes over, which keeps the cache from being pruned.
pub fn local_name(recipe: &Recipe) -> String {
    format!("{}:latest", recipe.build.repository)
}

/// The platform that the user has named, which Docker finds by itself.
pub fn named_platform(recipe: &Recipe) -> Option<String> {
    recipe.build.platform.clone().or_else(|| std::env::var(DEFAULT_PLATFORM).ok())
}

/// What the image is built for. `None` is the builder's own architecture.
pub fn architecture(recipe: &Recipe) -> Option<String> {
    platform::architecture(&recipe.inferred_platform.clone().or_else(|| named_platform(recipe))?)
}

/// Docker's output goes straight to the terminal, so the cause is not known. A cross build has likely ones.
fn explain(error: BuildError, wanted: Option<&str>) -> BuildError {
    let (BuildError::Failed { service, status, .. }, Some(wanted)) = (&error, wanted) else { return error };
    match query(&["version", "--format={{.Server.Arch}}"]) {
        Some(engine) if !engine.is_empty() && engine != platform::of_nodes_for(wanted) => {
            BuildError::CrossFailed { service: service.clone(), status: *status, wanted: wanted.to_owned(), engine }
        }
        _ => error,
    }
}

/// Builds an image, and gives it Compose's tags too, under which later builds find it.
pub fn build(recipe: &Recipe, directory: &ProjectDirectory, settings: Settings) -> Result<Built, BuildError> {
    let (service, builder) = (&recipe.build.service, Builder::of(recipe));
    errln!("Building {service}");
    // The Compose specification has unsupported caches ignored.
    if !recipe.cache_from.iter().all(|it| builder.reads(it)) || !recipe.cache_to.iter().all(|it| builder.writes(it)) {
        errln!("Warning: services.{service}.build: the caches that Docker's own builder cannot use are left out");
    }
    let scratch = tempfile::tempdir().map_err(BuildError::Temporary)?;
    // With the containerd image store, `--iidfile` can give a digest by which Docker does not find the image.
    let temporary = format!("barque-build:{}", barque_api::world::World::system().new_uid());
    let input = match &recipe.build.inline {
        Some(text) => {
            let path = scratch.path().join("Dockerfile");
            Stdio::from(std::fs::write(&path, text).and_then(|()| File::open(&path)).map_err(BuildError::Temporary)?)
        }
        None => Stdio::null(),
    };
    let mut command = command(recipe, directory, settings, builder, &temporary);
    if builder == Builder::Daemon && !recipe.after.is_empty() {
        // The daemon's builder has the name of the context.
        command.envs(query(&["context", "show"]).map(|context| (BUILDER, context)));
    }
    let wanted = architecture(recipe);
    run(service, "build", &mut command, input).map_err(|error| explain(error, wanted.as_deref()))?;
    let description = docker(service, "inspect", &["--format={{.Id}} {{.Architecture}}", &temporary])?;
    let mut words = description.split_whitespace();
    let id = words.next().unwrap_or_default();
    // The classic builder keeps the architecture of the base. No registry would notice.
    let labelled = words.next().and_then(platform::architecture);
    if let Some(wanted) = wanted
        && let Some(found) = labelled.filter(|found| *found != wanted).or_else(|| {
            // The last build's image has passed.
            let is_new = query(&["image", "inspect", "--format={{.Id}}", &local_name(recipe)]).as_deref() != Some(id);
            let found = is_new.then(|| programs::architecture(&temporary, scratch.path()))??;
            (platform::of_nodes_for(found) != platform::of_nodes_for(&wanted)).then(|| found.to_owned())
        })
    {
        docker(service, "rmi", &[&temporary])?;
        return Err(BuildError::Architecture { service: service.clone(), found, wanted });
    }
    let tag = tag(id).ok_or_else(|| BuildError::NoImage { service: service.clone() })?;
    let name = if settings.is_shipped { local_name(recipe) } else { format!("{}:{tag}", recipe.build.repository) };
    docker(service, "tag", &["--", &temporary, &name])?;
    for tag in &recipe.tags {
        // The cluster does not need it, and no build can find an earlier image under an invalid name.
        if docker(service, "tag", &["--", &temporary, tag]).is_err() {
            errln!("Warning: services.{service}.build: the image was not tagged {tag:?}");
        }
    }
    docker(service, "rmi", &[&temporary])?;
    Ok(Built { id: id.to_owned(), name, uses_local_images: builder != Builder::Separate && !recipe.build.pull })
}

pub fn push(service: &str, image: &str) -> Result<(), BuildError> {
    errln!("Pushing {image}");
    docker(service, "push", &["--", image]).map(drop)
}

/// The tag of an image in a registry.
pub fn tag(id: &str) -> Option<&str> {
    id.strip_prefix("sha256:")?.get(..TAG_DIGITS).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

fn flag(start: &str, path: &Path) -> OsString {
    let mut flag = OsString::from(start);
    flag.push(path);
    flag
}

/// Each value shares an argument with its flag. The values of secrets are only in the environment.
fn command(
    recipe: &Recipe,
    directory: &ProjectDirectory,
    settings: Settings,
    builder: Builder,
    image: &str,
) -> Command {
    let (build, mut command) = (&recipe.build, Command::new("docker"));
    let resolve = |path: &str| directory.resolve(Path::new(path));
    // An attestation holds the time, and would give each build another id.
    command.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
    command.args((builder == Builder::Separate).then_some("buildx")).arg("build").arg(format!("--tag={image}"));
    let context = if build.is_remote() { PathBuf::from(&build.context) } else { resolve(&build.context) };
    command.args(match &build.dockerfile {
        _ if build.inline.is_some() => Some(OsString::from("--file=-")),
        Some(file) if build.is_remote() => Some(flag("--file=", Path::new(file))),
        Some(file) => Some(flag("--file=", &context.join(file))),
        None => None,
    });
    for (name, pairs) in [("build-arg", &build.args), ("label", &build.labels)] {
        command.args(pairs.iter().map(|(key, value)| format!("--{name}={key}={value}")));
    }
    let platform = recipe.inferred_platform.clone().or_else(|| build.platform.clone());
    for (name, value) in [("target", &build.target), ("platform", &platform), ("network", &build.network)] {
        command.args(value.as_ref().map(|value| format!("--{name}={value}")));
    }
    command.args((build.no_cache || settings.no_cache).then_some("--no-cache"));
    command.args(build.pull.then_some("--pull")).args((builder != Builder::Classic).then_some("--load"));
    command.args(&recipe.flags);
    command.args(recipe.cache_from.iter().filter(|it| builder.reads(it)).map(|it| format!("--cache-from={it}")));
    let written = recipe.cache_to.iter().filter(|it| builder.writes(it) && (settings.may_push || *it == "type=inline"));
    command.args(written.map(|it| format!("--cache-to={it}")));

    let mut of_buildkit = Vec::new();
    for (id, path) in &recipe.secret_files {
        of_buildkit.push(flag(&format!("--secret=id={id},src="), &resolve(path)));
    }
    for (number, (id, value)) in recipe.secret_values.iter().enumerate() {
        command.env(format!("BARQUE_SECRET_{number}"), value);
        of_buildkit.push(OsString::from(format!("--secret=id={id},env=BARQUE_SECRET_{number}")));
    }
    for (id, path) in &recipe.ssh {
        of_buildkit.push(match path {
            Some(path) => flag(&format!("--ssh={id}="), &resolve(path)),
            None => OsString::from(format!("--ssh={id}")),
        });
    }
    for (name, path) in &recipe.directories {
        of_buildkit.push(flag(&format!("--build-context={name}="), &resolve(path)));
    }
    for (name, value) in &recipe.contexts {
        of_buildkit.push(OsString::from(format!("--build-context={name}={value}")));
    }
    // Docker then says itself what it lacks.
    if !of_buildkit.is_empty() && std::env::var_os("DOCKER_BUILDKIT").is_none() {
        command.env("DOCKER_BUILDKIT", "1");
    }
    command.args(of_buildkit).arg("--").arg(context);
    command
}

fn docker(service: &str, step: &'static str, arguments: &[&str]) -> Result<String, BuildError> {
    run(service, step, Command::new("docker").arg(step).args(arguments), Stdio::null())
}

/// Docker's progress goes to standard error: standard output is for the objects. Any other output is returned.
fn run(service: &str, step: &'static str, command: &mut Command, input: Stdio) -> Result<String, BuildError> {
    let output = if matches!(step, "build" | "push") { Stdio::from(io::stderr()) } else { Stdio::piped() };
    let run = Run::new(command, TIMEOUT).stdio(input, output, Stdio::inherit());
    run.output_blocking().map_err(|error| match error {
        RunError::Failed { status, .. } => BuildError::Failed { service: service.to_owned(), step, status },
        error => BuildError::Docker(error.into()),
    })
}

#[cfg(test)]
mod tests {
    use barque_compose::Build;

    use super::*;

    fn line(recipe: &Recipe, builder: Builder) -> String {
        let settings = Settings { may_push: true, ..Settings::default() };
        let command = command(recipe, &ProjectDirectory("/shop".into()), settings, builder, "new");
        command.get_args().map(|argument| argument.to_string_lossy()).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn values_never_become_flags() {
        let line = |build: Build| {
            let mut recipe = Recipe::default();
            recipe.build.clone_from(&build);
            line(&recipe, Builder::Classic)
        };
        let mut build = Build {
            context: "--push".to_owned(),
            dockerfile: Some("-".to_owned()),
            args: [("A".to_owned(), "$(b) --c".to_owned())].into(),
            target: Some("--d".to_owned()),
            pull: true,
            ..Build::default()
        };
        assert_eq!(
            line(build),
            "build|--tag=new|--file=/shop/--push/-|--build-arg=A=$(b) --c|--target=--d|--pull|--|/shop/--push"
        );
        build = Build { context: "git@git.test:a".to_owned(), dockerfile: Some("b".to_owned()), ..Build::default() };
        assert_eq!(line(build), "build|--tag=new|--file=b|--|git@git.test:a");
    }

    #[test]
    fn each_builder_gets_the_caches_that_it_can_use_and_no_secret_is_an_argument() {
        let mut recipe = Recipe::default();
        recipe.cache_from.extend(["a", "type=gha"].map(str::to_owned));
        recipe.cache_to.push("b".to_owned());
        recipe.secret_values.insert("npm".to_owned(), "hunter2".to_owned());
        for (builder, start) in [
            (Builder::Classic, "build|--tag=new|--cache-from=a"),
            (Builder::Daemon, "build|--tag=new|--load|--cache-from=a|--cache-from=type=gha"),
            (Builder::Separate, "buildx|build|--tag=new|--load|--cache-from=a|--cache-from=type=gha|--cache-to=b"),
        ] {
            assert_eq!(line(&recipe, builder), format!("{start}|--secret=id=npm,env=BARQUE_SECRET_0|--|/shop/"));
        }
    }

    #[test]
    fn the_platform_of_the_nodes_is_passed_to_docker() {
        let recipe = Recipe { inferred_platform: Some("linux/arm64".to_owned()), ..Recipe::default() };
        assert_eq!(line(&recipe, Builder::Classic), "build|--tag=new|--platform=linux/arm64|--|/shop/");
        assert_eq!(architecture(&recipe).as_deref(), Some("arm64"));
    }

    #[test]
    fn the_tag_is_the_start_of_the_id() {
        assert_eq!(tag("sha256:0123456789abcdef\n"), Some("0123456789ab"));
        assert_eq!([tag(""), tag("sha256:01"), tag("sha256:not an image id")], [None; 3]);
    }
}
