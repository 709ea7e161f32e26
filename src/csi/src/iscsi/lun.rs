//! One logical unit on this node. The other modules add the steps.

use std::path::PathBuf;
use std::sync::Arc;

use super::disk::Disk;
use super::failure::Failure;
use super::system::{self, Runner};

pub struct Lun {
    pub disk: Disk,
    /// Pods get the device, not a file system.
    pub block: bool,
    /// Where the file system or the device is mounted for all Pods.
    pub staging: PathBuf,
    /// A file that exists while the staged mount relies on a reservation.
    pub marker: PathBuf,
    /// The parent of `sys`, `dev`, `etc` and `var`.
    pub root: PathBuf,
    pub runner: Arc<dyn Runner>,
}

impl Lun {
    pub async fn run(&self, program: &str, arguments: &[&str]) -> Result<String, Failure> {
        system::run(&*self.runner, program, arguments, system::TIMEOUT).await
    }
}
