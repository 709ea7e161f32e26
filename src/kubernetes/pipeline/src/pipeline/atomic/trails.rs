//! Audit events for the objects of an atomic apply. Each object is recorded as a
//! `patch` or `delete` of its own, at the level that the policy sets for it, under the
//! request's audit id.

use std::sync::Arc;

use barque_api::world::World;
use serde_json::Value;

use super::Item;
use crate::audit::{self, Audit, Stage, Trail};
use crate::auth::Attributes;

/// The unfinished trails, by the index of their item.
pub struct Trails {
    open: Vec<Option<Arc<Trail>>>,
    world: World,
}

impl Trails {
    /// Records that the items of a request were received.
    pub async fn begin(log: Option<&Audit>, world: &World, request: &audit::Request, items: &[Item]) -> Self {
        let begin = |item: &Item| {
            let (log, asked) = (log?, &item.address.as_ref().ok()?.attributes);
            let (attributes, version) = (Attributes::clone(asked), asked.version.clone());
            let trail = log.trail(audit::Request { attributes, version, ..request.clone() })?;
            if trail.wants_body() && !item.deletes() {
                trail.body(item.document.clone());
            }
            Some(trail)
        };
        let trails = Self { open: items.iter().map(begin).collect(), world: world.clone() };
        for trail in &trails.open {
            let Some(trail) = trail else { continue };
            trail.stage(Stage::RequestReceived, trail.received(), None).await;
        }
        trails
    }

    /// An item's trail, if the policy records it.
    pub fn get(&self, index: usize) -> Option<Arc<Trail>> {
        self.open[index].clone()
    }

    /// Records how an item has ended.
    pub async fn finish(&mut self, index: usize, item: &Item, code: u16, response: Option<&Value>) {
        let Some(trail) = self.get(index) else { return };
        for (key, value) in &item.report.annotations {
            trail.annotate(key, value.clone());
        }
        trail.stage(Stage::ResponseComplete, self.world.now(), Some((code, response.cloned()))).await;
        self.open[index] = None;
    }
}

/// A request that times out or is abandoned may still commit.
impl Drop for Trails {
    fn drop(&mut self) {
        let open: Vec<Arc<Trail>> = self.open.drain(..).flatten().collect();
        if !open.is_empty()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (now, error) = (self.world.now(), audit::gave_up());
            runtime.spawn(async move {
                for trail in open {
                    trail.stage(Stage::ResponseComplete, now, Some((error.code(), Some(error.to_value())))).await;
                }
            });
        }
    }
}
