//! `barque apply`: manifests and Compose files, in one transaction.

mod sources;

use std::io::{self, Write};
use std::path::PathBuf;

use barque_admin::remote::{Attempt, Remote, RemoteArgs, RemoteError};
use barque_api::manifest::APPLY_PATH;
use barque_api::world::World;
use barque_api::yaml::encode_yaml;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};

/// Arguments of `barque apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// Manifests, Compose files or directories; - for standard input.
    #[arg(long, short, visible_alias = "file", required = true, num_args = 1.., value_name = "FILE")]
    filename: Vec<PathBuf>,
    /// Also read subdirectories.
    #[arg(long, short = 'R')]
    recursive: bool,
    /// Namespace of the objects [default: the Compose project's name, or the context's namespace].
    #[arg(long, short, value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Run all checks on the server, but change nothing.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "server", value_parser = ["server"], value_name = "MODE")]
    dry_run: Option<String>,
    /// Take over fields that another field manager owns.
    #[arg(long)]
    force_conflicts: bool,
    /// Owner of the applied fields. With the default, kubectl apply and barque apply can take turns.
    #[arg(long, default_value = "kubectl", value_name = "NAME")]
    field_manager: String,
    /// Repeating the command with the same key returns the first result [default: random].
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Compose: read variables from this file instead of .env.
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Compose: also apply the services of this profile.
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// What to print.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Format,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// One line for each applied object.
    Text,
    /// The server's response.
    Json,
    /// The manifests, without applying them.
    Yaml,
}

/// Why `barque apply` failed.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("{path}: {problem}")]
    File { path: String, problem: String },
    #[error(transparent)]
    Compose(#[from] barque_compose::Error),
    #[error("--env-file and --profile need a Compose file")]
    NoComposeFile,
    #[error("the files hold no objects")]
    Empty,
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("{rejected} of {total} objects rejected; nothing was changed")]
    Rejected { rejected: usize, total: usize },
    #[error("this cluster has no atomic apply; upgrade it, or pipe the output of `-o yaml` to `kubectl apply -f -`")]
    Unsupported,
    #[error("no response: either all objects were applied or none; to finish, repeat with --idempotency-key {key}")]
    UnknownOutcome { key: String },
    #[error("cannot write the output")]
    Output(#[source] io::Error),
}

/// Runs the command.
pub async fn run(args: ApplyArgs) -> Result<(), ApplyError> {
    let sources = sources::read(&args)?;
    if sources.objects.is_empty() {
        return Err(ApplyError::Empty);
    }
    for (object, path) in sources.objects.iter().zip(&sources.origins) {
        let own = text(&object["metadata"]["namespace"]);
        if let Some(wanted) = args.namespace.as_deref().filter(|wanted| !own.is_empty() && own != *wanted) {
            let problem =
                format!("{} is in namespace {own:?}, but --namespace is {wanted:?}", object["metadata"]["name"]);
            return Err(ApplyError::File { path: path.clone(), problem });
        }
    }
    let manifests = || print(&sources.objects.iter().map(encode_yaml).collect::<Vec<_>>().join("---\n"));
    if args.output == Format::Yaml && args.dry_run.is_none() {
        eprintln!("Nothing was applied: -o yaml only prints the manifests.");
        return manifests();
    }

    let remote = Remote::open(&args.remote)?;
    let namespace = args.namespace.as_deref().or(sources.namespace.as_deref()).unwrap_or(remote.namespace());
    let query = url::form_urlencoded::Serializer::new(String::new())
        .append_pair("fieldManager", &args.field_manager)
        .append_pair("fieldValidation", "Strict")
        .append_pair("namespace", namespace)
        .extend_pairs(args.dry_run.is_some().then_some(("dryRun", "All")))
        .extend_pairs(args.force_conflicts.then_some(("force", "true")))
        .finish();
    let key = args.idempotency_key.clone().unwrap_or_else(|| World::system().new_uid());
    let list = json!({"apiVersion": "v1", "kind": "List", "items": sources.objects});
    let Attempt::Answered(code, response) =
        remote.post_idempotent(&format!("{APPLY_PATH}?{query}"), &list, &key).await?
    else {
        return Err(if args.dry_run.is_some() { remote.silent().into() } else { ApplyError::UnknownOutcome { key } });
    };
    if args.output == Format::Json {
        print(&format!("{response:#}\n"))?;
    }
    let Some(items) = response["items"].as_array().filter(|_| code == 200) else {
        return Err(report_failure(code, &response, &sources.origins));
    };
    let (mut lines, suffix) = (String::new(), if args.dry_run.is_some() { " (dry run)" } else { "" });
    for item in items {
        for warning in item["warnings"].as_array().into_iter().flatten() {
            eprintln!("Warning: {}: {}", text(&item["name"]), text(warning));
        }
        lines.push_str(&format!("{} {}{suffix}\n", text(&item["name"]), text(&item["result"])));
    }
    match args.output {
        Format::Text => print(&lines),
        Format::Yaml => manifests(),
        Format::Json => Ok(()),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn print(output: &str) -> Result<(), ApplyError> {
    match io::stdout().write_all(output.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(ApplyError::Output(error)),
        _ => Ok(()),
    }
}

/// Prints each rejected object with its file.
fn report_failure(code: u16, status: &Value, origins: &[String]) -> ApplyError {
    let origin = |field: &str| origins.get(field.strip_prefix("items[")?.strip_suffix(']')?.parse::<usize>().ok()?);
    let mut rejected = 0;
    for cause in status["details"]["causes"].as_array().into_iter().flatten() {
        let Some(file) = origin(text(&cause["field"])) else { continue };
        let message = text(&cause["message"]);
        rejected += 1;
        if let Some((object, Some(first))) =
            message.split_once(": duplicate of ").map(|(object, first)| (object, origin(first)))
        {
            eprintln!("{file}: {object}: already defined in {first}");
        } else if message.contains("Apply failed with") {
            eprintln!("{file}: {message} (--force-conflicts takes over such fields)");
        } else {
            eprintln!("{file}: {message}");
        }
    }
    match (rejected, code) {
        (1.., _) => ApplyError::Rejected { rejected, total: origins.len() },
        (_, 404) => ApplyError::Unsupported,
        _ => {
            let message =
                status["message"].as_str().map_or_else(|| format!("unexpected response ({code})"), str::to_owned);
            RemoteError::Refused { code, message }.into()
        }
    }
}
