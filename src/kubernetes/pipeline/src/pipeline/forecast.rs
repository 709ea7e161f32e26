//! The pipeline's access to the load balancer controller's planner.

use std::sync::Arc;

use barque_runtime::Picture;
use barque_runtime::forecast::{Forecaster, Forecasts};
use barque_store::Snapshot;

use super::Pipeline;
use super::releases::Release;
use super::releases::health::{INGRESSES, Unserved, ports, serving};

impl Pipeline {
    /// Says who serves LoadBalancer Services. Only the first call counts.
    pub fn forecast_with(&self, forecaster: Arc<dyn Forecaster>) {
        self.forecaster.get_or_init(|| forecaster);
    }

    pub(super) fn forecast(&self, snapshot: &Snapshot) -> Forecasts {
        let picture = Picture { snapshot: Arc::new(snapshot.clone()), view: Arc::clone(self.store.view()) };
        self.forecaster.get().map_or_else(Forecasts::new, |it| it.forecast(&picture))
    }

    /// What a revision's Services, Ingresses and claims declare but do not do.
    pub fn unserved(&self, snapshot: &Snapshot, release: &Release) -> Unserved {
        let mut live = release.objects.iter().filter_map(|member| snapshot.get(&member.key()));
        let is_published = live.any(|it| ports::is_balanced(it) || &*it.key().resource == INGRESSES);
        let forecasts = if is_published { self.forecast(snapshot) } else { Forecasts::new() };
        serving::unserved(snapshot, &release.objects, &forecasts, self.has_strict_releases())
    }
}
