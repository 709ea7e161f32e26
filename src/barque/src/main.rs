//! The one binary: `main` composes and nothing else.

mod cli;
mod cmd;
mod logging;

use std::error::Error;
use std::process::ExitCode;

use barque_devtools::{dev, drill};
use barque_pki::tls;
use barque_process::errors;
use clap::Parser;

use crate::cli::{Cli, Command};
use crate::cmd::{agent, certs, cluster, dns_server, init, join, join_node, recovery, schedule, server};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("barque: {}", errors::chain(&*error));
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> Result<(), Box<dyn Error>> {
    tls::install_provider();
    match cli.command {
        Command::Dev(args) => Ok(runtime()?.block_on(dev::run(args))?),
        Command::Server(args) => server::run(&args),
        Command::Agent(args) => {
            let config = agent::configuration(&args)?;
            logging::install(&config.log)?;
            Ok(runtime()?.block_on(agent::run(config))?)
        }
        Command::DnsServer(args) => dns_server::run(&args),
        Command::Certs(command) => Ok(certs::run(command)?),
        Command::Init(args) => Ok(runtime()?.block_on(init::run(&args))?),
        Command::Join(args) => Ok(runtime()?.block_on(join::run(args))?),
        Command::JoinNode(args) => Ok(runtime()?.block_on(join_node::run(args))?),
        Command::Schedule(args) => Ok(runtime()?.block_on(schedule::run(*args))?),
        Command::Drill(args) => Ok(runtime()?.block_on(drill::run(args))?),
        Command::Cluster(args) => runtime()?.block_on(cluster::run(args)),
        Command::Restore(args) => Ok(runtime()?.block_on(recovery::restore(*args))?),
        Command::Recover(args) => Ok(runtime()?.block_on(recovery::recover(*args))?),
    }
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()
}
