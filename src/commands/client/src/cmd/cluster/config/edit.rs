//! `barque cluster config edit`: the settings in the user's editor.

use std::io;
use std::path::Path;

use barque_config::Source;
use barque_config::cluster_settings::ClusterSettings;
use barque_process::files::{self, FileError};
use barque_process::run::SpawnUnbounded as _;
use tokio::process::Command;

use super::api::Version;
use super::error::SettingsError;
use super::rollout::Rollout;

const HEADER: &str = "\
# The cluster's settings, with the options of server.yaml: see docs/operate/cluster-settings.md.
# To upload a file, give its path on this machine as the option's value. `sha256` stands for a hidden file.
";

pub async fn run(current: &Version, rollout: &Rollout) -> Result<(), SettingsError> {
    let failed = |source| FileError { action: "create a directory in", path: std::env::temp_dir(), source };
    let directory = tempfile::Builder::new().prefix("barque-edit-").tempdir().map_err(failed)?;
    let path = directory.path().join("settings.yaml");
    let shown = current.settings.without_retired();
    let text = if shown == ClusterSettings::default() { String::new() } else { serde_yaml::to_string(&shown)? };
    files::write_secret(&path, format!("{HEADER}{text}").as_bytes())?;
    open_editor(&path).await.map_err(SettingsError::Editor)?;
    let changed = match read(&path) {
        Ok(settings) => rollout.change(current, settings, "edit").await,
        Err(error) => Err(error),
    };
    changed.map_err(|error| {
        let path = directory.keep().join("settings.yaml");
        SettingsError::Edit { path, source: Box::new(error) }
    })
}

fn read(path: &Path) -> Result<ClusterSettings, SettingsError> {
    let mut settings: ClusterSettings = Source::read(path, &[])?.strict(true).parse()?;
    settings.read_files()?;
    Ok(settings)
}

/// As in git, the variable is a shell command, and the file its last argument.
async fn open_editor(path: &Path) -> io::Result<()> {
    let named = ["VISUAL", "EDITOR"].into_iter().find_map(|name| std::env::var(name).ok().filter(|it| !it.is_empty()));
    let editor = named.unwrap_or_else(|| "vi".to_owned());
    let mut shell =
        Command::new("sh").arg("-c").arg(format!("{editor} \"$1\"")).arg("sh").arg(path).spawn_unbounded()?;
    let status = shell.wait().await?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("{editor} ended with {status}"))) }
}
