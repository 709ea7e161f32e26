//! `barque connect`: turns a login on a master into a context on this computer.
//!
//! What can be checked here is checked before the master grants anything. The context is saved whether
//! or not the API responds, and an earlier grant is revoked only once its replacement is saved and works.

mod advice;
mod args;
mod credential;
mod error;
mod kubeconfigs;
mod probe;
mod ssh;
mod transcript;

use std::path::PathBuf;

use barque_admin::address::server_url;
use barque_admin::call::CallError;
use barque_admin::remote::Remote;
use barque_api::validation::Fields as _;
use barque_api::world::format_time;
use barque_process::errors::chain;
use barque_process::{errln, outln};

use crate::cmd::cluster::access::{self, api::AccessError, input};
pub use args::ConnectArgs;
use credential::{Credential, Endpoint, Grant};
use error::ConnectError;
use kubeconfigs::Kubeconfigs;
use probe::Outcome;
use ssh::{Response, Target};

/// Runs the command.
pub async fn run(args: ConnectArgs) -> Result<(), ConnectError> {
    let user = args.user.clone().or_else(login_name).ok_or(ConnectError::NoUser)?;
    let paths = kubeconfigs::paths(args.kubeconfig.as_deref(), std::env::var_os("KUBECONFIG"))?;
    let configs = Kubeconfigs::read(&paths)?;
    if let Some(name) = &args.name
        && !configs.is_free(name)
        && configs.earlier(name).is_none()
    {
        return Err(ConnectError::NameTaken(name.clone()));
    }
    let target = Target::resolve(&args).await?;
    configs.prepare(args.name.as_deref().unwrap_or(target.alias(&args.destination)))?;

    let response = ssh::grant(&args, &user).await?;
    let grant = &response.credential.grant;
    outln!(
        "{user} has the role cluster-admin until {}. Run this command again to renew it.",
        format_time(grant.expires)
    );
    let result = add_context(&args, &paths, &target, &response).await;
    outln!("To revoke this access, run on a master:\n    {}", advice::revoke(&args, grant));
    result
}

fn login_name() -> Option<String> {
    ["USER", "LOGNAME"].into_iter().find_map(|variable| input::user(&std::env::var(variable).ok()?).ok())
}

/// Tests the credential, saves it, and reports both.
async fn add_context(
    args: &ConnectArgs,
    paths: &[PathBuf],
    target: &Target,
    response: &Response,
) -> Result<(), ConnectError> {
    let (credential, alias) = (&response.credential, target.alias(&args.destination));
    // Each step may have taken long, so the files are read again after it.
    let configs = Kubeconfigs::read(paths)?;
    let name = configs.name_for(args.name.as_deref().unwrap_or(alias), credential);
    let earlier_server = configs.earlier(&name).map(|(cluster, _)| cluster.text("server"));
    let servers = candidates(args.server.as_deref(), earlier_server, &target.host, credential);
    let (mut endpoint, outcome) = probe::find(credential, &servers).await?;

    let mut configs = Kubeconfigs::read(paths)?;
    if !configs.admits(&name, credential) {
        return Err(ConnectError::NameTaken(name));
    }
    if args.name.is_none() && name != alias {
        outln!("Your kubeconfig uses the name {alias} for another cluster or credential, which stays as it is.");
    }
    if let (Outcome::Fails(_), Some((cluster, _))) = (&outcome, configs.earlier(&name)) {
        // A mistyped --server must not cost a context its address.
        endpoint.server = cluster.text("server").to_owned();
        endpoint.tls_server_name = cluster.at("tls-server-name").as_str().map(str::to_owned);
    }
    let replaced = configs.earlier(&name).map(|(_, grant)| grant);
    let file = configs.put(&name, credential, &endpoint);
    if args.make_current || configs.current().is_none() {
        configs.set_current(&name);
    }
    configs.save()?;
    let verb = if replaced.is_some() { "Renewed" } else { "Added" };
    outln!("{verb} the context {name} in {}, for {}.", file.display(), endpoint.server);
    match configs.current().filter(|current| *current != name) {
        Some(current) => outln!(
            "The current context is still {current}. Pass {} to commands, or run this one again with --use.",
            args.selecting(&name)
        ),
        None => outln!("It is the current context."),
    }

    match outcome {
        Outcome::Works(remote) => {
            report_success(&endpoint);
            if let Some(replaced) = &replaced {
                revoke_replaced(args, &remote, replaced).await;
            }
            // A script would go on with the other cluster.
            match args.name.clone().filter(|wanted| *wanted != name) {
                Some(wanted) => Err(ConnectError::OtherName { wanted, name }),
                None => Ok(()),
            }
        }
        Outcome::Fails(errors) => {
            for error in &errors {
                errln!("barque: {}", chain(error));
            }
            if errors.iter().all(|error| matches!(error, CallError::Refused { .. })) {
                outln!("The API responds, but refused the request. Run `sudo barque status` on the master.");
            } else {
                let client = response.client.filter(|_| !target.is_proxied);
                outln!("{}", advice::unreachable(args, &name, credential, client));
            }
            if let Some(replaced) = &replaced {
                warn_of_replaced(args, replaced);
            }
            Err(ConnectError::NotWorking(name))
        }
    }
}

/// The addresses to try, best first; never empty. An earlier one may be a tunnel or a load balancer.
fn candidates(named: Option<&str>, earlier: Option<&str>, host: &str, credential: &Credential) -> Vec<String> {
    if let Some(server) = named {
        return vec![server.to_owned()];
    }
    let port = credential.port();
    let by_ssh = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let mut servers = Vec::new();
    for address in earlier.into_iter().chain([by_ssh.as_str(), credential.internal_server.as_str()]) {
        if let Ok(server) = server_url(address)
            && !servers.contains(&server)
        {
            servers.push(server);
        }
    }
    servers
}

fn report_success(endpoint: &Endpoint) {
    outln!("Tested: the cluster accepts it.");
    if let Some(name) = &endpoint.tls_server_name {
        outln!(
            "The master's certificate lacks this address, so the context verifies the name {name} instead \
             (tls-server-name). For a client without that setting, see \
             docs/operate/certificates.md#add-a-name-to-a-masters-certificate"
        );
    }
}

/// Otherwise each renewal would leave an administrator's certificate valid.
async fn revoke_replaced(args: &ConnectArgs, remote: &Remote, replaced: &Grant) {
    match access::revoke_grant(remote, &replaced.user, &replaced.id).await {
        Ok(()) => outln!("Revoked the certificate that this one replaces, {}.", replaced.id),
        Err(AccessError::NoGrant(_)) => {}
        // Its CA was rotated out, so it has stopped working. The error says how to remove its record.
        Err(error @ AccessError::Untrusted(_)) => errln!("barque: warning: the replaced certificate was {error}"),
        Err(error) => {
            errln!("barque: warning: {}", chain(&error));
            warn_of_replaced(args, replaced);
        }
    }
}

fn warn_of_replaced(args: &ConnectArgs, replaced: &Grant) {
    let command = advice::revoke(args, replaced);
    errln!("barque: warning: the replaced certificate was not revoked; run on a master: {command}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_ssh_comes_before_the_masters_own_address() {
        let ca = tempfile::tempdir().unwrap();
        let credential = credential::issue(ca.path(), "a");
        let check = |named, earlier, host| candidates(named, earlier, host, &credential).join(" ");
        assert_eq!(check(None, None, "fd00::1"), "https://[fd00::1]:6443 https://10.0.0.1:6443");
        assert_eq!(check(None, Some("https://lb"), "10.0.0.1"), "https://lb https://10.0.0.1:6443");
        assert_eq!(check(Some("https://a:1"), Some("https://lb"), "m1"), "https://a:1");
    }
}
