//! API clients made from the credentials on this machine. The caller's own kubeconfig is
//! never used unasked: it may be for another cluster.

use std::path::Path;
use std::time::Duration;

use barque_admin::call::Options;
use barque_admin::kubeconfig::{self, Endpoint};
use barque_admin::remote::{Attempt, Remote, RemoteArgs, RemoteError};
use barque_admin::routes::{GetStatus, ListMasters};
use barque_admin::status::ClusterStatus;
use barque_api::world::World;
use barque_config::ServerConfig;
use barque_pki::{Authority, CertificatePaths, Subject};
use barque_process::errors::{chain, is_tls_refusal};
use barque_process::files;
use reqwest::Method;
use serde_json::Value;

use crate::error::Error;

const TIMEOUT: Duration = Duration::from_secs(15);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// An administrator's client, if this master has the CA key. Its certificate is new, because
/// that of the stored kubeconfig may have expired or been revoked.
pub fn as_admin(config: &ServerConfig, url: &str) -> Result<Option<Remote>, Error> {
    let Some(key) = config.authority_key() else { return Ok(None) };
    let directory = scratch()?;
    let user = CertificatePaths::new(directory.path(), "admin");
    Authority::open(&config.tls.ca, &key)?.ensure(&user, &Subject::administrator(), World::system().now())?;
    connect(&config.tls.ca, &user, url).map(Some)
}

/// A client with the node's identity.
pub fn as_node(node: &barque_agent::Options, url: &str) -> Result<Remote, Error> {
    connect(&node.tls.ca, &CertificatePaths { certificate: node.tls.cert.clone(), key: node.tls.key.clone() }, url)
}

/// A client with a member's own identity.
pub fn as_member(config: &ServerConfig, url: &str) -> Result<Remote, Error> {
    let own = CertificatePaths { certificate: config.tls.certificate.clone(), key: config.tls.key.clone() };
    connect(&config.tls.ca, &own, url)
}

/// The cluster ports (`host:port`) of all masters but witnesses.
pub async fn masters(remote: &Remote) -> Result<Vec<String>, Error> {
    let masters = remote.call(ListMasters {}).await?.body.masters;
    if masters.is_empty() {
        let (server, problem) = (remote.server().to_owned(), "it knows no masters yet".to_owned());
        return Err(RemoteError::Answer { server, problem }.into());
    }
    Ok(masters)
}

fn connect(ca: &Path, user: &CertificatePaths, url: &str) -> Result<Remote, Error> {
    let directory = scratch()?;
    let path = directory.path().join("kubeconfig");
    let endpoint = Endpoint { context: "barque".into(), url: url.to_owned() };
    kubeconfig::write(&path, &[endpoint], &files::read_text(ca)?, user)?;
    Ok(Remote::open(&RemoteArgs { kubeconfig: Some(path), ..RemoteArgs::default() })?)
}

fn scratch() -> Result<tempfile::TempDir, Error> {
    tempfile::tempdir().map_err(Error::file("create a directory in", std::env::temp_dir()))
}

/// One GET from one master. The error is a reason to show.
pub async fn get(remote: &Remote, path: &str) -> Result<Value, String> {
    match remote.attempt(Method::GET, path, None, TIMEOUT).await {
        Attempt::Answered(200, body) => Ok(body),
        Attempt::Answered(code, body) => {
            Err(body["message"].as_str().map_or_else(|| format!("{path} returns HTTP {code}"), str::to_owned))
        }
        // An attempt does not say why it failed.
        Attempt::Unsent | Attempt::Unanswered => {
            let again = remote.json_with(Method::GET, path, None, Options::once(HANDSHAKE_TIMEOUT)).await;
            let refusal = again.err().map(|error| chain(&error)).filter(|why| is_tls_refusal(why));
            Err(refusal.unwrap_or_else(|| format!("{} does not respond", remote.server())))
        }
    }
}

/// The cluster as one master sees it.
pub async fn status(remote: &Remote) -> Result<ClusterStatus, String> {
    let reply = remote.call_with(GetStatus {}, Options::once(TIMEOUT)).await;
    reply.map(|reply| reply.body).map_err(|error| chain(&error))
}
