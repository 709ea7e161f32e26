//! The start of a container: image, user, variables, files, and the engine.
//! What goes wrong is remembered as the reason the container waits for.

use std::collections::HashMap;

use barque_api::k8s_openapi::api::core::v1::{Container, VolumeMount};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::typed::to_value;

use super::Worker;
use crate::docker::create::{self, Parts};
use crate::docker::devices;
use crate::docker::foreign::Guarded;
use crate::docker::mounts::adapt::adapt;
use crate::docker::mounts::populate::populate;
use crate::engine::namespaces::Mounts;
use crate::engine::ownership::Origin;
use crate::engine::{Engine, message, registry};
use crate::pods::backoff::CONFIG;
use crate::pods::env::secret_variables;
use crate::pods::model::*;
use crate::pods::redact::redact;
use crate::pods::{compose, named_user};
use crate::services::variables;
use crate::volumes::Source;
use crate::{hosts, resolv, volumes};

/// How far a start got.
pub(super) enum Start {
    /// It waits, or has failed for a reason that is noted.
    Postponed,
    /// The engine could not start the container with this id, and the cause may lie with the node.
    Failed(String),
    Running(String),
}

impl Worker {
    /// Starts (the next attempt of) a container, as far as it gets: an image
    /// that must be fetched first makes the start wait for it.
    pub(super) async fn start(
        &mut self,
        desired: &Desired,
        name: &str,
        restarts: u32,
        backoff_seconds: u32,
    ) -> Result<Start, bollard::errors::Error> {
        let Some((kind, container)) = desired.container(name) else { return Ok(Start::Postponed) };
        let Some(sandbox) = self.seen.live_sandbox().cloned() else { return Ok(Start::Postponed) };
        let path = kind.field_path(name);
        let engine = self.shared.engine.clone();
        let namespaces = Mounts::of(&engine.data_dir, &sandbox.id);
        if namespaces.is_some()
            && self.shared.namespaces.has_failed()
            && !self.seen.any_running()
            && !desired.unconfirmed
        {
            // The engine has changed. The next sandbox is a container, but a held Pod would get none.
            return engine.kill(&sandbox.id, "SIGKILL").await.map(|()| Start::Postponed);
        }
        let Some(present) = self.image_for(desired, container, &path).await else { return Ok(Start::Postponed) };
        if self.only_describe(desired, container, &present.id).await? {
            return Ok(Start::Postponed);
        }
        if kind != Kind::Ephemeral
            && let Some(writer) = self.foreign_writer(desired).await?
        {
            let problem =
                format!("the Docker container {writer} is not Barque's, and writes to the Pod's volumes; stop it");
            self.start_failed(desired, &path, name, barque_api::uniqueness::WAITING, problem);
            return Ok(Start::Postponed);
        }
        let image_id = registry::status_id(&present, container.image.as_deref());
        let mut facts = self.shared.facts.clone();
        facts.pod_ips.clone_from(&sandbox.ips);
        let links = desired.spec().enable_service_links != Some(false);
        facts.services = variables(&self.shared.services.borrow(), desired.namespace(), links);
        let named_user = named_user::of(desired, container);
        let image_user = named_user.unwrap_or(present.user.as_str());
        if let Err(problem) = create::security::Context::of(desired.spec(), container).check_user(image_user) {
            let problem = format!("{problem} (pod: \"{}\", container: {name})", desired.full_name());
            self.start_failed(desired, &path, name, "CreateContainerConfigError", problem);
            return Ok(Start::Postponed);
        }
        let grants = match devices::allocate_devices(self.shared.devices.get(), desired, kind, container).await {
            Ok(grants) => grants,
            Err(error) => {
                self.start_failed(desired, &path, name, "CreateContainerError", error.text());
                return Ok(Start::Postponed);
            }
        };
        facts.services.extend(devices::variables(&grants));
        let mut volumes = sources(&engine, desired, container).await?;
        volumes.extend(self.shared.csi_sources(desired));
        let support = self.mount_support().await?;
        let resolved = volumes::resolve(&engine.data_dir, support.mounts, desired, container, volumes, facts);
        let (volumes, environment) = match resolved.await {
            Ok(resolved) => resolved,
            Err(error) => {
                self.start_failed(desired, &path, name, "CreateContainerConfigError", error.0);
                return Ok(Start::Postponed);
            }
        };
        let filled = populate(&engine, support, desired, container, &present.id, &volumes, &environment);
        match filled.await {
            Ok(warnings) => warnings.iter().for_each(|it| self.tell(desired, "Warning", "VolumeNotCopied", it, &path)),
            Err(error) => {
                self.start_failed(desired, &path, name, "CreateContainerError", error.0);
                return Ok(Start::Postponed);
            }
        }
        let termination_log = engine.termination_log(desired.uid(), name, restarts);
        let fallback = container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError");
        if let Err(error) = prepare_log(&termination_log, fallback).await {
            self.start_failed(desired, &path, name, "CreateContainerError", error.to_string());
            return Ok(Start::Postponed);
        }
        let domain = self.shared.site.read().cluster_domain.clone();
        let names = compose::own_names(&desired.pod, &self.shared.services.borrow());
        let node_ip = self.shared.facts.host_ip.clone();
        let hosts = match hosts::prepare(&engine.data_dir, desired, &sandbox.ips, &domain, &names, &node_ip).await {
            Ok(path) => path,
            Err(error) => {
                self.start_failed(desired, &path, name, "CreateContainerError", error.to_string());
                return Ok(Start::Postponed);
            }
        };
        let target = match desired.target_of(name) {
            None => None,
            Some(target) => match self.seen.latest(target).filter(|record| record.running()) {
                Some(record) => Some(record.id.clone()),
                None => {
                    let problem = format!("unable to find target container {target}");
                    self.start_failed(desired, &path, name, "CreateContainerConfigError", problem);
                    return Ok(Start::Postponed);
                }
            },
        };
        let parts = Parts {
            target: target.as_deref(),
            sandbox: &sandbox,
            restarts,
            backoff_seconds,
            environment: &environment,
            volumes: &volumes,
            termination_log: &termination_log,
            hosts: hosts.as_deref(),
            image_id: &image_id,
            image_user,
        };
        let site = self.shared.site.read().clone();
        let mut body = match create::container(&site, desired, container, &parts) {
            Ok(body) => body,
            Err(error) => {
                self.start_failed(desired, &path, name, "CreateContainerConfigError", error.0);
                return Ok(Start::Postponed);
            }
        };
        // The tag may move to another image than the one that was checked.
        body.image = Some(present.id.clone());
        body.user = body.user.take().or_else(|| named_user.map(str::to_owned));
        let (network, label) = if namespaces.is_some() {
            ("none".to_owned(), String::new())
        } else {
            let inspected = engine.docker.inspect_container(&sandbox.id, None).await?;
            let network = inspected.host_config.and_then(|config| config.network_mode);
            (network.unwrap_or_default(), inspected.process_label.unwrap_or_default())
        };
        if let Err(problem) = self.confine(desired, container, &path, &label, &mut body).await {
            self.start_failed(desired, &path, name, "CreateContainerError", problem);
            return Ok(Start::Postponed);
        }
        if create::resolv::is_needed(&site, &network) {
            match resolv::prepare(&engine.data_dir, &site.cluster_dns, &site.cluster_domain, desired, &sandbox.id).await
            {
                Ok((file, warnings)) => {
                    create::resolv::mount(&mut body, &file);
                    for warning in warnings {
                        self.tell(desired, "Warning", "DNSConfigForming", &warning, "");
                    }
                }
                Err(error) => {
                    let problem = format!("cannot prepare resolv.conf: {error}");
                    self.start_failed(desired, &path, name, "CreateContainerError", problem);
                    return Ok(Start::Postponed);
                }
            }
        }
        if let Err(error) = adapt(&mut body, support, desired, container) {
            self.start_failed(desired, &path, name, "CreateContainerConfigError", error.0);
            return Ok(Start::Postponed);
        }
        devices::apply(&grants, body.host_config.get_or_insert_default());
        self.mount_anonymous_volumes(desired, container, &path, &mut body).await?;
        if let Some(mounts) = &namespaces
            && let Err(problem) = self.join_namespaces(desired, mounts, &mut body).await
        {
            self.start_failed(desired, &path, name, "CreateContainerError", problem);
            return Ok(Start::Postponed);
        }
        let id = match self.create(desired, name, restarts, body).await {
            Ok(id) => id,
            Err(error) => {
                self.start_failed(desired, &path, name, "CreateContainerError", message(&error));
                return Ok(Start::Postponed);
            }
        };
        self.shared.held_streams.hold(&engine, desired, container, &id).await;
        if !self.may_start(desired, &id) {
            return engine.remove(&id).await.map(|()| Start::Postponed);
        }
        self.tell(desired, "Normal", "Created", "Container created", &path);
        if let Err(error) = self.shared.timed("start_container", self.start_created(desired, &id)).await {
            let problem = format!("failed to start container \"{name}\": {}", message(&error));
            self.start_failed(desired, &path, name, "RunContainerError", problem);
            // The engine keeps it as one that could not start; its own back-off
            // decides when the next attempt is due.
            if let Some(failure) = self.memory.starts.get_mut(name) {
                failure.retry_at = Timestamp::UNIX_EPOCH;
            }
            // Without a response, nobody has seen the start end.
            if matches!(error, bollard::errors::Error::DockerResponseServerError { .. }) {
                self.failed_starts.insert(id.clone());
            }
            // Its error is no guide: a missing runc reads like a missing command.
            return Ok(Start::Failed(id));
        }
        self.group_oom_kills(&id);
        self.limit_container_huge_pages(desired, container, &id);
        // It has run, even if it is pruned before the next look.
        let now = self.now();
        self.seen.containers.retain(|record| record.name != name || record.restarts != restarts);
        self.seen.containers.push(ContainerRecord {
            id: id.clone(),
            name: name.to_owned(),
            sandbox: sandbox.id.clone(),
            restarts,
            backoff_seconds,
            spec_hash: spec_hash(container),
            image: container.image.clone().unwrap_or_default(),
            image_id,
            created_at: now,
            state: RunState::Running { started_at: now },
            limits: self.shared.cgroups.support().kept(create::resources::effective(desired.spec(), container)),
        });
        self.seen.containers.sort_by(|a, b| (&a.name, a.restarts).cmp(&(&b.name, b.restarts)));
        self.memory.starts.remove(name);
        self.tell(desired, "Normal", "Started", "Container started", &path);
        let handler = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.clone());
        if let Some(handler) = handler {
            self.memory.hooked.insert(id.clone());
            self.hook(desired, &id, container, handler, false);
        }
        Ok(Start::Running(id))
    }

    /// A copy of a Pod's container, beside which a unique Pod must not start. Any other writer, such as a backup tool,
    /// may be there on purpose, and is only reported.
    async fn foreign_writer(&self, desired: &Desired) -> Result<Option<String>, bollard::errors::Error> {
        let engine = &self.shared.engine;
        let Some(guarded) = Guarded::of(&engine.data_dir, desired, || self.shared.csi_sources(desired)) else {
            return Ok(None);
        };
        let mut listed = engine.list_all(&[]).await?.into_iter();
        let writer = listed.find(|container| container.origin == Origin::Copy && guarded.is_written_by(container));
        Ok(writer.map(|container| format!("{:.12} ({})", container.id, container.name)))
    }

    fn start_failed(&mut self, desired: &Desired, path: &str, name: &str, reason: &str, problem: String) {
        let secrets = desired.container(name).map(|(_, it)| secret_variables(desired, it)).unwrap_or_default();
        // A Secret often holds a word such as `postgres`, which is also in the name of what is missing.
        let public = to_value(desired.spec()).to_string();
        let problem = redact(&problem, secrets.iter().map(|(_, value)| value.as_str()), &public);
        self.tell(desired, "Warning", "Failed", &format!("Error: {problem}"), path);
        let waiting = Waiting { reason: reason.to_owned(), message: problem };
        let failure = Failure::after(self.memory.starts.get(name), waiting, self.now(), CONFIG);
        self.memory.starts.insert(name.to_owned(), failure);
    }
}

/// Where a container's volumes are. Of one in memory the engine mounts no part;
/// but its directory is there, as long as the sandbox has it mounted.
async fn sources(
    engine: &Engine,
    desired: &Desired,
    container: &Container,
) -> Result<HashMap<String, Source>, bollard::errors::Error> {
    let mut sources = volumes::sources(&engine.data_dir, desired);
    let has_sub_path = |mount: &&VolumeMount| {
        [&mount.sub_path, &mount.sub_path_expr].into_iter().flatten().any(|path| !path.is_empty())
    };
    let parts = container.volume_mounts.iter().flatten().filter(has_sub_path).map(|mount| &mount.name);
    let needed: Vec<&String> = parts.chain(volumes::files_named_by(container).map(|file| &file.volume_name)).collect();
    for volume in needed {
        if let Some(Source::Named(name)) = sources.get(volume) {
            let directory = engine.docker.inspect_volume(name).await?.mountpoint;
            sources.insert(volume.clone(), Source::Path(directory.into()));
        }
    }
    Ok(sources)
}

/// An empty file for the termination message, writable by any user.
async fn prepare_log(path: &std::path::Path, fallback: bool) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    if let Some(parent) = path.parent() {
        tokio::fs::create_dir_all(parent).await?;
    }
    tokio::fs::write(path, b"").await?;
    tokio::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666)).await?;
    if fallback {
        tokio::fs::write(path.with_extension("fallback"), b"").await?;
    }
    Ok(())
}
