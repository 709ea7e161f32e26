//! `barque dev power-off` and `power-on`, as the running `barque dev` executes them.

use tokio::sync::Mutex;

use super::layout::Layout;
use super::process::Processes;
use super::{DevError, hosts};

/// Cuts a host's power, or boots it and starts its members. Blocks.
pub fn switch(layout: &Layout, processes: &Mutex<Processes>, name: &str, on: bool) -> Result<(), DevError> {
    let bed =
        layout.bed.as_ref().ok_or_else(|| DevError::Refused("the cluster was started without --hosts".to_owned()))?;
    let host = hosts::find(&layout.hosts, name)?;
    if !on {
        host.set_pid(None);
        return Ok(bed.power_off(name)?);
    }
    bed.boot(name)?;
    host.set_pid(Some(bed.host(name)?.pid()));
    for member in layout.members.iter().filter(|member| member.host.as_ref().is_some_and(|host| host.name == name)) {
        processes.blocking_lock().start_after_boot(member)?;
    }
    Ok(())
}
