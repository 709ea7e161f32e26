//! Looks at the members again and again: who leads, who serves, what
//! cluster.json says, and what is missing until the cluster is ready.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use barque_admin::revocation::{self, Revocations};
use barque_pki::tls;
use barque_process::{errln, files};
use barque_proto::v1::peers_client::PeersClient;
use barque_proto::v1::{DescribeReply, DescribeRequest};
use parking_lot::Mutex as SyncMutex;
use serde::Serialize;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use tonic::transport::Channel;

use super::DevError;
use super::layout::{Layout, Member, Program};
use super::process::Processes;

/// How long a member may take to answer before it counts as silent.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);
/// Nodes that are asked for at once.
const NODES_PER_PAGE: usize = 500;

/// A member as cluster.json shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Seen {
    /// Name.
    pub name: String,
    /// `leader`, `follower`, `learner`, `witness` or `agent`.
    pub role: String,
    /// Its zone, or that of an agent's nodes; "" for none.
    pub zone: String,
    /// Null while it does not run.
    pub pid: Option<u32>,
    /// Masters: where clients reach it. Agents: empty.
    pub url: String,
    /// Its data.
    pub data_dir: PathBuf,
    /// With `--hosts`: where it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// See the module's documentation.
pub struct Observer {
    layout: Arc<Layout>,
    processes: Arc<Mutex<Processes>>,
    peers: Vec<Option<PeersClient<Channel>>>,
    api: reqwest::Client,
    serving: watch::Sender<Vec<SocketAddr>>,
    seen: SyncMutex<Vec<Seen>>,
    /// What cluster.json says.
    written: SyncMutex<Vec<Seen>>,
    /// The last attempt to write it succeeded.
    file_is_good: AtomicBool,
}

impl Observer {
    /// An observer of a cluster that is about to start.
    ///
    /// # Errors
    /// When the certificates cannot be used.
    pub fn new(layout: Arc<Layout>, processes: Arc<Mutex<Processes>>) -> Result<Self, DevError> {
        let peers = layout
            .members
            .iter()
            .map(|member| {
                let Some(address) = member.cluster_address else { return Ok(None) };
                let channel = tls::lazy_channel(&address.to_string(), &layout.authority, &layout.master)?;
                Ok(Some(PeersClient::new(channel)))
            })
            .collect::<Result<_, DevError>>()?;
        let api = tls::http_client(&layout.authority, &layout.administrator)?;
        Ok(Self {
            peers,
            api,
            serving: watch::Sender::new(Vec::new()),
            seen: SyncMutex::default(),
            written: SyncMutex::default(),
            file_is_good: AtomicBool::new(true),
            layout,
            processes,
        })
    }

    /// Addresses of the masters that serve clients at the moment.
    pub fn serving(&self) -> watch::Receiver<Vec<SocketAddr>> {
        self.serving.subscribe()
    }

    /// The members as seen at the last look.
    pub fn seen(&self) -> Vec<Seen> {
        self.seen.lock().clone()
    }

    /// Looks at all members once, and writes cluster.json if anything changed;
    /// if that is not possible now, the next look tries again.
    pub async fn look(&self) {
        let answers = futures::future::join_all(self.peers.iter().map(describe)).await;
        let leader = answers.iter().flatten().filter(|a| a.role == "leader").max_by_key(|a| a.term).map(|a| a.node_id);
        let mut seen = Vec::new();
        let mut serving = Vec::new();
        {
            let mut processes = self.processes.lock().await;
            processes.reap();
            for (member, answer) in self.layout.members.iter().zip(&answers) {
                let pid = processes.pid(member);
                if let (Some(address), Some(_), Some(_)) = (member.api_address, answer, pid) {
                    serving.push(address);
                }
                seen.push(Seen {
                    name: member.name.clone(),
                    role: role(member, answer.as_ref(), leader),
                    zone: member.zone.clone(),
                    pid,
                    url: member.url.clone().unwrap_or_default(),
                    data_dir: member.data_dir.clone(),
                    host: member.host.as_ref().map(|host| host.name.clone()),
                });
            }
        }
        self.serving.send_if_modified(|current| {
            let changed = *current != serving;
            *current = serving;
            changed
        });
        let path = self.layout.dir.join("cluster.json");
        if *self.written.lock() != seen || !path.exists() {
            let mut text = serde_json::to_vec_pretty(&seen).expect("plain data");
            text.push(b'\n');
            let written = files::write(&path, &text);
            if let Err(error) = &written
                && self.file_is_good.swap(false, Ordering::Relaxed)
            {
                errln!("{error}: {}; will try again", error.source);
            }
            if written.is_ok() {
                self.file_is_good.store(true, Ordering::Relaxed);
                self.written.lock().clone_from(&seen);
            }
        }
        *self.seen.lock() = seen;
    }

    /// What is missing until the cluster is ready, for people; `None` when it
    /// is.
    pub async fn missing(&self) -> Option<String> {
        let seen = self.seen();
        if !seen.iter().any(|m| m.role == "leader") {
            return Some("there is no leader".to_owned());
        }
        for member in &self.layout.members {
            let Some(url) = &member.url else { continue };
            match self.api.get(format!("{url}/readyz")).timeout(Duration::from_secs(2)).send().await {
                Ok(answer) if answer.status().is_success() => {}
                Ok(answer) => return Some(format!("{} returns {} on /readyz", member.name, answer.status())),
                Err(error) => return Some(format!("{} does not respond: {error}", member.name)),
            }
        }
        let mut wanted: HashSet<_> = self.layout.members.iter().flat_map(|m| m.nodes.iter()).collect();
        if wanted.is_empty() {
            return None;
        }
        let url = self.layout.members.iter().find_map(|m| m.url.as_ref())?;
        let revoked = self.revoked_nodes(url).await;
        wanted.retain(|name| !revoked.contains(name.as_str()));
        let ready = match self.ready_nodes(url, wanted.len()).await {
            Ok(ready) => ready,
            Err(problem) => return Some(problem),
        };
        let waiting = wanted.iter().filter(|name| !ready.contains(name.as_str())).count();
        (waiting > 0).then(|| format!("{waiting} of {} nodes are not Ready", wanted.len()))
    }

    /// Nodes that were deleted or revoked in an earlier run, and will not come back.
    async fn revoked_nodes(&self, server: &str) -> HashSet<String> {
        let request = self.api.get(format!("{server}{}", revocation::PATH)).timeout(Duration::from_secs(5));
        let list = async { request.send().await?.json::<Revocations>().await };
        // On failure all nodes are awaited, and the next poll asks again.
        let items = list.await.unwrap_or_default().items.into_iter();
        items.filter(|item| item.kind == "node" && item.state != "readmitted").map(|item| item.name).collect()
    }

    /// Names of the nodes that are Ready, read page by page, and only when there
    /// are as many nodes as are `wanted`: each look at all delays those that join.
    async fn ready_nodes(&self, server: &str, wanted: usize) -> Result<HashSet<String>, String> {
        let (mut ready, mut listed) = (HashSet::new(), 0);
        // The first page is for their number.
        let mut query = vec![("limit", "1".to_owned())];
        loop {
            let url = reqwest::Url::parse_with_params(&format!("{server}/api/v1/nodes"), &query);
            let request = self.api.get(url.map_err(|error| error.to_string())?).timeout(Duration::from_secs(5));
            let page = async { request.send().await?.json::<serde_json::Value>().await };
            let page = page.await.map_err(|error| format!("nodes cannot be listed: {error}"))?;
            for node in page["items"].as_array().into_iter().flatten() {
                listed += 1;
                let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
                let name = node["metadata"]["name"].as_str().unwrap_or_default();
                if let Some(broken) =
                    conditions.clone().find(|c| c["type"] == "NetworkUnavailable" && c["status"] == "True")
                    && self.layout.members.iter().any(|member| member.name == name)
                {
                    return Err(format!("the network of {name} is unavailable: {}", broken["message"]));
                }
                if conditions.any(|c| c["type"] == "Ready" && c["status"] == "True") {
                    ready.extend(node["metadata"]["name"].as_str().map(str::to_owned));
                }
            }
            let all = page["metadata"]["remainingItemCount"].as_u64().map(|remaining| listed + remaining);
            if let Some(all) = all.filter(|all| *all < wanted as u64) {
                return Err(format!("{all} of {wanted} nodes have joined"));
            }
            let Some(token) = page["metadata"]["continue"].as_str().filter(|token| !token.is_empty()) else {
                return Ok(ready);
            };
            query = vec![("limit", NODES_PER_PAGE.to_string()), ("continue", token.to_owned())];
        }
    }
}

fn role(member: &Member, answer: Option<&DescribeReply>, leader: Option<u64>) -> String {
    match (member.program, answer) {
        (Program::Agent, _) => "agent".to_owned(),
        // Of two that think they lead, the one of the higher term does.
        (Program::Server, Some(answer)) if answer.role == "leader" && leader != Some(answer.node_id) => {
            "follower".to_owned()
        }
        (Program::Server, Some(answer)) => match answer.role.as_str() {
            role @ ("leader" | "learner") => role.to_owned(),
            _ if answer.witness => "witness".to_owned(),
            _ => "follower".to_owned(),
        },
        (Program::Server, None) => "follower".to_owned(),
    }
}

async fn describe(peer: &Option<PeersClient<Channel>>) -> Option<DescribeReply> {
    let mut peer = peer.clone()?;
    let answer = timeout(ANSWER_TIMEOUT, peer.describe(DescribeRequest {})).await;
    Some(answer.ok()?.ok()?.into_inner())
}
