//! Audit events for the objects of an atomic apply. Each object is recorded as a
//! `patch` or `delete` of its own, at the level that the policy sets for it, under the
//! request's audit id.

use std::sync::Arc;

use barque_api::world::World;
use serde_json::Value;

use super::Caller;
use crate::audit::{self, Stage, Trail};
use crate::auth::Attributes;
use crate::http::{Api, record};
use crate::pipeline::atomic::Item;

/// The unfinished trails, by the index of their item.
pub(super) struct Trails {
    open: Vec<Option<Arc<Trail>>>,
    world: World,
}

impl Trails {
    pub(super) async fn begin(api: &Api, caller: &Caller, items: &[Item]) -> Self {
        let begin = |item: &Item| {
            let (log, asked) = (api.audit.as_ref()?, &item.address.as_ref().ok()?.attributes);
            let (attributes, version) = (Attributes::clone(asked), asked.version.clone());
            let trail = log.trail(audit::Request { attributes, version, ..caller.request.clone() })?;
            if trail.wants_body() && !item.deletes() {
                trail.body(item.document.clone());
            }
            Some(trail)
        };
        let trails = Self { open: items.iter().map(begin).collect(), world: api.pipeline.world().clone() };
        for trail in &trails.open {
            let Some(trail) = trail else { continue };
            trail.stage(Stage::RequestReceived, trail.received(), None).await;
        }
        trails
    }

    pub(super) fn get(&self, index: usize) -> Option<Arc<Trail>> {
        self.open[index].clone()
    }

    pub(super) async fn finish(&mut self, index: usize, item: &Item, code: u16, response: Option<&Value>) {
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
            let (now, error) = (self.world.now(), record::gave_up());
            runtime.spawn(async move {
                for trail in open {
                    trail.stage(Stage::ResponseComplete, now, Some((error.code(), Some(error.to_value())))).await;
                }
            });
        }
    }
}
