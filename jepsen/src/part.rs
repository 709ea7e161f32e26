//! What clients do and see between two restarts of history: a run has one part,
//! and another after each restore or recovery.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::watches::Watcher;
use serde_json::json;
use tokio::task::JoinSet;

use crate::failure::{Harness, violation};
use crate::plan::Plan;
use crate::verdict;
use crate::workload::once::SERVICES;
use crate::workload::{
    Run, Workload, append, apply, backup, bank, count, endpoints, identity, large, lock, once, pair, placement, quota,
    register, rollout, watcher,
};

/// Collections of which everything that happens is written down. Without
/// nodes it is the first one.
const LOGGED: [&str; 4] = [SERVICES, placement::PODS, rollout::PODS, endpoints::SLICES];

/// Which workloads there are.
#[derive(Debug, Clone, Default)]
pub struct Load {
    /// Those that are possible.
    pub workloads: Vec<Workload>,
    /// Clients of each workload.
    pub clients: usize,
    /// There are simulated nodes.
    pub nodes: bool,
    /// Namespace of real containers, if there are any.
    pub holders: Option<String>,
}

/// What all clients saw.
#[derive(Default, Clone)]
pub struct Seen {
    /// What they did with registers.
    pub registers: Arc<register::Seen>,
    /// What they did with lists.
    pub appends: Arc<append::Seen>,
    /// What they did with large objects.
    pub large: Arc<large::Seen>,
    /// Their transfers.
    pub bank: Arc<bank::Seen>,
    onces: Arc<once::Seen>,
    locks: Arc<lock::Seen>,
    applies: Arc<apply::Seen>,
    counts: Arc<count::Seen>,
    pairs: Arc<pair::Seen>,
    quotas: Arc<quota::Seen>,
    backups: Arc<backup::Seen>,
}

impl Seen {
    /// What is wrong already.
    pub fn look(&self) -> Vec<Violation> {
        let mut found = self.registers.look();
        found.extend(self.alone());
        found
    }

    /// What workloads find out by themselves.
    fn alone(&self) -> Vec<Violation> {
        let mut found = lock::check(&self.locks);
        found.extend(apply::check(&self.applies));
        found.extend(pair::check(&self.pairs));
        found.extend(bank::check(&self.bank));
        found.extend(quota::check(&self.quotas));
        found.extend(backup::check(&self.backups));
        found
    }
}

/// What watchers were told, and how each behaved.
pub type Watched = Vec<(watcher::Manner, Watcher)>;

/// What is left of a part for the report.
pub struct Record {
    /// What clients saw.
    pub seen: Seen,
    /// Nothing as long as the part has not come to its end.
    pub watched: Watched,
}

type End = Arc<Mutex<Option<u64>>>;

/// A part under way. Dropping it ends all of its clients.
pub struct Part {
    run: Arc<Run>,
    load: Load,
    /// What its clients saw so far.
    pub seen: Seen,
    clients: JoinSet<()>,
    registers: JoinSet<(watcher::Manner, Result<Watcher, String>)>,
    registers_end: End,
    logs: JoinSet<(&'static str, Result<placement::Log, Violation>)>,
    logs_end: [End; LOGGED.len()],
}

impl Part {
    /// Starts everybody; nothing that they care about happened since `from`.
    pub fn start(run: &Arc<Run>, number: usize, load: &Load, from: u64) -> Self {
        run.go_on();
        let seen = Seen {
            registers: Arc::new(register::Seen::of(number)),
            large: Arc::new(large::Seen::of(number)),
            bank: Arc::new(bank::Seen::of(number)),
            ..Seen::default()
        };
        let mut part = Self {
            run: run.clone(),
            load: load.clone(),
            seen,
            clients: JoinSet::new(),
            registers: JoinSet::new(),
            registers_end: End::default(),
            logs: JoinSet::new(),
            logs_end: Default::default(),
        };
        part.start_clients();
        part.start_watchers(from);
        part
    }

    fn start_clients(&mut self) {
        let (run, seen, clients) = (&self.run, &self.seen, &mut self.clients);
        for workload in &self.load.workloads {
            for number in 0..workload.clients().min(self.load.clients) {
                let run = run.clone();
                match workload {
                    Workload::Registers => clients.spawn(register::client(run, seen.registers.clone(), number)),
                    Workload::Lists => clients.spawn(register::lister(run, seen.registers.clone())),
                    Workload::Append => clients.spawn(append::client(run, seen.appends.clone(), number)),
                    Workload::Large => clients.spawn(large::client(run, seen.large.clone())),
                    Workload::Once => clients.spawn(once::client(run, seen.onces.clone())),
                    Workload::Count => clients.spawn(count::client(run, seen.counts.clone())),
                    Workload::Pairs => clients.spawn(pair::client(run, seen.pairs.clone())),
                    Workload::Bank => clients.spawn(bank::client(run, seen.bank.clone(), number)),
                    Workload::Lock => clients.spawn(lock::client(run, seen.locks.clone())),
                    Workload::Apply => clients.spawn(apply::client(run, seen.applies.clone())),
                    Workload::Quota => clients.spawn(quota::client(run, seen.quotas.clone())),
                    Workload::Backup => clients.spawn(backup::client(run, seen.backups.clone())),
                    Workload::Placement => clients.spawn(placement::client(run)),
                    Workload::Rollout => clients.spawn(rollout::client(run)),
                    Workload::Identity => {
                        clients.spawn(identity::client(run, self.load.holders.clone().unwrap_or_default()))
                    }
                };
            }
        }
    }

    fn start_watchers(&mut self, from: u64) {
        let plain = watcher::Manner { hop_after: usize::MAX, ..watcher::Manner::default() };
        let manners = [
            plain,
            watcher::Manner { hop_after: 40, ..plain },
            watcher::Manner { odd: true, hop_after: 100, ..plain },
            watcher::Manner { pause: Duration::from_millis(2), ..plain },
            watcher::Manner { nap: Duration::from_secs(3), ..plain },
            watcher::Manner { late: Duration::from_secs(5), hop_after: 60, ..plain },
            watcher::Manner { late: Duration::from_secs(8), fresh: true, hop_after: 100, ..plain },
        ];
        for manner in manners {
            let watch = watcher::follow(self.run.clone(), from, manner, self.registers_end.clone());
            self.registers.spawn(async move { (manner, watch.await) });
        }
        for (collection, end) in self.logged() {
            let watch = placement::watch(self.run.clone(), collection, from, end);
            self.logs.spawn(async move { (collection, watch.await) });
        }
    }

    /// The collections that are written down, and up to where.
    fn logged(&self) -> Vec<(&'static str, End)> {
        let count = if self.load.nodes { LOGGED.len() } else { 1 };
        LOGGED.into_iter().zip(self.logs_end.iter().cloned()).take(count).collect()
    }

    /// Ends the clients after their current calls.
    ///
    /// # Errors
    /// When one of them failed.
    pub async fn end(&mut self) -> Harness<()> {
        self.run.end();
        while self.clients.join_next().await.transpose()?.is_some() {}
        Ok(())
    }

    /// Lets watchers come to the end, and judges everything; what they were
    /// told. Only with `keeps_endpoints` is a lost endpoint a violation.
    ///
    /// # Errors
    /// When the harness fails. What was found until then counts.
    pub async fn judge(mut self, plan: &Plan, keeps_endpoints: bool, found: &mut Vec<Violation>) -> Harness<Watched> {
        found.extend(self.seen.alone());
        println!("{} backups were taken and checked", self.seen.backups.taken());
        if self.load.workloads.contains(&Workload::Bank) {
            println!("{}", self.seen.bank.summary());
        }
        if self.load.nodes {
            found.extend(rollout::finish(&self.run).await);
        }
        let run = &self.run;
        *self.registers_end.lock().expect("no panic while it is held") = Some(verdict::last_write(run).await?);
        for (collection, end) in self.logged() {
            // Bookmarks bring the watcher of slices to any revision.
            let last = if collection == SERVICES || collection == endpoints::SLICES {
                last_service(run).await?
            } else {
                placement::last_pod(run, collection).await?
            };
            *end.lock().expect("no panic while it is held") = Some(last);
        }
        let mut watched = Vec::new();
        let come_to_the_end = async {
            while let Some((manner, outcome)) = self.registers.join_next().await.transpose()? {
                match outcome {
                    Ok(watcher) => watched.push((manner, watcher)),
                    Err(why) => found.push(violation("watch-lost", why)),
                }
            }
            while let Some((collection, outcome)) = self.logs.join_next().await.transpose()? {
                match outcome {
                    Ok(log) if collection == SERVICES => {
                        found.extend(allocations(&log));
                        found.extend(count::check(&self.seen.counts, &log));
                    }
                    // What `cpu` of the simulated nodes says.
                    Ok(log) if collection == placement::PODS => found.extend(placement::check(&log, 4)),
                    Ok(log) if collection == endpoints::SLICES => {
                        if keeps_endpoints {
                            found.extend(endpoints::check(&log));
                        } else {
                            println!("endpoints were not checked: their agent was hit");
                        }
                    }
                    Ok(log) => found.extend(rollout::check(&log)),
                    Err(failure) => found.push(failure),
                }
            }
            Harness::Ok(())
        };
        match tokio::time::timeout(plan.patience, come_to_the_end).await {
            Ok(outcome) => outcome?,
            Err(_) => found.push(violation("watch-stuck", "a watcher does not come to the end".to_owned())),
        }
        found.extend(verdict::check(&self.seen.registers, &self.seen.appends, &self.seen.onces, &watched));
        found.extend(large::check(&self.seen.large));
        // Masters that are wrong may take long to answer what follows.
        if plan.is_enough(found) {
            return Ok(watched);
        }
        found.extend(verdict::states(run).await);
        let once = "/api/v1/namespaces/jepsen/configmaps?labelSelector=workload%3Donce";
        let (configmaps, services) = (verdict::list(run, once).await?, verdict::list(run, "/api/v1/services").await?);
        found.extend(once::check(&self.seen.onces, &configmaps, &services));
        Ok(watched)
    }
}

/// A last Service, which the watcher of Services must come to; its revision.
async fn last_service(run: &Run) -> Harness<u64> {
    let service = |_: u64| {
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": format!("last-{}", run.value())},
            "spec": {"ports": [{"port": 80}]},
        })
    };
    verdict::create(run, SERVICES, service).await
}

/// At no revision does an address or a node port belong to two Services,
/// however soon they went again.
fn allocations(log: &placement::Log) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut owners: BTreeMap<String, String> = BTreeMap::new();
    for (revision, (kind, service)) in log {
        let name = service["metadata"]["name"].to_string();
        let spec = &service["spec"];
        for (field, value) in [("clusterIP", &spec["clusterIP"]), ("nodePort", &spec["ports"][0]["nodePort"])] {
            if value.is_null() || value == "None" {
                continue;
            }
            let what = format!("{field} {value}");
            if kind == "DELETED" {
                if owners.get(&what) == Some(&name) {
                    owners.remove(&what);
                }
            } else if let Some(other) = owners.insert(what.clone(), name.clone())
                && other != name
            {
                found.push(violation(
                    "allocated-twice",
                    format!("{what} of {other} was given to {name} at {revision} as well"),
                ));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_two_had_for_a_moment_is_seen() {
        let service = |kind: &str, name: &str, address: &str, port: u16| {
            let spec = json!({"clusterIP": address, "ports": [{"nodePort": port}]});
            (kind.to_owned(), json!({"metadata": {"name": name}, "spec": spec}))
        };
        let mut log = placement::Log::from([
            (1, service("ADDED", "a", "10.0.0.1", 30_001)),
            (2, service("MODIFIED", "a", "10.0.0.1", 30_001)),
            (3, service("DELETED", "a", "10.0.0.1", 30_001)),
            (5, service("ADDED", "b", "10.0.0.1", 30_001)),
            (6, service("ADDED", "c", "None", 30_002)),
            (7, service("ADDED", "d", "None", 30_003)),
        ]);
        assert_eq!(allocations(&log), [], "free again");
        log.remove(&3);
        log.insert(8, service("DELETED", "a", "10.0.0.1", 30_001));
        log.insert(9, service("DELETED", "b", "10.0.0.1", 30_001));
        assert_eq!(allocations(&log).len(), 2, "an address and a port");
    }
}
