//! The measurements on one new cluster, the same for every system.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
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
    /// Of each host.
    engines: Vec<Engine>,
}

struct Round<S> {
    system: S,
    markers: Markers,
    limit: Duration,
    sample: Sample,
}

pub async fn run<S: System>(settings: Settings, arguments: &Arguments) -> Result<Sample, String> {
    let system = S::launch(settings, arguments).await?;
    let (markers, limit) = (Markers::create(system.hosts())?, Duration::from_secs(arguments.limit_seconds));
    let mut round = Round { system, markers, limit, sample: Sample::default() };
    let wanted = |part| arguments.parts.contains(&part);
    // A host's first container pays for caches, and under Barque for the choice of a sandbox.
    let warm_up = Workload::new("warm-up", HOSTS.len(), Program::Sleep);
    round.prepare(&warm_up).await?;
    for host in HOSTS {
        let engine = Engine::of(round.system.hosts(), host).await;
        round.sample.engines.push(engine);
    }
    let mut finished = vec![warm_up];
    if wanted(Part::One) {
        finished.extend(round.start_singly().await?);
    }
    if wanted(Part::Update) && S::IS_CLUSTER {
        finished.extend(round.update().await?);
    }
    round.remove(&finished).await?;
    if [Part::Many, Part::Idle, Part::PowerCut].into_iter().any(wanted) {
        let many = Workload::new("many", arguments.containers.into(), Program::Sleep);
        let time = round.start(&many, SETUP_LIMIT).await?.ok_or("the containers did not all start")?;
        round.record(Figure::StartManySeconds, Some(time));
        if wanted(Part::Idle) || wanted(Part::PowerCut) {
            sleep(SETTLE).await;
        }
        if wanted(Part::Idle) {
            round.idle(Duration::from_secs(arguments.idle_seconds)).await?;
        }
        if wanted(Part::PowerCut) && S::IS_CLUSTER {
            round.cut_power(&many).await?;
        }
    }
    Ok(round.sample)
}

impl<S: System> Round<S> {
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
        sleep(5 * REST).await;
        Ok(())
    }

    async fn start_singly(&mut self) -> Result<Vec<Workload>, String> {
        let workloads: Vec<_> =
            (0..SINGLE_STARTS).map(|number| Workload::new(&format!("one-{number}"), 1, Program::Sleep)).collect();
        let mut times = Vec::new();
        for workload in &workloads {
            sleep(REST).await;
            times.push(seconds(self.start(workload, self.limit).await?));
        }
        self.sample.figures.insert(Figure::StartOneSeconds, median(times));
        Ok(workloads)
    }

    async fn update(&mut self) -> Result<Vec<Workload>, String> {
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
        Ok(vec![client, new])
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
