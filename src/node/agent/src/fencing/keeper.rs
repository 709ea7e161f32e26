//! The thread that renews the lease and drives the watchdog. It has a runtime and connections
//! of its own, and waits for neither Docker, the session, nor the data directory's disk.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use barque_api::world::World;
use barque_config::AgentError;
use barque_faults::Bug;
use barque_node_client::masters::Masters;
use barque_proto::v1::{LeaseRequest, ObjectRef};
use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Fencing;
use super::lease::{Lease, Response, State, Terms};
use super::renewal::{self, Failure, Link};
use crate::node::line_of;
use crate::options::Options;
use crate::watchdog::{Directory, FencingOptions, Status, Supervisor, Watchdog, now};

const TICK: Duration = Duration::from_millis(100);
/// Between two renewals, or a quarter of the lease if that is less.
const PERIOD: Duration = Duration::from_secs(2);
/// After a renewal that granted nothing.
const RETRY: Duration = Duration::from_millis(500);
/// In the watchdog's directory.
const STATE_FILE: &str = "lease.json";

/// The content of [`STATE_FILE`].
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Saved {
    boot_id: String,
    cluster_id: String,
    options: FencingOptions,
    state: State,
}

/// Owns the thread. Dropping it is like a crash: the watchdog stays as it is, for the next agent.
pub struct Keeper {
    pub fencing: Arc<Fencing>,
    /// The watchdog was armed, but the lease's state was missing.
    pub lost_state: bool,
    left: CancellationToken,
    end: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Keeper {
    /// Continues the lease of an earlier agent, if there is one. `leave` begins a planned stop.
    pub fn start(options: &Options, masters: Arc<Masters>, leave: CancellationToken) -> Result<Self, AgentError> {
        let directory = Directory::of(&options.data_dir);
        let boot_id = line_of("/proc/sys/kernel/random/boot_id");
        let text = std::fs::read(directory.path().join(STATE_FILE)).unwrap_or_default();
        let saved = serde_json::from_slice::<Saved>(&text).ok().filter(|saved| saved.boot_id == boot_id);
        let (length, lost_state) = (options.fencing.lease(), saved.is_none() && directory.is_engaged());
        let policy = options.watchdog_policy();
        let fencing = Arc::new(match &saved {
            Some(saved) => {
                // The earlier agent may have armed a device that this one does not rely on.
                let keeps_terms = saved.options == options.fencing && policy.doubt(&options.fencing).is_none();
                let lease = Lease::restore(length, saved.state.clone(), keeps_terms);
                Fencing::new(lease, saved.cluster_id.clone())
            }
            None => {
                // Only a first guess at a generation above the last boot's: masters correct a wrong one.
                let generation = u64::try_from(World::system().now().as_millisecond()).unwrap_or(0);
                Fencing::new(Lease::new(length, generation, lost_state), String::new())
            }
        });
        let (left, end) = (CancellationToken::new(), CancellationToken::new());
        let task = Task {
            fencing: Arc::clone(&fencing),
            masters,
            node: options.node_name.clone(),
            options: options.fencing.clone(),
            supervisor: Supervisor::new(directory.clone(), options.fencing.clone(), policy),
            directory,
            boot_id,
            saved,
            link: None,
            interim: None,
            interim_due: Duration::ZERO,
            left: left.clone(),
        };
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all();
        let (ended, guard) = (end.clone(), left.clone().drop_guard());
        let thread = std::thread::Builder::new().name("fencing".to_owned()).spawn(move || {
            // Should this thread fail, the agent can still exit, and the watchdog does the rest.
            let _left = guard;
            match builder.build() {
                Ok(runtime) => {
                    runtime.block_on(ended.run_until_cancelled(task.run(leave)));
                    runtime.shutdown_background();
                }
                Err(error) => tracing::error!(%error, "cannot renew fencing leases"),
            }
        });
        let thread = thread.map_err(AgentError::file("start the fencing thread for", &options.data_dir))?;
        Ok(Self { fencing, lost_state, left, end, thread: Some(thread) })
    }

    /// Cancelled when a planned stop has disarmed the watchdog.
    pub fn left(&self) -> CancellationToken {
        self.left.clone()
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.end.cancel();
        // The next keeper of this process uses the same files.
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Task {
    fencing: Arc<Fencing>,
    masters: Arc<Masters>,
    node: String,
    options: FencingOptions,
    supervisor: Supervisor,
    directory: Directory,
    boot_id: String,
    /// What is in the file.
    saved: Option<Saved>,
    /// To the master that responded last.
    link: Option<Link>,
    /// A renewal of the confirmed terms, with their generation and when it was sent.
    interim: Option<(Renewal, u64, Duration)>,
    interim_due: Duration,
    left: CancellationToken,
}

type Renewal = AbortOnDropHandle<Result<(Link, Response), Failure>>;

impl Task {
    async fn run(mut self, leave: CancellationToken) {
        let mut renewal: Option<Renewal> = None;
        // Of the last request.
        let (mut generation, mut sent) = (0, Duration::ZERO);
        let mut due = Duration::ZERO;
        loop {
            let is_leaving = leave.is_cancelled();
            if is_leaving {
                self.fencing.lease.lock().leave();
            }
            self.renew_interim();
            self.drive_watchdog();
            let request = self.save_and_build_request();
            let (hurry, is_dormant, has_left) = {
                let mut lease = self.fencing.lease.lock();
                (renewal.is_none() && lease.take_hurry(), lease.is_dormant(), lease.has_left())
            };
            if has_left {
                self.left.cancel();
            }
            if hurry || request.as_ref().is_none_or(|request| request.generation != generation) {
                (renewal, due) = (None, sent + TICK);
            }
            if let Some(request) = request.filter(|_| renewal.is_none() && now() >= due) {
                (generation, sent) = (request.generation, now());
                let call = renewal::renew(Arc::clone(&self.masters), self.link.take(), request);
                renewal = Some(AbortOnDropHandle::new(tokio::spawn(call)));
            }
            let finished = async {
                match &mut renewal {
                    Some(task) => task.await.unwrap_or(Err(Failure::Unavailable)),
                    None => std::future::pending().await,
                }
            };
            let result = tokio::select! {
                result = finished => result,
                () = sleep(TICK), if !is_dormant => continue,
                () = self.fencing.wake_keeper.notified() => continue,
                () = leave.cancelled(), if !is_leaving => continue,
            };
            renewal = None;
            let is_granted = self.take_result(generation, sent, result);
            due = sent + if is_granted { self.period() } else { RETRY };
            if is_granted {
                self.interim_due = due;
            }
        }
    }

    fn period(&self) -> Duration {
        PERIOD.min(self.options.lease() / 4)
    }

    /// Keeps the lease while new terms wait for their write. Their own renewal reports failures.
    fn renew_interim(&mut self) {
        if let Some((task, generation, sent)) = self.interim.take_if(|(task, ..)| task.is_finished())
            && let Some(Ok(Ok((_, response)))) = task.now_or_never()
        {
            self.fencing.change(|lease| lease.respond_interim(generation, sent, &response, now()));
        }
        let sent = now();
        if self.interim.is_some() || sent < self.interim_due {
            return;
        }
        let cluster_id = self.fencing.cluster_id.lock().clone();
        let request = {
            let lease = self.fencing.lease.lock();
            lease.interim_request().map(|terms| self.request_for(terms, &lease, &cluster_id))
        };
        let Some(request) = request else { return };
        let generation = request.generation;
        let call = renewal::renew(Arc::clone(&self.masters), None, request);
        self.interim = Some((AbortOnDropHandle::new(tokio::spawn(call)), generation, sent));
        self.interim_due = sent + self.period();
    }

    fn drive_watchdog(&mut self) {
        let command = {
            let mut lease = self.fencing.lease.lock();
            lease.tick(now());
            lease.command()
        };
        let Some(command) = command else { return };
        match self.supervisor.step(command) {
            Ok(status) => {
                self.fencing.lease.lock().watchdog_is(status, now());
                if matches!(status, Status::Armed(_)) && !matches!(*self.fencing.watchdog.borrow(), Some(Ok(_))) {
                    let usable = crate::watchdog::check(&self.options, &self.directory);
                    self.fencing.watchdog.send_replace(Some(usable.map_err(|problem| problem.to_string())));
                }
            }
            Err(error) => self.fail(&error),
        }
    }

    fn fail(&self, error: &crate::watchdog::Error) {
        self.fencing.lease.lock().watchdog_failed(now());
        let problem = Some(Err(error.to_string()));
        if self.options.watchdog != Watchdog::Off && *self.fencing.watchdog.borrow() != problem {
            tracing::warn!(%error, "cannot use the watchdog; this node's Pods will not fail over when their lease expires");
            self.fencing.watchdog.send_replace(problem);
        }
    }

    /// A wait is promised only once the next agent would know of it.
    fn save_and_build_request(&mut self) -> Option<LeaseRequest> {
        let cluster_id = self.fencing.cluster_id.lock().clone();
        let (state, request, is_empty) = {
            let lease = self.fencing.lease.lock();
            (lease.state().clone(), self.request(&lease, &cluster_id), lease.pods().is_empty())
        };
        let saved = Saved { boot_id: self.boot_id.clone(), cluster_id, options: self.options.clone(), state };
        if self.saved.as_ref().map_or(is_empty, |before| *before == saved) {
            return request;
        }
        let text = serde_json::to_vec(&saved).expect("the state is plain data");
        let Err(error) = self.directory.write(STATE_FILE, &text) else {
            self.saved = Some(saved);
            return request;
        };
        // An outdated state would mislead the next agent.
        let _ = self.directory.remove(STATE_FILE);
        self.saved = None;
        self.fail(&error);
        let lease = self.fencing.lease.lock();
        self.request(&lease, &saved.cluster_id)
    }

    fn request(&self, lease: &Lease, cluster_id: &str) -> Option<LeaseRequest> {
        lease.request().map(|terms| self.request_for(terms, lease, cluster_id))
    }

    fn request_for(&self, terms: &Terms, lease: &Lease, cluster_id: &str) -> LeaseRequest {
        let pods = lease.pods().iter().filter(|(uid, _)| terms.pods.contains(*uid)).map(|(uid, pod)| ObjectRef {
            resource: "pods".to_owned(),
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            uid: uid.clone(),
        });
        LeaseRequest {
            node_name: self.node.clone(),
            cluster_id: cluster_id.to_owned(),
            generation: terms.generation,
            pods: pods.collect(),
            wait_ms: terms.wait.map(|wait| wait.as_millis() as u64),
            instance: self.fencing.instance.lock().clone(),
            obeyed_term: *self.fencing.obeyed_term.lock(),
        }
    }

    /// Returns whether the lease was granted.
    fn take_result(&mut self, generation: u64, sent: Duration, result: Result<(Link, Response), Failure>) -> bool {
        let (is_granted, problem) = match result {
            Ok((link, response)) => {
                self.link = Some(link);
                let never_ends = barque_faults::bug(Bug::LeaseNeverEnds);
                let sent = if never_ends { sent + Duration::from_hours(24) } else { sent };
                self.fencing.change(|lease| lease.respond(generation, sent, &response, now()));
                match response {
                    Response::Recorded { granted: true, .. } => (true, None),
                    Response::Recorded { .. } => {
                        (false, Some("it is suspended while the Node is not ready".to_owned()))
                    }
                    Response::Stale(_) => (false, None),
                }
            }
            Err(failure) => (false, Some(failure.to_string())),
        };
        let before = std::mem::replace(&mut *self.fencing.problem.lock(), problem.clone());
        match problem {
            Some(problem) if before.as_ref() != Some(&problem) => {
                tracing::warn!(problem, "the fencing lease was not renewed");
            }
            None if before.is_some() && is_granted => tracing::info!("the fencing lease was renewed"),
            _ => {}
        }
        is_granted
    }
}
