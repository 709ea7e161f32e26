//! Answers the commands and flags that people know from Compose, Swarm, k3s and kubectl.
//!
//! None of them is an alias: `down` and `uninstall` destroy things, and not quite those that they do elsewhere.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Words that are no commands, and what to do instead.
const COMMANDS: &[(&[&str], &str)] = &[
    (&["up", "deploy", "start", "create", "build"], "To deploy a Compose project or manifests, run `barque apply`"),
    (&["down", "rm", "delete"], "To remove an application and keep its data, run `barque remove NAME`"),
    (
        &["stop", "scale"],
        "To stop or scale a service, run `kubectl scale deployment NAME --replicas N -n NAMESPACE`. \
         To remove an application and keep its data, run `barque remove NAME`",
    ),
    (
        &["uninstall", "leave"],
        "To take this machine out of its cluster and uninstall its services, run `sudo barque reset`",
    ),
    (&["token", "join-token"], "To get a token for another machine, run `barque cluster token create`"),
    (
        &["backup", "snapshot", "etcd-snapshot"],
        "To back up the cluster, run `barque cluster backup now`. For the data in volumes, run `barque volume backup`",
    ),
    (
        &["upgrade", "update"],
        "To upgrade the cluster, run `barque cluster upgrade --binary FILE --sha256 HEX`. \
         To update an application, run `barque apply`",
    ),
    (
        &["get", "describe", "ls", "list", "service", "services", "kubectl"],
        "To list the services of an application, run `barque ps NAME`. \
         For other objects, use kubectl, which Barque does not install",
    ),
    (&["node", "nodes", "info"], "To see the machines and their problems, run `barque status`"),
    (&["images"], "To list the shipped images, run `barque image list`"),
];

/// What may precede such a word, as in `compose up` and `help up`.
const PREFIXES: [&str; 4] = ["compose", "stack", "swarm", "help"];

/// Where k3s, Swarm and kubeadm take a join token with `--token`.
const JOINING: [&str; 7] = ["install", "doctor", "init", "join", "join-node", "server", "agent"];
const JOIN_TOKEN: &str = "there is no --token. A join token is an argument, or is in BARQUE_JOIN_TOKEN: \
                          `sudo barque install --server URL TOKEN`. For a machine that only runs Pods, add --role node";
const BEARER_TOKEN: &str = "there is no --token. Credentials come from a kubeconfig: get one with \
                            `barque connect USER@HOST`, or put a bearer token into yours with \
                            `kubectl config set-credentials USER --token TOKEN`";

/// What to print instead of clap's `error` for the command line `words`. It repeats no argument, which may be a secret.
pub fn explain(definition: &Command, words: &[OsString], error: &clap::Error) -> Option<String> {
    if !matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument) {
        return None;
    }
    let words: Vec<&str> = words.iter().skip(1).filter_map(|word| word.to_str()).collect();
    let advice = |word: &str| COMMANDS.iter().find(|(names, _)| names.contains(&word)).map(|(_, advice)| *advice);
    // Compose and kubectl take flags before the command.
    let has_prefix = words.first().is_some_and(|first| first.starts_with('-') || PREFIXES.contains(first));
    let mut candidates = words.iter().copied().take(if has_prefix { words.len() } else { 1 });
    let command = candidates.find(|word| advice(word).is_some() || definition.find_subcommand(word).is_some());
    if let Some((word, advice)) = command.zip(command.and_then(advice)) {
        return Some(format!("{word:?} is not a command. {advice}"));
    }
    let is_token = matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(flag)) if flag == "--token");
    let joins = command.is_some_and(|command| JOINING.contains(&command));
    is_token.then(|| if joins { JOIN_TOKEN } else { BEARER_TOKEN }.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    type Cli = crate::cli::Cli<crate::client_build::ClientCommand>;

    fn explained(line: &str) -> Option<String> {
        let words: Vec<OsString> = format!("barque {line}").split(' ').map(Into::into).collect();
        explain(&Cli::definition(), &words, &Cli::read(&words).expect_err(line))
    }

    #[test]
    fn a_known_mistake_names_the_right_command_whatever_surrounds_it() {
        for (line, expected) in [
            ("up", "`barque apply`"),
            ("up -d --build", "`barque apply`"),
            ("up --help", "`barque apply`"),
            ("help up", "`barque apply`"),
            ("-f compose.yaml up -d", "`barque apply`"),
            ("compose down -v", "`barque remove NAME`"),
            ("stack deploy -c compose.yaml shop", "`barque apply`"),
            ("uninstall --yes", "`sudo barque reset`"),
            ("token create", "`barque cluster token create`"),
            ("backup now", "`barque cluster backup now`"),
            ("upgrade", "`barque cluster upgrade --binary"),
            ("status --token s3cret", "Credentials come from a kubeconfig"),
            ("--token=s3cret cluster token list", "Credentials come from a kubeconfig"),
            ("--token s3cret install", "`sudo barque install --server URL TOKEN`"),
        ] {
            let text = explained(line).expect(line);
            assert!(text.contains(expected) && !text.contains("s3cret"), "{line}: {text}");
        }
    }

    #[test]
    fn other_mistakes_are_left_to_clap() {
        for line in ["--help", "aply", "volum backup", "cluster up", "ps up --typo", "--context a cluster token list"] {
            assert_eq!(explained(line), None, "{line}");
        }
    }

    #[test]
    fn no_word_of_the_table_is_a_command() {
        let definition = Cli::definition();
        for word in COMMANDS.iter().flat_map(|(names, _)| names.iter()) {
            assert!(definition.find_subcommand(word).is_none(), "{word}");
        }
    }
}
