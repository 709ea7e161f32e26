//! Workloads that people change again and again, as a seed wants it: other
//! sizes, other images, broken ones, back to what was before. In the end
//! everything must be as if it had never been anything else.

use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::Options;
use crate::batch;
use crate::play::script::{Nodes, Script, Step};
use crate::play::sight::Hardship;
use crate::scenarios::{Piece, difference, keep, system, without_past};
use crate::systems::{self, Failure};

/// Repetitions that the search for the changes that matter may take.
const REPETITIONS: u32 = 40;
/// Until nothing is left of a workload that was deleted.
const DELETION: Duration = Duration::from_mins(10);

/// A workload that is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Workload {
    Deployment,
    StatefulSet,
    DaemonSet,
    Job,
}

const WORKLOADS: [Workload; 4] = [Workload::Deployment, Workload::StatefulSet, Workload::DaemonSet, Workload::Job];

/// What a seed chooses once, since nobody can change it.
struct Nature {
    ordered: bool,
    indexed: bool,
}

/// See the module's documentation.
pub struct Story {
    /// Each with the time that passes afterwards.
    changes: Vec<(Step, Duration)>,
    /// How everything shall be in the end.
    last: Vec<Value>,
    /// What leaders have to bear.
    hardship: Option<Hardship>,
}

impl Story {
    /// What a seed makes up.
    pub fn draw(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let nature = Nature { ordered: random.random(), indexed: random.random() };
        let hardship = random.random_ratio(3, 4).then_some(Hardship::ALL);
        let hardship = hardship.and_then(|all| all.choose(&mut random).copied());
        // What each has been, if it could stay so.
        let mut earlier: Vec<(Workload, Value)> = Vec::new();
        let mut there: Vec<Workload> = Vec::new();
        let mut changes = Vec::new();
        for _ in 0..random.random_range(4..16) {
            let workload = *WORKLOADS.choose(&mut random).expect("there are some");
            if there.contains(&workload) && random.random_ratio(1, 12) {
                there.retain(|other| *other != workload);
                let propagation = *["Background", "Foreground"].choose(&mut random).expect("there are two");
                let object = workload.name().to_owned();
                changes
                    .push((Step::Delete { object, propagation: Some(propagation.to_owned()), grace: None }, DELETION));
                continue;
            }
            there.push(workload);
            let before: Vec<&Value> =
                earlier.iter().filter(|(of, _)| *of == workload).map(|(_, object)| object).collect();
            let object = match before.choose(&mut random).filter(|_| random.random_ratio(1, 3)) {
                Some(object) => Value::clone(object),
                None => {
                    let lasting = random.random_ratio(2, 3);
                    let object = workload.object(&nature, &mut random, lasting);
                    if lasting {
                        earlier.push((workload, object.clone()));
                    }
                    object
                }
            };
            let seconds = match random.random_range(0..4) {
                0 => 0,
                1 => random.random_range(1..4),
                2 => random.random_range(4..20),
                _ => random.random_range(20..90),
            };
            changes.push((Step::Apply(object), Duration::from_secs(seconds)));
        }
        let last = WORKLOADS.map(|workload| {
            let before: Vec<&Value> =
                earlier.iter().filter(|(of, _)| *of == workload).map(|(_, object)| object).collect();
            let back =
                before.choose(&mut random).filter(|_| random.random_ratio(1, 2)).map(|object| Value::clone(object));
            back.unwrap_or_else(|| workload.object(&nature, &mut random, true))
        });
        Self { changes, last: last.into(), hardship }
    }

    /// Some of its changes, and the end.
    pub fn script(self, changes: &[usize]) -> Script {
        let chosen = self.changes.into_iter().enumerate().filter(|(number, _)| changes.contains(number));
        let steps = chosen.flat_map(|(_, (step, pause))| [step, Step::Wait(pause)]);
        let last = self.last.into_iter().map(Step::Apply);
        Script {
            about: String::new(),
            duties: Vec::new(),
            nodes: Nodes::default(),
            scheduler: barque_scheduler::SchedulerOptions::default(),
            show: ["deployments", "replicasets", "statefulsets", "daemonsets", "jobs", "pods"].map(String::from).into(),
            steps: steps.chain(last).chain([Step::Wait(DELETION)]).collect(),
            end: Vec::new(),
            min_available: None,
            depends_on_time: false,
            depends_on_sight: false,
        }
    }
}

impl Workload {
    fn name(self) -> &'static str {
        match self {
            Self::Deployment => "deployments/web",
            Self::StatefulSet => "statefulsets/db",
            Self::DaemonSet => "daemonsets/agent",
            Self::Job => "jobs/work",
        }
    }

    /// What somebody may want it to be; if it is not `lasting`, something that
    /// must not stay so, because the end would depend on what was before.
    fn object(self, nature: &Nature, random: &mut StdRng, lasting: bool) -> Value {
        let mut rarely = |one_in| !lasting && random.random_ratio(1, one_in);
        // A StatefulSet that goes in order waits for a broken Pod for ever, as
        // upstream's does.
        let (broken, homeless) = (rarely(3), rarely(4));
        let (paused, partition) = (rarely(3), i32::from(rarely(2)));
        let image = format!("app:v{}", random.random_range(1..=3));
        let grace = random.random_range(1..=3);
        let mut template = json!({
            "spec": {"terminationGracePeriodSeconds": grace, "containers": [{"name": "c", "image": image}]},
        });
        let patient = self == Self::StatefulSet && nature.ordered;
        if broken && !patient {
            let ends = json!({"simulated.barque.io/run-seconds": "1", "simulated.barque.io/exit-code": "1"});
            template["metadata"]["annotations"] = ends;
        }
        if homeless && !patient {
            template["spec"]["nodeSelector"] = json!({"disk": "fast"});
        }
        let (kind, name) = match self {
            Self::Deployment => ("Deployment", "web"),
            Self::StatefulSet => ("StatefulSet", "db"),
            Self::DaemonSet => ("DaemonSet", "agent"),
            Self::Job => ("Job", "work"),
        };
        template["metadata"]["labels"] = json!({"app": name});
        let surge = random.random_bool(0.5);
        let rolling = json!({"maxSurge": i32::from(surge), "maxUnavailable": i32::from(!surge)});
        let ready = random.random_range(0..3);
        let replicas = random.random_range(0..=4);
        let mut spec = match self {
            Self::Deployment => json!({
                "replicas": replicas, "minReadySeconds": ready, "paused": paused,
                "revisionHistoryLimit": random.random_range(0..3),
                "strategy": if random.random_ratio(1, 4) { json!({"type": "Recreate"}) }
                    else { json!({"type": "RollingUpdate", "rollingUpdate": rolling}) },
            }),
            Self::StatefulSet => json!({
                "replicas": replicas, "minReadySeconds": ready, "serviceName": name,
                "podManagementPolicy": if nature.ordered { "OrderedReady" } else { "Parallel" },
                "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": partition}},
            }),
            Self::DaemonSet => json!({
                "minReadySeconds": ready, "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": rolling},
            }),
            Self::Job => {
                // Its template stays what it is.
                let ends = json!({"simulated.barque.io/run-seconds": "7"});
                template = json!({
                    "metadata": {"annotations": ends},
                    "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "app:v1"}]},
                });
                json!({
                    "completions": 4, "completionMode": if nature.indexed { "Indexed" } else { "NonIndexed" },
                    "parallelism": random.random_range(1..=4), "suspend": paused,
                })
            }
        };
        if self != Self::Job {
            spec["selector"] = json!({"matchLabels": {"app": name}});
        }
        spec["template"] = template;
        let group = if self == Self::Job { "batch/v1" } else { "apps/v1" };
        json!({"apiVersion": group, "kind": kind, "metadata": {"name": name}, "spec": spec})
    }
}

/// Plays what each seed makes up; whether all ended as they would have without
/// a past.
pub fn run(options: &Options) -> Result<bool, Failure> {
    let failed = Mutex::new(Vec::new());
    let seeds = batch::seeds(&options.seeds)?;
    systems::work(options.jobs, seeds, async |seed, processor| {
        let story = Story::draw(seed);
        let fresh = match system(&Piece::Story(seed, Vec::new()), None, processor).await? {
            Ok(fresh) => without_past(&fresh.end),
            Err(error) => return Err(format!("seed {seed} without a past: {error}").into()),
        };
        let problem = async |changes: Vec<usize>| {
            Ok::<_, Failure>(match system(&Piece::Story(seed, changes), story.hardship, processor).await? {
                Ok(played) => {
                    let difference = difference(&fresh, &without_past(&played.end));
                    let restless = format!("  in the last minute there were writes: {:#?}", played.restless);
                    let problem = difference.or_else(|| (!played.restless.is_empty()).then_some(restless));
                    problem.map(|problem| (problem, Some(played)))
                }
                Err(error) => Some((error, None)),
            })
        };
        let all: Vec<usize> = (0..story.changes.len()).collect();
        let Some((found, _)) = problem(all.clone()).await? else { return Ok(()) };
        failed.lock().push(seed);
        eprintln!("seed {seed}: another end; looking for the changes that matter");
        let (needed, runs) =
            systems::shrink(&all, REPETITIONS, async |some| Ok(problem(some).await?.is_some())).await?;
        let (found, played) = problem(needed.clone()).await?.unwrap_or((found, None));
        let mut text = format!("seed {seed}, with {:?}: of {} changes, ", story.hardship, all.len());
        text += &format!("{} are needed ({runs} repetitions):\n", needed.len());
        for (step, pause) in needed.into_iter().map(|number| &story.changes[number]) {
            text += &match step {
                Step::Apply(object) => format!("  apply {object}, wait {pause:?}\n"),
                step => format!("  {step:?}, wait {pause:?}\n"),
            };
        }
        for object in &story.last {
            text += &format!("  in the end: {object}\n");
        }
        if let Some(played) = played {
            text += &format!("  see {}\n", keep(&seed.to_string(), story.hardship, &played)?);
        }
        println!("{text}{found}");
        Ok(())
    })?;
    let failed = failed.into_inner();
    if !failed.is_empty() {
        println!("failed: {failed:?}");
    }
    Ok(failed.is_empty())
}
