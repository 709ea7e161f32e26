//! What masters tell each other over the API, while one of them does for an
//! operator what concerns all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::call::{CallError, Options};
use barque_admin::messages::Rotation;
use barque_admin::remote::Remote;
use barque_admin::routes::Route;
use barque_api::{Reason, StatusError};
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_pki::tls::{self, Pem, TlsError};
use barque_process::errors::chain;
use barque_raft::{MemberStatus, RaftStore};
use barque_raft_model::options::Member;
use barque_raft_model::tls::{MASTER_PREFIX, MASTERS_GROUP};
use barque_store::MasterId;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::ClusterPaths;

/// For a connection to another master.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// For its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn refused(why: impl Into<String>) -> StatusError {
    StatusError::new(Reason::Conflict, why)
}

/// The operator's command asks again.
pub(super) fn progress(text: String) -> Result<Rotation, StatusError> {
    Ok(Rotation { done: false, progress: text, left: None })
}

/// The operator's command ends, and says what is left for people.
pub(super) fn finished<T: ToString>(text: &str, left: &[T]) -> Rotation {
    Rotation { done: true, progress: text.to_owned(), left: Some(left.iter().map(T::to_string).collect()) }
}

/// Lets only masters give orders. Witnesses have certificates of masters, too,
/// and must not learn the keys of which reports tell.
pub fn is_master(store: &RaftStore, user: &User) -> bool {
    let asks = |status: &MemberStatus| {
        user.name == format!("{MASTER_PREFIX}{}", status.member.id) && status.member.role != MemberRole::Witness
    };
    user.groups.iter().any(|group| group == MASTERS_GROUP) && store.status().members.iter().any(asks)
}

/// The clients whose last request succeeded, each with what it was made from.
#[derive(Default)]
pub(super) struct Connections(Mutex<BTreeMap<MasterId, (Member, Arc<Pem>, Remote)>>);

impl Connections {
    /// Closes those to all others.
    pub(super) fn retain(&self, masters: &[Member]) {
        self.0.lock().retain(|_, (member, ..)| masters.contains(member));
    }
}

impl ClusterPaths {
    /// Gives another master an order; gives its report.
    pub(super) async fn order<R: Route>(&self, master: &Member, order: R) -> Result<R::Response, StatusError>
    where
        R::Response: DeserializeOwned,
    {
        let client = master_client(master, &self.certificates.current()).map_err(|error| silent(master, &error))?;
        call(&client, master, order).await
    }

    /// The same for a periodic request that is safe to repeat, over a connection that is kept.
    pub(super) async fn poll_master<R: Route>(
        &self,
        connections: &Connections,
        master: &Member,
        request: impl Fn() -> R,
    ) -> Result<R::Response, StatusError>
    where
        R::Response: DeserializeOwned,
    {
        let pem = self.certificates.current();
        // Taken out, so that a request that fails or is cancelled closes it.
        let kept = connections.0.lock().remove(&master.id);
        if let Some((.., client)) = kept.filter(|(member, used, _)| member == master && *used == pem)
            && let Ok(response) = call(&client, master, request()).await
        {
            connections.0.lock().insert(master.id, (master.clone(), pem, client));
            return Ok(response);
        }
        let client = master_client(master, &pem).map_err(|error| silent(master, &error))?;
        let response = call(&client, master, request()).await?;
        connections.0.lock().insert(master.id, (master.clone(), pem, client));
        Ok(response)
    }
}

async fn call<R: Route>(client: &Remote, master: &Member, request: R) -> Result<R::Response, StatusError>
where
    R::Response: DeserializeOwned,
{
    match client.call_with(request, Options::once(ANSWER_TIMEOUT)).await {
        Ok(reply) => Ok(reply.body),
        Err(why @ (CallError::Refused { .. } | CallError::TooOld { .. })) => {
            Err(refused(format!("{}: {why}", master.name)))
        }
        Err(error) => Err(silent(master, &error)),
    }
}

fn silent(master: &Member, error: &dyn std::error::Error) -> StatusError {
    let why = chain(error);
    let silence = if barque_process::errors::is_tls_refusal(&why) { "" } else { " does not respond" };
    StatusError::new(Reason::ServiceUnavailable, format!("{}{silence}: {why}", master.name))
}

/// A client for exactly this master: requests may carry keys.
fn master_client(master: &Member, pem: &Pem) -> Result<Remote, TlsError> {
    let verifier = tls::member_verifier(&pem.authority, master.id.0)?;
    Ok(Remote::with_tls(&master.url, tls::https_config(verifier, &pem.certificate, &pem.key)?, CONNECT_TIMEOUT))
}
