//! `barque certs`: certificates for clusters that are set up by hand.

use std::path::{Path, PathBuf};

use barque_admin::authority::AuthorityStep;
use barque_admin::kubeconfig::{self, Endpoint};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::World;
use barque_pki::{Authority, CertificatePaths, PkiError, Subject};
use clap::Subcommand;

/// What `barque certs` does.
#[derive(Debug, Subcommand)]
pub enum CertsCommand {
    /// Found an authority in a directory, unless there is one.
    Init {
        /// The directory.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Replace the authority in three steps, between which both are trusted.
    Authority {
        /// The authority's directory.
        #[arg(long)]
        dir: PathBuf,
        /// Which step; see docs/operations.md for what to do in between.
        #[arg(value_enum)]
        step: AuthorityStep,
    },
    /// Issue a master's certificate.
    Master {
        /// The authority's directory; the files are written there.
        #[arg(long)]
        dir: PathBuf,
        /// The master's id.
        #[arg(long)]
        id: u64,
        /// Names and addresses under which it is reached.
        #[arg(long, value_delimiter = ',', required = true)]
        address: Vec<String>,
    },
    /// Issue the certificate of a node's agent.
    Node {
        /// The authority's directory; the files are written there.
        #[arg(long)]
        dir: PathBuf,
        /// The node's name.
        #[arg(long)]
        name: String,
        /// Addresses under which masters reach it.
        #[arg(long, value_delimiter = ',', required = true)]
        address: Vec<String>,
        /// Let it pose as the simulated nodes `<name>-<n>` instead.
        #[arg(long)]
        group: bool,
    },
    /// Issue the certificate with which masters vouch for their users towards
    /// extension API servers.
    FrontProxy {
        /// The directory of an authority of its own, not the cluster's; the
        /// files are written there.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Write a kubeconfig for an administrator.
    Kubeconfig {
        /// The authority's directory.
        #[arg(long)]
        dir: PathBuf,
        /// URL of a master or of a load balancer over all of them.
        #[arg(long)]
        server: String,
        /// Where to write it.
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
pub fn run(command: CertsCommand) -> Result<(), PkiError> {
    let now = World::system().now();
    match command {
        CertsCommand::Init { dir } => {
            Authority::open_or_create(&dir, now)?;
            println!("{}", dir.join("ca.crt").display());
        }
        CertsCommand::Authority { dir, step } => {
            match step {
                AuthorityStep::Prepare => drop(barque_pki::prepare_next(&dir, now)?),
                AuthorityStep::Switch => barque_pki::switch_to_next(&dir)?,
                AuthorityStep::Finish => barque_pki::forget_former(&dir)?,
            }
            println!("{}", dir.join("ca.crt").display());
        }
        CertsCommand::Master { dir, id, address } => {
            let paths = CertificatePaths::new(&dir, &format!("master-{id}"));
            authority(&dir, now)?.ensure(&paths, &Subject::master(id, &address), now)?;
            println!("{}", paths.certificate.display());
        }
        CertsCommand::Node { dir, name, address, group } => {
            let paths = CertificatePaths::new(&dir, &name);
            let subject = if group { Subject::node_group(&name, &address) } else { Subject::node(&name, &address) };
            authority(&dir, now)?.ensure(&paths, &subject, now)?;
            println!("{}", paths.certificate.display());
        }
        CertsCommand::FrontProxy { dir } => {
            let paths = CertificatePaths::new(&dir, "front-proxy");
            Authority::open_or_create(&dir, now)?.ensure(&paths, &Subject::front_proxy(), now)?;
            println!("{}", paths.certificate.display());
        }
        CertsCommand::Kubeconfig { dir, server, output } => {
            let authority = authority(&dir, now)?;
            let paths = CertificatePaths::new(&dir, "admin");
            authority.ensure(&paths, &Subject::administrator(), now)?;
            let endpoint = Endpoint { context: "barque".into(), url: server };
            kubeconfig::write(&output, &[endpoint], &authority.certificate_pem, &paths)?;
            println!("{}", output.display());
        }
    }
    Ok(())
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
            run(CertsCommand::Kubeconfig { dir: dir.clone(), server, output })
        };
        let refused = kubeconfig().unwrap_err();
        assert!(matches!(refused, PkiError::NoAuthority { .. }), "{refused}");
        assert!(!dir.join("ca.crt").exists());
        run(CertsCommand::Init { dir: dir.clone() }).unwrap();
        kubeconfig().unwrap();
    }
}
