//! Resources that are computed when they are read: some by the program alone,
//! others by somebody who measures.

use std::sync::Arc;

use barque_api::resource::Derived;
use barque_api::{Object, Reason, StatusError};
use barque_store::{Draft, Record, Revision};
use futures::future::BoxFuture;
use serde_json::Value;

use super::{Pipeline, Target};

/// Who knows what is measured and not stored.
pub trait Measurements: Send + Sync + 'static {
    /// The objects of a resource (`pods.metrics.k8s.io`) in a namespace, or in
    /// all of them for "".
    fn objects<'a>(&'a self, storage: &'a str, namespace: &'a str) -> BoxFuture<'a, Result<Vec<Object>, StatusError>>;

    /// What a node and its Pods use, in the shape of a kubelet's
    /// `/stats/summary`; 503 if it has not told lately.
    fn node_summary<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Value, StatusError>>;
}

impl Pipeline {
    /// Says who measures; only the first word counts. Until then such
    /// resources are not available.
    pub fn take_measurements_from(&self, source: Arc<dyn Measurements>) {
        let _ = self.measurements.set(source);
    }

    fn measurements(&self) -> Result<&Arc<dyn Measurements>, StatusError> {
        let unknown = || StatusError::new(Reason::ServiceUnavailable, "metrics not available yet");
        self.measurements.get().ok_or_else(unknown)
    }

    /// See [`Measurements::node_summary`].
    pub async fn node_summary(&self, node: &str) -> Result<Value, StatusError> {
        self.measurements()?.node_summary(node).await
    }

    /// All objects of a resource that is computed, as if they were stored;
    /// `None` for one that is stored.
    pub async fn derived_records(&self, target: &Target) -> Result<Option<Vec<Arc<Record>>>, StatusError> {
        let objects = match target.resource.derived {
            None => return Ok(None),
            Some(Derived::Known(objects)) => objects(),
            Some(Derived::Measured) => {
                self.measurements()?.objects(&target.resource.storage, &target.namespace).await?
            }
        };
        let record = |object: Object| {
            let key = Target::new(&target.resource, object.namespace(), object.name()).key();
            Arc::new(Record::seal(key, &Draft::encode(&object), Revision(0)))
        };
        Ok(Some(objects.into_iter().map(record).collect()))
    }
}
