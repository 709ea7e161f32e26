//! `barque cluster revoke`, `readmit` and `revocations`.

use std::error::Error;
use std::path::{Path, PathBuf};

use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::revocation::{Readmit, Revocations, Revoke};
use barque_admin::routes::{AddRevocation, ListRevocations, ReadmitNode};
use barque_pki::revocation::Credential;
use barque_process::files;
use clap::Subcommand;

use crate::cmd::output::Output;
use crate::cmd::remedy::relayed;

/// Commands about revocation.
#[derive(Debug, Subcommand)]
pub enum RevocationAction {
    /// Revoke a node, a member or a client certificate, and close its connections.
    #[command(subcommand)]
    Revoke(Target),
    /// List what is revoked.
    Revocations,
    /// Let a revoked or deleted node back in without a new join.
    #[command(group = clap::ArgGroup::new("admit").required(true))]
    Readmit {
        /// The node's name.
        node: String,
        /// Admit only this PEM certificate and its renewals.
        #[arg(long, group = "admit", value_name = "FILE")]
        certificate: Option<PathBuf>,
        /// Delete the revocation: every certificate of the node works again.
        #[arg(long, group = "admit")]
        all_certificates: bool,
    },
}

/// What `barque cluster revoke` revokes.
#[derive(Debug, Subcommand)]
pub enum Target {
    /// Revoke every certificate of a node.
    Node {
        /// The node's name.
        name: String,
        /// Revoke the name even if no Node has it.
        #[arg(long)]
        force: bool,
    },
    /// Remove a master or witness and revoke its certificates. Cannot be undone.
    Member {
        /// Member name or ID.
        name: String,
    },
    /// Revoke a client certificate and any other with its key. Cannot be undone.
    Certificate {
        /// A PEM certificate, or a kubeconfig whose current context has one.
        file: PathBuf,
    },
}

#[derive(Debug, thiserror::Error)]
enum RevokeError {
    #[error("{} is neither a PEM certificate nor a kubeconfig with a client certificate", .0.display())]
    NoCertificate(PathBuf),
    #[error("this would revoke the certificate that you are using; run the command with another kubeconfig")]
    OwnKey,
}

/// Runs a command.
pub async fn run(args: RemoteArgs, action: RevocationAction, output: Output) -> Result<(), Box<dyn Error>> {
    let remote = Remote::open(&args)?;
    let revoke = |body| remote.call(AddRevocation { body });
    let outcome = match action {
        RevocationAction::Revocations => {
            let list = remote.call(ListRevocations {}).await?;
            output.print(&list.json, table(&list.body).trim_end());
            return Ok(());
        }
        RevocationAction::Revoke(Target::Node { name, force }) => revoke(Revoke::Node { name, force }).await?,
        RevocationAction::Revoke(Target::Member { name }) => revoke(Revoke::Member { name }).await?,
        RevocationAction::Revoke(Target::Certificate { file }) => {
            let certificate = read_certificate(&file)?;
            // The master recognizes the caller's certificate, but not another one with its key.
            let key = |pem: &str| Credential::from_pem(pem).map(|credential| credential.key);
            if remote.certificates()["certificate"].as_str().is_some_and(|own| key(own) == key(&certificate)) {
                return Err(RevokeError::OwnKey.into());
            }
            revoke(Revoke::Certificate { certificate }).await?
        }
        RevocationAction::Readmit { node, certificate, all_certificates } => {
            debug_assert_eq!(all_certificates, certificate.is_none(), "clap requires exactly one");
            let certificate = certificate.as_deref().map(read_certificate).transpose()?;
            remote.call(ReadmitNode { body: Readmit { node, certificate } }).await?
        }
    };
    output.print(&outcome.json, relayed(&outcome.body.message));
    remote.learn().await;
    Ok(())
}

fn read_certificate(path: &Path) -> Result<String, Box<dyn Error>> {
    let from_kubeconfig = || first_certificate(&barque_admin::context::client_certificate(path).ok()??);
    let found = first_certificate(&files::read_text(path)?).or_else(from_kubeconfig);
    Ok(found.ok_or_else(|| RevokeError::NoCertificate(path.to_owned()))?)
}

/// Only the certificate is sent: the file may hold the private key as well.
fn first_certificate(text: &str) -> Option<String> {
    const END: &str = "-----END CERTIFICATE-----";
    let (block, _) = text[text.find("-----BEGIN CERTIFICATE-----")?..].split_once(END)?;
    Some(format!("{block}{END}\n"))
}

fn table(list: &Revocations) -> String {
    let names: Vec<String> = list.items.iter().map(|item| item.name.escape_debug().to_string()).collect();
    let width = names.iter().map(String::len).fold("NAME".len(), usize::max);
    let mut text = format!("{:<11}  {:<width$}  {:<10}  ID\n", "KIND", "NAME", "STATE");
    for (item, name) in list.items.iter().zip(names) {
        text += format!("{:<11}  {name:<width$}  {:<10}  {}", item.kind, item.state, item.id).trim_end();
        text.push('\n');
    }
    if !list.enforced {
        text += "! below feature level 3 revocations are not enforced, and deleted nodes can return\n";
    }
    text
}
