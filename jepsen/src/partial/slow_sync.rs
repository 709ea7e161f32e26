//! Slow syncs on test hosts, by a preloaded library. It needs no device mapper, and works with released binaries.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use barque_chaos::{Machines, Program};
use barque_tests::hosts::Hosts;
use barque_tests::process;
use barque_tests::wait::DEADLINE;

use crate::failure::Harness;

const LIBRARY: &str = "slow_sync.so";
/// Its length is the delay in milliseconds. Each host has its own `/run`.
const DELAY_FILE: &str = "/run/sync-delay";

/// Compiles the library into a directory, and returns the environment variable that loads it.
pub async fn build(directory: &Path) -> Harness<(&'static str, &'static str)> {
    let library = directory.canonicalize()?.join(LIBRARY);
    let mut compiler = Command::new("cc");
    compiler.arg(format!("-DDELAY_FILE=\"{DELAY_FILE}\"")).args(["-shared", "-fPIC", "-xc", "-", "-o"]).arg(&library);
    let output = process::run(compiler.into(), include_bytes!("slow_sync.c"), DEADLINE).await?;
    if !output.status.success() {
        return Err(format!("cannot compile {LIBRARY}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let path: &'static str = library.display().to_string().leak();
    Ok(("LD_PRELOAD", path))
}

/// Delays each sync of every master and agent. 0 ends that.
pub fn set_delay(hosts: &Hosts, delay_ms: u64) -> Harness<()> {
    for host in hosts.bed().names() {
        File::create(hosts.bed().host(host)?.path(DELAY_FILE))?.set_len(delay_ms)?;
    }
    Ok(())
}

/// Fails if a master or agent would not feel the delay.
pub fn check_loaded(hosts: &Hosts) -> Harness<()> {
    for host in hosts.bed().names() {
        for pid in hosts.pids(host, Program::Barque)? {
            if !std::fs::read_to_string(format!("/proc/{pid}/maps"))?.contains(LIBRARY) {
                return Err(format!("{LIBRARY} is not loaded on {host}; is barque linked statically?").into());
            }
        }
    }
    Ok(())
}
