//! Finds an address at which a credential works, by sending a request as later commands will.

use std::io::Write as _;
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::GetStatus;
use barque_pki::MASTER_SERVER_NAME;
use barque_process::errors::{chain, is_tls_refusal};
use barque_process::files::FileError;

use super::credential::{Credential, Endpoint};
use super::error::ConnectError;
use super::kubeconfigs;

/// Without failover: another master's response says nothing about this address.
const ONCE: Options<'static> = Options::once(Duration::from_secs(10));

/// What the test found.
pub enum Outcome {
    /// A master accepted the credential.
    Works(Box<Remote>),
    /// The error at each address.
    Fails(Vec<CallError>),
}

/// The first of `servers` that works. If none does, it is the first, in a form that works once it can be reached.
///
/// A master's certificate often lacks its public address. It is then verified by the name that all masters have
/// and no node can get, still against the cluster's own CA.
pub async fn find(credential: &Credential, servers: &[String]) -> Result<(Endpoint, Outcome), ConnectError> {
    let by_shared_name =
        |server: &str| Endpoint { server: server.to_owned(), tls_server_name: Some(MASTER_SERVER_NAME.to_owned()) };
    let mut errors = Vec::new();
    for server in servers {
        let mut endpoint = Endpoint { server: server.clone(), tls_server_name: None };
        let mut result = attempt(credential, &endpoint).await?;
        if result.as_ref().is_err_and(|error| is_tls_refusal(&chain(error))) {
            endpoint = by_shared_name(server);
            result = attempt(credential, &endpoint).await?;
        }
        match result {
            Ok(remote) => return Ok((endpoint, Outcome::Works(Box::new(remote)))),
            Err(error) => errors.push(error),
        }
    }
    Ok((by_shared_name(&servers[0]), Outcome::Fails(errors)))
}

async fn attempt(credential: &Credential, endpoint: &Endpoint) -> Result<Result<Remote, CallError>, ConnectError> {
    let remote = open(credential, endpoint)?;
    let result = remote.call_with(GetStatus {}, ONCE).await.map(drop);
    Ok(result.map(|()| remote))
}

/// The file is private, and gone before any request is sent.
fn open(credential: &Credential, endpoint: &Endpoint) -> Result<Remote, ConnectError> {
    let failed = |source| FileError { action: "write a file in", path: std::env::temp_dir(), source };
    let mut file = tempfile::NamedTempFile::new().map_err(failed)?;
    file.write_all(kubeconfigs::standalone(credential, endpoint).as_bytes()).map_err(failed)?;
    let (kubeconfig, server) = (Some(file.path().to_owned()), Some(endpoint.server.clone()));
    Ok(Remote::open(&RemoteArgs { kubeconfig, server, context: None })?)
}
