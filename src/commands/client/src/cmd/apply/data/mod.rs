//! The data that a Compose project had before the cluster: where it is, and how it gets into new claims.
//!
//! A claim is created as [`UNFINISHED`], and stays so until the apply that it was filled for has taken over. A later
//! command refuses such a claim: it may be half filled, or lack what the original has written since.

pub mod error;
pub mod originals;
pub mod placement;
pub mod plain;
pub mod transfers;

use barque_api::validation::Fields as _;
use barque_compose::{COPIED, Volumes};
use serde_json::Value;

use crate::cmd::files::ProjectDirectory;
use crate::cmd::release::cluster::Cluster;
use crate::cmd::remedy::Remedy;

/// Values of [`COPIED`].
pub const UNFINISHED: &str = "unfinished";
pub const FINISHED: &str = "true";
/// With `--waive`, lets a plain apply ignore the project's earlier data.
pub const WAIVER: &str = "move-in";

/// What the last conversion has found.
#[derive(Default)]
pub struct Data {
    /// Empty for a deployed project that gets no new claim.
    pub volumes: Volumes,
    /// The namespace's, as they are stored.
    pub claims: Vec<Value>,
    /// The cluster has a workload of the project.
    pub is_deployed: bool,
}

/// A converted project, and the cluster that it goes to.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub cluster: &'a Cluster,
    pub namespace: &'a str,
    pub objects: &'a [Value],
    pub data: &'a Data,
    pub directory: &'a ProjectDirectory,
}

impl Data {
    pub fn stored(&self, claim: &str) -> Option<&Value> {
        self.claims.iter().find(|stored| name(stored) == claim)
    }
}

pub fn name(object: &Value) -> &str {
    object["metadata"].text("name")
}

pub fn is_claim(object: &Value) -> bool {
    object["kind"] == "PersistentVolumeClaim"
}

pub fn state(claim: &Value) -> &str {
    claim["metadata"]["annotations"].text(COPIED)
}

/// The command that deletes these claims.
pub fn deletion(cluster: &Cluster, namespace: &str, claims: &[&str]) -> String {
    format!("{} {}", cluster.command(&Remedy::new("kubectl -n {} delete pvc", &[namespace])), claims.join(" "))
}
