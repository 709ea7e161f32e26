//! `barque-jepsen soak`: one cluster on the game day's machines lives through an upgrade, deploys, maintenance, faults
//! and a restore, with applications and their clients running all the time.

mod applications;
mod events;
mod growth;
mod pager;
mod plan;
mod report;
mod traffic;
mod windows;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::observer::Writer;
use clap::Args;
use tokio::task::JoinSet;

use self::events::{Cluster, MESSAGE_TIMEOUT, WHOLE_EVENT, comes_true};
use self::pager::Pager;
use self::plan::Event;
use self::report::{Record, Summary};
use self::traffic::Traffic;
use self::windows::Scope;
use crate::failure::{Harness, violation};
use crate::game_day::fleet::{BUCKET_HOST, Fleet, Setup};
use crate::game_day::observers::Observers;
use crate::game_day::{operations, repair};
use crate::verdict::Verdict;
use crate::writers::run::without_panic;

/// The game day's check, which rehearses a restore, follows one of so many events.
const EVENTS_PER_DRILL: usize = 10;

/// Options of `barque-jepsen soak`.
#[derive(Debug, Args)]
pub struct Options {
    /// Chooses the events and their machines; a random one is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// For how long events begin. Growth is judged from 40 minutes on.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "events")]
    minutes: u32,
    /// Only these events, once and in this order, between the upgrade and the restore.
    #[arg(long, value_enum, value_delimiter = ',')]
    events: Vec<Event>,
    /// The binary of the release that is installed first.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    previous: PathBuf,
    /// The tarball of the version to upgrade to.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    package: PathBuf,
    /// Kubernetes' kube-scheduler, which runs as a controller with a Lease.
    #[arg(long, value_name = "FILE", value_parser = existing)]
    scheduler: PathBuf,
    /// Traefik's image in this machine's Docker.
    #[arg(long, value_name = "IMAGE")]
    ingress_image: String,
    /// Where the report goes; a directory for this run is made in it.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

fn existing(path: &str) -> std::io::Result<PathBuf> {
    std::fs::canonicalize(path)
}

/// Waits until the status is clean, all clients are served and all alerts are resolved. Fails if the run cannot go on.
async fn settle(cluster: &Cluster<'_>) -> Harness<()> {
    let Cluster { fleet, observers, traffic, pager, .. } = cluster;
    let mut problems = repair::repair(fleet, false).await?;
    if problems.is_none() && !comes_true(MESSAGE_TIMEOUT, || traffic.is_well()).await {
        let last = traffic.log.lock().failures.last().map(|(failure, _)| failure.to_string());
        problems = Some(format!("requests fail under a clean status: {}", last.unwrap_or_default()));
    }
    if let Some(problems) = problems {
        observers.report(fleet, [violation("no-recovery", problems)]);
        return Err("the cluster has not recovered".into());
    }
    traffic.log.lock().windows.close(traffic.now());
    if !comes_true(MESSAGE_TIMEOUT, || pager.lock().firing.is_empty()).await {
        let firing = std::mem::take(&mut pager.lock().firing).into_values();
        observers.report(fleet, firing.map(|text| violation("false-message", format!("not resolved: {text}"))));
    }
    Ok(())
}

/// Nothing is lost. The writer's objects are deleted then, or they would count as growth.
async fn check_data(cluster: &Cluster<'_>) -> Harness<()> {
    let Cluster { fleet, observers, traffic, .. } = cluster;
    let rows = traffic.log.lock().rows.clone();
    observers.report(fleet, applications::check_database(fleet, &rows).await?);
    observers.writer.pause().await;
    observers.report(fleet, repair::lost_writes(fleet, observers).await?);
    let others = "fieldSelector=metadata.name!=kube-root-ca.crt,metadata.name!=controller";
    fleet.insist(None, &format!("kubectl delete --raw '{}?{others}' >/dev/null", Writer::PATH)).await?;
    observers.writer.resume(BTreeMap::new()).await;
    Ok(())
}

async fn live_through(cluster: &Cluster<'_>, event: Event, choice: usize, summary: &mut Summary) -> Harness<()> {
    let Cluster { fleet, observers, traffic, pager, .. } = cluster;
    let (start, number) = (traffic.now().as_secs(), summary.events.len());
    let title = format!("{} at {start} s", event.name());
    fleet.site.step(&title);
    let outcome: Harness<()> = async {
        if let Err(error) = cluster.carry_out(event, choice).await {
            observers.report(fleet, [violation("failed-command", format!("{title}: {error}"))]);
        }
        settle(cluster).await?;
        observers.report(fleet, applications::check_workloads(fleet).await);
        if number.is_multiple_of(EVENTS_PER_DRILL) || event == Event::Restore {
            observers.report(fleet, repair::check(fleet, observers, number.div_ceil(EVENTS_PER_DRILL)).await?);
        }
        check_data(cluster).await?;
        // New machines say nothing about growth.
        if event != Event::Restore {
            growth::sample(fleet, traffic.now(), &mut summary.usage).await?;
        }
        Ok(())
    }
    .await;

    let failures = std::mem::take(&mut traffic.log.lock().failures);
    let unexpected: Vec<_> = failures.iter().filter(|(_, is_covered)| !is_covered).collect();
    if let Some((first, _)) = unexpected.first() {
        let detail = format!("{title}: {} outside its windows, first {first}", unexpected.len());
        observers.report(fleet, [violation("failed-request", detail)]);
    }
    let messages = std::mem::take(&mut pager.lock().messages);
    let untrue = messages.iter().filter(|(code, _)| !event.explains(code));
    observers.report(fleet, untrue.map(|(_, text)| violation("false-message", format!("{title}: {text}"))));
    let messages: Vec<String> = messages.into_iter().map(|(_, text)| text).collect();
    let (end, failed_requests) = (traffic.now().as_secs(), failures.len());
    println!(
        "{title}: {} s; failed requests: {failed_requests} ({} outside its windows), messages: {}, violations so far: {}",
        end - start,
        unexpected.len(),
        messages.len(),
        observers.seen().violations.len()
    );
    summary.events.push(Record { event, seconds: start..end, failed_requests, messages });
    outcome
}

async fn live(cluster: &Cluster<'_>, options: &Options, summary: &mut Summary) -> Harness<()> {
    let Cluster { fleet, observers, traffic, pager, .. } = cluster;
    traffic.allow(Scope::All, WHOLE_EVENT);
    settle(cluster).await?;
    // Until here, the last release was setting itself up.
    pager.lock().messages.clear();
    live_through(cluster, Event::Upgrade, 0, summary).await?;
    let length = Duration::from_mins(options.minutes.into());
    let has_time = || !options.events.is_empty() || traffic.now() < length;
    for (event, choice) in plan::draw(summary.seed, &options.events).take_while(|_| has_time()) {
        live_through(cluster, event, choice, summary).await?;
    }
    summary.has_judged_growth = traffic.now() >= growth::SHORTEST_RUN;
    for (name, series) in summary.usage.iter().filter(|_| summary.has_judged_growth) {
        let detail = series.growth().map(|floors| format!("{name}: at least {floors:?} in the last three quarters"));
        observers.report(fleet, detail.map(|detail| violation("growth", detail)));
    }
    live_through(cluster, Event::Restore, 0, summary).await
}

async fn run(fleet: &Arc<Fleet>, options: &Options, store: &Path, summary: &mut Summary) -> Harness<()> {
    let mut tasks = JoinSet::new();
    let pager = Pager::start(fleet, &mut tasks)?;
    operations::set_up(fleet, &format!("--ingress-image '{}'", options.ingress_image)).await?;
    applications::install(fleet, &options.scheduler).await?;
    let (observers, traffic) = (Observers::start(fleet), Traffic::start(fleet, store.to_owned(), &mut tasks));
    let cluster =
        Cluster { fleet, observers, traffic, pager, package: &options.package, former_pages: Default::default() };
    let outcome = without_panic(live(&cluster, options, summary)).await;
    tasks.shutdown().await;
    summary.served = std::mem::take(&mut cluster.traffic.log.lock().served);
    summary.violations = std::mem::take(&mut cluster.observers.seen().violations);
    outcome
}

/// Runs the command.
pub async fn execute(options: &Options) -> Harness<Verdict> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let store = crate::report::directory(&options.store, seed)?.canonicalize()?;
    println!("seed {seed}; {}", store.display());
    let images = vec![applications::POSTGRESQL.to_owned(), options.ingress_image.clone()];
    let setup = Setup { binary: Some(options.previous.clone()), images, builds_images: true, ..Setup::default() };
    let fleet = Arc::new(without_panic(Fleet::boot(&store.join("commands.log"), setup)).await?);
    let mut summary = Summary { seed, ..Summary::default() };
    summary.broken = without_panic(run(&fleet, options, &store, &mut summary)).await.err().map(|it| it.to_string());
    let verdict = Verdict::of(&summary.violations, summary.broken.is_none() && summary.has_judged_growth);
    fleet.site.keep_journals(BUCKET_HOST, &store).await?;
    std::fs::write(store.join("summary.json"), serde_json::to_vec_pretty(&summary)?)?;
    std::fs::write(store.join("report.html"), summary.html(verdict.headline()))?;
    for Violation { kind, detail } in &summary.violations {
        println!("{kind}: {detail}");
    }
    if let Some(why) = &summary.broken {
        println!("aborted: {why}");
    } else if !summary.has_judged_growth {
        println!("void: the run was too short to judge growth");
    }
    let served: usize = summary.served.values().sum();
    println!("{} events, {served} requests served: {}", summary.events.len(), verdict.headline());
    Ok(verdict)
}
