//! Why `barque cluster config` fails.

use std::path::PathBuf;

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_config::ConfigError;
use barque_input::Problem;
use barque_process::files::FileError;

use crate::cmd::remedy::Remedy;

#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Invalid(#[from] Problem),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot print the settings")]
    Yaml(#[from] serde_yaml::Error),
    #[error("{0} is not set in the cluster: a master's own file or the default applies")]
    Unset(String),
    #[error("there is no change to undo")]
    NothingToUndo,
    #[error(
        "there is no earlier version {0}: see `{remedy}`",
        remedy = Remedy::new("barque cluster config history", &[])
    )]
    NoVersion(u64),
    #[error("cannot run the editor")]
    Editor(#[source] std::io::Error),
    #[error("your edit is kept in {}", path.display())]
    Edit {
        path: PathBuf,
        #[source]
        source: Box<Self>,
    },
    #[error(
        "the cluster has other values for {options}: to keep them, run `{}`; to take the file's, first run `{}`",
        Remedy::new("barque cluster config import {} --keep-cluster-values", &[&file.to_string_lossy()]),
        Remedy::new("barque cluster config set OPTION=VALUE", &[])
    )]
    ImportConflict { options: String, file: PathBuf },
    #[error("this file belongs to another cluster than the kubeconfig")]
    OtherCluster,
    #[error("an import must wait before it changes the file: leave out --no-wait")]
    ImportMustWait,
    #[error(
        "{name} keeps its previous settings: {error}; correct that, or run `{remedy}`",
        remedy = Remedy::new("barque cluster config undo", &[])
    )]
    Failed { name: String, error: String },
    #[error(
        "the cluster's value of {0} has no effect while every master's own file or flags set it: run \
         `sudo barque cluster config import --keep-cluster-values` on each master, or remove the option there \
         and restart it"
    )]
    Shadowed(String),
    #[error("version {version} was replaced by {user}: {note}")]
    Replaced { version: u64, user: String, note: String },
    #[error(
        "timed out, {0}; the masters continue in the background; see `{remedy}`",
        remedy = Remedy::new("barque cluster status", &[])
    )]
    Timeout(String),
}
