//! The one binary: `main` composes and nothing else.

mod access;
mod admission;
mod agent;
mod aggregation;
mod announce;
mod asked;
mod backup;
mod certificates;
mod certs;
mod cli;
mod clients;
mod cluster;
mod cluster_port;
mod config;
mod dev;
mod drill;
mod duties;
mod expiry;
mod files;
mod found;
mod inspect;
mod join;
mod join_node;
mod kubeconfig;
mod leadership;
mod logging;
mod masters;
mod metrics;
mod nodes;
mod operate;
mod otlp;
mod outside;
mod overrides;
mod parent;
mod pidfile;
mod pki;
mod readiness;
mod recovery;
mod reload;
mod remote;
mod renewals;
mod schedule;
mod server;
mod sessions;
mod shutdown;
mod signers;
mod threads;
mod tls;
mod tokens;
mod top;
mod trust;
mod usage;
mod witness;

use std::error::Error;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;

use clap::Parser;

use crate::cli::{Cli, ClusterAction, ClusterArgs, Command, SeeAction};
use crate::server::ServerError;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("barque: {}", logging::chain(&*error));
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> Result<(), Box<dyn Error>> {
    tls::install_provider();
    match cli.command {
        Command::Dev(args) => Ok(runtime()?.block_on(dev::run(args))?),
        Command::Server(args) => {
            let config = overrides::server(&args)?;
            if args.check {
                println!("ok");
                return Ok(());
            }
            logging::install(&config.log)?;
            match server::runtime()?.block_on(server::run(config)) {
                // Begin again; if there is a later epoch, as part of it.
                Err(ServerError::Superseded(_) | ServerError::Restart) => Err(restart().into()),
                ended => Ok(ended?),
            }
        }
        Command::Agent(args) => {
            let config = overrides::agent(&args)?;
            logging::install(&config.log)?;
            Ok(runtime()?.block_on(agent::run(config))?)
        }
        Command::Certs(command) => Ok(certs::run(command)?),
        Command::Init(args) => Ok(found::run(&args)?),
        Command::Join(args) => Ok(runtime()?.block_on(join::run(args))?),
        Command::JoinNode(args) => Ok(runtime()?.block_on(join_node::run(args))?),
        Command::Schedule(args) => Ok(runtime()?.block_on(schedule::run(*args))?),
        Command::Drill(args) => Ok(runtime()?.block_on(drill::run(args))?),
        Command::Cluster(ClusterArgs { remote, action }) => match action {
            ClusterAction::See(SeeAction::Top(args)) => Ok(runtime()?.block_on(top::run(args, remote))?),
            ClusterAction::See(SeeAction::Certs(args)) => Ok(runtime()?.block_on(expiry::run(args, remote))?),
            ClusterAction::Data(action) => Ok(runtime()?.block_on(backup::command::run(remote, action))?),
            ClusterAction::Members(action) => Ok(runtime()?.block_on(operate::run(remote, action))?),
        },
        Command::Restore(args) => Ok(runtime()?.block_on(recovery::restore(*args))?),
        Command::Recover(args) => Ok(runtime()?.block_on(recovery::recover(*args))?),
    }
}

/// Puts a new process in the place of this one, with the same arguments. Only
/// returns when that fails.
fn restart() -> std::io::Error {
    match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()
}
