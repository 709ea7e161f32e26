//! Waits until a service that was started does its job.

use std::net::IpAddr;
use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_agent::node::ZONE;
use barque_config::ServerConfig;
use barque_model::member::MemberRole;
use barque_process::outln;
use serde_json::Value;
use tokio::time::Instant;

use crate::api;
use crate::error::Error;
use crate::systemd::Unit;

/// Between two lines of progress.
const REPORT_PERIOD: Duration = Duration::from_secs(10);
/// Restarts after which waiting is pointless.
const CRASH_LOOP: u32 = 3;

/// Polls `check`, whose error says what is missing.
pub async fn wait(unit: &Unit, timeout: Duration, check: impl AsyncFn() -> Result<(), String>) -> Result<(), Error> {
    let restarts = async || unit.property("NRestarts").await.parse::<u32>().unwrap_or(0);
    let (start, before) = (Instant::now(), restarts().await);
    let mut reported = start;
    let mut pace = Pace::quick();
    let reason = loop {
        let Err(reason) = check().await else { return Ok(()) };
        if restarts().await >= before + CRASH_LOOP {
            break "it keeps exiting".to_owned();
        }
        if start.elapsed() >= timeout {
            break reason;
        }
        if reported.elapsed() >= REPORT_PERIOD {
            outln!("  waiting: {reason}");
            reported = Instant::now();
        }
        pace.pause().await;
    };
    Err(Error::NotReady { unit: unit.name, reason, journal: unit.journal().await })
}

/// Puts the causes that were found before the symptom that [`wait`] saw.
pub fn with_causes(error: Error, causes: &[String]) -> Error {
    match error {
        Error::NotReady { unit, reason, journal } if !causes.is_empty() => {
            Error::NotReady { unit, reason: format!("{} ({reason})", causes.join("; ")), journal }
        }
        other => other,
    }
}

/// A master serves, and votes if it is a voter. Without a client, as on a witness, only its port is checked.
pub async fn master(config: &ServerConfig, admin: Option<&Remote>) -> Result<(), String> {
    listens(config.cluster.listen).await?;
    let Some(admin) = admin.filter(|_| config.role() != MemberRole::Witness) else { return Ok(()) };
    let hint = |reason: String| format!("{reason}; all masters must reach each other's cluster ports");
    api::get(admin, "/readyz").await.map_err(hint)?;
    let votes = api::status(admin).await?.members.iter().any(|member| member.id == config.id && member.voter);
    if votes || config.role() == MemberRole::Learner { Ok(()) } else { Err(hint("it is not a voter yet".to_owned())) }
}

/// A node takes Pods, according to the first of the masters that responds.
pub async fn node(options: &barque_agent::Options, masters: &[Remote]) -> Result<(), String> {
    node_at(options, masters, None, None).await
}

/// As [`node`], and its Node reports `address` and `zone`.
pub async fn node_at(
    options: &barque_agent::Options,
    masters: &[Remote],
    address: Option<IpAddr>,
    zone: Option<&str>,
) -> Result<(), String> {
    // The Node stays Ready for a while after its agent has stopped.
    if options.logs_listen.port() != 0 {
        listens(options.logs_listen).await?;
    }
    let mut reason = "no master is known".to_owned();
    for master in masters {
        match api::get(master, &format!("/api/v1/nodes/{}", options.node_name)).await {
            Ok(node) if zone.is_some_and(|zone| node["metadata"]["labels"][ZONE] != zone) => {
                return Err(format!("the Node's label {ZONE} does not have the new zone yet"));
            }
            Ok(node) => return address.map_or(Ok(()), |ip| reports(&node, ip)).and(takes_pods(&node)),
            Err(error) => reason = error,
        }
    }
    Err(reason)
}

async fn listens(address: std::net::SocketAddr) -> Result<(), String> {
    let connected = tokio::net::TcpStream::connect(address).await;
    connected.map(drop).map_err(|error| format!("it does not listen on {address}: {error}"))
}

fn reports(node: &Value, ip: IpAddr) -> Result<(), String> {
    let (ip, mut addresses) = (ip.to_string(), node["status"]["addresses"].as_array().into_iter().flatten());
    if addresses.any(|it| it["address"] == ip) { Ok(()) } else { Err(format!("the Node does not report {ip} yet")) }
}

fn takes_pods(node: &Value) -> Result<(), String> {
    let find = |kind: &str| node["status"]["conditions"].as_array().into_iter().flatten().find(|it| it["type"] == kind);
    let ready = find("Ready").ok_or("the node has not reported yet")?;
    let unavailable = find("NetworkUnavailable").filter(|it| it["status"] == "True");
    match unavailable.or(Some(ready).filter(|it| it["status"] != "True")) {
        Some(bad) => Err(["reason", "message"].map(|field| bad[field].as_str().unwrap_or_default()).join(": ")),
        None => Ok(()),
    }
}
