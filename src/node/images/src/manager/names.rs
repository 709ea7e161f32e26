//! Which image a name stands for on this node, and what masters and garbage collection are told about it.

use std::collections::BTreeSet;

use super::Manager;
use crate::cached::Cached;
use crate::engine::{Error, Image};
use crate::records::Records;
use crate::records::pins::Pin;
use crate::reference::Reference;
use crate::shipped::Name;

impl Manager {
    /// The image that a Pod means by a name, whether or not it may use it.
    pub async fn locate(&self, name: &Reference) -> Result<Option<Image>, Error> {
        let Some(digest) = name.digest() else { return self.engine.inspect(&name.local_name()).await };
        if let Some(alias) = self.records()?.0.aliases.remove(&name.to_string())
            && let Some(image) = self.engine.inspect(&alias.id).await?
        {
            return Ok(Some(image));
        }
        if let Some(image) = self.engine.inspect(&name.local_name()).await? {
            return Ok(Some(image));
        }
        // Without the tag, a repository that admission allows could stand for any image.
        let is_tag = |own: &Reference| !own.has_digest() && own.repository() == name.repository();
        Ok(self.engine.inspect(digest).await?.filter(|image| image.id == digest && image.names.iter().any(is_tag)))
    }

    /// Describes an image for a master, and remembers its pin. Ids and shipped images are never found.
    pub async fn find(&self, name: &Reference) -> Result<Option<Cached>, Error> {
        if name.is_id() || Name::is_claimed_by(name) {
            return Ok(None);
        }
        let found =
            if name.has_digest() { self.locate(name).await } else { self.engine.inspect(&name.to_string()).await };
        let Some(image) = found? else { return Ok(None) };
        let (records, complete) = self.store.read()?;
        let Some(pin) = records.pin(name, &image) else { return Ok(None) };
        let details = self.puller.cluster.details(&image.id).await?;
        let trust_preloaded = complete && !self.is_unclaimed(&records, &image).await?;
        self.remember(&records, &pin, &image).await;
        Ok(pin.name.digest().map(|digest| Cached {
            id: image.id.clone(),
            digest: digest.to_owned(),
            is_local: pin.is_local,
            created: details.created,
            size: image.size.max(0).cast_unsigned(),
            platform: details.platform,
            access: records.access(name, &image, trust_preloaded),
        }))
    }

    /// The ids of the shipped and pinned images among these that can be had again under each of their names.
    pub async fn replaceable(&self, images: &[Image]) -> Result<BTreeSet<String>, Error> {
        let (records, mut ids) = (self.records()?.0, BTreeSet::new());
        for image in images {
            let aliases: Vec<_> = records.aliases_of(image).map(|pin| pin.name).collect();
            let (shipped, others): (Vec<_>, Vec<_>) = image.names.iter().partition(|name| Name::is_claimed_by(name));
            let is_in_registry = |name: &Reference| records.pin(name, image).is_some_and(|pin| !pin.is_local);
            let is_ours = !aliases.is_empty() || !shipped.is_empty() || records.shipped.contains(&image.id);
            let mut is_replaceable = is_ours && others.into_iter().chain(&aliases).all(is_in_registry);
            for name in shipped {
                let Ok(name) = name.as_written().parse::<Name>() else { continue };
                // Files that cannot be read are no replacement.
                is_replaceable &= matches!(self.depot().whole(&name).await, Ok(Some(_)));
            }
            if is_replaceable {
                ids.insert(image.id.clone());
            }
        }
        Ok(ids)
    }

    /// Remembers a Pod's pin, and puts a digest that only the records know first among the image's names.
    pub(super) async fn with_pin(&self, records: &Records, name: &Reference, mut image: Image) -> Image {
        let Some(pin) = records.pin(name, &image) else { return image };
        if name.has_digest() {
            self.remember(records, &pin, &image).await;
        }
        if !image.has_name(&pin.name) && pin.name.digest() != Some(image.id.as_str()) {
            image.names.insert(0, pin.name);
        }
        image
    }

    /// A full disk must not keep a container from starting, so a failure is only logged.
    async fn remember(&self, records: &Records, pin: &Pin, image: &Image) {
        if records.aliases.get(&pin.name.to_string()).is_some_and(|alias| alias.id == image.id) {
            return;
        }
        let (kept, image) = (pin.clone(), image.clone());
        if let Err(error) = self.store.update(move |records| records.remember(&kept, &image)).await {
            tracing::warn!(image = %pin.name, %error, "cannot record the image's digest");
        }
    }

    /// Whether it is a private copy that is being loaded, or whose load was interrupted.
    pub(super) async fn is_unclaimed(&self, records: &Records, image: &Image) -> Result<bool, Error> {
        if records.unclaimed.is_empty() || records.images.contains_key(&image.id) {
            return Ok(false);
        }
        let layers = self.puller.cluster.details(&image.id).await?.layers;
        Ok(records.unclaimed.iter().any(|copy| copy.may_be(image, &layers)))
    }
}
