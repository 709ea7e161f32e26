//! The digests that pin images. The engine has none for a copy, and may forget one when its tag moves on.

use serde::{Deserialize, Serialize};

use super::Records;
use crate::engine::Image;
use crate::reference::Reference;

/// What `repository@digest` stands for. It gives no access.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Alias {
    pub id: String,
    pub is_local: bool,
}

/// A name with a digest.
#[derive(Debug, Clone)]
pub struct Pin {
    pub name: Reference,
    /// No registry is known to have it.
    pub is_local: bool,
}

impl Records {
    /// What pins `image` in the repository of `name`. If that has a digest, only it will do.
    pub fn pin(&self, name: &Reference, image: &Image) -> Option<Pin> {
        let repository = name.repository();
        let record = self.images.get(&image.id);
        let is_pulled = record.is_some_and(|it| it.downloaded && it.repositories.contains_key(&repository));
        let is_id = |name: &Reference| name.digest() == Some(image.id.as_str());
        let known = image.names.iter().filter_map(|own| {
            Some(if own.has_digest() {
                // The containerd store gives every image its id as a digest.
                Pin { name: own.clone(), is_local: is_id(own) && !is_pulled }
            } else {
                Pin { name: own.with_digest(&image.id)?, is_local: true }
            })
        });
        let fits = |pin: &Pin| {
            pin.name.repository() == repository && (!name.has_digest() || pin.name.digest() == name.digest())
        };
        let pins = known.chain(self.aliases_of(image)).filter(fits);
        pins.min_by_key(|pin| (pin.is_local, is_id(&pin.name), pin.name.to_string()))
    }

    pub fn aliases_of(&self, image: &Image) -> impl Iterator<Item = Pin> {
        self.aliases.iter().filter(|(_, alias)| alias.id == image.id).filter_map(|(name, alias)| {
            let name = name.parse::<Reference>().ok()?;
            Some(Pin { name: name.with_digest(name.digest()?)?, is_local: alias.is_local })
        })
    }

    /// Keeps a pin, unless an unrecorded pull may have brought its image.
    pub fn remember(&mut self, pin: &Pin, image: &Image) {
        if self.images.contains_key(&image.id) || self.arriving(image).is_empty() {
            self.aliases.insert(pin.name.to_string(), Alias { id: image.id.clone(), is_local: pin.is_local });
        }
    }
}
