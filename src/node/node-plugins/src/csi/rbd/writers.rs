//! The four steps of `docs/rfd/0029-ceph.md` that leave an image with one writer, whatever the masters decide.

use barque_api::rbd::Ownership;
use barque_ceph::{Image, Info, Metadata, Writer};

use super::device::Mapping;
use crate::csi::Error;
use crate::csi::builtin::failure::Failure;
use crate::csi::interrupt::run_unless;

/// This node's access to an image.
pub struct Access {
    pub image: Image,
    pub info: Info,
    pub ownership: Ownership,
    /// This node's record.
    pub writer: Writer,
    /// The volume is a raw device that several nodes write to.
    pub shared: bool,
    /// Whether an unmount waits for the volume's lock.
    pub is_unmounting: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Access {
    /// Runs work that an unmount may abandon at any point. It must not write to the device.
    pub async fn interruptible<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        let work = Box::pin(work);
        run_unless(|| (self.is_unmounting)(), async { Ok(work.await) }).await.map_err(|_| Failure::Interrupted)
    }

    /// Fails if the image belongs to another cluster.
    pub async fn metadata(&self) -> Result<Metadata, Failure> {
        let metadata = self.image.metadata(&self.info.id).await?;
        if let Some(owner) = &metadata.owner {
            self.ownership.check(owner)?;
        }
        Ok(metadata)
    }

    /// Makes a new client the image's writer. `confirm` asks the masters. After an error the caller must unmap.
    /// Also returns whether the displaced writer was still formatting the image.
    pub async fn acquire(
        &self,
        confirm: impl Future<Output = Result<(), Error>>,
        map: impl Future<Output = Result<Mapping, Failure>>,
    ) -> Result<(Mapping, bool), Failure> {
        let (image, id) = (&self.image, self.info.id.as_str());
        // Step 1. The records come first: a writer that arrived in between would seem to have lost its watch.
        let metadata = self.metadata().await?;
        if metadata.owner.is_none() && self.ownership.owner.epoch > 0 && !self.ownership.has_adopted {
            return Err(Failure::NotAdopted);
        }
        let (watchers, locks) = tokio::try_join!(image.watchers(), image.locks())?;
        let displaced = self.displaced(&metadata, &watchers)?;
        if let Some(lock) = locks.iter().find(|lock| !metadata.writers.contains_key(&lock.address)) {
            return Err(Failure::UnknownLocker(lock.address.clone()));
        }
        confirm.await?;

        // Step 2. A change of the metadata needs the exclusive lock, if the image has one.
        for address in &displaced {
            tracing::info!(image = image.spec(), address = address.as_str(), "blocklisting an earlier writer");
            image.client().blocklist(address).await?;
        }
        for lock in &locks {
            if displaced.contains(&lock.address) {
                image.remove_lock(lock).await?;
            }
        }
        for address in &displaced {
            image.remove_writer(id, address).await?;
        }
        if !self.is_owner(&metadata) {
            image.set_owner(&self.ownership.owner).await?;
        }

        // Steps 3 and 4.
        let mapping = map.await?;
        image.add_writer(id, &mapping.address, &self.writer).await?;
        let formatter = self.verify(&mapping.address).await?.formatter;
        // A node that wakes up after it was displaced can still set its mark, on its successor's data.
        let was_formatting = formatter == metadata.formatter && formatter.is_some_and(|it| displaced == [it]);
        Ok((mapping, was_formatting))
    }

    /// Step 4: succeeds if the client is recorded, and no rival is.
    pub async fn verify(&self, own: &str) -> Result<Metadata, Failure> {
        let (metadata, info) = tokio::join!(self.metadata(), self.image.info());
        // The records of an image that has taken the name since would not be seen.
        check_id(&info?, &self.info.id)?;
        let metadata = metadata?;
        if !metadata.writers.contains_key(own) {
            return Err(Failure::Displaced);
        }
        for (address, writer) in &metadata.writers {
            if address != own && !self.is_peer(&metadata, writer) {
                return Err(Failure::OtherWriter { node: writer.node.clone(), address: address.clone() });
            }
        }
        Ok(metadata)
    }

    /// The clients to blocklist, or the one to wait for.
    fn displaced(&self, metadata: &Metadata, watchers: &[String]) -> Result<Vec<String>, Failure> {
        if let Some(address) = watchers.iter().find(|address| !metadata.writers.contains_key(*address)) {
            return Err(Failure::UnknownWatcher(address.clone()));
        }
        let mut displaced = Vec::new();
        for (address, writer) in &metadata.writers {
            if self.is_peer(metadata, writer) {
                continue;
            }
            // This node has unmapped its own clients, and the masters speak only for this volume's.
            if writer.node != self.writer.node && !self.is_same_volume(writer) && watchers.contains(address) {
                return Err(Failure::OtherWriter { node: writer.node.clone(), address: address.clone() });
            }
            displaced.push(address.clone());
        }
        Ok(displaced)
    }

    /// Whether a writer may go on beside this node.
    fn is_peer(&self, metadata: &Metadata, writer: &Writer) -> bool {
        self.shared && self.is_owner(metadata) && self.is_same_volume(writer) && writer.node != self.writer.node
    }

    fn is_same_volume(&self, writer: &Writer) -> bool {
        writer.volume.is_some() && writer.volume == self.writer.volume
    }

    fn is_owner(&self, metadata: &Metadata) -> bool {
        metadata.owner.as_ref() == Some(&self.ownership.owner)
    }
}

/// Refuses another image of the same name.
pub fn check_id(info: &Info, wanted: &str) -> Result<(), Failure> {
    if info.id == wanted {
        Ok(())
    } else {
        Err(Failure::OtherImage { found: info.id.clone(), wanted: wanted.to_owned() })
    }
}
