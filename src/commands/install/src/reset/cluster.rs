//! The cluster's side of a reset: finds a master with quorum, and removes member and Node.

use std::path::Path;

use barque_admin::call::{CallError, Options};
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::RemoveMember;
use barque_admin::status::ClusterStatus;
use barque_admin::token::{authority_hash, key_hash};
use barque_config::ServerConfig;
use reqwest::Method;
use serde_json::json;

use super::machine::Machine;
use crate::api;
use crate::error::Error;
use crate::installed::Installed;

/// A change of leader may interrupt a deletion.
const REPEATABLE: Options<'static> = Options::DEFAULT.repeatable();

/// A cluster with quorum, reached through another machine if there is one.
pub struct Cluster {
    remote: Remote,
    pub status: ClusterStatus,
}

/// An administrator's client, if there are credentials for one.
pub fn credentials(installed: &Installed, kubeconfig: Option<&Path>) -> Result<Option<Remote>, Error> {
    let Some(path) = kubeconfig else {
        let (Some(master), Some(url)) = (&installed.master, installed.api_urls().into_iter().next()) else {
            return Ok(None);
        };
        return api::as_admin(master, &url);
    };
    let remote = Remote::open(&RemoteArgs { kubeconfig: Some(path.to_owned()), ..RemoteArgs::default() })?;
    let ours = installed.ca().as_deref().and_then(authority_hash);
    let theirs = barque_pki::inspect::certificates(remote.certificates()["authority"].as_str().unwrap_or_default());
    if !theirs.iter().any(|ca| key_hash(ca) == ours) {
        return Err(Error::OtherCluster("kubeconfig"));
    }
    Ok(Some(remote))
}

/// The URL at which a master joined, if the cluster there lists it without a vote. Such a master may never have
/// learned of the others. For any other, that URL may by now belong to a cluster that was restored without it.
pub async fn server_of_unfinished_join(client: &Remote, master: &ServerConfig) -> Option<String> {
    let url = crate::master::join_server(master)?;
    let status = api::status(&client.at(&url)?).await.ok()?;
    let own = status.members.iter().find(|member| member.id == master.id && member.name == master.name)?;
    (!own.voter).then_some(url)
}

impl Cluster {
    /// Tries `urls`, then the client's own server. The error is a reason to show.
    pub async fn find(client: &Remote, urls: Vec<String>, own_id: Option<u64>) -> Result<Self, String> {
        let mut reason = "no master responds: start this one, or name another with --server".to_owned();
        for remote in urls.iter().map(String::as_str).chain([client.server()]).filter_map(|url| client.at(url)) {
            let Ok(status) = api::status(&remote).await else { continue };
            if status.voters == 0 || status.reachable < status.needed {
                reason = format!("the cluster has no quorum: {} of {} voters respond", status.reachable, status.voters);
                continue;
            }
            // This master stops as soon as it is removed, possibly before it has responded.
            let other = status.members.iter().find(|it| Some(it.id) != own_id && it.reachable && !it.url.is_empty());
            let other = other.filter(|_| own_id.is_some()).and_then(|it| client.at(&it.url));
            return Ok(Self { remote: other.unwrap_or(remote), status });
        }
        Err(reason)
    }

    /// Whether a member itself responds at its URL.
    pub async fn responds(&self, client: &Remote, id: u64) -> bool {
        let Some(member) = self.status.members.iter().find(|it| it.id == id && it.reachable) else { return false };
        let Some(remote) = client.at(&member.url) else { return false };
        api::status(&remote).await.is_ok_and(|status| status.answered_by == member.name)
    }

    /// Why a member must stay. Known before the operator is asked; the leader has the last word.
    pub fn quorum_problem(&self, leaving: u64) -> Option<String> {
        let rest = || self.status.members.iter().filter(|it| it.voter && it.id != leaving);
        let (voters, up) = (rest().count(), rest().filter(|it| it.reachable).count());
        (2 * up <= voters).then(|| format!("without this master the cluster would lose quorum ({up} of {voters} other voters respond): first start or remove the other members"))
    }

    /// The names of all Nodes but one.
    pub async fn other_nodes(&self, own: Option<&str>) -> Result<Vec<String>, String> {
        let list = api::get(&self.remote, "/api/v1/nodes").await?;
        let names = list["items"].as_array().into_iter().flatten().filter_map(|it| it["metadata"]["name"].as_str());
        Ok(names.filter(|name| Some(*name) != own).map(str::to_owned).collect())
    }

    /// The leader refuses this if the remaining voters would have no quorum.
    pub async fn remove_member(&self, id: u64) -> Result<(), CallError> {
        let request = RemoveMember { member: id.to_string(), force: false };
        found(self.remote.call_with(request, REPEATABLE).await).map(drop)
    }

    /// This also revokes the node's certificates. Returns false, and deletes nothing, for another machine's Node.
    pub async fn delete_node(&self, name: &str, machine: &Machine) -> Result<bool, CallError> {
        let path = format!("/api/v1/nodes/{name}");
        let Some(node) = found(self.remote.json_with(Method::GET, &path, None, REPEATABLE).await)? else {
            return Ok(true);
        };
        if !machine.owns(&node) {
            return Ok(false);
        }
        let options =
            json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": node["metadata"]["uid"]}});
        found(self.remote.json_with(Method::DELETE, &path, Some(&options), REPEATABLE).await)?;
        Ok(true)
    }
}

/// `None` if there is no such object.
fn found<T>(result: Result<T, CallError>) -> Result<Option<T>, CallError> {
    match result {
        Err(CallError::Refused { code: 404, .. }) => Ok(None),
        other => other.map(Some),
    }
}
