//! Reads a Pod's containers from the engine, and looks after the Pod for as long as
//! that fails or hangs.

use bollard::errors::Error;

use super::outside::NewExit;
use super::*;
use crate::docker::foreign::Guarded;
use crate::docker::missed_exits;
use crate::docker::namespaces::lifetime;
use crate::engine::namespaces::is_mounted;
use crate::engine::ownership::Listed;
use crate::engine::reading::Reading;
use crate::pods::history;
use crate::pods::interruption::exits_matter;

impl Shared {
    /// A client with a connection of its own, for one periodic check.
    pub(in crate::docker) fn check_client(&self) -> bollard::Docker {
        crate::engine::checks::client(&self.site.read().docker.socket)
    }
}

impl Worker {
    /// Brings `seen` up to date, however long the engine takes.
    pub(super) async fn observe(&mut self) {
        let (since, mut failed) = (Instant::now(), false);
        let pids = loop {
            let (shared, known) = (Arc::clone(&self.shared), self.seen.clone());
            let view =
                View { known, failed_starts: self.failed_starts.clone(), is_first: self.memory.status.is_none() };
            let mut reading = Box::pin(read(shared, self.latest(), view));
            let result = loop {
                match tokio::time::timeout(ENGINE_PAUSE, &mut reading).await {
                    Ok(result) => break result,
                    Err(_) => self.carry_on(failed || since.elapsed() >= outage::HUNG).await,
                }
            };
            match result {
                Ok((Reading { seen, paused, pids, .. }, exits)) => {
                    self.log_exits(&seen);
                    self.seen = seen;
                    self.classify(exits);
                    self.note_paused(paused);
                    break pids;
                }
                Err(_) if failed => {}
                Err(error) => {
                    let pod = self.latest().full_name();
                    tracing::warn!(pod, error = message(&error), "cannot inspect containers; retrying");
                }
            }
            failed = true;
            self.carry_on(true).await;
            sleep(ENGINE_PAUSE).await;
        };
        // systemd clears this setting when it reloads, and when a container is resized.
        for record in self.seen.containers.iter().filter(|record| record.running()) {
            self.group_oom_kills(&record.id);
        }
        // A recovering engine may call a dead container running for a moment.
        if !self.memory.dead.is_empty()
            || !self.paused.is_empty()
            || self.shared.processes.is_runtime_down.load(Ordering::Relaxed)
        {
            self.find_dead(false).await;
        }
        self.processes = missed_exits::Watched::of(&pids);
        self.find_missed_exits(pids).await;
        if self.memory.status.is_none() {
            let (desired, now) = (self.latest(), self.now());
            history::recall(&desired, &mut self.seen, now);
        }
    }

    /// A container without a process is not ready, and ends when Docker has fetched its exit.
    async fn find_missed_exits(&mut self, pids: Vec<(String, i64)>) {
        // Its death is known without Docker then, and Docker could not fetch anything.
        if self.shared.processes.is_runtime_down.load(Ordering::Relaxed) {
            return;
        }
        let socket = self.shared.site.read().docker.socket.clone();
        match missed_exits::find(socket, pids).await {
            Ok(ids) => {
                for id in ids {
                    tracing::debug!(container = id, "Docker calls a container running that has no process");
                    missed_exits::notify_docker(self.shared.engine.clone(), id.clone());
                    // A sandbox there would say that none of its containers has a process.
                    if self.seen.containers.iter().any(|record| record.id == id) {
                        self.memory.dead.insert(id);
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "cannot tell whether containers have a process"),
        }
    }

    /// The Pod as assigned now, without marking it as seen.
    pub(super) fn latest(&self) -> Arc<Desired> {
        Arc::clone(&self.desired.borrow())
    }

    /// One round of what needs no engine: probes, tokens and readiness.
    async fn carry_on(&mut self, is_down: bool) {
        let desired = self.latest();
        if self.memory.status.is_none() || !self.seen.any_running() {
            return;
        }
        let docker = self.shared.engine.docker.clone();
        for _ in 0..self.answers.1.len() {
            let Ok(answer) = self.answers.1.try_recv() else { break };
            outage::unless_hung(&docker, Box::pin(self.take(&desired, answer, true))).await;
        }
        self.find_dead(is_down).await;
        self.renew_tokens(&desired);
        self.probe(&desired);
        let now = self.now();
        self.report(&desired, &decide(&desired, &self.seen, &self.memory, now), now);
        self.save_checkpoint(&desired).await;
    }

    async fn find_dead(&mut self, is_down: bool) {
        let scan = self.shared.processes.containers().await;
        let alive = scan.clone().unwrap_or_default();
        let running = || self.seen.containers.iter().filter(|record| record.running());
        // An engine in a virtual machine shows no process at all, and may just be slow.
        // One that has passed the trial of mounted namespaces is on this machine.
        let has_sandbox = |it: &ContainerRecord| is_mounted(&it.sandbox) || alive.contains(&it.sandbox);
        let is_certain = is_down || (scan.is_some() && running().any(|it| alive.contains(&it.id) || has_sandbox(it)));
        let dead = running().filter(|it| is_certain && !(alive.contains(&it.id) && has_sandbox(it)));
        // These would have been killed by now, and are no longer probed.
        let condemned =
            running().filter(|it| self.memory.probes.get(&it.id).is_some_and(|probes| probes.failed.is_some()));
        let all_are_gone = is_certain && scan.is_some() && !running().any(|it| alive.contains(&it.id));
        let sandboxes = running().filter(|_| all_are_gone).map(|record| record.sandbox.clone());
        let stalled = running().filter(|it| self.paused.contains_key(&it.id) || self.pardoned.contains(&it.id));
        let unready = dead.chain(condemned).chain(stalled).map(|record| record.id.clone());
        self.memory.dead = unready.chain(sandboxes).collect();
    }
}

/// What a worker knows before a reading.
struct View {
    known: Observed,
    /// See [`Worker::failed_starts`].
    failed_starts: BTreeSet<String>,
    /// Without a record of a container, its exit may then be old.
    is_first: bool,
}

async fn read(shared: Arc<Shared>, desired: Arc<Desired>, view: View) -> Result<(Reading, Vec<NewExit>), Error> {
    let View { mut known, failed_starts, is_first } = view;
    if is_first {
        let ids = known_ids(&desired, &known);
        if !ids.is_empty() {
            shared.engine.adopt(desired.uid(), &ids).await?;
        }
    }
    let mut fresh = list(&shared, &desired, &known).await?;
    let socket = shared.site.read().docker.socket.clone();
    let was_stopped =
        lifetime::follow_docker(&shared.engine, socket, &shared.namespaces.live_restore, &fresh.seen).await?;
    if was_stopped {
        fresh = list(&shared, &desired, &known).await?;
    }
    history::void_unseen_starts(&desired, &known, &failed_starts, &mut fresh.seen);
    let before = known.clone();
    for record in &mut known.containers {
        if let RunState::Running { started_at } = record.state
            && fresh.seen.containers.iter().all(|other| other.id != record.id)
            && let Some((code, at)) = shared.engine.ending(&record.id).await?.exit
        {
            record.state = RunState::Exited(Exit::with_code(code, Some(started_at), at));
        }
    }
    let now = shared.engine.world.now();
    let mut seen = history::merge(&known, fresh.seen, now);
    let had_strays = lifetime::kill_strays(lifetime::doubtful_exits(&before, &seen)).await?;
    shared.cgroups.oom_log.mark(&before, &mut seen, || shared.cgroups.pod(&desired), now);
    let mut exits = Vec::new();
    for record in seen.containers.iter().filter(|_| exits_matter(&desired)) {
        let old = before.containers.iter().find(|old| old.id == record.id);
        let Some(exit) = record.exit().filter(|_| old.map_or(!is_first, |old| old.exit().is_none())) else { continue };
        // A worker stops the sandbox only after it has seen every exit.
        let lost_sandbox = seen.live_sandbox().is_none_or(|sandbox| sandbox.id != record.sandbox);
        let is_outage = was_stopped || had_strays || lost_sandbox || exit.is_lost();
        let was_requested = !is_outage && !exit.start_error && shared.engine.ending(&record.id).await?.was_requested;
        let gave_way = was_requested && is_recreated(&shared, &desired, &fresh.copies, &record.name);
        exits.push(NewExit { id: record.id.clone(), is_outage, was_requested, gave_way });
    }
    Ok((Reading { seen, ..fresh }, exits))
}

/// The containers that an earlier agent took for the Pod's, by its checkpoint and by the Pod's status.
fn known_ids(desired: &Desired, known: &Observed) -> BTreeSet<String> {
    let statuses = desired.pod.status.iter().flat_map(history::containers);
    let reported = statuses.filter_map(|status| status.container_id.as_deref()?.strip_prefix("docker://"));
    let saved = known.containers.iter().map(|record| record.id.as_str());
    saved.chain(known.sandbox.as_ref().map(|sandbox| sandbox.id.as_str())).chain(reported).map(str::to_owned).collect()
}

/// Reads the Pod, after killing what was started by hand. It gets no grace: its successor may be writing already.
async fn list(shared: &Shared, desired: &Desired, known: &Observed) -> Result<Reading, Error> {
    let mut is_again = false;
    loop {
        let reading = match shared.network.get() {
            Some(network) => network.read(desired, known).await?,
            None => shared.engine.read(desired.uid(), known).await?,
        };
        let twins = twins_of_copies(shared, desired, &reading);
        if reading.revived.is_empty() && twins.is_empty() {
            return Ok(reading);
        }
        if std::mem::replace(&mut is_again, true) {
            sleep(ENGINE_PAUSE).await;
        }
        let pod = [desired.namespace(), desired.name(), desired.uid()];
        for id in &reading.revived {
            tracing::warn!(pod = desired.full_name(), container = id, "killing a container that was started again");
            shared.engine.kill(id, "SIGKILL").await?;
            let text = "Killed a container that was started again in Docker: a Pod's container runs only once";
            shared.outbox.pod_event(pod, "Warning", "Killing", text, "");
        }
        for id in &twins {
            tracing::warn!(pod = desired.full_name(), container = id, "killing a container whose copy runs");
            shared.engine.kill(id, "SIGKILL").await?;
            let text = "Killed a container, because a copy that is not Barque's runs on its data; stop that copy";
            shared.outbox.pod_event(pod, "Warning", "Killing", text, "");
        }
    }
}

/// A unique Pod's running containers that someone has recreated on the same data. The copy is not the agent's to stop,
/// so its own container gives way.
fn twins_of_copies(shared: &Shared, desired: &Desired, reading: &Reading) -> Vec<String> {
    let running = reading.seen.containers.iter().filter(|record| record.running());
    let twins = running.filter(|record| is_recreated(shared, desired, &reading.copies, &record.name));
    twins.map(|record| record.id.clone()).collect()
}

fn is_recreated(shared: &Shared, desired: &Desired, copies: &[Listed], container: &str) -> bool {
    let is_writer = |copy: &Listed| {
        Guarded::of(&shared.engine.data_dir, desired, || shared.csi_sources(desired))
            .is_some_and(|guarded| guarded.is_written_by(copy))
    };
    copies.iter().any(|copy| copy.recreates() == Some(container) && is_writer(copy))
}
