//! Why a `barque volume` command fails.

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;

#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum VolumeError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the master sent an invalid response")]
    Response(#[from] serde_json::Error),
    #[error("there is no claim {0}")]
    NoClaim(String),
    #[error("claim {0} is not bound to a node-local volume")]
    NotNodeLocal(String),
    #[error("claim {0} is being deleted")]
    Deleting(String),
    #[error("claim {0} belongs to a Pod, and would be deleted with it")]
    OwnedByPod(String),
    #[error("Pod {0} has no controller and would not come back; delete it first, and create it again after the move")]
    BarePod(String),
    #[error("cannot evict Pod {pod}; change its PodDisruptionBudget, or delete the Pod yourself")]
    Eviction {
        pod: String,
        #[source]
        source: Box<RemoteError>,
    },
    #[error("the volume has an unfinished move to node {0}; finish that first, or use --cancel")]
    OtherMove(String),
    #[error("the volume is already on node {0}, so the move cannot be cancelled; finish it with `--to {0}`")]
    AlreadySwitched(String),
    #[error("the volume's move has been changed by another command; see `barque volume list`")]
    Superseded,
    #[error("Pod {0} has not stopped in time")]
    StillRunning(String),
    #[error("the connection to the master was lost")]
    Interrupted,
    /// The agents' reason.
    #[error("{0}")]
    Busy(String),
    /// The master's or the agents' reason.
    #[error("{0}")]
    Step(String),
    #[error("the move is unfinished and the claim's Pods may be stopped; run the command again, or with --cancel")]
    Unfinished(#[source] Box<Self>),
    #[error("the volume was moved, but its old directory on node {node} remains; run the command again")]
    SourceRemains {
        node: String,
        #[source]
        source: Box<Self>,
    },
    #[error("node {0} is Ready; move its volumes with `barque volume move`")]
    NodeIsReady(String),
    #[error("there is no node {0}, and no volume on one of that name")]
    NoNode(String),
    #[error("nothing was changed; make sure that the machine is off, and pass --yes")]
    Unconfirmed,
    #[error("there is no backup {0}; see `barque volume backups`")]
    NoBackup(String),
    #[error("there is no claim to back up; see `barque volume backups`")]
    NothingToBackUp,
    #[error("the backup has failed for {0} of the claims")]
    NotBackedUp(usize),
    #[error("the output is incomplete")]
    Incomplete,
    #[error("nothing was changed; pass --yes to replace the claim's data, or --to NEW_CLAIM to keep it")]
    UnconfirmedRestore,
    #[error("nothing was changed; pass --yes to delete the claim's {0} backups")]
    UnconfirmedDeletion(usize),
    #[error("the restore has failed, and the claim's data is unchanged: {0}")]
    RestoreFailed(String),
    #[error("the new claim has got no volume on that node, and waits for a Pod; see `kubectl describe pvc {0}`")]
    Unprovisioned(String),
    #[error("nothing was changed; pass --yes {0}")]
    UnconfirmedAcceptance(&'static str),
    #[error("the verification has failed for {0} of the claims; see `barque volume backups`")]
    NotVerified(usize),
}
