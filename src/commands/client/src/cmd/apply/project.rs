//! A Compose project on its way to one or more clusters: converted once to find its builds and
//! claims, built once, and converted again for each cluster.

mod made;
mod rebuilds;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use barque_admin::images::Resolution;
use barque_admin::remote::{Remote, RemoteError};
use barque_api::compose::Image;
use barque_api::validation::Fields as _;
use barque_compose::{
    Conversion, Images, Input, OptionalBuild, Options, Recipe, Volumes, Warning, convert, inactive_services,
    optional_builds, recipes, volumes,
};
use barque_images::Reference;
use barque_images::shipped::Name;
use barque_process::errln;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use made::{Made, SOURCES};
use serde_json::{Value, json};

use super::build::Settings;
use super::data::{self, Data, Subject};
use super::error::{ApplyError, MoveError, unreadable};
use super::existing::Live;
use super::nodes::{Nodes, selected_architecture};
use super::orphans::{Survey, is_service};
use super::shipping::Shipper;
use super::tags::{Lookup, tag};
use super::targets::{DEFAULT_PLATFORM, Destination, Targets};
use super::{containers, existing, exposure, images, writers};
use crate::cmd::current_project::ComposeFiles;
use crate::cmd::files::{ProjectDirectory, label};
use crate::cmd::image::local::has_docker;
use crate::cmd::image::ship::defaults;
use crate::cmd::release::cluster::Cluster;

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
    /// Compose: build all services that have `build`, and push them to this registry instead of shipping them.
    #[arg(long, value_name = "REGISTRY", value_parser = NonEmptyStringValueParser::new())]
    registry: Option<String>,
    /// Compose: also build the services that have both `build` and `image`, instead of pulling them.
    #[arg(long)]
    build: bool,
    /// Compose: build nothing. Pull the services with `image`; the others take Docker's image, or keep theirs.
    #[arg(long, conflicts_with_all = ["build", "registry"])]
    no_build: bool,
    /// Compose: build without the cache, and deploy the result even if the sources are unchanged.
    #[arg(long, conflicts_with = "no_build")]
    no_cache: bool,
}

pub struct Project {
    /// Its first file.
    pub origin: String,
    input: Input,
    directory: ProjectDirectory,
    /// Without what a cluster holds of the project, which [`Self::convert_for`] adds.
    options: Options,
    optional: Vec<OptionalBuild>,
    no_build: bool,
    no_cache: bool,
    /// One for each of the draft's builds.
    made: Vec<Made>,
    /// For each cluster, the architectures that built services are restricted to, by container.
    restrictions: Vec<BTreeMap<String, String>>,
    /// The values of [`SOURCES`] for the present cluster, by container.
    sources: BTreeMap<String, String>,
    /// Without built images, and without knowledge of any cluster.
    draft: Conversion,
    warned: BTreeSet<Warning>,
    /// Of the present cluster.
    pub data: Data,
}

impl Project {
    /// `None` if there are no files.
    pub fn convert(
        args: &ComposeArgs,
        namespace: Option<String>,
        ComposeFiles { files, environment }: &ComposeFiles,
        has_cluster: bool,
    ) -> Result<Option<Self>, ApplyError> {
        let Some((first, _)) = files.first() else {
            if args.build || args.no_build || args.no_cache {
                return Err(ApplyError::NothingToBuild);
            }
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
        let mut options = Options {
            waived: args.waive.clone(),
            registry: args.registry.clone(),
            ships: has_cluster || args.build,
            adapts_bind_mounts: has_cluster,
            copies_directories: has_cluster,
            // For drafts. Each cluster is asked before it gets a conversion.
            serves_middlewares: has_cluster,
            ..Options::default()
        };
        let optional = if args.registry.is_none() && !args.no_build {
            optional_builds(&input, &directory, &options)?
        } else {
            Vec::new()
        };
        if args.build {
            options.builds.extend(optional.iter().map(|it| it.service.clone()));
        }
        let draft = convert(&input, &directory, &options)?;
        Ok(Some(Self {
            origin: label(first),
            input,
            directory,
            options,
            optional,
            no_build: args.no_build,
            no_cache: args.no_cache,
            made: Vec::new(),
            restrictions: Vec::new(),
            sources: BTreeMap::new(),
            draft,
            warned: BTreeSet::new(),
            data: Data::default(),
        }))
    }

    fn converted(&self, options: &Options) -> Result<Conversion, barque_compose::Error> {
        convert(&self.input, &self.directory, options)
    }

    pub fn name(&self) -> &str {
        &self.draft.project
    }

    pub fn namespace(&self) -> &str {
        &self.draft.namespace
    }

    pub fn ships(&self) -> bool {
        self.options.registry.is_none() && !self.draft.builds.is_empty()
    }

    /// Makes a writable `./directory` with files an error again.
    pub fn refuse_copies(&mut self) {
        self.options.copies_directories = false;
    }

    /// Makes the conversions expect the data in Docker, and returns the project's name there.
    pub fn move_in(&mut self) -> Result<String, ApplyError> {
        self.options.moves_in = true;
        Ok(volumes(&self.input, &self.directory, &self.options)?.docker_project)
    }

    pub fn moves_in(&self) -> bool {
        self.options.moves_in
    }

    pub fn is_waived(&self, key: &str) -> bool {
        self.options.waived.iter().any(|waived| waived == key)
    }

    /// `objects` are those of the last conversion.
    pub fn subject<'a>(&'a self, cluster: &'a Cluster, objects: &'a [Value]) -> Subject<'a> {
        Subject { cluster, namespace: self.namespace(), objects, data: &self.data, directory: &self.directory }
    }

    /// The objects for a cluster before anything is built or pulled, if the images declare what `known` says.
    pub async fn preview(
        &mut self,
        remote: &Remote,
        known: &BTreeMap<String, Image>,
    ) -> Result<Vec<Value>, ApplyError> {
        let Live { mut images, workloads, .. } = self.live(remote).await?;
        for inspection in images.inspections(&self.draft) {
            if let Some(image) = known.get(&inspection.image) {
                images.learn(&inspection, image.clone());
            }
        }
        self.data.is_deployed = !workloads.is_empty();
        Ok(self.convert_for(Some(remote), &images).await?.objects)
    }

    pub fn drafts(&self) -> &[Value] {
        &self.draft.objects
    }

    /// Drafts of the workloads whose images are not built.
    pub fn pulled(&self) -> Vec<Value> {
        let is_pulled = |image: &str| self.draft.builds.iter().all(|build| build.repository != image);
        let objects = self.draft.objects.iter();
        objects.filter(|it| containers::first(it)["image"].as_str().is_some_and(is_pulled)).cloned().collect()
    }

    pub async fn live(&self, remote: &Remote) -> Result<Live, RemoteError> {
        existing::read_live(remote, &self.draft).await
    }

    /// As with Compose, a new service that has an `image` too is built if that cannot be had. It then stays built.
    /// `objects` are those of the manifests, and `shipped` the images of `--ship`.
    pub async fn choose_builds(
        &mut self,
        cluster: &Cluster,
        objects: &[Value],
        shipped: &[Reference],
    ) -> Result<(), ApplyError> {
        let pulled = self.pulled();
        let mut open = pulled.clone();
        open.retain(|workload| {
            let container = containers::first(workload);
            self.optional.iter().any(|it| container["name"] == it.container)
                && !shipped.iter().any(|image| containers::names(container, image))
        });
        if open.is_empty() {
            return Ok(());
        }
        let (live, mut undecided) = (self.live(&cluster.remote).await?.workloads, Vec::new());
        for build in &self.optional {
            let is_own = |it: &&Value| containers::first(it)["name"] == build.container;
            let Some(workload) = open.iter().find(is_own) else { continue };
            let running = live.iter().find(is_own).map(containers::first).and_then(containers::image);
            if build.is_preferred {
                self.options.builds.insert(build.service.clone());
            } else if running.as_ref().is_some_and(Name::is_claimed_by) {
                let (service, image) = (&build.service, containers::first(workload).text("image"));
                let why = "because it runs a shipped image";
                cluster.note(format!("Note: {service} is built, {why}. To run {image} instead, pass --no-build."));
                self.options.builds.insert(build.service.clone());
            } else if build.has_context && !is_deployed(workload, &pulled, &live) {
                undecided.push((&build.service, workload));
            }
        }
        let workloads: Vec<Value> = undecided.iter().map(|&(_, workload)| workload.clone()).collect();
        let lookup = Lookup { namespace: &self.draft.namespace, objects, live: &live, pull: false };
        for ((_, full), query, resolution) in lookup.resolve(&cluster.remote, &workloads).await? {
            if let Resolution::Unavailable(why) = resolution
                && has_docker().await
            {
                let note = format!("Note: {} is built, because the cluster cannot get it: {why}", query.image);
                cluster.relay(note.replace(char::is_control, " "));
                let users = undecided.iter().filter(|(_, it)| tag(containers::first(it)).as_ref() == Some(&full));
                self.options.builds.extend(users.map(|&(service, _)| service.clone()));
            }
        }
        self.draft = self.converted(&self.options)?;
        Ok(())
    }

    /// `command` tells how to ship the images again.
    pub async fn build(&mut self, clusters: &[Cluster], push: bool, command: &str) -> Result<(), ApplyError> {
        if self.draft.builds.is_empty() {
            return Ok(());
        }
        let mut recipes = recipes(&self.input, &self.directory, &self.options)?;
        self.target(clusters, &mut recipes).await?;
        self.made = if self.no_build {
            made::find_all(&recipes, &self.directory, command).await?
        } else {
            let settings = Settings { is_shipped: self.ships(), may_push: push, no_cache: self.no_cache };
            made::build_all(&recipes, &self.directory, settings, command).await?
        };
        self.options.built_images =
            self.made.iter().filter_map(|it| Some((it.service.clone(), it.pushed.clone()?))).collect();
        Ok(())
    }

    /// Gives the recipes the platform of their nodes, and finds the Pods that must be kept off other nodes.
    async fn target(&mut self, clusters: &[Cluster], recipes: &mut [Recipe]) -> Result<(), ApplyError> {
        let mut destinations = Vec::new();
        for Cluster { remote, .. } in clusters {
            let (nodes, live) = tokio::try_join!(Nodes::read(remote, self.namespace()), self.live(remote))?;
            destinations.push(Destination { nodes, live });
        }
        let variable = std::env::var(DEFAULT_PLATFORM).ok();
        let objects = &self.draft.objects;
        let targets = Targets { recipes, objects, destinations: &destinations, variable: variable.as_deref() };
        let (mut inferred, mut restrictions) = (Vec::new(), vec![BTreeMap::new(); destinations.len()]);
        for recipe in targets.recipes {
            let architecture = targets.architecture(recipe)?;
            if let Some(architecture) = &architecture {
                for (restricted, destination) in restrictions.iter_mut().zip(&destinations) {
                    restricted.extend(targets.restrictions(recipe, architecture, destination));
                }
            } else if clusters.is_empty() {
                let service = &recipe.build.service;
                errln!("Note: without a cluster, {service} is built for your Docker's architecture; see `platform`.");
            }
            inferred.push(architecture.filter(|_| targets.named(recipe).is_none()));
        }
        for (recipe, architecture) in recipes.iter_mut().zip(inferred) {
            recipe.inferred_platform = architecture.map(|name| format!("linux/{name}"));
        }
        self.restrictions = restrictions;
        Ok(())
    }

    /// Decides the built services' images for one cluster, and ships those that are new.
    pub async fn ship(&mut self, cluster: &Cluster, shipper: &mut Shipper<'_>) -> Result<(), ApplyError> {
        self.options.architectures = self.restrictions.get(cluster.position.unwrap_or(0)).cloned().unwrap_or_default();
        for (container, architecture) in &self.options.architectures {
            shipper.note_restriction(container, architecture);
        }
        if self.made.is_empty() {
            return Ok(());
        }
        let (namespace, workloads) = (&self.draft.namespace, self.live(&cluster.remote).await?.workloads);
        let held = if self.ships() { shipper.held(namespace).await? } else { Vec::new() };
        self.sources.clear();
        for made in &self.made {
            let (image, sources) = made.deliver(shipper, namespace, &workloads, &held).await?;
            self.options.built_images.insert(made.service.clone(), image);
            self.sources.extend(sources.map(|it| (made.container.clone(), it)));
        }
        Ok(())
    }

    /// Takes the images that were put into the workloads of [`Self::pulled`]. The conversion must know them, because
    /// a Job's name follows from its image. `pulls` is `--pull`.
    pub fn replace_images(&mut self, workloads: &[Value], pulls: bool) {
        self.options.pulls = pulls;
        let changed = workloads.iter().filter(|it| !self.draft.objects.contains(it)).map(containers::first);
        self.options.chosen_images =
            changed.map(|it| (it.text("name").to_owned(), it.text("image").to_owned())).collect();
        for workload in workloads {
            let container = containers::first(workload).text("name").to_owned();
            self.options.architectures.extend(selected_architecture(workload).map(|own| (container, own.to_owned())));
        }
    }

    /// Adds what the new images declare. A dry run starts no Pod, so it learns that only of the `shipped` ones.
    pub async fn describe(
        &self,
        remote: &Remote,
        mut images: Images,
        shipped: &BTreeMap<String, Image>,
        dry_run: bool,
    ) -> Result<Images, ApplyError> {
        let mut inspections = Vec::new();
        for inspection in images.inspections(&self.converted(&self.options)?) {
            match shipped.get(&inspection.image) {
                Some(image) if dry_run || !inspection.needs_node => images.learn(&inspection, image.clone()),
                _ => inspections.push(inspection),
            }
        }
        if dry_run && !inspections.is_empty() {
            errln!("Note: a dry run pulls no image, so it does not see the VOLUME and HEALTHCHECK of a new one.");
        } else if !inspections.is_empty() {
            images::inspect(remote, self.namespace(), &inspections, &mut images).await?;
        }
        Ok(images)
    }

    /// Records who may write to the services' data, and names the services, ports and routes that stay behind.
    /// `manifests` are the other objects of the apply.
    pub async fn guard_data(
        &self,
        cluster: &Cluster,
        conversion: &mut Conversion,
        manifests: &[Value],
        prunes: bool,
    ) -> Result<(), ApplyError> {
        let inactive = inactive_services(&self.input, &self.directory, &self.options)?;
        let live = existing::read_lasting(&cluster.remote, conversion).await?.unwrap_or_else(|| {
            cluster.note("Warning: you may not list Deployments, so every service counts as a new writer of its data");
            Vec::new()
        });
        let exposing = if prunes { Vec::new() } else { existing::read_exposing(&cluster.remote, conversion).await? };
        let (project, objects) = (conversion.project.as_str(), &mut conversion.objects);
        let own: Vec<Value> = live.iter().filter(|workload| is_service(workload, project)).cloned().collect();
        writers::record(objects, &own, &inactive);
        for service in writers::no_longer_sharing(objects, &own) {
            cluster.note(format!(
                "Warning: {service} no longer has x-shares-data. If a service of another project writes to its data, \
                 whichever of the two restarts next waits until the other stops"
            ));
        }
        let is_applied = |old: &Value| {
            let mut applied = objects.iter().chain(manifests);
            applied.any(|new| new["kind"] == old["kind"] && new["metadata"]["name"] == old["metadata"]["name"])
        };
        let others: Vec<&Value> = live.iter().filter(|workload| !is_applied(workload)).collect();
        let survey = Survey { project, objects, others: &others, inactive: &inactive, prunes };
        let left_open = exposure::warning(exposing.iter().filter(|object| !is_applied(object)), &inactive);
        for warning in survey.warnings()?.into_iter().chain(left_open) {
            cluster.note(format!("Warning: {warning}"));
        }
        Ok(())
    }

    /// Tells a user who may expect another namespace. It comes before anything that could be refused there.
    pub fn note_namespace(&self, remote: &Remote) {
        let (own, of_context) = (self.namespace(), remote.namespace());
        if self.input.namespace.is_none() && of_context != "default" && of_context != own {
            errln!("Note: the project goes to the namespace {own}. For that of your kubeconfig, pass -n {of_context}.");
        }
    }

    /// Converts it for a cluster, and prints the warnings that no earlier cluster had.
    pub async fn convert_for(&mut self, remote: Option<&Remote>, images: &Images) -> Result<Conversion, ApplyError> {
        let mut options = Options { images: images.clone(), ..self.options.clone() };
        if let Some(remote) = remote {
            options.publishes_at_loopback = super::loopback::can_publish(remote, self.namespace()).await?;
            let draft = self.converted(&options)?;
            (options.existing, options.classes, self.data.claims) = existing::read(remote, &draft).await?;
            // For later drafts.
            self.options.publishes_at_loopback = options.publishes_at_loopback;
            self.options.classes = options.classes.clone();
        }
        // Only a claim that is known to be new is filled.
        let is_known = options.existing.is_known;
        options.copies_directories &= is_known;
        options.serves_middlewares = match remote {
            Some(remote) if self.drafts().iter().any(|object| object["kind"] == "Middleware") => {
                defaults(remote).await?.serves_middlewares
            }
            _ => false,
        };
        // A draft cannot tell which keys the project already runs with.
        (options.checks_keys, options.records_keys) = (true, remote.is_some());
        let mut conversion = self.converted(&options)?;
        let is_new = |object: &Value| data::is_claim(object) && self.data.stored(data::name(object)).is_none();
        self.data.volumes = if is_known && (!self.data.is_deployed || conversion.objects.iter().any(is_new)) {
            volumes(&self.input, &self.directory, &options)?
        } else {
            Volumes::default()
        };
        if options.moves_in && !is_known {
            return Err(MoveError::Unlisted.into());
        }
        for object in &mut conversion.objects {
            if let Some(sources) = self.sources.get(containers::first(object).text("name")) {
                object["metadata"]["annotations"][SOURCES] = json!(sources);
            }
        }
        if let Some(remote) = remote.filter(|_| self.input.namespace.is_none())
            && existing::is_given(remote, &conversion.namespace).await?
        {
            conversion.objects.retain(|object| object["kind"] != "Namespace");
        }
        if let Some(remote) = remote {
            let (services, is_team) = existing::read_namespace(remote, &conversion).await?;
            let objects = &mut conversion.objects;
            if let Some((name, other)) = super::neighbours::taken_name(objects, &services) {
                let message = format!("the project {other:?} has this name; rename it, or use another namespace");
                return Err(barque_compose::Error { location: name.to_owned(), message }.into());
            }
            if is_team {
                objects.extend(super::neighbours::openings(objects));
            }
        }
        for warning in &conversion.warnings {
            if self.warned.insert(warning.clone()) {
                errln!("Warning: {warning}");
            }
        }
        Ok(conversion)
    }
}

/// Whether any service with this one's image has a live workload. A build would replace the image of all of them.
fn is_deployed(workload: &Value, services: &[Value], live: &[Value]) -> bool {
    let image = tag(containers::first(workload));
    let mut users = services.iter().map(containers::first).filter(|it| tag(it) == image);
    users.any(|user| live.iter().any(|it| containers::first(it)["name"] == user["name"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_deployed_if_any_of_its_services_is() {
        let services = [("web", "app"), ("worker", "app:latest"), ("db", "db")]
            .map(|(name, image)| json!({"kind": "Pod", "spec": {"containers": [{"name": name, "image": image}]}}));
        let found: Vec<bool> = services.chunks(1).map(|live| is_deployed(&services[0], &services, live)).collect();
        assert_eq!(found, [true, true, false]);
    }
}
