//! What slows a master down without making it unfit, as a header of its description.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tonic::metadata::MetadataMap;

const HEADER: &str = "barque-pressure";

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Pressure {
    /// The longest of its recent syncs and its write in progress.
    pub peak_sync: Duration,
    pub short_of_cpu: bool,
}

impl Pressure {
    pub fn read(headers: &MetadataMap) -> Option<Self> {
        serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()
    }

    pub fn write(self, headers: &mut MetadataMap) {
        headers.insert(HEADER, serde_json::json!(self).to_string().parse().expect("the names are ASCII"));
    }
}
