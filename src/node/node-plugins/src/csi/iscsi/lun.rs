//! One logical unit on this node. The other modules add the steps.

use std::path::PathBuf;

use super::disk::Disk;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::mounter::Mounter;

pub struct Lun {
    pub disk: Disk,
    /// Where the file system or the device is mounted for all Pods.
    pub staging: PathBuf,
    /// A file that exists while the staged mount relies on a reservation.
    pub marker: PathBuf,
    /// The parent of `sys`, `dev`, `etc` and `var`.
    pub root: PathBuf,
    pub mounter: Mounter,
}

impl Lun {
    pub async fn run(&self, program: &str, arguments: &[&str]) -> Result<String, Failure> {
        self.mounter.run(program, arguments).await
    }
}
