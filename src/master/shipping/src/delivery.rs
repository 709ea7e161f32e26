//! Relays an image's files from node to node, one chunk at a time, and removes them.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_admin::images::Position;
use barque_api::{Reason, StatusError};
use barque_images::shipped::{Contents, Name};
use barque_pipeline::pipeline::Consistency;
use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use tonic::Code;
use tracing::{info, warn};

use crate::agents::{Agent, NodeError, all_failed};
use crate::records::{self, IMAGES, Image};
use crate::{Shipping, losses, nodes};

/// With the wait for a slot. The next attempt resumes where this one ends.
const COPY_TIMEOUT: Duration = Duration::from_hours(1);
const MAX_SOURCES: usize = 8;
const PARALLEL_REMOVALS: usize = 16;

impl Shipping {
    /// Makes `node` a holder of an uploaded image. `progress` counts the bytes. It may be dropped at any time.
    ///
    /// `NotFound`: the namespace has no such image, or it is lost. `Conflict`: the node has no room.
    pub(crate) async fn deliver(&self, name: &Name, node: &str, progress: &AtomicU64) -> Result<(), StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let image = records::get(&snapshot, name)?.filter(|image| image.is_uploaded);
        let image = image.ok_or_else(|| crate::not_shipped(name))?;
        let nodes = nodes::all(&snapshot);
        drop(snapshot);
        let mut sources: Vec<String> = image.holders.iter().filter(|it| *it != node).cloned().collect();
        // One that is not ready comes last: it may only lack its Docker.
        let zone = nodes.get(node).map(|it| &it.zone);
        sources.retain(|source| nodes.contains_key(source));
        sources.sort_by_key(|source| (!nodes[source].is_ready, Some(&nodes[source].zone) != zone));
        sources.truncate(MAX_SOURCES);
        self.copy_to(&image, &sources, node, progress).await?;
        self.update(&image, |image| image.add_holder(node)).await
    }

    /// Returns once `node` has confirmed that it holds the image.
    pub(crate) async fn copy_to(
        &self,
        image: &Image,
        sources: &[String],
        node: &str,
        progress: &AtomicU64,
    ) -> Result<(), StatusError> {
        let target = Agent::connect(&self.streams, node).await?;
        if !target.prepare(image.contents()).await?.is_empty() {
            let note = |image: &mut Image| {
                if !image.holders.contains(node) {
                    image.targets.insert(node.to_owned());
                }
            };
            self.update(image, note).await?;
            let filled = timeout(COPY_TIMEOUT, self.fill(image, sources, &target, progress)).await;
            filled.map_err(|_| NodeError::new(node, Code::Unavailable, "the copy timed out"))??;
        }
        Ok(target.commit(image.name(), false).await?)
    }

    async fn fill(
        &self,
        image: &Image,
        sources: &[String],
        target: &Agent,
        progress: &AtomicU64,
    ) -> Result<(), StatusError> {
        let _slot = self.slots.take(image.name().namespace()).await;
        let mut failures = Vec::<StatusError>::new();
        for source in sources {
            match self.fill_from(source, target, image.contents(), progress).await {
                Ok(()) => {
                    info!(image = %image.name(), from = %source, to = %target.node, "copied a shipped image");
                    return Ok(());
                }
                // The target checks the digests, but a wrong one is the source's fault.
                Err(error) if error.node == target.node && error.code != Code::DataLoss => return Err(error.into()),
                Err(error) => failures.push(NodeError::new(source, Code::Unavailable, &error.message).into()),
            }
        }
        match self.fill_from_bucket(image, target, progress).await {
            Ok(true) => {
                info!(image = %image.name(), to = %target.node, "copied a shipped image from the bucket");
                return Ok(());
            }
            Ok(false) => {}
            Err(error) => failures.push(error.into()),
        }
        if failures.is_empty() {
            let why = format!("no node holds {}; ship it again: {}", image.name(), losses::command(Some(image)));
            return Err(StatusError::new(Reason::NotFound, why));
        }
        Err(all_failed(&format!("no holder can send the image to node {}", target.node), &failures))
    }

    async fn fill_from(
        &self,
        source: &str,
        target: &Agent,
        contents: &Contents,
        progress: &AtomicU64,
    ) -> Result<(), NodeError> {
        // On a shared connection, reads that wait for a slow target would use up the flow-control window.
        let source = Agent::connect(&self.streams, source).await?;
        for missing in target.prepare(contents).await? {
            let size = contents.files()[&missing.file];
            relay(&source, target, &contents.name, missing, size, progress).await?;
        }
        Ok(())
    }

    /// Removes an image from nodes, while its record is `expected`: a new upload counts on what they have.
    /// What fails is left to the leader's loop.
    pub(crate) async fn remove_from(&self, name: &Name, nodes: BTreeSet<String>, expected: Option<&Image>) {
        let remove = |node: String| async move {
            if let Err(error) = self.remove_one(name, &node, expected).await {
                warn!(image = %name, %error, "removing a shipped image failed");
            }
        };
        stream::iter(nodes).for_each_concurrent(PARALLEL_REMOVALS, remove).await;
    }

    async fn remove_one(&self, name: &Name, node: &str, expected: Option<&Image>) -> Result<(), StatusError> {
        let agent = Agent::connect(&self.streams, node).await?;
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        if IMAGES.get(&snapshot, &records::key(name))?.as_ref() == expected {
            agent.remove(name).await?;
            info!(image = %name, node, "removed a shipped image");
        }
        Ok(())
    }
}

async fn relay(
    source: &Agent,
    target: &Agent,
    name: &Name,
    mut at: Position,
    size: u64,
    progress: &AtomicU64,
) -> Result<(), NodeError> {
    let mut file = source.read(name, &at).await?;
    while let Some(data) = source.next_chunk(&mut file).await? {
        let length = data.len() as u64;
        if length == 0 || length > size.saturating_sub(at.offset) {
            break;
        }
        let reached = target.write(name, &at, data, false).await?;
        progress.fetch_add(length, Ordering::Relaxed);
        at.offset += length;
        // Another copy of the same file may be ahead.
        if reached >= size {
            return Ok(());
        }
        if reached < at.offset {
            return Err(NodeError::new(&target.node, Code::Aborted, "it has discarded a part of the copy"));
        }
    }
    Err(NodeError::new(&source.node, Code::DataLoss, &format!("its file {} has the wrong size", at.file)))
}
