//! `barque apply --move-in`: replaces a project that Docker Compose runs with a release that has its data.
//!
//! All that can be checked is checked before the original stops. From then on, every failure and every signal leads
//! back to the original, whose volumes and directories are only ever read.

mod images;
mod original;
mod plan;
mod release;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use barque_api::validation::Fields as _;
use barque_compose::Origin;
use barque_process::{err, errln, out};
use serde_json::Value;

use super::data::error::DataError;
use super::data::transfers::{Home, Transfers, create_namespace, discard};
use super::data::{FINISHED, Subject, UNFINISHED, WAIVER, deletion, is_claim, name, originals, state};
use super::error::{ApplyError, MoveError};
use super::first::First;
use super::nodes::Nodes;
use super::request::{Request, Watch};
use super::sources::Sources;
use super::{Format, record};
use crate::cmd::docker::Mount;
use crate::cmd::docker::engine::Engine;
use crate::cmd::release::cluster::Cluster;
use crate::cmd::release::hooks::client::Client;
use crate::cmd::release::prepull::cleanup::Deferral;
use crate::cmd::volume::import::Source;
use original::Original;
use plan::Plan;
use release::Release;

/// Runs the command. Unless it `is_confirmed`, it asks.
pub async fn run(
    cluster: &Cluster,
    sources: &mut Sources,
    request: Request<'_>,
    is_confirmed: bool,
) -> Result<(), ApplyError> {
    let (command, again) = (sources.repeat_text(), sources.move_in_command(cluster));
    let project = sources.only_project().ok_or(MoveError::Usage)?;
    let (namespace, release_name) = (project.namespace().to_owned(), project.name().to_owned());
    let docker_project = project.move_in()?;
    let (engine, nodes) = (Engine::read().await?, Nodes::all(&cluster.remote, &namespace).await?);
    let (members, home) = (engine.of_project(&docker_project), engine.node(&nodes.listed));
    let original = Original::of(&members);

    let is_only_node = home.is_some() && nodes.listed.len() == 1;
    let versions = images::choose(cluster, project, &members, is_only_node, &command).await?;
    let drafts = project.preview(&cluster.remote, &versions.descriptions).await?;
    let replaces_proxy =
        members.iter().any(|member| member.has_web_port()) && drafts.iter().any(|object| object["kind"] == "Ingress");
    let borrowed = match nodes.listed.iter().find(|node| replaces_proxy && home == Some(name(node))) {
        Some(node) => release::awaited_addresses(&cluster.remote, node).await?,
        None => Vec::new(),
    };
    if let Some(service) = drafts.iter().find(|object| !borrowed.is_empty() && publishes_web_port(object)) {
        return Err(MoveError::OwnProxy { service: name(service).trim_end_matches("-published").to_owned() }.into());
    }
    let release = Release { cluster, namespace: &namespace, name: &release_name, borrowed: &borrowed };
    let subject = project.subject(cluster, &drafts);
    check_is_new(subject, release).await?;
    let mounts = find_sources(subject, &engine)?;
    if members.is_empty() && mounts.is_empty() {
        return Err(MoveError::NotFound { project: docker_project }.into());
    }
    for mount in mounts.values() {
        engine.check_unused(mount, |writer| members.iter().any(|member| member.name() == writer.name()))?;
    }
    let source = |mount: &Mount| Source::Docker { mount: mount.clone(), image: None };
    let by_claim = mounts.iter().map(|(claim, mount)| (claim.clone(), source(mount))).collect();
    let transfers = Transfers::plan(subject, by_claim, &nodes, Some(Home { node: home })).await?;
    let shares_paths = !subject.data.volumes.host_paths.is_empty();
    let plan = Plan {
        objects: &drafts,
        data: subject.data,
        members: &members,
        original: &original,
        transfers: &transfers,
        images: &versions.lines,
        home,
        replaces_proxy: !borrowed.is_empty(),
    };
    let (host, server) = (&engine.info.name, cluster.remote.server());
    out!("Move {docker_project} from Docker on {host} into the namespace {namespace} of {server}.\n{}", plan.text());
    if request.dry_run {
        return Ok(());
    }
    if !is_confirmed {
        confirm().await?;
    }

    // The Pods that pull the images need the namespace.
    let (manager, force) = (request.args.field_manager.as_str(), request.args.force_conflicts);
    create_namespace(Client { remote: &cluster.remote, namespace: &namespace, manager, force }, &drafts).await?;
    sources.keep_images(versions.kept);
    sources.prepare(std::slice::from_ref(cluster), true).await?;
    let mut manifests = sources.manifests(Some(cluster), false).await?;
    transfers.edit(&mut manifests.objects, UNFINISHED, true);
    // This command goes back itself.
    manifests.rollback = None;
    if request.checks_images {
        images::pull(cluster, &namespace, &manifests.objects, &transfers).await?;
    }
    let request = Request { watch: Watch { wait: true, ..request.watch }, checks_images: false, ..request };
    Request { dry_run: true, ..request }.apply(cluster, &manifests).await?;

    // The question and the builds may have taken long, and a new image may declare other volumes.
    let subject = sources.only_project().ok_or(MoveError::Usage)?.subject(cluster, &manifests.objects);
    check_is_new(subject, release).await?;
    let engine = Engine::read().await?;
    if find_sources(subject, &engine)? != mounts || Original::of(&engine.of_project(&docker_project)) != original {
        return Err(MoveError::Changed.into());
    }
    let first = First { cluster, manifests: &manifests, request };
    let switch = Switch { first, release, original, transfers, mounts, shares_paths, again };
    switch.run().await
}

fn publishes_web_port(object: &Value) -> bool {
    let mut ports = object["spec"].list("ports").iter();
    object["spec"]["type"] == "LoadBalancer" && ports.any(|port| matches!(port.int("port"), Some(80 | 443)))
}

/// Going back removes the release, and a claim that exists may have the only copy of some writes.
async fn check_is_new(subject: Subject<'_>, release: Release<'_>) -> Result<(), ApplyError> {
    let Subject { cluster, namespace, objects, data, .. } = subject;
    if data.is_deployed || release.remove(true).await? {
        return Err(MoveError::Deployed { removal: release.removal() }.into());
    }
    let is_own = |stored: &&Value| {
        objects.iter().any(|object| is_claim(object) && name(object) == name(stored))
            // An external claim is the user's, unless an earlier move has made it.
            || (data.volumes.claims.contains_key(name(stored)) && !state(stored).is_empty())
    };
    let claims: Vec<&str> = data.claims.iter().filter(is_own).map(name).collect();
    if claims.is_empty() {
        return Ok(());
    }
    Err(MoveError::HasClaims { claims: claims.join(", "), deletion: deletion(cluster, namespace, &claims) }.into())
}

/// By claim. Compose gives Docker a `./directory` by its absolute path here, wherever Docker runs.
fn find_sources(subject: Subject<'_>, engine: &Engine) -> Result<BTreeMap<String, Mount>, DataError> {
    let mut found = originals::find(subject.objects, subject.data, engine)?;
    for (claim, volume) in &subject.data.volumes.claims {
        let Origin::Directory { path, .. } = &volume.origin else { continue };
        let path: PathBuf = subject.directory.resolve(Path::new(path)).components().collect();
        let is_absent = engine.machine_id.is_some() && matches!(path.try_exists(), Ok(false));
        if !is_absent {
            found.entry(claim.clone()).or_insert_with(|| Mount::Bind(path.display().to_string()));
        }
    }
    Ok(found)
}

async fn confirm() -> Result<(), MoveError> {
    err!("The project is down from the stop until the copy is healthy. Continue? [y/N] ");
    let read = tokio::task::spawn_blocking(|| {
        let mut reply = String::new();
        std::io::stdin().read_line(&mut reply).map(|_| reply)
    });
    let reply = read.await.map_err(std::io::Error::other).and_then(|reply| reply).map_err(MoveError::Input)?;
    if ["y", "yes"].contains(&reply.trim().to_lowercase().as_str()) { Ok(()) } else { Err(MoveError::Declined) }
}

/// The part during which the project is down.
struct Switch<'a> {
    first: First<'a>,
    release: Release<'a>,
    original: Original,
    transfers: Transfers,
    mounts: BTreeMap<String, Mount>,
    /// The original and the copy use the same files of the machine.
    shares_paths: bool,
    /// This command.
    again: String,
}

/// What a failure leaves to be undone.
#[derive(Default)]
struct Progress {
    claims: Vec<Value>,
    /// The cluster may have applied the release.
    is_sent: bool,
}

impl Switch<'_> {
    async fn run(&self) -> Result<(), ApplyError> {
        self.print_way_back("If this command is killed, go back with these, even if the first finds no release");
        let (deferral, mut progress) = (Deferral::begin(), Progress::default());
        let Err(error) = self.forward(&deferral, &mut progress).await else {
            self.finish().await;
            return Ok(());
        };
        errln!("Going back: {}", self.first.cluster.explain(&error));
        if self.back(&progress).await {
            self.print_way_back("It has gone back, so these commands are not needed any more");
            return Err(MoveError::Undone.into());
        }
        self.print_way_back("To finish going back");
        Err(MoveError::NotUndone.into())
    }

    /// The stop and the apply are never cancelled: they would go on behind the way back.
    async fn forward(&self, deferral: &Deferral, progress: &mut Progress) -> Result<(), ApplyError> {
        let first = &self.first;
        self.original.stop(first.cluster).await?;
        let copy = async {
            self.check_unused().await?;
            self.transfers.fill(first.cluster, first.client(), &mut progress.claims).await?;
            // A systemd unit, or a colleague, may have started it again.
            self.check_unused().await
        };
        deferral.run(copy).await.unwrap_or(Err(DataError::Interrupted))?;
        progress.is_sent = true;
        let recorded = record(first, Format::Text).await?.ok_or(ApplyError::Unrecorded)?;
        let healthy = deferral.run(first.finish(&recorded.plan, &recorded.id, recorded.is_own)).await;
        healthy.unwrap_or_else(|| Err(DataError::Interrupted.into()))
    }

    async fn check_unused(&self) -> Result<(), DataError> {
        let engine = Engine::read().await?;
        Ok(self.mounts.values().try_for_each(|mount| engine.check_unused(mount, |_| false))?)
    }

    /// Returns whether the copy has stopped, and the original runs.
    async fn back(&self, progress: &Progress) -> bool {
        let (Release { cluster, namespace, .. }, objects) = (self.release, &self.first.manifests.objects);
        let stopped = if progress.is_sent { self.release.stop(objects).await } else { Ok(()) };
        if let Err(error) = &stopped {
            errln!("Warning: cannot stop the cluster's copy: {}", cluster.explain(error));
            if self.shares_paths {
                errln!("The original stays stopped, because both would use the same files.");
                return false;
            }
        }
        let started = self.original.start().await;
        if let Err(error) = &started {
            errln!("Warning: cannot start the original: {}", cluster.explain(error));
        }
        if !progress.is_sent {
            discard(cluster, namespace, &progress.claims).await;
        } else if !progress.claims.is_empty() {
            let mut claims: Vec<&str> =
                objects.iter().filter(|it| is_claim(it)).chain(&progress.claims).map(name).collect();
            claims.sort_unstable();
            claims.dedup();
            // Only the filled ones exist if the apply was refused.
            let deletion = format!("{} --ignore-not-found", deletion(cluster, namespace, &claims));
            errln!(
                "The claims are kept, because the copy may have taken writes that the original lacks. To try again \
                 without those, run `{deletion}`, and then `{}`.",
                self.again
            );
        }
        stopped.is_ok() && started.is_ok()
    }

    /// The copy serves by now, so a failure here is no reason to go back.
    async fn finish(&self) {
        let claims: Vec<Value> = self.transfers.items.iter().map(|transfer| transfer.manifest(FINISHED)).collect();
        if let Err(error) = self.first.client().apply(&claims, false).await {
            let why = self.first.cluster.explain(&error);
            errln!("Warning: cannot mark the claims as finished: {why}. The next apply needs --waive {WAIVER}.");
        }
        errln!("The project has moved in. Docker keeps its stopped containers and their data.");
        self.print_way_back("To go back, without what has been written to the claims since");
    }

    fn print_way_back(&self, title: &str) {
        errln!("{title}:");
        for command in self.release.way_back().into_iter().chain(self.original.way_back()) {
            errln!("  `{command}`");
        }
    }
}
