//! Calls the admission plugins in order, and measures them.

use std::sync::Arc;

use barque_api::{Object, StatusError};
use barque_runtime::ingress::{Addon, ROUTES};
use barque_store::Snapshot;
use tokio::time::Instant;

use super::{
    Admission, AdmissionRequest, Admitted, Notes, Operation, Pipeline, RequestContext, Target, meta, network_policies,
};
use crate::admission::metrics::{self, PluginMeter, Step};

impl Pipeline {
    pub(super) fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let began = Instant::now();
        let mut result = self.mutate_once(request, object);
        if result.is_ok() && request.notes.begin_again() {
            result = self.mutate_once(request, object);
        }
        if result.is_ok()
            && request.operation.is_write()
            && let Some(warning) = meta::join_owners(object, meta::AFTER_ADMISSION)
        {
            request.notes.warn(warning);
        }
        // A question to a webhook is no refusal: the write is planned again.
        if result.is_ok() || !request.context.memo.is_asking() {
            metrics::step(Step::Admit, request.operation, result.is_err(), began.elapsed());
        }
        result
    }

    /// The plugins whose business a request is.
    pub(super) fn asked(
        &self,
        request: &AdmissionRequest<'_>,
    ) -> impl Iterator<Item = (&Arc<dyn Admission>, &PluginMeter)> {
        self.admission.iter().zip(&self.meters).filter(move |(plugin, _)| plugin.handles(request))
    }

    fn mutate_once(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let mut began = Instant::now();
        for (plugin, meter) in self.asked(request) {
            let result = plugin.mutate(request, object);
            let ended = Instant::now();
            let asks = result.is_err() && request.context.memo.is_asking();
            if !asks {
                meter.observe(Step::Admit, request.operation, result.is_err(), ended - began);
            }
            result?;
            began = ended;
        }
        Ok(())
    }

    pub(super) fn admit(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        request.notes.validating.set(true);
        self.check_escalation(request, object)?;
        network_policies::check(request, object)?;
        let first = Instant::now();
        let mut began = first;
        let mut admitted = Admitted::default();
        for (plugin, meter) in self.asked(request) {
            let result = plugin.validate(request, object);
            let ended = Instant::now();
            let asks = result.is_err() && request.context.memo.is_asking();
            if !asks {
                meter.observe(Step::Validate, request.operation, result.is_err(), ended - began);
                if result.is_err() {
                    metrics::step(Step::Validate, request.operation, true, ended - first);
                }
            }
            admitted.join(result?);
            began = ended;
        }
        metrics::step(Step::Validate, request.operation, false, began - first);
        if !request.context.trusted
            && request.operation.is_write()
            && request.subresource.is_empty()
            && ROUTES.contains(&&*request.target.resource.storage)
            && let Some(warning) = Addon::of(request.snapshot).and_then(|addon| addon.warning(object))
        {
            request.notes.warn(warning);
        }
        self.warn_of_ignored(request, object);
        self.warn_of_departure(request, object);
        Ok(admitted)
    }

    /// Asks the plugins about what is created under an object: a Binding, an
    /// Eviction. `settle` checks what those that change it have left.
    ///
    /// # Errors
    /// The answer to the client.
    pub(super) fn admit_part(
        &self,
        context: &RequestContext,
        target: &Target,
        subresource: &str,
        snapshot: &Snapshot,
        body: &mut Object,
        notes: &Notes,
        settle: &dyn Fn(&Object) -> Result<(), StatusError>,
    ) -> Result<Admitted, StatusError> {
        let request = AdmissionRequest {
            operation: Operation::Create,
            target,
            subresource,
            old: None,
            context,
            snapshot,
            deletion: None,
            notes,
        };
        self.mutate(&request, body)?;
        settle(body)?;
        self.admit(&request, body)
    }
}
