//! `barque cluster timeline`: what has happened in a period.

use std::error::Error;
use std::time::Duration;

use barque_admin::call::Reply;
use barque_admin::findings::Severity;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::GetTimeline;
use barque_admin::timeline::Entry;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::table::human_duration;
use barque_api::world::{World, format_time};
use barque_process::errln;
use clap::Args;
use serde_json::{Value, json};

use super::ttl;
use crate::cmd::output::{Output, table};
use crate::cmd::remedy::relayed;

const KINDS: [&str; 7] = ["problem", "application", "outage", "leader", "operation", "release", "failover"];
const DEFAULT_PERIOD: Duration = Duration::from_hours(24);

/// Options of `barque cluster timeline`.
#[derive(Debug, Args)]
pub struct TimelineArgs {
    /// Start of the period: an age such as 12h or 7d, or an RFC 3339 time [default: 24 hours before its end].
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// End of the period, in the same form [default: now].
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Show only these kinds of entries.
    #[arg(long, value_delimiter = ',', value_parser = KINDS)]
    kind: Vec<String>,
    /// Show only entries of at least this severity.
    #[arg(long, default_value = "info", value_parser = ["info", "warning", "critical"])]
    severity: String,
}

fn time(text: &str) -> Result<Timestamp, &'static str> {
    time_at(text, World::system().now())
        .ok_or("expected an age such as 30m, 12h or 7d, or a time such as 2027-01-31T22:00:00Z")
}

fn time_at(text: &str, now: Timestamp) -> Option<Timestamp> {
    match ttl::minutes(text) {
        Some(minutes) => now.checked_sub(Duration::from_secs(minutes.checked_mul(60)?)).ok(),
        None => text.parse().ok(),
    }
}

fn row(entry: &Entry) -> Vec<String> {
    let length = match entry.seconds {
        Some(seconds) => human_duration(seconds as i64),
        None if entry.open => "open".to_owned(),
        None => String::new(),
    };
    let cells = [entry.time.clone(), entry.severity.to_string(), entry.kind.to_string(), length, entry.text.clone()];
    cells.map(|cell| cell.replace(char::is_control, " ")).into()
}

pub async fn run(args: TimelineArgs, remote: RemoteArgs, output: Output) -> Result<(), Box<dyn Error>> {
    let since = match args.since {
        Some(since) => since,
        None => {
            args.until.unwrap_or_else(|| World::system().now()).checked_sub(DEFAULT_PERIOD).unwrap_or(Timestamp::MIN)
        }
    };
    let least: Severity = serde_json::from_value(json!(args.severity))?;
    let is_wanted = |entry: &Entry| {
        entry.severity >= least && (args.kind.is_empty() || args.kind.contains(&entry.kind.to_string()))
    };

    let request = GetTimeline { since: format_time(since), until: args.until.map(format_time).unwrap_or_default() };
    let Reply { body, mut json, .. } = Remote::open(&remote)?.call(request).await?;
    if let Some(Value::Array(entries)) = json.get_mut("entries") {
        let mut decoded = body.entries.iter();
        entries.retain(|_| decoded.next().is_some_and(is_wanted));
    }
    let mut rows = vec![["TIME", "SEVERITY", "KIND", "LASTED", "WHAT"].map(str::to_owned).to_vec()];
    rows.extend(body.entries.iter().filter(|entry| is_wanted(entry)).map(row));
    let text = if rows.len() > 1 { table(&rows) } else { "No entries match.".to_owned() };
    output.print(&json, relayed(text.trim_end()));
    for warning in &body.warnings {
        errln!("warning: {}", warning.replace(char::is_control, " "));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_an_age_or_has_its_offset() {
        let now = "2027-01-31T12:00:00Z".parse().unwrap();
        for (text, expected) in [
            ("12h", Some("2027-01-31T00:00:00Z")),
            ("7d", Some("2027-01-24T12:00:00Z")),
            ("2027-01-30T23:00:00+01:00", Some("2027-01-30T22:00:00Z")),
            ("2027-01-30T23:00:00", None),
            ("-1h", None),
            ("4000000000d", None),
            ("yesterday", None),
        ] {
            assert_eq!(time_at(text, now).map(format_time).as_deref(), expected, "{text}");
        }
    }
}
