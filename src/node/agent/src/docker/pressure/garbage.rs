//! Garbage collection of containers and images. Containers of other owners are never
//! touched, and keep their images. Older attempts of a running Pod are its worker's job.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use barque_images::Reference;
use barque_images::shipped::Name;
use barque_process::tick;
use bollard::errors::Error;
use bollard::models::ImageSummary;
use bollard::query_parameters::{ListContainersOptionsBuilder, ListImagesOptions, RemoveImageOptionsBuilder};
use tokio::time::{Instant, sleep};

use super::{Manager, PERIOD};
use crate::docker::{anonymous_volumes, pause};
use crate::engine::{is_status, labels, message};
use crate::eviction::images::{History, Image, Unused, has_registry_digests};
use crate::eviction::signals::Signal;
use crate::pressure::control::Remains;

/// Time between two searches for containers and directories without a Pod.
const ORPHAN_PERIOD: Duration = Duration::from_mins(1);
/// On a full disk each attempt drops one of an image's names and fails, until none is left.
const REMOVAL_RETRIES: usize = 16;
/// How long the leader has to remove shipped images before a Pod is evicted.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

impl Manager {
    pub(super) async fn collect_containers(&self) {
        let (mut searched, mut holders) = (Instant::now(), anonymous_volumes::Collector::default());
        loop {
            tick::sleep(PERIOD).await;
            self.remove_ended(Remains::Evicted).await;
            if searched.elapsed() >= ORPHAN_PERIOD
                && let Some(spared) = self.control().unreadable()
            {
                Arc::clone(&self.runtime).remove_orphans(spared.clone()).await;
                let (shared, workers) = (&self.runtime.shared, &self.runtime.workers);
                let is_here = |uid: &str| {
                    let is_stopping = self.runtime.orphans.lock().contains_key(uid);
                    is_stopping || spared.contains(uid) || workers.lock().contains_key(uid)
                };
                let site = shared.site.read().clone();
                if let Err(error) = holders.collect(&shared.engine, &site, is_here).await {
                    tracing::warn!(error = message(&error), "cannot remove the anonymous volumes of deleted Pods");
                }
                searched = Instant::now();
            }
        }
    }

    /// Removes the containers of ended Pods. Their workers remember how they ended.
    pub(super) async fn remove_ended(&self, remains: Remains) {
        let _exclusive = self.removal.lock().await;
        for uid in self.control().ended_with(remains) {
            match self.remove_containers(&uid).await {
                Ok(()) => self.control().set_removed(&uid),
                Err(error) => tracing::warn!(pod.uid = uid, error = message(&error), "cannot remove exited containers"),
            }
        }
    }

    async fn remove_containers(&self, uid: &str) -> Result<(), Error> {
        let engine = &self.runtime.shared.engine;
        for container in engine.find(&[(labels::UID, uid)]).await? {
            // Not `container.running`: on a full disk the engine goes on listing ended containers as running.
            if self.control().has_ended(uid) {
                engine.remove(&container.id).await?;
            }
        }
        Ok(())
    }

    /// Removes garbage until a signal has recovered, and returns whether it has.
    /// Images go before the containers of ended Pods, whose logs cannot be had again.
    pub(super) async fn reclaim(&self, signal: Signal) -> Result<bool, Error> {
        let mut history = self.images.lock().await;
        for remains in [Remains::Evicted, Remains::Kept] {
            self.remove_ended(remains).await;
            let mut unused = self.unused_images(&mut history).await?;
            self.spare_needed(&mut unused).await;
            let mut unused = unused.into_iter();
            loop {
                if self.breach(signal).await.is_none() {
                    return Ok(true);
                }
                let Some(image) = unused.next() else { break };
                self.remove_image(&image.id).await;
            }
        }
        Ok(false)
    }

    /// Waits while the leader may remove shipped images, and returns whether the signal has recovered.
    /// Only the leader knows which of them are needed, and who has other copies.
    pub(super) async fn await_removals(&self, signal: Signal) -> bool {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while Instant::now() < deadline && self.has_idle_shipped_image().await {
            sleep(PERIOD).await;
            if self.breach(signal).await.is_none() {
                return true;
            }
        }
        false
    }

    /// Whether the depot has an image that no active Pod names. One that cannot be listed gives up nothing.
    async fn has_idle_shipped_image(&self) -> bool {
        let Ok(held) = self.runtime.shared.images.depot().list().await else { return false };
        let pods = self.active_pods();
        let named: BTreeSet<&str> = pods.iter().flat_map(|pod| pod.images()).collect();
        held.iter().any(|image| !named.contains(image.name.to_string().as_str()))
    }

    pub(super) async fn collect_images(&self) {
        if !self.options.image_gc.enabled {
            return;
        }
        loop {
            sleep(Duration::from_secs(self.options.image_gc.period_seconds.into())).await;
            if let Err(error) = self.collect_images_once().await {
                tracing::warn!(error = message(&error), "image garbage collection failed");
                self.node_event("Warning", "ImageGCFailed", message(&error));
            }
        }
    }

    async fn collect_images_once(&self) -> Result<(), Error> {
        let options = &self.options.image_gc;
        let [low, high] = [options.low_threshold_percent, options.high_threshold_percent].map(u64::from);
        let mut history = self.images.lock().await;
        let mut unused = self.unused_images(&mut history).await?;
        let mut usage = self.sensors.image_disk_usage().await;
        let full = usage > high;
        unused.retain(|image| image.expired || (full && !image.young));
        self.spare_needed(&mut unused).await;
        for image in unused {
            if image.expired || usage > low {
                self.remove_image(&image.id).await;
                // Images share layers, so their sizes do not tell what was freed.
                usage = self.sensors.image_disk_usage().await;
            }
        }
        if usage > high {
            let text = format!("The image file system is {usage}% full, and no further image can be removed");
            self.node_event("Warning", "FreeDiskSpaceFailed", text);
        }
        Ok(())
    }

    /// Images that may be removed, least recently used first.
    async fn unused_images(&self, history: &mut History) -> Result<Vec<Unused>, Error> {
        if !self.options.image_gc.enabled {
            return Ok(Vec::new());
        }
        let shared = &self.runtime.shared;
        let importing = || std::io::Error::other("image archives are still being imported");
        let mut used = shared.images.pinned().ok_or_else(importing)?;
        let found = shared.engine.docker.list_images(None::<ListImagesOptions>).await?;
        let all = ListContainersOptionsBuilder::new().all(true).build();
        used.extend(shared.engine.docker.list_containers(Some(all)).await?.into_iter().filter_map(|it| it.image_id));
        let named: Vec<_> = found.iter().map(with_names).collect();
        let replaceable = shared.images.replaceable(&named).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "keeping all shipped and copied images");
            BTreeSet::new()
        });
        let pulled = shared.images.pulled();
        let images = found.into_iter().map(|image| Image {
            in_use: used.contains(&image.id) || image.repo_tags.iter().any(|tag| tag == pause::IMAGE),
            pullable: if replaceable.contains(&image.id) {
                true
            } else if self.sensors.containerd_store {
                pulled.contains(&image.id) && image.repo_tags.iter().all(|tag| tag.parse::<Name>().is_err())
            } else {
                has_registry_digests(&image.repo_tags, &image.repo_digests)
            },
            created: image.created,
            id: image.id,
        });
        Ok(history.unused(images.collect(), &self.options.image_gc, self.started.elapsed()))
    }

    /// Takes out the images that active Pods name and have no container of yet.
    async fn spare_needed(&self, unused: &mut Vec<Unused>) {
        if unused.is_empty() {
            return;
        }
        let mut names: BTreeSet<String> = BTreeSet::new();
        for pod in self.active_pods() {
            names.extend(pod.images().map(str::to_owned));
        }
        for name in names {
            // One Pod with an invalid name must not stop the collection.
            let Ok(name) = name.parse::<Reference>() else { continue };
            if let Ok(Some(image)) = self.runtime.shared.images.locate(&name).await {
                unused.retain(|it| it.id != image.id);
            }
        }
    }

    async fn remove_image(&self, id: &str) {
        let shared = &self.runtime.shared;
        // A container may have begun to start since the list was made.
        if shared.images.pinned().is_none_or(|pinned| pinned.contains(id)) {
            return;
        }
        let remove = |force| {
            shared.engine.docker.remove_image(id, Some(RemoveImageOptionsBuilder::new().force(force).build()), None)
        };
        let mut removed = remove(false).await;
        for _ in 0..REMOVAL_RETRIES {
            let problem = removed.as_ref().err().map(message).unwrap_or_default();
            // Only then: force would also take an image from a stopped container.
            let force = problem.contains("referenced in multiple repositories");
            if !force && !problem.contains("no space left") {
                break;
            }
            removed = remove(force).await;
        }
        match removed {
            Ok(_) => tracing::info!(image = id, "removed unused image"),
            Err(error) if is_status(&error, 404) => {}
            Err(error) => tracing::warn!(image = id, error = message(&error), "cannot remove unused image"),
        }
    }
}

fn with_names(image: &ImageSummary) -> barque_images::Image {
    let names = image.repo_digests.iter().chain(&image.repo_tags).filter_map(|name| name.parse().ok()).collect();
    barque_images::Image { id: image.id.clone(), names, ..barque_images::Image::default() }
}
