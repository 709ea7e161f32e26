//! Why `barque connect` fails.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

use barque_admin::remote::RemoteError;
use barque_process::files::FileError;

/// Where ssh, sudo or the master's `barque` fails, it has printed its own reason already.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("your login name cannot be your name in the cluster, or $USER is not set; pass --user NAME")]
    NoUser,
    #[error("you have no home directory; pass --kubeconfig FILE")]
    NoHome,
    #[error("{} is not a kubeconfig: {problem}; repair it, or pass --kubeconfig with another file", path.display())]
    NotKubeconfig { path: PathBuf, problem: String },
    #[error("your kubeconfig uses the name {0:?} for another cluster or credential; choose another --name")]
    NameTaken(String),
    #[error("your kubeconfig uses the name {wanted:?} for another cluster, so the new context is {name}")]
    OtherName { wanted: String, name: String },
    #[error("cannot run ssh")]
    Ssh(#[source] io::Error),
    #[error("cannot read the configuration of ssh: {0}")]
    SshConfig(String),
    #[error("ssh failed; check that `{0}` logs you in")]
    Login(String),
    #[error("{0} has no barque in its PATH or in /usr/local/bin; name a machine that runs a master")]
    NotInstalled(String),
    #[error("{0} is not root and the machine has no sudo; connect as root")]
    NoSudo(String),
    #[error(
        "sudo failed for {0}; connect as root or as a user who may run `sudo sh`, in a terminal if that needs a password"
    )]
    Sudo(String),
    #[error(
        "{destination} has no {path}, as on a worker node or witness; name a master instead \
         (a worker lists them in /etc/barque-agent/agent.yaml), or pass --master-kubeconfig FILE"
    )]
    NotMaster { destination: String, path: String },
    #[error("{0} did not grant access; run `sudo barque status` there")]
    NotGranted(String),
    #[error("ssh ended with {0}")]
    Ended(ExitStatus),
    #[error("{0} sent no valid kubeconfig; its account must be able to run commands, without a forced command")]
    NoKubeconfig(String),
    #[error("the context {0} is saved, but does not work yet")]
    NotWorking(String),
}
