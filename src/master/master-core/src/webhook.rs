//! Reads the kubeconfig files that point to webhooks.

use std::path::{Path, PathBuf};

use barque_config::Source;
use barque_input::Problem;
use barque_pipeline::auth::remote::{KubeconfigError, kubeconfig_server};
use barque_pipeline::outbound::ClientConfig;
use barque_process::errors::chain;
use barque_process::files;

/// A kubeconfig file names no usable server.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be used as a kubeconfig", path.display())]
pub struct WebhookError {
    path: PathBuf,
    #[source]
    source: KubeconfigError,
}

/// The server that a kubeconfig file names, and its URL; files in it are
/// relative to it.
///
/// # Errors
/// When the file, or one that it names, cannot be read or makes no sense.
pub fn kubeconfig(path: &Path) -> Result<(ClientConfig, String), WebhookError> {
    let wrong = |source| WebhookError { path: path.to_owned(), source };
    let beside = path.parent().unwrap_or(Path::new(".")).to_owned();
    let read = |file: &str| files::read_text(&beside.join(file)).map_err(|error| chain(&error));
    Source::read(path, &[])
        .and_then(|source| source.parse_with(|document| kubeconfig_server(&document, read).map_err(Problem::parse)))
        .map_err(|error| wrong(KubeconfigError::Wrong(error.detail())))
}
