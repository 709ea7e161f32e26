//! A master's effective options, which earlier versions serve too.

use std::collections::BTreeMap;
use std::error::Error;
use std::num::ParseIntError;
use std::time::Duration;

use barque_admin::remote::Remote;
use barque_config::generations::{self, Feature};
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

/// The generation in the master's file.
pub fn defaults(flags: &Flags) -> Result<u8, ParseIntError> {
    flags.get("defaults").map_or(Ok(1), |number| number.parse())
}

/// Whether every option that records a generation from 5 on is set, on or off.
pub fn has_generation(flags: &Flags, number: u8) -> bool {
    generations::settings_through(number).all(|(option, _)| flags.contains_key(option))
}

/// Whether an option turns namespace isolation on or off. `None` leaves that to `defaults`.
pub fn chosen_isolation(flags: &Flags) -> Option<bool> {
    let lists = |option: &str| flags.get(option).is_some_and(|plugins| plugins.contains(barque_teams::PLUGIN));
    if lists("admission.enable") { Some(true) } else { lists("admission.disable").then_some(false) }
}

pub fn isolates_namespaces(flags: &Flags) -> bool {
    chosen_isolation(flags)
        .unwrap_or_else(|| defaults(flags).is_ok_and(|number| number >= Feature::NamespaceIsolation.generation()))
}
