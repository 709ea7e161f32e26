//! Findings about masters. No I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_admin::findings::Severity::{self, Critical, Info, Warning};
use barque_admin::findings::{Area, Finding};
use barque_admin::status::ClusterStatus;
use barque_raft::{Survey, Unfit};
use barque_raft_model::options::Member;
use barque_store::MasterId;

/// Entries that a member may lack without it being a problem.
const MAX_LAG: u64 = 10_000;
/// A longer sync is slow.
const SLOW_SYNC: Duration = Duration::from_secs(2);

pub const MASTER_DOWN: &str = "MasterDown";

pub fn of_members(status: &ClusterStatus, survey: &Survey) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |(code, severity, subject): (&str, Severity, &str), problem: String, remedy: &str| {
        found.push(Finding::new(Area::Masters, problem, remedy).coded(code, severity).about(subject));
    };
    let ClusterStatus { voters, reachable, needed, .. } = *status;
    if voters > 0 && reachable < needed {
        add(
            ("QuorumLost", Critical, ""),
            format!(
                "quorum is lost: only {reachable} of {voters} voters respond, {needed} are needed; writes are unavailable"
            ),
            "start the other masters; if they are lost for good, see docs/operate/disaster-recovery.md#lost-quorum",
        );
    } else if status.leader.is_none() {
        add(
            ("NoLeader", Critical, ""),
            "there is no leader".to_owned(),
            "wait a few seconds; then check the links and disks of the masters",
        );
    } else if !survey.survives(|_| false) {
        add(
            ("QuorumUnfit", Critical, ""),
            "too few voters are fit and connected: writes may be unavailable".to_owned(),
            "see the other problems",
        );
    } else if status.tolerates == 0 && voters > 1 {
        add(
            ("NoFaultTolerance", Info, ""),
            "losing one more voter would lose quorum".to_owned(),
            "run three or five voters, and keep all of them up",
        );
    }
    let blocked = survey.blocked_calls();
    for (a, b) in survey.cut_links() {
        let calls = blocked.iter().filter(|(from, to)| [(a, b), (b, a)].contains(&(&from.name, &to.name)));
        let calls = calls.map(|(from, to)| format!("from {} to {} at {}", from.name, to.name, to.address));
        let calls = calls.collect::<Vec<_>>().join(", and ");
        add(
            ("MasterLinkDown", Warning, &format!("{a} {b}")),
            format!("the link between {a} and {b} is down"),
            &format!("allow TCP {calls}, or check that address and the MTU; run `barque doctor` on both machines"),
        );
    }
    let has_quorum = reachable >= needed && status.leader.is_some();
    let newest = status.members.iter().filter_map(|member| member.feature_level).max();
    for member in &status.members {
        let name = &member.name;
        let urgency = match (member.voter, status.tolerates) {
            (true, 0) => Critical,
            // It has been admitted, and is being installed.
            (false, _) if member.role != "learner" => Info,
            _ => Warning,
        };
        let log = format!("run `barque doctor` and `journalctl -u barque` on {name}");
        // One that still calls the others has findings about its links.
        if survey.unfit(MasterId(member.id)) == Some(Unfit::Unreachable) {
            let replace = format!("barque cluster token create --replace {name}");
            add(
                (MASTER_DOWN, urgency, name),
                format!("{name} does not respond"),
                &format!("start it; if it is lost for good, run `{replace}`"),
            );
        }
        match survey.unfit(MasterId(member.id)) {
            // These have other findings.
            None | Some(Unfit::Unreachable | Unfit::DiskFull) => {}
            Some(Unfit::OutOfSync) if !has_quorum => {}
            Some(Unfit::NoData) if !member.voter => {}
            Some(why) if why.is_of_disk() => {
                add(
                    ("MasterUnfit", urgency, name),
                    format!("{name} is unfit: {why}"),
                    &format!("see `dmesg` on {name}, and repair or replace its disk"),
                );
            }
            Some(why) => add(("MasterUnfit", urgency, name), format!("{name} is unfit: {why}"), &log),
        }
        if member.disk_full {
            add(
                ("MasterDiskFull", Critical, name),
                format!("the disk of {name} is full"),
                "free space in its data directory",
            );
        }
        if member.diverged {
            let problem = format!("the state of {name} differs from that of another member");
            add(("MasterDiverged", Critical, name), problem, "see docs/operate/disaster-recovery.md");
        }
        if let Some(lag) = member.lag.filter(|lag| *lag > MAX_LAG) {
            add(
                ("MasterLagging", if member.voter { Warning } else { Info }, name),
                format!("{name} is {lag} log entries behind"),
                &format!("if it does not catch up, {log}"),
            );
        }
        if let (Some(reads), Some(newest)) = (member.feature_level, newest)
            && reads < newest
        {
            let level = status.feature_level;
            add(
                ("FeatureLevelsDiffer", Info, name),
                format!(
                    "{name} supports feature level {reads} and others {newest}: the cluster stays at {level} until all are upgraded"
                ),
                "finish the upgrade with `barque cluster upgrade --binary FILE --sha256 HEX`",
            );
        }
        if member.reachable && !member.voter && member.role != "learner" {
            add(
                ("MasterJoining", Info, name),
                format!("{name} is not a voter yet"),
                &format!("it votes when it has caught up; otherwise {log}"),
            );
        }
    }
    found.extend(of_slow_disks(status, survey));
    found
}

/// Slow disks that every write waits for. Their masters are fit, because no quorum is faster.
fn of_slow_disks(status: &ClusterStatus, survey: &Survey) -> Option<Finding> {
    let fit = survey.members.iter().filter(|it| it.voter && survey.unfit(it.member.id).is_none());
    let sync_of = |id: MasterId| survey.descriptions.get(&id).and_then(|it| it.sync).unwrap_or_default().last;
    let (slow, fast): (Vec<&Member>, Vec<&Member>) =
        fit.map(|it| &it.member).partition(|it| sync_of(it.id) > SLOW_SYNC);
    let longest = slow.iter().map(|it| sync_of(it.id)).max().filter(|_| fast.len() < status.needed)?.as_secs_f64();
    let names = slow.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ");
    let problem = format!("writes finish late: a disk sync takes up to {longest:.1} s on {names}");
    let remedy = "check the load and the I/O limits of their storage; restart no master meanwhile";
    Some(Finding::new(Area::Masters, problem, remedy).coded("MasterDisksSlow", Warning))
}

/// Not among [`of_members`], because it is advisory.
pub fn of_cpu(survey: &Survey) -> Option<Finding> {
    let short = survey.members.iter().filter(|it| survey.short_of_cpu.contains(&it.member.id));
    let names: Vec<&str> = short.map(|it| it.member.name.as_str()).collect();
    let problem = format!("requests may be slow: CPU time is short on {}", names.join(", "));
    let remedy = "raise the master's CPU limit, or look for other load and steal time with `top`";
    (!names.is_empty()).then(|| Finding::new(Area::Masters, problem, remedy).coded("MasterCpuShort", Warning))
}

pub fn of_former(Member { name, address, .. }: Member) -> Finding {
    let problem = format!("{name}, a master from before the restore, runs at {address}: there may be two clusters");
    let remedy = "copy its data directory if you may need its later writes, and run `barque reset --force` there";
    Finding::new(Area::Masters, problem, remedy).coded("FormerMasterRunning", Critical).about(name)
}

/// Not among [`of_members`], which scripts wait on during an upgrade.
pub fn of_versions(status: &ClusterStatus) -> Option<Finding> {
    let versions: BTreeSet<&str> = status.members.iter().filter(|it| it.reachable).map(|it| &*it.version).collect();
    let problem = format!("the masters run {}", versions.iter().copied().collect::<Vec<_>>().join(" and "));
    let finding = Finding::new(
        Area::Masters,
        problem,
        "finish the upgrade with `barque cluster upgrade --binary FILE --sha256 HEX`",
    );
    (versions.len() > 1).then(|| finding.coded("VersionsDiffer", Info))
}
