//! Why a machine was not installed or reset.

use std::path::PathBuf;

/// An error of this crate. The messages are for operators, and name the next step.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("invalid token: expected barque1.ID.SECRET.HASH, as printed by `barque cluster token create`")]
    Token,
    #[error("{} exists: this machine is a master already, or was one; `barque reset` removes that", .0.display())]
    MasterExists(PathBuf),
    #[error("the data directory {} is not empty: run `barque reset`, move its content away, or pass --data-dir", .0.display())]
    DataExists(PathBuf),
    #[error("this machine has already joined as node {name}: start it with `barque agent --config {}`, \
             or run `barque reset` to join again", config.display())]
    NodeExists { name: String, config: PathBuf },
    #[error("this machine belongs to another cluster than the {0}")]
    OtherCluster(&'static str),
    #[error("this machine is installed with {flag} {installed:?}: keep that, or run `barque reset` first")]
    Differs { flag: &'static str, installed: String },
    #[error(
        "this node is installed without that {flag}; nothing was changed. \
             Set {option} in /etc/barque-agent/agent.yaml and restart barque-agent (see docs/operate/nat.md)"
    )]
    ReachDiffers { flag: &'static str, option: &'static str },
    #[error(
        "this master's certificate does not name {0}; nothing was changed. \
             Add it (see docs/operate/certificates.md), and repeat this command"
    )]
    NotCertified(std::net::IpAddr),
    #[error("a master cannot dial out, because other machines connect to it: use --dial-out only with --role node")]
    MasterDialsOut,
    #[error("this machine is {0}: to add the other role, pass a token for it and --server")]
    NeedsToken(&'static str),
    #[error("a node joins an existing cluster: pass a token and --server")]
    NodeAlone,
    #[error("{0:?} cannot be this machine's name: pass --name with lower-case letters, digits and '-'")]
    Name(String),
    #[error("cannot tell which address others reach this machine at: pass --address")]
    NoAddress,
    #[error(
        "a join token is required, because this machine is not installed: create one with `barque cluster token create`"
    )]
    NotInstalled,
    #[error("{address} is not an address of this machine ({own}); nothing was changed. Behind NAT, pass --skip-checks")]
    ForeignAddress { address: String, own: String },
    #[error("{address} is the address of {member}; nothing was changed. If that has moved too, pass --skip-checks")]
    AddressTaken { address: String, member: String },
    #[error(
        "{name} still responds at {address}, so this machine may be a copy of it; nothing was changed. \
             Behind NAT, pass --skip-checks"
    )]
    RespondsElsewhere { name: String, address: String },
    #[error(
        "the master {0} is no longer a member: it was removed, or the cluster was restored without it; nothing was changed. \
             Copy its data directory if you may need writes that the cluster lacks. Then remove the master with \
             `barque reset --force --dir /etc/barque`, which keeps a node with its containers and volumes, and repeat this command"
    )]
    FormerMember(String),
    #[error(
        "cannot get the list of masters from {server}: {reason}; nothing was changed. Check --server. \
             If this node's certificate has expired, replace it (see docs/operate/certificates.md). If its Node was deleted, \
             add a token from `barque cluster token create --role node`. After a restore, see \
             docs/operate/backup-and-restore.md#if-a-node-has-a-later-ca"
    )]
    NoMasters { server: String, reason: String },
    #[error(
        "this master has no CA key: put a certificate for {0} in place (see docs/operate/certificates.md), and repeat this command"
    )]
    NeedsCertificate(String),
    #[error("{} cannot be edited safely; nothing was changed. Make it plain YAML in which no key is repeated", .0.display())]
    Uneditable(PathBuf),
    #[error("this command needs root: run it with sudo")]
    NotRoot,
    #[error("systemd is not running: use `barque init`, `join` or `join-node` with your own service manager")]
    NoSystemd,
    #[error("preflight checks failed ({0}); nothing was changed. Fix that, or pass --skip-checks")]
    Preflight(String),
    #[error(
        "{unit} is not ready: {reason}\n{journal}\n\
             Run `barque doctor` and `journalctl -u {unit}`, then repeat this command"
    )]
    NotReady { unit: &'static str, reason: String, journal: String },
    #[error("{0}; nothing was removed from this machine (--force resets it regardless)")]
    Unsafe(String),
    #[error("process {0} does not stop: stop it and its service manager's job, then repeat this command")]
    StillRunning(u32),
    #[error("cannot use {location}; nothing was changed")]
    Unusable {
        location: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error(
        "{0} does not hold the CA's key, so it cannot set up a new master: restore it with `barque restore` \
         and the old masters' /etc/barque. If the cluster runs, run `barque cluster recovery-key` and take another"
    )]
    NoKeysInBackup(String),
    #[error("the recovery key is needed: pass --recovery-key FILE, or set BARQUE_RECOVERY_KEY")]
    NoRecoveryKey,
    #[error("--recovery-key takes a file here, because other users can see a command's arguments")]
    KeyAsArgument,
    #[error("the bucket's server is unknown: pass --s3-endpoint URL, or set AWS_ENDPOINT_URL")]
    NoS3Endpoint,
    #[error("there is no backup in {0}: check the bucket and the prefix")]
    NoBackup(String),
    #[error("{location} holds backups of several clusters: append one of these to it: {clusters}")]
    SeveralClusters { location: String, clusters: String },
    #[error("{location} holds backups of two copies of the cluster that ran at once: name an object, such as {newest}")]
    SeveralCopies { location: String, newest: String },
    #[error("the backup's settings cannot be used on this machine")]
    BackupSettings(#[source] barque_input::Problem),
    #[error(
        "the old master {name} still runs at {address}, and a restore would make a second cluster: \
         stop it, or keep its data with `barque recover --config FILE`"
    )]
    OldMasterRuns { name: String, address: String },
    #[error("this machine cannot hold the API's virtual IP {address}: pass --vip ADDRESS or --no-vip")]
    VipElsewhere {
        address: std::net::IpAddr,
        #[source]
        source: barque_network::NetworkError,
    },
    #[error(
        "this machine cannot hold the LoadBalancer addresses {range}: pass --load-balancer-pool RANGE or \
         --no-load-balancer-pool, or --skip-checks if other nodes can"
    )]
    PoolElsewhere {
        range: barque_config::AddressRange,
        #[source]
        source: barque_network::NetworkError,
    },
    #[error("--survivors names {0:?}, but the backup has no such Node")]
    UnknownSurvivor(String),
    #[error("{0}")]
    RestoreRole(&'static str),
    #[error("the restore drill failed: {0}")]
    Drill(String),
    #[error(transparent)]
    RecoveryKey(#[from] barque_backup::KeyError),
    #[error(transparent)]
    Trust(#[from] barque_pki::trust::TrustError),
    #[error(transparent)]
    Bucket(#[from] barque_backup::S3Error),
    #[error(transparent)]
    Program(#[from] crate::program::ProgramError),
    #[error(transparent)]
    File(#[from] barque_process::files::FileError),
    #[error(transparent)]
    Pki(#[from] barque_pki::PkiError),
    #[error(transparent)]
    Address(#[from] barque_config::AdvertisedError),
    #[error(transparent)]
    ServerUrl(#[from] barque_admin::address::AddressError),
    #[error(transparent)]
    Config(#[from] barque_config::ConfigError),
    #[error(transparent)]
    Server(#[from] barque_master_core::error::ServerError),
    #[error(transparent)]
    Data(#[from] barque_raft::recovery::RecoveryError),
    #[error(transparent)]
    Request(#[from] barque_admin::bootstrap::RequestError),
    #[error(transparent)]
    Remote(#[from] barque_admin::remote::RemoteError),
    #[error(transparent)]
    Agent(#[from] barque_config::AgentError),
    #[error("cannot remove the Pod network")]
    Network(#[from] barque_network::NetworkError),
}

impl From<barque_admin::call::CallError> for Error {
    fn from(error: barque_admin::call::CallError) -> Self {
        Self::Remote(error.into())
    }
}

impl Error {
    pub(crate) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::File(barque_process::files::FileError { action, path: path.into(), source })
    }
}
