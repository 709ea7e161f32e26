//! Chooses a container's devices. Pure.

use crate::devices::record::Allocation;
use crate::devices::{Error, Ids};

/// The devices that a container can get.
pub struct Choice {
    pub count: usize,
    /// Devices that the Pod has already. The scheduler counts on their reuse.
    pub kept: Ids,
    /// The other candidates.
    pub free: Ids,
}

impl Choice {
    /// `own` are the Pod's allocations of the resource. `usable` are the healthy devices that no other Pod has.
    pub fn new(container: &str, count: usize, own: &[&Allocation], usable: &Ids) -> Result<Self, Error> {
        let (mut earlier, mut of_init, mut in_use) = (Ids::new(), Ids::new(), Ids::new());
        for allocation in own {
            let ids = allocation.ids.iter().cloned();
            if allocation.container == container {
                earlier.extend(ids);
            } else if allocation.init {
                of_init.extend(ids);
            } else {
                in_use.extend(ids);
            }
        }
        let mut kept = Ids::new();
        fill(&mut kept, count, earlier.iter().chain(of_init.difference(&in_use)).filter(|id| usable.contains(*id)));
        let free: Ids = usable.difference(&in_use).filter(|id| !kept.contains(*id)).cloned().collect();
        let available = kept.len() + free.len();
        if available < count {
            return Err(Error::TooFew { requested: count, available });
        }
        Ok(Self { count, kept, free })
    }

    /// The kept devices, then the free ones that the plugin prefers, then the free ones with the lowest IDs.
    pub fn pick(&self, preferred: &[String]) -> Ids {
        let mut ids = self.kept.clone();
        fill(&mut ids, self.count, preferred.iter().filter(|id| self.free.contains(*id)).chain(&self.free));
        ids
    }
}

fn fill<'a>(ids: &mut Ids, count: usize, candidates: impl Iterator<Item = &'a String>) {
    for id in candidates {
        if ids.len() >= count {
            break;
        }
        ids.insert(id.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(letters: &str) -> Ids {
        letters.chars().map(String::from).collect()
    }

    /// Devices are letters. Containers whose names start with `init` are init containers.
    fn pick(container: &str, count: usize, own: &[(&str, &str)], usable: &str, preferred: &str) -> Option<String> {
        let allocation = |&(name, held): &(&str, &str)| Allocation {
            container: name.to_owned(),
            init: name.starts_with("init"),
            ids: ids(held),
            ..Allocation::default()
        };
        let own: Vec<Allocation> = own.iter().map(allocation).collect();
        let choice = Choice::new(container, count, &own.iter().collect::<Vec<_>>(), &ids(usable)).ok()?;
        Some(choice.pick(&preferred.chars().map(String::from).collect::<Vec<_>>()).into_iter().collect())
    }

    #[test]
    fn a_preference_counts_only_for_free_devices() {
        assert_eq!(pick("main", 2, &[], "abc", "").as_deref(), Some("ab"));
        assert_eq!(pick("main", 2, &[], "abc", "xcc").as_deref(), Some("ac"));
        assert_eq!(pick("main", 1, &[("sidecar", "c")], "abc", "cba").as_deref(), Some("b"));
        assert_eq!(pick("main", 3, &[("sidecar", "c")], "abc", ""), None);
    }

    #[test]
    fn an_init_containers_devices_are_passed_on_once() {
        assert_eq!(pick("main", 1, &[("init", "c")], "abc", "a").as_deref(), Some("c"));
        assert_eq!(pick("main", 2, &[("init", "cd"), ("sidecar", "c")], "abcd", "").as_deref(), Some("ad"));
    }

    #[test]
    fn after_a_reboot_a_container_keeps_its_healthy_devices() {
        assert_eq!(pick("init", 1, &[("init", "c"), ("main", "c")], "abc", "").as_deref(), Some("c"));
        assert_eq!(pick("main", 2, &[("main", "cd")], "abc", "").as_deref(), Some("ac"));
    }
}
