//! `barque dev exec` and `barque dev load`: access to the hosts of a running cluster.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;

use barque_chaos::hosts::BedError;
use barque_process::outln;

use super::hosts::{DevHost, find};
use super::{DevError, control};

async fn running(dir: &Path) -> Result<Vec<DevHost>, DevError> {
    if !nix::unistd::geteuid().is_root() {
        return Err(BedError::NotRoot.into());
    }
    let hosts = control::hosts(dir).await?;
    if hosts.is_empty() {
        return Err(DevError::Refused(format!("the cluster in {} was started without --hosts", dir.display())));
    }
    Ok(hosts)
}

/// Replaces this process with a command on a host. Returns only on failure.
pub async fn exec(dir: &Path, name: &str, command: &[OsString]) -> Result<(), DevError> {
    let hosts = running(dir).await?;
    let host = find(&hosts, name)?;
    let (program, arguments) = command.split_first().ok_or_else(|| DevError::Refused("no command given".to_owned()))?;
    let source = host.running()?.command(program).args(arguments).exec();
    Err(DevError::Start { name: "nsenter".to_owned(), source })
}

/// Copies images from the machine's Docker engine to those of the hosts.
pub async fn load(dir: &Path, images: &[String]) -> Result<(), DevError> {
    let mut hosts = running(dir).await?;
    hosts.retain(|host| host.docker);
    if hosts.is_empty() {
        return Err(DevError::Refused("no host runs Docker: the cluster has --agents 0".to_owned()));
    }
    let images: Vec<&str> = images.iter().map(String::as_str).collect();
    for host in hosts {
        host.running()?.load_images(&images)?;
        outln!("{}: loaded {} image(s)", host.name, images.len());
    }
    Ok(())
}
