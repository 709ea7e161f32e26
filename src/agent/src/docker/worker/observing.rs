//! Reads a Pod's containers from the engine, and looks after the Pod for as long as
//! that fails or hangs.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use bollard::errors::Error;
use bollard::query_parameters::EventsOptionsBuilder;
use futures::StreamExt as _;

use super::*;
use crate::docker::namespaces::lifetime;
use crate::engine::namespaces::is_mounted;
use crate::pods::history;

impl Worker {
    /// Brings `seen` up to date, however long the engine takes.
    pub(super) async fn observe(&mut self) {
        let (since, mut failed) = (Instant::now(), false);
        loop {
            let (shared, known) = (Arc::clone(&self.shared), self.seen.clone());
            let mut reading = Box::pin(read(shared, self.latest(), known));
            let result = loop {
                match tokio::time::timeout(ENGINE_PAUSE, &mut reading).await {
                    Ok(result) => break result,
                    Err(_) => self.carry_on(failed || since.elapsed() >= outage::HUNG).await,
                }
            };
            match result {
                Ok(seen) => {
                    self.log_exits(&seen);
                    self.seen = seen;
                    break;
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
        }
        // systemd clears this setting when it reloads, and when a container is resized.
        for record in self.seen.containers.iter().filter(|record| record.running()) {
            self.group_oom_kills(&record.id);
        }
        // A recovering engine may call a dead container running for a moment.
        if !self.memory.dead.is_empty() || self.shared.processes.is_runtime_down.load(Ordering::Relaxed) {
            self.find_dead(false).await;
        }
        if self.memory.status.is_none() {
            let (desired, now) = (self.latest(), self.now());
            history::recall(&desired, &mut self.seen, now);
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
            outage::unless_hung(&docker, Box::pin(self.take(&desired, answer))).await;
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
        self.memory.dead = dead.chain(condemned).map(|record| record.id.clone()).chain(sandboxes).collect();
    }
}

async fn read(shared: Arc<Shared>, desired: Arc<Desired>, mut known: Observed) -> Result<Observed, Error> {
    let mut fresh = list(&shared, &desired, &known).await?;
    let socket = shared.site.read().docker.socket.clone();
    if lifetime::follow_docker(&shared.engine, socket, &fresh).await? {
        fresh = list(&shared, &desired, &known).await?;
    }
    let before = known.clone();
    for record in &mut known.containers {
        if let RunState::Running { started_at } = record.state
            && fresh.containers.iter().all(|other| other.id != record.id)
            && let Some(exit) = exit_from_events(&shared.engine, &record.id, started_at).await
        {
            record.state = RunState::Exited(exit);
        }
    }
    let now = shared.engine.world.now();
    let mut seen = history::merge(&known, fresh, now);
    lifetime::kill_strays(lifetime::doubtful_exits(&before, &seen)).await?;
    shared.cgroups.oom_log.mark(&before, &mut seen, || shared.cgroups.pod(&desired), now);
    Ok(seen)
}

async fn list(shared: &Shared, desired: &Desired, known: &Observed) -> Result<Observed, Error> {
    match shared.network.get() {
        Some(network) => network.observe(desired, known).await,
        None => shared.engine.observe(desired.uid(), known).await,
    }
}

/// How a removed container ended, if that is among the recent events the engine keeps.
async fn exit_from_events(engine: &Engine, id: &str, started_at: Timestamp) -> Option<Exit> {
    let now = engine.world.now();
    let until = format!("{}.{:09}", now.as_second(), now.subsec_nanosecond());
    let filters = HashMap::from([("container", vec![id]), ("event", vec!["die"])]);
    let options = EventsOptionsBuilder::new().since("1").until(&until).filters(&filters).build();
    let mut events = Box::pin(engine.docker.events(Some(options)));
    let event = tokio::time::timeout(outage::HUNG, events.next()).await.ok()??.ok()?;
    let code = event.actor?.attributes?.get("exitCode")?.parse().ok()?;
    Some(Exit::with_code(code, Some(started_at), Timestamp::from_nanosecond(event.time_nano?.into()).ok()?))
}
