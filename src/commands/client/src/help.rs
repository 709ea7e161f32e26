//! Groups the commands by task in `barque --help` and `barque cluster --help`, which clap cannot do,
//! and gives the everyday ones an example.

use clap::Command;

/// Each heading, and the names of its commands. `tests/tools/fixtures/interface.py` looks for "Commands:".
type Groups = &'static [(&'static str, &'static [&'static str])];

const GROUPS: Groups = &[
    ("Setup Commands", &["dev", "install", "connect", "doctor", "reset"]),
    ("Deployment Commands", &["apply", "diff", "history", "rollback", "remove", "image"]),
    ("Application Commands", &["ps", "logs", "exec", "run", "restart"]),
    ("Cluster Commands", &["status", "console", "cluster", "volume", "schedule", "drill"]),
    ("Disaster Recovery Commands", &["restore", "recover"]),
    ("Manual Installation Commands", &["init", "join", "join-node", "server", "agent", "certs"]),
    ("Other Commands", &["version", "completion", "generate"]),
];

const CLUSTER_GROUPS: Groups = &[
    ("Monitoring Commands", &["status", "top", "timeline", "notifications", "survive", "support-bundle"]),
    ("Maintenance Commands", &["upgrade", "config", "operations", "cancel"]),
    ("Backup Commands", &["backup", "recovery-key", "history", "undelete"]),
    ("Access Commands", &["access", "team", "revoke", "revocations", "readmit"]),
    ("Membership Commands", &["token", "remove", "add", "promote", "transfer-leader", "step-down"]),
    ("Certificate and Key Commands", &["certs", "rotate-ca", "rotate-keys"]),
];

const EXAMPLES: &[&str] = &[
    "barque dev --masters 1",
    "barque install --server https://10.0.0.1:6443 TOKEN",
    "barque connect root@203.0.113.10",
    "barque apply -f shop/ --wait",
    "barque diff -f shop/",
    "barque history shop",
    "barque rollback shop --wait",
    "barque remove shop",
    "barque image ship web:1.2",
    "barque ps shop",
    "barque logs shop web --follow",
    "barque exec -it shop web -- sh",
    "barque run --release shop web ./migrate",
    "barque restart --release shop web",
    "barque status --check",
    "barque cluster token create",
    "barque volume backups",
];

/// The example of a top-level command, if it has one.
pub fn example(name: &str) -> Option<&'static str> {
    EXAMPLES.iter().copied().find(|example| example.split(' ').nth(1) == Some(name))
}

/// Adds the groups and the examples. Parsing is unaffected.
pub fn extend(cli: Command) -> Command {
    let cli = cli.mut_subcommands(|command| match command.get_name() {
        "cluster" => grouped(command, "barque cluster", CLUSTER_GROUPS, |_| None),
        _ => command,
    });
    grouped(cli, "barque", GROUPS, example).mut_subcommands(|command| match example(command.get_name()) {
        Some(example) => command.after_help(format!("Example: {example}")),
        None => command,
    })
}

fn visible_names(cli: &Command) -> impl Iterator<Item = &str> {
    cli.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name)
}

fn grouped(cli: Command, path: &str, tasks: Groups, example: fn(&str) -> Option<&'static str>) -> Command {
    let (header, literal) = (cli.get_styles().get_header(), cli.get_styles().get_literal());
    let width = visible_names(&cli).map(str::len).max().unwrap_or(0);
    let mut groups = String::new();
    for (heading, names) in tasks {
        groups += &format!("\n{header}{heading}:{header:#}\n");
        for command in names.iter().filter_map(|name| cli.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            groups += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
            if let Some(example) = example(name) {
                groups += &format!("  {:width$}    {example}\n", "");
            }
        }
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{groups}\n{header}Options:{header:#}\n{{options}}{{after-help}}\n\n\
         Run `{path} help COMMAND` for the options of a command."
    );
    cli.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Cli = crate::cli::Cli<crate::client_build::ClientCommand>;

    fn help(line: &str) -> String {
        Cli::read(line.split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn every_command_is_in_one_group() {
        let cli = Cli::definition();
        for (command, groups) in [(&cli, GROUPS), (cli.find_subcommand("cluster").unwrap(), CLUSTER_GROUPS)] {
            let mut visible: Vec<&str> = visible_names(command).collect();
            let mut grouped: Vec<&str> = groups.iter().flat_map(|(_, names)| names.iter().copied()).collect();
            visible.sort_unstable();
            grouped.sort_unstable();
            assert_eq!(grouped, visible);
        }
    }

    #[test]
    fn the_help_of_cluster_starts_with_status() {
        for line in ["barque cluster --help", "barque cluster -h", "barque help cluster"] {
            let text = help(line);
            assert!(text.contains("<COMMAND>\n\nMonitoring Commands:\n  status "), "{text}");
            assert!(text.contains("--kubeconfig"), "{text}");
        }
    }

    #[test]
    fn every_example_parses_and_is_shown() {
        let overview = help("barque --help");
        for &example in EXAMPLES {
            Cli::read(example.split(' ')).expect(example);
            let name = example.split(' ').nth(1).unwrap();
            assert!(overview.contains(example), "{example}");
            assert!(help(&format!("barque help {name}")).contains(example), "{example}");
        }
    }
}
