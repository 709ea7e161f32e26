//! Limits the huge pages of a Pod and its containers.
//!
//! A container's cgroup exists only once it runs. Until its limit is written, the Pod's holds.

use super::*;
use crate::hugepages::{self, Pages};

impl Worker {
    /// Call it before the Pod's first process starts.
    pub(super) fn limit_pod_huge_pages(&self, desired: &Desired) {
        self.limit_huge_pages(desired, None, &hugepages::pod_limits(desired.spec(), &self.huge_page_pools()));
    }

    /// Call it as soon as the container has started.
    pub(in crate::docker) fn limit_container_huge_pages(&self, desired: &Desired, container: &Container, id: &str) {
        let limits = hugepages::container_limits(desired.spec(), container, &self.huge_page_pools());
        self.limit_huge_pages(desired, Some(id), &limits);
    }

    fn huge_page_pools(&self) -> Pages {
        hugepages::among(self.shared.facts.allocatable.iter().map(|entry| (&entry.0, &entry.1)))
    }

    fn limit_huge_pages(&self, desired: &Desired, container_id: Option<&str>, limits: &Pages) {
        if limits.is_empty() {
            return;
        }
        let problem = match self.resources.cgroup.as_ref().map(|cgroup| cgroup.limit_huge_pages(container_id, limits)) {
            Some(Ok(true)) => return,
            Some(Err(error)) => error.to_string(),
            // The Pod has been told already, or uses no huge pages.
            _ if container_id.is_some() || limits.values().all(|bytes| *bytes == 0) => return,
            Some(Ok(false)) => "the node has no hugetlb cgroup controller".to_owned(),
            None => "the node has no Pod cgroups".to_owned(),
        };
        self.tell(desired, "Warning", "HugePagesNotEnforced", &format!("Cannot limit huge pages: {problem}"), "");
    }
}
