//! The batches that are the record of `docs/internals/correctness.md`. Each is made of
//! several runs, so that none gets slow by what it has piled up, and a run that
//! fails costs its own faults only.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::disk::REPORTED;
use crate::failure::Harness;
use crate::nemesis::Tempo;
use crate::plan::Plan;
use crate::run;
use crate::scenario::Scenario;
use crate::table::Table;
use crate::verdict::{self, Summary};
use crate::workload::Workload;

/// Options of `barque-jepsen record`.
#[derive(Debug, Args)]
pub struct Options {
    /// Only these.
    #[arg(value_enum)]
    batches: Vec<Batch>,
    /// Seed of the first run of each batch; the next ones count up.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Clients of each workload.
    #[arg(long, default_value_t = 4)]
    clients: usize,
    /// Only one of so many faults: a rehearsal.
    #[arg(long, default_value_t = 1)]
    one_of: usize,
    /// Goes on where an earlier call was broken off.
    #[arg(long)]
    go_on: bool,
    /// Writes the outcome into the table of this file.
    #[arg(long)]
    table: Option<PathBuf>,
    /// Where what was recorded goes.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

const TABLE: Table = Table {
    begin: "<!-- record: filled by `barque-jepsen record --table` -->",
    end: "<!-- end of record -->",
    columns: &["batch", "faults", "calls answered", "without answer", "served again after", "minutes", "outcome"],
};

/// For a run that makes up for kinds of faults that never came.
const MAKING_UP: Duration = Duration::from_mins(2);

/// Calls per second that the batches with nodes or a single kind of fault must reach.
const LEAST_RATE: u64 = 100;

/// Workloads that need neither nodes nor controllers.
const STORE_WORKLOADS: &[Workload] =
    &[Workload::Registers, Workload::Lists, Workload::Append, Workload::Once, Workload::Bank];
/// What each variant of the cluster or the load is put through.
const COMMON_FAULTS: &[Scenario] =
    &[Scenario::KillLeader, Scenario::PauseLeader, Scenario::Halves, Scenario::PowerCut, Scenario::PowerOutage];

/// Faults for the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Batch {
    /// 300 faults of all default kinds.
    Everything,
    /// The power of all masters is cut 100 times.
    PowerOutages,
    /// Data are damaged until masters have found that 200 times.
    Corruptions,
    /// The leader sleeps 50 times, for 1 to 30 seconds.
    Pauses,
    /// Sustained slow disks and long round trips, with availability judged meanwhile.
    Degraded,
    /// 30 faults on five masters, among them the loss of two and of three disks.
    FiveMasters,
    /// 30 faults on two masters and a witness.
    Witness,
    /// 20 faults under objects of up to 1 MiB.
    LargeObjects,
    /// The storage quota is filled twice.
    StorageQuota,
}

/// How a batch is run.
struct Recipe {
    /// All faults that count.
    total: usize,
    /// Faults of one run.
    each: usize,
    /// So many runs at most in one call: some end early, and some faults do not
    /// count.
    runs: u64,
    /// One run takes no longer, whatever happens.
    time: Duration,
    plan: Plan,
}

impl Batch {
    fn name(self) -> &'static str {
        match self {
            Self::Everything => "everything",
            Self::PowerOutages => "power-outages",
            Self::Corruptions => "corruptions",
            Self::Pauses => "pauses",
            Self::Degraded => "degraded",
            Self::FiveMasters => "five-masters",
            Self::Witness => "witness",
            Self::LargeObjects => "large-objects",
            Self::StorageQuota => "storage-quota",
        }
    }

    fn recipe(self) -> Recipe {
        let of = |fault: Scenario, interval, lasting: [u64; 2], writes| Plan {
            faults: Some(vec![fault]),
            tempo: tempo(interval, lasting, 1, writes),
            // What has nothing to do with the store is in the first batch.
            docker: 0,
            least_rate: LEAST_RATE,
            ..Plan::default()
        };
        // These batches are slow by design. Instead of a rate, each fault waits for writes.
        let store_only = |faults: &[Scenario]| Plan {
            faults: Some(faults.to_vec()),
            workloads: Some(STORE_WORKLOADS.to_vec()),
            tempo: tempo(1400, [300, 2000], 2, 30),
            nodes: 0,
            docker: 0,
            least_rate: 0,
            ..Plan::default()
        };
        let common_and = |more: &[Scenario]| store_only(&[COMMON_FAULTS, more].concat());
        let one_run = |total, plan| Recipe { total, each: total, runs: 3, time: Duration::from_mins(4), plan };
        match self {
            Self::Everything => Recipe {
                total: 300,
                each: 100,
                runs: 8,
                time: Duration::from_mins(6),
                plan: Plan {
                    tempo: tempo(1400, [300, 3000], usize::MAX, 0),
                    least_rate: LEAST_RATE,
                    ..Plan::default()
                },
            },
            Self::PowerOutages => Recipe {
                total: 100,
                each: 50,
                runs: 6,
                time: Duration::from_mins(6),
                plan: of(Scenario::PowerOutage, 1000, [50, 300], 200),
            },
            Self::Corruptions => Recipe {
                total: 200,
                each: 60,
                runs: 12,
                time: Duration::from_mins(8),
                // Masters are built anew most of the time. Nodes would only slow that down.
                plan: Plan { nodes: 0, ..of(Scenario::Corrupt, 500, [20, 100], 50) },
            },
            Self::Pauses => Recipe {
                total: 50,
                each: 25,
                runs: 6,
                time: Duration::from_mins(7),
                plan: of(Scenario::PauseLeader, 1000, [1000, 30_000], 50),
            },
            Self::Degraded => one_run(4, store_only(&[Scenario::SustainedSlowDisks, Scenario::LongRoundTrips])),
            Self::FiveMasters => one_run(
                30,
                Plan { masters: 5, ..common_and(&[Scenario::Bridge, Scenario::LostMinority, Scenario::LostMajority]) },
            ),
            Self::Witness => one_run(
                30,
                Plan { witnesses: 1, ..common_and(&[Scenario::LostDisk, Scenario::Replace, Scenario::LostMajority]) },
            ),
            Self::LargeObjects => {
                let workloads = Some([STORE_WORKLOADS, &[Workload::Large]].concat());
                one_run(20, Plan { workloads, ..common_and(&[Scenario::LostDisk, Scenario::SlowLink]) })
            }
            Self::StorageQuota => one_run(2, store_only(&[Scenario::StorageQuota])),
        }
    }
}

fn tempo(interval: u64, lasting: [u64; 2], together: usize, writes: u64) -> Tempo {
    let [shortest, longest] = lasting.map(Duration::from_millis);
    Tempo { interval: Duration::from_millis(interval), shortest, longest, together, writes }
}

/// What all runs of a batch came to.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Total {
    runs: u64,
    faults: usize,
    kinds: BTreeMap<String, usize>,
    seconds: u64,
    answered: u64,
    unknown: u64,
    recovered_ms: u64,
    longest_gap_ms: Option<u64>,
    damages: usize,
    /// What became of flipped bits.
    flips: BTreeMap<String, usize>,
    containers: usize,
    /// Kinds of violations, and how often.
    violations: BTreeMap<String, usize>,
    /// Runs that did not come to a verdict.
    broken: usize,
    /// Where to look for what went wrong.
    suspects: Vec<PathBuf>,
    took: Duration,
}

impl Total {
    fn add(&mut self, summary: &Summary) {
        for violation in &summary.violations {
            *self.violations.entry(violation.kind.to_owned()).or_default() += 1;
        }
        if summary.broken.is_some() {
            self.broken += 1;
            return;
        }
        self.faults += summary.faults;
        for (kind, count) in &summary.kinds {
            *self.kinds.entry(kind.clone()).or_default() += count;
        }
        self.seconds += summary.seconds;
        self.answered += summary.answered;
        self.unknown += summary.unknown;
        self.recovered_ms = self.recovered_ms.max(summary.recovered_ms);
        self.longest_gap_ms = self.longest_gap_ms.max(summary.longest_gap_ms);
        self.damages += summary.damages;
        for (fate, count) in &summary.flips {
            *self.flips.entry((*fate).to_owned()).or_default() += count;
        }
        self.containers += summary.containers;
    }

    /// Faults that count. Damage that nobody had to notice proves nothing.
    fn counted(&self, batch: Batch) -> usize {
        match batch {
            Batch::Corruptions => self.flips.get(REPORTED).copied().unwrap_or(0),
            _ => self.faults,
        }
    }

    /// Kinds of faults that should have come and did not.
    fn missing(&self, batch: Batch) -> Vec<Scenario> {
        let all = batch.recipe().plan.faults.unwrap_or_else(Scenario::defaults);
        all.into_iter().filter(|fault| !self.kinds.contains_key(&fault.name())).collect()
    }

    /// Whether there were enough faults, and of each kind. A rehearsal has too few
    /// to have them all.
    fn is_complete(&self, batch: Batch, wanted: usize) -> bool {
        self.counted(batch) >= wanted && (wanted < batch.recipe().total || self.missing(batch).is_empty())
    }

    fn rate(&self) -> u64 {
        self.answered / self.seconds.max(1)
    }

    /// Whether the batch proves what it is for.
    fn is_good(&self, batch: Batch, wanted: usize) -> bool {
        self.violations.is_empty()
            && self.broken == 0
            && self.rate() >= batch.recipe().plan.least_rate
            && self.is_complete(batch, wanted)
    }

    fn row(&self, batch: Batch, wanted: usize) -> String {
        let mut outcome = Vec::new();
        if self.violations.is_empty() {
            outcome.push("no violation".to_owned());
        }
        outcome.extend(self.violations.iter().map(|(kind, count)| format!("**{count} {kind}**")));
        if self.broken > 0 {
            outcome.push(format!("**{} runs without a verdict**", self.broken));
        }
        let least_rate = batch.recipe().plan.least_rate;
        if self.rate() < least_rate {
            outcome.push(format!("**void: fewer than {least_rate} calls a second**"));
        }
        let missing: Vec<_> = self.missing(batch).into_iter().map(Scenario::name).collect();
        if !missing.is_empty() {
            outcome.push(format!("**never came: {}**", missing.join(", ")));
        }
        if let Some(gap) = self.longest_gap_ms {
            outcome.push(format!("longest gap in service, with failover: {:.1} s", gap as f64 / 1000.0));
        }
        let mut harmless = self.flips.clone();
        harmless.remove(REPORTED);
        if !harmless.is_empty() {
            outcome.push(format!("flipped bits that did no harm: {}", verdict::fates(&harmless)));
        }
        if self.damages > 0 {
            outcome.push(format!("damaged data were reported {} times", self.damages));
        }
        if self.containers > 0 {
            outcome.push(format!("{} containers held identities", self.containers));
        }
        let kinds = if self.kinds.len() > 1 { format!(" of {} kinds", self.kinds.len()) } else { String::new() };
        let counted = self.counted(batch);
        let found = if batch == Batch::Corruptions { " found by masters" } else { "" };
        let short = if counted < wanted { format!(" (**of {wanted}**)") } else { String::new() };
        format!(
            "| `{}` | {counted}{found}{kinds}{short} | {} ({}/s) | {} | {:.1} s at most | {:.0} | {} |",
            batch.name(),
            self.answered,
            self.rate(),
            self.unknown,
            self.recovered_ms as f64 / 1000.0,
            self.took.as_secs_f64() / 60.0,
            outcome.join("; ")
        )
    }
}

impl Options {
    /// Where it is written down what a batch has come to so far.
    fn notes(&self, batch: Batch) -> PathBuf {
        self.store.join(format!("record-{}.json", batch.name()))
    }

    /// What an earlier call has left of a batch, if this one is to go on with it.
    fn earlier(&self, batch: Batch) -> Harness<Total> {
        match std::fs::read(self.notes(batch)) {
            Ok(notes) if self.go_on => Ok(serde_json::from_slice(&notes)?),
            _ => Ok(Total::default()),
        }
    }
}

/// Runs a batch once more; whether another run may be needed.
async fn run(batch: Batch, total: &mut Total, wanted: usize, options: &Options) -> bool {
    if total.is_complete(batch, wanted) {
        return false;
    }
    let Recipe { each, time, plan, .. } = batch.recipe();
    let left = wanted.saturating_sub(total.counted(batch));
    let (count, time, plan) = if left == 0 {
        let missing = total.missing(batch);
        println!("== {}: {missing:?} are still to come", batch.name());
        (2 * missing.len(), MAKING_UP, Plan { faults: Some(missing), ..plan })
    } else {
        println!("== {}: {left} of {wanted} faults are to come", batch.name());
        // Of flipped bits many do no harm.
        (each.min(if batch == Batch::Corruptions { 2 * left } else { left }), time, plan)
    };
    let began = Instant::now();
    let seed = options.seed + total.runs;
    // A batch counts the faults of all its runs together.
    let plan = Plan { seed, count: Some(count), least_faults: Some(0), time, clients: options.clients, ..plan };
    let mut more = true;
    match run::recorded(&plan, &options.store).await {
        Ok((summary, store)) => {
            verdict::print(&summary, &store);
            if summary.broken.is_some() || !summary.violations.is_empty() {
                total.suspects.push(store);
            } else {
                // Where hardly any fault could begin, the next run would be no better.
                more = summary.faults * 10 >= count;
            }
            total.add(&summary);
        }
        Err(error) => {
            println!("NO VERDICT: {error}");
            total.broken += 1;
        }
    }
    total.runs += 1;
    total.took += began.elapsed();
    more && !total.is_complete(batch, wanted)
}

/// Runs batches, one after the other; true if all are good. What there is so far
/// is written down after each run.
///
/// # Errors
/// When the outcome cannot be written, or an earlier one not be read.
pub async fn keep(options: &Options) -> Harness<bool> {
    std::fs::create_dir_all(&options.store)?;
    let all = Batch::value_variants();
    let chosen = if options.batches.is_empty() { all } else { &options.batches[..] };
    let names: Vec<_> = all.iter().map(|batch| batch.name()).collect();
    if let Some(path) = &options.table {
        // Nobody wants to hear after the first run that there is no such table.
        TABLE.write(path, &names, &[])?;
    }
    let (mut rows, mut good) = (Vec::new(), true);
    for (place, batch) in chosen.iter().enumerate() {
        let wanted = batch.recipe().total.div_ceil(options.one_of.max(1));
        let mut total = options.earlier(*batch)?;
        for _ in 0..batch.recipe().runs {
            let more = run(*batch, &mut total, wanted, options).await;
            std::fs::write(options.notes(*batch), serde_json::to_vec_pretty(&total)?)?;
            rows.truncate(place);
            rows.push((batch.name(), total.row(*batch, wanted)));
            if let Some(path) = &options.table {
                TABLE.write(path, &names, &rows)?;
            }
            let so_far = TABLE.of(rows.iter().map(|(_, row)| row.as_str()));
            std::fs::write(options.store.join("record.md"), &so_far)?;
            println!("{so_far}");
            if !more {
                break;
            }
        }
        for store in &total.suspects {
            println!("{}: see {}", batch.name(), store.display());
        }
        good &= total.is_good(*batch, wanted);
    }
    Ok(good)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_of_everything_is_not_complete_while_a_kind_never_came() {
        let kinds = Scenario::value_variants().iter().map(|fault| (fault.name(), 1)).collect();
        let mut total = Total { faults: 300, kinds, ..Total::default() };
        assert!(total.is_complete(Batch::Everything, 300));
        total.kinds.remove(&Scenario::Exile.name());
        assert_eq!(total.missing(Batch::Everything), [Scenario::Exile]);
        assert!(!total.is_complete(Batch::Everything, 300));
        assert!(total.is_complete(Batch::Everything, 30), "a rehearsal");
    }

    #[test]
    fn a_batch_that_was_broken_off_goes_on_only_if_asked_to() {
        let store = tempfile::tempdir().unwrap();
        let options = |go_on: bool| Options {
            batches: Vec::new(),
            seed: 1,
            clients: 4,
            one_of: 1,
            go_on,
            table: None,
            store: store.path().to_owned(),
        };
        assert_eq!(options(true).earlier(Batch::Pauses).unwrap(), Total::default(), "nothing was broken off");
        let flips = BTreeMap::from([(REPORTED.to_owned(), 3), ("in what nobody reads".to_owned(), 2)]);
        let total = Total { runs: 2, faults: 5, flips, took: Duration::from_secs(90), ..Total::default() };
        std::fs::write(options(true).notes(Batch::Corruptions), serde_json::to_vec(&total).unwrap()).unwrap();
        let earlier = options(true).earlier(Batch::Corruptions).unwrap();
        assert_eq!((earlier.counted(Batch::Corruptions), &earlier), (3, &total));
        assert_eq!(options(false).earlier(Batch::Corruptions).unwrap(), Total::default());
    }
}
