//! A Compose project on its way to one or more clusters: converted once to find its builds and
//! claims, built once, and converted again for each cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use barque_admin::remote::Remote;
use barque_compose::{Conversion, Images, Input, Options, Warning, convert_with, convert_with_images};
use barque_process::errln;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::error::{ApplyError, unreadable};
use super::{build, existing, images};
use crate::cmd::current_project::ComposeFiles;
use crate::cmd::files::{ProjectDirectory, label};

/// How Compose files are converted.
#[derive(Debug, Args)]
pub struct ComposeArgs {
    /// Compose: read variables from this file instead of .env.
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Compose: also apply the services of this profile.
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Compose: ignore this key, even if that may widen access or leave data behind.
    #[arg(long, value_name = "KEY", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    waive: Vec<String>,
    /// Compose: build the services that have `build` with the local Docker, and push them to this registry.
    #[arg(long, value_name = "REGISTRY", value_parser = NonEmptyStringValueParser::new())]
    registry: Option<String>,
}

pub struct Project {
    /// Its first file.
    pub origin: String,
    input: Input,
    directory: ProjectDirectory,
    options: Options,
    /// Without built images, and without knowledge of any cluster.
    draft: Conversion,
    warned: BTreeSet<Warning>,
}

impl Project {
    /// `None` if there are no files.
    pub fn convert(
        args: &ComposeArgs,
        namespace: Option<String>,
        ComposeFiles { files, environment }: &ComposeFiles,
    ) -> Result<Option<Self>, ApplyError> {
        let Some((first, _)) = files.first() else {
            let has_none =
                args.env_file.is_empty() && args.profile.is_empty() && args.waive.is_empty() && args.registry.is_none();
            return if has_none { Ok(None) } else { Err(ApplyError::NoComposeFile) };
        };
        let absolute = |path: &Path| std::path::absolute(path).map_err(|error| unreadable(path, error));
        let directory = ProjectDirectory::of(first).map_err(|error| unreadable(first, error))?;
        let input = Input {
            sources: files.iter().map(|(path, text)| (label(path), text.clone())).collect(),
            directory_name: directory.name(),
            namespace,
            environment: environment.clone(),
            env_files: args.env_file.iter().map(|path| absolute(path)).collect::<Result<_, _>>()?,
            profiles: args.profile.clone(),
        };
        let options = Options { waived: args.waive.clone(), registry: args.registry.clone(), ..Options::default() };
        let draft = convert_with(&input, &directory, &options)?;
        Ok(Some(Self { origin: label(first), input, directory, options, draft, warned: BTreeSet::new() }))
    }

    pub fn build(&mut self, push: bool) -> Result<(), ApplyError> {
        if !self.draft.builds.is_empty() {
            self.options.images = build::run(&self.draft.builds, &self.directory, push)?;
        }
        Ok(())
    }

    /// A dry run starts no Pod, so it knows only the images that were applied before.
    async fn images(&self, remote: &Remote, dry_run: bool) -> Result<Images, ApplyError> {
        let mut images = existing::read_images(remote, &self.draft).await?;
        let inspections = images.inspections(&convert_with(&self.input, &self.directory, &self.options)?);
        if dry_run && !inspections.is_empty() {
            errln!("Note: a dry run pulls no image, so it does not see the VOLUME and HEALTHCHECK of a new one.");
        } else if !inspections.is_empty() {
            images::inspect(remote, &self.draft.converted.namespace, &inspections, &mut images).await?;
        }
        Ok(images)
    }

    /// Converts it for a cluster, and prints the warnings that no earlier cluster had.
    pub async fn convert_for(&mut self, remote: Option<&Remote>, dry_run: bool) -> Result<Conversion, ApplyError> {
        let (mut options, mut images) = (self.options.clone(), Images::default());
        if let Some(remote) = remote {
            let (own, of_context) = (&self.draft.converted.namespace, remote.namespace());
            if self.input.namespace.is_none() && of_context != "default" && of_context != own {
                errln!(
                    "Note: the project goes to the namespace {own}. For that of your kubeconfig, pass -n {of_context}."
                );
            }
            images = self.images(remote, dry_run).await?;
            let draft = convert_with_images(&self.input, &self.directory, &options, &images)?;
            options.existing = existing::read(remote, &draft).await?;
        }
        let mut conversion = convert_with_images(&self.input, &self.directory, &options, &images)?;
        if let Some(remote) = remote.filter(|_| self.input.namespace.is_none())
            && existing::is_given(remote, &conversion.converted.namespace).await?
        {
            conversion.converted.objects.retain(|object| object["kind"] != "Namespace");
        }
        if let Some(remote) = remote {
            let (services, is_team) = existing::read_namespace(remote, &conversion).await?;
            let objects = &mut conversion.converted.objects;
            if let Some((name, other)) = super::neighbours::taken_name(objects, &services) {
                let message = format!("the project {other:?} has this name; rename it, or use another namespace");
                return Err(barque_compose::Error { location: name.to_owned(), message }.into());
            }
            if is_team {
                objects.extend(super::neighbours::openings(objects));
            }
        }
        for warning in &conversion.converted.warnings {
            if self.warned.insert(warning.clone()) {
                errln!("Warning: {warning}");
            }
        }
        Ok(conversion)
    }
}
