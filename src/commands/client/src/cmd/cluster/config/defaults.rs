//! `barque cluster config defaults`: what a new cluster has on, and this one has off.
//!
//! No upgrade turns these options on, because they open ports or grant root.

use std::error::Error;

use barque_admin::remote::Remote;
use barque_admin::routes::GetStatus;
use serde_json::json;

use super::{api, rollout};
use crate::cmd::cluster::flagz::Flags;
use crate::cmd::cluster::version::Release;
use crate::cmd::output::Output;
use crate::cmd::remedy::{Remedy, relayed};

const UPGRADES: &str = "upgrades.enabled";
/// Replaces the section `upgrades`, in block or flow style.
const ALLOW_UPGRADES: &str = "sudo sed -i -e '$a upgrades: {enabled: true}' \
    -e '/^upgrades:/,/^[^ ]/{/^upgrades:/d;/^ /d}' /etc/barque/server.yaml && \
    sudo barque server --check --config /etc/barque/server.yaml && sudo systemctl restart barque";

struct OptIn {
    /// `feature` and `generation` identify it in JSON.
    feature: &'static str,
    generation: u8,
    option: &'static str,
    change: &'static str,
}

const OPT_INS: [OptIn; 4] = [
    OptIn {
        feature: "LoadBalancers",
        generation: 2,
        option: "loadBalancers.enabled",
        change: "LoadBalancer Services get addresses from Barque.",
    },
    OptIn {
        feature: "Ingress",
        generation: 2,
        option: "ingress.enabled",
        change: "Traefik serves Ingresses, and takes ports 80 and 443.",
    },
    OptIn {
        feature: "Upgrades",
        generation: 3,
        option: UPGRADES,
        change: "The master, and machines that join through it, allow `barque cluster upgrade`, which runs as root.",
    },
    OptIn {
        feature: "AllAddresses",
        generation: 7,
        option: "ports.allAddresses",
        change: "Ingresses and published ports answer at every address of their nodes, public ones included.",
    },
];

impl OptIn {
    fn is_on(&self, flags: &Flags, release: Release) -> bool {
        if !flags.is_unset(self.option) {
            return flags.is_true(self.option);
        }
        let has_pool = self.feature == "LoadBalancers" && !flags.is_unset("loadBalancers.pools");
        // A later master shows the options that `defaults: 2` stands for.
        has_pool || (release != Release::Current && self.generation == 2 && flags.defaults() >= 2)
    }

    /// `None` for an option that only a machine's own file can have.
    fn setting(&self) -> Option<Remedy> {
        (self.option != UPGRADES).then(|| Remedy::inline("barque cluster config set {}=true", &[self.option]))
    }
}

pub async fn run(remote: &Remote, output: Output) -> Result<(), Box<dyn Error>> {
    // This also finds a master that responds.
    let overview = api::overview(remote, api::LATEST).await?;
    let members = remote.call(GetStatus {}).await?.body.members;
    let flags = Flags::read(remote).await?;
    let master = members.iter().find(|member| member.name == flags.get("name"));
    let release = master.and_then(|it| Release::of(&it.version)).ok_or("cannot tell the master's version")?;
    let off = missing(&flags, release);
    let item = |it: &&OptIn| {
        let setting = it.setting().map(|remedy| remedy.plain());
        json!({
            "feature": it.feature, "generation": it.generation, "change": it.change,
            "command": setting.as_deref().unwrap_or(ALLOW_UPGRADES), "onEachMaster": setting.is_none(),
        })
    };
    let items: Vec<_> = off.iter().map(item).collect();
    let wholes: serde_json::Map<_, _> = off.iter().map(|it| (it.generation.to_string(), json!([]))).collect();
    output.print(&json!({"defaults": flags.defaults(), "items": items, "asAWhole": wholes}), describe(&off));
    rollout::warn_of_masters(&overview.masters, overview.versions.last().map_or(0, |latest| latest.version));
    Ok(())
}

fn missing(flags: &Flags, release: Release) -> Vec<&'static OptIn> {
    OPT_INS.iter().filter(|it| !it.is_on(flags, release)).collect()
}

fn describe(off: &[&OptIn]) -> String {
    if off.is_empty() {
        return "Nothing is left to opt in to: each option that opens ports or grants root is on.".to_owned();
    }
    let mut lines = vec!["New clusters also have these options, which open ports or grant root:\n".to_owned()];
    for opt_in in off {
        lines.push(relayed(format!("  {}", opt_in.change)));
        lines.push(opt_in.setting().map_or_else(
            || format!("    # On one master at a time. Nodes need the same in agent.yaml.\n    {ALLOW_UPGRADES}"),
            |remedy| format!("    {remedy}"),
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_off_is_listed() {
        let all = "ingress.enabled=true loadBalancers.enabled=true ports.allAddresses=true upgrades.enabled=true";
        for (options, release, expected) in [
            (all, Release::Current, ""),
            ("defaults=4", Release::Current, "LoadBalancers Ingress Upgrades AllAddresses"),
            ("defaults=4", Release::Previous, "Upgrades AllAddresses"),
            ("defaults=4 ingress.enabled=false upgrades.enabled=true", Release::Previous, "Ingress AllAddresses"),
            ("loadBalancers.pools=[{}]", Release::Previous, "Ingress Upgrades AllAddresses"),
        ] {
            let off = missing(&Flags::default().with(options), release);
            assert_eq!(off.iter().map(|it| it.feature).collect::<Vec<_>>().join(" "), expected, "{options}");
        }
    }

    #[test]
    fn each_printed_setting_is_valid_and_turns_on_its_row_only() {
        for (opt_in, remedy) in OPT_INS.iter().filter_map(|it| Some((it, it.setting()?.plain()))) {
            let assignment = remedy.strip_prefix("barque cluster config set ").unwrap();
            let mut settings = barque_config::cluster_settings::ClusterSettings::default();
            super::super::assign(&mut settings, assignment).unwrap();
            settings.check().unwrap();
            let off = missing(&Flags::default().with(assignment), Release::Current);
            let others = OPT_INS.iter().map(|it| it.feature).filter(|it| *it != opt_in.feature);
            assert!(off.iter().map(|it| it.feature).eq(others), "{assignment}");
        }
    }
}
