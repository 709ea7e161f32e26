//! `barque cluster config import`: moves settings from a master's file into the cluster.
//! The file changes only after the masters have the settings, so the command can be repeated.

use std::path::Path;

use barque_admin::remote::Remote;
use barque_config::cluster_settings::{ClusterSettings, keep_machine_options};
use barque_pki::certificates::have_one_in_common;
use barque_process::files::{self, FileError};
use serde_json::Value;

use super::api;
use super::error::SettingsError;
use super::rollout::{self, Rollout};

const HEADER: &str = "# This machine's options. `barque cluster config get` shows the cluster's.\n";

pub async fn run(
    remote: &Remote,
    file: &Path,
    keep_cluster_values: bool,
    rollout: &Rollout,
) -> Result<(), SettingsError> {
    if rollout.change.no_wait {
        return Err(SettingsError::ImportMustWait);
    }
    let file = file.canonicalize().map_err(|source| FileError { action: "find", path: file.into(), source })?;
    let (text, document) = (files::read_text(&file)?, barque_config::document(&file)?);
    check_cluster(remote, &document)?;
    let mut own = ClusterSettings::chosen_in(&document);
    own.read_files()?;
    let current = api::latest(remote).await?;
    let differing = conflicts(&current.settings, &own);
    if !keep_cluster_values && !differing.is_empty() {
        return Err(SettingsError::ImportConflict { options: differing.join(", "), file });
    }
    let settings = combine(&current.settings, &own);
    let mut base = current.version;
    if settings.without_secrets() != current.settings || rollout.change.dry_run {
        let accepted = rollout.submit(base, settings.clone(), "import").await?;
        if rollout.change.dry_run {
            rollout.finish(&accepted);
            return Ok(());
        }
        rollout.wait(&accepted).await?;
        base = accepted.version;
    }

    let mut rest = document.clone();
    keep_machine_options(&mut rest);
    if rest != document {
        let copy = file.with_added_extension("before-import");
        files::write_secret(&copy, text.as_bytes())?;
        files::rewrite(&file, &format!("{HEADER}{}", serde_yaml::to_string(&rest)?))?;
        rollout.output.note(format!("rewrote {}; the former file is {}", file.display(), copy.display()));
    }
    // Masters read their files again at each new version.
    let accepted = rollout.submit(base, settings, "reread the masters' files").await?;
    rollout::warn(&accepted);
    rollout.wait(&accepted).await?;
    rollout.finish(&accepted);
    Ok(())
}

/// Keeps a file from losing its settings to the wrong cluster.
fn check_cluster(remote: &Remote, document: &Value) -> Result<(), SettingsError> {
    let own = document["tls"]["ca"].as_str().and_then(|path| files::read_text(Path::new(path)).ok());
    match own.zip(remote.certificates()["authority"].as_str()) {
        Some((own, trusted)) if !have_one_in_common(&own, trusted) => Err(SettingsError::OtherCluster),
        _ => Ok(()),
    }
}

/// The options for which the cluster, whose secrets are hidden, and a file have different values.
fn conflicts(shared: &ClusterSettings, own: &ClusterSettings) -> Vec<String> {
    let hidden = own.without_secrets();
    let mut options = hidden.changes_since(shared);
    options.retain(|option| hidden.get(option).is_some() && shared.get(option).is_some());
    options
}

/// The cluster's settings, plus the options that only a file has.
fn combine(shared: &ClusterSettings, own: &ClusterSettings) -> ClusterSettings {
    let mut combined = shared.clone();
    combined.add_missing(own);
    combined
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_import_adds_options_and_never_replaces_one() {
        let settings = |yaml: &str| serde_yaml::from_str::<ClusterSettings>(yaml).unwrap();
        let shared = settings("auth: {tokenFile: {content: a}}").without_secrets();
        for (content, differing) in [("a", vec![]), ("b", vec!["auth.tokenFile"])] {
            let own = settings(&format!("auth: {{tokenFile: {{content: {content}}}}}\nvip: 192.0.2.9"));
            assert_eq!(conflicts(&shared, &own), differing);
            assert_eq!(json!(combine(&shared, &own)), json!({"auth": shared.get("auth"), "vip": "192.0.2.9"}));
        }
    }
}
