//! Settings that `barque dev --config` applies to every master.

use std::path::{Path, PathBuf};

use barque_settings::{
    AcmeConfig, AddressHookConfig, AuditConfig, AuthConfig, BackupConfig, ConfigError, Defaults, FenceCommandConfig,
    IngressConfig, LoadBalancersConfig, LogConfig, PodNetworksConfig, PublishConfig, ServicesConfig, Source,
    StorageConfig, TimingsConfig, TracingConfig, WireGuardConfig,
};
use serde::Deserialize;

use crate::admission::AdmissionConfig;
use crate::autoscaling::AutoscalingConfig;
use crate::connections::ConnectionsConfig;
use crate::file::{self, Failover, Volumes};
use crate::identities::IdentitiesConfig;
use crate::images::ImagesConfig;
use crate::leadership::LeadershipConfig;
use crate::master::MasterConfig;
use crate::nodes::NodesConfig;
use crate::notifications::NotificationsConfig;
use crate::ports::PortsConfig;
use crate::releases::ReleasesConfig;
use crate::scheduler::SchedulerConfig;
#[cfg(doc)]
use crate::server::ServerConfig;
use crate::teams::TeamsConfig;
use crate::traefik::TraefikConfig;

/// Settings that `barque dev --config FILE` lays over each master's own.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct MasterOverlay {
    /// See [`ServerConfig::connections`].
    pub connections: Option<ConnectionsConfig>,
    /// See [`ServerConfig::auth`].
    pub auth: Option<AuthConfig>,
    /// See [`ServerConfig::admission`].
    pub admission: Option<AdmissionConfig>,
    /// See [`ServerConfig::duties`].
    #[serde(alias = "controllers")]
    pub duties: Option<Vec<String>>,
    /// See [`ServerConfig::scheduler`].
    pub scheduler: Option<SchedulerConfig>,
    /// See [`ServerConfig::log`].
    pub log: Option<LogConfig>,
    /// See [`ServerConfig::tracing`].
    pub tracing: Option<TracingConfig>,
    /// See [`ServerConfig::timings`].
    pub timings: Option<TimingsConfig>,
    /// See [`ServerConfig::defaults`].
    pub defaults: Option<Defaults>,
    /// See [`ServerConfig::failover`].
    pub(crate) failover: Option<Failover>,
    /// See [`ServerConfig::fencing`].
    pub fencing: Option<FenceCommandConfig>,
    /// See [`ServerConfig::leadership`].
    pub leadership: Option<LeadershipConfig>,
    /// See [`ServerConfig::services`].
    pub services: Option<ServicesConfig>,
    /// See [`ServerConfig::pod_networks`].
    pub pod_networks: Option<PodNetworksConfig>,
    /// See [`ServerConfig::wireguard`].
    pub wireguard: Option<WireGuardConfig>,
    /// See [`ServerConfig::ingress`].
    pub ingress: Option<IngressConfig>,
    /// See [`ServerConfig::acme`].
    pub acme: Option<AcmeConfig>,
    /// See [`ServerConfig::publish`].
    pub publish: Option<PublishConfig>,
    /// See [`ServerConfig::address_hook`].
    pub address_hook: Option<AddressHookConfig>,
    /// See [`ServerConfig::load_balancers`].
    pub load_balancers: Option<LoadBalancersConfig>,
    /// See [`ServerConfig::autoscaling`].
    pub autoscaling: Option<AutoscalingConfig>,
    /// See [`ServerConfig::storage`].
    pub storage: Option<StorageConfig>,
    /// See [`ServerConfig::volumes`].
    pub(crate) volumes: Option<Volumes>,
    /// See [`ServerConfig::audit`]; each master logs into its own directory
    /// when the path is relative.
    pub audit: Option<AuditConfig>,
    /// See [`ServerConfig::backup`]; a relative directory lies in each
    /// master's own.
    pub backup: Option<BackupConfig>,
    pub(crate) identities: IdentitiesConfig,
    pub(crate) images: ImagesConfig,
    /// See [`MasterConfig::nodes`].
    pub nodes: NodesConfig,
    pub(crate) notifications: NotificationsConfig,
    pub(crate) ports: PortsConfig,
    pub(crate) releases: ReleasesConfig,
    pub(crate) teams: TeamsConfig,
    pub(crate) traefik: TraefikConfig,
}

impl MasterOverlay {
    /// Reads a file; relative paths in it are relative to its directory.
    ///
    /// # Errors
    /// When it cannot be read or has another shape.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let mut overlay: Self = Source::read(path, &[])?.parse_with(file::parse)?;
        let mut named: Vec<&mut PathBuf> = Vec::new();
        if let Some(auth) = overlay.auth.as_mut() {
            let accounts = &mut auth.service_accounts;
            named.extend(
                auth.token_file
                    .iter_mut()
                    .chain(&mut accounts.signing_key)
                    .chain(&mut accounts.verification_keys)
                    .chain(auth.oidc.iter_mut().flat_map(|oidc| &mut oidc.ca_file))
                    .chain(&mut auth.authentication_config)
                    .chain(&mut auth.authorization.config_file)
                    .chain(auth.request_header.iter_mut().map(|headers| &mut headers.ca))
                    .chain(auth.token_webhook.iter_mut().map(|webhook| &mut webhook.kubeconfig))
                    .chain(auth.authorization.webhook.iter_mut().map(|webhook| &mut webhook.kubeconfig)),
            );
        }
        let policy = overlay.admission.as_mut().and_then(|admission| admission.image_policy.as_mut());
        named.extend(policy.map(|policy| &mut policy.kubeconfig));
        named.extend(overlay.storage.as_mut().and_then(|storage| storage.encryption_keys.as_mut()));
        named.extend(overlay.scheduler.as_mut().and_then(|scheduler| scheduler.config_file.as_mut()));
        named.extend(overlay.audit.as_mut().map(|audit| &mut audit.policy_file));
        if let Some(s3) = overlay.backup.as_mut().and_then(|backup| backup.s3.as_mut()) {
            named.extend(s3.credentials_file.iter_mut().chain(&mut s3.ca_file));
        }
        named.extend(overlay.acme.as_mut().and_then(|acme| acme.ca_file.as_mut()));
        named.extend(overlay.publish.as_mut().and_then(|publish| publish.dns.as_mut()).map(|dns| &mut dns.key_file));
        let notifications = &mut overlay.notifications;
        named.extend(notifications.receivers_file.iter_mut().chain(&mut notifications.ca_file));
        named.extend(overlay.volumes.as_mut().and_then(|volumes| volumes.ceph.as_mut()).map(|ceph| &mut ceph.key_file));
        for file in named {
            let base = path.parent().unwrap_or(Path::new(".")).join(&*file);
            *file = std::path::absolute(&base).unwrap_or(base);
        }
        Ok(overlay)
    }

    /// Lays the settings over a configuration.
    pub fn apply(&self, config: &mut MasterConfig) {
        fn set<T: Clone>(slot: &mut T, value: Option<&T>) {
            if let Some(value) = value {
                slot.clone_from(value);
            }
        }
        set(&mut config.connections, self.connections.as_ref());
        set(&mut config.auth, self.auth.as_ref());
        set(&mut config.admission, self.admission.as_ref());
        set(&mut config.duties, self.duties.as_ref());
        set(&mut config.scheduler, self.scheduler.as_ref());
        set(&mut config.log, self.log.as_ref());
        set(&mut config.tracing, self.tracing.as_ref());
        set(&mut config.timings, self.timings.as_ref());
        set(&mut config.defaults, self.defaults.as_ref());
        set(&mut config.fencing, self.fencing.as_ref());
        set(&mut config.leadership, self.leadership.as_ref());
        set(&mut config.services, self.services.as_ref());
        set(&mut config.pod_networks, self.pod_networks.as_ref());
        set(&mut config.wireguard, self.wireguard.as_ref());
        set(&mut config.ingress, self.ingress.as_ref());
        set(&mut config.acme, self.acme.as_ref());
        set(&mut config.publish, self.publish.as_ref());
        set(&mut config.address_hook, self.address_hook.as_ref());
        set(&mut config.load_balancers, self.load_balancers.as_ref());
        set(&mut config.autoscaling, self.autoscaling.as_ref());
        set(&mut config.storage, self.storage.as_ref());
        (config.images, config.nodes, config.releases) = (self.images, self.nodes, self.releases);
        config.teams = self.teams;
        config.traefik = self.traefik;
        config.ports = self.ports;
        config.identities = self.identities;
        config.notifications.clone_from(&self.notifications);
        if let Some(failover) = &self.failover {
            config.failover = failover.base();
            config.drain_unfit_masters = failover.drain_unfit_masters;
            config.rebalance = failover.rebalance;
            config.replace_stuck_pods = failover.replace_stuck_pods;
        }
        if let Some(volumes) = &self.volumes {
            config.volumes.nfs.clone_from(&volumes.nfs);
            config.ceph.clone_from(&volumes.ceph);
        }
        if let Some(audit) = &self.audit {
            let log_file = config.data_dir.join(&audit.log_file);
            config.audit = Some(AuditConfig { log_file, ..audit.clone() });
        }
        if let Some(backup) = &self.backup {
            let directory = backup.chosen_directory().map(|path| config.data_dir.join(path)).unwrap_or_default();
            config.backup = Some(BackupConfig { directory, ..backup.clone() });
        }
    }
}
