//! A master's effective options, which earlier versions serve too.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use barque_admin::remote::Remote;
use serde::Deserialize;
use tokio_tungstenite::tungstenite::http;

const TYPE: &str = "application/json;as=Flagz;g=config.k8s.io;v=v1beta1";
const TIMEOUT: Duration = Duration::from_secs(30);

/// The options that have a value, by the names that `--set` takes.
pub type Flags = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Flagz {
    flags: Flags,
}

/// Asks the master that responded last.
pub async fn read(remote: &Remote) -> Result<Flags, Box<dyn Error>> {
    let url = format!("{}/flagz", remote.responder().trim_end_matches('/'));
    let request = http::Request::get(url).header("accept", TYPE).body(Vec::new())?;
    let body = remote.forward(request, TIMEOUT).await?.error_for_status()?.bytes().await?;
    let Flagz { flags } = serde_json::from_slice(&body).map_err(|error| remote.malformed(error))?;
    Ok(flags)
}
