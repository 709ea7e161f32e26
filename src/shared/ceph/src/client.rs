//! Calls to Ceph's programs as one user. The key goes to standard input, and the host's `ceph.conf` is not read.

use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_process::run::{Run, RunError};
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::keys::is_aes256k;

/// For ordinary calls. With default settings, Ceph pauses for about 25 s when it loses a machine.
pub const TIMEOUT: Duration = Duration::from_secs(40);
/// Seconds in which a monitor must respond.
const CONNECT_SECONDS: u32 = 10;
/// Ten years, in seconds. A frozen machine can outlast Ceph's default of an hour.
const BLOCKLIST_SECONDS: &str = "315360000";
/// Characters of a program's output that are reported.
const MAX_MESSAGE: usize = 400;

/// Runs programs. Tests replace it.
#[async_trait]
pub trait Runner: Send + Sync {
    /// The standard output of a program that gets `input`.
    async fn output(
        &self,
        program: &str,
        arguments: &[String],
        input: &str,
        timeout: Duration,
    ) -> Result<String, RunError>;
}

struct HostRunner;

#[async_trait]
impl Runner for HostRunner {
    async fn output(
        &self,
        program: &str,
        arguments: &[String],
        input: &str,
        timeout: Duration,
    ) -> Result<String, RunError> {
        let mut command = Command::new(program);
        command.args(arguments).env("LC_ALL", "C").env_remove("CEPH_ARGS").env_remove("CEPH_KEYRING");
        Run::new(&mut command, timeout).input(input).output().await
    }
}

/// How a user authenticates.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// The key, in base64.
    Key(String),
    /// A keyring on this machine.
    Keyring(PathBuf),
}

/// One user of one Ceph cluster. It holds no connection.
#[derive(Clone)]
pub struct Client {
    monitors: String,
    user: String,
    credential: Credential,
    runner: Arc<dyn Runner>,
}

fn check(what: &'static str, value: &str, punctuation: &str) -> Result<(), Error> {
    let is_plain = value.chars().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it));
    if is_plain && !value.is_empty() && !value.starts_with('-') {
        Ok(())
    } else {
        Err(Error::Invalid { what, value: value.to_owned() })
    }
}

/// Checks the name of a pool, image or user. `what` is such as "pool name".
pub fn check_name(what: &'static str, name: &str) -> Result<(), Error> {
    check(what, name, "._-")
}

/// Checks a monitor's host name or address, with an optional port.
pub fn check_monitor(monitor: &str) -> Result<(), Error> {
    if monitor.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    let split = monitor.rsplit_once(':').filter(|(_, port)| port.parse::<NonZeroU16>().is_ok());
    let host = split.map_or(monitor, |(host, _)| host);
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if bracketed.is_some_and(|it| it.parse::<Ipv6Addr>().is_ok()) || check_name("host", host).is_ok() {
        Ok(())
    } else {
        Err(Error::Invalid { what: "monitor address (HOST or HOST:PORT)", value: monitor.to_owned() })
    }
}

impl Client {
    /// `user` is without `client.`.
    pub fn new(monitors: &[String], user: &str, mut credential: Credential) -> Result<Self, Error> {
        check_monitor(monitors.first().map_or("", String::as_str))?;
        monitors.iter().try_for_each(|monitor| check_monitor(monitor))?;
        check_name("user name", user)?;
        if let Credential::Key(key) = &mut credential {
            *key = key.trim().to_owned();
            check("key", key, "+/=").map_err(|_| Error::InvalidKey)?;
        }
        Ok(Self { monitors: monitors.join(","), user: user.to_owned(), credential, runner: Arc::new(HostRunner) })
    }

    /// The same client with other programs.
    #[must_use]
    pub fn with_runner(self, runner: Arc<dyn Runner>) -> Self {
        Self { runner, ..self }
    }

    /// The output of `rbd`. The first argument is its subcommand.
    pub async fn rbd(&self, arguments: &[&str], timeout: Duration) -> Result<String, Error> {
        self.run("rbd", arguments, timeout).await
    }

    /// The decoded output of `rbd`.
    pub async fn rbd_json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, Error> {
        self.json("rbd", arguments).await
    }

    /// The output of `rados`.
    pub(crate) async fn rados(&self, arguments: &[&str]) -> Result<String, Error> {
        self.run("rados", arguments, TIMEOUT).await
    }

    /// The decoded output of `ceph`.
    pub async fn ceph_json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, Error> {
        self.json("ceph", arguments).await
    }

    /// Has Ceph refuse one client for good. `address` is `IP:0/NONCE`: without a nonce it would mean a whole machine.
    pub async fn blocklist(&self, address: &str) -> Result<(), Error> {
        let what = "client address";
        check(what, address, ".:[]/")?;
        let nonce = address.split_once('/').and_then(|(_, nonce)| nonce.parse::<u32>().ok());
        if nonce.is_none_or(|nonce| nonce == 0) {
            return Err(Error::Invalid { what, value: address.to_owned() });
        }
        self.run("ceph", &["osd", "blocklist", "add", address, BLOCKLIST_SECONDS], TIMEOUT).await.map(drop)
    }

    async fn json<T: DeserializeOwned>(&self, program: &'static str, arguments: &[&str]) -> Result<T, Error> {
        let output = self.run(program, &[arguments, &["--format=json"]].concat(), TIMEOUT).await?;
        // Ceph 18 can print a bare `inf`.
        let output = output.replace("\":inf", "\":null");
        // `rbd image-meta list` prints nothing for an image without metadata.
        serde_json::from_str(if output.trim().is_empty() { "null" } else { &output })
            .map_err(|error| Error::Decode(format!("the output of `{}`", command(program, arguments)), error))
    }

    async fn run(&self, program: &'static str, arguments: &[&str], timeout: Duration) -> Result<String, Error> {
        let mut all: Vec<String> = arguments.iter().copied().map(str::to_owned).collect();
        all.extend([
            "--conf=/dev/null".to_owned(),
            format!("--mon_host={}", self.monitors),
            format!("--id={}", self.user),
            format!("--client_mount_timeout={CONNECT_SECONDS}"),
        ]);
        let input = match &self.credential {
            Credential::Key(key) => {
                all.extend(["--keyring=/dev/null".to_owned(), "--keyfile=-".to_owned()]);
                key.as_str()
            }
            Credential::Keyring(path) => {
                all.push(format!("--keyring={}", path.display()));
                ""
            }
        };
        let result = self.runner.output(program, &all, input, timeout).await;
        result.map_err(|error| self.classify(program, command(program, arguments), error))
    }

    fn classify(&self, program: &'static str, command: String, error: RunError) -> Error {
        // `rbd` keeps trying, and `ceph` exits with 1 whatever has kept it from connecting.
        if ["authenticate timed out", "[errno 110]"].iter().any(|it| error.stderr().contains(it)) {
            return Error::Unreachable(self.monitors.clone());
        }
        if let Some(error) = self.too_old(error.stderr()) {
            return error;
        }
        let message = self.message(error.stderr());
        match error {
            RunError::NotFound(_) => Error::NotInstalled(program),
            RunError::TimedOut { after, .. } => Error::Timeout { command, after },
            RunError::Failed { status, stderr, .. } => {
                let status = status.code().unwrap_or(-1);
                if status == 13 || ["[errno 13]", "(13) ", "(1) Operation"].iter().any(|it| stderr.contains(it)) {
                    Error::Denied { command, user: self.user.clone(), message }
                } else {
                    Error::Failed { command, status, message }
                }
            }
            error @ RunError::Io(_) => Error::Spawn(program, error.into()),
        }
    }

    /// Both say only "Invalid argument" of a key whose type they do not know.
    fn too_old(&self, stderr: &str) -> Option<Error> {
        let has = |text: &str| stderr.contains(text);
        let (is_new, is_undecodable) = match &self.credential {
            Credential::Key(key) => (is_aes256k(key), has("failed to decode key")),
            // The library quotes the entry that it cannot parse.
            Credential::Keyring(_) => (has("val=AgA"), has("Malformed input")),
        };
        if is_new && is_undecodable {
            return Some(Error::ClientTooOld);
        }
        (is_new && has("failed to add secret") && has("(22) ")).then_some(Error::KernelTooOld)
    }

    /// The program's own lines. Those of Ceph's libraries begin with the time, and may quote a key or a keyring.
    fn message(&self, stderr: &str) -> String {
        let own: Vec<&str> = stderr.lines().filter(|line| !line.starts_with(|it: char| it.is_ascii_digit())).collect();
        let text = match &self.credential {
            Credential::Key(key) => own.join(" ").replace(key.as_str(), "[key]"),
            Credential::Keyring(_) => own.join(" "),
        };
        text.chars().take(MAX_MESSAGE).collect()
    }
}

fn command(program: &str, arguments: &[&str]) -> String {
    let is_word = |it: &&str| !it.starts_with('-') && it.chars().all(|it| it.is_ascii_lowercase() || it == '-');
    [program].into_iter().chain(arguments.iter().copied().take_while(is_word)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_a_client_or_kernel_cannot_use_is_named() {
        let (undecodable, refused) = (
            "2027-01-01T00:00:00.000+0000 7f -1 auth: failed to decode key 'K'\nrbd: couldn't connect to the cluster!",
            "rbd: failed to add secret 'client.a' to kernel\nrbd: map failed: (22) Invalid argument",
        );
        for (key, stderr, expected) in [
            ("AgAAAA==", undecodable, "Some(ClientTooOld)"),
            ("AgAAAA==", refused, "Some(KernelTooOld)"),
            ("AgAAAA==", "rbd: resize error: (22) Invalid argument", "None"),
            ("AQAAAA==", undecodable, "None"),
            ("AQAAAA==", refused, "None"),
        ] {
            let client = Client::new(&["mon".to_owned()], "a", Credential::Key(key.to_owned())).unwrap();
            assert_eq!(format!("{:?}", client.too_old(stderr)), expected, "{key} {stderr}");
        }
    }

    #[test]
    fn a_monitor_is_a_host_with_an_optional_port() {
        for good in ["mon-1.example", "mon:3300", "192.0.2.1:6789", "2001:db8::1", "[2001:db8::1]", "[::1]:3300"] {
            assert!(check_monitor(good).is_ok(), "{good}");
        }
        for bad in ["", ":3300", "mon:0", "192.0.2.1:99999", "v2:192.0.2.1:3300/0", "a,b", "-m", "[mon]"] {
            assert!(check_monitor(bad).is_err(), "{bad}");
        }
    }
}
