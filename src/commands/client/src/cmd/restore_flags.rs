//! The flags of `--restore` that `barque drill` shares with `install` and `init`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;

/// What it takes to open a backup. The command must have a flag `restore`.
#[derive(Debug, Args)]
pub struct CredentialArgs {
    /// File with the recovery key. Default: $BARQUE_RECOVERY_KEY, or a prompt.
    #[arg(long, value_name = "FILE", requires = "restore")]
    pub recovery_key: Option<PathBuf>,
    /// URL of the S3 service. Default: $AWS_ENDPOINT_URL.
    #[arg(long, value_name = "URL", requires = "restore")]
    pub s3_endpoint: Option<String>,
    /// Region of the bucket. Default: $AWS_REGION, or us-east-1.
    #[arg(long, value_name = "REGION", requires = "restore")]
    pub s3_region: Option<String>,
    /// File with the S3 access key. Default: $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY.
    #[arg(long, value_name = "FILE", requires = "restore")]
    pub s3_credentials_file: Option<PathBuf>,
    /// CA certificate of the S3 service.
    #[arg(long, value_name = "FILE", requires = "restore")]
    pub s3_ca_file: Option<PathBuf>,
}

/// What the restored cluster is to be. The command must have a flag `restore`.
#[derive(Debug, Args)]
pub struct PlanArgs {
    /// How many nodes the restored cluster will have; volumes wait for them. Default: as many as it had.
    #[arg(long, value_name = "N", requires = "restore")]
    pub expect_nodes: Option<NonZeroUsize>,
    /// Make a copy, as for staging, that leaves the original's bucket, storage, addresses and DNS names alone.
    #[arg(long, requires = "restore")]
    pub copy: bool,
}
