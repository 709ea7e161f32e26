//! How cgroups are named under each of the engine's cgroup drivers.
//!
//! A slice's name lists its ancestors: `a-b.slice` is `/a.slice/a-b.slice` (systemd.slice(5)).

use crate::cgroups::{Error, Group, Hierarchy};

const SLICE: &str = ".slice";

/// Who creates cgroups. It must be the same for Pods as for the engine's containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// Each program, through the file system.
    Cgroupfs,
    /// systemd.
    Systemd,
}

/// A Pod's quality-of-service class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Qos {
    /// Requests equal limits.
    Guaranteed,
    /// Some request or limit is set.
    Burstable,
    /// None is set.
    BestEffort,
}

impl Driver {
    /// The cgroup that the engine would take a `cgroup-parent` for. `/` is the top for both drivers.
    pub(crate) fn parent(self, hierarchy: &Hierarchy, text: &str) -> Result<Group, Error> {
        let invalid = || Error::Name(text.to_owned());
        let names: Vec<&str> = match self {
            _ if text == "/" || text == "-.slice" => Vec::new(),
            Self::Cgroupfs => text.trim_matches('/').split('/').collect(),
            Self::Systemd => text.strip_suffix(SLICE).ok_or_else(invalid)?.split('-').collect(),
        };
        if !names.iter().all(|name| is_name(name)) {
            return Err(invalid());
        }
        Ok(names.iter().fold(hierarchy.group("/"), |group, name| self.child(&group, name)))
    }

    pub(crate) fn child(self, parent: &Group, name: &str) -> Group {
        match (self, parent.name().strip_suffix(SLICE)) {
            (Self::Cgroupfs, _) => parent.child(name),
            (Self::Systemd, Some(ancestors)) => parent.child(&format!("{ancestors}-{}{SLICE}", name.replace('-', "_"))),
            (Self::Systemd, None) => parent.child(&format!("{}{SLICE}", name.replace('-', "_"))),
        }
    }

    /// The children of `parent` whose own name starts with `prefix`.
    pub(crate) fn children(self, parent: &Group, prefix: &str) -> Vec<Group> {
        let pattern = self.child(parent, prefix);
        let mut children = parent.children();
        children.retain(|child| child.name().starts_with(pattern.name().trim_end_matches(SLICE)));
        children.retain(|child| child.name().ends_with(SLICE) == (self == Self::Systemd));
        children
    }
}

/// Whether text is one component of a path.
pub(crate) fn is_name(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c))
}
