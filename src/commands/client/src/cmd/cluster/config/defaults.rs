//! `barque cluster config defaults`: the defaults of new clusters that this one has not opted in to.
//!
//! It reads a master's effective options from `/flagz`, which earlier versions serve too.

use std::collections::BTreeMap;
use std::error::Error;

use barque_admin::remote::Remote;
use barque_config::generations::{self, Feature, Row};
use serde::Serialize;
use serde_json::json;

use super::{api, rollout};
use crate::cmd::cluster::flagz::{self, Flags};
use crate::cmd::output::Output;
use crate::cmd::remedy::{Remedy, relayed};

const MASTER_FILE: &str = "/etc/barque/server.yaml";

/// A default that the cluster lacks.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OptIn {
    feature: Feature,
    generation: u8,
    change: &'static str,
    command: String,
    /// The same command, unless it is for each master.
    #[serde(skip)]
    remedy: Option<Remedy>,
    on_each_master: bool,
}

pub async fn run(remote: &Remote, output: Output) -> Result<(), Box<dyn Error>> {
    // This also finds a master that responds.
    let overview = api::overview(remote, api::LATEST).await?;
    let flags = flagz::read(remote).await?;
    let defaults = flagz::defaults(&flags)?;
    let items = missing(defaults, &flags);
    let wholes: BTreeMap<_, _> =
        items.iter().map(|it| (it.generation.to_string(), as_a_whole(it.generation))).collect();
    output.print(&json!({"defaults": defaults, "items": items, "asAWhole": wholes}), describe(&items));
    rollout::warn_of_masters(&overview.masters, overview.versions.last().map_or(0, |latest| latest.version));
    Ok(())
}

/// Whether an option turns a feature on or off, so that its default does not count.
fn is_chosen(row: &Row, flags: &Flags) -> bool {
    let has = |option: &str| flags.get(option).is_some_and(|value| value != "[]");
    let by_another = match row.feature {
        Feature::ResetConnections => flags.get("failover.avoidDeadNodes").is_some_and(|value| value == "false"),
        Feature::ReplacePods => has("failover.replaceAfterSeconds"),
        Feature::LoadBalancers => has("loadBalancers.pools"),
        Feature::Backups => flags.keys().any(|option| option.starts_with("backup.")),
        Feature::NamespaceIsolation => flagz::chosen_isolation(flags).is_some(),
        _ => false,
    };
    by_another || row.setting.is_some_and(|(option, _)| has(option))
}

fn missing(defaults: u8, flags: &Flags) -> Vec<OptIn> {
    generations::rows_after(defaults).filter(|row| !is_chosen(row, flags)).map(opt_in).collect()
}

fn opt_in(row: &Row) -> OptIn {
    let generation = row.feature.generation();
    let remedy = row.setting.map(|(option, value)| Remedy::inline("barque cluster config set {}={}", &[option, value]));
    let command = match &remedy {
        Some(remedy) => remedy.plain(),
        None => format!(
            "sudo sed -i -e '$a defaults: {generation}' -e '/^defaults:/d' {MASTER_FILE} && \
             sudo barque server --check --config {MASTER_FILE} && sudo systemctl restart barque"
        ),
    };
    OptIn {
        feature: row.feature,
        generation,
        change: row.change,
        command,
        remedy,
        on_each_master: row.setting.is_none(),
    }
}

fn as_a_whole(generation: u8) -> &'static [&'static str] {
    generations::GENERATIONS.iter().find(|it| it.number == generation).map(|it| it.as_a_whole).unwrap_or_default()
}

fn describe(items: &[OptIn]) -> String {
    if items.is_empty() {
        return "Nothing is left to opt in to: each default is on, or an option overrides it.".to_owned();
    }
    let mut lines = vec!["New clusters also have these defaults. Upgrade all masters before you opt in.".to_owned()];
    for generation in items.chunk_by(|a, b| a.generation == b.generation) {
        lines.push(format!("\nGeneration {}", generation[0].generation));
        for together in generation.chunk_by(|a, b| a.command == b.command) {
            lines.extend(together.iter().map(|item| relayed(format!("  {}", item.change))));
            if together[0].on_each_master {
                lines.push("    # On one master at a time. This turns on everything above.".to_owned());
            }
            let OptIn { command, remedy, .. } = &together[0];
            lines.push(format!("    {}", remedy.as_ref().map_or_else(|| command.clone(), Remedy::to_string)));
        }
        let changes = as_a_whole(generation[0].generation);
        if !changes.is_empty() {
            lines.push("  Once all of these options are set, to true or false:".to_owned());
            lines.extend(changes.iter().map(|change| relayed(format!("  - {change}"))));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use barque_config::cluster_settings::ClusterSettings;
    use barque_config::{MasterConfig, overrides};

    use super::*;

    fn missing_in(defaults: u8, settings: &ClusterSettings) -> Vec<OptIn> {
        let mut document = json!({
            "id": 1, "name": "m1", "dataDir": "/d", "api": {"listen": "0.0.0.0:1"}, "defaults": defaults,
            "cluster": {"listen": "0.0.0.0:2", "advertise": "m1:2"}, "tls": {"ca": "a", "certificate": "b", "key": "c"},
        });
        settings.check().unwrap();
        settings.underlay(&mut document, std::path::Path::new("/d"));
        let config = MasterConfig::parse(document).unwrap();
        config.check().unwrap();
        missing(defaults, &overrides::flags(&config))
    }

    #[test]
    fn a_new_cluster_lacks_nothing_and_the_oldest_everything() {
        assert!(missing_in(4, &ClusterSettings::for_new_cluster()).is_empty());
        assert_eq!(missing_in(1, &ClusterSettings::default()).len(), generations::rows_after(0).count());
    }

    #[test]
    fn only_an_incomplete_generation_says_what_comes_with_it() {
        for (unset, expected) in [("releases.strict", true), ("teams.wildcardsOwnNames", false)] {
            let mut settings = ClusterSettings::for_new_cluster();
            settings.set(unset, json!(null));
            let text = describe(&missing_in(4, &settings));
            assert_eq!(text.contains("New teams get"), expected, "{text}");
        }
    }

    #[test]
    fn each_printed_setting_is_valid_and_opts_in_to_its_row_only() {
        let all = missing_in(1, &ClusterSettings::default());
        for item in all.iter().filter(|item| !item.on_each_master) {
            let mut settings = ClusterSettings::default();
            let assignment = item.command.strip_prefix("barque cluster config set ").unwrap();
            super::super::assign(&mut settings, assignment).unwrap();
            let others = all.iter().map(|it| it.feature).filter(|it| *it != item.feature);
            assert!(missing_in(1, &settings).iter().map(|it| it.feature).eq(others), "{assignment}");
        }
    }
}
