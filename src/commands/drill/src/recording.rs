//! Records requests and ready replicas in the background during one round.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::DrillError;
use super::application::{Application, POLL};
use super::impact::{Impact, Sample};
use super::nodes::Node;

struct State {
    impact: Impact,
    /// Nodes whose Pods are out of reach, although the API may still show them as ready.
    lost: Vec<String>,
}

/// A running recording. Dropping it stops it.
pub struct Recording {
    application: Arc<Application>,
    state: Arc<Mutex<State>>,
    stop: CancellationToken,
    requests: AbortOnDropHandle<Vec<Sample>>,
    _counting: AbortOnDropHandle<()>,
}

impl Recording {
    /// Starts to record. No request goes to the own address of a node in `avoided`.
    pub fn start(application: &Arc<Application>, avoided: &[Node]) -> Self {
        let impact = Impact { wanted: application.replicas, ..Impact::default() };
        let state = Arc::new(Mutex::new(State { impact, lost: Vec::new() }));
        let (frontends, stop) = (application.frontends_avoiding(avoided), CancellationToken::new());
        let requests = application.prober.clone().run(frontends, Arc::clone(&application.load), stop.clone());
        let counting = {
            let (application, state) = (Arc::clone(application), Arc::clone(&state));
            async move {
                loop {
                    count(&application, &state).await;
                    sleep(POLL).await;
                }
            }
        };
        Self {
            application: Arc::clone(application),
            state,
            stop,
            requests: AbortOnDropHandle::new(tokio::spawn(requests)),
            _counting: AbortOnDropHandle::new(tokio::spawn(counting)),
        }
    }

    /// Says on which nodes replicas do not count from now on.
    pub fn set_lost(&self, nodes: &[Node]) {
        self.state.lock().lost = nodes.iter().map(|node| node.name.clone()).collect();
    }

    /// Waits until all replicas are ready on nodes that are not lost.
    pub async fn full_strength(&self) {
        while count(&self.application, &self.state).await < Some(self.application.replicas) {
            sleep(POLL).await;
        }
    }

    /// Ends the recording of a fault that lasted from `hit` to `healed`.
    pub async fn finish(self, hit: u64, healed: u64) -> Result<Impact, DrillError> {
        count(&self.application, &self.state).await;
        self.stop.cancel();
        let (end, counted) = (self.application.load.now(), std::mem::take(&mut self.state.lock().impact));
        Ok(Impact { hit, healed, end, samples: self.requests.await?, ..counted })
    }
}

/// Counts and records the ready replicas; `None` while no master answers.
async fn count(application: &Application, state: &Mutex<State>) -> Option<usize> {
    let replicas = application.ready_replicas().await.ok()?;
    let mut state = state.lock();
    let count = replicas.iter().filter(|(_, node)| !state.lost.contains(node)).count();
    state.impact.count_replicas(application.load.now(), count);
    Some(count)
}
