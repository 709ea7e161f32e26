//! The images of a project's built services, and whether a cluster gets them or keeps those that it runs.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::images::ShippedImage;
use barque_api::validation::Fields as _;
use barque_compose::Recipe;
use serde_json::Value;

use super::rebuilds::EarlierBuilds;
use crate::cmd::apply::build::{self, Settings};
use crate::cmd::apply::error::ApplyError;
use crate::cmd::apply::fingerprint::{self, Listing};
use crate::cmd::apply::shipping::Shipper;
use crate::cmd::apply::{containers, tidy};
use crate::cmd::files::ProjectDirectory;
use crate::cmd::image::local::Local;
use crate::cmd::image::platform::architecture;

/// Annotation of a workload: `FINGERPRINT IMAGE`. It is not in the Pod template, so it restarts nothing.
pub const SOURCES: &str = "barque.dev/sources";

/// What this machine has for a service.
#[derive(Default)]
pub struct Made {
    pub service: String,
    pub container: String,
    /// That which its image must have, if it is known.
    architecture: Option<String>,
    /// The image to ship.
    local: Option<Local>,
    /// The image's name in the registry.
    pub pushed: Option<String>,
    /// Of the sources as they are now.
    fingerprint: Option<String>,
    /// This command has built the image, so it has those sources.
    is_built: bool,
    /// `--no-cache`.
    is_forced: bool,
    /// The short ids of the images that the user has rebuilt into this one.
    superseded: BTreeSet<String>,
}

/// What a cluster runs for a service.
#[derive(Default)]
struct Running<'a> {
    image: &'a str,
    fingerprint: Option<&'a str>,
    /// A node could still get the image.
    is_available: bool,
    /// It is the one that this machine has.
    is_same: bool,
    /// The user has rebuilt it on this machine.
    is_superseded: bool,
}

/// Builds the images, and then pushes them if `settings` say so. `command` tells how to ship them again.
pub async fn build_all(
    recipes: &[Recipe],
    directory: &ProjectDirectory,
    settings: Settings,
    command: &str,
) -> Result<Vec<Made>, ApplyError> {
    let names = recipes.iter().flat_map(|it| it.tags.iter().cloned().chain([build::local_name(it)]));
    let mut replaced: Vec<String> = names.filter_map(|name| tidy::id(&name)).collect();
    replaced.dedup();
    let (mut all, mut earlier, mut ids) = (Vec::new(), BTreeMap::new(), Vec::new());
    let earlier_builds: Vec<EarlierBuilds> = recipes.iter().map(EarlierBuilds::read).collect();
    let rebuilt = rebuilt_services(recipes, &earlier_builds);
    for (recipe, earlier_builds) in recipes.iter().zip(&earlier_builds) {
        let before = Listing::of(recipe, directory);
        let built = build::build(recipe, directory, settings)?;
        ids.push(built.id.clone());
        let mut made = Made { is_built: true, is_forced: settings.no_cache, ..Made::of(recipe) };
        made.superseded = earlier_builds.record(&built.id, rebuilt.contains(&made.service));
        made.fingerprint =
            before.and_then(|before| fingerprint::of(recipe, directory, &before, &earlier, built.uses_local_images));
        earlier.extend(made.fingerprint.clone().map(|it| (made.service.clone(), it)));
        if settings.is_shipped {
            made.local = Some(inspect(recipe, &built.id, command).await?);
        } else {
            made.pushed = Some(built.name);
        }
        all.push(made);
    }
    // An unchanged image is not worth a question to Docker.
    replaced.retain(|id| !ids.contains(id));
    // Last to first, because one may be the base of another.
    replaced.reverse();
    tidy::remove_unnamed(&replaced, &ids);
    for made in all.iter().filter(|_| settings.may_push) {
        if let Some(image) = &made.pushed {
            build::push(&made.service, image)?;
            tidy::remove_earlier_tags(image);
        }
    }
    Ok(all)
}

/// The services whose names in Compose have images that Barque has not built, and those that are built from them.
fn rebuilt_services(recipes: &[Recipe], earlier_builds: &[EarlierBuilds]) -> BTreeSet<String> {
    let mut rebuilt = BTreeSet::<String>::new();
    for recipe in recipes {
        let id = recipe.tags.first().and_then(|tag| tidy::id(tag));
        // Services may share a name.
        let is_foreign = id.is_some_and(|id| !earlier_builds.iter().any(|builds| builds.contains(&id)));
        if is_foreign || recipe.after.iter().any(|base| rebuilt.contains(base)) {
            rebuilt.insert(recipe.build.service.clone());
        }
    }
    rebuilt
}

/// For `--no-build`: takes the images that Docker has under Compose's names, if there is a Docker.
pub async fn find_all(
    recipes: &[Recipe],
    directory: &ProjectDirectory,
    command: &str,
) -> Result<Vec<Made>, ApplyError> {
    let (mut all, mut earlier) = (Vec::new(), BTreeMap::new());
    for recipe in recipes {
        let mut made = Made::of(recipe);
        if let Some(id) = recipe.tags.first().and_then(|tag| tidy::id(tag)) {
            made.local = Some(inspect(recipe, &id, command).await?);
            // What an earlier apply has left is no reason for a restart. An image that the user has built is.
            if tidy::id(&build::local_name(recipe)) == Some(id) {
                made.superseded = EarlierBuilds::read(recipe).superseded;
                let listing = Listing::of(recipe, directory);
                made.fingerprint =
                    listing.and_then(|it| fingerprint::of(recipe, directory, &it, &earlier, !recipe.build.pull));
                earlier.extend(made.fingerprint.clone().map(|it| (made.service.clone(), it)));
            }
        }
        all.push(made);
    }
    Ok(all)
}

async fn inspect(recipe: &Recipe, id: &str, command: &str) -> Result<Local, ApplyError> {
    let local = Local::inspect_as(id, &recipe.container, command.to_owned()).await;
    let mut local = local.map_err(|source| ApplyError::Ship { image: recipe.build.service.clone(), source })?;
    local.service = Some(recipe.build.service.clone());
    let wanted: Vec<String> = build::architecture(recipe).iter().map(|name| format!("linux/{name}")).collect();
    Ok(local.variant_for(&wanted).await)
}

/// The fingerprint of a workload's image. It does not count once something else has changed the image.
fn recorded(workload: &Value) -> Option<&str> {
    let (fingerprint, image) = workload["metadata"]["annotations"][SOURCES].as_str()?.split_once(' ')?;
    (containers::first(workload)["image"] == image).then_some(fingerprint)
}

impl Made {
    fn of(recipe: &Recipe) -> Self {
        let (service, container) = (recipe.build.service.clone(), recipe.container.clone());
        Self { service, container, architecture: build::architecture(recipe), ..Self::default() }
    }

    /// The architecture that is needed, unless an image of this platform has it.
    fn needs_other_than(&self, platform: &str) -> Option<&str> {
        self.architecture.as_deref().filter(|wanted| architecture(platform).as_deref() != Some(*wanted))
    }

    /// Returns the service's image in a cluster, and the value of [`SOURCES`]. That cluster has the project's
    /// `workloads`, and `held` are the namespace's shipped images.
    pub async fn deliver(
        &self,
        shipper: &mut Shipper<'_>,
        namespace: &str,
        workloads: &[Value],
        held: &[ShippedImage],
    ) -> Result<(String, Option<String>), ApplyError> {
        let workload = workloads.iter().find(|it| containers::first(it)["name"] == self.container);
        let running = workload.map(|it| self.running(it, held)).unwrap_or_default();
        let image = if let Some(why) = self.reason_to_keep(&running) {
            shipper.note(format!("Note: {} keeps its image, because {why}.", self.service));
            running.image.to_owned()
        } else if let Some(local) = &self.local {
            if let Some(wanted) = self.needs_other_than(&local.platform) {
                let (service, image) = (self.service.clone(), local.platform.clone());
                return Err(ApplyError::BuiltForOther { service, image, wanted: wanted.to_owned() });
            }
            shipper.ship(local, namespace).await?
        } else {
            self.pushed.clone().ok_or_else(|| ApplyError::NotBuilt { service: self.service.clone() })?
        };
        let sources = self.sources(&running, &image);
        Ok((image, sources))
    }

    fn running<'a>(&self, workload: &'a Value, held: &[ShippedImage]) -> Running<'a> {
        let image = containers::first(workload).text("image");
        let (is_available, is_same, short_id) = if let Some(pushed) = &self.pushed {
            let [old, new] = [image, pushed.as_str()].map(|it| it.rsplit_once(':').map(|(repository, _)| repository));
            (old == new, image == pushed, image.rsplit_once(':').map(|(_, tag)| tag))
        } else {
            let record = held.iter().find(|it| it.image.contents.name.to_string() == image);
            let record = record.filter(|it| self.needs_other_than(&it.image.contents.platform).is_none());
            (
                record.is_some(),
                record.zip(self.local.as_ref()).is_some_and(|(it, local)| it.image.source_id == local.id),
                record.and_then(|it| build::tag(&it.image.source_id)),
            )
        };
        let is_superseded = short_id.is_some_and(|id| self.superseded.contains(id));
        Running { image, fingerprint: recorded(workload), is_available, is_same, is_superseded }
    }

    /// The same image is shipped again, which sends nothing, but repairs its copies and its record.
    fn reason_to_keep(&self, running: &Running<'_>) -> Option<&'static str> {
        if !running.is_available || running.is_same || running.is_superseded || self.is_forced {
            None
        } else if self.local.is_none() && self.pushed.is_none() {
            Some("of --no-build")
        } else {
            let is_unchanged = self.fingerprint.is_some() && self.fingerprint.as_deref() == running.fingerprint;
            is_unchanged.then_some(if self.is_built {
                "its sources are unchanged. To replace it, pass --no-cache"
            } else {
                "its sources are unchanged. To replace it, pass --no-cache instead of --no-build"
            })
        }
    }

    fn sources(&self, running: &Running<'_>, image: &str) -> Option<String> {
        let built = self.fingerprint.as_deref().filter(|_| self.is_built);
        let fingerprint = built.or(running.fingerprint.filter(|_| running.image == image))?;
        Some(format!("{fingerprint} {image}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn built(fingerprint: Option<&str>) -> Made {
        let (pushed, fingerprint) = (Some("r:5000/db:new".to_owned()), fingerprint.map(str::to_owned));
        Made { pushed, fingerprint, is_built: true, ..Made::default() }
    }

    #[test]
    fn an_image_is_kept_only_if_it_has_the_same_sources() {
        let rebuilt = |id: &str| Made { superseded: [id.to_owned()].into(), ..built(Some("f")) };
        for (made, image, sources, expected) in [
            (built(Some("f")), "r:5000/db:old", "f r:5000/db:old", true),
            (built(Some("g")), "r:5000/db:old", "f r:5000/db:old", false),
            (built(None), "r:5000/db:old", "", false),
            (built(Some("f")), "r:5000/db:by-hand", "f r:5000/db:old", false),
            (built(Some("f")), "elsewhere/db:old", "f elsewhere/db:old", false),
            (Made { is_forced: true, ..built(Some("f")) }, "r:5000/db:old", "f r:5000/db:old", false),
            (rebuilt("old"), "r:5000/db:old", "f r:5000/db:old", false),
            (rebuilt("other"), "r:5000/db:old", "f r:5000/db:old", true),
            (Made::default(), "shipped.barque.internal/shop/db:lost", "", false),
        ] {
            let metadata = json!({"annotations": {SOURCES: sources}});
            let workload = json!({"kind": "Pod", "metadata": metadata, "spec": {"containers": [{"image": image}]}});
            assert_eq!(made.reason_to_keep(&made.running(&workload, &[])).is_some(), expected, "{image} {sources}");
        }
    }

    #[test]
    fn only_a_build_tells_the_sources_of_a_new_image() {
        let running = Running { image: "old", fingerprint: Some("f"), is_available: true, ..Running::default() };
        assert!(Made::default().reason_to_keep(&running).is_some());
        assert_eq!(Made::default().sources(&running, "old").as_deref(), Some("f old"));
        assert_eq!(built(Some("g")).sources(&running, "new").as_deref(), Some("g new"));
        assert_eq!(Made { is_built: false, ..built(Some("g")) }.sources(&running, "new"), None);
    }
}
