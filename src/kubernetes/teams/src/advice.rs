//! The `barque cluster team` command that lifts a refusal. It follows Kubernetes' own message, and so also reaches
//! the events and conditions of a controller that was refused.

use std::fmt::Display;

use barque_api::Object;
use barque_store::Snapshot;

use crate::hosts::{self, Refusal};
use crate::review::{self, NAME};
use crate::rights::Right;

/// The name of a team's ResourceQuota for the system's priority classes.
pub const PRIORITY_QUOTA: &str = "team-priority";

/// Texts to append to a refusal. Each is empty unless the namespace is a team's, and a command helps.
#[derive(Debug, Clone, Copy)]
pub struct Advice<'a> {
    team: Option<&'a Object>,
}

impl<'a> Advice<'a> {
    /// For a namespace.
    pub fn of(snapshot: &'a Snapshot, namespace: &str) -> Self {
        Self { team: review::team(snapshot, namespace) }
    }

    /// Whether the namespace is a team's.
    pub fn is_team(self) -> bool {
        self.team.is_some()
    }

    fn command(self, verb: &str, arguments: &str) -> String {
        let Some(name) = self.team.map(Object::name) else { return String::new() };
        format!("; a cluster administrator allows it with `barque cluster team {verb} {name} {arguments}`")
    }

    /// Names flags of `team create`.
    pub fn flags(self, flags: &str) -> String {
        self.command("create", &format!("--existing {flags}"))
    }

    /// Names a right.
    pub fn right(self, right: Right) -> String {
        self.command("allow", right.resource())
    }

    /// For the exceeded entries of a ResourceQuota, each with the limit that would admit the request.
    pub fn quota<'n, T: Display>(self, quota: &str, needed: impl IntoIterator<Item = (&'n str, T)>) -> String {
        let flag = |(entry, limit): (&str, T)| {
            Some(match (quota, entry) {
                (NAME, "requests.cpu") => format!("--cpu {limit}"),
                (NAME, "limits.memory") => format!("--memory {limit}"),
                (NAME, "requests.storage") => format!("--storage {limit}"),
                (NAME, "services.loadbalancers") => format!("--load-balancers {limit}"),
                (NAME, "services.nodeports") => format!("--node-ports {limit}"),
                (NAME, _) => format!("--quota {entry}={limit}"),
                (PRIORITY_QUOTA, "pods") => format!("--critical-pods {limit}"),
                _ => return None,
            })
        };
        let flags: Option<Vec<String>> = needed.into_iter().map(flag).collect();
        flags.map_or_else(String::new, |flags| self.flags(&flags.join(" ")))
    }

    /// For a host name. `--hosts` replaces the list, so the command repeats it.
    pub fn host(self, refusal: &Refusal) -> String {
        let wanted = match refusal {
            Refusal::TooMany { .. } => return self.flags("--max-hosts COUNT"),
            Refusal::Path => return self.right(Right::AnyAddress),
            // Listing a wildcard does not outrank another namespace's names below it.
            Refusal::Foreign(name) if name.starts_with('*') => return self.right(Right::AnyAddress),
            Refusal::Foreign(name) | Refusal::Unlisted(name) | Refusal::BelowWildcard(name) => name.as_str(),
            Refusal::NoHost => hosts::ANY,
        };
        let mut list = hosts::entries(self.team.and_then(|it| it.annotation(hosts::ANNOTATION)).unwrap_or_default());
        list.push(wanted.to_owned());
        // A published name can be any text, and the command is pasted into a shell.
        let is_valid = list.iter().all(|entry| hosts::is_pattern(entry));
        if is_valid { self.flags(&format!("--hosts '{}'", list.join(","))) } else { String::new() }
    }
}
