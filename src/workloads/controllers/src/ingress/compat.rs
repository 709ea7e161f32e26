//! The released controller, which has no room for `traefik.strict`.

use barque_runtime::{Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext};
use barque_settings::IngressAddon;

use super::{IngressFeatures, Installer};

/// The controller that brings the add-on into its desired state.
#[derive(Debug, Clone)]
pub struct IngressController(pub IngressAddon, pub IngressFeatures);

impl IngressController {
    fn installer(&self) -> Installer {
        Installer { addon: self.0.clone(), features: self.1, is_strict: false, guard_file: false }
    }
}

impl Controller for IngressController {
    fn name(&self) -> &'static str {
        self.installer().name()
    }

    fn source(&self) -> EventSource {
        self.installer().source()
    }

    fn watches(&self) -> &'static [&'static str] {
        self.installer().watches()
    }

    fn woken_by(&self) -> &'static [&'static str] {
        self.installer().woken_by()
    }

    fn surveys(&self) -> &'static [&'static str] {
        self.installer().surveys()
    }

    fn always(&self) -> Vec<ObjectName> {
        self.installer().always()
    }

    fn keys(&self, event: &Event, picture: &Picture) -> Vec<ObjectName> {
        self.installer().keys(event, picture)
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        self.installer().reconcile(context, key)
    }
}
