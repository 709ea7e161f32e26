//! The pipeline's access to the load balancer controller's planner.

use std::sync::Arc;

use barque_runtime::Picture;
use barque_runtime::forecast::{Forecast, Forecaster, Forecasts};
use barque_store::Snapshot;

use super::Pipeline;
use super::releases::Release;
use super::releases::health::{INGRESSES, Unserved, ports, serving};
use super::services::SERVICES;

impl Pipeline {
    /// Says who serves LoadBalancer Services. Only the first call counts.
    pub fn forecast_with(&self, forecaster: Arc<dyn Forecaster>) {
        self.forecaster.get_or_init(|| forecaster);
    }

    pub(super) fn forecast(&self, snapshot: &Snapshot) -> Forecasts {
        match self.forecaster.get() {
            Some(forecaster) => forecaster
                .forecast(&Picture { snapshot: Arc::new(snapshot.clone()), view: Arc::clone(self.store.view()) }),
            None if self.options.has_balancer => {
                let balanced = snapshot.list(SERVICES, None).filter(|service| ports::is_balanced(service));
                balanced.map(|service| (service.key().object.clone(), Forecast::default())).collect()
            }
            None => Forecasts::new(),
        }
    }

    /// What a revision's Services, Ingresses and claims declare but do not do.
    pub fn unserved(&self, snapshot: &Snapshot, release: &Release) -> Unserved {
        let mut live = release.objects.iter().filter_map(|member| snapshot.get(&member.key()));
        let is_published = live.any(|it| ports::is_balanced(it) || &*it.key().resource == INGRESSES);
        let forecasts = if is_published { self.forecast(snapshot) } else { Forecasts::new() };
        serving::unserved(snapshot, &release.objects, &forecasts)
    }
}

#[cfg(test)]
mod tests {
    use barque_store::Limits;
    use serde_json::json;

    use crate::options::PipelineOptions;
    use crate::testing::Cluster;

    #[tokio::test]
    async fn no_load_balancer_is_served_before_the_forecaster_is_known() {
        let options = PipelineOptions { has_balancer: true, ..PipelineOptions::default() };
        let cluster = Cluster::with(options, Limits::default()).await;
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
            "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}});
        cluster.create("services", service).await.unwrap();
        let forecasts = cluster.pipeline.forecast(&cluster.pipeline.store().view().snapshot());
        assert_eq!(forecasts.values().map(|forecast| forecast.is_served).collect::<Vec<_>>(), [false]);
    }
}
