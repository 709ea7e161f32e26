//! The options that the user has typed, as a shell would take them again.

use std::sync::OnceLock;

use barque_admin::remote::RemoteArgs;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, FromArgMatches as _};

pub const CONNECTION_FLAGS: [&str; 3] = ["--kubeconfig", "--context", "--server"];

/// Unset in unit tests.
static TYPED: OnceLock<Typed> = OnceLock::new();

tokio::task_local! {
    /// The connection options within [`for_cluster`].
    static CLUSTER: String;
}

/// The command line of this process.
struct Typed {
    definition: Command,
    matches: ArgMatches,
    connection: String,
}

/// Keeps the command line for the other functions of this module.
pub fn remember(definition: Command, matches: ArgMatches) {
    TYPED.get_or_init(|| Typed { connection: typed_connection(&definition, &matches), definition, matches });
}

/// All commands of the program.
pub fn definition() -> Option<&'static Command> {
    TYPED.get().map(|typed| &typed.definition)
}

/// The options with which a printed command reaches the cluster, such as ` --context a`.
pub fn connection() -> String {
    let of_cluster = CLUSTER.try_with(String::clone).ok();
    of_cluster.or_else(|| TYPED.get().map(|typed| typed.connection.clone())).unwrap_or_default()
}

/// Renders commands for one of the clusters of `--context a,b`. `Display` has no argument that could name it.
pub fn for_cluster(cluster: &RemoteArgs, render: impl FnOnce() -> String) -> String {
    CLUSTER.sync_scope(connection_options(cluster), render)
}

/// Renders commands as JSON has them.
pub fn without_connection<T>(render: impl FnOnce() -> T) -> T {
    CLUSTER.sync_scope(String::new(), render)
}

/// The typed options among those of `wanted`, as ` -f a --env-file 'b c'`. `except` has the ids of those to omit.
pub fn repeated(wanted: &Command, except: &[&str]) -> String {
    TYPED.get().map(|typed| typed_options(&typed.matches, wanted, except)).unwrap_or_default()
}

/// One word for a shell.
pub fn quoted(word: &str) -> String {
    shlex::try_quote(word).expect("an argument has no NUL").into_owned()
}

fn typed_options(mut matches: &ArgMatches, wanted: &Command, except: &[&str]) -> String {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let mut line = String::new();
    for arg in wanted.get_arguments() {
        let id = arg.get_id().as_str();
        let (Some(long), Ok(Some(values))) = (arg.get_long(), matches.try_get_raw(id)) else { continue };
        if except.contains(&id) || matches.value_source(id) != Some(ValueSource::CommandLine) {
            continue;
        }
        let flag = arg.get_short().map_or_else(|| format!("--{long}"), |short| format!("-{short}"));
        if !arg.get_action().takes_values() || values.len() == 0 {
            line += &format!(" {flag}");
            continue;
        }
        for value in values.map(|value| value.to_string_lossy()) {
            if arg.is_require_equals_set() || (value.starts_with('-') && value != "-") {
                line += &format!(" --{long}={}", quoted(&value));
            } else {
                line += &format!(" {flag} {}", quoted(&value));
            }
        }
    }
    line
}

/// `--server` and `--kubeconfig` mean other things to `init`, `install` and `reset`, which have no `--context`.
pub fn connects(command: &Command) -> bool {
    command.get_arguments().any(|arg| arg.get_long() == Some("context"))
}

fn typed_connection(definition: &Command, matches: &ArgMatches) -> String {
    let command = matches.subcommand().filter(|(name, _)| definition.find_subcommand(name).is_some_and(connects));
    let Some(Ok(args)) = command.map(|(_, matches)| RemoteArgs::from_arg_matches(matches)) else {
        return String::new();
    };
    // Most commands take no list of contexts.
    let context = args.context.clone().filter(|name| !(name.contains(',') && args.lacks_context(name)));
    connection_options(&RemoteArgs { context, ..args })
}

fn connection_options(RemoteArgs { kubeconfig, context, server }: &RemoteArgs) -> String {
    let kubeconfig = kubeconfig.as_ref().map(|path| path.display().to_string());
    let mut line = String::new();
    for (flag, value) in CONNECTION_FLAGS.into_iter().zip([&kubeconfig, context, server]) {
        line.extend(value.as_ref().map(|value| format!(" {flag} {}", quoted(value))));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    type Cli = crate::cli::Cli<crate::linux_only::LinuxOnly>;

    fn matches(line: &str) -> ArgMatches {
        Cli::read(shlex::split(line).unwrap()).unwrap_or_else(|error| panic!("{line}: {error}")).matches
    }

    #[test]
    fn only_connection_options_are_passed_on() {
        let definition = Cli::definition();
        for (line, expected) in [
            ("barque status -o json", ""),
            ("barque status --context 'c d' --kubeconfig k", " --kubeconfig k --context 'c d'"),
            ("barque cluster --context c config get -s https://m1:6443", " --context c --server https://m1:6443"),
            ("barque install --server https://m1:6443", ""),
            ("barque reset --kubeconfig k", ""),
        ] {
            assert_eq!(typed_connection(&definition, &matches(line)), expected, "{line}");
        }
    }

    #[test]
    fn the_listing_of_backups_keeps_the_namespace() {
        let definition = Cli::definition();
        let listing = definition.find_subcommand("volume").unwrap().find_subcommand("backups").unwrap();
        let scope = |line: &str| typed_options(&matches(line), listing, &[]);
        assert_eq!(scope("barque volume restore db -n shop -o json"), " -n shop");
        assert_eq!(scope("barque volume restore db"), "");
    }

    #[test]
    fn typed_options_are_repeated() {
        let definition = Cli::definition();
        let apply = definition.find_subcommand("apply").unwrap();
        let repeat = |options: &str| typed_options(&matches(&format!("barque apply{options}")), apply, &["prune"]);
        assert_eq!(repeat(""), "");
        assert_eq!(repeat(" --prune --file 'a b' - --filename=-c -R"), " -f 'a b' -f - --filename=-c -R");
        let options = [" -n x", " --env-file p --env-file q", " --ship w:1", " --pin-images=false", " --release r"];
        let repeated = repeat(&options.concat());
        assert!(options.iter().all(|option| repeated.contains(option)), "{repeated}");
        assert_eq!(repeat(&repeated), repeated);
    }
}
