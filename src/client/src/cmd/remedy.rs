//! Gives a printed command the options of the one that was typed, so that it works as it stands.
//!
//! Masters write many remedies, and cannot know how the reader reaches the cluster. Without the reader's
//! connection options a remedy would act on the current context, so they are added as the text is printed.

use std::fmt::Display;
use std::sync::OnceLock;

use barque_admin::remote::RemoteArgs;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, FromArgMatches as _};

const CONNECTION_FLAGS: [&str; 3] = ["--kubeconfig", "--context", "--server"];
/// What follows `kubectl` in the commands that are printed without backticks. Anything else is prose.
const KUBECTL_STARTS: [&str; 3] = [" -n ", " delete ", " certificate "];

/// Unset in unit tests.
static TYPED: OnceLock<Typed> = OnceLock::new();

/// The command line of this process.
struct Typed {
    definition: Command,
    matches: ArgMatches,
    connection: String,
}

/// Keeps the command line for the other functions of this module.
pub fn remember(definition: Command, matches: ArgMatches) {
    TYPED.get_or_init(|| Typed { connection: connection(&definition, &matches), definition, matches });
}

/// Adds the typed connection options, if any, to the commands in a text. Not for JSON, logs or users' data.
pub fn addressed(text: impl Display) -> String {
    let Some(typed) = TYPED.get() else { return text.to_string() };
    with_options(&with_scope(&typed.definition, &typed.matches, &text.to_string()), &typed.connection)
}

/// Adds options, such as ` --context a`, to the commands in a text that connect to a cluster and name none.
pub fn with_options(text: &str, options: &str) -> String {
    match TYPED.get() {
        Some(typed) if !options.is_empty() => insert(&typed.definition, text, options),
        _ => text.to_owned(),
    }
}

/// The typed options among those of `wanted`, as ` -f a --env-file 'b c'`. `except` has the ids of those to omit.
pub fn repeated(wanted: &Command, except: &[&str]) -> String {
    TYPED.get().map(|typed| typed_options(&typed.matches, wanted, except)).unwrap_or_default()
}

/// One word for a shell.
pub fn quoted(word: &str) -> String {
    shlex::try_quote(word).expect("an argument has no NUL").into_owned()
}

/// Errors name this listing without knowing the namespace of the command, so it gets the typed `-n` or `-A`.
fn with_scope(definition: &Command, matches: &ArgMatches, text: &str) -> String {
    let listing = definition.find_subcommand("volume").and_then(|volume| volume.find_subcommand("backups"));
    let scope = listing.map(|listing| typed_options(matches, listing, &[])).unwrap_or_default();
    text.replace("`barque volume backups`", &format!("`barque volume backups{scope}`"))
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
fn connects(command: &Command) -> bool {
    command.get_arguments().any(|arg| arg.get_long() == Some("context"))
}

fn connection(definition: &Command, matches: &ArgMatches) -> String {
    let command = matches.subcommand().filter(|(name, _)| definition.find_subcommand(name).is_some_and(connects));
    let Some(Ok(args)) = command.map(|(_, matches)| RemoteArgs::from_arg_matches(matches)) else {
        return String::new();
    };
    let kubeconfig = args.kubeconfig.as_ref().map(|path| path.display().to_string());
    // Most commands take no list of contexts.
    let context = args.context.clone().filter(|name| !(name.contains(',') && args.lacks_context(name)));
    let mut line = String::new();
    for (flag, value) in CONNECTION_FLAGS.into_iter().zip([kubeconfig, context, args.server]) {
        line.extend(value.map(|value| format!(" {flag} {}", quoted(&value))));
    }
    line
}

fn insert(definition: &Command, text: &str, options: &str) -> String {
    let (mut result, mut copied) = (String::new(), 0);
    for (start, _) in text.match_indices(['b', 'k']) {
        let (before, rest) = text.split_at(start);
        if start >= copied
            && let Some(offset) = place_of_options(definition, before, rest)
        {
            result.extend([&text[copied..start + offset], options]);
            copied = start + offset;
        }
    }
    result.push_str(&text[copied..]);
    result
}

/// Where in `rest` the options belong, if it starts with a command that takes them.
fn place_of_options(definition: &Command, before: &str, rest: &str) -> Option<usize> {
    let is_quoted = before.ends_with('`');
    // `sudo` marks a command for another machine.
    if !(is_quoted || before.is_empty() || before.ends_with([' ', '\n'])) || before.ends_with("sudo ") {
        return None;
    }
    let arguments = match rest.strip_prefix("kubectl") {
        Some(tail) if is_quoted && tail.starts_with(' ') => tail,
        Some(tail) if KUBECTL_STARTS.iter().any(|start| tail.starts_with(start)) => tail,
        _ => after_subcommands(definition, rest.strip_prefix("barque")?)?,
    };
    let line = rest.split(['`', '\n']).next()?;
    if line.split([' ', '=']).any(|word| CONNECTION_FLAGS.contains(&word)) {
        return None;
    }
    // Within a sentence, a command without backticks has no visible end.
    Some(if is_quoted || before.is_empty() {
        line.find(" -- ").unwrap_or(line.len())
    } else {
        rest.len() - arguments.len()
    })
}

/// What follows the subcommands with which a text starts, if they connect to a cluster.
fn after_subcommands<'a>(definition: &Command, text: &'a str) -> Option<&'a str> {
    let (mut command, mut rest) = subcommand(definition, text).filter(|(command, _)| connects(command))?;
    while let Some(inner) = subcommand(command, rest) {
        (command, rest) = inner;
    }
    Some(rest)
}

fn subcommand<'c, 't>(parent: &'c Command, text: &'t str) -> Option<(&'c Command, &'t str)> {
    let text = text.strip_prefix(' ')?;
    let (word, rest) = text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '-').unwrap_or(text.len()));
    Some((parent.find_subcommand(word)?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    type Cli = crate::cli::Cli<crate::linux_only::LinuxOnly>;

    fn matches(line: &str) -> ArgMatches {
        Cli::read(shlex::split(line).unwrap()).unwrap_or_else(|error| panic!("{line}: {error}")).matches
    }

    #[test]
    fn commands_that_connect_get_the_options() {
        let definition = Cli::definition();
        // `@` marks where they belong.
        for marked in [
            "see `barque history shop -n a@`, or `barque ps shop@`",
            "again: barque apply@ --env-file p in the project é, barque image ship@ web:1",
            "barque cluster rotate-ca --all@\nbarque cluster status@.",
            "run `barque exec web@ -- ls -l`",
            "see `kubectl describe node n1@`, or run: kubectl@ delete node n1",
            "run `sudo barque cluster config import`, `barque doctor` or `barque reset`",
            "run `barque history shop --context other`",
            "barque: an old barque command, /etc/barque status, `kubectl`, and kubectl with this address",
        ] {
            let expected = marked.replace('@', " --context 'c d'");
            assert_eq!(insert(&definition, &marked.replace('@', ""), " --context 'c d'"), expected);
            assert_eq!(insert(&definition, &expected, " --context other"), expected);
        }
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
            assert_eq!(connection(&definition, &matches(line)), expected, "{line}");
        }
    }

    #[test]
    fn the_listing_of_backups_keeps_the_namespace() {
        let text = "see `barque volume backups`";
        let scoped = |line: &str| with_scope(&Cli::definition(), &matches(line), text);
        assert_eq!(scoped("barque volume restore db -n shop -o json"), "see `barque volume backups -n shop`");
        assert_eq!(scoped("barque volume restore db"), text);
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
