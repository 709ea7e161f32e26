//! `barque cluster upgrade`: moves all masters and agents to another binary, one at a time.
//!
//! The command keeps no state. It derives what is left from the services' reports, so running
//! it again resumes. `barque_upgrade` explains what happens on each machine.

mod api;
mod error;
mod plan;
mod restart;

use std::io::Read as _;
use std::path::{Path, PathBuf};

use barque_admin::call::CallError;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::status::ClusterStatus;
use barque_upgrade::{Action, CHUNK_BYTES, Digest, MAX_BINARY_BYTES, Report};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use self::api::Api;
pub use self::error::UpgradeError;
use self::plan::{Goal, Kind, Method, Service, Step};
use crate::Reporter;

/// Services that are inspected at once, and that get the binary at once.
const PARALLEL_CHECKS: usize = 16;
const PARALLEL_UPLOADS: usize = 4;

/// What to do. The fields are the flags of `barque cluster upgrade`.
#[derive(Debug)]
#[allow(missing_docs, reason = "the command's help describes them")]
pub struct Options {
    pub binary: Option<PathBuf>,
    pub sha256: Option<Digest>,
    pub abort: bool,
    pub skip: Vec<String>,
    pub skip_backup: bool,
    pub timeout: u32,
    pub dry_run: bool,
}

/// What a service runs in the end.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// `master` or `node`.
    pub role: &'static str,
    /// The machine's name.
    pub name: String,
    /// Its latest report.
    pub report: Report,
}

/// Reads the binary once, so that what is sent is what was checked.
fn read_binary(path: &Path, expected: &Digest) -> Result<Vec<u8>, UpgradeError> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_BINARY_BYTES + 1).read_to_end(&mut bytes));
    let size = read.map_err(|source| UpgradeError::Read(path.to_owned(), source))?;
    if !(1..=MAX_BINARY_BYTES).contains(&(size as u64)) {
        return Err(UpgradeError::Size(path.to_owned()));
    }
    let found = Digest::of(&bytes);
    if found != *expected {
        return Err(UpgradeError::Checksum { path: path.to_owned(), found, expected: expected.clone() });
    }
    Ok(bytes)
}

/// Runs the command.
pub async fn run(args: &Options, connection: &RemoteArgs, output: &dyn Reporter) -> Result<Vec<Outcome>, UpgradeError> {
    let (goal, binary) = match (&args.binary, &args.sha256) {
        (Some(path), Some(sha256)) => (Goal::Binary(sha256.clone()), read_binary(path, sha256)?),
        _ => (if args.abort { Goal::Previous } else { Goal::Installed }, Vec::new()),
    };
    // So that the others stand in while the kubeconfig's master restarts.
    Remote::open(connection)?.learn().await;
    let mut upgrade = Upgrade { api: Api(Remote::open(connection)?), output, args, members: Vec::new() };
    output.note("Checking the cluster");
    let status = upgrade.api.healthy().await?;
    upgrade.inspect(&goal, &status).await?;
    let restarts = upgrade.restarts(&goal, status.leader.as_deref())?;
    if status.tolerates == 0 && restarts.iter().any(|(index, _)| upgrade.members[*index].service.kind == Kind::Master) {
        output.note("With fewer than three voters, the API pauses while a master restarts");
    }
    if restarts.is_empty() {
        output.note(match goal {
            Goal::Binary(_) => "All services run this binary already",
            Goal::Installed => "Nothing to restart: all services run the binary that their unit names",
            Goal::Previous => "Nothing to restart: no service runs the binary of an unfinished upgrade",
        });
    }
    if upgrade.args.dry_run {
        for (index, step) in &restarts {
            output.note(&format!("Would restart {} into {}", upgrade.members[*index].service, step.sha256.short()));
        }
    } else {
        upgrade.prepare(&goal, &binary, !restarts.is_empty()).await?;
        upgrade.roll(&goal).await?;
        if let Goal::Binary(sha256) = &goal {
            upgrade.install(sha256).await?;
        }
    }
    let outcome = |Member { service, report }| Outcome { role: service.kind.as_str(), name: service.name, report };
    Ok(upgrade.members.into_iter().map(outcome).collect())
}

/// A service that takes part, and its latest report.
struct Member {
    service: Service,
    report: Report,
}

impl Member {
    fn step(&self, goal: &Goal) -> Result<Option<Step>, UpgradeError> {
        plan::step(goal, &self.report)
            .map_err(|obstacle| UpgradeError::Member { member: self.service.to_string(), reason: obstacle.to_string() })
    }

    async fn act(&mut self, api: &Api, action: &Action) -> Result<(), UpgradeError> {
        self.report = api.act(&self.service, action).await.map_err(|error| api::failed(&self.service, &error))?;
        Ok(())
    }
}

struct Upgrade<'a> {
    api: Api,
    output: &'a dyn Reporter,
    args: &'a Options,
    members: Vec<Member>,
}

impl Upgrade<'_> {
    /// Gets every service's report, or names all that cannot take part.
    async fn inspect(&mut self, goal: &Goal, status: &ClusterStatus) -> Result<(), UpgradeError> {
        let masters = status.members.iter().map(|member| Service { kind: Kind::Master, name: member.name.clone() });
        let nodes = self.api.nodes().await?.into_iter().map(|name| Service { kind: Kind::Node, name });
        let mut services: Vec<Service> = masters.chain(nodes).collect();
        if let Some(name) = self.args.skip.iter().find(|name| services.iter().all(|service| service.name != **name)) {
            return Err(UpgradeError::UnknownSkip(name.clone()));
        }
        services.retain(|service| !self.args.skip.contains(&service.name));
        let action = if matches!(goal, Goal::Binary(_)) { Action::CheckInstall } else { Action::CheckRestart };
        let requests = services.iter().map(|service| self.api.act(service, &action));
        let reports: Vec<Result<Report, CallError>> = stream::iter(requests).buffered(PARALLEL_CHECKS).collect().await;
        let mut obstacles = Vec::new();
        for (service, report) in services.into_iter().zip(reports) {
            match report {
                Ok(report) => {
                    obstacles.extend(plan::step(goal, &report).err().map(|obstacle| format!("{service}: {obstacle}")));
                    self.members.push(Member { service, report });
                }
                Err(error @ CallError::Refused { code: 401 | 403, .. }) => return Err(error.into()),
                Err(error) => obstacles.push(format!("{service}: {}", api::explain(&error))),
            }
        }
        if obstacles.is_empty() { Ok(()) } else { Err(UpgradeError::Obstacles(obstacles)) }
    }

    /// The remaining restarts in their order, by index of the member.
    fn restarts(&self, goal: &Goal, leader: Option<&str>) -> Result<Vec<(usize, Step)>, UpgradeError> {
        let mut restarts = Vec::new();
        for (index, member) in self.members.iter().enumerate() {
            restarts.extend(member.step(goal)?.map(|step| (index, step)));
        }
        restarts.sort_by_key(|(index, _)| {
            let member = &self.members[*index];
            plan::rank(goal, &member.service, &member.report, leader)
        });
        Ok(restarts)
    }

    /// Everything before the first restart.
    async fn prepare(&mut self, goal: &Goal, binary: &[u8], has_restarts: bool) -> Result<(), UpgradeError> {
        if *goal == Goal::Previous {
            for member in &mut self.members {
                member.act(&self.api, &Action::Discard).await?;
            }
            return Ok(());
        }
        let stagings = self.members.iter().map(|member| self.stage(member, goal, binary));
        stream::iter(stagings).buffer_unordered(PARALLEL_UPLOADS).try_collect::<Vec<()>>().await?;
        if has_restarts && !self.args.skip_backup {
            let place = self.api.back_up().await.map_err(UpgradeError::Backup)?;
            self.output.note(&format!("Backup: {place}"));
        }
        // An interrupted command may have left the restart lock with a master that is done.
        for member in &mut self.members {
            if member.service.kind == Kind::Master && member.step(goal)?.is_none() {
                let confirm = Action::Confirm(member.report.running.clone());
                member.act(&self.api, &confirm).await?;
            }
        }
        Ok(())
    }

    /// Sends a service the binary if it lacks it, and has it check what it will run.
    async fn stage(&self, member: &Member, goal: &Goal, binary: &[u8]) -> Result<(), UpgradeError> {
        let Member { service, report } = member;
        let sha256 = if let Goal::Binary(sha256) = goal { sha256 } else { &report.installed };
        let is_there = report.installed == *sha256 || report.staged.contains(sha256);
        if is_there && member.step(goal)?.is_none() {
            return Ok(());
        }
        let failed = |error: CallError| api::failed(service, &error);
        if !is_there {
            for (index, chunk) in binary.chunks(CHUNK_BYTES).enumerate() {
                let (size, offset) = (binary.len() as u64, (index * CHUNK_BYTES) as u64);
                let upload = Action::Upload { sha256: sha256.clone(), size, offset };
                self.api.upload(service, &upload, chunk).await.map_err(failed)?;
            }
        }
        self.api.act(service, &Action::Verify(sha256.clone())).await.map_err(failed)?;
        self.output.note(&format!("{service}: verified {}", sha256.short()));
        Ok(())
    }

    /// Restarts the services that need it, each at most once. The next is chosen anew each
    /// time, because leadership moves.
    async fn roll(&mut self, goal: &Goal) -> Result<(), UpgradeError> {
        for _ in 0..self.restarts(goal, None)?.len() {
            let status = self.api.healthy().await?;
            let restarts = self.restarts(goal, status.leader.as_deref())?;
            // An interrupted command may have taken the lock for a master that it never reached.
            let holder = self.api.restarting().await?.map(|name| Service { kind: Kind::Master, name });
            let held = restarts.iter().find(|(index, _)| holder.as_ref() == Some(&self.members[*index].service));
            let Some((index, _)) = held.or(restarts.first()) else { break };
            let member = &mut self.members[*index];
            member.act(&self.api, &Action::Status).await?;
            let Some(step) = member.step(goal)? else { continue };
            let doing = if step.method == Method::Confirm { "waiting for" } else { "restarting into" };
            self.output.note(&format!("{}: {doing} {}", member.service, step.sha256.short()));
            member.report = restart::take(&self.api, &member.service, &member.report, &step, self.args.timeout).await?;
            self.output.note(&format!("{}: healthy", member.service));
        }
        Ok(())
    }

    /// A service may have failed, or been taken back, since it was found healthy.
    async fn check_all_run(&mut self, sha256: &Digest) -> Result<(), UpgradeError> {
        self.api.healthy().await?;
        for member in &mut self.members {
            member.act(&self.api, &Action::Status).await?;
            if member.report.running != *sha256 {
                let reason = "it no longer runs the new binary: run the command again, or use --abort".to_owned();
                return Err(UpgradeError::Member { member: member.service.to_string(), reason });
            }
        }
        Ok(())
    }

    /// The point of no return: all run the new binary, and now install it.
    async fn install(&mut self, sha256: &Digest) -> Result<(), UpgradeError> {
        if self.members.iter().any(|member| member.report.installed != *sha256) {
            self.check_all_run(sha256).await?;
            self.output.note("Installing the binary on all machines");
        }
        for member in &mut self.members {
            member.act(&self.api, &Action::Install(sha256.clone())).await?;
        }
        if self.members.iter().any(|member| member.report.holds_feature_level) {
            self.output.note("Restarting the masters again, so that the feature level can rise");
        }
        self.roll(&Goal::Installed).await
    }
}
