//! What is left of an upgrade, derived from the members' reports alone. No I/O.

use std::fmt;

use barque_admin::status::ClusterStatus;
use barque_upgrade::{Digest, Report, TrialState};

/// Log entries that a healthy member may lack.
const MAX_LAG: u64 = 1_000;

/// Which of a machine's services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Also a learner or a witness.
    Master,
    Node,
}

impl Kind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Node => "node",
        }
    }
}

/// A master or an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    pub kind: Kind,
    pub name: String,
}

impl fmt::Display for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.kind.as_str(), self.name)
    }
}

/// What every service shall run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// A binary that the command distributes.
    Binary(Digest),
    /// The one installed on its machine.
    Installed,
    /// What it ran before an unfinished upgrade.
    Previous,
}

/// How a service gets there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub method: Method,
    /// What it runs afterwards.
    pub sha256: Digest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Start a staged binary, which is rolled back if it fails.
    Try,
    /// Start the installed binary.
    Restart,
    /// An interrupted command has started the binary, and not confirmed it.
    Confirm,
}

/// Why a service cannot get there.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("an upgrade to {} is unfinished: finish it, or use --abort", .0.short())]
    Unfinished(Digest),
    #[error("it does not run its installed binary, so it could not roll back: use --restart-only first")]
    NotInstalled,
    #[error("it is {node}, and the binary is for {binary}; see docs/operate/arm64.md#upgrade-a-mixed-cluster")]
    Architecture { node: String, binary: &'static str },
}

/// Why a node cannot run a binary. What is unknown here is left to the check on the machine.
pub fn architecture_obstacle(node: Option<&str>, binary: Option<&'static str>) -> Option<Obstacle> {
    let (node, binary) = (node?, binary?);
    (node != binary).then(|| Obstacle::Architecture { node: node.to_owned(), binary })
}

/// The restart that a service still needs.
pub fn step(goal: &Goal, report: &Report) -> Result<Option<Step>, Obstacle> {
    let pending = report
        .trial
        .as_ref()
        .filter(|trial| matches!(trial.state, TrialState::Requested | TrialState::Started | TrialState::Confirmed));
    let to = |method: Method, sha256: &Digest| Some(Step { method, sha256: sha256.clone() });
    let is_stale = report.running != report.installed;
    Ok(match (goal, pending) {
        (Goal::Previous, _) => to(Method::Restart, &report.installed).filter(|_| report.runs_staged && is_stale),
        (_, Some(trial)) if *goal != Goal::Binary(trial.sha256.clone()) => {
            return Err(Obstacle::Unfinished(trial.sha256.clone()));
        }
        (Goal::Installed, _) => {
            to(Method::Restart, &report.installed).filter(|_| is_stale || report.holds_feature_level)
        }
        (Goal::Binary(wanted), _) if report.running == *wanted => {
            to(Method::Confirm, wanted).filter(|_| pending.is_some_and(|trial| trial.state == TrialState::Started))
        }
        (Goal::Binary(wanted), _) if report.installed == *wanted => to(Method::Restart, wanted),
        (Goal::Binary(_), _) if is_stale => return Err(Obstacle::NotInstalled),
        (Goal::Binary(wanted), _) => to(Method::Try, wanted),
    })
}

/// The lowest restarts first: followers, the leader, then agents, which must not be newer than
/// their masters. A service whose trial was interrupted may still hold the restart lock.
pub fn rank(goal: &Goal, service: &Service, report: &Report, leader: Option<&str>) -> [bool; 3] {
    let is_master = service.kind == Kind::Master;
    [is_master == (*goal == Goal::Previous), report.trial.is_none(), is_master && leader == Some(service.name.as_str())]
}

/// Why no member may restart now. Differences of version or settings are no reason.
pub fn health_problem(status: &ClusterStatus) -> Option<String> {
    let of_member = status.members.iter().find_map(|member| {
        let problems = [
            (!member.reachable, "does not respond, or refuses the connection"),
            (member.diverged, "has diverged"),
            (member.disk_full, "has a full disk"),
            (member.lag.is_some_and(|lag| lag > MAX_LAG), "has not caught up"),
            (!member.voter && member.role != "learner", "is not a voter yet"),
        ];
        problems.into_iter().find(|(applies, _)| *applies).map(|(_, problem)| format!("{} {problem}", member.name))
    });
    let masters = status.members.iter().filter(|it| it.voter && it.role != "witness").count();
    let is_weakened = status.tolerates == 0 && status.voters > status.needed && masters > 1;
    let weakened = is_weakened.then(|| "a master is unfit, or a link between two is down".to_owned());
    of_member.or_else(|| status.leader.is_none().then(|| "there is no leader".to_owned())).or(weakened)
}

#[cfg(test)]
mod tests {
    use barque_upgrade::TrialReport;

    use super::*;

    fn digest(name: &str) -> Digest {
        Digest::of(name.as_bytes())
    }

    /// A trial is always that of `new`.
    fn report(running: &str, installed: &str, state: Option<TrialState>) -> Report {
        Report {
            instance: String::new(),
            version: String::new(),
            running: digest(running),
            installed: digest(installed),
            staged: Vec::new(),
            runs_staged: state.is_some() && running != installed,
            holds_feature_level: false,
            unready: None,
            trial: state.map(|state| TrialReport { sha256: digest("new"), state }),
            log: String::new(),
        }
    }

    #[test]
    fn an_upgrade_resumes_from_every_state() {
        let (new, other) = (Goal::Binary(digest("new")), Goal::Binary(digest("other")));
        let failed = || Some(TrialState::RolledBack(String::new()));
        let confirmed = || report("new", "old", Some(TrialState::Confirmed));
        for (goal, report, expected) in [
            (&new, report("old", "old", None), Ok(Some(Method::Try))),
            (&new, report("old", "old", Some(TrialState::Requested)), Ok(Some(Method::Try))),
            (&new, report("new", "old", Some(TrialState::Started)), Ok(Some(Method::Confirm))),
            (&new, report("old", "old", failed()), Ok(Some(Method::Try))),
            (&new, confirmed(), Ok(None)),
            (&new, report("new", "new", None), Ok(None)),
            (&new, report("old", "new", None), Ok(Some(Method::Restart))),
            (&new, report("old", "other", None), Err(Obstacle::NotInstalled)),
            (&other, report("old", "old", failed()), Ok(Some(Method::Try))),
            (&other, confirmed(), Err(Obstacle::Unfinished(digest("new")))),
            (&Goal::Installed, confirmed(), Err(Obstacle::Unfinished(digest("new")))),
            (&Goal::Installed, report("old", "new", None), Ok(Some(Method::Restart))),
            (&Goal::Installed, report("new", "new", None), Ok(None)),
            (
                &Goal::Installed,
                Report { holds_feature_level: true, ..report("new", "new", None) },
                Ok(Some(Method::Restart)),
            ),
            (&Goal::Previous, confirmed(), Ok(Some(Method::Restart))),
            (&Goal::Previous, report("old", "new", None), Ok(None)),
        ] {
            assert_eq!(step(goal, &report).map(|step| step.map(|step| step.method)), expected, "{goal:?} {report:?}");
        }
    }

    #[test]
    fn the_leader_follows_its_followers_and_agents_are_never_ahead() {
        let order = |goal: Goal| {
            let mut services = [(Kind::Node, "a"), (Kind::Master, "a"), (Kind::Master, "b")]
                .map(|(kind, name)| Service { kind, name: name.to_owned() });
            services.sort_by_key(|service| rank(&goal, service, &report("old", "old", None), Some("a")));
            services.map(|service| service.to_string())
        };
        assert_eq!(order(Goal::Installed), ["master b", "master a", "node a"]);
        assert_eq!(order(Goal::Previous), ["node a", "master b", "master a"]);
    }

    #[test]
    fn only_a_known_difference_of_architectures_is_an_obstacle() {
        let found = architecture_obstacle(Some("arm64"), Some("amd64"));
        assert_eq!(found, Some(Obstacle::Architecture { node: "arm64".to_owned(), binary: "amd64" }));
        for (node, binary) in [(Some("arm64"), Some("arm64")), (None, Some("amd64")), (Some("arm64"), None)] {
            assert_eq!(architecture_obstacle(node, binary), None);
        }
    }
}
