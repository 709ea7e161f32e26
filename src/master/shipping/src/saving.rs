//! The leader's loop that keeps shipped images, and those pinned by id, in the bucket.
//!
//! A stream is deleted once every cluster backup in the bucket is newer than its last use. So each of them restores
//! with its images, and no clock is read. Earlier epochs are only read (RFD 0022).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use barque_admin::images::Position;
use barque_api::manifest::PINNED;
use barque_backup::{ImageStore, StoredStream};
use barque_images::Reference;
use barque_images::cached::Cached;
use barque_images::shipped::Digest;
use barque_process::errors::chain;
use barque_runtime::{DutyContext, Loop, LoopError, Pass};
use barque_store::tables::{DecodeError, registry};
use barque_store::{Snapshot, aside};
use futures::future::join_all;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::agents::Agent;
use crate::bucket::{Access, BucketError, file_name, pin_name};
use crate::needs::TEMPLATED;
use crate::nodes::{self, Nodes};
use crate::placement::few;
use crate::records::{self, IMAGES, Image};
use crate::{Shipping, pods, search};

/// An image that has failed, or that no node has, is tried once in this time.
const PERIOD: Duration = Duration::from_mins(1);
/// For listing the bucket, and deleting from it.
const SWEEP_PERIOD: Duration = Duration::from_hours(1);
/// A pass begins no upload after this, so that a long queue does not hide new pins.
const PASS_TIME: Duration = Duration::from_secs(10);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_SOURCES: usize = 3;
const SUBJECT: &str = "backups of images";

/// Runs until the term ends. Where images are not backed up, it returns at once.
pub(crate) async fn drive(shipping: &Arc<Shipping>, context: &DutyContext) {
    // A record must not go on claiming a bucket that the cluster has left.
    let has_claims = || {
        let snapshot = context.store.view().snapshot();
        IMAGES.records(&snapshot).any(|record| IMAGES.decode(record).is_ok_and(|image| image.is_saved))
    };
    if shipping.backs_up() || aside(has_claims) {
        let saver = Saver { master: shipping, sweep_at: Instant::now() + SWEEP_PERIOD, memory: Memory::default() };
        barque_runtime::drive(saver, context).await;
    }
}

/// The holders that an upload can read from.
pub(crate) fn sources(image: &Image, nodes: &Nodes) -> Vec<String> {
    let usable = image.holders.iter().filter(|it| image.is_uploaded && nodes.get(*it).is_some_and(|it| it.is_usable()));
    usable.take(MAX_SOURCES).cloned().collect()
}

/// What a backup of this snapshot needs.
struct Wanted {
    images: Vec<Image>,
    /// By the name of their stream, with a namespace that runs them.
    pins: BTreeMap<String, (String, Reference)>,
    /// Of all their streams.
    ids: BTreeSet<String>,
}

impl Wanted {
    fn of(snapshot: &Snapshot) -> Result<Self, DecodeError> {
        let (images, mut pins) = (records::list(snapshot, "")?, BTreeMap::<String, (String, Reference)>::new());
        for record in TEMPLATED.into_iter().flat_map(|resource| snapshot.list(resource, None)) {
            if !str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(PINNED)) {
                continue;
            }
            let of_cron_job = || record.field(&["spec", "jobTemplate", "spec", "template", "spec"]);
            let spec = record.field(&["spec", "template", "spec"]).or_else(of_cron_job).unwrap_or_default();
            let namespace = record.key().object.namespace.to_string();
            let named =
                pods::images(&spec).filter_map(|it| Some((pin_name(&it.image)?, (namespace.clone(), it.image))));
            pins.extend(named);
        }
        let mut ids: BTreeSet<String> = pins.keys().map(|name| ImageStore::id(name)).collect();
        ids.extend(images.iter().flat_map(files).map(|(_, id)| id));
        Ok(Self { images, pins, ids })
    }
}

/// An image's files, with the ids of their streams.
fn files(image: &Image) -> Vec<(Digest, String)> {
    let all = image.contents().files().into_keys();
    all.map(|file| (file.clone(), ImageStore::id(&file_name(image.name(), file)))).collect()
}

/// By attempt, the revision since which it has been of no use. A new leader counts anew, which only delays deletions.
#[derive(Default)]
struct Unused(BTreeMap<String, u64>);

impl Unused {
    fn note(&mut self, attempts: Vec<&str>, revision: u64) {
        let earlier = std::mem::take(&mut self.0);
        self.0.extend(attempts.into_iter().map(|it| (it.to_owned(), earlier.get(it).copied().unwrap_or(revision))));
    }

    fn has_expired(&self, attempt: &str, oldest_backup: Option<u64>) -> bool {
        self.0.get(attempt).zip(oldest_backup).is_some_and(|(since, oldest)| *since <= oldest)
    }
}

#[derive(Default)]
struct Memory {
    is_listed: bool,
    /// Of this epoch: the last listing, and what this loop has written since.
    streams: Vec<StoredStream>,
    /// The ids of the whole ones among them, and in earlier epochs.
    own: BTreeSet<String>,
    inherited: BTreeSet<String>,
    unused: Unused,
    /// The pins that a registry has.
    pulled: BTreeSet<String>,
    /// By image: when an attempt ended without an upload, and its error if it had one.
    tried: BTreeMap<String, (Instant, Option<String>)>,
}

impl Memory {
    fn add(&mut self, stream: StoredStream) {
        if stream.parts().is_some() {
            self.own.insert(stream.id().to_owned());
        }
        self.streams.push(stream);
    }

    fn note_unused(&mut self, wanted: &Wanted, revision: u64) {
        let unused = self.streams.iter().filter(|it| it.parts().is_none() || !wanted.ids.contains(it.id()));
        self.unused.note(unused.map(StoredStream::attempt).collect(), revision);
    }

    fn has(&self, image: &Image) -> bool {
        files(image).iter().all(|(_, id)| self.own.contains(id) || self.inherited.contains(id))
    }

    /// Whether a record says that the bucket has an image which it lacks.
    fn is_overstated(&self, images: &[Image]) -> bool {
        images.iter().any(|image| image.is_uploaded && image.is_saved && !self.has(image))
    }
}

/// What this epoch lacks.
enum Upload<'a> {
    /// With a namespace that runs it.
    Pin(&'a str, &'a Reference),
    Shipped(&'a Image),
}

struct Saver<'a> {
    master: &'a Shipping,
    sweep_at: Instant,
    memory: Memory,
}

impl Loop for Saver<'_> {
    const NAME: &'static str = "image-backups";
    const WATCHES: &'static [&'static str] =
        &[IMAGES.resource(), registry::RECOVERY_KEYS.resource, TEMPLATED[0], TEMPLATED[1], TEMPLATED[2], TEMPLATED[3]];
    const REST: Duration = Duration::from_secs(1);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let context = pass.context;
        let snapshot = context.store.view().snapshot();
        let (wanted, uploads) = (aside(|| Wanted::of(&snapshot))?, self.master.uploads(&snapshot)?);
        self.memory.note_unused(&wanted, snapshot.revision().0);
        if self.sweep_at <= Instant::now() || !(self.memory.is_listed || wanted.ids.is_empty()) {
            self.list().await?;
            // Uploads go on in a bucket that refuses deletions.
            if uploads && let Err(error) = self.delete_expired(context).await {
                warn!(error = %chain(&*error), "deleting unused images from the bucket failed");
            }
        }
        // After a change of the bucket, records must not say "saved" for as long as the uploads take.
        if self.memory.is_overstated(&wanted.images) {
            pass.again_after(Duration::ZERO);
        } else if uploads && !wanted.ids.is_empty() {
            self.upload_all(pass, &snapshot, &wanted).await;
        }
        for image in wanted.images.iter().filter(|image| image.is_uploaded) {
            let is_saved = self.memory.has(image);
            if is_saved != image.is_saved {
                // If the record has changed, so that this fails, another pass follows.
                let unchanged = IMAGES.unchanged(&snapshot, &records::key(image.name()));
                context.commit(vec![unchanged], vec![Image { is_saved, ..image.clone() }.put()]).await?;
            }
        }
        pass.again_after(PERIOD);
        Ok(())
    }
}

impl Saver<'_> {
    async fn list(&mut self) -> Result<(), BucketError> {
        let (mut streams, mut inherited) = (Vec::new(), BTreeSet::new());
        if let Some(Access { store, epoch, epochs }) = self.master.open_bucket().await? {
            streams = store.list(epoch).await?;
            for earlier in &epochs[1..] {
                let listed = store.list(*earlier).await?;
                inherited.extend(listed.iter().filter(|it| it.parts().is_some()).map(|it| it.id().to_owned()));
            }
        }
        let unused = std::mem::take(&mut self.memory.unused);
        self.memory = Memory { is_listed: true, inherited, unused, ..Memory::default() };
        for stream in streams {
            self.memory.add(stream);
        }
        self.sweep_at = Instant::now() + SWEEP_PERIOD;
        Ok(())
    }

    async fn delete_expired(&mut self, context: &DutyContext) -> Result<(), LoopError> {
        if self.memory.unused.0.is_empty() {
            return Ok(());
        }
        let Some(access) = self.master.open_bucket().await? else { return Ok(()) };
        let oldest = access.store.oldest_backup(access.epoch).await?;
        // The bucket knows no terms, so only this keeps a former leader from deleting what its successor counts on.
        context.store.read_barrier(BARRIER_TIMEOUT).await?;
        let term = context.store.leadership().borrow().term;
        if term != context.token.term() {
            return Ok(());
        }
        let (snapshot, memory) = (context.store.view().snapshot(), &mut self.memory);
        memory.note_unused(&aside(|| Wanted::of(&snapshot))?, snapshot.revision().0);
        let mut expired = Vec::new();
        memory.own.clear();
        for stream in std::mem::take(&mut memory.streams) {
            if memory.unused.has_expired(stream.attempt(), oldest) {
                expired.push(stream);
            } else {
                memory.add(stream);
            }
        }
        for stream in expired {
            access.store.delete(&stream).await?;
        }
        Ok(())
    }

    /// By name, pins first: `barque cluster backup now` waits only for the others.
    fn lacking<'w>(&self, wanted: &'w Wanted, nodes: &Nodes) -> Vec<(String, Upload<'w>)> {
        let (memory, mut lacking) = (&self.memory, Vec::new());
        for (name, (namespace, image)) in &wanted.pins {
            // No node could get a pin back without copies.
            if self.master.config.copies()
                && !memory.pulled.contains(name)
                && !memory.own.contains(&ImageStore::id(name))
            {
                lacking.push((name.clone(), Upload::Pin(namespace, image)));
            }
        }
        for image in &wanted.images {
            // One without a holder is lost, or on its way back. That is another finding.
            if !sources(image, nodes).is_empty() && files(image).iter().any(|(_, id)| !memory.own.contains(id)) {
                lacking.push((image.name().to_string(), Upload::Shipped(image)));
            }
        }
        lacking
    }

    async fn upload_all(&mut self, pass: &mut Pass<'_>, snapshot: &Snapshot, wanted: &Wanted) {
        let (nodes, began) = (aside(|| nodes::all(snapshot)), Instant::now());
        let mut failed = BTreeMap::<String, String>::new();
        for (name, upload) in aside(|| self.lacking(wanted, &nodes)) {
            let is_due = self.memory.tried.get(&name).is_none_or(|(at, _)| at.elapsed() >= PERIOD);
            if is_due && began.elapsed() >= PASS_TIME {
                pass.again_after(Duration::ZERO);
            } else if is_due {
                let result = match upload {
                    Upload::Pin(namespace, image) => {
                        let candidates = aside(|| search::candidates(snapshot, &nodes, namespace, image));
                        self.upload_pin(&name, image, candidates).await
                    }
                    Upload::Shipped(image) => self.upload_shipped(image, sources(image, &nodes)).await,
                };
                self.memory.tried.insert(name.clone(), (Instant::now(), result.err().map(|error| chain(&error))));
            }
            if let Some((_, Some(why))) = self.memory.tried.get(&name) {
                failed.insert(name, why.clone());
            }
        }
        if let Some(why) = failed.values().next() {
            let names = few(failed.keys().map(String::as_str));
            pass.report_about(SUBJECT, &format!("the images {names} are not in the bucket: {why}"));
            pass.report_affected(SUBJECT, failed.into_keys());
        }
    }

    async fn upload_shipped(&mut self, image: &Image, sources: Vec<String>) -> Result<(), BucketError> {
        let Some(access) = self.master.open_bucket().await? else { return Ok(()) };
        let mut result = Ok(());
        for source in sources {
            result = self.upload_files(&access, image, &source).await;
            if result.is_ok() {
                info!(image = %image.name(), from = %source, "uploaded a shipped image to the bucket");
                break;
            }
        }
        result
    }

    async fn upload_files(&mut self, access: &Access, image: &Image, source: &str) -> Result<(), BucketError> {
        let source = Agent::connect(&self.master.streams, source).await?;
        for (file, id) in files(image) {
            if self.memory.own.contains(&id) {
                continue;
            }
            let mut writer = access.store.writer(access.epoch, &file_name(image.name(), &file));
            let mut reading = source.read(image.name(), &Position { file: file.clone(), offset: 0 }).await?;
            while let Some(data) = source.next_chunk(&mut reading).await? {
                writer.write(&data).await?;
            }
            let stream = writer.finish(Some(file.as_str()), b"").await?;
            self.memory.add(stream);
        }
        Ok(())
    }

    /// Does nothing if a registry has the image, or no node.
    async fn upload_pin(&mut self, name: &str, image: &Reference, candidates: Vec<String>) -> Result<(), BucketError> {
        let master = self.master;
        let calls: Vec<_> = candidates.into_iter().map(|node| search::ask(master, node, image)).collect();
        let mut copies = Vec::new();
        for (node, response) in join_all(calls).await {
            let copy = response.ok().flatten().filter(|copy| image.digest() == Some(copy.digest.as_str()));
            copies.extend(copy.map(|copy| (node, copy)));
        }
        if copies.iter().any(|(_, copy)| !copy.is_local) {
            self.memory.pulled.insert(name.to_owned());
            return Ok(());
        }
        copies.truncate(MAX_SOURCES);
        let mut result = Ok(());
        for (node, copy) in copies {
            result = self.upload_archive(name, &node, &copy).await;
            if result.is_ok() {
                info!(%image, from = %node, "uploaded a pinned image to the bucket");
                break;
            }
        }
        result
    }

    async fn upload_archive(&mut self, name: &str, node: &str, copy: &Cached) -> Result<(), BucketError> {
        let Some(access) = self.master.open_bucket().await? else { return Ok(()) };
        let (source, mut archive, first) = search::save(self.master, node, copy).await?;
        let (mut writer, mut next) = (access.store.writer(access.epoch, name), Some(first));
        while let Some(data) = next {
            writer.write(&data).await?;
            next = source.next_chunk(&mut archive).await?;
        }
        let note = serde_json::to_vec(copy)?;
        let stream = writer.finish(None, &note).await?;
        self.memory.add(stream);
        Ok(())
    }
}

#[cfg(test)]
#[path = "saving_tests.rs"]
mod tests;
