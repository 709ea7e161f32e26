//! Finds, merges and checks the kubeconfig files of a command.

use std::ffi::OsString;
use std::fmt::Display;
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_config::{ConfigError, Source};
use barque_outbound::kubeconfig::{Kubeconfig, Selected};
use barque_process::errors::chain;
use barque_process::{errln, files};

use crate::document::masters_of;
use crate::masters::Masters;
use crate::transport::Transport;

/// Written on every master but a witness; only root can read it.
pub(crate) const MASTER_KUBECONFIG: &str = "/etc/barque/kubeconfig";
const DENIED: &str = "permission denied. Run the command with sudo, or get a kubeconfig of your own; \
                      see docs/operate/access.md";

/// Why a command has no usable kubeconfig.
#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    /// There is no file.
    #[error("there is no kubeconfig: give --kubeconfig, or set KUBECONFIG")]
    NoKubeconfig,
    /// It is malformed or incomplete.
    #[error("{files} cannot be used as a kubeconfig: {problem}")]
    Invalid {
        /// The files, separated by colons.
        files: String,
        /// What is wrong.
        problem: String,
    },
}

fn invalid(paths: &[PathBuf], problem: impl Display) -> ContextError {
    let files: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    ContextError::Invalid { files: files.join(":"), problem: problem.to_string() }
}

/// The file of `--kubeconfig`, else those of `KUBECONFIG` that exist, else the user's, else this master's.
pub(crate) fn find(named: Option<&Path>, variable: Option<OsString>) -> Vec<PathBuf> {
    if let Some(path) = named {
        return vec![path.to_owned()];
    }
    if let Some(list) = variable.filter(|list| !list.is_empty()) {
        return present(std::env::split_paths(&list).collect(), Path::metadata);
    }
    let own = std::env::home_dir().map(|home| home.join(".kube").join("config"));
    let mut paths = present(own.into_iter().chain([PathBuf::from(MASTER_KUBECONFIG)]).collect(), Path::metadata);
    paths.truncate(1);
    paths
}

/// Those that are files. Without any, those in a directory that this user may not look into: they may well exist.
fn present(mut paths: Vec<PathBuf>, metadata: impl Fn(&Path) -> io::Result<Metadata>) -> Vec<PathBuf> {
    let is_file = |path: &PathBuf| metadata(path).is_ok_and(|it| it.is_file());
    if paths.iter().any(is_file) {
        paths.retain(is_file);
    } else {
        paths.retain(|path| metadata(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied));
    }
    paths
}

fn read_problem(error: &ConfigError) -> String {
    match error {
        ConfigError::File(file) if file.source.kind() == ErrorKind::PermissionDenied => DENIED.to_owned(),
        other => other.detail(),
    }
}

/// The client certificate (PEM) of a kubeconfig's current context. Runs no credential plugin.
pub fn client_certificate(kubeconfig: &Path) -> Result<Option<String>, ContextError> {
    Ok(Context::load(vec![kubeconfig.to_owned()], None)?.selected.certificate)
}

pub(crate) fn merge(paths: &[PathBuf]) -> Result<Kubeconfig, ContextError> {
    let mut merged = Kubeconfig::default();
    for path in paths {
        let wrong = |problem: String| invalid(std::slice::from_ref(path), problem);
        for source in Source::read_all(path).map_err(|error| wrong(read_problem(&error)))? {
            let mut next: Kubeconfig = source.parse().map_err(|error| wrong(error.detail()))?;
            barque_outbound::kubeconfig::resolve_paths(&mut next, path.parent().unwrap_or(Path::new("")));
            // kubectl writes an empty name when there is none.
            next.current_context = next.current_context.filter(|name| !name.is_empty());
            merged = merged.merge(next).map_err(|error| wrong(error.to_string()))?;
        }
    }
    Ok(merged)
}

/// The context that a command uses, and the merged files that it comes from.
pub(crate) struct Context {
    paths: Vec<PathBuf>,
    pub merged: Kubeconfig,
    pub selected: Selected,
}

impl Context {
    /// Merges the files, of which the first to set something wins, and selects a context.
    pub fn load(paths: Vec<PathBuf>, name: Option<&str>) -> Result<Self, ContextError> {
        if paths.is_empty() {
            return Err(ContextError::NoKubeconfig);
        }
        let merged = merge(&paths)?;
        let read = |file: &str| files::read_text(Path::new(file)).map_err(|error| chain(&error));
        let selected =
            barque_outbound::kubeconfig::select(&merged, name, read).map_err(|error| invalid(&paths, chain(&error)))?;
        let user = selected.context.user.as_deref().unwrap_or_default();
        if selected.user.is_none() && !user.is_empty() {
            return Err(invalid(&paths, format!("it has no user {user:?}")));
        }
        if selected.certificate.is_some() && selected.key.is_none() {
            return Err(invalid(&paths, "its user has a certificate without a key"));
        }
        if selected.cluster.proxy_url.as_ref().is_some_and(|url| !url.is_empty()) {
            errln!("barque: warning: the kubeconfig's proxy-url is not supported; connecting directly");
        }
        Ok(Self { paths, merged, selected })
    }

    /// Where the cluster's masters may be: as earlier commands saw them, and as the kubeconfig lists them.
    pub fn masters(&self) -> Vec<String> {
        let Some(ca) = self.selected.ca.as_deref() else { return Vec::new() };
        let mut all = Masters::of(ca).as_ref().map(Masters::remembered).unwrap_or_default();
        for url in masters_of(&serde_json::to_value(&self.selected.cluster).unwrap_or_default()) {
            if !all.contains(&url) {
                all.push(url);
            }
        }
        all
    }

    /// An error that names the files.
    pub fn invalid(&self, problem: impl Display) -> ContextError {
        invalid(&self.paths, problem)
    }

    /// A connection pool with this context's credentials.
    pub fn transport(&self, connect_timeout: Duration) -> Result<Transport, ContextError> {
        Transport::new(&self.selected, connect_timeout).map_err(|error| self.invalid(error))
    }
}

#[cfg(test)]
#[path = "context_tests.rs"]
mod tests;
