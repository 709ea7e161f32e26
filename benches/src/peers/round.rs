//! The steps of a round on one new cluster, the same for every system.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use serde::Serialize;
use tokio::time::{Instant, interval, sleep, timeout};

use super::Arguments;
use super::markers::Markers;
use super::system::{HOSTS, Program, Settings, System, Workload};
use super::usage::{self, Usage};
use crate::engine::Engine;
use crate::measure::median;

/// Single starts in a round, of which the median counts.
const SINGLE_STARTS: usize = 5;
/// Lets a system finish the work that follows a start or a removal.
const REST: Duration = Duration::from_secs(1);
const SETTLE: Duration = Duration::from_secs(12);
/// For steps that only prepare a measurement.
const SETUP_LIMIT: Duration = Duration::from_mins(2);
const WRITE_PERIOD: Duration = Duration::from_millis(20);
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// The start of one container.
    One,
    /// A rolling update under traffic.
    Update,
    /// The start of many containers.
    Many,
    /// CPU time and memory while they run.
    Idle,
    /// The loss of the leader's host while they run.
    PowerCut,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Figure {
    StartOneSeconds,
    StartManySeconds,
    UpdateSeconds,
    UpdateRequests,
    UpdateFailedRequests,
    WriteGapSeconds,
    LostContainers,
    RecoverySeconds,
    IdleCpuPercent,
    MemoryMib,
}

/// The results of a round. A time over the limit is infinite, and null in JSON.
#[derive(Debug, Default, Serialize)]
pub struct Sample {
    pub figures: BTreeMap<Figure, f64>,
    /// The idle figures by process name.
    programs: BTreeMap<String, Usage>,
    /// Of each host with Docker.
    engines: Vec<Engine>,
}

/// What all systems do before any goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Lets the systems finish the work that follows a start or a removal.
    Rest(Duration),
    StartOne,
    Update,
    /// Removes the containers of the steps so far.
    Clear,
    StartMany,
    Idle(Duration),
    PowerCut,
}

impl Step {
    /// The others load the machine, so systems take them in turn.
    pub fn is_simultaneous(self) -> bool {
        matches!(self, Self::Rest(_) | Self::Clear | Self::Idle(_))
    }
}

/// The steps of the parts that are asked for.
pub fn steps(arguments: &Arguments) -> Vec<Step> {
    let wanted = |parts: &[Part]| parts.iter().any(|part| arguments.parts.contains(part));
    let steps: [(&[Part], &[Step]); 7] = [
        (&[Part::One], &[Step::StartOne; SINGLE_STARTS]),
        (&[Part::Update], &[Step::Update]),
        (&[Part::Many, Part::Idle, Part::PowerCut], &[Step::Clear, Step::Rest(5 * REST)]),
        (&[Part::Many, Part::Idle, Part::PowerCut], &[Step::StartMany]),
        (&[Part::Idle, Part::PowerCut], &[Step::Rest(SETTLE)]),
        (&[Part::Idle], &[Step::Idle(Duration::from_secs(arguments.idle_seconds))]),
        (&[Part::PowerCut], &[Step::PowerCut]),
    ];
    steps.into_iter().filter(|(parts, _)| wanted(parts)).flat_map(|(_, steps)| steps.iter().copied()).collect()
}

/// A system in a round.
pub trait Contender {
    fn take(&mut self, step: Step) -> LocalBoxFuture<'_, Result<(), String>>;

    fn finish(self: Box<Self>) -> Sample;
}

struct Round<S> {
    system: S,
    markers: Markers,
    limit: Duration,
    many: Workload,
    /// What [`Step::Clear`] removes.
    finished: Vec<Workload>,
    single_starts: Vec<f64>,
    sample: Sample,
}

pub async fn launch<S: System + 'static>(
    settings: Settings,
    arguments: &Arguments,
) -> Result<Box<dyn Contender>, String> {
    let system = S::launch(settings, arguments).await?;
    let (markers, limit) = (Markers::create(system.hosts())?, Duration::from_secs(arguments.limit_seconds));
    let many = Workload::new("many", arguments.containers.into(), Program::Sleep);
    // A host's first container pays for caches, and under Barque for the choice of a sandbox.
    let finished = vec![Workload::new("warm-up", HOSTS.len(), Program::Sleep)];
    let mut round =
        Round { system, markers, limit, many, finished, single_starts: Vec::new(), sample: Sample::default() };
    round.prepare(&round.finished[0]).await.map_err(|error| round.system.explain(error))?;
    if S::HAS_DOCKER {
        for host in HOSTS {
            let engine = Engine::of(round.system.hosts(), host).await;
            round.sample.engines.push(engine);
        }
    }
    Ok(Box::new(round))
}

impl<S: System> Contender for Round<S> {
    fn take(&mut self, step: Step) -> LocalBoxFuture<'_, Result<(), String>> {
        async move {
            let result = self.perform(step).await;
            result.map_err(|error| self.system.explain(error))
        }
        .boxed_local()
    }

    fn finish(self: Box<Self>) -> Sample {
        self.sample
    }
}

impl<S: System> Round<S> {
    async fn perform(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Rest(time) => sleep(time).await,
            Step::StartOne => self.start_one().await?,
            Step::Update if S::IS_CLUSTER => self.update().await?,
            Step::Clear => self.remove(&self.finished).await?,
            Step::StartMany => self.start_many().await?,
            Step::Idle(time) => self.idle(time).await?,
            Step::PowerCut if S::IS_CLUSTER => self.cut_power(&self.many.clone()).await?,
            Step::Update | Step::PowerCut => {}
        }
        Ok(())
    }

    fn record(&mut self, figure: Figure, time: Option<Duration>) {
        self.sample.figures.insert(figure, seconds(time));
    }

    /// The time from the request until all containers run.
    async fn start(&self, workload: &Workload, limit: Duration) -> Result<Option<Duration>, String> {
        let running =
            self.markers.until(Instant::now(), limit, |markers| markers.running(workload) >= workload.replicas);
        Ok(tokio::try_join!(self.system.deploy(workload), async { Ok(running.await) })?.1)
    }

    async fn prepare(&self, workload: &Workload) -> Result<(), String> {
        self.start(workload, SETUP_LIMIT).await?.map(drop).ok_or_else(|| format!("{} did not start", workload.name))
    }

    async fn remove(&self, workloads: &[Workload]) -> Result<(), String> {
        for workload in workloads {
            self.system.remove(workload).await?;
        }
        let stopped = |markers: &Markers| workloads.iter().all(|workload| markers.running(workload) == 0);
        self.markers.until(Instant::now(), SETUP_LIMIT, stopped).await.ok_or("removed containers did not stop")?;
        Ok(())
    }

    async fn start_one(&mut self) -> Result<(), String> {
        let workload = Workload::new(&format!("one-{}", self.single_starts.len()), 1, Program::Sleep);
        sleep(REST).await;
        let time = self.start(&workload, self.limit).await?;
        self.single_starts.push(seconds(time));
        self.sample.figures.insert(Figure::StartOneSeconds, median(self.single_starts.iter().copied()));
        self.finished.push(workload);
        Ok(())
    }

    async fn start_many(&mut self) -> Result<(), String> {
        sleep(2 * REST).await;
        let time = self.start(&self.many, SETUP_LIMIT).await?.ok_or("the containers did not all start")?;
        self.record(Figure::StartManySeconds, Some(time));
        Ok(())
    }

    /// Removes its containers at the end, or their traffic would load the next system's turn.
    async fn update(&mut self) -> Result<(), String> {
        let (old, client) =
            (Workload::new("web", HOSTS.len(), Program::Web), Workload::new("client", 1, Program::Client));
        let new = Workload { version: 2, ..old.clone() };
        self.prepare(&old).await?;
        self.prepare(&client).await?;
        let served = self.markers.until(Instant::now(), SETUP_LIMIT, |markers| markers.requests().ok >= 60).await;
        served.ok_or("the client does not reach the service")?;
        self.system.await_deployed(&old).await?;

        let (before, start) = (self.markers.requests(), Instant::now());
        self.system.deploy(&new).await?;
        let replaced = |markers: &Markers| markers.running(&new) >= new.replicas && markers.running(&old) == 0;
        let time = self.markers.until(start, self.limit, replaced).await;
        self.record(Figure::UpdateSeconds, time);
        // Requests to the last old container time out later.
        sleep(2 * REST).await;
        let after = self.markers.requests();
        let (ok, failed) = (after.ok - before.ok, after.failed - before.failed);
        self.sample.figures.insert(Figure::UpdateRequests, (ok + failed) as f64);
        self.sample.figures.insert(Figure::UpdateFailedRequests, failed as f64);
        self.remove(&[client, new]).await
    }

    async fn idle(&mut self, time: Duration) -> Result<(), String> {
        let programs = usage::measure(self.system.hosts(), time).await?;
        self.sample.figures.insert(Figure::IdleCpuPercent, programs.values().map(|it| it.cpu_percent).sum());
        self.sample.figures.insert(Figure::MemoryMib, programs.values().map(|it| it.anonymous_mib).sum());
        self.sample.programs = programs;
        Ok(())
    }

    /// The host's link goes first, and its processes once writes succeed again: to the others that is a power cut, but
    /// the kernel's clean-up of the host does not compete with their election.
    async fn cut_power(&mut self, workload: &Workload) -> Result<(), String> {
        let leader = self.system.leader().await?;
        self.markers.forget(&leader);
        let lost = workload.replicas.saturating_sub(self.markers.running(workload));
        if lost == 0 {
            return Err("the leader's host runs no container".to_owned());
        }
        self.sample.figures.insert(Figure::LostContainers, lost as f64);
        let bed = self.system.hosts().bed();
        bed.partition(&[&leader]).map_err(|error| error.to_string())?;
        let start = Instant::now();
        let gap = timeout(self.limit, self.first_write(&leader)).await.ok().map(|()| start.elapsed());
        bed.power_off(&leader).map_err(|error| error.to_string())?;
        let recovery =
            self.markers.until(start, self.limit, |markers| markers.running(workload) >= workload.replicas).await;
        self.record(Figure::WriteGapSeconds, gap);
        self.record(Figure::RecoverySeconds, recovery);
        Ok(())
    }

    /// Sends writes to the surviving hosts in turn, without waiting for earlier ones, until one succeeds.
    async fn first_write(&self, lost: &str) {
        let mut survivors = HOSTS.into_iter().filter(|host| *host != lost).cycle().enumerate();
        let (mut pending, mut ticks) = (FuturesUnordered::new(), interval(WRITE_PERIOD));
        loop {
            tokio::select! {
                _ = ticks.tick() => pending.extend(survivors.next().map(|(number, host)| async move {
                    timeout(WRITE_TIMEOUT, self.system.write(host, &format!("write-{number}"))).await
                })),
                Some(result) = pending.next() => if matches!(result, Ok(Ok(()))) { return },
            }
        }
    }
}

fn seconds(time: Option<Duration>) -> f64 {
    time.map_or(f64::INFINITY, |time| time.as_secs_f64())
}
