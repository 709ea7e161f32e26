//! A master's effective options, as its `/flagz` shows them.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use barque_admin::remote::Remote;
use serde::Deserialize;
use tokio_tungstenite::tungstenite::http;

const TYPE: &str = "application/json;as=Flagz;g=config.k8s.io;v=v1beta1";
const TIMEOUT: Duration = Duration::from_secs(30);

/// The options that have a value, by the names that `--set` takes. A list is JSON.
#[derive(Debug, Default, Deserialize)]
pub struct Flags {
    flags: BTreeMap<String, String>,
}

impl Flags {
    /// Asks the master that responded last.
    pub async fn read(remote: &Remote) -> Result<Self, Box<dyn Error>> {
        let url = format!("{}/flagz", remote.responder().trim_end_matches('/'));
        let request = http::Request::get(url).header("accept", TYPE).body(Vec::new())?;
        let body = remote.forward(request, TIMEOUT).await?.error_for_status()?.bytes().await?;
        Ok(serde_json::from_slice(&body).map_err(|error| remote.malformed(error))?)
    }

    /// Empty if the option is unset.
    pub fn get(&self, option: &str) -> &str {
        self.flags.get(option).map_or("", String::as_str)
    }

    /// An empty list counts as unset.
    pub fn is_unset(&self, option: &str) -> bool {
        matches!(self.get(option), "" | "[]")
    }

    pub fn is_true(&self, option: &str) -> bool {
        self.get(option) == "true"
    }

    pub fn has_section(&self, section: &str) -> bool {
        self.flags.keys().any(|option| option.split('.').next() == Some(section))
    }

    /// The generation of defaults in the file of a master of 0.6.0, which decides what its unset options mean.
    pub fn defaults(&self) -> u8 {
        self.get("defaults").parse().unwrap_or(1)
    }

    /// These options with others. An empty value unsets one.
    #[cfg(test)]
    pub fn with(mut self, assignments: &str) -> Self {
        for assignment in assignments.split_whitespace() {
            match assignment.split_once('=').unwrap() {
                (option, "") => self.flags.remove(option),
                (option, value) => self.flags.insert(option.to_owned(), value.to_owned()),
            };
        }
        self
    }
}
