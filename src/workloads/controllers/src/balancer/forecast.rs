//! Runs the planner without acting on it, for applies and the health of releases.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_runtime::forecast::{Forecast, Forecaster, Forecasts, TakenPort};
use barque_runtime::{Key, Picture};

use crate::balancer::controller::{Balancer, LoadBalancers, SERVICES, is_external, oldest_first};
use crate::balancer::model::{Cluster, Placement, Port, Request, Taken};
use crate::balancer::node_addresses::Ports;
use crate::balancer::plan::plan;

/// Ports that are tried as the alternative to a taken one.
const MAX_ALTERNATIVES: u16 = 1_000;

impl LoadBalancers {
    /// Tells what this controller would decide.
    pub fn forecaster(&self) -> Arc<dyn Forecaster> {
        Arc::new(Balancer::new(self.clone()))
    }
}

impl Forecaster for Balancer {
    fn forecast(&self, picture: &Picture) -> Forecasts {
        // The index knows no uncommitted Services.
        let services = oldest_first(picture.list(SERVICES, None).filter(|it| is_external(it)).cloned().collect());
        let (names, requests): (Vec<_>, Vec<_>) =
            services.iter().filter_map(|it| Some((it.key().object.clone(), self.request(picture, it)?))).unzip();
        let cluster = self.cluster(picture, &services, &requests);
        names.into_iter().zip(forecast(&cluster, requests)).collect()
    }
}

/// One for each request; none if no node can serve load balancers.
pub fn forecast(cluster: &Cluster, mut requests: Vec<Request>) -> Vec<Forecast> {
    if cluster.nodes.is_empty() {
        return Vec::new();
    }
    // A port that has left a Service's spec is free after the controller's next pass.
    for Request { granted, ports, .. } in &mut requests {
        granted.retain(|port| ports.contains(port));
    }
    let ports = Ports::new(cluster, &requests);
    let mut tried: BTreeSet<Port> = requests.iter().flat_map(|it| it.ports.iter().copied()).collect();
    let mut all = Vec::new();
    for (request, decision) in requests.iter().zip(plan(cluster, &requests)) {
        let mut forecast = Forecast::default();
        let warning = decision.warning.filter(|_| decision.taken.is_empty()).map(|(_, message)| message);
        (forecast.is_served, forecast.problem) = match decision.placement {
            Placement::Pending => (false, warning),
            // Its warning is about single nodes, and the others serve it.
            Placement::Nodes(..) => (request.ports.iter().all(|port| request.granted.contains(port)), None),
            Placement::Virtual(holder) => (warning.is_none() && holder.addresses == request.shown, warning),
        };
        let mut explain = |Taken { port: (protocol, number), user, is_temporary }: Taken| {
            let first = if (1_024..20_000).contains(&number) { number } else { 8_000 + number % 1_000 };
            let is_free = |it: &u16| tried.insert((protocol, *it)) && ports.is_unused(request, (protocol, *it));
            let mut taken = TakenPort::default();
            (taken.number, taken.protocol) = (number, protocol.to_string().to_uppercase());
            (taken.holder, taken.user, taken.is_temporary) = (holder(&user), user, is_temporary);
            taken.alternative = (first..first + MAX_ALTERNATIVES).find(is_free);
            taken
        };
        forecast.taken = decision.taken.into_iter().map(&mut explain).collect();
        forecast.taken_at_some = decision.taken_at_some.into_iter().map(explain).collect();
        all.push(forecast);
    }
    all
}

/// The planner names an object as `Service NAMESPACE/NAME` or `Pod NAMESPACE/NAME`.
fn holder(user: &str) -> Option<Key> {
    let (kind, object) = user.split_once(' ')?;
    let (namespace, name) = object.split_once('/')?;
    Some(Key::new(if kind == "Pod" { "pods" } else { SERVICES }, namespace, name))
}
