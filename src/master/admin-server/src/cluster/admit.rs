//! The server's side of `barque join`: a token and a certificate request in,
//! an id, a certificate and what all masters share out.

use std::path::Path;

use barque_admin::join::{Admitted, ClusterNetworks, FrontProxyFiles, PROTOCOL_VERSION};
use barque_admin::messages::JoinRequirements;
use barque_admin::operations::Kind;
use barque_admin::routes::{CheckJoin, Join};
use barque_api::{Reason, StatusError};
use barque_config::VolumesConfig;
use barque_config::cluster_settings::ClusterSettings;
use barque_master_core::access;
use barque_master_core::master_names::{self, MasterNames};
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_pki::certificates::authority_key;
use barque_pki::{Authority, Subject};
use barque_process::files;
use barque_raft_model::options::Member;
use barque_settings_rollout::read_settings;
use barque_store::Store;
use tracing::{info, warn};

use super::{CHANGE_WAIT, ClusterPaths, MAX_NAMES, check_address, check_name, membership_error, token};

fn read(path: &Path) -> Result<String, StatusError> {
    files::read_text(path).map_err(|error| StatusError::internal(format!("{error}: {}", error.source)))
}

/// Refuses an older version, which would take unset options for off.
fn check_protocol(sent: &str) -> Result<(), StatusError> {
    if sent.parse::<u8>().is_ok_and(|version| version >= PROTOCOL_VERSION) {
        return Ok(());
    }
    Err(StatusError::bad_request(concat!(
        "the joining version of barque is older than this cluster's: upgrade it to ",
        env!("CARGO_PKG_VERSION")
    )))
}

impl ClusterPaths {
    /// The authority, if this master has its key.
    pub(super) fn signing_authority(&self) -> Result<Authority, StatusError> {
        let key = self.config.authority_key().ok_or_else(|| {
            let text =
                format!("{} does not have the CA key (tls.caKey): join through another master", self.config.name);
            StatusError::new(Reason::ServiceUnavailable, text)
        })?;
        Authority::open(&self.config.tls.ca, &key)
            .map_err(|error| StatusError::internal(format!("cannot load the CA: {error}")))
    }

    pub(super) async fn admit(&self, _: &User, request: Join) -> Result<Admitted, StatusError> {
        let Join { defaults: protocol, body: asked, .. } = request;
        self.barrier().await?;
        let snapshot = self.store.view().snapshot();
        let now = self.world.now();
        let token = token::check(&snapshot, &asked.token_id, &asked.token_secret, now)?;
        let role = token.role.member().ok_or_else(|| {
            StatusError::new(
                Reason::Forbidden,
                "the token is for a node: use `barque join-node`, or `barque install --role node`",
            )
        })?;
        check_protocol(&protocol)?;
        token.check_replaces(asked.replace.as_deref())?;
        check_name(&asked.name)?;
        check_address(&asked.address)?;
        if asked.names.len() > MAX_NAMES {
            return Err(StatusError::bad_request(format!("more than {MAX_NAMES} names for one certificate")));
        }
        let authority = self.signing_authority()?;
        // A first look, before an id is spent on it.
        barque_pki::check_request(&asked.request)
            .map_err(|error| StatusError::bad_request(format!("the certificate request is not valid: {error}")))?;
        let networks = ClusterNetworks {
            pod_networks: self.config.pod_networks.clone(),
            services: self.config.services.clone(),
            load_balancers: self.config.load_balancers.clone(),
            vip: self.config.vip.filter(|_| role != MemberRole::Witness),
            defaults: None,
            ingress: self.config.ingress.clone(),
            // Its key file is on this machine. The joiner gets Ceph with the cluster's settings.
            volumes: VolumesConfig { ceph: None, ..self.config.volumes.clone() },
            failover: self.config.failover.clone(),
            wireguard: self.config.wireguard,
        };
        networks
            .check_virtual_ips(&asked.address, self.config.api.listen)
            .map_err(|error| StatusError::bad_request(error.to_string()))?;
        self.check_outside_pod_range(&asked.name, &asked.address)?;
        let member = Member { name: asked.name, address: asked.address, zone: asked.zone, role, ..Member::default() };
        self.remove_replaced(&token, Some(&member)).await?;
        let id = self.take_id(&member.name, &member.address).await?;
        let names: Vec<String> = asked.names.into_iter().chain(networks.api_addresses()).collect();
        let mut subject = Subject::master(id.0, &names);
        if role == MemberRole::Witness {
            subject = MasterNames::read(&self.config, &snapshot)?.strip(subject);
        }
        let certificate = authority
            .sign(&asked.request, &subject, now)
            .map_err(|error| StatusError::bad_request(format!("the certificate cannot be signed: {error}")))?;
        let shared = if role == MemberRole::Witness { None } else { Some(self.shared()?) };
        let member = Member { id, ..member };
        if let Err(error) = self.store.admit(&member, CHANGE_WAIT).await {
            warn!(%id, name = member.name, %error, "cannot admit a member");
            return Err(membership_error(&error));
        }
        // An ordinary token ends the replacement of a member with the same name.
        let replaced = token.replaces.as_ref().map_or(&member.name, |old| &old.name);
        if self.operations.is_listed(Kind::Replacement, replaced)
            && let Err(error) = self.operations.end(Kind::Replacement, replaced, Vec::new()).await
        {
            warn!(%error, "the replacement stays listed until it is cancelled");
        }
        if role != MemberRole::Witness
            && let Err(error) = master_names::publish(&self.store, &self.world, id, &subject.alternative_names).await
        {
            warn!(%id, %error, "the new master's names are not reserved until it starts");
        }
        info!(%id, name = member.name, role = %member.role, token = token.id, "member joining");
        Ok(Admitted {
            id: id.0,
            role,
            cluster_id: self.store.cluster_id().to_owned(),
            certificate,
            authority: self.authority(),
            networks,
            upgrades_enabled: Some(self.config.upgrades.enabled),
            ..shared.unwrap_or_else(nothing)
        })
    }

    pub(super) async fn check_join(&self, _: &User, request: CheckJoin) -> Result<JoinRequirements, StatusError> {
        self.barrier().await?;
        let snapshot = self.store.view().snapshot();
        token::check(&snapshot, &request.body.token_id, &request.body.token_secret, self.world.now())?;
        // This master may be still to restart with it.
        let is_set = read_settings(&snapshot)?.is_some_and(|it| it.get("wireguard.enabled") == Some(&true.into()));
        Ok(JoinRequirements { wireguard: is_set || self.config.wireguard.is_enabled() })
    }

    fn shared_settings(&self) -> Result<Option<ClusterSettings>, StatusError> {
        match self.settings.local() {
            // Just installed or restored, and not committed yet.
            (proposed, Some(_)) => Ok(proposed),
            _ => Ok(read_settings(&self.store.view().snapshot())?),
        }
    }

    /// What all masters have in common.
    fn shared(&self) -> Result<Admitted, StatusError> {
        let config = &self.config;
        let optional = |path: Option<&Path>| path.map(read).transpose();
        let front_proxy = match &config.front_proxy {
            Some(front) => Some(FrontProxyFiles {
                ca: read(&front.ca)?,
                ca_key: optional(authority_key(&front.ca).as_deref())?,
                certificate: read(&front.certificate)?,
                key: read(&front.key)?,
            }),
            None => None,
        };
        Ok(Admitted {
            settings: self.shared_settings()?.map(|settings| serde_json::json!(settings)),
            authority_key: optional(config.authority_key().as_deref())?,
            service_account_key: optional(access::signing_key(config).as_deref())?,
            encryption_keys: optional(config.storage.encryption_keys.as_deref())?,
            front_proxy,
            ..nothing()
        })
    }
}

fn nothing() -> Admitted {
    Admitted {
        id: 0,
        role: MemberRole::Witness,
        cluster_id: String::new(),
        certificate: String::new(),
        authority: String::new(),
        authority_key: None,
        service_account_key: None,
        encryption_keys: None,
        front_proxy: None,
        networks: ClusterNetworks::default(),
        settings: None,
        upgrades_enabled: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_joins_only_with_this_version_of_the_protocol_or_a_later_one() {
        assert_eq!(["", "7", "8", "9"].map(|sent| check_protocol(sent).is_ok()), [false, false, true, true]);
        assert!(check_protocol("7").unwrap_err().message.contains("upgrade it"));
    }
}
