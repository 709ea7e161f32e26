//! `barque certs`: certificates for clusters that are set up by hand.

use std::path::{Path, PathBuf};

use barque_admin::authority::AuthorityStep;
use barque_admin::kubeconfig::{self, Endpoint};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_pki::{Authority, CertificatePaths, PkiError, Subject};
use barque_process::errln;
use clap::{Args, Subcommand};
use serde_json::json;

use barque_client::shared::output::Output;

/// Options of `barque certs`.
#[derive(Debug, Args)]
pub struct CertsArgs {
    /// Output format.
    // No long form: `kubeconfig --output` names a file.
    #[arg(short = 'o', value_enum, default_value = "text", global = true)]
    format: Output,
    #[command(subcommand)]
    command: CertsCommand,
}

/// What `barque certs` does.
#[derive(Debug, Subcommand)]
pub enum CertsCommand {
    /// Create a CA, unless the directory has one.
    Init {
        /// CA directory.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Rotate the CA manually, in three steps.
    #[command(name = "rotate-ca", visible_alias = "authority")]
    Authority {
        /// CA directory.
        #[arg(long)]
        dir: PathBuf,
        /// Rotation step; see docs/operate/certificates.md for what to do between steps.
        #[arg(value_enum)]
        step: AuthorityStep,
    },
    /// Issue a master's certificate.
    Master {
        /// CA directory, which also receives the certificate and key.
        #[arg(long)]
        dir: PathBuf,
        /// The master's id.
        #[arg(long)]
        id: u64,
        /// DNS names and IP addresses (subject alternative names).
        #[arg(long, value_delimiter = ',', required = true)]
        address: Vec<String>,
    },
    /// Issue the certificate of a node's agent.
    Node {
        /// CA directory, which also receives the certificate and key.
        #[arg(long)]
        dir: PathBuf,
        /// The node's name.
        #[arg(long)]
        name: String,
        /// DNS names and IP addresses (subject alternative names).
        #[arg(long, value_delimiter = ',', required = true)]
        address: Vec<String>,
        /// Issue one certificate for the simulated nodes `<name>-<n>`.
        #[arg(long)]
        group: bool,
    },
    /// Issue the front proxy client certificate for API aggregation.
    FrontProxy {
        /// Directory of the front proxy CA, which must not be the cluster CA.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Write a kubeconfig for an administrator.
    Kubeconfig {
        /// CA directory.
        #[arg(long)]
        dir: PathBuf,
        /// URL of a master or load balancer.
        #[arg(long, value_parser = barque_admin::address::server_url)]
        server: String,
        /// Output file.
        #[arg(long, default_value = "kubeconfig")]
        output: PathBuf,
    },
}

/// The authority in a directory. After a slip in a path there must not be another
/// one, which nobody trusts.
fn authority(dir: &Path, now: Timestamp) -> Result<Authority, PkiError> {
    if !dir.join("ca.crt").exists() {
        return Err(PkiError::NoAuthority { path: dir.to_owned() });
    }
    Authority::open_or_create(dir, now)
}

/// Runs `barque certs`.
///
/// # Errors
/// When files cannot be read or written.
pub fn run(args: CertsArgs) -> Result<(), PkiError> {
    let file = write(args.command)?.display().to_string();
    args.format.print(&json!({"file": file}), &file);
    Ok(())
}

/// Returns the certificate or kubeconfig that was written.
fn write(command: CertsCommand) -> Result<PathBuf, PkiError> {
    let now = World::system().now();
    match command {
        CertsCommand::Init { dir } => {
            Authority::open_or_create(&dir, now)?;
            Ok(dir.join("ca.crt"))
        }
        CertsCommand::Authority { dir, step } => {
            match step {
                AuthorityStep::Prepare => drop(barque_pki::prepare_next(&dir, now)?),
                AuthorityStep::Switch => barque_pki::switch_to_next(&dir)?,
                AuthorityStep::Finish => barque_pki::forget_former(&dir)?,
            }
            Ok(dir.join("ca.crt"))
        }
        CertsCommand::Master { dir, id, address } => {
            let paths = CertificatePaths::new(&dir, &format!("master-{id}"));
            authority(&dir, now)?.ensure(&paths, &Subject::master(id, &address), now)?;
            Ok(paths.certificate)
        }
        CertsCommand::Node { dir, name, address, group } => {
            let paths = CertificatePaths::new(&dir, &name);
            let subject = if group { Subject::node_group(&name, &address) } else { Subject::node(&name, &address) };
            authority(&dir, now)?.ensure(&paths, &subject, now)?;
            Ok(paths.certificate)
        }
        CertsCommand::FrontProxy { dir } => {
            let paths = CertificatePaths::new(&dir, "front-proxy");
            Authority::open_or_create(&dir, now)?.ensure(&paths, &Subject::front_proxy(), now)?;
            Ok(paths.certificate)
        }
        CertsCommand::Kubeconfig { dir, server, output } => {
            let authority = authority(&dir, now)?;
            let paths = CertificatePaths::new(&dir, "admin");
            authority.ensure(&paths, &Subject::administrator(), now)?;
            let endpoint = Endpoint { context: "barque".into(), url: server };
            let masters = kubeconfig::masters(&kubeconfig::beside(&dir), &authority.certificate_pem);
            kubeconfig::write(&output, &[endpoint], &authority.certificate_pem, &paths)?;
            kubeconfig::set_masters(&output, &masters)?;
            if let Err(error) = kubeconfig::register(&dir, &output) {
                errln!("warning: this kubeconfig will not be renewed: {}", barque_process::errors::chain(&error));
            }
            Ok(output)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out kubeconfigs that no master accepts.
    #[test]
    fn only_init_founds_an_authority() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path().to_owned();
        let kubeconfig = || {
            let (server, output) = ("https://10.0.0.1:6443".to_owned(), dir.join("kubeconfig"));
            write(CertsCommand::Kubeconfig { dir: dir.clone(), server, output })
        };
        let refused = kubeconfig().unwrap_err();
        assert!(matches!(refused, PkiError::NoAuthority { .. }), "{refused}");
        assert!(!dir.join("ca.crt").exists());
        write(CertsCommand::Init { dir: dir.clone() }).unwrap();
        let written = kubeconfig().unwrap();
        assert!(kubeconfig::managed(&dir).contains(&written.canonicalize().unwrap()));
    }
}
