//! The node's own logins: a Docker `config.json`, and the credential helpers that it names.
//! Both are consulted for every pull, so changes need no restart.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_process::run::{Run, RunError};
use serde_json::Value;

use crate::keyring::{self, Credentials, field};
use crate::reference::Reference;

const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
const LEGACY_FILE: &str = ".dockercfg";

/// A helper's output is never quoted, as it may hold a password.
#[derive(Debug, thiserror::Error)]
enum HelperError {
    #[error(transparent)]
    Run(RunError),
    #[error("its output is not JSON with Username and Secret")]
    Output,
}

/// Where to look for the configuration; the first usable file counts.
pub fn search_path(data_dir: &Path) -> Vec<PathBuf> {
    let own = [data_dir.to_owned(), "/var/lib/kubelet".into()].into_iter();
    let homes = std::env::home_dir().into_iter().chain(["/".into()]);
    let current = own.clone().chain(std::env::var_os("DOCKER_CONFIG").map(PathBuf::from));
    let current = current.chain(homes.clone().map(|home| home.join(".docker"))).map(|dir| dir.join("config.json"));
    current.chain(own.chain(homes).map(|dir| dir.join(LEGACY_FILE))).collect()
}

/// The node's logins for an image. A broken file or helper is logged and skipped.
pub async fn lookup(files: &[PathBuf], image: &Reference) -> Vec<Credentials> {
    let config = read(files).await;
    let mut found = Vec::new();
    if let Some(helper) = helper_for(&config, image) {
        match run_helper(helper, image.server()).await {
            Ok(credentials) => found.extend(credentials),
            Err(error) => tracing::warn!(helper, registry = image.registry(), %error, "credential helper failed"),
        }
    }
    found.extend(keyring::lookup([((), field(&config, "auths").clone())], image).into_iter().map(|((), login)| login));
    found
}

async fn read(files: &[PathBuf]) -> Value {
    for file in files {
        match tokio::fs::read(file)
            .await
            .and_then(|bytes| Ok(serde_json::from_str::<Value>(&barque_input::text::decode(&bytes)?)?))
        {
            Ok(auths) if file.ends_with(LEGACY_FILE) => return serde_json::json!({"auths": auths}),
            Ok(config) => return config,
            // A file that was configured by name should exist.
            Err(error) if error.kind() == io::ErrorKind::NotFound && files.len() > 1 => {}
            Err(error) => tracing::warn!(file = %file.display(), %error, "cannot read registry credentials"),
        }
    }
    Value::Null
}

fn helper_for<'a>(config: &'a Value, image: &Reference) -> Option<&'a str> {
    let helpers = field(config, "credHelpers").as_object().into_iter().flatten();
    let specific = helpers.filter(|(key, _)| keyring::covers(key, image)).max_by_key(|(key, _)| *key);
    specific.map_or(field(config, "credsStore"), |(_, name)| name).as_str().filter(|name| !name.is_empty())
}

async fn run_helper(name: &str, server: &str) -> Result<Option<Credentials>, HelperError> {
    let mut command = Command::new(format!("docker-credential-{name}"));
    let run = Run::new(command.arg("get"), HELPER_TIMEOUT).input(server).own_group();
    match run.stdio(Stdio::piped(), Stdio::piped(), Stdio::inherit()).output().await {
        Ok(output) => parse_response(&output, server).map(Some).ok_or(HelperError::Output),
        Err(RunError::Failed { stdout, .. }) if stdout.contains("credentials not found") => Ok(None),
        Err(error) => Err(HelperError::Run(error)),
    }
}

fn parse_response(output: &str, server: &str) -> Option<Credentials> {
    let response: Value = serde_json::from_str(output).ok()?;
    let secret = field(&response, "Secret").as_str()?.to_owned();
    let empty = Credentials { server: server.to_owned(), ..Credentials::default() };
    Some(match field(&response, "Username").as_str()? {
        "<token>" => Credentials { identity_token: secret, ..empty },
        username => Credentials { username: username.to_owned(), password: secret, ..empty },
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_registrys_helper_overrides_the_store() {
        let config = json!({"credsStore": "all", "credHelpers": {"r.example": "own", "plain.example": ""}});
        let found = ["r.example/a", "nginx", "plain.example/a"].map(|name| helper_for(&config, &name.parse().unwrap()));
        assert_eq!(found, [Some("own"), Some("all"), None]);
    }

    #[test]
    fn a_helper_may_return_an_identity_token() {
        let login = parse_response(r#"{"Username": "<token>", "Secret": "t"}"#, "r").unwrap();
        assert_eq!((login.username.as_str(), login.identity_token.as_str()), ("", "t"));
        assert_eq!(parse_response("{}", "r"), None);
    }

    #[tokio::test]
    async fn broken_files_and_helpers_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["absent", "broken", "config.json", LEGACY_FILE].map(|name| dir.path().join(name));
        let auths = |user| json!({"r.example": {"username": user}});
        std::fs::write(&files[1], "{").unwrap();
        std::fs::write(&files[3], auths("legacy").to_string()).unwrap();
        let image = "r.example/a".parse().unwrap();
        assert_eq!(lookup(&files, &image).await[0].username, "legacy");
        std::fs::write(&files[2], json!({"credsStore": "not-installed", "auths": auths("new")}).to_string()).unwrap();
        assert_eq!(lookup(&files, &image).await[0].username, "new");
    }
}
