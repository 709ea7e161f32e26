//! The way of `barque cluster ...` to a running cluster: whatever a kubeconfig
//! says, as any other client would go.

use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_process::files::{self, FileError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::masters::{Masters, url_of};

/// For a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// For an answer; the server gives up on its own before that.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(2);
/// For a download as a whole.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_hours(24);
/// Attempts to get a connection: one of several masters may be gone.
const ATTEMPTS: usize = 5;
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(300);
/// For news about where masters are.
const NEWS_TIMEOUT: Duration = Duration::from_secs(1);

/// Which cluster, and as whom.
#[derive(Debug, Clone, Default, Args)]
pub struct RemoteArgs {
    /// Kubeconfig file; without it the first of $KUBECONFIG that exists, or
    /// ~/.kube/config.
    #[arg(long, global = true)]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig.
    #[arg(long, global = true)]
    pub context: Option<String>,
    /// Another address than the context's cluster has.
    #[arg(long, short = 's', global = true)]
    pub server: Option<String>,
}

impl RemoteArgs {
    /// The kubeconfig to use; `None` if none is named and none exists.
    pub fn kubeconfig_file(&self) -> Option<PathBuf> {
        if let Some(path) = &self.kubeconfig {
            return Some(path.clone());
        }
        let listed = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty());
        let candidates: Vec<PathBuf> = match listed {
            Some(list) => std::env::split_paths(&list).collect(),
            None => std::env::home_dir().map(|home| home.join(".kube").join("config")).into_iter().collect(),
        };
        candidates.into_iter().find(|path| path.is_file())
    }
}

/// Why a cluster cannot be asked, or what it answered.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// There is no kubeconfig.
    #[error("there is no kubeconfig: give --kubeconfig, or set KUBECONFIG")]
    NoKubeconfig,
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The kubeconfig is not one, or lacks something.
    #[error("{} cannot be used as a kubeconfig: {problem}", path.display())]
    Kubeconfig {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// Certificates cannot be used, or the request failed.
    #[error("cannot ask {server}")]
    Http {
        /// Whom.
        server: String,
        /// Why not.
        #[source]
        source: reqwest::Error,
    },
    /// The server refused.
    #[error("{message}")]
    Refused {
        /// Its status code.
        code: u16,
        /// What it says.
        message: String,
    },
    /// The answer is not what was expected.
    #[error("{server} gave an answer that cannot be read: {problem}")]
    Answer {
        /// Who.
        server: String,
        /// What is wrong with it.
        problem: String,
    },
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "kebab-case")]
struct Kubeconfig {
    #[serde(default)]
    current_context: String,
    #[serde(default)]
    clusters: Vec<NamedCluster>,
    #[serde(default)]
    contexts: Vec<NamedContext>,
    #[serde(default)]
    users: Vec<NamedUser>,
}

#[derive(Deserialize)]
struct NamedCluster {
    name: String,
    cluster: ClusterEntry,
}

#[derive(Deserialize)]
struct NamedContext {
    name: String,
    context: ContextEntry,
}

#[derive(Deserialize)]
struct NamedUser {
    name: String,
    user: UserEntry,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ClusterEntry {
    server: String,
    certificate_authority_data: Option<String>,
    certificate_authority: Option<PathBuf>,
    #[serde(default)]
    insecure_skip_tls_verify: bool,
}

#[derive(Deserialize)]
struct ContextEntry {
    cluster: String,
    user: String,
    #[serde(default)]
    namespace: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "kebab-case")]
struct UserEntry {
    client_certificate_data: Option<String>,
    client_certificate: Option<PathBuf>,
    client_key_data: Option<String>,
    client_key: Option<PathBuf>,
    token: Option<String>,
    #[serde(rename = "tokenFile")]
    token_file: Option<PathBuf>,
    exec: Option<Value>,
}

/// What came of one request, without any second attempt.
#[derive(Debug)]
pub enum Attempt {
    /// An answer: status code and body, null if that is not JSON.
    Answered(u16, Value),
    /// Nothing was sent.
    Unsent,
    /// No whole answer came.
    Unanswered,
}

/// A cluster that can be asked.
pub struct Remote {
    client: reqwest::Client,
    server: String,
    /// Other masters of the same cluster, for when that one is gone.
    others: Vec<String>,
    /// Somebody named the address, and means that one.
    is_named: bool,
    masters: Option<Masters>,
    token: Option<String>,
    namespace: String,
    certificates: Value,
}

impl Remote {
    /// Reads the kubeconfig.
    ///
    /// # Errors
    /// When there is none, or it names no cluster and user that can be used.
    pub fn open(args: &RemoteArgs) -> Result<Self, RemoteError> {
        let path = args.kubeconfig_file().ok_or(RemoteError::NoKubeconfig)?;
        let wrong = |problem: String| RemoteError::Kubeconfig { path: path.clone(), problem };
        let text = files::read_text(&path)?;
        let config: Kubeconfig = serde_yaml::from_str(&text).map_err(|error| wrong(error.to_string()))?;
        let name = args.context.as_ref().unwrap_or(&config.current_context);
        let missing = |what: &str, name: &str| wrong(format!("it has no {what} {name:?}"));
        let context = config.contexts.iter().find(|c| c.name == *name).ok_or_else(|| missing("context", name))?;
        let context = &context.context;
        let cluster = config.clusters.iter().find(|c| c.name == context.cluster);
        let cluster = &cluster.ok_or_else(|| missing("cluster", &context.cluster))?.cluster;
        let user = config.users.iter().find(|u| u.name == context.user);
        let user = &user.ok_or_else(|| missing("user", &context.user))?.user;
        if user.exec.is_some() {
            return Err(wrong("credentials from a program (exec) are not supported here".to_owned()));
        }

        let beside = path.parent().unwrap_or(Path::new(".")).to_owned();
        let material = |data: &Option<String>, file: &Option<PathBuf>| match (data, file) {
            (Some(data), _) => {
                let bytes = STANDARD.decode(data.trim()).map_err(|error| wrong(error.to_string()))?;
                String::from_utf8(bytes).map(Some).map_err(|error| wrong(error.to_string()))
            }
            (None, Some(file)) => Ok(Some(files::read_text(&beside.join(file))?)),
            (None, None) => Ok(None),
        };
        let server = args.server.as_ref().unwrap_or(&cluster.server).trim_end_matches('/').to_owned();
        let http = |source| RemoteError::Http { server: server.clone(), source };
        let (mut masters, mut trusted) = (None, None);
        let mut builder = reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT).no_proxy();
        if cluster.insecure_skip_tls_verify {
            builder = builder.tls_danger_accept_invalid_certs(true);
        } else if let Some(authority) = material(&cluster.certificate_authority_data, &cluster.certificate_authority)? {
            let roots = reqwest::Certificate::from_pem_bundle(authority.as_bytes()).map_err(http)?;
            builder = builder.tls_certs_only(roots);
            // Who names an address means that one.
            masters = if args.server.is_none() { Masters::of(&authority) } else { None };
            trusted = Some(authority);
        }
        let certificate = material(&user.client_certificate_data, &user.client_certificate)?;
        if let Some(certificate) = &certificate {
            let key = material(&user.client_key_data, &user.client_key)?;
            let key = key.ok_or_else(|| wrong("its user has a certificate without a key".to_owned()))?;
            let both = format!("{certificate}\n{key}");
            builder = builder.identity(reqwest::Identity::from_pem(both.as_bytes()).map_err(http)?);
        }
        let token = match (&user.token, &user.token_file) {
            (Some(token), _) => Some(token.clone()),
            (None, Some(file)) => Some(files::read_text(&beside.join(file))?.trim().to_owned()),
            (None, None) => None,
        };
        let client = builder.build().map_err(http)?;
        let namespace = if context.namespace.is_empty() { "default" } else { &context.namespace };
        let mut others = masters.as_ref().map(Masters::remembered).unwrap_or_default();
        others.retain(|other| *other != server);
        let certificates = json!({"authority": trusted, "certificate": certificate});
        let (is_named, namespace) = (args.server.is_some(), namespace.to_owned());
        Ok(Self { client, server, others, is_named, masters, token, namespace, certificates })
    }

    /// The same user's way to another master; `None` if somebody has named the one
    /// that is to be asked.
    #[must_use]
    pub fn at(&self, server: &str) -> Option<Self> {
        (!self.is_named).then(|| Self {
            client: self.client.clone(),
            server: server.trim_end_matches('/').to_owned(),
            others: Vec::new(),
            is_named: true,
            masters: None,
            token: self.token.clone(),
            namespace: self.namespace.clone(),
            certificates: self.certificates.clone(),
        })
    }

    /// The address that is asked.
    #[must_use]
    pub fn server(&self) -> &str {
        &self.server
    }

    /// The namespace that a command is about unless it names one.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Whom the kubeconfig trusts (`authority`), and the `certificate` of its user,
    /// both PEM or null.
    #[must_use]
    pub fn certificates(&self) -> &Value {
        &self.certificates
    }

    /// Asks where the masters are, for the next command.
    pub async fn learn(&self) {
        if self.masters.is_none() {
            return;
        }
        let news = tokio::time::timeout(NEWS_TIMEOUT, self.json(Method::GET, "/barque/v1/cluster", None)).await;
        // The command itself has succeeded: this is for the next one.
        if let Ok(Ok(status)) = news {
            self.remember(&status);
        }
    }

    /// Remembers the masters in a status of the cluster, for the next command.
    pub fn remember(&self, status: &Value) {
        let Some(masters) = &self.masters else { return };
        let members = status["members"].as_array().into_iter().flatten();
        let urls = members.filter_map(url_of);
        masters.remember(&urls.collect::<Vec<_>>());
    }

    /// Asks, and reads the answer's head; what the server refuses is an error.
    ///
    /// # Errors
    /// When there is no answer, or a refusal.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<reqwest::Response, RemoteError> {
        self.send_within(ANSWER_TIMEOUT, method, path, body).await
    }

    /// Asks for something that may take as long as it takes to arrive.
    ///
    /// # Errors
    /// As [`Remote::send`].
    pub async fn download(&self, path: &str) -> Result<reqwest::Response, RemoteError> {
        self.send_within(DOWNLOAD_TIMEOUT, Method::GET, path, None).await
    }

    /// What to say of a server that does not answer.
    #[must_use]
    pub fn silent(&self) -> RemoteError {
        RemoteError::Answer { server: self.server.clone(), problem: "none came in time".to_owned() }
    }

    /// What went wrong while an answer arrived.
    pub fn broken(&self, source: reqwest::Error) -> RemoteError {
        RemoteError::Http { server: self.server.clone(), source }
    }

    async fn send_within(
        &self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<reqwest::Response, RemoteError> {
        let servers: Vec<&String> = std::iter::once(&self.server).chain(&self.others).collect();
        let attempts = ATTEMPTS.max(2 * servers.len());
        let mut attempt = 0;
        let answer = loop {
            let server = servers[attempt % servers.len()];
            let mut request = self.client.request(method.clone(), format!("{server}{path}")).timeout(timeout);
            if let Some(token) = &self.token {
                request = request.bearer_auth(token);
            }
            if let Some(body) = body {
                request = request.json(body);
            }
            attempt += 1;
            match request.send().await {
                // It did nothing, and may be cut off from the others.
                Ok(answer) if answer.status() == StatusCode::SERVICE_UNAVAILABLE && attempt < servers.len() => {}
                Ok(answer) => break answer,
                // Nothing was sent: another master may be there.
                Err(error) if error.is_connect() && attempt < attempts => {
                    if attempt % servers.len() == 0 {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
                Err(source) => return Err(RemoteError::Http { server: self.server.clone(), source }),
            }
        };
        let code = answer.status().as_u16();
        if code < 400 {
            return Ok(answer);
        }
        let text = answer.text().await.unwrap_or_default();
        let message = serde_json::from_str::<Value>(&text).ok();
        let message = message.and_then(|status| status["message"].as_str().map(ToOwned::to_owned));
        Err(RemoteError::Refused { code, message: message.unwrap_or_else(|| format!("{code}: {}", text.trim())) })
    }

    /// Asks once, for so long at most, and tells exactly what came of it.
    pub async fn attempt(&self, method: Method, path: &str, body: Option<&Value>, timeout: Duration) -> Attempt {
        let mut request = self.client.request(method, format!("{}{path}", self.server)).timeout(timeout);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let answer = match request.send().await {
            Ok(answer) => answer,
            Err(error) if error.is_connect() => return Attempt::Unsent,
            Err(_) => return Attempt::Unanswered,
        };
        let code = answer.status().as_u16();
        match answer.bytes().await {
            Ok(bytes) => Attempt::Answered(code, serde_json::from_slice(&bytes).unwrap_or_default()),
            Err(_) => Attempt::Unanswered,
        }
    }

    /// Asks for JSON.
    ///
    /// # Errors
    /// As [`Remote::send`]; and when the answer is not JSON.
    pub async fn json(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, RemoteError> {
        let answer = self.send(method, path, body).await?;
        answer
            .json()
            .await
            .map_err(|error| RemoteError::Answer { server: self.server.clone(), problem: error.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// A master that gives the same answer to whoever asks; its address.
    pub async fn master(code: u16, answer: &Value) -> String {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let (body, end) = (answer.to_string(), "connection: close\r\n\r\n");
        let text = format!("HTTP/1.1 {code} So\r\ncontent-length: {}\r\n{end}{body}", body.len());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = BufReader::new(&mut stream).lines();
                while matches!(head.next_line().await, Ok(Some(line)) if !line.is_empty()) {}
                drop(head);
                // Whoever asked may be gone.
                let _ = stream.write_all(text.as_bytes()).await;
            }
        });
        address
    }

    /// A way to it, as a kubeconfig describes it.
    pub fn way_to(server: &str) -> Remote {
        open(&FINE.replace("https://127.0.0.1:1/", server)).unwrap()
    }

    fn open(yaml: &str) -> Result<Remote, RemoteError> {
        barque_pki::tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kubeconfig");
        std::fs::write(&path, yaml).unwrap();
        std::fs::write(directory.path().join("token"), "abc\n").unwrap();
        Remote::open(&RemoteArgs { kubeconfig: Some(path), ..RemoteArgs::default() })
    }

    const FINE: &str = "
current-context: c
contexts: [{name: c, context: {cluster: k, user: u}}]
clusters: [{name: k, cluster: {server: 'https://127.0.0.1:1/'}}]
users: [{name: u, user: {tokenFile: token}}]
";

    #[test]
    fn files_are_relative_to_the_kubeconfig() {
        let remote = open(FINE).unwrap();
        assert_eq!((remote.server(), remote.token.as_deref()), ("https://127.0.0.1:1", Some("abc")));
    }

    #[test]
    fn what_is_missing_is_named() {
        let problem = |yaml: &str| open(yaml).err().unwrap().to_string();
        assert!(
            problem(&FINE.replace("current-context: c", "current-context: d")).ends_with("it has no context \"d\"")
        );
        assert!(problem(&FINE.replace("user: u}", "user: v}")).ends_with("it has no user \"v\""));
        assert!(problem(&FINE.replace("tokenFile: token", "exec: {command: x}")).contains("exec"));
        assert!(problem(&FINE.replace("tokenFile: token", "tokenFile: gone")).contains("gone"));
        assert!(problem("a: [").contains("kubeconfig"));
    }

    #[tokio::test]
    async fn a_server_that_is_not_there_is_named() {
        let remote = open(FINE).unwrap();
        let error = remote.json(Method::GET, "/x", None).await.unwrap_err();
        assert!(error.to_string().contains("cannot ask https://127.0.0.1:1"), "{error}");
    }

    /// Keeps out commands that fail because the kubeconfig names the one master that
    /// is cut off.
    #[tokio::test]
    async fn another_master_is_asked_when_one_can_do_nothing() {
        let cut_off = master(503, &json!({"message": "no leader is known"})).await;
        let whole = master(200, &json!({"leader": "m2"})).await;
        let mut remote = way_to(&cut_off);
        let refused = remote.json(Method::POST, "/x", None).await.unwrap_err();
        assert!(matches!(&refused, RemoteError::Refused { code: 503, .. }), "{refused}");
        assert_eq!(refused.to_string(), "no leader is known");
        remote.others = vec![whole];
        assert_eq!(remote.json(Method::POST, "/x", None).await.unwrap(), json!({"leader": "m2"}));
    }
}
