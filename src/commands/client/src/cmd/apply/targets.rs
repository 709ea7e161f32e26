//! The architecture that each service is built for, and the Pods that must be kept off other nodes. Pure.
//!
//! A service gets one image, because a shipped image has one platform, and Docker's classic image store cannot hold
//! more. The choice depends only on the project and the clusters, never on the machine that builds, so all developers
//! of a project make the same one.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::validation::Fields as _;
use barque_compose::Recipe;
use barque_scheduler::storage::SELECTED_NODE;
use serde_json::Value;

use super::containers::{first, pod_spec};
use super::existing::Live;
use super::nodes::{Nodes, architecture_of, selected_architecture};
use crate::cmd::image::platform::{architecture, of_nodes_for};

/// Docker's variable for the platform of a build that names none.
pub const DEFAULT_PLATFORM: &str = "DOCKER_DEFAULT_PLATFORM";

/// Why no image would run wherever a service's Pods may be.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    #[error(
        "nothing was applied: services.{service} has the platform {platform}, but its nodes are {nodes}; \
         remove `platform` and `build.platforms` to build for them"
    )]
    Named { service: String, platform: String, nodes: String },
    #[error(
        "nothing was applied: {DEFAULT_PLATFORM} is {platform}, but the nodes of services.{service} are {nodes}; \
         unset it to build for them"
    )]
    Variable { service: String, platform: String, nodes: String },
    #[error(
        "nothing was applied: services.{service} is built once, but its nodes have no architecture in common; \
         apply to one context at a time, and give services that share an image, a base or a volume the same constraints"
    )]
    NoneInCommon { service: String },
    #[error(
        "nothing was applied: services.{service} is global and its nodes are {nodes}, but a build is for one of them; \
         set its `platform` to run it only there, or replace `build` with a multi-platform `image`"
    )]
    Global { service: String, nodes: String },
    #[error(
        "nothing was applied: the nodes are {nodes}, and you may not list them to see which can run \
         services.{service}; set its `platform`"
    )]
    Undecided { service: String, nodes: String },
}

/// One cluster that gets the project.
#[derive(Default)]
pub struct Destination {
    pub nodes: Nodes,
    pub live: Live,
}

pub struct Targets<'a> {
    pub recipes: &'a [Recipe],
    /// The project's draft, in which a built image is named by its repository.
    pub objects: &'a [Value],
    pub destinations: &'a [Destination],
    /// The value of [`DEFAULT_PLATFORM`].
    pub variable: Option<&'a str>,
}

pub fn platforms<'a>(architectures: impl IntoIterator<Item = &'a str>) -> String {
    architectures.into_iter().map(|name| format!("linux/{name}")).collect::<Vec<_>>().join(" and ")
}

impl<'a> Targets<'a> {
    /// The architecture of a recipe's image. `None` if it names none, and no cluster tells of any node.
    pub fn architecture(&self, recipe: &Recipe) -> Result<Option<String>, TargetError> {
        match self.named(recipe) {
            Some(named) => self.check(recipe, &named).map(|()| Some(named)),
            None => self.choose(recipe),
        }
    }

    /// The architecture that the user has asked for.
    pub fn named(&self, recipe: &Recipe) -> Option<String> {
        architecture(recipe.build.platform.as_deref().or(self.variable)?)
    }

    /// The `nodeSelector` values, by container, that a recipe's image needs in a cluster. A selector that is live
    /// stays, because removing it would replace Pods for nothing.
    pub fn restrictions(
        &self,
        recipe: &Recipe,
        built_for: &str,
        destination: &Destination,
    ) -> BTreeMap<String, String> {
        let own = of_nodes_for(built_for);
        let needs_selector = |workload: &&Value| {
            destination.nodes.architectures_for(workload).iter().any(|other| *other != own)
                || destination.live_of(workload).and_then(selected_architecture).is_some()
        };
        let name = |workload: &Value| first(workload).text("name").to_owned();
        let (users, mut restricted) = (self.users(recipe), BTreeMap::new());
        // A new neighbour must not create a shared volume on another node. One that is live has its volumes.
        for neighbour in self.connected(users.clone(), share_node) {
            let selected = match destination.live_of(neighbour) {
                _ if self.recipe_of(neighbour).is_some() => None,
                Some(live) => selected_architecture(live),
                None => {
                    let met = destination.nodes.architectures_for(neighbour);
                    (met.len() > 1 && met.contains(own)).then_some(own)
                }
            };
            restricted.extend(selected.map(|selected| (name(neighbour), selected.to_owned())));
        }
        restricted.extend(users.into_iter().filter(needs_selector).map(|user| (name(user), own.to_owned())));
        restricted
    }

    fn check(&self, recipe: &Recipe, named: &str) -> Result<(), TargetError> {
        let mut all = self.architectures_for(&self.users(recipe)).into_iter();
        let Some(others) = all.find(|met| !met.contains(of_nodes_for(named))) else { return Ok(()) };
        let (service, nodes) = (recipe.build.service.clone(), platforms(others));
        Err(match recipe.build.platform.clone() {
            Some(platform) => TargetError::Named { service, platform, nodes },
            None => TargetError::Variable { service, platform: self.variable.unwrap_or_default().to_owned(), nodes },
        })
    }

    fn choose(&self, recipe: &Recipe) -> Result<Option<String>, TargetError> {
        let (service, mut users) = (recipe.build.service.clone(), self.users(recipe));
        let group =
            self.connected(users.clone(), |left, right| share_node(left, right) || self.share_image(left, right));
        let common = self.architectures_for(&group).into_iter().reduce(|common, met| &common & &met);
        let Some(mut common) = common else { return Ok(None) };
        users.retain(|workload| workload["kind"] == "DaemonSet");
        if let Some(mixed) = self.architectures_for(&users).into_iter().find(|met| met.len() > 1) {
            return Err(TargetError::Global { service, nodes: platforms(mixed) });
        }
        for named in group.iter().filter_map(|workload| self.named(self.recipe_of(workload)?)) {
            common.retain(|candidate| *candidate == of_nodes_for(&named));
        }
        let score = |candidate: &str| {
            let scores = self.destinations.iter().map(|destination| destination.score(&group, candidate));
            scores.max().unwrap_or_default()
        };
        // Of equal ones, the first by name.
        match common.iter().copied().rev().max_by_key(|candidate| score(candidate)) {
            None => Err(TargetError::NoneInCommon { service }),
            Some(best) if common.len() > 1 && score(best) == Score::default() => {
                Err(TargetError::Undecided { service, nodes: platforms(common) })
            }
            Some(best) => Ok(Some(best.to_owned())),
        }
    }

    /// For each workload in each cluster that has nodes.
    fn architectures_for(&self, workloads: &[&Value]) -> Vec<BTreeSet<&'a str>> {
        let mut all = Vec::new();
        for destination in self.destinations {
            all.extend(workloads.iter().map(|workload| destination.nodes.architectures_for(workload)));
        }
        all.retain(|met| !met.is_empty());
        all
    }

    /// The workloads that run a recipe's image.
    fn users(&self, recipe: &Recipe) -> Vec<&'a Value> {
        self.objects.iter().filter(|object| first(object)["image"] == recipe.build.repository).collect()
    }

    fn recipe_of(&self, workload: &Value) -> Option<&'a Recipe> {
        self.recipes.iter().find(|recipe| first(workload)["image"] == recipe.build.repository)
    }

    /// Adds the workloads that are tied to the members, directly or through others.
    fn connected(&self, mut members: Vec<&'a Value>, are_tied: impl Fn(&Value, &Value) -> bool) -> Vec<&'a Value> {
        while let Some(next) = self
            .objects
            .iter()
            .find(|object| !members.contains(object) && members.iter().any(|member| are_tied(member, object)))
        {
            members.push(next);
        }
        members
    }

    /// They run one built image, or one's image is the other's base.
    fn share_image(&self, left: &Value, right: &Value) -> bool {
        let uses = |user: &Recipe, base: &Recipe| {
            user.build.service == base.build.service || user.after.contains(&base.build.service)
        };
        self.recipe_of(left).zip(self.recipe_of(right)).is_some_and(|(one, other)| uses(one, other) || uses(other, one))
    }
}

fn claims(workload: &Value) -> impl Iterator<Item = &str> {
    pod_spec(workload).list("volumes").iter().filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

/// Whether they mount one claim, which is most often on one node's disk. A DaemonSet's is on the network.
fn share_node(left: &Value, right: &Value) -> bool {
    left["kind"] != "DaemonSet"
        && right["kind"] != "DaemonSet"
        && claims(left).any(|own| claims(right).any(|other| own == other))
}

/// What speaks for an architecture, the weightiest first.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// Live workloads that select it, or whose shipped image has it.
    deployed: usize,
    /// Claims that were provisioned on its nodes, and may be unable to leave.
    claims: usize,
    ready_pods: usize,
    nodes: usize,
}

impl Destination {
    fn live_of(&self, workload: &Value) -> Option<&Value> {
        self.live.workloads.iter().find(|live| first(live)["name"] == first(workload)["name"])
    }

    fn score(&self, group: &[&Value], candidate: &str) -> Score {
        let is_on_it = |node: &str| self.nodes.architecture_of_named(node) == Some(candidate);
        let is_ready = |pod: &Value| pod["status"]["containerStatuses"][0].flag("ready");
        let mut score = Score::default();
        for workload in group {
            if let Some(live) = self.live_of(workload) {
                let of_image = self.nodes.shipped.get(first(live).text("image")).map(String::as_str);
                score.deployed += usize::from(selected_architecture(live).or(of_image) == Some(candidate));
            }
            for claim in &self.live.claims {
                let is_mounted = claims(workload).any(|name| claim["metadata"]["name"] == name);
                score.claims +=
                    usize::from(is_mounted && is_on_it(claim["metadata"]["annotations"].text(SELECTED_NODE)));
            }
            // The items of a list have no `kind`.
            for pod in
                self.live.pods.iter().filter(|pod| pod["spec"]["containers"][0]["name"] == first(workload)["name"])
            {
                score.ready_pods += usize::from(is_ready(pod) && is_on_it(pod["spec"].text("nodeName")));
            }
            score.nodes +=
                self.nodes.eligible(workload).iter().filter(|node| architecture_of(node) == candidate).count();
        }
        score
    }
}

#[cfg(test)]
mod tests {
    use barque_compose::ARCHITECTURE_LABEL;
    use serde_json::json;

    use super::*;

    const MIXED: [(&str, &str); 3] = [("pc", "amd64"), ("pi-1", "arm64"), ("pi-2", "arm64")];

    fn cluster(nodes: &[(&str, &str)]) -> Destination {
        Destination { nodes: Nodes::of(nodes), ..Destination::default() }
    }

    fn recipe(name: &str, platform: Option<&str>) -> Recipe {
        let mut recipe = Recipe::default();
        (recipe.build.service, recipe.build.repository) = (name.to_owned(), name.to_owned());
        recipe.build.platform = platform.map(str::to_owned);
        recipe
    }

    fn workload(name: &str, mut spec: Value) -> Value {
        spec["containers"] = json!([{"name": name, "image": name}]);
        json!({"kind": "Deployment", "spec": {"template": {"spec": spec}}})
    }

    /// The first recipe's architecture, with `!` for each Pod template that gets a selector.
    fn outcome(recipes: &[Recipe], objects: &[Value], destinations: &[Destination], variable: Option<&str>) -> String {
        let targets = Targets { recipes, objects, destinations, variable };
        match targets.architecture(&recipes[0]) {
            Ok(Some(chosen)) => {
                let marks = "!".repeat(targets.restrictions(&recipes[0], &chosen, &destinations[0]).len());
                format!("{chosen}{marks}")
            }
            Ok(None) => "unknown".to_owned(),
            Err(error) => format!("{error:?}").split(' ').next().unwrap().to_owned(),
        }
    }

    fn of_web(platform: Option<&str>, variable: Option<&str>, destinations: &[Destination]) -> String {
        outcome(&[recipe("web", platform)], &[workload("web", json!({}))], destinations, variable)
    }

    #[test]
    fn a_build_is_for_the_nodes_unless_the_user_names_a_platform() {
        let (amd64, arm64) = (Some("linux/amd64"), Some("linux/arm64"));
        for (platform, variable, nodes, expected) in [
            (None, None, &MIXED[..1], "amd64"),
            (None, Some(""), &MIXED[1..], "arm64"),
            (None, None, &MIXED[..0], "unknown"),
            (None, None, &MIXED[..2], "amd64!"),
            (None, None, &MIXED[..], "arm64!"),
            (None, amd64, &MIXED[..], "amd64!"),
            (amd64, arm64, &MIXED[..1], "amd64"),
            (Some("linux/386"), None, &MIXED[..1], "386"),
            (arm64, None, &MIXED[..1], "Named"),
            (None, arm64, &MIXED[..1], "Variable"),
        ] {
            assert_eq!(of_web(platform, variable, &[cluster(nodes)]), expected, "{platform:?} {variable:?} {nodes:?}");
        }
        assert_eq!(of_web(None, None, &[cluster(&MIXED), cluster(&MIXED[..1])]), "amd64!");
        assert_eq!(of_web(None, None, &[cluster(&MIXED[1..]), cluster(&MIXED[..1])]), "NoneInCommon");
    }

    #[test]
    fn a_service_stays_where_it_runs_or_has_data() {
        let volumes = json!({"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]});
        let (recipes, objects) = ([recipe("web", None)], [workload("web", volumes)]);
        let with = |live: Live| outcome(&recipes, &objects, &[Destination { live, ..cluster(&MIXED) }], None);
        let claim = json!({"metadata": {"name": "data", "annotations": {SELECTED_NODE: "pc"}}});
        let spec = json!({"nodeName": "pc", "containers": [{"name": "web"}]});
        let pod = json!({"spec": spec, "status": {"containerStatuses": [{"ready": true}]}});
        let restricted = workload("web", json!({"nodeSelector": {ARCHITECTURE_LABEL: "amd64"}}));
        assert_eq!(with(Live::default()), "arm64!");
        assert_eq!(with(Live { claims: vec![claim], ..Live::default() }), "amd64!");
        assert_eq!(with(Live { pods: vec![pod], ..Live::default() }), "amd64!");
        assert_eq!(with(Live { workloads: vec![restricted], ..Live::default() }), "amd64!");
    }

    #[test]
    fn a_base_and_a_neighbour_follow_the_constraints_of_a_service() {
        let together = json!([{"persistentVolumeClaim": {"claimName": "data"}}]);
        let objects = [
            workload("base", json!({})),
            workload("web", json!({"volumes": together})),
            workload("db", json!({"volumes": together, "nodeName": "pc"})),
        ];
        let mut recipes = [recipe("base", None), recipe("web", None)];
        assert_eq!(outcome(&recipes, &objects, &[cluster(&MIXED)], None), "arm64!");
        recipes[1].after.push("base".to_owned());
        assert_eq!(outcome(&recipes, &objects, &[cluster(&MIXED)], None), "amd64!");
    }

    #[test]
    fn only_a_new_neighbour_is_restricted_too() {
        let volumes = json!({"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]});
        let (recipes, objects) = ([recipe("web", None)], [workload("web", volumes.clone()), workload("db", volumes)]);
        let mut mixed = [cluster(&MIXED)];
        assert_eq!(outcome(&recipes, &objects, &mixed, None), "arm64!!");
        mixed[0].live.workloads.push(objects[1].clone());
        assert_eq!(outcome(&recipes, &objects, &mixed, None), "arm64!");
        assert_eq!(outcome(&recipes, &objects, &[cluster(&MIXED[1..])], None), "arm64");
    }

    #[test]
    fn a_guess_that_could_strand_pods_is_refused() {
        let mut global = workload("web", json!({}));
        global["kind"] = json!("DaemonSet");
        assert_eq!(outcome(&[recipe("web", None)], &[global], &[cluster(&MIXED)], None), "Global");
        let mut unlisted = [cluster(&MIXED)];
        unlisted[0].nodes.listed.clear();
        assert_eq!(of_web(None, None, &unlisted), "Undecided");
        assert_eq!(of_web(Some("linux/amd64"), None, &unlisted), "amd64!");
        unlisted[0].live.workloads.push(workload("web", json!({})));
        unlisted[0].nodes.shipped.insert("web".to_owned(), "arm64".to_owned());
        assert_eq!(of_web(None, None, &unlisted), "arm64!");
    }
}
