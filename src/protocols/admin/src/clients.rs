//! Command line tools as clients of a running cluster: what a kubeconfig says
//! about where it is and who asks.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::config::Cluster;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::call::{CallError, Options, Reply};
use crate::context::ContextError;
use crate::masters::url_of;
use crate::remote::{Remote, RemoteArgs};
use crate::routes::{GetStatus, Route};
use crate::transport::{Transport, TransportError};

/// How long a master may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Leases in which masters say who and where they are.
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

/// Why the cluster cannot be asked.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// There is no usable kubeconfig.
    #[error(transparent)]
    Kubeconfig(#[from] ContextError),
    /// The request failed.
    #[error("HTTP client")]
    Http(#[from] TransportError),
    /// The answer is not what it should be.
    #[error("{url}: {problem}")]
    Answer {
        /// Who was asked.
        url: String,
        /// What is wrong.
        problem: String,
    },
}

/// A cluster as a kubeconfig describes it.
pub struct ClusterClient {
    /// Servers of all contexts that name the same user, without repetitions,
    /// the current one's last: it may stand for all of them.
    pub servers: Vec<String>,
    /// Where else masters may be: all servers of the kubeconfig may be gone.
    remembered: Vec<String>,
    /// Speaks to any of them.
    http: Transport,
}

impl ClusterClient {
    /// The cluster that these options name.
    ///
    /// # Errors
    /// When there is no kubeconfig, or it cannot be used.
    pub fn open(args: &RemoteArgs) -> Result<Self, ClientError> {
        let context = args.load()?;
        let selected = &context.selected;
        let server =
            server_of(&selected.cluster).ok_or_else(|| context.invalid("the current cluster has no https server"))?;
        let http = context.transport(CONNECT_TIMEOUT)?;
        if let Some(named) = &args.server {
            // Who names an address means that one.
            return Ok(Self { servers: vec![named.trim_end_matches('/').to_owned()], remembered: Vec::new(), http });
        }
        let mut servers = Vec::new();
        for other in context.merged.contexts.iter().filter_map(|entry| entry.context.as_ref()) {
            if other.user.is_some()
                && other.user == selected.context.user
                && let Some(url) =
                    barque_outbound::kubeconfig::cluster(&context.merged, &other.cluster).and_then(server_of)
                && url != server
                && !servers.contains(&url)
            {
                servers.push(url);
            }
        }
        servers.push(server);
        Ok(Self { servers, remembered: context.masters(), http })
    }

    /// URLs at which masters may answer: those that are named, or else the
    /// servers of the kubeconfig and the addresses that masters announce. Some
    /// may lead to the same master, or to none.
    pub async fn masters(&self, named: &[String]) -> BTreeSet<String> {
        let mut servers: BTreeSet<String> = named.iter().map(|url| crate::address::completed(url)).collect();
        if servers.is_empty() {
            servers.extend(self.servers.iter().cloned());
            for server in self.servers.iter().chain(&self.remembered) {
                if let Ok(leases) = self.get(server, LEASES).await {
                    servers.insert(server.clone());
                    servers.extend(addresses(&leases));
                    // A lease cannot tell a name, which may be all that a certificate has.
                    // Not everybody may ask for the members.
                    if let Ok(status) = self.call(server, GetStatus {}).await {
                        servers.extend(urls(&status.json));
                    }
                    break;
                }
            }
        }
        servers
    }

    /// Calls a route on one server, once.
    pub async fn call<R: Route>(&self, server: &str, route: R) -> Result<Reply<R::Response>, CallError>
    where
        R::Response: DeserializeOwned,
    {
        Remote::over(self.http.clone(), server).call_with(route, Options::once(ANSWER_TIMEOUT)).await
    }

    /// The JSON document at a path of a server.
    ///
    /// # Errors
    /// When there is no answer, or another one than that.
    pub async fn get(&self, server: &str, path: &str) -> Result<Value, ClientError> {
        let text = self.text(server, path).await?;
        let url = format!("{server}{path}");
        serde_json::from_str(&text).map_err(|error| ClientError::Answer { url, problem: error.to_string() })
    }

    /// The text at a path of a server.
    ///
    /// # Errors
    /// When there is no answer, or none that is good.
    pub async fn text(&self, server: &str, path: &str) -> Result<String, ClientError> {
        let url = format!("{server}{path}");
        let answer = self.http.send(Method::GET, &url, None, None, ANSWER_TIMEOUT).await?;
        let status = answer.status();
        let text = answer.text().await.map_err(TransportError::from)?;
        if status.is_success() {
            return Ok(text);
        }
        let message = serde_json::from_str::<Value>(&text).ok().and_then(|s| Some(s["message"].as_str()?.to_owned()));
        Err(ClientError::Answer { url, problem: message.unwrap_or_else(|| status.to_string()) })
    }
}

/// URLs of masters from their leases.
fn addresses(leases: &Value) -> Vec<String> {
    let items = leases["items"].as_array().into_iter().flatten();
    items
        .filter_map(|lease| {
            let annotations = lease["metadata"]["annotations"].as_object()?;
            let address = annotations.get(barque_model::member::MASTER_ADDRESS)?.as_str()?;
            (!address.is_empty()).then(|| format!("https://{address}"))
        })
        .collect()
}

/// URLs of the members that serve clients.
fn urls(status: &Value) -> Vec<String> {
    let members = status["members"].as_array().into_iter().flatten();
    members.filter_map(url_of).map(str::to_owned).collect()
}

fn server_of(cluster: &Cluster) -> Option<String> {
    let server = crate::address::completed(cluster.server.as_deref()?);
    server.starts_with("https://").then_some(server)
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    fn open(path: &Path, context: Option<&str>) -> Result<ClusterClient, ClientError> {
        ClusterClient::open(&RemoteArgs {
            kubeconfig: Some(path.to_owned()),
            context: context.map(str::to_owned),
            server: None,
        })
    }

    fn write(text: &str) -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        std::fs::write(&path, text).unwrap();
        (directory, path)
    }

    #[tokio::test]
    async fn servers_of_all_contexts_of_the_user_are_found() {
        barque_pki::tls::install_provider();
        let (_kept, path) = write(
            "current-context: all\ncontexts:\n- {name: all, context: {cluster: all, user: u}}\n- {name: m1, context: {cluster: m1, user: u}}\n\
             - {name: other, context: {cluster: other, user: v}}\nclusters:\n- {name: all, cluster: {server: 'https://a:1/'}}\n\
             - {name: m1, cluster: {server: 'https://b:2'}}\n- {name: other, cluster: {server: 'https://c:3'}}\n\
             users:\n- {name: u, user: {token: t}}\n",
        );
        let servers = |context| open(&path, context).unwrap().servers;
        assert_eq!(servers(None), ["https://b:2", "https://a:1"]);
        assert_eq!(servers(Some("m1")), ["https://a:1", "https://b:2"]);
        let args = RemoteArgs { kubeconfig: Some(path.clone()), server: Some("https://d/".into()), context: None };
        assert_eq!(ClusterClient::open(&args).unwrap().servers, ["https://d"]);
    }

    #[test]
    fn masters_are_found_by_their_leases() {
        let leases = serde_json::json!({"items": [
            {"metadata": {"annotations": {barque_model::member::MASTER_ADDRESS: "10.0.0.1:6443"}}},
            {"metadata": {"annotations": {barque_model::member::MASTER_ADDRESS: ""}}},
            {"metadata": {"name": "another's"}},
        ]});
        assert_eq!(addresses(&leases), ["https://10.0.0.1:6443"]);
    }

    #[test]
    fn masters_are_found_among_the_members() {
        let status = serde_json::json!({"members": [{"url": "https://m1.example.com:6443"}, {"url": ""}]});
        assert_eq!(urls(&status), ["https://m1.example.com:6443"]);
    }

    #[test]
    fn what_is_missing_is_named() {
        let (_kept, path) = write("current-context: x\ncontexts: []\n");
        let error = open(&path, None).err().unwrap().to_string();
        assert!(error.contains("it has no context \"x\""), "{error}");
        let (_kept, path) = write(
            "current-context: x\ncontexts: [{name: x, context: {cluster: c}}]\nclusters: [{name: c, cluster: {server: 'http://a'}}]\n",
        );
        let error = open(&path, None).err().unwrap().to_string();
        assert!(error.contains("no https server"), "{error}");
    }
}
