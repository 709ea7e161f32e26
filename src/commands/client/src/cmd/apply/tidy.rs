//! Removes the images that builds replace from the user's Docker. A failure is ignored, so that it fails no apply.
//! Nothing is forced, so an image that a container uses stays.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use super::build::tag;
use super::docker::query;

/// `None` if Docker has no such image.
pub fn id(image: &str) -> Option<String> {
    query(&["image", "inspect", "--format={{.Id}}", "--", image])
}

/// Removes those of the `replaced` images that have lost all their names, with the steps that no `built` image has.
///
/// The classic builder's cache consists of such steps. Left to itself, the containerd image store would remove the
/// shared ones too.
pub fn remove_unnamed(replaced: &[String], built: &[String]) {
    let kept = LazyCell::new(|| built.iter().flat_map(|id| steps(id)).collect::<BTreeSet<String>>());
    for id in replaced {
        for step in steps(id) {
            if kept.contains(&step) || !is_unnamed(&step) || query(&["rmi", "--no-prune", "--", &step]).is_none() {
                break;
            }
        }
    }
}

fn is_unnamed(id: &str) -> bool {
    query(&["image", "inspect", "--format={{len .RepoTags}} {{len .RepoDigests}}", "--", id]).as_deref() == Some("0 0")
}

/// An image, and then those that it was built on, as far as Docker has them.
fn steps(id: &str) -> Vec<String> {
    let history = query(&["history", "--quiet", "--no-trunc", "--", id]).unwrap_or_default();
    history.lines().filter(|line| line.starts_with("sha256:")).map(str::to_owned).collect()
}

/// Removes the tags that earlier builds got in the repository of a pushed image.
pub fn remove_earlier_tags(pushed: &str) {
    let Some((repository, latest)) = pushed.rsplit_once(':') else { return };
    let listing = query(&["images", "--no-trunc", "--format={{.Tag}} {{.ID}}", "--", repository]).unwrap_or_default();
    for earlier in earlier_tags(&listing, latest) {
        query(&["rmi", "--", &format!("{repository}:{earlier}")]);
    }
}

/// A build's tag is the start of its id. Any other is the user's.
fn earlier_tags<'a>(listing: &'a str, latest: &str) -> Vec<&'a str> {
    let rows = listing.lines().filter_map(|line| line.split_once(' '));
    rows.filter(|&(name, id)| name != latest && tag(id) == Some(name)).map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tags_of_earlier_builds_go() {
        let listing =
            "aaaaaaaaaaaa sha256:aaaaaaaaaaaa0\nbbbbbbbbbbbb sha256:bbbbbbbbbbbb0\ncccccccccccc sha256:bbbbbbbbbbbb0";
        assert_eq!(earlier_tags(listing, "aaaaaaaaaaaa"), ["bbbbbbbbbbbb"]);
    }
}
