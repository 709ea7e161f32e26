//! `barque logs`.

use std::collections::HashMap;

use barque_admin::call::CallError;
use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_process::errors::chain;
use barque_process::{errln, outln, stdout};
use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::Value;

use super::api::seconds;
use super::error::ReleaseError;
use super::objects::{Release, Scope, list, pod_path, text};

/// A longer line is printed in parts.
const MAX_LINE_BYTES: usize = 1 << 20;

/// Arguments of `barque logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    /// A release, or else a service of the current directory's project [default: that project].
    name: Option<String>,
    #[command(flatten)]
    scope: Scope,
    /// Only these workloads or Compose services.
    #[arg(value_name = "WORKLOAD")]
    workloads: Vec<String>,
    /// Keep printing, also for containers that start later.
    #[arg(long, short, conflicts_with = "previous")]
    follow: bool,
    /// Begin with so many lines of each container [default: all].
    #[arg(long, value_name = "LINES")]
    tail: Option<u32>,
    /// Only lines newer than this: a duration such as 10m, or a time such as 2026-01-02T13:00:00Z.
    #[arg(long, value_name = "WHEN", value_parser = since)]
    since: Option<Since>,
    /// Print the logs of the containers that ran before a restart.
    #[arg(long, short)]
    previous: bool,
}

/// The value of `--since`.
#[derive(Debug, Clone, Copy)]
enum Since {
    /// By the node's clock, which also stamps the lines.
    Seconds(u64),
    Time(Timestamp),
}

fn since(text: &str) -> Result<Since, &'static str> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok());
    match days.map_or_else(|| seconds(text), |days| Ok(u64::from(days) * 86_400)) {
        Ok(count @ 1..) => Ok(Since::Seconds(count)),
        _ => text
            .parse()
            .map(Since::Time)
            .map_err(|_| "expected a duration such as 10m, or a time such as 2026-01-02T13:00:00Z"),
    }
}

impl Since {
    fn query(self) -> String {
        match self {
            Self::Seconds(count) => format!("&sinceSeconds={count}"),
            Self::Time(time) => format!("&sinceTime={time}"),
        }
    }
}

/// The log of one run of a container.
struct Log {
    /// Of that run.
    id: String,
    prefix: String,
    path: String,
    is_running: bool,
}

fn logs_of(pod: &Value, previous: bool) -> Vec<Log> {
    let all = || list(pod, "/status/initContainerStatuses").iter().chain(list(pod, "/status/containerStatuses"));
    let (name, is_alone) = (text(pod, "/metadata/name"), all().count() == 1);
    let log = |status: &Value| {
        let has_crashed = status["state"]["waiting"].is_object();
        let id = if previous || has_crashed {
            text(status, "/lastState/terminated/containerID")
        } else {
            text(status, "/containerID")
        };
        let container = text(status, "/name");
        (!id.is_empty()).then(|| Log {
            id: id.to_owned(),
            prefix: if is_alone { name.to_owned() } else { format!("{name}/{container}") },
            path: format!(
                "{}/log?container={container}&timestamps=true&previous={}",
                pod_path(pod),
                previous || has_crashed
            ),
            is_running: status["state"]["running"].is_object(),
        })
    };
    all().filter_map(log).collect()
}

/// Prints the lines after `last`, and moves that on. So a stream that broke can be opened again.
async fn print(remote: &Remote, log: &Log, query: &str, last: &mut Option<Timestamp>) -> Result<(), RemoteError> {
    let (mut response, seen) = match remote.stream_path(&format!("{}{query}", log.path)).await {
        // A rollout has deleted the Pod meanwhile.
        Err(CallError::Refused { code: 404, status, .. }) if status["details"]["kind"] == "pods" => return Ok(()),
        response => (response?, *last),
    };
    let mut show = |line: &[u8]| {
        let line = String::from_utf8_lossy(line);
        let stamped = line.split_once(' ').and_then(|(time, rest)| Some((time.parse::<Timestamp>().ok()?, rest)));
        if stamped.is_none_or(|(time, _)| Some(time) > seen) {
            *last = (*last).max(stamped.map(|(time, _)| time));
            outln!("{} | {}", log.prefix, stamped.map_or(&*line, |(_, rest)| rest).trim_end_matches(['\r', '\n']));
        }
    };
    let mut rest: Vec<u8> = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| remote.broken(error))? {
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            rest.extend_from_slice(piece);
            if rest.ends_with(b"\n") || rest.len() > MAX_LINE_BYTES {
                show(&std::mem::take(&mut rest));
            }
        }
    }
    if !rest.is_empty() {
        show(&rest);
    }
    Ok(())
}

/// What is known of a log that is followed.
#[derive(Clone, PartialEq)]
enum Progress {
    /// It is being read, or has ended.
    Taken,
    /// Its stream has ended at this time, with this error, although its container ran.
    Paused(Option<Timestamp>, Option<String>),
}

async fn follow(args: &LogsArgs, mut pods: Vec<Value>, release: &Release, tail: &str) -> Result<(), ReleaseError> {
    let (mut known, mut streams) = (HashMap::<String, Progress>::new(), FuturesUnordered::new());
    let (remote, mut tail) = (&release.remote, tail);
    let (mut pace, since) = (Pace::slow(), args.since.map(Since::query).unwrap_or_default());
    while stdout::failure().is_none() {
        for log in pods.iter().flat_map(|pod| logs_of(pod, false)) {
            let (mut last, warned) = match known.insert(log.id.clone(), Progress::Taken) {
                Some(Progress::Taken) => continue,
                Some(Progress::Paused(last, warned)) => (last, warned),
                None => (None, None),
            };
            let start =
                last.map_or_else(|| format!("{tail}{since}"), |time| format!("&sinceTime={}", time.strftime("%FT%TZ")));
            streams.push(async move {
                let outcome = print(remote, &log, &format!("&follow={}{start}", log.is_running), &mut last).await;
                let error = outcome.err().map(|error| chain(&error));
                if let Some(why) = error.as_ref().filter(|_| error != warned) {
                    errln!("Warning: {}: {why}", log.prefix);
                }
                let is_open = log.is_running || error.is_some();
                (log.id, if is_open { Progress::Paused(last, error) } else { Progress::Taken })
            });
        }
        tail = "";
        let look = async {
            pace.pause().await;
            let release = release.reopen(&args.scope).await?;
            Ok::<_, ReleaseError>(release.pods(&release.workloads(&args.workloads).await?).await?)
        };
        tokio::pin!(look);
        loop {
            tokio::select! {
                Some((id, progress)) = streams.next() => drop(known.insert(id, progress)),
                found = &mut look => {
                    match found {
                        Ok(found) => pods = found,
                        Err(error) => errln!("Warning: {}; retrying", chain(&error)),
                    }
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Runs the command.
pub async fn run(mut args: LogsArgs) -> Result<(), ReleaseError> {
    let release = match Release::find(&args.scope, args.name.as_deref()).await {
        Err(unknown @ ReleaseError::NoRelease { .. }) if args.name.is_some() => {
            args.workloads.extend(args.name.take());
            match Release::find(&args.scope, None).await {
                Err(ReleaseError::NoProject) => return Err(unknown),
                project => project?,
            }
        }
        named => named?,
    };
    let pods = release.pods(&release.workloads(&args.workloads).await?).await?;
    let tail = args.tail.map(|lines| format!("&tailLines={lines}")).unwrap_or_default();
    if args.follow {
        return follow(&args, pods, &release, &tail).await;
    }
    let query = tail + &args.since.map(Since::query).unwrap_or_default();
    let (logs, mut unread): (Vec<Log>, usize) = (pods.iter().flat_map(|pod| logs_of(pod, args.previous)).collect(), 0);
    for log in &logs {
        if let Err(error) = print(&release.remote, log, &query, &mut None).await {
            errln!("Warning: {}: {}", log.prefix, chain(&error));
            unread += 1;
        }
    }
    if logs.is_empty() {
        errln!("No container has {}.", if args.previous { "restarted" } else { "started" });
    }
    if unread == 0 { Ok(()) } else { Err(ReleaseError::Unread(unread)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_a_duration_or_a_time() {
        for (text, expected) in [
            ("1h30m", Some("&sinceSeconds=5400")),
            ("2026-01-02T13:00:00+01:00", Some("&sinceTime=2026-01-02T12:00:00Z")),
            ("2d", Some("&sinceSeconds=172800")),
            ("0s", None),
            ("yesterday", None),
        ] {
            assert_eq!(since(text).ok().map(Since::query).as_deref(), expected, "{text}");
        }
    }
}
