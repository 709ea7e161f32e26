//! Replacement of a dead machine: a join that first removes a member and a Node.
//!
//! No ordinary token can do that, except an administrator's to a Node that a restore has just found absent.
//! An administrator names the machine when creating the token, and
//! confirms that it is off. The token records its member id and Node UID, so it never removes a later
//! machine of the same name that has run. Each step is skipped if it is done, so an interrupted join can be repeated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::messages::Entrant;
use barque_admin::operations::Kind;
use barque_api::{Object, Reason, StatusError, node_volumes};
use barque_model::member::MemberRole;
use barque_pipeline::pipeline::DeleteOptions;
use barque_pki::revocation::records::{self, RevokedNode};
use barque_raft::{MemberStatus, MembershipError};
use barque_raft_model::options::Member;
use barque_runtime::Outline;
use barque_scheduler::node::ZONE;
use barque_store::{MasterId, Precondition, Record, Snapshot, Store};
use serde_json::Value;
use tokio::time::timeout;
use tracing::info;

use super::orders::refused;
use super::token::{Replacement, Row};
use super::{CHANGE_WAIT, ClusterPaths, membership_error};

/// How long the old machine's agent gets to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Controllers taint a dead Node a few times. Each attempt may take [`PROBE_TIMEOUT`].
const REVOKE_ATTEMPTS: usize = 6;

/// When a Node's condition `Ready` last changed, or "".
fn ready_changed(node: &Object) -> &str {
    let conditions = node.get(&["status", "conditions"]).and_then(Value::as_array);
    let ready = conditions.into_iter().flatten().find(|it| it["type"] == "Ready");
    ready.and_then(|it| it["lastTransitionTime"].as_str()).unwrap_or_default()
}

fn still_responds(name: &str) -> StatusError {
    refused(format!("{name} still responds: power it off and wait a minute, or run `barque reset` on it"))
}

/// The members that must go before `new` joins; `new` is `None` for a node.
fn members_to_remove(
    old: &Replacement,
    new: Option<&Member>,
    members: &[MemberStatus],
    responding: &BTreeSet<MasterId>,
) -> Result<Vec<MasterId>, StatusError> {
    let mut leaving = Vec::new();
    for MemberStatus { member, voter, .. } in members {
        let Member { id, name, address, zone, role, .. } = member;
        let is_old = old.member == Some(id.0);
        let Some(new) = new else {
            if is_old {
                return Err(refused(format!("{name} is a master, and a node cannot replace it: join as a master")));
            }
            continue;
        };
        if is_old {
            if responding.contains(id) {
                return Err(still_responds(name));
            }
            if *role != new.role {
                return Err(refused(format!("{name} has become a {role}: create another token")));
            }
            if new.zone.is_empty() && !zone.is_empty() {
                return Err(refused(format!("{name} is in the zone {zone}: pass --zone")));
            }
            leaving.push(*id);
        } else if *name == new.name || *address == new.address {
            // Only the member of this machine's interrupted join may go. A master publishes its URL when it starts.
            let is_same = *name == new.name && *address == new.address && *role == new.role;
            let has_started = *voter || responding.contains(id) || !member.url.is_empty();
            if has_started || !is_same {
                return Err(refused(format!("there is a member {name} at {address}: take another name and address")));
            }
            leaving.push(*id);
        }
    }
    Ok(leaving)
}

/// Whether a volume's claim exists and is not being deleted. The volume's phase follows only later.
fn has_claim(volume: &Object, snapshot: &Snapshot) -> bool {
    let [namespace, name, uid] = ["namespace", "name", "uid"].map(|field| volume.text(&["spec", "claimRef", field]));
    let claim = snapshot.find("persistentvolumeclaims", namespace, name);
    claim.is_some_and(|it| it.uid() == uid && !it.object().is_terminating())
}

/// What the replacement will do, for the administrator who confirms it.
fn consequences(old: &Replacement, snapshot: &Snapshot) -> String {
    let name = old.name.as_str();
    let mut lines = vec!["When the new machine joins:".to_owned()];
    lines.extend(old.member.map(|id| format!("- The member {name} (id {id}) is removed and revoked.")));
    if old.node_uid.is_some() {
        let pods = snapshot.list("pods", None).filter(|pod| Outline::of(pod).is_some_and(|it| it.node_name == name));
        lines.push(format!("- The Node {name} is deleted with its labels and taints, and revoked."));
        lines.push(format!(
            "- Its Pods ({}) are released, also those of StatefulSets. If the machine still runs, they run twice.",
            pods.count()
        ));
    }
    let volumes = snapshot.list("persistentvolumes", None).filter(|it| node_volumes::node(it.object()) == Some(name));
    let volumes = volumes.filter(|it| has_claim(it.object(), snapshot)).count();
    if volumes > 0 {
        lines.push(format!(
            "- Its node-local volumes ({volumes}) keep their claims, and their Pods wait for the data. \
             To give it up, first run `barque volume abandon --node {name}`."
        ));
    }
    lines.join("\n")
}

/// A replacement for which a token can be created.
pub(super) struct Plan {
    pub role: Entrant,
    pub old: Replacement,
    /// The member's zone or, for a machine that is only a node, its Node's. Empty if it has none.
    pub zone: String,
    pub consequences: String,
}

impl ClusterPaths {
    /// Binds a new token to a dead machine.
    pub(super) async fn plan_replacement(&self, name: &str, powered_off: bool) -> Result<Plan, StatusError> {
        let snapshot = self.store.view().snapshot();
        let member = self.store.status().members.into_iter().map(|it| it.member).find(|it| it.name == name);
        let node = snapshot.find("nodes", "", name);
        if member.is_none() && node.is_none() {
            return Err(StatusError::new(Reason::NotFound, format!("there is no member or Node {name:?}")));
        }
        if !records::is_enforced(&snapshot) {
            return Err(refused(format!(
                "{name} cannot be revoked below feature level {}: upgrade or remove older members, and unset \
                 storage.maxFeatureLevel",
                records::FEATURE_LEVEL
            )));
        }
        if let Some(member) = &member
            && self.responding_members().await.contains(&member.id)
        {
            return Err(still_responds(name));
        }
        if let Some(node) = node {
            self.check_node_is_dead(node.object()).await?;
        }
        let old = Replacement {
            name: name.to_owned(),
            member: member.as_ref().map(|it| it.id.0),
            node_uid: node.map(|it| it.uid().to_owned()),
            ready_changed: node.map(|it| ready_changed(it.object()).to_owned()),
        };
        let consequences = consequences(&old, &snapshot);
        if !powered_off {
            return Err(refused(format!(
                "no token was created: make sure that {name} is off, and confirm that with --yes\n{consequences}"
            )));
        }
        let zone = match &member {
            Some(member) => member.zone.clone(),
            None => node.and_then(|it| it.object().label(ZONE)).unwrap_or_default().to_owned(),
        };
        let role = match member.map(|it| it.role) {
            Some(MemberRole::Voter) => Entrant::Voter,
            Some(MemberRole::Learner) => Entrant::Learner,
            Some(MemberRole::Witness) => Entrant::Witness,
            None => Entrant::Node,
        };
        Ok(Plan { role, old, zone, consequences })
    }

    /// Removes and revokes the machine that the token replaces, if it replaces one. `new` is the member
    /// that joins, or `None` for a node. Every check comes before the first change.
    pub(super) async fn remove_replaced(&self, token: &Row, new: Option<&Member>) -> Result<(), StatusError> {
        let Some(old) = &token.replaces else { return Ok(()) };
        let responding = self.responding_members().await;
        let leaving = members_to_remove(old, new, &self.store.status().members, &responding)?;
        self.replaced_node(old).await?;
        if !leaving.is_empty() {
            let progress = "its successor has not joined; repeat the command on the new machine";
            self.operations
                .begin(Kind::Replacement, &old.name, &format!("token {}", token.id), progress, Vec::new())
                .await?;
        }
        for id in leaving {
            // Never forced: the leader refuses a removal that would cost the quorum.
            if let Err(error) = self.store.remove(id, false, CHANGE_WAIT).await {
                if matches!(error, MembershipError::Refused(_) | MembershipError::Unsafe(_)) {
                    self.operations.end(Kind::Replacement, &old.name, Vec::new()).await?;
                }
                return Err(membership_error(&error));
            }
        }
        self.delete_replaced_node(old).await?;
        info!(machine = old.name, token = token.id, "removed the replaced machine");
        Ok(())
    }

    /// Frees the name of a Node that has been absent since a restore. That needs no special token:
    /// by restoring, the administrator has declared the old machines lost.
    pub(super) async fn remove_absent(&self, token: &Row, name: &str) -> Result<(), StatusError> {
        let node = self.store.view().snapshot().find("nodes", "", name).cloned();
        let Some(node) = node.filter(|it| token.may_take_absent(it.object(), self.world.now())) else {
            return Ok(());
        };
        let old = Replacement {
            name: name.to_owned(),
            member: None,
            node_uid: Some(node.uid().to_owned()),
            ready_changed: Some(ready_changed(node.object()).to_owned()),
        };
        self.delete_replaced_node(&old).await?;
        info!(node = name, "a new machine takes the name of a node that was absent at the restore");
        Ok(())
    }

    async fn delete_replaced_node(&self, old: &Replacement) -> Result<(), StatusError> {
        // Once it is revoked, its agent cannot make it Ready before the deletion.
        if self.revoke_replaced_node(old).await? {
            self.barrier().await?;
            let context = self.pipeline.context_of("machine-replacement", None);
            let target = self.pipeline.target("nodes", "", &old.name)?;
            let options = DeleteOptions { uid: old.node_uid.clone(), ..DeleteOptions::default() };
            self.pipeline.delete(&context, &target, &options).await?;
        }
        self.barrier().await
    }

    /// Revokes the old machine's Node in the state that was checked. False if there is none.
    async fn revoke_replaced_node(&self, old: &Replacement) -> Result<bool, StatusError> {
        for _ in 0..REVOKE_ATTEMPTS {
            let Some(node) = self.replaced_node(old).await? else { return Ok(false) };
            let unchanged = Precondition::Revision(node.key().clone(), node.revision());
            if self.write(vec![unchanged], vec![RevokedNode::default().put(&old.name)]).await? {
                return Ok(true);
            }
        }
        Err(refused(format!("the Node {} keeps changing: stop what updates it, and repeat this command", old.name)))
    }

    /// The members that any reachable master is connected to: one broken link makes no member dead.
    async fn responding_members(&self) -> BTreeSet<MasterId> {
        self.store.describe_all().await.into_values().flatten().flat_map(|it| it.reaches).collect()
    }

    /// The old machine's Node, if it still exists. Fails if it must stay.
    async fn replaced_node(&self, old: &Replacement) -> Result<Option<Arc<Record>>, StatusError> {
        self.barrier().await?;
        let Some(node) = old.node(&self.store.view().snapshot()) else { return Ok(None) };
        self.check_node_is_dead(node.object()).await?;
        // It may have been up since the administrator confirmed that it is off.
        if old.ready_changed.as_deref() != Some(ready_changed(node.object())) {
            let text = format!("the state of {} has changed since the token was created: create another", old.name);
            return Err(refused(text));
        }
        Ok(Some(node))
    }

    async fn check_node_is_dead(&self, node: &Object) -> Result<(), StatusError> {
        let name = node.name();
        // Not `False`, which a running agent reports. The leader sets `Unknown` when the heartbeats stop.
        if !node.has_condition("Ready", "Unknown") {
            return Err(still_responds(name));
        }
        if !node.finalizers().is_empty() {
            let finalizers = node.finalizers().join(", ");
            return Err(refused(format!("the Node {name} cannot be deleted: remove its finalizers ({finalizers})")));
        }
        // A revoked agent is silent, but may run. This verifies the agent's
        // certificate, so another machine at the old address does not count.
        let responds = matches!(timeout(PROBE_TIMEOUT, self.nodes.channel(name)).await, Ok(Ok(_)));
        if responds { Err(still_responds(name)) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, host: &str) -> Member {
        let (name, address) = (name.to_owned(), format!("{host}:6444"));
        Member { id: MasterId(id), name, address, zone: "z".to_owned(), url: String::new(), role: MemberRole::Voter }
    }

    /// The token replaces the id 2. Ids below 3 vote.
    fn check(new: Option<&Member>, members: &[&Member], responding: &[u64], expected: &str) {
        let old = Replacement { name: "m2".to_owned(), member: Some(2), ..Replacement::default() };
        let members: Vec<_> = members
            .iter()
            .map(|&it| MemberStatus { member: it.clone(), voter: it.id.0 < 3, connected: false, lag: None })
            .collect();
        let responding: BTreeSet<_> = responding.iter().copied().map(MasterId).collect();
        let outcome = match members_to_remove(&old, new, &members, &responding) {
            Ok(ids) => format!("{:?}", ids.iter().map(|id| id.0).collect::<Vec<_>>()),
            Err(error) => error.message,
        };
        assert!(outcome.contains(expected), "{outcome}");
    }

    #[test]
    fn only_an_equal_replaces_a_silent_member() {
        let (m1, m2, new) = (member(1, "m1", "a"), member(2, "m2", "b"), member(0, "m2", "b"));
        let members = [&m1, &m2];
        check(Some(&new), &members, &[1], "[2]");
        check(Some(&member(0, "m9", "c")), &members, &[1], "[2]");
        check(Some(&new), &members, &[1, 2], "still responds");
        check(None, &members, &[1], "a node cannot replace it");
        check(None, &[&m1], &[1], "[]");
        check(Some(&member(0, "m1", "c")), &members, &[1], "there is a member m1");
        check(Some(&member(0, "m9", "a")), &members, &[1], "there is a member m1");
        check(Some(&Member { role: MemberRole::Learner, ..new.clone() }), &members, &[1], "has become a voter");
        check(Some(&Member { zone: String::new(), ..new }), &members, &[1], "pass --zone");
    }

    #[test]
    fn a_repeated_join_removes_only_its_own_unstarted_member() {
        let (m1, first, new) = (member(1, "m1", "a"), member(3, "m2", "b"), member(0, "m2", "b"));
        let started = Member { url: "https://b:6443".to_owned(), ..first.clone() };
        check(Some(&new), &[&m1], &[1], "[]");
        check(Some(&new), &[&m1, &first], &[1], "[3]");
        check(Some(&new), &[&m1, &first], &[1, 3], "there is a member m2");
        check(Some(&new), &[&m1, &started], &[1], "there is a member m2");
        check(Some(&member(0, "m2", "c")), &[&m1, &first], &[1], "there is a member m2");
        check(Some(&member(0, "m9", "b")), &[&m1, &first], &[1], "there is a member m2");
        check(Some(&Member { role: MemberRole::Witness, ..new }), &[&m1, &first], &[1], "there is a member m2");
    }
}
