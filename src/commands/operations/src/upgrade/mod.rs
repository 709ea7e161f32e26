//! `barque cluster upgrade`: moves all masters and agents to another binary, one at a time.
//!
//! The command derives what is left from the services' reports, so running it again resumes. Its record in
//! the cluster only keeps other operations out, and shows its progress.
//! `barque_upgrade` explains what happens on each machine.

mod api;
mod error;
mod plan;
mod restart;

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::messages::UpgradeState;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::status::ClusterStatus;
use barque_upgrade::{Action, CHUNK_BYTES, Digest, MAX_BINARY_BYTES, Report, architecture_of};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use self::api::Api;
pub use self::error::UpgradeError;
use self::plan::{Goal, Kind, Method, Service, Step};
use crate::{Reporter, in_turn};

/// Services that are inspected at once, and that get the binary at once.
const PARALLEL_CHECKS: usize = 16;
const PARALLEL_UPLOADS: usize = 4;
/// Between two lines about an upload.
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);
/// How Mach-O files begin: one for a 64-bit processor, and a universal one.
const MACOS_MAGICS: [[u8; 4]; 2] = [[0xcf, 0xfa, 0xed, 0xfe], [0xca, 0xfe, 0xba, 0xbe]];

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

impl Options {
    /// The flags that resume it, for whoever finds it unfinished.
    fn flags(&self) -> String {
        let goal = match &self.sha256 {
            Some(sha256) => format!("--binary FILE --sha256 {sha256}"),
            None if self.abort => "--abort".to_owned(),
            None => "--restart-only".to_owned(),
        };
        if self.skip.is_empty() { goal } else { format!("{goal} --skip {}", self.skip.join(",")) }
    }
}

/// What a service runs in the end.
#[derive(Debug)]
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
    if MACOS_MAGICS.iter().any(|magic| bytes.starts_with(magic)) {
        return Err(UpgradeError::NotLinux(path.to_owned()));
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
    let api = Api(Remote::open(connection)?);
    let architecture = architecture_of(&binary);
    let mut upgrade = Upgrade { api, output, args, architecture, members: Vec::new(), is_half_done: false };
    output.note("Checking the cluster");
    let status = upgrade.api.healthy().await?;
    upgrade.inspect(&goal, &status).await?;
    let restarts = upgrade.restarts(&goal, status.leader.as_deref())?;
    if status.voters < 3 && restarts.iter().any(|(index, _)| upgrade.members[*index].service.kind == Kind::Master) {
        output.note("With fewer than three voters, the API pauses while a master restarts");
    }
    if restarts.is_empty() {
        output.note(match goal {
            Goal::Binary(_) => "All services run this binary already",
            Goal::Installed => "Nothing to restart: all services run the binary that their unit names",
            Goal::Previous => "Nothing to restart: no service runs the binary of an unfinished upgrade",
        });
    }
    if args.dry_run {
        upgrade.api.record(UpgradeState::Planned).await?;
        for (index, step) in &restarts {
            output.note(&format!("Would restart {} into {}", upgrade.members[*index].service, step.sha256.short()));
        }
    } else {
        in_turn(output, async || upgrade.api.record(UpgradeState::Begun { flags: args.flags() }).await).await?;
        upgrade.is_half_done = upgrade.members.iter().any(|member| member.report.runs_staged);
        let outcome = upgrade.carry_out(&goal, &binary).await;
        // One that has changed nothing holds nothing up.
        if outcome.is_ok() || !upgrade.is_half_done {
            let ended = upgrade.api.record(UpgradeState::Ended).await;
            outcome?;
            ended?;
        } else {
            outcome?;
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
    /// That of the binary which is sent, if there is one and its header tells.
    architecture: Option<&'static str>,
    members: Vec<Member>,
    /// A service has been restarted, by this command or an earlier one.
    is_half_done: bool,
}

impl Upgrade<'_> {
    /// Goes round until no machine has joined meanwhile: it would come with the old binary.
    async fn carry_out(&mut self, goal: &Goal, binary: &[u8]) -> Result<(), UpgradeError> {
        let mut needs_backup = !self.args.skip_backup && !self.restarts(goal, None)?.is_empty();
        loop {
            self.prepare(goal, binary, std::mem::take(&mut needs_backup)).await?;
            self.roll(goal).await?;
            if self.finds_newcomers(goal).await? {
                continue;
            }
            let Goal::Binary(sha256) = goal else { return Ok(()) };
            self.install(sha256).await?;
            if !self.finds_newcomers(goal).await? {
                return Ok(());
            }
        }
    }

    async fn finds_newcomers(&mut self, goal: &Goal) -> Result<bool, UpgradeError> {
        let known: Vec<Service> = self.members.iter().map(|member| member.service.clone()).collect();
        let status = self.api.healthy().await?;
        self.inspect(goal, &status).await?;
        let new: Vec<&Service> = self.members.iter().map(|it| &it.service).filter(|it| !known.contains(it)).collect();
        for service in &new {
            self.output.note(&format!("{service} has joined meanwhile, and is upgraded too"));
        }
        Ok(!new.is_empty())
    }

    /// Shows a step here and in the cluster. Only a cancellation stops the upgrade: the record is not needed to resume.
    async fn announce(&self, progress: String) -> Result<(), UpgradeError> {
        self.output.note(&progress);
        match self.api.record(UpgradeState::Running { flags: self.args.flags(), progress }).await {
            Err(error @ CallError::Refused { code: 409, .. }) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Gets the report of every service that has none yet, or names all that cannot take part.
    async fn inspect(&mut self, goal: &Goal, status: &ClusterStatus) -> Result<(), UpgradeError> {
        let masters = status.members.iter().map(|member| Service { kind: Kind::Master, name: member.name.clone() });
        let architectures = self.api.nodes().await?;
        let nodes = architectures.keys().map(|name| Service { kind: Kind::Node, name: name.clone() });
        let mut services: Vec<Service> = masters.chain(nodes).collect();
        if let Some(name) = self.args.skip.iter().find(|name| services.iter().all(|service| service.name != **name))
            && self.members.is_empty()
        {
            return Err(UpgradeError::UnknownSkip(name.clone()));
        }
        self.members.retain(|member| services.contains(&member.service));
        services
            .retain(|it| !self.args.skip.contains(&it.name) && self.members.iter().all(|known| known.service != *it));
        let action = if matches!(goal, Goal::Binary(_)) { Action::CheckInstall } else { Action::CheckRestart };
        let requests = services.iter().map(|service| self.api.act(service, &action));
        let reports: Vec<Result<Report, CallError>> = stream::iter(requests).buffered(PARALLEL_CHECKS).collect().await;
        let mut obstacles = Vec::new();
        for (service, report) in services.into_iter().zip(reports) {
            match report {
                Ok(report) => {
                    let node = architectures.get(&service.name).filter(|_| service.kind == Kind::Node);
                    let obstacle = plan::architecture_obstacle(node.and_then(Option::as_deref), self.architecture)
                        .or_else(|| plan::step(goal, &report).err());
                    obstacles.extend(obstacle.map(|obstacle| format!("{service}: {obstacle}")));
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
    async fn prepare(&mut self, goal: &Goal, binary: &[u8], needs_backup: bool) -> Result<(), UpgradeError> {
        if *goal == Goal::Previous {
            for member in &mut self.members {
                member.act(&self.api, &Action::Discard).await?;
            }
            return Ok(());
        }
        let stagings = self.members.iter().map(|member| self.stage(member, goal, binary));
        stream::iter(stagings).buffer_unordered(PARALLEL_UPLOADS).try_collect::<Vec<()>>().await?;
        if needs_backup {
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
            let mebibytes = binary.len().div_ceil(1 << 20);
            self.output.note(&format!("{service}: sending {mebibytes} MiB"));
            let mut reported = Instant::now();
            for (index, chunk) in binary.chunks(CHUNK_BYTES).enumerate() {
                let (size, offset) = (binary.len() as u64, (index * CHUNK_BYTES) as u64);
                if reported.elapsed() >= PROGRESS_PERIOD {
                    self.output.note(&format!("{service}: sent {} of {mebibytes} MiB", offset >> 20));
                    reported = Instant::now();
                }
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
            // One that was removed meanwhile.
            self.members.retain(|it| {
                it.service.kind != Kind::Master || status.members.iter().any(|own| own.name == it.service.name)
            });
            let restarts = self.restarts(goal, status.leader.as_deref())?;
            // An interrupted command may have taken the lock for a master that it never reached.
            let holder = status.restarting.map(|name| Service { kind: Kind::Master, name });
            let held = restarts.iter().find(|(index, _)| holder.as_ref() == Some(&self.members[*index].service));
            let Some(&(index, _)) = held.or(restarts.first()) else { break };
            self.members[index].act(&self.api, &Action::Status).await?;
            let Some(step) = self.members[index].step(goal)? else { continue };
            let doing = if step.method == Method::Confirm { "waiting for" } else { "restarting into" };
            self.is_half_done = true;
            self.announce(format!("{}: {doing} {}", self.members[index].service, step.sha256.short())).await?;
            let member = &mut self.members[index];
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
            self.announce("Installing the binary on all machines".to_owned()).await?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_macos_program_is_not_sent() {
        let path = std::env::temp_dir().join(format!("barque-mach-o-{}", std::process::id()));
        std::fs::write(&path, MACOS_MAGICS[0]).unwrap();
        let read = read_binary(&path, &Digest::of(&MACOS_MAGICS[0]));
        std::fs::remove_file(&path).unwrap();
        assert!(matches!(read, Err(UpgradeError::NotLinux(_))), "{read:?}");
    }
}
