//! What is measured for each target, at which size, and what it is held against.
//! All data lie in the system's temporary directory (`TMPDIR`), on one disk.

use std::time::Duration;

use barque_tests::{Cluster, Options, process};
use http::Method;
use http::header::CONTENT_ENCODING;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::table::{Row, Verdict};
use super::{Plan, Rows};
use crate::kube::{self, Operation, Targets};
use crate::report::{Medians, Report, add_samples};
use crate::work::Usage;
use crate::{all, bulk, etcd, inside, memory, nodes, overload, probe, readers, schedule, store, watch, watchers};

/// Bytes of a value.
const BYTES: usize = 1024;
/// Clients of a full load.
const CLIENTS: usize = 64;
/// Aims are in powers of ten, measurements in powers of two.
const MB_PER_MIB: f64 = 1.048_576;
/// For how long idle masters are watched.
const IDLE: Duration = Duration::from_secs(10);
/// The aim of several clauses.
const TENFOLD: &str = "≥ 10 × kube-apiserver";

/// The number at a place (a JSON pointer) of a result.
fn number(result: &Value, pointer: &str) -> Result<f64, String> {
    result.pointer(pointer).and_then(Value::as_f64).ok_or_else(|| format!("no {pointer} in {result}"))
}

/// A run with errors is no result.
fn faultless(errors: u64) -> Result<(), String> {
    if errors == 0 { Ok(()) } else { Err(format!("{errors} requests failed")) }
}

/// Runs `barque-paths` and reports its lines, which it returns as an array.
async fn from_inside(arguments: &[&str], report: &mut Report) -> Result<Value, String> {
    let lines = inside::run(arguments).await?;
    for line in &lines {
        report.line(&line.to_string());
    }
    let lines = Value::Array(lines);
    report.add(&format!("paths {}", arguments[0]), lines.clone());
    Ok(lines)
}

/// An operation at full load, in turns with etcd where that has the like.
async fn rate(
    plan: &Plan,
    targets: &Targets,
    operation: Operation,
    whom: &str,
    report: &mut Report,
) -> Result<(Row, Medians), String> {
    let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
    let compared = operation != Operation::Patch && etcd::available();
    let members = if compared { Some(etcd::Members::start(directory.path()).await?) } else { None };
    let both = all::turns(plan.time(), plan.rounds(), targets, members.as_ref(), operation, CLIENTS, report).await?;
    let ours = both.barque;
    faultless(ours.errors + both.etcd.map_or(0, |etcd| etcd.errors))?;
    let ratio = both.etcd.map(|etcd| format!(", {:.2} × bare etcd", ours.per_second / etcd.per_second));
    let measured = format!("{:.0}/s, p99 {:.1} ms{}", ours.per_second, ours.p99_ms, ratio.unwrap_or_default());
    Ok((Row::new(&format!("{} of {whom}", both.name), TENFOLD, &measured, Verdict::NeedsKubernetes), ours))
}

pub async fn writes(plan: &Plan, report: &mut Report) -> Rows {
    let cluster = Cluster::start(Options::default()).await;
    let targets = Targets::of(&cluster).ordinary().await?;
    let mut rows = Vec::new();
    for operation in [Operation::Create, Operation::Patch] {
        let (row, medians) = rate(plan, &targets, operation, "all masters", report).await?;
        rows.extend([row, Row::at_most(&format!("{}, p99", operation.name()), 30.0, medians.p99_ms, "ms")]);
    }
    Ok(rows)
}

/// From the record, against which `make instructions` holds the code.
pub async fn instructions() -> Rows {
    const RECORD: &str = include_str!("../../paths/instructions.txt");
    let row = |path: &str| -> Result<Row, String> {
        let count = RECORD.lines().find_map(|line| line.strip_prefix(path)?.strip_prefix(' '));
        let count = count.ok_or_else(|| format!("no instructions of {path} are recorded"))?;
        let clause = format!("instructions of a {path}, without TLS, sockets, Raft and disk");
        Ok(Row::new(&clause, "told", &format!("{}, as recorded", count.trim()), Verdict::Shown))
    };
    Ok(vec![row("create")?, row("patch")?])
}

pub async fn many_writers(plan: &Plan, report: &mut Report) -> Rows {
    store::run(&[512], plan.time(), plan.rounds(), &std::env::temp_dir(), report).await?;
    let ratio = report.last("store")["ratio_to_etcd"].as_f64().ok_or("there is no etcd, or puts into it failed")?;
    Ok(vec![Row::at_least("the store alone, 512 writers", 5.0, ratio, "× etcd")])
}

pub async fn one_writer(plan: &Plan, report: &mut Report) -> Rows {
    let directory = std::env::temp_dir();
    let probed = probe::run(&directory, BYTES, plan.time()).await?;
    report.line(&probed.to_string());
    report.add("probe", json!(probed));
    store::run(&[1], plan.time(), plan.rounds(), &directory, report).await?;
    let (leader, follower) =
        (number(report.last("store"), "/p50_us")?, number(report.last("store"), "/follower_p50_us")?);
    let alone = (probed.fsync_p50_us + probed.round_trip_p50_us) as f64;
    let unit = "× (fsync + round trip)";
    let shown = |clause: &str, ratio: f64| Row::new(clause, "–", &format!("{ratio:.2} {unit}"), Verdict::Shown);
    Ok(vec![
        Row::at_most("the store alone, median latency of one writer on the leader", 1.5, leader / alone, unit),
        shown("one writer on a follower", follower / alone),
        shown("three threads that only send and sync", probed.bare_commit_p50_us as f64 / alone),
        shown("the same if they overwrite their files", probed.bare_commit_in_place_p50_us as f64 / alone),
    ])
}

pub async fn reads(plan: &Plan, report: &mut Report) -> Rows {
    let cluster = Cluster::start(Options::default()).await;
    let targets = Targets::of(&cluster).ordinary().await?;
    let follower = Targets::among(&cluster, &[cluster.follower().await]).ordinary().await?;
    let (of_all, _) = rate(plan, &targets, Operation::Get, "all masters", report).await?;
    let (of_one, _) = rate(plan, &follower, Operation::Get, "one follower", report).await?;

    // A reader and a writer on each master: syncs without a pause, and no queue for the processors.
    let (clients, time) = (targets.len(), plan.time());
    let read = kube::stage(&targets, Operation::Get, BYTES).await?;
    let (mut alone, mut beside, mut written) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..plan.rounds() {
        alone.push(kube::load(&targets, &read, Operation::Get, clients, time, BYTES).await);
        let (gets, creates) = tokio::join!(
            kube::load(&targets, &read, Operation::Get, clients, time, BYTES),
            kube::measure(&targets, Operation::Create, clients, time, BYTES),
        );
        beside.push(gets);
        written.push(creates?);
    }
    let alone = add_samples(report, "get alone", clients, &alone);
    let beside = add_samples(report, "get beside", clients, &beside);
    let written = add_samples(report, "create beside", clients, &written);
    faultless(alone.errors + beside.errors + written.errors)?;
    let waited = (beside.p99_ms - alone.p99_ms) / written.p99_ms;
    Ok(vec![of_all, of_one, Row::at_most("what writes add to the p99 of gets", 1.0, waited, "× a write's p99")])
}

pub async fn plain_lists(plan: &Plan, report: &mut Report) -> Rows {
    let lines = from_inside(&["list", "5000", &plan.time().as_secs().to_string()], report).await?;
    let mut rows = Vec::new();
    for line in lines.as_array().into_iter().flatten() {
        let clause = format!("list from one core without TLS, {}", line["form"].as_str().unwrap_or_default());
        rows.push(Row::at_least(&clause, 1.0, number(line, "/bytes_per_second")? / 1e9, "GB/s"));
    }
    Ok(rows)
}

pub async fn lists(plan: &Plan, report: &mut Report) -> Rows {
    bulk::run(5_000, BYTES, &[16], plan.time(), report).await?;
    let result = report.last("bulk list");
    faultless(number(result, "/sample/errors")? as u64)?;
    let measured = format!("{:.0} MB/s", number(result, "/sample/per_second")? * number(result, "/mib")? * MB_PER_MIB);
    Ok(vec![Row::new("16 lists of 5,000 objects over TLS", TENFOLD, &measured, Verdict::NeedsKubernetes)])
}

pub async fn slow_list(plan: &Plan, report: &mut Report) -> Rows {
    const PODS: usize = 150_000;
    let pods = plan.size(PODS);
    let mut rows = Vec::new();
    for result in readers::run(pods, readers::Listed::Pods, 1).await? {
        report.line(&result.to_string());
        report.add("slow readers", json!(result));
        let extra = (result.most_mib - result.before_mib) * MB_PER_MIB;
        let row = Row::at_most("memory for a list of 150,000 Pods (JSON) that is not read", 16.0, extra, "MB");
        rows.push(row.sized(pods, PODS, "Pods"));
        let clause = format!("the same after {} patches of them, beyond a follower without the reader", result.patches);
        let extra = (result.grown_mib - result.other_grown_mib) * MB_PER_MIB;
        rows.push(Row::at_most(&clause, 16.0, extra, "MB").sized(pods, PODS, "Pods"));
    }
    Ok(rows)
}

pub async fn gzip() -> Rows {
    let cluster = Cluster::start(Options::default()).await;
    let targets = Targets::of(&cluster);
    // Large enough to be compressed.
    let path = kube::stage(&targets, Operation::List, BYTES).await?;
    let list = || targets.client(0).request(Method::GET, &path);
    let plain = list().send().await.map_err(|error| error.to_string())?;
    let asked = list().header("accept-encoding", "gzip").send().await.map_err(|error| error.to_string())?;
    faultless(u64::from(plain.status != 200) + u64::from(asked.status != 200))?;
    let is_plain = !plain.headers.contains_key(CONTENT_ENCODING) && plain.body.starts_with(b"{");
    let is_gzip = asked.headers.get(CONTENT_ENCODING).is_some_and(|encoding| encoding == "gzip")
        && asked.body.starts_with(b"\x1f\x8b");
    let measured = format!("a list of {} bytes, {} if asked for", plain.body.len(), asked.body.len());
    let verdict = if is_plain && is_gzip { Verdict::Met } else { Verdict::NotMet };
    Ok(vec![Row::new("gzip", "only if asked for", &measured, verdict)])
}

pub async fn idle_watchers(plan: &Plan, report: &mut Report) -> Rows {
    const WATCHERS: usize = 10_000;
    /// "Independent" is taken to mean no more than runs differ by.
    const SAME: f64 = 1.1;
    /// Watches on one HTTP/2 connection.
    const SHARING: usize = 100;
    let count = plan.size(WATCHERS);
    let megabytes = |result: &Value| -> Result<f64, String> {
        faultless((number(result, "/with/errors")? + number(result, "/without/errors")?) as u64)?;
        Ok(number(result, "/kib_each")? * count as f64 / 1024.0 * MB_PER_MIB)
    };
    watchers::run(count, 0, plan.time(), report).await?;
    let result = report.last("idle watchers");
    let apart = megabytes(result)?;
    let ratio = number(result, "/with/cost/processor_us")? / number(result, "/without/cost/processor_us")?;
    watchers::run(count, SHARING, plan.time(), report).await?;
    let together = megabytes(report.last("idle watchers"))?;
    let rows = [
        Row::at_most("memory of all masters for 10,000 idle watchers, each with its connection", 200.0, apart, "MB"),
        Row::at_most("the same with 100 on each HTTP/2 connection", 200.0, together, "MB"),
        Row::at_most("processor time of a write that none of them matches", SAME, ratio, "× without them"),
    ];
    Ok(rows.into_iter().map(|row| row.sized(count, WATCHERS, "watchers")).collect())
}

pub async fn fan_out(plan: &Plan, report: &mut Report) -> Rows {
    const WRITES: usize = 1_000;
    let count = plan.size(WRITES);
    let lines = from_inside(&["fan-out", "1000", &count.to_string()], report).await?;
    let deliveries = number(&lines, "/0/deliveries_per_second")?;
    let row = Row::at_least("1,000 watchers × 1,000 writes in one process", 500_000.0, deliveries, "deliveries/s");
    Ok(vec![row.sized(count, WRITES, "writes")])
}

pub async fn busy_watchers(plan: &Plan, report: &mut Report) -> Rows {
    let cluster = Cluster::start(Options::default()).await;
    // Few writes are watched, so all rounds are taken in one piece.
    let time = plan.time() * plan.rounds() as u32;
    let result = watch::run(&Targets::of(&cluster), 100, 100, CLIENTS, time, BYTES).await?;
    report.line(&result.to_string());
    report.add("watch", json!(result));
    faultless(result.load.as_ref().map_or(0, |load| load.errors))?;
    if result.missing != 0 {
        return Err(format!("{} events are missing", result.missing));
    }
    let clause = "from sending a write to 100 watchers, p99, while 64 clients create elsewhere";
    Ok(vec![
        Row::at_most(clause, 20.0, result.p99_ms, "ms"),
        Row::at_most("the same from the write's answer on (0 if earlier)", 20.0, result.after_answer_p99_ms, "ms"),
    ])
}

pub async fn placements(plan: &Plan, report: &mut Report) -> Rows {
    const PODS: usize = 5_000;
    const NODES: usize = 1_000;
    let (pods, nodes) = (plan.size(PODS), plan.size(NODES));
    let mut rows = Vec::new();
    for result in schedule::local(pods as u32, nodes as u32, 1, None).await? {
        report.line(&result.to_string());
        report.add("schedule", json!([result]));
        // That an agent has got a Pod shows no sooner than in its status.
        for (until, seconds) in [("bound", result.bound_s), ("reported as running", result.running_s)] {
            let clause = format!("5,000 Pods onto 1,000 nodes, until {until}");
            let row = Row::at_least(&clause, 5_000.0, pods as f64 / seconds, "Pods/s");
            rows.push(row.sized(pods, PODS, "Pods").sized(nodes, NODES, "nodes"));
        }
    }
    Ok(rows)
}

pub async fn decisions(plan: &Plan, report: &mut Report) -> Rows {
    const NODES: usize = 5_000;
    let nodes = plan.size(NODES);
    let lines = from_inside(&["schedule", &(2 * nodes).to_string(), &nodes.to_string()], report).await?;
    let mut rows = Vec::new();
    for line in lines.as_array().into_iter().flatten() {
        let Some(arrival) = line["arrival"].as_str() else { continue };
        if line["placed"] != line["pods"] {
            return Err(format!("not all Pods have a place: {line}"));
        }
        let kind = line["kind"].as_str().unwrap_or_default();
        let aim = if kind == "plain" { 100_000.0 } else { 10_000.0 };
        let clause = format!("decisions on 5,000 nodes, Pods alike in groups of 500 that come {arrival}: {kind}");
        let row = Row::at_least(&clause, aim, number(line, "/per_processor_second")?, "a second of one core");
        rows.push(row.sized(nodes, NODES, "nodes"));
    }
    Ok(rows)
}

pub async fn quiet_nodes(plan: &Plan, report: &mut Report) -> Rows {
    const NODES: usize = 10_000;
    const PODS: usize = 100_000;
    let (count, pods) = (plan.size(NODES), if plan.large { plan.size(PODS) } else { 0 });
    nodes::run(count as u32, pods, nodes::SHARING, report).await?;
    let result = report.last("nodes");
    let busy = number(result, "/leader_cores")? * 100.0;
    let seconds = number(result, "/take_over_s")?;
    // An election and the new Pod need a few, however many nodes there are.
    let each = number(result, "/writes_at_take_over")? / count as f64;
    let quiet = Row::at_most(
        "all work of the leader of 10,000 nodes, 100 on a connection, with 100,000 Pods",
        5.0,
        busy,
        "% of a core",
    );
    let rows = [
        quiet,
        Row::at_most("10,000 nodes: from kill -9 of the leader until a new Pod is bound", 1.0, seconds, "s"),
        Row::at_most("writes at that take-over", 0.01, each, "for each node"),
    ];
    Ok(rows.into_iter().map(|row| row.sized(pods, PODS, "Pods").sized(count, NODES, "nodes")).collect())
}

pub async fn most_nodes(plan: &Plan, report: &mut Report) -> Rows {
    const NODES: usize = 100_000;
    let row = |measured: &str, verdict| Row::new("100,000 nodes", "they run", measured, verdict);
    if !plan.large {
        return Ok(vec![row("only with `--large`", Verdict::NotMeasured)]);
    }
    let count = plan.size(NODES);
    nodes::run(count as u32, 0, nodes::SHARING, report).await?;
    let (joined, cores) = (number(report.last("nodes"), "/joined_s")?, number(report.last("nodes"), "/leader_cores")?);
    let measured =
        format!("Ready after {joined:.0} s, Pods are bound, the leader takes {cores:.2} cores at a reduced rate");
    Ok(vec![row(&measured, Verdict::Met).sized(count, NODES, "nodes")])
}

pub async fn objects(plan: &Plan, report: &mut Report) -> Rows {
    const OBJECTS: usize = 1_000_000;
    let count = plan.size(OBJECTS);
    let lines = from_inside(&["size", &count.to_string()], report).await?;
    let mib = number(&lines, "/0/resident_mib")?.max(number(&lines, "/1/resident_mib")?);
    let slower = number(&lines, "/0/p99_us_during_snapshot")? / number(&lines, "/0/p99_us")?;
    let rows = [
        Row::at_most("memory of a lone replica with 1,000,000 objects", 2.0, mib * MB_PER_MIB / 1e3, "GB"),
        Row::at_most("its start from disk to linearizable reads", 10.0, number(&lines, "/1/start_seconds")?, "s"),
        Row::at_most("p99 of its writes in the seconds after a snapshot begins", 2.0, slower, "× without"),
    ];
    Ok(rows.into_iter().map(|row| row.sized(count, OBJECTS, "objects")).collect())
}

pub async fn week(plan: &Plan, report: &mut Report) -> Rows {
    const WHOLE: usize = 100;
    let percent = plan.size(WHOLE);
    let lines = from_inside(&["week", &percent.to_string()], report).await?;
    let start = format!("{:.2} s", number(&lines, "/8/start_seconds")?);
    let rows = [
        steady(&lines, "log_mib", "the log on disk")?,
        steady(&lines, "state_mib", "state and snapshots on disk")?,
        steady(&lines, "resident_mib", "memory")?,
        Row::new("start from disk after that week", "–", &start, Verdict::Shown),
    ];
    Ok(rows.into_iter().map(|row| row.sized(percent, WHOLE, "% of the cluster and of the bounds")).collect())
}

/// Holds the last two days of a week against the two after the first, on which
/// histories and caches fill.
fn steady(days: &Value, figure: &str, what: &str) -> Result<Row, String> {
    /// Peaks differ by how far compactions are behind. What grows evenly from
    /// nothing comes to 7/3.
    const STEADY: f64 = 1.25;
    let peak = |day: usize| number(days, &format!("/{}/{figure}", day - 1));
    let (early, late) = (peak(2)?.max(peak(3)?), peak(6)?.max(peak(7)?));
    let clause = format!("a week of writes to a lone replica, {what}: peak of days 6 and 7");
    let mut row = Row::at_most(&clause, STEADY, late / early, "× days 2 and 3");
    row.measured.push_str(&format!(" ({:.0} MB)", late * MB_PER_MIB));
    Ok(row)
}

pub async fn idle_masters(report: &mut Report) -> Rows {
    let cluster = Cluster::start(Options::default()).await;
    let mib = memory::settled(&cluster).await;
    let tell_dev = |signal| process::signal(cluster.dev_pid(), signal).then_some(()).ok_or("barque dev has ended");
    // `barque dev` asks every master four times a second how it is.
    tell_dev(Signal::SIGSTOP)?;
    let before: Vec<(u32, Usage)> = Targets::of(&cluster).pids().iter().map(|pid| (*pid, Usage::of(&[*pid]))).collect();
    tokio::time::sleep(IDLE).await;
    let percent: Vec<f64> = before
        .iter()
        .map(|(pid, before)| Usage::of(&[*pid]).since(before, 1).processor_us / 1e4 / IDLE.as_secs_f64())
        .collect();
    tell_dev(Signal::SIGCONT)?;
    report.line(&format!("idle masters   {} MiB, {percent:.1?} % of a core", memory::list(&mib)));
    report.add("idle masters", json!({"mib": mib, "percent_of_a_core": percent}));
    let most = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
    Ok(vec![
        Row::at_most("memory of the largest idle master", 60.0, most(&mib) * MB_PER_MIB, "MB"),
        Row::at_most("work of the busiest idle master", 1.0, most(&percent), "% of a core"),
    ])
}

pub async fn overloaded(plan: &Plan, report: &mut Report) -> Rows {
    overload::run(plan.time(), plan.rounds(), report).await?;
    let result = report.last("overload");
    let (peak, times) = (number(result, "/peak")?, number(result, "/of_peak/offered")?);
    let (refused, failed) = (number(result, "/of_peak/refused")?, number(result, "/failed")?);
    let waiting = number(result, "/of_peak/unanswered")?;
    let load = format!(
        "{times:.1} × {peak:.0}/s, the masters on one core; turned away: {refused:.1} × that peak, left waiting: \
         {waiting:.1} ×; {failed} requests failed"
    );
    let (most, before) = (number(result, "/most_mib")? * MB_PER_MIB, number(result, "/before_mib")? * MB_PER_MIB);
    let largest = format!("{most:.0} MB at most, with all that was created; {before:.0} MB before");
    let done = number(result, "/of_peak/done")?;
    let goodput = Row::at_least("goodput meanwhile", 80.0, done * 100.0, "% of the peak");
    let of_best = format!("{:.0} %", number(result, "/done_of_best")? * 100.0);
    Ok(vec![
        Row::new("creates offered", "10 × the peak", &load, Verdict::Shown),
        // What waits in a socket costs a master nothing.
        goodput.sized((done + refused).round() as usize, overload::TIMES, "× the peak answered"),
        Row::new("the same, of the best rate while the store was new", "–", &of_best, Verdict::Shown),
        Row::at_most("leadership meanwhile", 0.0, number(result, "/elections")?, "elections"),
        Row::at_most("agents meanwhile", 0.0, number(result, "/sessions_opened")?, "sessions opened anew"),
        Row::new("memory of the largest master meanwhile", "bounded", &largest, Verdict::Shown),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_record_has_the_instructions_that_are_shown() {
        for row in instructions().await.unwrap() {
            assert!(row.measured.strip_suffix(", as recorded").unwrap().parse::<u64>().is_ok(), "{row}");
        }
    }

    #[test]
    fn a_week_is_steady_if_its_peaks_do_not_rise_after_the_first_day() {
        let verdict = |peaks: [u32; 7]| {
            let days = json!(peaks.map(|mib| json!({"mib": mib})));
            steady(&days, "mib", "a disk").unwrap().verdict
        };
        assert_eq!(verdict([10, 90, 100, 95, 100, 110, 90]), Verdict::Met);
        assert_eq!(verdict([500, 100, 110, 120, 130, 140, 150]), Verdict::NotMet);
        assert_eq!(verdict([0; 7]), Verdict::NotMet, "nothing was found on the disk");
    }
}
