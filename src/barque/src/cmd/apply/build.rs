//! Builds and pushes the images of a Compose project with the `docker` command, which
//! has the user's context, credentials and cache.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use barque_compose::Build;
use barque_process::errln;
use barque_process::run::{Run, RunError};

use crate::cmd::files::ProjectDirectory;

/// Digits of an image's id in its tag.
const TAG_DIGITS: usize = 12;
/// For each step. A build may compile for hours.
const TIMEOUT: Duration = Duration::from_hours(12);

/// Why an image was not built or pushed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error("cannot run docker, which builds the images; nothing was applied")]
    Docker(#[source] io::Error),
    #[error("services.{service}.build: `docker {step}` failed ({status}); nothing was applied")]
    Failed { service: String, step: &'static str, status: ExitStatus },
    #[error("services.{service}.build: `docker build` reported no image id; nothing was applied")]
    NoImage { service: String },
    #[error("cannot write a temporary file for the build")]
    Temporary(#[source] io::Error),
}

/// Builds all images, and then pushes them if `push` is set. Returns their names by service.
///
/// The tag comes from the image's id, so an unchanged build restarts nothing, and a
/// rollback finds the earlier image.
pub fn for_registry(
    builds: &[Build],
    directory: &ProjectDirectory,
    push: bool,
) -> Result<BTreeMap<String, String>, BuildError> {
    let mut images = BTreeMap::new();
    for build in builds {
        images.insert(build.service.clone(), build_image(build, directory, None)?.name);
    }
    if push {
        for (service, image) in &images {
            errln!("Pushing {image}");
            docker(service, "push", &["--".into(), image.into()], Stdio::null())?;
        }
    }
    Ok(images)
}

/// Builds an image, and returns its id. Each build takes over one local tag, which keeps the cache from being pruned.
pub fn for_shipping(build: &Build, directory: &ProjectDirectory) -> Result<String, BuildError> {
    Ok(build_image(build, directory, Some("latest"))?.id)
}

struct Built {
    id: String,
    name: String,
}

fn build_image(build: &Build, directory: &ProjectDirectory, fixed_tag: Option<&str>) -> Result<Built, BuildError> {
    errln!("Building {}", build.service);
    let scratch = tempfile::tempdir().map_err(BuildError::Temporary)?;
    // With the containerd image store, `--iidfile` can give a digest by which Docker does not find the image.
    let temporary = format!("barque-build:{}", barque_api::world::World::system().new_uid());
    let input = match &build.inline {
        Some(text) => {
            let path = scratch.path().join("Dockerfile");
            Stdio::from(std::fs::write(&path, text).and_then(|()| File::open(&path)).map_err(BuildError::Temporary)?)
        }
        None => Stdio::null(),
    };
    docker(&build.service, "build", &arguments(build, directory, &temporary), input)?;
    let id = docker(&build.service, "inspect", &["--format={{.Id}}".into(), temporary.as_str().into()], Stdio::null())?;
    let tag = tag(&id).ok_or_else(|| BuildError::NoImage { service: build.service.clone() })?;
    let image = format!("{}:{}", build.repository, fixed_tag.unwrap_or(tag));
    docker(&build.service, "tag", &["--".into(), temporary.as_str().into(), image.as_str().into()], Stdio::null())?;
    docker(&build.service, "rmi", &[temporary.into()], Stdio::null())?;
    Ok(Built { id: id.trim().to_owned(), name: image })
}

fn tag(id: &str) -> Option<&str> {
    id.strip_prefix("sha256:")?.get(..TAG_DIGITS).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// Only flags that the classic builder has too. Each value shares an argument with its flag.
fn arguments(build: &Build, directory: &ProjectDirectory, image: &str) -> Vec<OsString> {
    let flag = |name: &str, value: &Path| {
        let mut flag = OsString::from(format!("--{name}="));
        flag.push(value);
        flag
    };
    let written = PathBuf::from(&build.context);
    let context = if build.is_remote() { written } else { directory.resolve(&written) };
    let mut arguments = vec![flag("tag", Path::new(image))];
    match &build.dockerfile {
        _ if build.inline.is_some() => arguments.push("--file=-".into()),
        Some(file) if build.is_remote() => arguments.push(flag("file", Path::new(file))),
        Some(file) => arguments.push(flag("file", &context.join(file))),
        None => {}
    }
    for (name, pairs) in [("build-arg", &build.args), ("label", &build.labels)] {
        arguments.extend(pairs.iter().map(|(key, value)| OsString::from(format!("--{name}={key}={value}"))));
    }
    for (name, value) in [("target", &build.target), ("platform", &build.platform), ("network", &build.network)] {
        arguments.extend(value.as_ref().map(|value| OsString::from(format!("--{name}={value}"))));
    }
    for (name, is_set) in [("--no-cache", build.no_cache), ("--pull", build.pull)] {
        arguments.extend(is_set.then(|| OsString::from(name)));
    }
    arguments.extend([OsString::from("--"), context.into_os_string()]);
    arguments
}

/// Docker's progress goes to standard error: standard output is for the objects. Any other output is returned.
fn docker(service: &str, step: &'static str, arguments: &[OsString], input: Stdio) -> Result<String, BuildError> {
    let mut command = Command::new("docker");
    command.arg(step).args(arguments);
    // An attestation holds the time, and would give each build another id.
    command.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
    let output = if matches!(step, "build" | "push") { Stdio::from(io::stderr()) } else { Stdio::piped() };
    let run = Run::new(&mut command, TIMEOUT).stdio(input, output, Stdio::inherit());
    run.output_blocking().map_err(|error| match error {
        RunError::Failed { status, .. } => BuildError::Failed { service: service.to_owned(), step, status },
        error => BuildError::Docker(error.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(build: &Build) -> String {
        let arguments = arguments(build, &ProjectDirectory("/shop".into()), "new");
        arguments.iter().map(|argument| argument.to_string_lossy()).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn values_never_become_flags() {
        let mut build = Build {
            context: "--push".to_owned(),
            dockerfile: Some("-".to_owned()),
            args: [("A".to_owned(), "$(b) --c".to_owned())].into(),
            target: Some("--d".to_owned()),
            pull: true,
            ..Build::default()
        };
        assert_eq!(
            line(&build),
            "--tag=new|--file=/shop/--push/-|--build-arg=A=$(b) --c|--target=--d|--pull|--|/shop/--push"
        );
        build = Build { context: "git@git.test:a".to_owned(), dockerfile: Some("b".to_owned()), ..Build::default() };
        assert_eq!(line(&build), "--tag=new|--file=b|--|git@git.test:a");
    }

    #[test]
    fn the_tag_is_the_start_of_the_id() {
        assert_eq!(tag("sha256:0123456789abcdef\n"), Some("0123456789ab"));
        assert_eq!([tag(""), tag("sha256:01"), tag("sha256:not an image id")], [None; 3]);
    }
}
