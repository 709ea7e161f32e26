//! What goes into a bundle. Each response is written at once; only names, versions and failures stay in memory.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::time::Duration;

use barque_admin::call::{CallError, Reply};
use barque_admin::routes::{
    GetFullStatus, GetLeadership, GetMachineReport, GetSupportSettings, GetTimeline, ListOperations, ListSummaries,
    Route,
};
use barque_api::world::{World, format_time};
use barque_process::errors::chain;
use barque_support::summary::RESOURCES;
use barque_support::{Archive, Part, redact};
use futures::StreamExt as _;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::masters::Masters;

/// Machines that are asked at once.
const CONCURRENCY: usize = 8;
/// Of each resource.
const MAX_PAGES: usize = 100;
/// Unpacked. No further machine is asked then.
const MAX_BYTES: u64 = 2 << 30;
const MAX_REASON_CHARS: usize = 500;
/// The two are apart, so that a master whose reads hang leaves time for the logs.
const CLUSTER_TIMEOUT: Duration = Duration::from_mins(5);
const MACHINES_TIMEOUT: Duration = Duration::from_mins(15);

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the bundle reached its time limit")]
    Late,
    #[error("the bundle reached its size limit; narrow it with --node or --since")]
    Full,
}

async fn fetch<R: Route>(
    masters: &Masters,
    deadline: Instant,
    route: impl Fn() -> R,
) -> Result<Reply<R::Response>, FetchError>
where
    R::Response: DeserializeOwned,
{
    if Instant::now() >= deadline {
        return Err(FetchError::Late);
    }
    Ok(timeout_at(deadline, masters.call(route)).await.map_err(|_| FetchError::Late)??)
}

/// Why a file or directory is missing or incomplete, by its path.
pub type Missing = BTreeMap<String, String>;

pub struct Bundle {
    archive: Archive,
    since: Duration,
    versions: BTreeMap<String, String>,
    missing: Missing,
}

impl Bundle {
    pub fn new(archive: Archive, since: Duration) -> Self {
        let versions = BTreeMap::from([("command".to_owned(), env!("CARGO_PKG_VERSION").to_owned())]);
        Self { archive, since, versions, missing: Missing::new() }
    }

    pub fn miss(&mut self, path: &[&str], why: impl Display) {
        let line = |text: String| -> String {
            redact::text(&text).replace(char::is_control, " ").chars().take(MAX_REASON_CHARS).collect()
        };
        self.missing.insert(line(path.join("/")), line(why.to_string()));
    }

    /// Returns the names of the nodes.
    pub async fn add_cluster(&mut self, masters: &Masters) -> io::Result<BTreeSet<String>> {
        let deadline = Instant::now() + CLUSTER_TIMEOUT;
        if masters.status().leader.is_none() {
            self.miss(&["cluster"], "no leader is known, so this is one master's state and may be out of date");
        }
        for member in masters.status().members.iter().filter(|member| !member.version.is_empty()) {
            self.versions.insert(format!("masters/{}", member.name), member.version.clone());
        }
        let mut nodes = BTreeSet::new();
        for resource in RESOURCES {
            self.add_summaries(masters, deadline, resource, &mut nodes).await?;
        }
        let (status, timeline, leadership, operations, settings) = tokio::join!(
            fetch(masters, deadline, || GetFullStatus { full: true, bucket: false }),
            fetch(masters, deadline, || GetTimeline { since: String::new(), until: String::new() }),
            fetch(masters, deadline, || GetLeadership {}),
            fetch(masters, deadline, || ListOperations {}),
            fetch(masters, deadline, || GetSupportSettings {}),
        );
        self.add_reply("status.json", status)?;
        self.add_reply("timeline.json", timeline)?;
        self.add_reply("leadership.json", leadership)?;
        self.add_reply("operations.json", operations)?;
        self.add_reply("settings.json", settings)?;
        Ok(nodes)
    }

    fn add_reply<T>(&mut self, file: &str, reply: Result<Reply<T>, FetchError>) -> io::Result<()> {
        match reply {
            Ok(reply) => self.archive.add_json(&["cluster", file], reply.json)?,
            Err(error) => self.miss(&["cluster", file], chain(&error)),
        }
        Ok(())
    }

    async fn add_summaries(
        &mut self,
        masters: &Masters,
        deadline: Instant,
        resource: &str,
        nodes: &mut BTreeSet<String>,
    ) -> io::Result<()> {
        let (mut after, mut why) = (String::new(), format!("only the first {MAX_PAGES} pages were collected"));
        for number in 1..=MAX_PAGES {
            let reply =
                fetch(masters, deadline, || ListSummaries { resource: resource.to_owned(), after: after.clone() })
                    .await;
            let page = match reply {
                Ok(reply) => reply.body,
                Err(error) => {
                    why = chain(&error);
                    break;
                }
            };
            for node in page.items.iter().filter(|_| resource == "nodes") {
                let Some(name) = node["metadata"]["name"].as_str() else { continue };
                let version = node["status"]["nodeInfo"]["kubeletVersion"].as_str();
                self.versions.extend(version.map(|version| (format!("nodes/{name}"), version.to_owned())));
                nodes.insert(name.to_owned());
            }
            self.archive.add_json(&["cluster", &format!("{resource}-{number}.json")], page.items.into())?;
            let Some(next) = page.next else { return Ok(()) };
            after = next;
        }
        self.miss(&["cluster", resource], why);
        Ok(())
    }

    /// Adds all members and these nodes. Returns whether all have responded.
    pub async fn add_machines(&mut self, masters: &Masters, nodes: &BTreeSet<String>) -> io::Result<bool> {
        let (deadline, seconds) = (Instant::now() + MACHINES_TIMEOUT, self.since.as_secs());
        let members = masters.status().members.iter().map(|member| ("masters", member.name.as_str()));
        let machines = members.chain(nodes.iter().map(|name| ("nodes", name.as_str())));
        let is_full = &Cell::new(false);
        let requests = machines.map(|(kind, name)| async move {
            let route = || GetMachineReport { kind: kind.to_owned(), name: name.to_owned(), since_seconds: seconds };
            let reply = if is_full.get() { Err(FetchError::Full) } else { fetch(masters, deadline, route).await };
            (kind, name, reply.map(|reply| reply.body))
        });
        let (mut reports, mut is_complete) = (futures::stream::iter(requests).buffer_unordered(CONCURRENCY), true);
        while let Some((kind, name, report)) = reports.next().await {
            match report {
                Ok(mut report) => {
                    redact::options(&mut report.options);
                    self.archive.add_json(&[kind, name, "options.json"], report.options)?;
                    self.add_parts(kind, name, report.parts)?;
                    self.versions.insert(format!("{kind}/{name}"), report.version);
                }
                Err(error) => {
                    self.miss(&[kind, name], chain(&error));
                    is_complete = false;
                }
            }
            is_full.set(self.archive.bytes() >= MAX_BYTES);
        }
        Ok(is_complete)
    }

    pub fn add_parts(&mut self, kind: &str, name: &str, parts: Vec<Part>) -> io::Result<()> {
        for part in parts {
            let path = [kind, name, part.name.as_str()];
            if let Some(text) = &part.text {
                self.archive.add_text(&path, text)?;
            }
            if let Some(problem) = &part.problem {
                self.miss(&path, problem);
            }
        }
        Ok(())
    }

    pub fn finish(self, only_nodes: &[String]) -> io::Result<Missing> {
        let Self { mut archive, since, versions, missing } = self;
        let index = json!({
            "time": format_time(World::system().now()), "sinceSeconds": since.as_secs(), "onlyNodes": only_nodes,
            "versions": versions, "missing": missing,
        });
        archive.add_json(&["index.json"], index)?;
        archive.finish()?;
        Ok(missing)
    }
}
