//! One run: a cluster, clients, faults, and the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_faults::Place;
use barque_tests::{Client, process, unique};
use http::Method;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::cluster::{self, Cluster, Shape};
use crate::containers::{self, Witness};
use crate::coverage::{Coverage, Mixed};
use crate::failure::{Harness, violation};
use crate::nemesis::{Nemesis, Pace};
use crate::part::{Load, Part, Record};
use crate::plan::Plan;
use crate::readiness::serves;
use crate::scenario::{Event, Scenario};
use crate::verdict::{self, Summary, Verdict};
use crate::workload::{
    Answer, CONFIGMAPS, NAMESPACE, Run, Workload, configmap, endpoints, every_master_serves, identity, quota, revision,
    rollout, until,
};
use crate::{lost_majority, restore};

/// What a run may take beyond the time of its faults: to found the cluster, to
/// restore it, to heal, to wait for everybody and to judge.
const OVERHEAD: Duration = Duration::from_mins(6);
const SECOND: u64 = 1_000_000_000;
/// Between two looks for a violation.
const LOOK: u64 = SECOND;
/// Masters remember the digest of their state at each of so many entries of the
/// log, and compare it with those of the others.
const DIGEST_INTERVAL: u64 = 64;
/// Metrics: one more than the last entry that a master has applied, and than the
/// last one after which another master had the same state.
const APPLIED: &str = "barque_raft_next_applied_index ";
const COMPARED: &str = "barque_raft_next_compared_index ";

/// Whether a master takes a write, shows it and removes it again.
async fn works(run: &Run, client: &Client) -> Result<(), String> {
    serves(client).await?;
    let name = format!("alive-{}", run.value());
    let (path, object) = (format!("{CONFIGMAPS}/{name}"), configmap(&name, "alive", 1));
    let steps = [
        (Method::POST, CONFIGMAPS, Some(&object)),
        (Method::GET, path.as_str(), None),
        (Method::DELETE, path.as_str(), None),
    ];
    for (method, path, body) in steps {
        let answer = run.call(client, method.clone(), path, body).await;
        if !matches!(answer, Answer::Done(_)) {
            return Err(format!("{method} {path} at {}: {answer:?}", client.address()));
        }
    }
    Ok(())
}

/// Whether all of them do.
async fn every_master_works(run: &Run) -> Result<(), String> {
    let clients = run.clients();
    futures::future::join_all(clients.iter().map(|client| works(run, client))).await.into_iter().collect()
}

/// A number that all masters measure; `None` for those of an earlier version that
/// does not.
async fn measured(run: &Run, name: &str) -> Result<Vec<Option<u64>>, String> {
    let mut measured = Vec::new();
    for client in &run.clients() {
        let asked = client.request(Method::GET, "/metrics").timeout(Duration::from_secs(2)).send().await;
        let page = asked.map_err(|error| format!("{}: {error}", client.address()))?;
        if page.status != 200 {
            return Err(format!("{}: {}", client.address(), page.text()));
        }
        measured.push(page.text().lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()));
    }
    Ok(measured)
}

/// The namespace of the workloads; the revision at which it came into being.
async fn prepare(run: &Run) -> Harness<u64> {
    until(Duration::from_mins(1), || every_master_serves(run)).await?;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let Answer::Done(namespace) = run.call(&run.any(), Method::POST, "/api/v1/namespaces", Some(&namespace)).await
    else {
        return Err("the namespace cannot be created".into());
    };
    until(Duration::from_secs(30), || async {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/serviceaccounts/default");
        match run.call(&run.any(), Method::GET, &path, None).await {
            Answer::Done(_) => Ok(()),
            other => Err(format!("no ServiceAccount: {other:?}")),
        }
    })
    .await?;
    Ok(revision(&namespace))
}

/// A run under way.
struct Course<'a> {
    plan: &'a Plan,
    cluster: Cluster,
    run: Arc<Run>,
    nemesis: Nemesis,
    pace: Pace,
    load: Load,
    witness: Option<Witness>,
    /// The faults between two parts of the run.
    disasters: Vec<Scenario>,
    /// The revision from which the next part goes on.
    from: u64,
    records: Vec<Record>,
    /// Containers that held identities.
    containers: usize,
    found: Vec<Violation>,
    /// Nanoseconds under faults, and calls answered meanwhile.
    time: u64,
    answered: u64,
    /// The longest time until all operations succeeded again, in nanoseconds.
    recovered: u64,
    /// Why it did not come to its end.
    broken: Option<String>,
}

impl Course<'_> {
    /// Notes members that ended without a reason.
    fn crashed(&mut self) -> Harness<()> {
        self.found.extend(self.cluster.crashed()?.into_iter().map(|what| violation("crashed", what)));
        Ok(())
    }

    /// What the masters themselves say.
    fn confessions(&self) -> Vec<Violation> {
        let mut found: Vec<_> = self.cluster.alarms().into_iter().map(|what| violation("diverged", what)).collect();
        // Whatever else happens to a disk, what was synced is there. Who was
        // harmed may say so once: then it is built anew, and has no excuse.
        let mut harmed = self.nemesis.harmed.clone();
        for what in self.cluster.damages() {
            let name = what.split(':').next().unwrap_or_default();
            match harmed.get_mut(name) {
                Some(left) if *left > 0 => *left -= 1,
                _ => found.push(violation("damage-without-cause", what)),
            }
        }
        found.extend(self.nemesis.found.iter().cloned());
        found.extend(self.nemesis.unnoticed.iter().map(|what| violation("damage-unnoticed", what.clone())));
        found
    }

    /// Faults and clients at the same time, until `time` is reached or `count`
    /// faults have had their time; false if a hasty run has found something before.
    async fn torment(&mut self, part: &Part, time: Duration, count: Option<usize>) -> Harness<bool> {
        let (began, answered) = (self.run.now(), self.run.counts().0);
        let mut looked = began;
        while self.run.now() - began < time.as_nanos() as u64 {
            let wants_more = count.is_none_or(|count| self.nemesis.count() < count);
            if !wants_more && !self.nemesis.is_active() {
                break;
            }
            let (now, answers) = (self.run.now(), self.run.counts().0 - answered);
            let gap = Duration::from_nanos(now - self.nemesis.injected_at.max(began));
            let is_allowed = self.pace.allows(Duration::from_nanos(now - began), answers, gap);
            self.nemesis.step(&mut self.cluster, now, is_allowed && wants_more).await?;
            self.crashed()?;
            if self.plan.hasty && self.run.now() - looked > LOOK {
                // What is seen now is there at the end as well.
                let so_far = [self.found.clone(), part.seen.look(), self.confessions()].concat();
                if self.plan.is_enough(&so_far) {
                    return Ok(false);
                }
                looked = self.run.now();
            }
            tokio::time::sleep(Duration::from_millis(40)).await;
        }
        self.nemesis.heal(&mut self.cluster, self.run.now()).await?;
        self.time += self.run.now() - began;
        self.answered += self.run.counts().0 - answered;
        Ok(true)
    }

    /// Soon everything works again; false if not.
    async fn recover(&mut self) -> Harness<bool> {
        let (healed, patience) = (self.run.now(), self.plan.patience.as_nanos() as u64);
        let mut last = Err(String::new());
        while last.is_err() && self.run.now() - healed < patience {
            self.crashed()?;
            self.nemesis.tend(&mut self.cluster).await?;
            last = every_master_works(&self.run).await;
            if last.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        let took = self.run.now() - healed;
        self.recovered = self.recovered.max(took);
        if took > self.plan.recovery.as_nanos() as u64 {
            let why = last.as_ref().err().cloned().unwrap_or_else(|| format!("it took {} s", took / 1_000_000_000));
            let what = format!("{} s after the last fault: {why}", self.plan.recovery.as_secs());
            self.found.push(violation("not-live", what));
        }
        while last.is_ok() && !self.cluster.is_whole().await {
            if self.run.now() - healed > patience {
                self.found.push(violation("not-whole", "a master did not get its vote back".to_owned()));
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        while last.is_ok() && !self.nemesis.judge_flips(&self.cluster).await {
            if self.run.now() - healed > patience {
                self.found.push(violation("not-live", "a master whose data were damaged does not serve".to_owned()));
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        if last.is_ok() && !self.nemesis.is_obeyed(self.plan.patience).await {
            self.found.push(violation("not-live", "an operator's order is not taken".to_owned()));
        }
        // Clients go on for a moment in peace.
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(last.is_ok())
    }

    /// Whether a Service must keep its endpoints under these faults.
    fn keeps_endpoints(&self, events: &[Event]) -> bool {
        let (nodes, docker) = (self.plan.nodes as usize, self.cluster.docker_agents().len());
        !endpoints::is_excused(events, nodes, docker)
    }

    /// One part of the run; whether there is anything to go on with.
    async fn part(&mut self, number: usize) -> Harness<bool> {
        let earlier_faults = self.nemesis.events.len();
        let mut part = Part::start(&self.run, number, &self.load, self.from);
        // Whatever happens to this part, what its clients saw is kept.
        self.records.push(Record { seen: part.seen.clone(), watched: Vec::new() });
        let parts = self.disasters.len() + 1;
        let count = self.plan.count.map(|count| count * (number + 1) / parts);
        let time = self.plan.time / parts as u32;
        if !self.torment(&part, time, count).await? || !self.recover().await? {
            self.found.extend(part.seen.look());
            return Ok(false);
        }
        part.end().await?;
        let keeps_endpoints = self.keeps_endpoints(&self.nemesis.events[earlier_faults..]);
        self.records[number].watched = part.judge(self.plan, keeps_endpoints, &mut self.found).await?;
        if let Some(namespace) = &self.load.holders
            && let Err(why) = identity::settled(&self.run, namespace, self.plan.patience).await
        {
            self.found.push(violation("holders-missing", why));
        }
        Ok(true)
    }

    /// All parts, and what can be said only at the end.
    async fn go(&mut self, scratch: &Path) -> Harness<()> {
        let mut goes_on = true;
        for number in 0..=self.disasters.len() {
            if number > 0 {
                self.from = self.disaster(self.disasters[number - 1], scratch).await?;
            }
            goes_on = self.part(number).await?;
            if !goes_on {
                break;
            }
        }
        if let Some(witness) = &self.witness {
            let lives = witness.lives().await?;
            self.containers = lives.len();
            self.found.extend(containers::check(&lives));
        }
        // One alone has nobody to compare itself with.
        if goes_on && !self.plan.hasty && self.cluster.servers().len() > 1 {
            self.compare().await?;
        }
        Ok(())
    }

    /// Once nobody writes any more, every master has to find that another one has
    /// the same digest of all that they hold. Whoever finds a difference says so in
    /// its log.
    async fn compare(&mut self) -> Harness<()> {
        let (run, cluster, patience) = (&self.run, &self.cluster, self.plan.patience);
        let before = until(patience, || measured(run, APPLIED)).await?;
        let before = before.into_iter().flatten().max().unwrap_or(0);
        for _ in 0..DIGEST_INTERVAL {
            verdict::last_write(run).await?;
        }
        let compared = until(patience, || async {
            let next = measured(run, COMPARED).await?;
            if next.iter().flatten().all(|next| *next > before) || !cluster.alarms().is_empty() {
                return Ok(());
            }
            // They compare every ten seconds.
            tokio::time::sleep(Duration::from_secs(1)).await;
            Err(format!("states were the same up to the entries {next:?}, {before} and more are there"))
        })
        .await;
        if let Err(why) = compared {
            self.found.push(violation("not-compared", why));
        }
        Ok(())
    }

    /// The cluster is lost and brought back; the revision from which it goes on.
    async fn disaster(&mut self, fault: Scenario, scratch: &Path) -> Harness<u64> {
        let since = self.run.now();
        println!("{:>7.2}s  {}", since as f64 / 1e9, fault.name());
        let before = self.holders().await?;
        let (victims, found) = if fault == Scenario::Restore {
            let (name, found) = restore::restore(&mut self.cluster, &self.run, scratch).await?;
            (vec![name], found)
        } else {
            lost_majority::lose_and_recover(&mut self.cluster, &self.run, self.plan.seed).await?
        };
        self.found.extend(found);
        if let Some(namespace) = &self.load.holders {
            identity::settled(&self.run, namespace, self.plan.patience).await?;
        }
        let after = self.holders().await?;
        if before != after {
            let what = format!("Pods before and after {}: {before:?}, {after:?}", fault.name());
            self.found.push(violation("disturbed", what));
        }
        let from = restore::clear(&self.run).await?;
        let to = self.run.now();
        self.nemesis.events.push(Event { from: since, to, fault, victims, detail: String::new() });
        Ok(from)
    }

    /// Pods that have containers: name, uid and node.
    async fn holders(&self) -> Harness<BTreeSet<[String; 3]>> {
        let Some(witness) = &self.witness else { return Ok(BTreeSet::new()) };
        let lives = witness.lives().await?.into_iter().filter(|life| life.to.is_none());
        Ok(lives.map(|life| [life.pod, life.uid, life.node]).collect())
    }

    /// What each version did, if the cluster is mixed.
    fn mixed(&self) -> Option<Mixed> {
        let previous = self.plan.previous.clone()?;
        let faults = self.plan.possible();
        Some(Mixed {
            previous,
            terms_led: self.cluster.terms_led(),
            transfers_to: faults.contains(&Scenario::HandOver).then_some(self.nemesis.transfers),
            restarts_on: self.cluster.version_changes(),
            failpoints_in_current: faults.contains(&Scenario::Place),
        })
    }

    fn summary(self) -> Summary {
        let mut kinds = BTreeMap::new();
        for event in &self.nemesis.events {
            *kinds.entry(event.fault.name()).or_default() += 1;
        }
        let rate = self.answered * SECOND / self.time.max(1);
        let skipped =
            self.plan.faults.iter().flatten().find(|fault| fault.is_opt_in() && !kinds.contains_key(&fault.name()));
        let (seconds, faults) = (self.time / SECOND, self.nemesis.events.len());
        let least_faults = self.plan.required_faults(Duration::from_nanos(self.time));
        let least_rate = self.plan.least_rate;
        let coverage = Coverage {
            seconds,
            faults,
            least_faults,
            rate,
            least_rate,
            skipped: skipped.copied(),
            mixed: self.mixed(),
        };
        let void = coverage.shortfall();
        Summary {
            verdict: Verdict::of(&self.found, void.is_none() && self.broken.is_none()),
            seed: self.plan.seed,
            masters: self.plan.masters,
            witnesses: self.plan.witnesses,
            seconds,
            faults,
            least_faults,
            kinds,
            damages: self.cluster.damages().len(),
            flips: self.nemesis.flips,
            places: if cluster::is_armed() { (self.cluster.reached().len(), Place::ALL.len()) } else { (0, 0) },
            containers: self.containers,
            answered: self.answered,
            unknown: self.run.counts().1,
            rate,
            baseline_rate: self.pace.baseline(),
            recovered_ms: self.recovered / 1_000_000,
            longest_gap_ms: self.nemesis.longest_gap.map(|gap| gap.as_millis() as u64),
            mixed: coverage.mixed,
            void: void.filter(|_| self.broken.is_none()),
            broken: self.broken,
            violations: self.found,
        }
    }
}

/// Founds a cluster and makes what the workloads need.
async fn begin<'a>(plan: &'a Plan, scratch: &Path) -> Harness<Course<'a>> {
    let (disasters, faults): (Vec<_>, Vec<_>) = plan.possible().into_iter().partition(|fault| fault.is_disaster());
    let mut workloads = plan.workloads();
    let wanted = plan.docker > 0 && workloads.contains(&Workload::Identity);
    let docker = if wanted && barque_tests::docker::available().await { plan.docker } else { 0 };
    let shape = Shape {
        masters: plan.masters,
        witnesses: plan.witnesses,
        storage_quota: faults.contains(&Scenario::StorageQuota),
        nodes: plan.nodes,
        docker,
        disks: faults.iter().chain(&disasters).any(|fault| fault.needs_disk()),
        old: faults.contains(&Scenario::Upgrade),
        mixed: plan.previous.is_some(),
        previous: plan.previous.clone().or_else(process::previous_barque),
        encrypted: faults.contains(&Scenario::Keys),
        bugs: plan.bugs.clone(),
    };
    let mut cluster = Cluster::start(scratch, &shape)?;
    let run = Run::new(cluster.clients());
    let from = prepare(&run).await?;
    cluster.balance().await?;
    run.take(cluster.clients(), cluster.balancer());
    if plan.nodes > 0 {
        rollout::prepare(&run).await?;
        endpoints::prepare(&run).await?;
    }
    if workloads.contains(&Workload::Quota) && !quota::prepare(&run).await {
        println!("there is no quota: that workload is left out");
        workloads.retain(|workload| *workload != Workload::Quota);
    }
    let (mut holders, mut witness) = (None, None);
    if docker > 0 {
        let namespace = unique("holders");
        witness = Some(Witness::start(&namespace)?);
        identity::prepare(&run, &namespace).await?;
        holders = Some(namespace);
    } else {
        workloads.retain(|workload| *workload != Workload::Identity);
    }
    let load = Load { workloads, clients: plan.clients, nodes: plan.nodes > 0, holders };
    let nemesis = Nemesis::new(plan.seed, faults, plan.forgetting, plan.tempo.clone(), run.clone());
    Ok(Course {
        plan,
        cluster,
        run,
        nemesis,
        pace: Pace::new(plan.time, plan.tempo.interval, plan.least_rate),
        load,
        witness,
        disasters,
        from,
        records: Vec::new(),
        containers: 0,
        found: Vec::new(),
        time: 0,
        answered: 0,
        recovered: 0,
        broken: None,
    })
}

/// Runs a plan in a scratch directory and keeps what came of it in `store`. It
/// comes to an end, whatever the cluster does.
///
/// # Errors
/// When there is no cluster to begin with, or nothing can be kept. What the
/// cluster does wrong is in the summary, and why a run was broken off.
pub async fn run(plan: &Plan, scratch: &Path, store: &Path) -> Harness<Summary> {
    let limit = plan.time + OVERHEAD;
    let end = Instant::now() + limit;
    let late = || format!("the run did not come to its end within {} s", limit.as_secs());
    let mut course = timeout_at(end, begin(plan, scratch)).await.map_err(|_| late())??;
    let outcome = match timeout_at(end, course.go(scratch)).await {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(_) => Err(late()),
    };
    if let Err(why) = outcome {
        course.broken = Some(why);
        let seen: Vec<_> = course.records.iter().flat_map(|record| record.seen.look()).collect();
        course.found.extend(seen);
    }
    course.found.extend(course.confessions());
    let (events, records) = (course.nemesis.events.clone(), std::mem::take(&mut course.records));
    let summary = course.summary();
    crate::report::write(store, &summary, &records, &events)?;
    Ok(summary)
}

/// As [`run`], in a directory of its own below `all`, which gets the members'
/// logs and configurations as well.
///
/// # Errors
/// As [`run`].
pub async fn recorded(plan: &Plan, all: &Path) -> Harness<(Summary, PathBuf)> {
    plan.validate()?;
    let store = crate::report::directory(all, plan.seed)?;
    let scratch = tempfile::Builder::new().prefix("barque-jepsen-").tempdir()?;
    println!("seed {}; {}", plan.seed, store.display());
    let outcome = run(plan, scratch.path(), &store).await;
    crate::report::keep_logs(scratch.path(), &store)?;
    Ok((outcome?, store))
}
