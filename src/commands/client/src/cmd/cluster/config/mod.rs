//! `barque cluster config`: reads and changes the settings that live in the cluster.
//! Every change sends the whole document; the masters validate and apply it.

mod api;
mod defaults;
mod edit;
mod error;
mod import;
mod rollout;

use std::path::PathBuf;

use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::GetSettings;
use barque_config::cluster_settings::ClusterSettings;
use barque_config::migrate::IMPLIED;
use barque_input::Problem;
use barque_process::errln;
use clap::Subcommand;
use serde_json::{Value, json};

use self::api::Version;
use self::error::SettingsError;
use self::rollout::{ChangeArgs, Rollout};
use crate::cmd::output::Output;

/// What `barque cluster config` does.
#[derive(Debug, Subcommand)]
pub enum ConfigAction {
    /// Print the cluster's settings, or one option.
    Get {
        /// An option or a section, such as `admission.podSecurity`.
        option: Option<String>,
        /// Print the content of token, credential and kubeconfig files too.
        #[arg(long)]
        show_secrets: bool,
    },
    /// Change options on all masters.
    Set {
        /// The value is YAML; an empty one unsets the option. A file is uploaded from this machine.
        #[arg(required = true, value_name = "OPTION=VALUE")]
        assignments: Vec<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Change the settings in $VISUAL or $EDITOR.
    Edit {
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// List the options that open ports or grant root, and are off in this cluster.
    Defaults,
    /// List who changed which options, and when.
    History,
    /// Go back to the settings before the last change.
    Undo {
        /// Go back to this version instead.
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Move settings from this master's file into the cluster.
    Import {
        /// The master's configuration file.
        #[arg(default_value = "/etc/barque/server.yaml")]
        file: PathBuf,
        /// Where the file and the cluster differ, keep the cluster's value.
        #[arg(long)]
        keep_cluster_values: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// Runs a command.
pub async fn run(args: RemoteArgs, action: ConfigAction, output: Output) -> Result<(), Box<dyn std::error::Error>> {
    let remote = Remote::open(&args)?;
    // Before a change takes the kubeconfig's virtual IP away.
    remote.learn().await;
    let rollout = |change: ChangeArgs| Rollout { connection: args.clone(), change, output };
    match action {
        ConfigAction::Get { option, show_secrets } => get(&remote, option.as_deref(), show_secrets, output).await?,
        ConfigAction::Set { assignments, change } => {
            let current = api::latest(&remote).await?;
            let mut settings = current.settings.clone();
            for assignment in &assignments {
                assign(&mut settings, assignment)?;
            }
            settings.read_files()?;
            rollout(change).change(&current, settings, "set").await?;
        }
        ConfigAction::Edit { change } => edit::run(&api::latest(&remote).await?, &rollout(change)).await?,
        ConfigAction::Defaults => defaults::run(&remote, output).await?,
        ConfigAction::History => {
            let versions = api::overview(&remote, GetSettings { history: true, secrets: false }).await?.versions;
            let versions: Vec<Version> = versions.into_iter().map(shown).collect();
            output.print(&json!({"items": versions}), history(&versions).trim_end());
        }
        ConfigAction::Undo { to, change } => {
            let versions = api::overview(&remote, GetSettings { history: true, secrets: false }).await?.versions;
            let (current, earlier) = undo_target(&versions, to)?;
            for option in staying_on(&earlier.settings, &current.settings) {
                errln!("warning: {option} stays on, because version {} does not set it to false", earlier.version);
            }
            rollout(change).change(current, earlier.settings, &format!("undo to version {}", earlier.version)).await?;
        }
        ConfigAction::Import { file, keep_cluster_values, change } => {
            import::run(&remote, &file, keep_cluster_values, &rollout(change)).await?;
        }
    }
    Ok(())
}

/// Without the retired keys, which are stored only for masters of 0.6.0. A change of one is still named.
fn shown(mut version: Version) -> Version {
    version.settings = version.settings.without_retired();
    version
}

async fn get(remote: &Remote, option: Option<&str>, show_secrets: bool, output: Output) -> Result<(), SettingsError> {
    let mut overview = api::overview(remote, GetSettings { history: false, secrets: show_secrets }).await?;
    let latest = shown(overview.versions.pop().unwrap_or_default());
    let value = match option {
        Some(option) => latest.settings.get(option).cloned().ok_or_else(|| SettingsError::Unset(option.to_owned()))?,
        None => json!(latest.settings),
    };
    output.print(&value, serde_yaml::to_string(&value)?.trim_end());
    rollout::warn_of_masters(&overview.masters, latest.version);
    Ok(())
}

/// Applies `OPTION=VALUE`.
fn assign(settings: &mut ClusterSettings, assignment: &str) -> Result<(), Problem> {
    let usage = || Problem::new(assignment, "expected OPTION=VALUE, or OPTION= to unset it");
    let (option, text) = assignment.split_once('=').filter(|(option, _)| !option.is_empty()).ok_or_else(usage)?;
    let value: Value = if text.is_empty() {
        Value::Null
    } else {
        serde_yaml::from_str(text).map_err(|error| Problem::new(option, error))?
    };
    if value.is_null() && settings.get(option).is_none() {
        errln!("warning: {option} is not set in the cluster");
    }
    settings.set(option, value);
    Ok(())
}

/// The latest version, and the one to go back to. Version 0 is the empty one before the first change.
fn undo_target(versions: &[Version], to: Option<u64>) -> Result<(&Version, Version), SettingsError> {
    let (current, earlier) = versions.split_last().ok_or(SettingsError::NothingToUndo)?;
    let start = (versions[0].version == 1).then(Version::default);
    let mut candidates = earlier.iter().rev().cloned().chain(start);
    let target = match to {
        Some(to) => candidates.find(|it| it.version == to).ok_or(SettingsError::NoVersion(to))?,
        // What the installation chose is no change to undo.
        None => candidates
            .find(|it| it.settings != current.settings)
            .filter(|it| it.version > 0 || versions[0].note != "install")
            .ok_or(SettingsError::NothingToUndo)?,
    };
    Ok((current, target))
}

/// The options that an undo does not take back, because [`ClusterSettings::follow`] keeps them on.
fn staying_on(earlier: &ClusterSettings, current: &ClusterSettings) -> Vec<&'static str> {
    let stays = |option: &&str| earlier.get(option).is_none() && current.get(option) == Some(&Value::Bool(true));
    IMPLIED.into_iter().filter(stays).collect()
}

fn history(versions: &[Version]) -> String {
    let mut rows = vec![["VERSION", "TIME", "USER", "ACTION", "OPTIONS"].map(str::to_owned).to_vec()];
    for it in versions {
        let note = if it.unconfirmed { format!("{} (unconfirmed)", it.note) } else { it.note.clone() };
        let cells = [it.version.to_string(), it.time.clone(), it.user.clone(), note, it.changed.join(", ")];
        rows.push(cells.map(|cell| cell.replace(char::is_control, " ")).to_vec());
    }
    crate::cmd::output::table(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_yaml_and_an_empty_one_unsets() {
        let mut settings = ClusterSettings::default();
        for assignment in ["vip=192.0.2.9", "admission.enable=[A, B]", "backup.keep=3", "backup.keep="] {
            assign(&mut settings, assignment).unwrap();
        }
        assert_eq!(json!(settings), json!({"vip": "192.0.2.9", "admission": {"enable": ["A", "B"]}}));
        for bad in ["vip", "=1", "vip=[a"] {
            assert!(assign(&mut settings, bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn retired_keys_are_not_shown() {
        let settings = serde_json::from_value(json!({"traefik": {"strict": true}, "vip": "192.0.2.9"})).unwrap();
        let changed = vec!["traefik.strict".to_owned(), "vip".to_owned()];
        let version = shown(Version { settings, changed, ..Version::default() });
        assert_eq!(
            (json!(version.settings), json!(version.changed)),
            (json!({"vip": "192.0.2.9"}), json!(["traefik.strict", "vip"]))
        );
    }

    #[test]
    fn an_undo_opens_no_port_and_names_what_stays_on() {
        let (mut earlier, mut current) = (ClusterSettings::default(), ClusterSettings::default());
        assign(&mut current, "ingress.enabled=false").unwrap();
        assign(&mut current, "loadBalancers.enabled=true").unwrap();
        assert_eq!(staying_on(&earlier, &current), ["loadBalancers.enabled"]);
        earlier.follow(&current).unwrap();
        assert_eq!(json!(earlier), json!({"loadBalancers": {"enabled": true}}));
    }

    #[test]
    fn undo_skips_versions_that_changed_nothing_and_spares_the_installation() {
        let version = |version: u64, note: &str, keep: u64| {
            let settings = serde_json::from_value(json!({"backup": {"keep": keep}})).unwrap();
            Version { version, note: note.to_owned(), settings, ..Version::default() }
        };
        let target =
            |versions: &[Version], to: Option<u64>| undo_target(versions, to).ok().map(|found| found.1.version);
        let all = [version(1, "install", 1), version(2, "set", 2), version(3, "import", 2)];
        assert_eq!([None, Some(2), Some(9)].map(|to| target(&all, to)), [Some(1), Some(2), None]);
        assert_eq!(target(&all[..1], None), None);
        assert_eq!(target(&[version(1, "set", 1)], None), Some(0));
    }
}
