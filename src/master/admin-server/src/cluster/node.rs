//! The server's side of `barque join-node`: a token and a certificate request
//! in, a certificate out; at once, or when somebody has approved it.

use barque_admin::join::NodeAdmitted;
use barque_admin::messages::{Entrant, MasterAddresses, NodeAdmission};
use barque_admin::routes::{JoinNode, ListMasters};
use barque_api::{Object, Reason, StatusError, hex};
use barque_apiserver::OwnAnswer;
use barque_master_core::master_names::MasterNames;
use barque_master_core::sessions;
use barque_pipeline::auth::User;
use barque_pki::Subject;
use barque_pki::revocation::records::{self, RevokedNode};
use barque_store::tables::{Table, registry};
use barque_store::{Key, Op, Precondition, Snapshot, Store};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tracing::info;

use super::{ClusterPaths, MAX_NAMES, token};

pub(super) const REQUESTS: &str = "certificatesigningrequests.certificates.k8s.io";
/// By node name.
const JOINED: Table<Joined> = Table::new(registry::JOINED_NODES);
/// Names that have joined and have no Node.
const MAX_PENDING: usize = 4096;
/// Obsolete records that one join deletes.
const PRUNE_BATCH: usize = 32;
/// In whose name agents are approved. No controller signs for it: the master
/// that the approved node asks again does.
pub(super) const SIGNER: &str = "agents.barque/node";
/// Digits by which requests for the same node are told apart.
const DIGITS: usize = 10;

#[derive(Serialize, Deserialize)]
struct Joined {
    #[serde(default)]
    readmitted: bool,
}

pub(super) fn forbidden(text: impl Into<String>) -> StatusError {
    StatusError::new(Reason::Forbidden, text)
}

fn name_taken(name: &str) -> StatusError {
    let text =
        format!("node {name} already exists: choose another name, or run `kubectl delete node {name}` to reinstall it");
    StatusError::new(Reason::Conflict, text)
}

/// Records that certificates for a name exist, so that the next join revokes them.
/// A name that an administrator has `readmitted` does not count as pending.
pub(super) fn put_joined(name: &str, readmitted: bool) -> Op {
    JOINED.put(name, &Joined { readmitted })
}

/// Refuses a new name if `limit` are pending. Otherwise returns deletions of the records of
/// deleted and revoked nodes, whose revocation guards the name from then on.
fn prune_joined(snapshot: &Snapshot, joining: &str, limit: usize) -> Result<Vec<Op>, StatusError> {
    let (mut pending, mut obsolete) = (0, Vec::new());
    for record in JOINED.records(snapshot) {
        let name = &*record.key().object.name;
        if name == joining {
            return Ok(Vec::new());
        }
        if RevokedNode::find(snapshot, name).is_some_and(|revoked| revoked.admitted_keys.is_empty()) {
            obsolete.push(Op::Delete(record.key().clone()));
        } else if snapshot.find("nodes", "", name).is_none() && !JOINED.decode(record)?.readmitted {
            pending += 1;
            if pending >= limit && JOINED.record(snapshot, joining).is_none() {
                return Err(forbidden(format!(
                    "{limit} nodes joined but never registered, such as {name}: start their agents, \
                     or revoke them with `barque cluster revoke` and `--force`"
                )));
            }
        }
    }
    obsolete.truncate(PRUNE_BATCH);
    Ok(obsolete)
}

/// Name of the request by which an operator sees a joining node.
fn request_name(node: &str, request: &str) -> String {
    let digits = hex::encode(&Sha256::digest(request.as_bytes()));
    format!("node-{node}-{}", &digits[..DIGITS])
}

/// What an operator said of a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Waits,
    Approved,
    Refused(String),
}

pub(super) fn fate(request: &Object) -> Fate {
    let conditions = request.get(&["status", "conditions"]).and_then(Value::as_array);
    let find = |kind: &str| conditions.into_iter().flatten().find(|condition| condition["type"] == kind);
    if let Some(refusal) = find("Denied") {
        let why = refusal["message"].as_str().filter(|why| !why.is_empty()).unwrap_or("no reason was given");
        return Fate::Refused(why.to_owned());
    }
    if find("Approved").is_some() { Fate::Approved } else { Fate::Waits }
}

impl ClusterPaths {
    /// Where agents connect, for a machine that has lost track.
    pub(super) async fn masters(&self, _: &User, _: ListMasters) -> Result<MasterAddresses, StatusError> {
        Ok(MasterAddresses { masters: sessions::serving(&self.store) })
    }

    pub(super) async fn admit_node(&self, _: &User, request: JoinNode) -> Result<OwnAnswer, StatusError> {
        let asked = request.body;
        self.barrier().await?;
        let now = self.world.now();
        let token = token::check(&self.store.view().snapshot(), &asked.token_id, &asked.token_secret, now)?;
        // A voter's or learner's token yields the CA key, so a node's certificate adds nothing to it.
        if token.role == Entrant::Witness {
            return Err(forbidden(format!("the token is for a {}: use `barque join`", token.role.as_str())));
        }
        token.check_replaces(asked.replace.as_deref())?;
        // Nodes are called as their hosts are.
        if let Some(problem) = barque_api::names::dns_subdomain(&asked.name).first() {
            return Err(StatusError::bad_request(format!("{:?} is not a valid node name: {problem}", asked.name)));
        }
        if asked.names.len() > MAX_NAMES {
            return Err(StatusError::bad_request(format!("more than {MAX_NAMES} names for one certificate")));
        }
        for address in &asked.names {
            self.check_outside_pod_range(&asked.name, address)?;
        }
        let namesake = self.store.view().snapshot().find("nodes", "", &asked.name).cloned();
        let namesake =
            namesake.filter(|node| !token.may_take_absent(node.object(), now)).map(|node| node.uid().to_owned());
        if namesake.is_some() && namesake.as_ref() != token.replaces.as_ref().and_then(|old| old.node_uid.as_ref()) {
            return Err(name_taken(&asked.name));
        }
        let subject = Subject::node(&asked.name, &asked.names);
        barque_pki::check_request(&asked.request)
            .map_err(|error| StatusError::bad_request(format!("the certificate request is not valid: {error}")))?;
        if token.approval {
            if !barque_pki::asks_for(&asked.request, &subject) {
                return Err(StatusError::bad_request("the certificate request has another subject"));
            }
            match self.approved(&request_name(&asked.name, &asked.request), &asked.request).await? {
                Fate::Approved => {}
                Fate::Refused(why) => return Err(forbidden(format!("{} was not approved: {why}", asked.name))),
                Fate::Waits => {
                    let waits = json!(NodeAdmission::Pending { waits_for: request_name(&asked.name, &asked.request) });
                    return Ok(OwnAnswer::Json(StatusCode::ACCEPTED, waits));
                }
            }
        }
        let subject = MasterNames::read(&self.config, &self.store.view().snapshot())?.strip(subject);
        let certificate = self
            .signing_authority()?
            .sign(&asked.request, &subject, now)
            .map_err(|error| StatusError::bad_request(format!("the certificate cannot be signed: {error}")))?;
        self.remove_replaced(&token, None).await?;
        self.remove_absent(&token, &asked.name).await?;
        self.revoke_earlier_joins(&asked.name).await?;
        self.readmit_joined(&asked.name, &certificate).await?;
        info!(node = asked.name, token = token.id, "node joining");
        let masters = sessions::serving(&self.store);
        let upgrades_enabled = self.config.upgrades.enabled;
        let defaults = NodeAdmitted::defaults_for(self.config.nodes.mounts_namespaces());
        let node = NodeAdmitted { certificate, authority: self.authority(), masters, upgrades_enabled, defaults };
        Ok(OwnAnswer::Json(StatusCode::CREATED, json!(NodeAdmission::Admitted(node))))
    }

    /// Otherwise a token's holder could fetch a certificate for a name in advance,
    /// and use it once the real node runs.
    async fn revoke_earlier_joins(&self, name: &str) -> Result<(), StatusError> {
        if !records::is_enforced(&self.store.view().snapshot()) {
            return Ok(());
        }
        let unregistered = || Precondition::Absent(Key::new("nodes", "", name));
        let key = JOINED.key(name);
        let mut ops = prune_joined(&self.store.view().snapshot(), name, MAX_PENDING)?;
        ops.push(put_joined(name, false));
        if self.write(vec![unregistered(), Precondition::Absent(key)], ops).await? {
            return Ok(());
        }
        if !self.write(vec![unregistered()], vec![RevokedNode::default().put(name)]).await? {
            return Err(name_taken(name));
        }
        self.barrier().await
    }

    /// What an operator said of the node's request, which is made if there is
    /// none yet.
    pub(super) async fn approved(&self, name: &str, request: &str) -> Result<Fate, StatusError> {
        if let Some(record) = self.store.view().snapshot().find(REQUESTS, "", name) {
            // The right to approve is given for each signer.
            if record.object().text(&["spec", "signerName"]) != SIGNER {
                return Ok(Fate::Refused(format!("the request {name} is for another signer")));
            }
            return Ok(fate(record.object()));
        }
        let object = json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name},
            "spec": {
                "request": STANDARD.encode(request), "signerName": SIGNER,
                "usages": ["digital signature", "client auth", "server auth"],
            },
        });
        let object = Object::from_value(object).map_err(|error| StatusError::internal(error.to_string()))?;
        let context = self.pipeline.context_of("node-join", None);
        let target = self.pipeline.target(REQUESTS, "", name)?;
        match self.pipeline.create(&context, &target, object).await {
            Ok(_) => Ok(Fate::Waits),
            // Asked twice at the same time.
            Err(error) if error.reason == Reason::AlreadyExists => Ok(Fate::Waits),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use barque_store::{Draft, MemoryStore, RequestId, Txn};

    use super::*;

    #[tokio::test]
    async fn pending_names_are_capped_and_revoked_ones_pruned() {
        let put = |resource: &str, name: &str| {
            let object = Object::from_value(json!({"metadata": {"name": name, "uid": format!("{resource}-{name}")}}));
            Op::Put(Key::new(resource, "", name), Draft::encode(&object.unwrap()))
        };
        let mut ops = vec![put("nodes", "live"), RevokedNode::default().put("gone"), put_joined("back", true)];
        ops.extend(["live", "gone", "pending"].map(|name| put_joined(name, false)));
        let store = MemoryStore::default();
        let txn = Txn { request_id: RequestId(1), actor_term: None, preconditions: Vec::new(), ops };
        store.propose(txn, Duration::from_secs(1)).await.unwrap();
        let snapshot = store.view().snapshot();
        let pruned = prune_joined(&snapshot, "new", 2).unwrap();
        assert!(matches!(&pruned[..], [Op::Delete(key)] if &*key.object.name == "gone"));
        assert!(prune_joined(&snapshot, "new", 1).is_err());
        assert!(prune_joined(&snapshot, "pending", 1).is_ok());
    }

    #[test]
    fn a_request_tells_what_became_of_it() {
        let of = |status: Value| fate(&Object::from_value(json!({"status": status})).unwrap());
        assert_eq!(of(json!({})), Fate::Waits);
        assert_eq!(of(json!({"conditions": [{"type": "Approved", "status": "True"}]})), Fate::Approved);
        let denied = of(json!({"conditions": [{"type": "Denied", "message": "who is that?"}]}));
        assert_eq!(denied, Fate::Refused("who is that?".to_owned()));
    }

    #[test]
    fn an_admission_is_one_flat_object_that_says_whether_to_mount_namespaces() {
        for (mounts_namespaces, defaults) in [(true, 5), (false, 4)] {
            assert_eq!(NodeAdmitted::defaults_for(mounts_namespaces), defaults);
            let response = json!({
                "certificate": "c", "authority": "a", "masters": ["m"], "upgradesEnabled": true, "defaults": defaults,
            });
            let admission: NodeAdmission = serde_json::from_value(response.clone()).unwrap();
            assert_eq!(json!(admission), response);
            assert!(
                matches!(admission, NodeAdmission::Admitted(node) if node.mounts_namespaces() == mounts_namespaces)
            );
        }
    }

    #[test]
    fn each_key_has_its_own_request() {
        let name = request_name("n1", "one");
        assert!(name.starts_with("node-n1-") && name.len() == "node-n1-".len() + DIGITS, "{name}");
        assert_ne!(name, request_name("n1", "two"));
    }
}
