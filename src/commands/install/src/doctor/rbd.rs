//! Whether a node that has Ceph's client can map images.

use std::path::Path;

use barque_admin::checks::Finding;

use crate::program::{ProgramError, run};

const CHECK: &str = "rbd";

/// `None` without the program `rbd`.
pub(super) async fn check() -> Option<Finding> {
    run("rbd", &["--version"]).await.ok()?;
    if Path::new("/sys/bus/rbd").exists() {
        return Some(Finding::ok(CHECK, "rbd is installed, and the kernel module is loaded"));
    }
    Some(match run("modprobe", &["--dry-run", "rbd"]).await {
        Ok(_) => Finding::ok(CHECK, "rbd and the kernel module are installed"),
        Err(ProgramError::Run(..)) => Finding::ok(CHECK, "rbd is installed; the kernel module was not checked"),
        Err(ProgramError::Failed(..)) => Finding::warn(
            CHECK,
            "the kernel has no rbd module, so Ceph RBD volumes cannot be mounted here",
            "install the kernel's extra modules and run `modprobe rbd`",
        ),
    })
}
