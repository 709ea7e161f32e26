//! Notices that the user has rebuilt an image, as with `docker compose build --no-cache`.
//!
//! The sources do not show that. But Compose's name then has an image that Barque has not built, and Barque's next
//! build, which shares the cache, differs from its last one. The new image replaces only that last one. So a machine
//! that merely has a cache of its own, such as a new CI runner, restarts nothing.
//!
//! A build takes Compose's name back, also in a diff or an apply that fails. So the new image gets the tag
//! `replaces-ID` beside Barque's own, which later commands read.

use std::collections::BTreeSet;

use barque_compose::Recipe;

use crate::cmd::apply::build::tag;
use crate::cmd::apply::docker::query;

const MARK: &str = "replaces-";

/// What Barque's earlier builds of a service have left in the user's Docker. Ids are as short as in a [`tag`].
#[derive(Default)]
pub struct EarlierBuilds {
    repository: String,
    ids: BTreeSet<String>,
    /// The images that the last build replaces even if they have the same sources.
    pub superseded: BTreeSet<String>,
}

impl EarlierBuilds {
    /// If Docker cannot tell, the sources alone decide.
    pub fn read(recipe: &Recipe) -> Self {
        let repository = &recipe.build.repository;
        let listing = query(&["images", "--no-trunc", "--format={{.Tag}} {{.ID}}", "--", repository]);
        Self::parse(repository, &listing.unwrap_or_default())
    }

    fn parse(repository: &str, listing: &str) -> Self {
        let mut earlier = Self { repository: repository.to_owned(), ..Self::default() };
        for (name, id) in listing.lines().filter_map(|line| line.split_once(' ')) {
            earlier.superseded.extend(name.strip_prefix(MARK).map(str::to_owned));
            earlier.ids.extend(tag(id).filter(|short| name == "latest" || name == *short).map(str::to_owned));
        }
        earlier
    }

    pub fn contains(&self, id: &str) -> bool {
        tag(id).is_some_and(|short| self.ids.contains(short))
    }

    fn superseded_by(&self, id: &str, is_rebuilt: bool) -> BTreeSet<String> {
        if self.contains(id) {
            self.superseded.clone()
        } else if is_rebuilt {
            self.ids.clone()
        } else {
            BTreeSet::new()
        }
    }

    /// Returns the images that a new build supersedes, and tags it so. `is_rebuilt` says that the user has built the
    /// service, or one of its bases, since Barque last did.
    pub fn record(&self, id: &str, is_rebuilt: bool) -> BTreeSet<String> {
        let superseded = self.superseded_by(id, is_rebuilt);
        if !self.contains(id) {
            for old in superseded.union(&self.superseded) {
                let name = format!("{}:{MARK}{old}", self.repository);
                // An outdated tag moves too before it goes. To remove an image's last tag would prune the cache.
                if query(&["tag", "--", id, &name]).is_some() && !superseded.contains(old) {
                    query(&["rmi", "--", &name]);
                }
            }
        }
        superseded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rebuild_supersedes_and_only_what_barque_built_here() {
        let [a, b, c] = ["a", "b", "c"].map(|digit| digit.repeat(12));
        let shipped = format!("latest sha256:{a}0\nmine sha256:{c}0");
        let pushed = format!("{a} sha256:{a}0");
        let marked = format!("latest sha256:{b}0\nreplaces-{a} sha256:{b}0");
        for (case, listing, built, is_rebuilt, expected) in [
            ("rebuilt", shipped.as_str(), &b, true, a.as_str()),
            ("rebuilt for a registry", pushed.as_str(), &b, true, a.as_str()),
            ("built from the cache", shipped.as_str(), &a, true, ""),
            ("a lost cache", shipped.as_str(), &b, false, ""),
            ("a new runner", "", &b, true, ""),
            ("after a diff", marked.as_str(), &b, false, a.as_str()),
            ("a later build", marked.as_str(), &c, false, ""),
        ] {
            let superseded = EarlierBuilds::parse("r", listing).superseded_by(&format!("sha256:{built}0"), is_rebuilt);
            assert_eq!(superseded.into_iter().collect::<String>(), expected, "{case}");
        }
    }
}
