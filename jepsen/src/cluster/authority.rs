//! Certificates: each member has its own directory of them, as on machines of
//! their own, and an operator carries over what has changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use barque_tests::kubeconfig::{Access, Kubeconfig};
use barque_tests::process;
use tokio::time::Instant;

use super::{API_PORT, Cluster, Member, Role, put};
use crate::failure::Harness;

/// What masters have of the authority; agents and witnesses have the first only.
const SHARED: [&str; 3] = ["ca.crt", "ca.key", "service-accounts.key"];
/// Masters look at their files every two seconds.
const TAKEN_OVER: Duration = Duration::from_secs(5);
const END: &str = "-----END CERTIFICATE-----";

/// How far the authority has been replaced.
#[derive(Default)]
pub enum Replacement {
    /// There is one authority.
    #[default]
    None,
    /// Both are trusted since then, the old one signs.
    Prepared(Instant),
    /// Both are trusted, the new one signs; certificates as they were before.
    Switched(BTreeMap<String, String>),
}

/// Runs `barque certs` on the authority's directory.
pub fn certs(directory: &Path, arguments: &[&str]) -> Harness<()> {
    let mut command = Command::new(process::barque());
    let output = command.arg("certs").args(arguments).arg("--dir").arg(directory.join("pki")).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("barque certs {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr)).into())
}

/// What an administrator has: a new certificate if there is a new authority.
pub fn administrator(directory: &Path, server: &str) -> Harness<Access> {
    let kubeconfig = directory.join("kubeconfig");
    certs(directory, &["kubeconfig", "--server", server, "--output", &kubeconfig.to_string_lossy()])?;
    Ok(Kubeconfig::read(&kubeconfig)?.access(None)?)
}

/// Puts a copy in the place of a file.
fn carry(from: &Path, to: &Path) -> std::io::Result<()> {
    put(to, &std::fs::read(from)?)
}

impl Cluster {
    /// Where a member's certificates and keys are.
    pub(super) fn keys_of(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.pki"))
    }

    /// Gives a member a new certificate and key, and whom to trust.
    pub(super) fn issue(&self, member: &Member) -> Harness<()> {
        let pki = self.directory.join("pki");
        let address = self.network.address(&member.name).to_string();
        let name = match member.role {
            Role::Master(id) => format!("master-{id}"),
            Role::Simulated => "sim".to_owned(),
            Role::Docker => self.node(&member.name),
        };
        for kind in ["crt", "key"] {
            let _ = std::fs::remove_file(pki.join(format!("{name}.{kind}")));
        }
        // The load balancer is on the machine itself.
        let addresses = format!("{address},{}", self.network.host());
        match member.role {
            Role::Master(id) => certs(&self.directory, &["master", "--id", &id.to_string(), "--address", &addresses])?,
            Role::Simulated => certs(&self.directory, &["node", "--name", &name, "--group", "--address", &address])?,
            Role::Docker => certs(&self.directory, &["node", "--name", &name, "--address", &address])?,
        }
        std::fs::create_dir_all(self.keys_of(&member.name))?;
        self.hand_out(member)?;
        for kind in ["key", "crt"] {
            carry(&pki.join(format!("{name}.{kind}")), &self.keys_of(&member.name).join(format!("own.{kind}")))?;
        }
        Ok(())
    }

    /// Carries the authority over to a member; agents are told by masters later.
    fn hand_out(&self, member: &Member) -> Harness<()> {
        let known = if matches!(member.role, Role::Master(_)) && !member.witness { &SHARED[..] } else { &SHARED[..1] };
        for file in known {
            carry(&self.directory.join("pki").join(file), &self.keys_of(&member.name).join(file))?;
        }
        Ok(())
    }

    /// Gives a master a new certificate and key while it runs.
    ///
    /// # Errors
    /// When there is none to be had.
    pub fn renew_certificate(&self, name: &str) -> Harness<()> {
        self.issue(&self.members[self.index(name)])
    }

    /// The certificates in use now, by member.
    fn own_certificates(&self) -> Harness<BTreeMap<String, String>> {
        let read = |name: String| Ok((name.clone(), std::fs::read_to_string(self.keys_of(&name).join("own.crt"))?));
        self.members().into_iter().map(read).collect()
    }

    /// Takes the next step of replacing the authority, if what the last one has
    /// begun has come to its end everywhere. Clients are to be made anew then.
    ///
    /// # Errors
    /// When the harness cannot do it.
    pub fn replace_authority(&mut self) -> Harness<Option<&'static str>> {
        let step = match &self.replacement {
            Replacement::None => "prepare",
            Replacement::Prepared(since) => {
                let both = |name: &String| {
                    let trusted = std::fs::read_to_string(self.keys_of(name).join("ca.crt"));
                    trusted.is_ok_and(|text| text.matches(END).count() > 1)
                };
                if since.elapsed() < TAKEN_OVER || !self.agents().iter().all(both) {
                    return Ok(None);
                }
                "switch"
            }
            Replacement::Switched(before) => {
                let now = self.own_certificates()?;
                if before.iter().any(|(name, certificate)| now.get(name) == Some(certificate)) {
                    return Ok(None);
                }
                "finish"
            }
        };
        let before = self.own_certificates()?;
        certs(&self.directory, &["authority", step])?;
        for member in self.members.iter().filter(|member| matches!(member.role, Role::Master(_))) {
            self.hand_out(member)?;
        }
        self.replacement = match step {
            "prepare" => Replacement::Prepared(Instant::now()),
            "switch" => Replacement::Switched(before),
            _ => Replacement::None,
        };
        let server = format!("https://{}:{API_PORT}", self.network.address("m1"));
        self.access = administrator(&self.directory, &server)?;
        if self.balancer.is_some() {
            self.restart_balancer()?;
        }
        Ok(Some(step))
    }
}
