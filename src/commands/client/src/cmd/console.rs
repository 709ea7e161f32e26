//! `barque console`.

use barque_admin::remote::RemoteArgs;
use clap::Args;

use crate::console::ConsoleError;

/// Arguments of `barque console`.
#[derive(Debug, Args)]
pub struct ConsoleArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    /// Port on 127.0.0.1; 0 picks a free one.
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// Print the link without starting a browser.
    #[arg(long)]
    no_browser: bool,
}

/// Serves the console until interrupted.
pub async fn run(args: ConsoleArgs) -> Result<(), ConsoleError> {
    crate::console::run(&args.remote, args.port, !args.no_browser).await
}
