//! `barque cluster top`: a live table of all masters, made from their metrics.

mod sample;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::IsTerminal;
use std::time::Duration;

use barque_admin::clients::ClusterClient;
use barque_admin::messages::LeadershipReport;
use barque_admin::remote::RemoteArgs;
use barque_admin::routes::GetLeadership;
use barque_process::out;
use clap::Args;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::sample::Sample;
use crate::cmd::output::Output;

/// Clears a terminal and goes to its first line.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Options of `barque cluster top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// URLs of the masters; discovered by default.
    #[arg(long, value_delimiter = ',')]
    pub masters: Vec<String>,
    /// Refresh interval in seconds.
    #[arg(long, default_value_t = 2.0)]
    pub interval: f64,
    /// Print one sample and exit.
    #[arg(long)]
    pub once: bool,
}

/// Runs it.
///
/// # Errors
/// When there is no usable kubeconfig, or no master answers.
pub async fn run(args: TopArgs, remote: RemoteArgs, output: Output) -> Result<(), Box<dyn Error>> {
    let client = ClusterClient::open(&remote)?;
    let interval = Duration::from_secs_f64(args.interval.clamp(0.2, 3_600.0));
    let mut before = look(&client, &args.masters).await?;
    loop {
        tokio::time::sleep(if args.once { interval.min(Duration::from_secs(1)) } else { interval }).await;
        let now = look(&client, &args.masters).await?;
        let text = match output {
            Output::Text => table(&before, &now),
            Output::Json => format!("{}\n", document(&before, &now)),
        };
        let clear = if !args.once && output == Output::Text && std::io::stdout().is_terminal() { CLEAR } else { "" };
        out!("{clear}{text}");
        // Nobody reads any more: that is how such a program ends.
        if barque_process::stdout::failure().is_some() || args.once {
            return Ok(());
        }
        before = now;
    }
}

/// What was seen of the masters at one time.
#[derive(Default)]
struct Look {
    masters: BTreeMap<String, Sample>,
    /// Names and roles of all members, as one master knows them.
    members: Vec<(String, String)>,
    term: u64,
}

/// Asks all masters. A balancer's address answers as one of them.
async fn look(client: &ClusterClient, named: &[String]) -> Result<Look, Box<dyn Error>> {
    let servers = client.masters(named).await;
    let answers = join_all(servers.iter().map(|server| one(client, server))).await;
    let mut look = Look::default();
    let mut failure = None;
    for answer in answers {
        match answer {
            Ok((group, sample)) => {
                if group.term >= look.term {
                    look.term = group.term;
                    look.members = members(&group);
                }
                look.masters.insert(group.answered_by, sample);
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    match failure {
        Some(error) if look.masters.is_empty() => Err(error),
        _ => Ok(look),
    }
}

/// Who answers at an address, and what it measures. Two questions may reach
/// two masters behind a balancer: they go over one connection.
async fn one(client: &ClusterClient, server: &str) -> Result<(LeadershipReport, Sample), Box<dyn Error>> {
    let group = client.call(server, GetLeadership {}).await?.body;
    let page = client.text(server, "/metrics").await?;
    Ok((group, Sample::parse(&page, Instant::now())))
}

fn members(group: &LeadershipReport) -> Vec<(String, String)> {
    group
        .masters
        .iter()
        .map(|master| {
            let text = |key: &str| master[key].as_str().unwrap_or_default().to_owned();
            (text("name"), text("role"))
        })
        .collect()
}

/// Heading, JSON key, and the value between two samples.
type Column = (&'static str, &'static str, fn(&Sample, &Sample) -> Option<String>);

fn rate(before: &Sample, now: &Sample, name: &str) -> Option<String> {
    now.rate(before, name).map(|rate| if rate < 10.0 { format!("{rate:.1}") } else { format!("{rate:.0}") })
}

fn millis(seconds: f64) -> String {
    format!("{:.1}", seconds * 1_000.0)
}

fn whole(value: f64) -> String {
    format!("{value:.0}")
}

const COLUMNS: &[Column] = &[
    ("REQ/S", "requestsPerSecond", |b, n| rate(b, n, "apiserver_request_total")),
    ("5XX/S", "serverErrorsPerSecond", |b, n| rate(b, n, "apiserver_request_total/5").or(Some("0.0".to_owned()))),
    ("REQ-MS", "requestMs", |b, n| n.mean(b, "apiserver_request_duration_seconds").map(millis)),
    ("WRITES/S", "writesPerSecond", |b, n| rate(b, n, "barque_raft_write_duration_seconds_count")),
    ("WRITE-MS", "writeMs", |b, n| n.mean(b, "barque_raft_write_duration_seconds").map(millis)),
    ("SYNC-MS", "syncMs", |b, n| n.mean(b, "barque_raft_log_sync_duration_seconds").map(millis)),
    ("STREAMS", "streams", |_, n| n.get("apiserver_longrunning_requests").map(whole)),
    ("CONNS", "connections", |_, n| n.get("barque_apiserver_connections").map(whole)),
    ("NODES", "nodes", |_, n| n.get("barque_sessions_open").map(whole)),
    ("APPLIED", "applied", |_, n| n.get("barque_raft_next_applied_index").map(whole)),
    ("CPU%", "cpuPercent", |b, n| n.rate(b, "process_cpu_seconds_total").map(|cores| whole(cores * 100.0))),
    ("MEM-MIB", "memoryMib", |_, n| n.get("process_resident_memory_bytes").map(|bytes| whole(bytes / 1_048_576.0))),
];

fn table(before: &Look, now: &Look) -> String {
    let mut rows = vec![
        ["MASTER", "ROLE"]
            .into_iter()
            .chain(COLUMNS.iter().map(|(name, ..)| *name))
            .map(ToOwned::to_owned)
            .collect::<Vec<_>>(),
    ];
    let known: BTreeSet<&String> = now.members.iter().map(|(name, _)| name).chain(now.masters.keys()).collect();
    for name in known {
        let role = now.members.iter().find(|(member, _)| member == name).map_or("?", |(_, role)| role);
        let mut row = vec![name.clone()];
        match now.masters.get(name) {
            Some(sample) => {
                // One that has just appeared has no past yet.
                let past = before.masters.get(name).unwrap_or(sample);
                row.push(role.to_owned());
                row.extend(COLUMNS.iter().map(|(.., show)| show(past, sample).unwrap_or_else(|| "-".to_owned())));
            }
            None => row.push("no response".to_owned()),
        }
        rows.push(row);
    }
    let total = now.masters.values().next().and_then(|sample| sample.get("apiserver_storage_objects")).unwrap_or(0.0);
    let mut text = format!(
        "term {}, {total:.0} objects, {} of {} masters respond\n\n",
        now.term,
        now.masters.len(),
        rows.len() - 1
    );
    let widths: Vec<usize> = (0..rows[0].len())
        .map(|at| rows.iter().filter_map(|row| row.get(at)).map(String::len).max().unwrap_or(0))
        .collect();
    for row in rows {
        let cells: Vec<String> = row
            .iter()
            .zip(&widths)
            .enumerate()
            .map(|(at, (cell, width))| if at < 2 { format!("{cell:<width$}") } else { format!("{cell:>width$}") })
            .collect();
        text.push_str(cells.join("  ").trim_end());
        text.push('\n');
    }
    text
}

/// The table's values as JSON; unknown ones are null.
fn document(before: &Look, now: &Look) -> Value {
    let masters = now.members.iter().map(|(name, role)| {
        let sample = now.masters.get(name);
        let mut master = json!({"name": name, "role": role, "reachable": sample.is_some()});
        for (_, key, show) in COLUMNS {
            let cell = sample.and_then(|sample| show(before.masters.get(name).unwrap_or(sample), sample));
            master[*key] = cell.and_then(|number| number.parse().ok()).unwrap_or_default();
        }
        master
    });
    json!({"term": now.term, "masters": masters.collect::<Vec<_>>()})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_has_a_row_whether_it_answers_or_not() {
        let at = Instant::now();
        let sample = |requests: u32, at| {
            Sample::parse(&format!("apiserver_request_total{{code=\"200\"}} {requests}\nbarque_sessions_open 4\n"), at)
        };
        let members = vec![("m1".to_owned(), "leader".to_owned()), ("m2".to_owned(), "follower".to_owned())];
        let before =
            Look { masters: BTreeMap::from([("m1".to_owned(), sample(10, at))]), members: members.clone(), term: 3 };
        let later = at + Duration::from_secs(2);
        let now = Look { masters: BTreeMap::from([("m1".to_owned(), sample(50, later))]), members, term: 3 };
        let text = table(&before, &now);
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[0], ["term", "3,", "0", "objects,", "1", "of", "2", "masters", "respond"]);
        assert_eq!(lines[2][..3], ["MASTER", "ROLE", "REQ/S"]);
        assert_eq!(lines[3][..3], ["m1", "leader", "20"]);
        assert_eq!(lines[4], ["m2", "no", "response"]);
    }
}
