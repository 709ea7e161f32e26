//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;

use barque_agent::options::SESSIONS_PER_CONNECTION;
use clap::{Args, Parser, Subcommand};
use serde::{Deserialize, Serialize};

use crate::config::RuntimeKind;
use crate::drill::DrillArgs;
use crate::remote::RemoteArgs;
use crate::schedule::ScheduleArgs;

/// A binary that was made to be tested says so.
const VERSION: &str = if barque_faults::is_armed() {
    concat!(env!("CARGO_PKG_VERSION"), " with faults")
} else {
    env!("CARGO_PKG_VERSION")
};

/// A highly available control plane for containers, with the Kubernetes API.
#[derive(Debug, Parser)]
#[command(name = "barque", version = VERSION, propagate_version = true)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a whole cluster on this machine: masters, agents, kubeconfig.
    Dev(DevArgs),
    /// Run one master.
    Server(Box<ServerArgs>),
    /// Run the agent of one node, or of many simulated ones.
    Agent(AgentArgs),
    /// Found a certificate authority and issue certificates from it.
    #[command(subcommand)]
    Certs(CertsCommand),
    /// Found a cluster: its authority, and its first master on this machine.
    Init(InitArgs),
    /// Let this machine join a cluster as a master.
    Join(JoinArgs),
    /// Let this machine join a cluster as a node that runs Pods.
    JoinNode(JoinNodeArgs),
    /// Look at a running cluster, and operate it.
    Cluster(ClusterArgs),
    /// Look into the scheduler's decisions: explain, replay, rebalance.
    Schedule(Box<ScheduleArgs>),
    /// Bring faults upon a running cluster, and measure what clients feel.
    Drill(DrillArgs),
    /// Make a new cluster out of a backup, on this master.
    Restore(Box<RestoreArgs>),
    /// Go on with this master alone when a majority is lost for good.
    Recover(Box<RecoverArgs>),
}

/// Options of `barque init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the first master.
    #[arg(long, env = "BARQUE_NAME", default_value = "m1")]
    pub name: String,
    /// Host name or address at which others reach this machine.
    #[arg(long)]
    pub address: String,
    /// Further names and addresses for its certificate: a load balancer's, say.
    #[arg(long, value_delimiter = ',')]
    pub also: Vec<String>,
    /// Failure zone that it stands in.
    #[arg(long, env = "BARQUE_ZONE", default_value = "")]
    pub zone: String,
    #[command(flatten)]
    pub place: PlaceArgs,
    /// What kubeconfigs name instead of this master: a load balancer, as in
    /// `https://k.example.com:6443`.
    #[arg(long)]
    pub server: Option<String>,
}

/// Where a new master keeps its files, and on which ports it listens.
#[derive(Debug, Clone, Args)]
pub struct PlaceArgs {
    /// Where certificates, keys and the configuration go.
    #[arg(long, default_value = "/etc/barque")]
    pub dir: PathBuf,
    /// Where the master keeps its data.
    #[arg(long, env = "BARQUE_DATA_DIR", default_value = "/var/lib/barque")]
    pub data_dir: PathBuf,
    /// Address and port for clients.
    #[arg(long, default_value = "0.0.0.0:6443")]
    pub api_listen: SocketAddr,
    /// Address and port for other masters and agents.
    #[arg(long, default_value = "0.0.0.0:6444")]
    pub cluster_listen: SocketAddr,
}

/// Options of `barque join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The token, from `barque cluster token create`.
    #[arg(env = "BARQUE_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,
    /// A master that is up, or a load balancer over all of them, as in
    /// `https://10.0.0.1:6443`.
    #[arg(long, short = 's')]
    pub server: String,
    /// Name of the new master.
    #[arg(long, env = "BARQUE_NAME")]
    pub name: String,
    /// Host name or address at which others reach this machine.
    #[arg(long)]
    pub address: String,
    /// Further names and addresses for its certificate.
    #[arg(long, value_delimiter = ',')]
    pub also: Vec<String>,
    /// Failure zone that it stands in.
    #[arg(long, env = "BARQUE_ZONE", default_value = "")]
    pub zone: String,
    #[command(flatten)]
    pub place: PlaceArgs,
}

/// Options of `barque join-node`.
#[derive(Debug, Args)]
pub struct JoinNodeArgs {
    /// The token, from `barque cluster token create --role node`.
    #[arg(env = "BARQUE_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,
    /// A master that is up, or a load balancer over all of them, as in
    /// `https://10.0.0.1:6443`.
    #[arg(long, short = 's')]
    pub server: String,
    /// Name of the new node.
    #[arg(long, env = "BARQUE_NAME")]
    pub name: String,
    /// Host name or address at which masters reach this machine.
    #[arg(long)]
    pub address: String,
    /// Further names and addresses for its certificate.
    #[arg(long, value_delimiter = ',')]
    pub also: Vec<String>,
    /// Failure zone that it stands in.
    #[arg(long, env = "BARQUE_ZONE")]
    pub zone: Option<String>,
    /// Where certificates, keys and the configuration go.
    #[arg(long, default_value = "/etc/barque-agent")]
    pub dir: PathBuf,
    /// Where the agent keeps its data.
    #[arg(long, env = "BARQUE_DATA_DIR", default_value = "/var/lib/barque-agent")]
    pub data_dir: PathBuf,
    /// Address and port at which masters fetch logs and reach into containers.
    #[arg(long, default_value = "0.0.0.0:10250")]
    pub logs_listen: SocketAddr,
    /// How long to wait for approval, if the token asks for it.
    #[arg(long, default_value_t = 60)]
    pub wait_minutes: u64,
}

/// Options of `barque cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// What to do.
    #[command(subcommand)]
    pub action: ClusterAction,
}

/// How an answer is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// For people.
    Text,
    /// For programs.
    Json,
}

/// What `barque cluster` does.
#[derive(Debug, Subcommand)]
pub enum ClusterAction {
    /// Looking at all masters.
    #[command(flatten)]
    See(SeeAction),
    /// What is stored.
    #[command(flatten)]
    Data(DataAction),
    /// Who the masters are.
    #[command(flatten)]
    Members(MemberAction),
}

/// Commands that ask all masters.
#[derive(Debug, Subcommand)]
pub enum SeeAction {
    /// Show what all masters do, live.
    Top(TopArgs),
    /// Show which certificates expire when.
    Certs(CertsReportArgs),
}

/// Commands about what the cluster stores.
#[derive(Debug, Subcommand)]
pub enum DataAction {
    /// Copy everything that the cluster stores into a file, while it runs.
    #[command(args_conflicts_with_subcommands = true)]
    Backup(BackupArgs),
    /// Show the versions of an object that are still known.
    History(HistoryArgs),
    /// Put a deleted object back, as a new one.
    Undelete(UndeleteArgs),
}

/// Commands about members and leadership.
#[derive(Debug, Subcommand)]
pub enum MemberAction {
    /// Show members, who leads, and how each of them is.
    Status {
        /// How to show it.
        #[arg(long, short, value_enum, default_value = "text")]
        output: Output,
    },
    /// Let another master lead.
    TransferLeader {
        /// Its name or id; without it the one that is closest to the leader.
        to: Option<String>,
    },
    /// Let the leader hand over, to whoever is closest to it.
    StepDown,
    /// Announce a member whose certificate is made by hand (`barque certs
    /// master`); `barque join` does all of it.
    Add {
        /// Its name.
        name: String,
        /// `host:port` of its cluster listener.
        #[arg(long)]
        address: String,
        /// Its failure zone.
        #[arg(long, default_value = "")]
        zone: String,
        /// `voter`, `learner` or `witness`.
        #[arg(long, default_value = "voter")]
        role: String,
    },
    /// Remove a member for good; its id is never used again.
    Remove {
        /// Its name or id.
        member: String,
        /// Even if the rest cannot go on without it.
        #[arg(long)]
        force: bool,
    },
    /// Give a learner a vote.
    Promote {
        /// Its name or id.
        member: String,
    },
    /// Make, list and delete tokens with which masters join.
    #[command(subcommand)]
    Token(TokenAction),
    /// Replace the key that encrypts what masters store. They restart one after
    /// another; run again, it goes on where it was.
    RotateKeys {
        /// Members that cannot be reached and are left out: the former key stays
        /// in the files then.
        #[arg(long, value_delimiter = ',')]
        without: Vec<String>,
    },
    /// Replace the certificate authority, in three runs of this command. Each one
    /// says what to do before the next.
    ReplaceAuthority,
    /// Tell what would survive the loss of each zone, and what would not.
    Survive {
        /// How to show it.
        #[arg(long, short, value_enum, default_value = "text")]
        output: Output,
    },
}

/// What `barque cluster token` does.
#[derive(Debug, Subcommand)]
pub enum TokenAction {
    /// Make a token and print it.
    Create {
        /// What joins with it: `voter`, `learner` or `witness` among the
        /// masters, or a `node`.
        #[arg(long, default_value = "voter")]
        role: String,
        /// Nodes: each one waits until somebody approves it.
        #[arg(long)]
        approval: bool,
        /// For how many minutes it is good.
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=10_080))]
        minutes: u64,
    },
    /// List tokens; their secrets are not kept.
    List,
    /// Delete a token.
    Delete {
        /// Its id: the part between the first two dots.
        id: String,
    },
}

/// Options of `barque cluster backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// Something other than making one.
    #[command(subcommand)]
    pub action: Option<BackupAction>,
    /// Where to write it; `-` is the standard output.
    #[arg(long, required = true)]
    pub to: Option<String>,
    /// Bytes a second at most, as in 20MiB.
    #[arg(long, value_parser = bytes)]
    pub rate: Option<u64>,
    /// File of keys to encrypt it with (see `storage.encryptionKeys`), if the
    /// cluster itself has none.
    #[arg(long)]
    pub encryption_keys: Option<PathBuf>,
}

/// What `barque cluster backup` does besides making one.
#[derive(Debug, Subcommand)]
pub enum BackupAction {
    /// Check that a backup is whole and intact.
    Verify {
        /// The file; `-` is the standard input.
        file: String,
        /// File with the key to it: also opens and counts what is in it.
        #[arg(long)]
        encryption_keys: Option<PathBuf>,
    },
}

/// Which object.
#[derive(Debug, Args)]
pub struct ObjectArgs {
    /// Its kind, as in `deployment`, `deploy` or `deployments.apps`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// Its namespace; by default the context's.
    #[arg(long, short)]
    pub namespace: Option<String>,
    /// It lies in no namespace.
    #[arg(long, conflicts_with = "namespace")]
    pub cluster_scoped: bool,
}

/// Options of `barque cluster history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Which object.
    #[command(flatten)]
    pub object: ObjectArgs,
    /// Show the object as it was at this revision, instead of the list.
    #[arg(long)]
    pub revision: Option<u64>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// Options of `barque cluster undelete`.
#[derive(Debug, Args)]
pub struct UndeleteArgs {
    /// Which object.
    #[command(flatten)]
    pub object: ObjectArgs,
    /// As it was at this revision; by default just before it was deleted.
    #[arg(long)]
    pub revision: Option<u64>,
    /// Go through everything, but write nothing.
    #[arg(long)]
    pub dry_run: bool,
}

/// Options of `barque restore`. The configuration says which master this is,
/// who the others are, where the data go and how they are encrypted.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup; `-` is the standard input.
    #[arg(long)]
    pub from: String,
    /// File with the key to the backup; by default `storage.encryptionKeys`.
    #[arg(long)]
    pub backup_keys: Option<PathBuf>,
    /// Set data that are in the data directory aside.
    #[arg(long)]
    pub set_aside: bool,
    /// Go on although masters of this cluster run: they will give way.
    #[arg(long)]
    pub force: bool,
    /// The master's configuration.
    #[command(flatten)]
    pub server: ServerArgs,
}

/// Options of `barque recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Only tell what this master has.
    #[arg(long)]
    pub dry_run: bool,
    /// Only list what this master had stored after a revision when it found the
    /// recovered group and set its data aside: what that group may lack. The
    /// master may run.
    #[arg(long, value_name = "REVISION", conflicts_with_all = ["dry_run", "survivors", "force"])]
    pub lost_after: Option<u64>,
    /// List them as events of a watch, with the objects.
    #[arg(long, requires = "lost_after")]
    pub json: bool,
    /// Members that stay in the group, by name; by default all. They vote
    /// again when they have caught up.
    #[arg(long, value_delimiter = ',')]
    pub survivors: Option<Vec<String>>,
    /// Go on although masters of this cluster run: they will give way.
    #[arg(long)]
    pub force: bool,
    /// The master's configuration.
    #[command(flatten)]
    pub server: ServerArgs,
}

/// A number of bytes: `1048576`, `500K`, `20MiB`, `1G`.
fn bytes(text: &str) -> Result<u64, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let shift = match unit.trim().to_ascii_lowercase().trim_end_matches("ib").trim_end_matches('b') {
        "" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        _ => return Err(format!("{unit:?} is not one of KiB, MiB, GiB")),
    };
    let number: u64 = number.parse().map_err(|_| format!("{text:?} does not begin with a number"))?;
    number.checked_mul(1 << shift).filter(|bytes| *bytes > 0).ok_or_else(|| format!("{text:?} makes no sense"))
}

/// Options of `barque dev`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DevArgs {
    /// Something other than starting.
    #[command(subcommand)]
    pub action: Option<DevAction>,
    /// Where everything is kept.
    #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
    pub dir: PathBuf,
    /// Number of masters.
    #[arg(long, env = "BARQUE_DEV_MASTERS", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub masters: u16,
    /// Number of learners beside them: they serve reads and watches and have no
    /// vote.
    #[arg(long, env = "BARQUE_DEV_LEARNERS", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=4))]
    pub learners: u16,
    /// Number of witnesses beside them: they vote and keep no objects.
    #[arg(long, env = "BARQUE_DEV_WITNESSES", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=2))]
    pub witnesses: u16,
    /// Zones of the masters in turn, then of learners and witnesses; and of the
    /// nodes in turn.
    #[arg(long, env = "BARQUE_DEV_ZONES", value_delimiter = ',')]
    pub zones: Vec<String>,
    /// Number of agents on the local Docker engine.
    #[arg(long, env = "BARQUE_DEV_AGENTS", default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=16))]
    pub agents: u16,
    /// Number of simulated nodes, all in one further process, or in one for each
    /// zone.
    #[arg(long, env = "BARQUE_DEV_SIMULATED_NODES", default_value_t = 0)]
    pub simulated_nodes: u32,
    /// Pods that each simulated node takes.
    #[arg(long, env = "BARQUE_DEV_SIMULATED_MAX_PODS", default_value_t = 110)]
    pub simulated_max_pods: u32,
    /// Simulated nodes that share a connection to the leader; real ones have their own.
    #[arg(
        long,
        env = "BARQUE_DEV_SIMULATED_SHARING",
        default_value_t = SESSIONS_PER_CONNECTION,
        value_parser = clap::value_parser!(u16).range(1..=i64::from(SESSIONS_PER_CONNECTION))
    )]
    pub simulated_sharing: u16,
    /// First of the ports to use: one that goes over all masters, then one
    /// for clients of each master, then one for peers and agents of each.
    #[arg(long, env = "BARQUE_DEV_BASE_PORT", default_value_t = 6443)]
    pub base_port: u16,
    /// Forget an earlier cluster in the directory.
    #[arg(long)]
    pub fresh: bool,
    /// Settings for each of the masters (see docs/configuration.md).
    #[arg(long, env = "BARQUE_DEV_CONFIG")]
    pub config: Option<PathBuf>,
    /// Give each master a network of its own, so that its cable can be pulled:
    /// `barque dev unplug m1`. As root, with iproute2.
    #[arg(long)]
    pub isolated: bool,
    /// Run this shell command as soon as the cluster is ready, with its
    /// KUBECONFIG and BARQUE_DEV_DIR, and stop everything when it ends.
    #[arg(long)]
    pub run: Option<String>,
}

/// What `barque dev` does besides starting.
#[derive(Debug, Subcommand)]
pub enum DevAction {
    /// Start a dead master or agent of a running `barque dev` again.
    Restart {
        /// Its name, as in cluster.json.
        name: String,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Pull the cable of masters: they reach each other, nothing else reaches
    /// them, and nobody is told.
    Unplug {
        /// Their names, as in cluster.json.
        #[arg(required = true)]
        names: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
    /// Put the cables of masters back.
    Plug {
        /// Their names, as in cluster.json.
        #[arg(required = true)]
        names: Vec<String>,
        /// The directory of the running cluster.
        #[arg(long, env = "BARQUE_DEV_DIR", default_value = ".barque")]
        dir: PathBuf,
    },
}

/// Options of `barque cluster certs`.
#[derive(Debug, Args)]
pub struct CertsReportArgs {
    /// URLs of the masters; by default they are found.
    #[arg(long, value_delimiter = ',')]
    pub masters: Vec<String>,
    /// For programs.
    #[arg(long)]
    pub json: bool,
}

/// Options of `barque cluster top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// URLs of the masters; by default they are found: the servers of the
    /// kubeconfig's contexts and the addresses that masters announce.
    #[arg(long, value_delimiter = ',')]
    pub masters: Vec<String>,
    /// Seconds between two looks.
    #[arg(long, default_value_t = 2.0)]
    pub interval: f64,
    /// Show one table and end.
    #[arg(long)]
    pub once: bool,
}

/// Options of `barque server`.
#[derive(Debug, Args)]
pub struct ServerArgs {
    /// Configuration file (samples: cluster-configs/).
    #[arg(long, env = "BARQUE_CONFIG")]
    pub config: PathBuf,
    /// Only check the configuration.
    #[arg(long)]
    pub check: bool,
    /// Overrides `id` and `name`: which of the members this one is.
    #[arg(long, env = "BARQUE_MEMBER")]
    pub member: Option<String>,
    /// Overrides `dataDir`.
    #[arg(long, env = "BARQUE_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Overrides `zone`.
    #[arg(long, env = "BARQUE_ZONE")]
    pub zone: Option<String>,
    /// Overrides `api.listen`.
    #[arg(long, env = "BARQUE_API_LISTEN")]
    pub api_listen: Option<SocketAddr>,
    /// Overrides `cluster.listen`.
    #[arg(long, env = "BARQUE_CLUSTER_LISTEN")]
    pub cluster_listen: Option<SocketAddr>,
    /// Overrides `cluster.advertise`.
    #[arg(long, env = "BARQUE_CLUSTER_ADVERTISE")]
    pub cluster_advertise: Option<String>,
    /// Overrides the address of a member, as in `m1=10.0.0.1:6444`.
    #[arg(long, env = "BARQUE_MEMBER_ADDRESSES", value_delimiter = ',')]
    pub member_address: Vec<String>,
    /// Overrides `tls.ca`.
    #[arg(long, env = "BARQUE_TLS_CA")]
    pub tls_ca: Option<PathBuf>,
    /// Overrides `tls.certificate`.
    #[arg(long, env = "BARQUE_TLS_CERTIFICATE")]
    pub tls_certificate: Option<PathBuf>,
    /// Overrides `tls.key`.
    #[arg(long, env = "BARQUE_TLS_KEY")]
    pub tls_key: Option<PathBuf>,
    /// Overrides `auth.tokenFile`.
    #[arg(long, env = "BARQUE_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// Overrides `duties`.
    #[arg(long, env = "BARQUE_DUTIES", value_delimiter = ',', allow_hyphen_values = true)]
    pub duties: Option<Vec<String>>,
    /// Overrides `log.level`.
    #[arg(long, env = "BARQUE_LOG")]
    pub log_level: Option<String>,
    /// Overrides `log.json`.
    #[arg(long, env = "BARQUE_LOG_JSON")]
    pub log_json: Option<bool>,
    /// Overrides any other option, as in `timings.nodeGraceMs=5000`.
    #[arg(long, env = "BARQUE_SET", value_delimiter = ',')]
    pub set: Vec<String>,
}

/// Options of `barque agent`.
#[derive(Debug, Args)]
pub struct AgentArgs {
    /// Configuration file (sample: cluster-configs/agent.yaml).
    #[arg(long, env = "BARQUE_CONFIG")]
    pub config: PathBuf,
    /// Overrides `runtime`.
    #[arg(long, env = "BARQUE_RUNTIME")]
    pub runtime: Option<RuntimeKind>,
    /// Overrides `simulated.count`.
    #[arg(long, env = "BARQUE_SIMULATED_COUNT")]
    pub count: Option<u32>,
    /// Overrides any other option, as in `simulated.crashRate=0.1`.
    #[arg(long, env = "BARQUE_SET", value_delimiter = ',')]
    pub set: Vec<String>,
}

/// A step of replacing the authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum AuthorityStep {
    /// Make the next authority, and trust both.
    Prepare,
    /// Let the next authority sign.
    Switch,
    /// Trust the new authority alone.
    Finish,
}

/// What `barque certs` does.
#[derive(Debug, Subcommand)]
pub enum CertsCommand {
    /// Found an authority in a directory, unless there is one.
    Init {
        /// The directory.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Replace the authority in three steps, between which both are trusted.
    Authority {
        /// The authority's directory.
        #[arg(long)]
        dir: PathBuf,
        /// Which step; see docs/operations.md for what to do in between.
        #[arg(value_enum)]
        step: AuthorityStep,
    },
    /// Issue a master's certificate.
    Master {
        /// The authority's directory; the files are written there.
        #[arg(long)]
        dir: PathBuf,
        /// The master's id.
        #[arg(long)]
        id: u64,
        /// Names and addresses under which it is reached.
        #[arg(long, value_delimiter = ',', required = true)]
        address: Vec<String>,
    },
    /// Issue the certificate of a node's agent.
    Node {
        /// The authority's directory; the files are written there.
        #[arg(long)]
        dir: PathBuf,
        /// The node's name.
        #[arg(long)]
        name: String,
        /// Addresses under which masters reach it.
        #[arg(long, value_delimiter = ',', required = true)]
        address: Vec<String>,
        /// Let it pose as the simulated nodes `<name>-<n>` instead.
        #[arg(long)]
        group: bool,
    },
    /// Issue the certificate with which masters vouch for their users towards
    /// extension API servers.
    FrontProxy {
        /// The directory of an authority of its own, not the cluster's; the
        /// files are written there.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Write a kubeconfig for an administrator.
    Kubeconfig {
        /// The authority's directory.
        #[arg(long)]
        dir: PathBuf,
        /// URL of a master or of a load balancer over all of them.
        #[arg(long)]
        server: String,
        /// Where to write it.
        #[arg(long, default_value = "kubeconfig")]
        output: PathBuf,
    },
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::CommandFactory;
    use clap::error::ErrorKind::{ArgumentConflict, DisplayHelp, DisplayVersion, InvalidSubcommand, UnknownArgument};

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    /// Commands in a document: those of its examples, and those that its sentences
    /// name.
    fn commands(text: &str) -> [Vec<String>; 2] {
        let (mut examples, mut sentences, mut is_example) = (Vec::new(), String::new(), false);
        for line in text.lines() {
            if line.trim_start().starts_with("```") {
                is_example = !is_example;
            } else if is_example {
                // What may be left out stands in brackets.
                let line = line.split(" #").next().unwrap_or_default().replace(['[', ']'], "");
                examples.extend(line.split('|').map(|part| part.trim().to_owned()));
            } else {
                sentences.push_str(line);
                sentences.push(' ');
            }
        }
        let named = sentences.split('`').skip(1).step_by(2).map(ToOwned::to_owned).collect();
        [examples, named].map(|mut found| {
            found.retain(|command: &String| command.starts_with("barque ") && !command.contains("..."));
            found
        })
    }

    /// Keeps out documents that send people to commands that there are not.
    #[test]
    fn commands_in_documents_are_understood() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let directories = ["docs", "cluster-configs", "cluster-configs/monitoring"];
        let files = directories.iter().flat_map(|directory| std::fs::read_dir(root.join(directory)).unwrap().flatten());
        let mut understood = 0;
        for path in files.map(|entry| entry.path()).filter(|path| path.is_file()) {
            let [examples, named] = commands(&std::fs::read_to_string(&path).unwrap());
            let whole = examples.iter().map(|command| (command, true));
            for (command, is_whole) in whole.chain(named.iter().map(|command| (command, false))) {
                // Comments go on in the next line.
                let words = command.split_whitespace().filter(|word| *word != "#");
                let kind = Cli::try_parse_from(words).map_err(|error| error.kind());
                let is_right = match kind {
                    Ok(_) | Err(DisplayHelp | DisplayVersion) => true,
                    Err(UnknownArgument | InvalidSubcommand | ArgumentConflict) => false,
                    // A sentence may name a command without all that it needs.
                    Err(_) => !is_whole,
                };
                assert!(is_right, "{}: `{command}`: {:?}", path.display(), kind.err());
                understood += 1;
            }
        }
        assert!(understood > 80, "only {understood} commands were found");
    }

    #[test]
    fn rates_have_units() {
        for (text, expected) in
            [("1", 1), ("500K", 500 << 10), ("20MiB", 20 << 20), ("20mb", 20 << 20), ("2 G", 2 << 30), ("7B", 7)]
        {
            assert_eq!(bytes(text), Ok(expected), "{text}");
        }
        for text in ["", "x", "MiB", "1T", "0", "99999999999G"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn making_and_checking_backups_are_told_apart() {
        let parse = |args: &[&str]| Cli::try_parse_from([&["barque", "cluster"], args].concat());
        assert!(parse(&["backup", "--to", "f"]).is_ok());
        assert!(parse(&["backup", "verify", "f"]).is_ok());
        assert!(parse(&["backup"]).is_err(), "a backup goes somewhere");
        assert!(parse(&["history", "cm", "a", "-n", "b", "--kubeconfig", "k"]).is_ok());
        assert!(parse(&["undelete", "cm", "a", "--revision", "7"]).is_ok());
    }
}
