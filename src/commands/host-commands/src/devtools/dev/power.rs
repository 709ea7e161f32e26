//! `barque dev power-off` and `power-on`, as the running `barque dev` executes them, and the
//! reboot of a host that its watchdog has reset.

use std::sync::Arc;
use std::time::Duration;

use barque_process::{errln, errors, outln};
use tokio::sync::Mutex;

use super::layout::Layout;
use super::process::Processes;
use super::{DevError, hosts};

/// Between two looks at the watchdogs.
const POLL: Duration = Duration::from_millis(250);

/// Boots each host that its watchdog powers off. Never returns.
pub async fn reboot_after_resets(layout: &Arc<Layout>, processes: &Arc<Mutex<Processes>>) {
    let Some(bed) = &layout.bed else { return std::future::pending().await };
    let mut handled = vec![0; layout.hosts.len()];
    loop {
        tokio::time::sleep(POLL).await;
        for (host, handled) in layout.hosts.iter().zip(&mut handled) {
            let resets = bed.watchdog(&host.name).map_or(0, |status| status.resets);
            if std::mem::replace(handled, resets) == resets {
                continue;
            }
            outln!("{} was reset by its watchdog; booting it", host.name);
            host.set_pid(None);
            let (layout, processes, name) = (Arc::clone(layout), Arc::clone(processes), host.name.clone());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || switch(&layout, &processes, &name, true)).await
            {
                errln!("cannot boot {}: {}", host.name, errors::chain(&error));
            }
        }
    }
}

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
