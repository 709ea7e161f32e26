//! The flags of `--restore`, which `barque install`, `init` and `drill` share.

use std::num::NonZeroUsize;

use barque_admin::join::ClusterNetworks;
use barque_client::shared::restore_flags::{CredentialArgs, PlanArgs};
use barque_install::restore::{Credentials, PlanOptions, Restore};
use clap::Args;

use crate::cmd::init_network::NetworkArgs;

pub fn credentials(args: &CredentialArgs) -> Credentials {
    Credentials {
        recovery_key: args.recovery_key.clone(),
        s3_endpoint: args.s3_endpoint.clone(),
        s3_region: args.s3_region.clone(),
        s3_credentials_file: args.s3_credentials_file.clone(),
        s3_ca_file: args.s3_ca_file.clone(),
    }
}

pub fn plan_options(args: &PlanArgs) -> PlanOptions {
    PlanOptions { nodes: args.expect_nodes.map(NonZeroUsize::get), is_copy: args.copy, can_delete_nodes: false }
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
    plan: PlanArgs,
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
    pub fn plan_options(&self) -> PlanOptions {
        plan_options(&self.plan)
    }

    /// The restore, if there is one. `networks` is what the other flags say.
    pub fn request(&self, networks: &ClusterNetworks, skip_checks: bool) -> Option<Restore> {
        let pools = &networks.load_balancers.pools;
        Some(Restore {
            source: self.restore.clone()?,
            credentials: credentials(&self.credentials),
            vip: (self.no_vip || self.plan.copy || networks.vip.is_some()).then_some(networks.vip),
            pools: (self.no_load_balancer_pool || self.plan.copy || !pools.is_empty()).then(|| pools.clone()),
            survivors: self.survivors.clone(),
            skip_checks,
        })
    }
}
