//! The flags of `--restore`, which `barque install`, `init` and `drill` share.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use barque_admin::join::ClusterNetworks;
use barque_install::restore::{Credentials, PlanOptions, Restore};
use clap::Args;

use crate::cmd::init_network::NetworkArgs;

/// What it takes to open a backup. The command must have a flag `restore`.
#[derive(Debug, Args)]
pub struct CredentialArgs {
    /// File with the recovery key. Default: $BARQUE_RECOVERY_KEY, or a prompt.
    #[arg(long, value_name = "FILE", requires = "restore")]
    recovery_key: Option<PathBuf>,
    /// URL of the S3 service. Default: $AWS_ENDPOINT_URL.
    #[arg(long, value_name = "URL", requires = "restore")]
    s3_endpoint: Option<String>,
    /// Region of the bucket. Default: $AWS_REGION, or us-east-1.
    #[arg(long, value_name = "REGION", requires = "restore")]
    s3_region: Option<String>,
    /// File with the S3 access key. Default: $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY.
    #[arg(long, value_name = "FILE", requires = "restore")]
    s3_credentials_file: Option<PathBuf>,
    /// CA certificate of the S3 service.
    #[arg(long, value_name = "FILE", requires = "restore")]
    s3_ca_file: Option<PathBuf>,
}

impl CredentialArgs {
    pub fn credentials(&self) -> Credentials {
        Credentials {
            recovery_key: self.recovery_key.clone(),
            s3_endpoint: self.s3_endpoint.clone(),
            s3_region: self.s3_region.clone(),
            s3_credentials_file: self.s3_credentials_file.clone(),
            s3_ca_file: self.s3_ca_file.clone(),
        }
    }
}

/// What the restored cluster is to be. The command must have a flag `restore`.
#[derive(Debug, Args)]
pub struct PlanArgs {
    /// How many nodes the restored cluster will have; volumes wait for them. Default: as many as it had.
    #[arg(long, value_name = "N", requires = "restore")]
    expect_nodes: Option<NonZeroUsize>,
    /// Make a copy, as for staging, that leaves the original's bucket, storage, addresses and DNS names alone.
    #[arg(long, requires = "restore")]
    copy: bool,
}

impl PlanArgs {
    pub fn options(&self) -> PlanOptions {
        let mut options = PlanOptions::default();
        (options.nodes, options.is_copy) = (self.expect_nodes.map(NonZeroUsize::get), self.copy);
        options
    }
}

/// A restore in place of a new cluster. The command must have the flags of [`NetworkArgs`].
#[derive(Debug, Args)]
pub struct RestoreFlags {
    /// Restore the cluster from this file, or from s3://BUCKET/PREFIX (its newest backup) or
    /// s3://BUCKET/OBJECT. --vip and --load-balancer-pool replace the backup's.
    #[arg(long, value_name = "SOURCE", conflicts_with_all = flags_of_the_backup())]
    restore: Option<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
    #[command(flatten)]
    pub plan: PlanArgs,
    /// Nodes that keep their Pods even if they do not respond now; '*' for all.
    #[arg(long, value_name = "NODE", value_delimiter = ',', requires = "restore", conflicts_with = "copy")]
    survivors: Vec<String>,
    /// Drop the backup's virtual IP for the API.
    #[arg(long, requires = "restore", conflicts_with = "vip")]
    no_vip: bool,
    /// Drop the backup's pools of LoadBalancer addresses.
    #[arg(long, requires = "restore", conflicts_with = "load_balancer_pool")]
    no_load_balancer_pool: bool,
}

/// The flags that a restore would ignore, because the backup has these settings.
fn flags_of_the_backup() -> Vec<clap::Id> {
    let network = NetworkArgs::augment_args(clap::Command::new(""));
    let ids = network.get_arguments().map(|flag| flag.get_id().clone());
    ids.filter(|id| !["vip", "load_balancer_pool"].contains(&id.as_str())).collect()
}

impl RestoreFlags {
    /// The restore, if there is one. `networks` is what the other flags say.
    pub fn request(&self, networks: &ClusterNetworks, skip_checks: bool) -> Option<Restore> {
        let pools = &networks.load_balancers.pools;
        Some(Restore {
            source: self.restore.clone()?,
            credentials: self.credentials.credentials(),
            vip: (self.no_vip || self.plan.copy || networks.vip.is_some()).then_some(networks.vip),
            pools: (self.no_load_balancer_pool || self.plan.copy || !pools.is_empty()).then(|| pools.clone()),
            survivors: self.survivors.clone(),
            skip_checks,
        })
    }
}
