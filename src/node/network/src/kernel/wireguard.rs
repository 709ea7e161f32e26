//! WireGuard devices, through netlink and the program `wg`. Private keys pass only
//! through pipes: other users can read a program's arguments.

use std::process::Command;

use nix::errno::Errno;
use rtnetlink::LinkWireguard;

use super::netlink::{Netlink, failed};
use super::{program, routes, sysctl};
use crate::NetworkError;
use crate::records::{InvalidKey, PublicKey};
use crate::topology::Plan;

async fn wg(arguments: &[&str], input: &str) -> Result<String, NetworkError> {
    let output = program::run_secret(Command::new("wg").args(arguments), input).await;
    output.map_err(|error| if error.is(Errno::ENOENT) { NetworkError::NoWg } else { error })
}

/// A new private key, and its public key.
pub async fn generate_key() -> Result<(String, PublicKey), NetworkError> {
    let private = wg(&["genkey"], "").await?.trim().to_owned();
    let public = PublicKey::try_from(wg(&["pubkey"], &private).await?.trim().to_owned());
    let invalid = |error: InvalidKey| NetworkError::Program { program: "wg".to_owned(), message: error.to_string() };
    Ok((private, public.map_err(invalid)?))
}

/// The output of `wg show NAME dump`, which begins with the private key. Empty for a missing device.
pub async fn dump(netlink: &Netlink, name: &str) -> Result<String, NetworkError> {
    if netlink.link(name).await?.is_none() {
        return Ok(String::new());
    }
    wg(&["show", name, "dump"], "").await
}

/// Creates a device unless it exists, and brings it up.
pub async fn ensure_device(netlink: &Netlink, name: &str, mtu: u32, plan: &Plan) -> Result<(), NetworkError> {
    if netlink.link(name).await?.is_none() {
        let created = netlink.handle.link().add(LinkWireguard::new(name).build()).execute().await;
        match created.map_err(failed(format!("create {name}"))) {
            Err(error) if error.is(Errno::EOPNOTSUPP) => start_in_userspace(name).await?,
            created => created?,
        }
    }
    // A peer may send on the other device than this node does. WireGuard checks the source itself.
    sysctl::loosen_reverse_path(name)?;
    routes::bring_up(netlink, name, mtu, plan).await.map(drop)
}

/// The daemon outlives the agent, and ends when its device is deleted.
async fn start_in_userspace(name: &str) -> Result<(), NetworkError> {
    let mut command = Command::new("wireguard-go");
    // With either variable it would keep its pipes open.
    command.arg(name).env_remove("LOG_LEVEL").env_remove("WG_PROCESS_FOREGROUND");
    let started = program::run(&mut command, "").await;
    started.map_err(|error| if error.is(Errno::ENOENT) { NetworkError::NoWireGuard } else { error })?;
    tracing::warn!(device = name, "the kernel has no WireGuard; started wireguard-go, which is slower");
    Ok(())
}

/// Replaces a device's key, port and peers.
pub async fn replace(name: &str, port: u16, config: &str) -> Result<(), NetworkError> {
    match wg(&["setconf", name, "/dev/stdin"], config).await {
        Err(NetworkError::Program { message, .. }) if message.contains("in use") => {
            Err(NetworkError::WireGuardPortInUse(port))
        }
        result => result.map(drop),
    }
}

/// Removes peers, then adds or changes those in `config`.
pub async fn amend(name: &str, removed: &[PublicKey], config: &str) -> Result<(), NetworkError> {
    if !removed.is_empty() {
        let keys: Vec<String> = removed.iter().map(ToString::to_string).collect();
        let mut arguments = vec!["set", name];
        for key in &keys {
            arguments.extend(["peer", key.as_str(), "remove"]);
        }
        wg(&arguments, "").await?;
    }
    if !config.is_empty() {
        wg(&["addconf", name, "/dev/stdin"], config).await?;
    }
    Ok(())
}
