//! The one binary: `main` composes and nothing else. Outside Linux, and with `--cfg barque_client`, it is the client.

use std::process::ExitCode;

#[cfg(all(feature = "jemalloc", target_os = "linux", not(barque_client)))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[cfg(all(target_os = "linux", not(barque_client)))]
fn main() -> ExitCode {
    // A binary that was made to be tested says so.
    let version = if barque_faults::is_armed() {
        concat!(env!("BARQUE_VERSION"), " with faults")
    } else {
        env!("BARQUE_VERSION")
    };
    barque_client::main::<barque_host_commands::Command>(version)
}

#[cfg(any(not(target_os = "linux"), barque_client))]
fn main() -> ExitCode {
    barque_client::main::<barque_client::ClientCommand>(concat!(env!("BARQUE_VERSION"), " client"))
}
