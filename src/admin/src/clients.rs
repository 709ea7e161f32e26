//! Command line tools as clients of a running cluster: what a kubeconfig says
//! about where it is and who asks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_config::ConfigError;
use barque_process::files::{self, FileError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use serde_json::Value;

use crate::masters::{Masters, url_of};
use crate::remote::RemoteArgs;

/// How long a master may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Leases in which masters say who and where they are.
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

/// Why the cluster cannot be asked.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No kubeconfig was named.
    #[error("no kubeconfig: name one with --kubeconfig or KUBECONFIG")]
    None,
    /// It cannot be read.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A file that it names cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// Something in it makes no sense.
    #[error("{}: {problem}", path.display())]
    Wrong {
        /// The kubeconfig.
        path: PathBuf,
        /// What.
        problem: String,
    },
    /// The client cannot be made.
    #[error("HTTP client")]
    Http(#[from] reqwest::Error),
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
    /// Where masters were when a command last asked: all that the kubeconfig names
    /// may be gone.
    remembered: Vec<String>,
    /// Speaks to any of them.
    pub http: reqwest::Client,
}

impl ClusterClient {
    /// The cluster that these options name.
    ///
    /// # Errors
    /// When there is no kubeconfig, or it cannot be used.
    pub fn open(args: &RemoteArgs) -> Result<Self, ClientError> {
        let path = args.kubeconfig_file().ok_or(ClientError::None)?;
        let mut client = Self::of_kubeconfig(&path, args.context.as_deref())?;
        if let Some(server) = &args.server {
            client.servers = vec![server.trim_end_matches('/').to_owned()];
            // Who names an address means that one.
            client.remembered.clear();
        }
        Ok(client)
    }

    /// Reads a kubeconfig; its current context counts unless another is named.
    fn of_kubeconfig(path: &Path, context: Option<&str>) -> Result<Self, ClientError> {
        let document = barque_config::document(path)?;
        let wrong = |problem: String| ClientError::Wrong { path: path.to_owned(), problem };
        let named = |list: &str, name: &str| {
            let found = document[list].as_array().into_iter().flatten().find(|item| item["name"] == name);
            found.cloned().ok_or_else(|| wrong(format!("there is no {name:?} in {list}")))
        };
        let current = context.or(document["current-context"].as_str()).unwrap_or_default();
        let context = named("contexts", current)?["context"].take();
        let cluster = named("clusters", context["cluster"].as_str().unwrap_or_default())?["cluster"].take();
        let server = server_of(&cluster).ok_or_else(|| wrong("the current cluster has no https server".to_owned()))?;
        let user = context["user"].as_str().unwrap_or_default();
        let mut servers = Vec::new();
        for other in document["contexts"].as_array().into_iter().flatten().map(|item| &item["context"]) {
            if other["user"] == user
                && let Ok(cluster) = named("clusters", other["cluster"].as_str().unwrap_or_default())
                && let Some(url) = server_of(&cluster["cluster"])
                && url != server
                && !servers.contains(&url)
            {
                servers.push(url);
            }
        }
        servers.push(server);
        let user = if user.is_empty() { Value::Null } else { named("users", user)?["user"].take() };
        let beside = path.parent().unwrap_or(Path::new("."));
        let refused = |error: ClientError| match error {
            ClientError::Answer { problem, .. } => wrong(problem),
            other => other,
        };
        let authority = pem(beside, &cluster, "certificate-authority").map_err(refused)?;
        let masters = authority.as_ref().and_then(|pem| Masters::of(&String::from_utf8_lossy(pem)));
        let remembered = masters.map(|masters| masters.remembered()).unwrap_or_default();
        let http = client(beside, authority.as_deref(), &user).map_err(refused)?;
        Ok(Self { servers, remembered, http })
    }

    /// URLs at which masters may answer: those that are named, or else the
    /// servers of the kubeconfig and the addresses that masters announce. Some
    /// may lead to the same master, or to none.
    pub async fn masters(&self, named: &[String]) -> BTreeSet<String> {
        let mut servers: BTreeSet<String> = named.iter().map(|url| url.trim_end_matches('/').to_owned()).collect();
        if servers.is_empty() {
            servers.extend(self.servers.iter().cloned());
            for server in self.servers.iter().chain(&self.remembered) {
                if let Ok(leases) = self.get(server, LEASES).await {
                    servers.insert(server.clone());
                    servers.extend(addresses(&leases));
                    // A lease cannot tell a name, which may be all that a certificate has.
                    // Not everybody may ask for the members.
                    if let Ok(status) = self.get(server, "/barque/v1/cluster").await {
                        servers.extend(urls(&status));
                    }
                    break;
                }
            }
        }
        servers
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
        let answer = self.http.get(&url).send().await?;
        let status = answer.status();
        let text = answer.text().await?;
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
            let address = annotations.get(barque_apiserver::pipeline::MASTER_ADDRESS)?.as_str()?;
            (!address.is_empty()).then(|| format!("https://{address}"))
        })
        .collect()
}

/// URLs of the members that serve clients.
fn urls(status: &Value) -> Vec<String> {
    let members = status["members"].as_array().into_iter().flatten();
    members.filter_map(url_of).map(str::to_owned).collect()
}

fn server_of(cluster: &Value) -> Option<String> {
    let server = cluster["server"].as_str()?.trim_end_matches('/');
    server.starts_with("https://").then(|| server.to_owned())
}

fn wrong(problem: String) -> ClientError {
    ClientError::Answer { url: String::new(), problem }
}

/// What a kubeconfig holds under a name, or in the file that it names.
fn pem(beside: &Path, value: &Value, name: &str) -> Result<Option<Vec<u8>>, ClientError> {
    if let Some(data) = value[format!("{name}-data")].as_str() {
        let bytes = STANDARD.decode(data).map_err(|error| wrong(format!("{name}-data: {error}")))?;
        return Ok(Some(bytes));
    }
    match value[name].as_str() {
        Some(file) => Ok(Some(files::read_text(&beside.join(file))?.into_bytes())),
        None => Ok(None),
    }
}

fn client(beside: &Path, authority: Option<&[u8]>, user: &Value) -> Result<reqwest::Client, ClientError> {
    let pem = |name: &str| pem(beside, user, name);
    let mut builder = reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT).timeout(ANSWER_TIMEOUT).no_proxy();
    if let Some(authority) = authority {
        builder = builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(authority)?);
    }
    if let (Some(certificate), Some(key)) = (pem("client-certificate")?, pem("client-key")?) {
        let both = [certificate, b"\n".to_vec(), key].concat();
        builder = builder.identity(reqwest::Identity::from_pem(&both)?);
    }
    let token = match (user["token"].as_str(), user["tokenFile"].as_str()) {
        (Some(token), _) => Some(token.to_owned()),
        (None, Some(file)) => Some(files::read_text(&beside.join(file))?.trim().to_owned()),
        (None, None) => None,
    };
    if let Some(token) = token {
        let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|error| wrong(error.to_string()))?;
        value.set_sensitive(true);
        builder = builder.default_headers(HeaderMap::from_iter([(AUTHORIZATION, value)]));
    }
    Ok(builder.build()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(text: &str) -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        std::fs::write(&path, text).unwrap();
        (directory, path)
    }

    #[test]
    fn servers_of_all_contexts_of_the_user_are_found() {
        barque_pki::tls::install_provider();
        let (_kept, path) = write(
            "current-context: all\ncontexts:\n- {name: all, context: {cluster: all, user: u}}\n- {name: m1, context: {cluster: m1, user: u}}\n\
             - {name: other, context: {cluster: other, user: v}}\nclusters:\n- {name: all, cluster: {server: 'https://a:1/'}}\n\
             - {name: m1, cluster: {server: 'https://b:2'}}\n- {name: other, cluster: {server: 'https://c:3'}}\n\
             users:\n- {name: u, user: {token: t}}\n",
        );
        let servers = |context| ClusterClient::of_kubeconfig(&path, context).unwrap().servers;
        assert_eq!(servers(None), ["https://b:2", "https://a:1"]);
        assert_eq!(servers(Some("m1")), ["https://a:1", "https://b:2"]);
        let args = RemoteArgs { kubeconfig: Some(path.clone()), server: Some("https://d/".into()), context: None };
        assert_eq!(ClusterClient::open(&args).unwrap().servers, ["https://d"]);
    }

    #[test]
    fn masters_are_found_by_their_leases() {
        let leases = serde_json::json!({"items": [
            {"metadata": {"annotations": {barque_apiserver::pipeline::MASTER_ADDRESS: "10.0.0.1:6443"}}},
            {"metadata": {"annotations": {barque_apiserver::pipeline::MASTER_ADDRESS: ""}}},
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
        let error = ClusterClient::of_kubeconfig(&path, None).err().unwrap().to_string();
        assert!(error.contains("there is no \"x\" in contexts"), "{error}");
        let (_kept, path) = write(
            "current-context: x\ncontexts: [{name: x, context: {cluster: c}}]\nclusters: [{name: c, cluster: {server: 'http://a'}}]\n",
        );
        let error = ClusterClient::of_kubeconfig(&path, None).err().unwrap().to_string();
        assert!(error.contains("no https server"), "{error}");
    }
}
