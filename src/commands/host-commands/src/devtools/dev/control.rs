//! The socket by which `barque dev restart`, `unplug` and `plug` reach the
//! running `barque dev`: one line with a name in, or with `unplug` or `plug` and
//! names with commas in between; one line with the answer out. The request
//! `list hosts` is answered with JSON; `power-off` and `power-on` take one host.
//! The commands of `partial.rs` take names too.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::hosts::Bed;
use barque_chaos::network::Network;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::hosts::DevHost;
use super::layout::{Layout, Member};
use super::process::Processes;
use super::{DevError, partial, power};

/// Longest request, in bytes.
const MAX_REQUEST: u64 = 256;
/// How long a request may take to arrive.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The request for the cluster's hosts.
const LIST_HOSTS: &str = "list hosts";
const POWER_OFF: &str = "power-off";
const POWER_ON: &str = "power-on";

fn socket(dir: &Path) -> PathBuf {
    dir.join("control.sock")
}

/// Serves the socket.
///
/// # Errors
/// When it cannot be created.
pub fn listen(
    layout: Arc<Layout>,
    processes: Arc<Mutex<Processes>>,
    network: Option<Arc<Network>>,
) -> Result<JoinHandle<()>, DevError> {
    let path = socket(&layout.dir);
    // The directory's pid file is ours: an old socket is nobody's.
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path).map_err(|source| DevError::Control { dir: layout.dir.clone(), source })?;
    Ok(tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // One request at a time: starting processes is nothing to hurry.
            let _ = answer(stream, &layout, &processes, network.as_ref()).await;
        }
    }))
}

async fn answer(
    mut stream: UnixStream,
    layout: &Arc<Layout>,
    processes: &Arc<Mutex<Processes>>,
    network: Option<&Arc<Network>>,
) -> std::io::Result<()> {
    let mut request = String::new();
    let (read, mut write) = stream.split();
    timeout(REQUEST_TIMEOUT, BufReader::new(read.take(MAX_REQUEST)).read_line(&mut request)).await??;
    let (order, names) = request.trim().split_once(' ').unwrap_or(("", request.trim()));
    if let Some((fault, on)) = partial::parse(order) {
        let (layout, network, names) = (Arc::clone(layout), network.cloned(), names.to_owned());
        let set = tokio::task::spawn_blocking(move || partial::set(&layout, network.as_deref(), fault, &names, on));
        let line = response(set.await?.map(|()| "done".to_owned()));
        return write.write_all(line.as_bytes()).await;
    }
    let members: Result<Vec<&Member>, &str> =
        names.split(',').map(|name| layout.members.iter().find(|member| member.name == name).ok_or(name)).collect();
    let done = match members.as_deref() {
        _ if request.trim() == LIST_HOSTS => Ok(serde_json::to_string(&layout.hosts).expect("plain data")),
        _ if matches!(order, POWER_OFF | POWER_ON) => {
            let (layout, processes) = (Arc::clone(layout), Arc::clone(processes));
            let (host, on) = (names.to_owned(), order == POWER_ON);
            let switched = tokio::task::spawn_blocking(move || power::switch(&layout, &processes, &host, on));
            switched.await?.map(|()| "done".to_owned())
        }
        Ok([member]) if order.is_empty() => processes.lock().await.start(member).map(|pid| pid.to_string()),
        Ok(members) => match &layout.bed {
            Some(bed) => partition(order, members, bed),
            None => pull(order, members, network.map(Arc::as_ref)),
        }
        .map(|()| "done".to_owned()),
        Err(name) => Err(DevError::Unknown {
            name: (*name).to_owned(),
            known: layout.members.iter().map(|m| m.name.as_str()).collect::<Vec<_>>().join(", "),
        }),
    };
    write.write_all(response(done).as_bytes()).await
}

fn response(done: Result<String, DevError>) -> String {
    match done {
        Ok(result) => format!("ok {result}\n"),
        Err(error) => format!("error {error}\n"),
    }
}

/// Pulls the cable of members, or puts it back.
fn pull(order: &str, members: &[&Member], network: Option<&Network>) -> Result<(), DevError> {
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    let network = network.filter(|_| members.iter().all(|member| member.space.is_some()));
    let network = network.ok_or_else(|| {
        let names = names.join(", ");
        DevError::Refused(format!(
            "not all members have their own network namespace ({names}): start the cluster with --isolated"
        ))
    })?;
    match order {
        "unplug" => Ok(network.unplug(&names)?),
        "plug" => Ok(network.plug(&names)?),
        _ => Err(DevError::Refused(format!("unknown command {order:?}"))),
    }
}

/// Partitions the hosts of members, or ends that.
fn partition(order: &str, members: &[&Member], bed: &Bed) -> Result<(), DevError> {
    let hosts: Vec<&str> = members.iter().filter_map(|member| Some(member.host.as_ref()?.name.as_str())).collect();
    match order {
        "unplug" => Ok(bed.partition(&hosts)?),
        "plug" => Ok(bed.heal(&hosts)?),
        _ => Err(DevError::Refused(format!("unknown command {order:?}"))),
    }
}

/// The hosts of the running `barque dev` of a directory; none without `--hosts`.
pub async fn hosts(dir: &Path) -> Result<Vec<DevHost>, DevError> {
    let answer = ask(dir, LIST_HOSTS).await?;
    serde_json::from_str(&answer).map_err(|error| DevError::Refused(format!("unreadable list of hosts: {error}")))
}

/// Asks the running `barque dev` of a directory to start a member again.
///
/// # Errors
/// When none runs there, or it refuses.
pub async fn restart(dir: &Path, name: &str) -> Result<u32, DevError> {
    let answer = ask(dir, name).await?;
    answer.parse().map_err(|_| DevError::Refused(answer))
}

/// Has the cable pulled that masters share: they still reach each other.
///
/// # Errors
/// As [`restart`], and when the cluster is not isolated.
pub async fn unplug(dir: &Path, names: &[String]) -> Result<(), DevError> {
    ask(dir, &format!("unplug {}", names.join(","))).await.map(drop)
}

/// Has masters' cables put back.
///
/// # Errors
/// As [`unplug`].
pub async fn plug(dir: &Path, names: &[String]) -> Result<(), DevError> {
    ask(dir, &format!("plug {}", names.join(","))).await.map(drop)
}

/// Begins or ends a fault of `partial.rs` on the machines of members.
pub async fn set_fault(dir: &Path, fault: barque_chaos::Fault, names: &[&str], on: bool) -> Result<(), DevError> {
    ask(dir, &format!("{} {}", partial::command(fault, on), names.join(","))).await.map(drop)
}

/// Cuts the power of hosts.
///
/// # Errors
/// As [`restart`], and when a host is unknown or already off.
pub async fn power_off(dir: &Path, hosts: &[String]) -> Result<(), DevError> {
    ask_for_each(dir, POWER_OFF, hosts).await
}

/// Boots hosts and starts their members.
///
/// # Errors
/// As [`restart`], and when a host is unknown or already on.
pub async fn power_on(dir: &Path, hosts: &[String]) -> Result<(), DevError> {
    ask_for_each(dir, POWER_ON, hosts).await
}

/// Tries all hosts, and returns the first error.
async fn ask_for_each(dir: &Path, command: &str, hosts: &[String]) -> Result<(), DevError> {
    let mut result = Ok(());
    for host in hosts {
        result = result.and(ask(dir, &format!("{command} {host}")).await.map(drop));
    }
    result
}

async fn ask(dir: &Path, request: &str) -> Result<String, DevError> {
    let failed = |source| DevError::Control { dir: dir.to_owned(), source };
    let mut stream = UnixStream::connect(socket(dir)).await.map_err(failed)?;
    stream.write_all(format!("{request}\n").as_bytes()).await.map_err(failed)?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).await.map_err(failed)?;
    match line.trim().split_once(' ') {
        Some(("ok", result)) => Ok(result.to_owned()),
        Some(("error", why)) => Err(DevError::Refused(why.to_owned())),
        _ => Err(DevError::Refused("no response".to_owned())),
    }
}
