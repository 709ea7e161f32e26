//! Runs `barque cluster access grant` on a master, through the user's own `ssh`.
//!
//! There is one session and at most one `sudo`, so each password is asked for once. The master needs
//! nothing newer than 0.5.0. Its `grant` takes no certificate request, so the key is made there.

use std::io::{self, IsTerminal as _, Write as _};
use std::net::IpAddr;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use barque_process::run::{Run, SpawnUnbounded as _};
use tokio::io::AsyncReadExt as _;

use super::args::{ConnectArgs, shell_line};
use super::credential::Credential;
use super::error::ConnectError;
use super::transcript::Transcript;

/// `Match exec` in ssh's configuration may run a program.
const CONFIG_TIMEOUT: Duration = Duration::from_mins(1);

// The scripts are one line each, without single quotes, backslashes or `!`, so that csh and fish pass them on too.

/// Runs as the user who logs in, with [`GRANT`] and its first three arguments. It finds the program before
/// sudo resets `PATH`.
const LOGIN: &str = concat!(
    r#"PATH="$PATH:/usr/local/bin:/usr/bin"; barque=$(command -v barque) || exit 90; kubeconfig=$2; "#,
    r#"set -- sh -c "$1" "$barque" "$2" "$3" "$4" "${SSH_CONNECTION%% *}"; "#,
    r#"if [ -r "$kubeconfig" ] || [ "$(id -u)" = 0 ]; then exec "$@"; fi; "#,
    r#"command -v sudo >/dev/null || exit 91; exec sudo "$@""#,
);

/// `$0` is the program. The arguments are the administrator's kubeconfig, the user, the lifetime, and the client's
/// address. `--force` accepts roles of other bindings, which add nothing to `cluster-admin`. The markers are put
/// together here, because sudo quotes a command that it refuses.
const GRANT: &str = concat!(
    r#"[ -f "$1" ] || exit 92; d=$(mktemp -d -p /dev/shm 2>/dev/null || mktemp -d) || exit 93; "#,
    r#"clean() { rm -rf "$d"; }; trap clean EXIT; trap "exit 93" HUP INT PIPE TERM; "#,
    r#""$0" cluster --kubeconfig="$1" access grant "$2" --role clusterrole/cluster-admin --cluster-wide "#,
    r#"--force --ttl "$3" --to "$d/kubeconfig" </dev/null >/dev/null || exit 93; "#,
    r#"m=BARQUE-RESPONSE; echo $m-BEGIN; echo "$4"; cat "$d/kubeconfig"; echo $m-END"#,
);

/// What the user's ssh configuration makes of the destination.
#[derive(Debug, PartialEq, Eq)]
pub struct Target {
    /// A DNS name or an IP address.
    pub host: String,
    /// Whether ssh goes through another machine or a program.
    pub is_proxied: bool,
}

impl Target {
    /// Asks `ssh -G`, which does not connect.
    pub async fn resolve(args: &ConnectArgs) -> Result<Self, ConnectError> {
        let mut command = Command::new("ssh");
        command.args(args.ssh_options()).args(["-G", "--", args.destination.as_str()]);
        let config = Run::new(&mut command, CONFIG_TIMEOUT).output().await.map_err(|error| match error.stderr() {
            "" => ConnectError::Ssh(error.into()),
            _ => ConnectError::SshConfig(error.message()),
        })?;
        Self::parse(&config).ok_or_else(|| ConnectError::SshConfig("`ssh -G` printed no hostname".to_owned()))
    }

    fn parse(config: &str) -> Option<Self> {
        let value = |key: &str| config.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        let is_proxied = ["proxyjump", "proxycommand"].into_iter().any(|key| value(key).is_some());
        Some(Self { host: value("hostname")?.to_owned(), is_proxied })
    }

    /// The host as it was typed, which may be an alias.
    pub fn alias<'a>(&'a self, destination: &'a str) -> &'a str {
        match destination.rsplit('@').next() {
            Some(alias) if !alias.is_empty() && !destination.starts_with("ssh://") => alias,
            _ => &self.host,
        }
    }
}

/// What the master sent.
pub struct Response {
    pub credential: Credential,
    /// Where it saw the SSH connection come from.
    pub client: Option<IpAddr>,
}

/// Has the master grant `cluster-admin` to this user.
pub async fn grant(args: &ConnectArgs, user: &str) -> Result<Response, ConnectError> {
    let mut transcript = Transcript::default();
    let status = session(args, user, &mut transcript).await.map_err(ConnectError::Ssh)?;
    // A whole response counts, however the session ends: the grant exists.
    let response = transcript.response().and_then(|text| {
        let (client, kubeconfig) = text.split_once('\n')?;
        Some(Response { credential: Credential::parse(kubeconfig)?, client: client.parse().ok() })
    });
    response.ok_or_else(|| failure(args, status))
}

/// `ssh` with the user's options and these, for the user to type.
pub fn command_line(args: &ConnectArgs, options: &[&str]) -> String {
    let mut words = vec!["ssh".to_owned()];
    words.extend(args.ssh_options());
    words.extend(options.iter().copied().map(str::to_owned));
    words.push(args.destination.clone());
    shell_line(&words)
}

/// ssh hands this to the login shell.
fn remote_command(args: &ConnectArgs, user: &str) -> String {
    shell_line(&["sh", "-c", LOGIN, "sh", GRANT, args.master_kubeconfig.as_str(), user, args.ttl_text().as_str()])
}

/// Has no timeout, because a person may be typing a password.
async fn session(args: &ConnectArgs, user: &str, transcript: &mut Transcript) -> io::Result<ExitStatus> {
    // sudo needs a terminal to ask for a password. Without one, ssh must not consume a script's input.
    let (terminal, stdin) = if io::stdin().is_terminal() { ("-t", Stdio::inherit()) } else { ("-T", Stdio::null()) };
    let mut command = tokio::process::Command::new("ssh");
    command.args(args.ssh_options());
    // The host's configuration may be meant for logins, or for a tunnel that is open already.
    command.args([terminal, "-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes", "--"]);
    command.arg(&args.destination).arg(remote_command(args, user));
    let mut child = command.stdin(stdin).stdout(Stdio::piped()).kill_on_drop(true).spawn_unbounded()?;
    let (mut output, mut buffer) = (child.stdout.take().expect("standard output is piped"), [0_u8; 4096]);
    loop {
        let count = output.read(&mut buffer).await?;
        if count == 0 {
            return child.wait().await;
        }
        // A reader that has gone must not cost the credential.
        let _ = io::stderr().write_all(&transcript.push(&buffer[..count]));
    }
}

/// Codes from 90 are the scripts', 1 is sudo's, and 255 is ssh's.
fn failure(args: &ConnectArgs, status: ExitStatus) -> ConnectError {
    let destination = args.destination.clone();
    match status.code() {
        Some(0) => ConnectError::NoKubeconfig(destination),
        Some(1) => ConnectError::Sudo(destination),
        Some(90) => ConnectError::NotInstalled(destination),
        Some(91) => ConnectError::NoSudo(destination),
        Some(92) => ConnectError::NotMaster { destination, path: args.master_kubeconfig.clone() },
        Some(93) => ConnectError::NotGranted(destination),
        Some(255) => ConnectError::Login(command_line(args, &[])),
        _ => ConnectError::Ended(status),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use barque_process::run::RunError;

    use super::*;
    use crate::cmd::connect::args::parse;

    #[test]
    fn the_host_is_the_one_that_ssh_resolves() {
        let target = Target::parse("host prod\nhostnames x\nhostname fd00::1\nproxyusefdpass no\n").unwrap();
        assert_eq!(target, Target { host: "fd00::1".to_owned(), is_proxied: false });
        assert_eq!(
            ["a@b@prod", "prod", "ssh://a@prod:22"].map(|typed| target.alias(typed)),
            ["prod", "prod", "fd00::1"]
        );
        assert!(Target::parse("hostname m1\nproxyjump bastion\n").unwrap().is_proxied);
    }

    /// The scripts run with stand-ins for `id`, `sudo` and `barque`.
    #[tokio::test]
    async fn the_scripts_pass_words_unchanged_and_tell_failures_apart() {
        assert!(![LOGIN, GRANT].concat().contains(['\'', '\\', '!', '\n']));
        let directory = tempfile::tempdir().unwrap();
        let install = |name: &str, script: &str| {
            std::fs::write(directory.path().join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
            std::fs::set_permissions(directory.path().join(name), std::fs::Permissions::from_mode(0o755)).unwrap();
        };
        let mut args = parse("barque connect a@m1").unwrap();
        args.master_kubeconfig = format!("{}/it's $HOME; x", directory.path().display());
        let run = async || {
            let mut command = Command::new("sh");
            command.arg("-c").arg(remote_command(&args, "alice")).env("SSH_CONNECTION", "192.0.2.7 1 192.0.2.1 22");
            command.env("PATH", format!("{}:/usr/bin:/bin", directory.path().display()));
            Run::new(&mut command, CONFIG_TIMEOUT).output().await.map_err(|error| match error {
                RunError::Failed { status, .. } => failure(&args, status),
                other => panic!("{other}"),
            })
        };
        install("id", "echo 1000");
        install("barque", "exit 1");
        install("sudo", "exit 1");
        assert!(matches!(run().await, Err(ConnectError::Sudo(_))));
        install("sudo", r#"exec "$@""#);
        assert!(matches!(run().await, Err(ConnectError::NotMaster { .. })));
        std::fs::write(&args.master_kubeconfig, "").unwrap();
        assert!(matches!(run().await, Err(ConnectError::NotGranted(_))));

        install("barque", r#"for last; do :; done; printf '%s\n' "$2" "$5" "$last" >"$last""#);
        let mut transcript = Transcript::default();
        assert!(transcript.push(run().await.unwrap().as_bytes()).is_empty());
        let response = transcript.response().unwrap();
        let lines: Vec<&str> = response.lines().collect();
        assert_eq!(lines[..3], ["192.0.2.7", format!("--kubeconfig={}", args.master_kubeconfig).as_str(), "alice"]);
        assert!(!std::path::Path::new(lines[3]).parent().unwrap().exists());
    }
}
