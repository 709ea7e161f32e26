//! Records what Pod workers do, for `/metrics` and `/metrics/probes`.

use std::sync::Arc;

use barque_kubelet_formats::stats::PodRef;
use tokio::time::Instant;

use super::Shared;
use crate::pods::model::Desired;
use crate::pods::probes::ProbeKind;
use crate::probe::{Outcome, ProbeError};

impl Shared {
    /// Runs and records an engine operation.
    pub(super) async fn timed<T, E>(
        &self,
        name: &'static str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let begun = Instant::now();
        let result = work.await;
        self.metrics.operation(name, result.is_ok(), begun.elapsed());
        result
    }

    /// Starts timing a probe; call the result with its outcome.
    pub(super) fn time_probe(
        self: &Arc<Self>,
        pod: &Desired,
        container: &str,
        kind: ProbeKind,
    ) -> impl FnOnce(&Outcome) + use<> {
        let pod = PodRef { namespace: pod.namespace().into(), name: pod.name().into(), uid: pod.uid().into() };
        let (shared, container, begun) = (Arc::clone(self), container.to_owned(), Instant::now());
        move |outcome| {
            let passed = (!matches!(outcome, Err(ProbeError::Unknown(_)))).then_some(outcome.is_ok());
            shared.metrics.probe(&pod, &container, kind.title(), passed, begun.elapsed());
        }
    }
}
