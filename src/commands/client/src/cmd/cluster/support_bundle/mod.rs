//! `barque cluster support-bundle`: one archive for a bug report. What cannot be collected is listed, and is no error.

mod bundle;
mod masters;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_admin::paths::{MASTER_CONFIG, MASTER_DIR, NODE_CONFIG, NODE_DIR};
use barque_admin::remote::RemoteArgs;
use barque_api::world::{World, format_time};
use barque_process::errors::chain;
use barque_process::files::FileError;
use barque_support::{Archive, Role, collect_local};
use clap::Args;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use self::bundle::{Bundle, Missing};
use self::masters::Masters;
use super::ttl;
use crate::cmd::output::Output;

/// Options of `barque cluster support-bundle`.
#[derive(Debug, Args)]
pub struct SupportBundleArgs {
    /// Archive to create; default: barque-support-TIME.tar.gz.
    file: Option<PathBuf>,
    /// How far the logs go back, such as 30m, 2h or 7d.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = period)]
    since: Duration,
    /// Collect from this node only, and from all masters; can be repeated.
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
    /// Directory of this machine's server.yaml, for when a service does not respond.
    #[arg(long, default_value = MASTER_DIR)]
    dir: PathBuf,
    /// Directory of this machine's agent.yaml, likewise.
    #[arg(long, default_value = NODE_DIR)]
    agent_dir: PathBuf,
}

fn period(text: &str) -> Result<Duration, &'static str> {
    let seconds = ttl::minutes(text).filter(|minutes| *minutes > 0).and_then(|minutes| minutes.checked_mul(60));
    seconds.map(Duration::from_secs).ok_or("expected whole minutes, such as 30m, 2h or 7d")
}

pub async fn run(args: SupportBundleArgs, remote: RemoteArgs, output: Output) -> Result<(), Box<dyn Error>> {
    let time = format_time(World::system().now()).replace([':', '-'], "");
    let path = args.file.clone().unwrap_or_else(|| format!("barque-support-{time}.tar.gz").into());
    let interrupt = CancellationToken::new();
    barque_process::shutdown::on_signal(&interrupt)?;
    let written = interrupt.run_until_cancelled(write(&path, &args, &remote, output)).await;
    let written = written.ok_or("interrupted; no file was written")?;
    let missing = written.map_err(|source| FileError { action: "write", path: path.clone(), source })?;
    let mut lines: Vec<String> = missing.iter().map(|(what, why)| format!("  {what}: {why}")).collect();
    if !lines.is_empty() {
        lines.insert(0, "Missing or incomplete:".to_owned());
    }
    lines.push(format!("Wrote {}. It holds names and addresses: look through it before you share it.", path.display()));
    output.print(&json!({"file": path.to_string_lossy(), "missing": missing}), lines.join("\n"));
    Ok(())
}

async fn write(path: &Path, args: &SupportBundleArgs, remote: &RemoteArgs, output: Output) -> io::Result<Missing> {
    let mut bundle = Bundle::new(Archive::create(path)?, args.since);
    let mut local = vec![
        ("master", Role::Master, args.dir.join(MASTER_CONFIG)),
        ("node", Role::Node, args.agent_dir.join(NODE_CONFIG)),
    ];
    // If this user may not look, `barque doctor` says so.
    local.retain(|(.., config)| config.try_exists().unwrap_or(true));
    output.note("Reading the cluster's state...");
    match Masters::find(remote).await {
        Ok(masters) => {
            let all = bundle.add_cluster(&masters).await?;
            let nodes = if args.nodes.is_empty() { all } else { args.nodes.iter().cloned().collect() };
            output.note("Collecting from the machines...");
            if bundle.add_machines(&masters, &nodes).await? {
                local.clear();
            }
        }
        Err(error) => {
            for directory in ["cluster", "masters", "nodes"] {
                bundle.miss(&[directory], chain(&error));
            }
            if local.is_empty() {
                bundle.miss(&["local"], "Barque is not installed here; run this command on a master or node");
            }
        }
    }
    for (name, role, config) in local {
        bundle.add_parts("local", name, collect_local(role, &config, args.since).await)?;
    }
    bundle.finish(&args.nodes)
}
