//! What an application's users saw in one round, and the figures derived from
//! it. Times are nanoseconds since the drill began.

use serde::Serialize;

/// A way from a client to the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Route {
    /// The Service's node port.
    Service,
    /// The default ingress controller.
    Ingress,
    /// The Service's load balancer address, if that is not a node's.
    VirtualIp,
}

impl Route {
    pub const ALL: [Self; 3] = [Self::Service, Self::Ingress, Self::VirtualIp];

    pub fn label(self) -> &'static str {
        match self {
            Self::Service => "Service",
            Self::Ingress => "Ingress",
            Self::VirtualIp => "virtual IP",
        }
    }
}

/// One request.
#[derive(Debug, Clone)]
pub struct Sample {
    pub route: Route,
    pub sent: u64,
    /// Why it failed, if it did.
    pub failure: Option<String>,
}

/// The record of one round.
#[derive(Debug, Default)]
pub struct Impact {
    /// When the fault began.
    pub hit: u64,
    /// When the drill began to undo it.
    pub healed: u64,
    /// When the round ended.
    pub end: u64,
    /// Requests, in the order of sending.
    pub samples: Vec<Sample>,
    /// The number of replicas that the application asks for.
    pub wanted: usize,
    /// Each change of the number of ready replicas, which starts at `wanted`.
    pub ready: Vec<(u64, usize)>,
    /// The stateful writer's longest time without an acknowledged append.
    pub append_gap: Option<u64>,
    /// Whether the stateful writer was restarted although the fault spared its node.
    pub writer_disturbed: bool,
}

/// The figures of one route in one round.
#[derive(Debug, PartialEq, Eq)]
pub struct Figures {
    pub requests: usize,
    pub failed: usize,
    /// The longest time from a failed request to the next successful one.
    pub longest_outage: u64,
    /// From the fault until the last failed request was sent; 0 without one.
    pub last_failure: u64,
}

impl Impact {
    /// `None` if the route was not measured.
    pub fn figures(&self, route: Route) -> Option<Figures> {
        let failed = || self.through(route).filter(|sample| sample.failure.is_some());
        let figures = Figures {
            requests: self.through(route).count(),
            failed: failed().count(),
            longest_outage: self
                .outages(route)
                .iter()
                .map(|(first, end)| end.saturating_sub(first.sent))
                .max()
                .unwrap_or(0),
            last_failure: failed().map(|sample| sample.sent.saturating_sub(self.hit)).max().unwrap_or(0),
        };
        (figures.requests > 0).then_some(figures)
    }

    /// Runs of failed requests: the first of each, and when the run ended.
    pub fn outages(&self, route: Route) -> Vec<(&Sample, u64)> {
        let (mut outages, mut first) = (Vec::new(), None);
        for sample in self.through(route) {
            if sample.failure.is_some() {
                first = first.or(Some(sample));
            } else {
                outages.extend(first.take().map(|first| (first, sample.sent)));
            }
        }
        outages.extend(first.map(|first| (first, self.end)));
        outages
    }

    /// From the fault until all replicas were ready and stayed so; `None` if they never were.
    pub fn full_strength(&self) -> Option<u64> {
        match self.ready.last() {
            Some(&(at, count)) => (count >= self.wanted).then_some(at.saturating_sub(self.hit)),
            None => Some(0),
        }
    }

    /// Notes how many replicas are ready.
    pub fn count_replicas(&mut self, at: u64, count: usize) {
        let count = count.min(self.wanted);
        if count != self.ready.last().map_or(self.wanted, |(_, last)| *last) {
            self.ready.push((at, count));
        }
    }

    fn through(&self, route: Route) -> impl Iterator<Item = &Sample> {
        self.samples.iter().filter(move |sample| sample.route == route)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_are_runs_of_failures() {
        for (pattern, failed, longest_outage, last_failure) in
            [("........", 0, 0, 0), ("..xxx.x.", 4, 3, 4), (".x......", 1, 1, 0), ("..x.xxxx", 5, 4, 5)]
        {
            let sample =
                |(mark, sent)| Sample { route: Route::Service, sent, failure: (mark == 'x').then(String::new) };
            let samples = pattern.chars().zip(0..).map(sample).collect();
            let impact = Impact { hit: 2, end: 8, samples, ..Impact::default() };
            let expected = Figures { requests: 8, failed, longest_outage, last_failure };
            assert_eq!(impact.figures(Route::Service), Some(expected), "{pattern}");
            assert_eq!(impact.figures(Route::Ingress), None);
        }
    }

    #[test]
    fn full_strength_is_the_last_recovery() {
        let mut impact = Impact { hit: 10, wanted: 3, ..Impact::default() };
        for (at, count, expected) in
            [(11, 3, Some(0)), (12, 2, None), (15, 3, Some(5)), (16, 4, Some(5)), (17, 2, None), (19, 3, Some(9))]
        {
            impact.count_replicas(at, count);
            assert_eq!(impact.full_strength(), expected, "at {at}");
        }
    }
}
