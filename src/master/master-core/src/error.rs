//! Why a master stops or cannot start.

use std::net::SocketAddr;

use barque_config::ConfigError;
use barque_pki::{tls, trust};
use barque_process::files::FileError;
use barque_process::pidfile::PidFileError;
use barque_raft::{MembershipError, OpenError};
use barque_store::MasterId;

use crate::access::AccessError;

/// Why a master ends.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// Another master has the data directory.
    #[error(transparent)]
    Taken(#[from] PidFileError),
    /// Configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Files.
    #[error(transparent)]
    File(#[from] FileError),
    /// TLS for clients.
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
    /// TLS among masters.
    #[error(transparent)]
    PeerTls(#[from] barque_raft_model::tls::TlsError),
    /// It cannot be said which cluster this is.
    #[error(transparent)]
    Trust(#[from] trust::TrustError),
    /// It would speak for another master, and nobody would listen.
    #[error(
        "{} is the certificate of master {found}, and this is {name} with the id {id}: select the right member \
         (--member NAME, or BARQUE_MEMBER)", path.display()
    )]
    OtherMaster {
        /// The certificate.
        path: std::path::PathBuf,
        /// Whose it is.
        found: MasterId,
        /// Who this is.
        name: String,
        /// Its id.
        id: u64,
    },
    /// Keys or tokens cannot be used.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The encryption keys cannot be used.
    #[error("encryption keys in {}", path.display())]
    Keys {
        /// Which file.
        path: std::path::PathBuf,
        /// Why.
        #[source]
        source: barque_raft_model::vault::KeyRingError,
    },
    /// The audit policy cannot be used.
    #[error("audit policy")]
    AuditPolicy(#[from] barque_pipeline::audit::PolicyError),
    /// The audit log cannot be opened.
    #[error("cannot open the audit log {}", path.display())]
    AuditLog {
        /// Which file.
        path: std::path::PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The system gives no threads.
    #[error("cannot start threads")]
    Threads(#[source] std::io::Error),
    /// An address is taken.
    #[error("cannot listen on {address}")]
    Listen {
        /// Which address.
        address: SocketAddr,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The replica cannot be opened.
    #[error("cannot open the replica")]
    Open(#[from] OpenError),
    /// The group cannot be formed.
    #[error("cannot bootstrap the Raft group")]
    Form(#[from] MembershipError),
    /// There is a group of a later epoch.
    #[error("master {} is in the later epoch {}: this master joins it", .0.by, .0.epoch)]
    Superseded(barque_raft::Superseded),
    /// Raft ended by itself.
    #[error("the replica has stopped: {0}")]
    Stopped(String),
    /// A listener broke.
    #[error("a listener failed")]
    Serve(#[source] std::io::Error),
    /// The cluster port failed.
    #[error("the cluster port failed")]
    ClusterPort(#[from] tonic::transport::Error),
    /// Signals cannot be received.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
    /// It was told to begin again.
    #[error("this master is restarting")]
    Restart,
}
