//! Released items that Barque no longer uses.

use std::sync::Arc;

use barque_pipeline::pipeline::Pipeline;
use barque_runtime::Duty;

use crate::Releases;

/// The controller without a connection to the nodes, so that a failed revision keeps no output.
pub fn duty(pipeline: &Arc<Pipeline>) -> Arc<dyn Duty> {
    Arc::new(Releases::new(Arc::clone(pipeline), None))
}
