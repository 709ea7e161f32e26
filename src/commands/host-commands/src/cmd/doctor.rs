//! `barque doctor`, and the flags that it shares with the commands that install and reset.

use std::path::PathBuf;

use barque_install::addresses::Reach;
use barque_install::doctor::{self, NodeTarget, Roles, Target, WatchdogTest};
use barque_install::installed::Installed;
use barque_install::master::{self, Identity, Place};
use barque_install::{Error, node};
use barque_process::{err, out, outln};
use clap::{Args, ValueEnum};

use barque_client::shared::output::Output;

/// Options of `barque doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Role to check for, besides what is installed; default: both, if nothing is.
    #[arg(long, value_enum)]
    role: Option<Role>,
    /// Host name or address at which others reach this machine; default: detected.
    #[arg(long)]
    address: Option<String>,
    /// A master to measure round trip and clock skew against.
    #[arg(long, short = 's')]
    server: Option<String>,
    /// Prove the watchdog of a drained node, by letting it reset the machine.
    #[arg(long, conflicts_with_all = ["role", "address", "server", "output"])]
    test_watchdog: bool,
    /// With --test-watchdog, do not ask for confirmation.
    #[arg(long, short, requires = "test_watchdog")]
    yes: bool,
    #[command(flatten)]
    dirs: DirArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// What a machine does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Role {
    Both,
    #[value(alias = "server", alias = "control-plane")]
    Master,
    #[value(alias = "agent", alias = "worker")]
    Node,
}

impl From<Role> for Roles {
    fn from(role: Role) -> Self {
        Self { master: role != Role::Node, node: role != Role::Master }
    }
}

/// Where to look for an installation.
#[derive(Debug, Args)]
pub struct DirArgs {
    /// Directory of server.yaml; default: /etc/barque, unless --agent-dir is given.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Directory of agent.yaml; default: /etc/barque-agent, unless --dir is given.
    #[arg(long)]
    agent_dir: Option<PathBuf>,
}

impl DirArgs {
    pub fn read(&self) -> Result<Installed, Error> {
        Installed::read(self.dir.as_deref(), self.agent_dir.as_deref())
    }
}

/// Whether to check the machine first.
#[derive(Debug, Args)]
pub struct PreflightArgs {
    /// Skip the preflight checks of `barque doctor`.
    #[arg(long, env = "BARQUE_SKIP_CHECKS", value_parser = clap::builder::BoolishValueParser::new())]
    pub skip_checks: bool,
}

impl PreflightArgs {
    pub async fn master(&self, identity: &Identity, reach: Reach, place: &Place) -> Result<(), Error> {
        master::check_absent(place)?;
        self.machine(identity, reach, place).await
    }

    /// As [`Self::master`], whatever the directories hold.
    pub async fn machine(&self, identity: &Identity, reach: Reach, place: &Place) -> Result<(), Error> {
        let target = Target {
            address: Some(identity.address.clone()),
            external: reach.external,
            master: Some(place.clone()),
            ..Target::default()
        };
        if self.skip_checks { Ok(()) } else { doctor::before_writing(&target, &place.dir).await }
    }

    pub async fn node(&self, spec: &node::Spec) -> Result<(), Error> {
        node::check_absent(&spec.dir)?;
        let node = Some(NodeTarget::new(spec.data_dir.clone(), spec.logs_listen));
        let target = Target {
            address: Some(spec.identity.address.clone()),
            external: spec.reach.external,
            node,
            ..Target::default()
        };
        if self.skip_checks { Ok(()) } else { doctor::before_writing(&target, &spec.dir).await }
    }
}

/// Runs `barque doctor`.
pub async fn run(args: DoctorArgs) -> Result<(), Box<dyn std::error::Error>> {
    if args.test_watchdog {
        return test_watchdog(&args.dirs.read()?, args.yes).await;
    }
    let report =
        doctor::examine(&args.dirs.read()?, args.role.map(Roles::from), args.address, args.server.as_deref()).await?;
    if args.output == Output::Json {
        outln!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        out!("{report}");
    }
    report.failures().map_or(Ok(()), |failed| Err(format!("failed checks: {failed}").into()))
}

async fn test_watchdog(installed: &Installed, is_confirmed: bool) -> Result<(), Box<dyn std::error::Error>> {
    let test = WatchdogTest::plan(installed).await?;
    out!("{test}");
    if !is_confirmed {
        err!("Continue? [y/N] ");
        let mut reply = String::new();
        std::io::stdin().read_line(&mut reply)?;
        if !["y", "yes"].contains(&reply.trim().to_lowercase().as_str()) {
            return Err("nothing was changed; in a script, pass --yes".into());
        }
    }
    outln!("Waiting for the reset...");
    let Err(error) = test.run().await;
    Err(error.into())
}
