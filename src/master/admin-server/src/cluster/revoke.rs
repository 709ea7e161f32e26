//! The server's side of `barque cluster revoke`, `readmit` and `revocations`. The
//! routes are not below `/barque/v1/cluster`, so a role that operates the cluster
//! cannot lock its administrators out.

use barque_admin::revocation::{Outcome, Readmit, Revocation, Revocations, Revoke};
use barque_admin::routes::{AddRevocation, ListRevocations, ReadmitNode};
use barque_api::patch::PatchType;
use barque_api::{Reason, StatusError};
use barque_model::member::MemberRole;
use barque_network::records::ENCRYPTION;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::{Door, Patch};
use barque_pki::inspect;
use barque_pki::revocation::records::{self, FEATURE_LEVEL, REVOKED_KEYS, REVOKED_NODES, RevokedKey, RevokedNode};
use barque_pki::revocation::{Credential, Holder};
use barque_raft::{MembershipError, feature_level};
use barque_raft_model::tls::MASTER_PREFIX;
use barque_sessions::Identity;
use barque_store::tables::is_removed;
use barque_store::{Key, Op, Precondition, Store};
use serde_json::json;
use tracing::info;

use super::node::put_joined;
use super::orders::refused;
use super::{ClusterPaths, membership_error};

fn self_lockout() -> StatusError {
    refused("this would revoke the certificate that you are using; run the command with another kubeconfig")
}

fn parse(certificate: &str) -> Result<Credential, StatusError> {
    Credential::from_pem(certificate).ok_or_else(|| StatusError::bad_request("expected a PEM certificate"))
}

impl ClusterPaths {
    pub(super) async fn revocations(&self, _: &User, _: ListRevocations) -> Result<Revocations, StatusError> {
        self.barrier().await?;
        let snapshot = self.store.view().snapshot();
        let item = |kind: &str, name: &str, state: &str, id: &str| Revocation {
            kind: kind.to_owned(),
            name: name.to_owned(),
            state: state.to_owned(),
            id: id.to_owned(),
        };
        let mut items = Vec::new();
        for record in snapshot.list(REVOKED_NODES, None) {
            let node = RevokedNode::of(record);
            let state = match (node.admitted_keys.is_empty(), node.deleted) {
                (false, _) => "readmitted",
                (true, true) => "deleted",
                (true, false) => "revoked",
            };
            items.push(item("node", &record.key().object.name, state, ""));
        }
        for (id, name) in records::removed_members(&snapshot) {
            items.push(item("member", &name, "removed", &id.to_string()));
        }
        for record in snapshot.list(REVOKED_KEYS, None) {
            items.push(item("certificate", &RevokedKey::of(record).subject, "revoked", &record.key().object.name));
        }
        Ok(Revocations { enforced: records::is_enforced(&snapshot), items })
    }

    pub(super) async fn revoke(&self, caller: &User, request: AddRevocation) -> Result<Outcome, StatusError> {
        self.barrier().await?;
        if !records::is_enforced(&self.store.view().snapshot()) {
            let level = feature_level(&self.store.view().snapshot());
            return Err(refused(format!(
                "nothing was revoked: the cluster is at feature level {level}, and masters below level \
                 {FEATURE_LEVEL} cannot enforce revocations; upgrade or remove older members, and unset \
                 storage.maxFeatureLevel"
            )));
        }
        let message = match request.body {
            Revoke::Node { name, force } => self.revoke_node(caller, &name, force).await?,
            Revoke::Member { name } => self.revoke_member(caller, &name).await?,
            Revoke::Certificate { certificate } => self.revoke_certificate(caller, &certificate).await?,
        };
        info!(user = caller.name, outcome = message.lines().next(), "credential revoked");
        Ok(Outcome { message })
    }

    async fn revoke_node(&self, caller: &User, name: &str, force: bool) -> Result<String, StatusError> {
        if let Some(problem) = barque_api::names::dns_subdomain(name).first() {
            return Err(StatusError::bad_request(format!("{name:?} is not a valid node name: {problem}")));
        }
        if caller.name.strip_prefix("system:node:") == Some(name) {
            return Err(self_lockout());
        }
        let snapshot = self.store.view().snapshot();
        let exists = snapshot.find("nodes", "", name).is_some();
        if !exists && !force && RevokedNode::find(&snapshot, name).is_none() {
            let text = format!("there is no node {name:?}; --force revokes the name anyway");
            return Err(StatusError::new(Reason::NotFound, text));
        }
        self.commit_revocation(Vec::new(), vec![RevokedNode::default().put(name)]).await?;
        let mut message = format!("node {name} is revoked");
        if exists {
            message += &format!("\nIts Pods keep their tokens. Once the machine is off: kubectl delete node {name}");
        }
        Ok(message)
    }

    async fn revoke_member(&self, caller: &User, name: &str) -> Result<String, StatusError> {
        let member = match self.find(name) {
            Ok(status) => status.member,
            Err(unknown) => {
                let removed = records::removed_members(&self.store.view().snapshot());
                let known = removed.iter().any(|(id, former)| former == name || id.to_string() == name);
                return if known { Ok(format!("member {name} is already revoked")) } else { Err(unknown) };
            }
        };
        if caller.name == format!("{MASTER_PREFIX}{}", member.id) {
            return Err(self_lockout());
        }
        self.remove_member(member.id, false).await.map_err(|error| match error {
            MembershipError::Unsafe(why) => refused(format!(
                "nothing was revoked: {why}; `barque cluster remove {} --force` overrides this, and also revokes",
                member.name
            )),
            other => membership_error(&other),
        })?;
        // A master that removed itself no longer receives the log.
        if member.id != self.store.id() {
            self.barrier().await?;
            if !is_removed(&self.store.view().snapshot(), member.id) {
                let text =
                    format!("{} is removed, but not revoked yet; check `barque cluster revocations`", member.name);
                return Err(StatusError::new(Reason::Timeout, text));
            }
        }
        let mut message = format!("member {} (id {}) is removed and revoked", member.name, member.id);
        if member.role != MemberRole::Witness {
            message += "\nMasters hold the CA key. If this one was compromised: barque cluster rotate-ca";
        }
        Ok(message)
    }

    async fn revoke_certificate(&self, caller: &User, certificate: &str) -> Result<String, StatusError> {
        let credential = parse(certificate)?;
        // Members and nodes may have renewed their keys since, and a CA's key is in no client certificate.
        let instead = match credential.holder() {
            Holder::Member(id) => Some(format!("revoke member {id}")),
            Holder::Node(name) => Some(format!("revoke node {name}")),
            Holder::Other => credential.is_ca.then(|| "rotate-ca".to_owned()),
        };
        let Credential { subject, key, .. } = credential;
        if let Some(command) = instead {
            let text = format!("{subject:?} is not a client; use `barque cluster {command}`");
            return Err(StatusError::bad_request(text));
        }
        let id = inspect::first(certificate).map(|found| format!("X509SHA256={}", found.fingerprint));
        if id.is_some_and(|id| caller.extra.values().any(|values| values.contains(&id))) {
            return Err(self_lockout());
        }
        let message = format!("the certificate of {subject:?} is revoked (key {key})");
        self.commit_revocation(Vec::new(), vec![RevokedKey { subject }.put(&key)]).await?;
        Ok(message)
    }

    pub(super) async fn readmit(&self, caller: &User, request: ReadmitNode) -> Result<Outcome, StatusError> {
        let Readmit { node, certificate } = request.body;
        self.barrier().await?;
        if RevokedNode::find(&self.store.view().snapshot(), &node).is_none() {
            return Err(StatusError::new(Reason::NotFound, format!("node {node:?} is not revoked")));
        }
        let message = if let Some(certificate) = certificate {
            let identity = inspect::certificates(&certificate).first().and_then(|der| Identity::from_certificate(der));
            if !identity.is_some_and(|identity| identity.may_open(&node)) {
                return Err(StatusError::bad_request(format!("this is not a certificate of node {node:?}")));
            }
            self.readmit_joined(&node, &certificate).await?;
            format!("node {node} is readmitted with this certificate only")
        } else {
            // The join record may have been pruned while the revocation guarded the name.
            let ops = vec![Op::Delete(Key::new(REVOKED_NODES, "", node.as_str())), put_joined(&node, true)];
            self.commit_revocation(Vec::new(), ops).await?;
            format!("node {node} is readmitted with all its certificates")
        };
        info!(user = caller.name, node, "node readmitted");
        Ok(Outcome { message })
    }

    /// If the name is revoked, admits this certificate (PEM) for it, and no other.
    /// The caller has passed a read barrier.
    pub(super) async fn readmit_joined(&self, node: &str, certificate: &str) -> Result<(), StatusError> {
        let snapshot = self.store.view().snapshot();
        let Some(record) = snapshot.find(REVOKED_NODES, "", node) else { return Ok(()) };
        let (unchanged, op) = records::admit(record, vec![parse(certificate)?.key]);
        if snapshot.find("nodes", "", node).is_some() {
            self.forget_wireguard_keys(node).await?;
        }
        self.commit_revocation(vec![unchanged], vec![op]).await
    }

    /// Otherwise peers would trust the revoked machine's keys again, until the admitted agent reports its own.
    async fn forget_wireguard_keys(&self, node: &str) -> Result<(), StatusError> {
        let body = json!({"status": {"conditions": [{"type": ENCRYPTION, "$patch": "delete"}]}});
        let patch = Patch { kind: PatchType::Strategic, body };
        let (context, target) =
            (self.pipeline.context_of("node-readmission", None), self.pipeline.target("nodes", "", node)?);
        match self.pipeline.patch(&context, &target, Door::Status, &patch).await {
            Err(error) if error.reason != Reason::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    async fn commit_revocation(&self, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Result<(), StatusError> {
        if self.write(preconditions, ops).await? {
            Ok(())
        } else {
            Err(refused("the revocation was changed at the same time; try again"))
        }
    }
}
