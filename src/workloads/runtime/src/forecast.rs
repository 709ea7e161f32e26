//! What the load balancer controller would decide, for those who must know before it acts.

use std::collections::BTreeMap;

use barque_store::{Key, ObjectName};

use crate::controller::Picture;

/// By Service. One that Barque does not serve has no entry, as in a cluster of simulated nodes.
pub type Forecasts = BTreeMap<ObjectName, Forecast>;

/// Runs the controller's planner, on any master.
pub trait Forecaster: Send + Sync {
    /// The snapshot may hold uncommitted Services.
    fn forecast(&self, picture: &Picture) -> Forecasts;
}

/// The outcome for one LoadBalancer Service.
#[derive(Debug, Default)]
pub struct Forecast {
    /// Whether its status already shows its address and all of its ports.
    pub is_served: bool,
    /// The ports that it does not get.
    pub taken: Vec<TakenPort>,
    /// The ports for which some nodes do not serve it, because other programs there have them.
    pub taken_at_some: Vec<TakenPort>,
    /// Why it gets no address, or not the requested one, unless a taken port is the reason.
    pub problem: Option<String>,
}

/// A port at the nodes' addresses that has another user.
#[derive(Debug, Default)]
pub struct TakenPort {
    /// The Service's `port`.
    pub number: u16,
    /// As in a Service: `TCP`.
    pub protocol: String,
    /// Such as `the masters`, or `Service blog/web`.
    pub user: String,
    /// The user, if it is an object.
    pub holder: Option<Key>,
    /// The user is the Compose project that the Service replaces, is stopped, or is not known yet.
    pub is_temporary: bool,
    /// A port that neither the cluster nor a Service uses.
    pub alternative: Option<u16>,
}
