//! kube-scheduler's own configuration file, `KubeSchedulerConfiguration`, so
//! that one that exists can be used as it is. What has no meaning here is
//! named, never left out in silence.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_api::cron::go_duration;
use barque_api::k8s_openapi::api::core::v1::{NodeAffinity, TopologySpreadConstraint};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::SCHEDULER_NAME;
use crate::pod::NodeTerm;
use crate::profile::{Plugin, Profile, Profiles, ResourceName, Strategy};
use crate::queue::{BACKOFF_BASE, BACKOFF_CAP};
use crate::score::MAX_BALANCED;

/// `apiVersion` of the file.
const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Profiles of one file, at most.
const MAX_PROFILES: usize = 64;

/// Why `percentageOfNodesToScore` has no effect.
const ALL_NODES: &str = "nodes are kept sorted, so all of them are always scored";

/// Why a configuration is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {problem}")]
pub struct ConfigProblem {
    /// Where, as in `profiles[0].plugins`.
    pub path: String,
    /// What is wrong.
    pub problem: String,
}

fn problem(path: impl Into<String>, problem: impl ToString) -> ConfigProblem {
    ConfigProblem { path: path.into(), problem: problem.to_string() }
}

/// What a file says.
#[derive(Debug, Clone, PartialEq)]
pub struct Configuration {
    /// Its profiles.
    pub profiles: Profiles,
    /// First and longest pause of a Pod that has no place.
    pub backoff: (Duration, Duration),
    /// Paths of what it says that has no meaning here, with the reason.
    pub without_effect: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    #[serde(default)]
    profiles: Vec<FileProfile>,
    pod_initial_backoff_seconds: Option<u64>,
    pod_max_backoff_seconds: Option<u64>,
    #[serde(default)]
    extenders: Vec<Value>,
    parallelism: Option<Value>,
    leader_election: Option<Value>,
    client_connection: Option<Value>,
    percentage_of_nodes_to_score: Option<Value>,
    enable_profiling: Option<Value>,
    enable_contention_profiling: Option<Value>,
    delay_cache_until_active: Option<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileProfile {
    scheduler_name: Option<String>,
    percentage_of_nodes_to_score: Option<Value>,
    #[serde(default)]
    plugins: BTreeMap<String, PluginLists>,
    #[serde(default)]
    plugin_config: Vec<PluginConfig>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PluginLists {
    #[serde(default)]
    enabled: Vec<Named>,
    #[serde(default)]
    disabled: Vec<Named>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Named {
    name: String,
    weight: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PluginConfig {
    name: String,
    #[serde(default)]
    args: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Weighted {
    name: String,
    weight: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FitArgs {
    #[serde(default)]
    ignored_resources: Vec<String>,
    #[serde(default)]
    ignored_resource_groups: Vec<String>,
    scoring_strategy: Option<ScoringStrategy>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ScoringStrategy {
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(default)]
    resources: Vec<Weighted>,
    requested_to_capacity_ratio: Option<RatioArgs>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RatioArgs {
    shape: Vec<RatioPoint>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RatioPoint {
    utilization: i64,
    score: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct BalancedArgs {
    #[serde(default)]
    resources: Vec<Weighted>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SpreadArgs {
    #[serde(default)]
    default_constraints: Vec<TopologySpreadConstraint>,
    defaulting_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AffinityArgs {
    hard_pod_affinity_weight: Option<i64>,
    ignore_preferred_terms_of_existing_pods: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct NodeAffinityArgs {
    added_affinity: Option<NodeAffinity>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PreemptionArgs {
    min_candidate_nodes_percentage: Option<usize>,
    min_candidate_nodes_absolute: Option<usize>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct VolumeArgs {
    bind_timeout_seconds: Option<Value>,
    shape: Option<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct DeviceArgs {
    filter_timeout: Option<Value>,
    binding_timeout: Option<String>,
}

/// Paths of what has no meaning here, with the reason.
#[derive(Default)]
struct WithoutEffect(Vec<String>);

impl WithoutEffect {
    fn note(&mut self, path: &str, given: Option<&Value>, why: &str) {
        if given.is_some() {
            self.0.push(format!("{path} ({why})"));
        }
    }
}

impl Configuration {
    /// Reads a file that has been made JSON of.
    ///
    /// # Errors
    /// Where and why it makes no sense.
    pub fn parse(file: Value) -> Result<Self, ConfigProblem> {
        let file: File = barque_input::from_value(file).map_err(|error| {
            problem(if error.option.is_empty() { "file" } else { error.option.as_str() }, &error.message)
        })?;
        if file.api_version != API_VERSION || file.kind != "KubeSchedulerConfiguration" {
            return Err(problem("apiVersion", format!("not a KubeSchedulerConfiguration of {API_VERSION}")));
        }
        if !file.extenders.is_empty() {
            return Err(problem("extenders", "extenders are not supported; run a second scheduler instead"));
        }
        if file.profiles.len() > MAX_PROFILES {
            return Err(problem("profiles", format!("more than {MAX_PROFILES}")));
        }
        let mut without_effect = WithoutEffect::default();
        for (name, given, why) in [
            ("parallelism", &file.parallelism, "scheduling runs in a single pass"),
            ("leaderElection", &file.leader_election, "the scheduler runs on the Raft leader"),
            ("clientConnection", &file.client_connection, "the scheduler is a part of the master"),
            ("percentageOfNodesToScore", &file.percentage_of_nodes_to_score, ALL_NODES),
            ("enableProfiling", &file.enable_profiling, "the masters' own settings apply"),
            ("enableContentionProfiling", &file.enable_contention_profiling, "the masters' own settings apply"),
            ("delayCacheUntilActive", &file.delay_cache_until_active, "every master has all objects"),
        ] {
            without_effect.note(name, given.as_ref(), why);
        }
        let seconds = |given: Option<u64>, default: Duration| given.map_or(default, Duration::from_secs);
        let first = seconds(file.pod_initial_backoff_seconds, BACKOFF_BASE);
        let longest = seconds(file.pod_max_backoff_seconds, BACKOFF_CAP.max(first));
        if first.is_zero() || longest < first {
            return Err(problem(
                "podMaxBackoffSeconds",
                "must not be less than podInitialBackoffSeconds, which is above 0",
            ));
        }
        let mut profiles: Vec<Profile> = Vec::new();
        for (at, profile) in file.profiles.into_iter().enumerate() {
            let path = format!("profiles[{at}]");
            let share = profile.percentage_of_nodes_to_score.as_ref();
            without_effect.note(&format!("{path}.percentageOfNodesToScore"), share, ALL_NODES);
            let built = read_profile(&path, profile, &mut without_effect)?;
            if profiles.iter().any(|other| other.name == built.name) {
                return Err(problem(format!("{path}.schedulerName"), format!("{:?} is listed twice", built.name)));
            }
            profiles.push(built);
        }
        Ok(Self { profiles: Profiles::new(profiles), backoff: (first, longest), without_effect: without_effect.0 })
    }
}

fn read_profile(path: &str, file: FileProfile, without_effect: &mut WithoutEffect) -> Result<Profile, ConfigProblem> {
    let name = file.scheduler_name.unwrap_or_else(|| SCHEDULER_NAME.to_owned());
    if name.is_empty() {
        return Err(problem(format!("{path}.schedulerName"), "must not be empty"));
    }
    let mut profile = Profile { name: name.into(), ..Profile::default() };
    // What is said about one point counts more than what is said about all.
    let (all, others): (Vec<_>, Vec<_>) = file.plugins.into_iter().partition(|(point, _)| point == "multiPoint");
    for (point, lists) in all.into_iter().chain(others) {
        apply_point(&format!("{path}.plugins.{point}"), &point, &lists, &mut profile)?;
    }
    for (at, config) in file.plugin_config.into_iter().enumerate() {
        apply_args(&format!("{path}.pluginConfig[{at}]"), config, &mut profile, without_effect)?;
    }
    Ok(profile)
}

/// Parts of scheduling at which plugins act.
const POINTS: [&str; 15] = [
    "multiPoint",
    "preEnqueue",
    "queueSort",
    "preFilter",
    "filter",
    "postFilter",
    "preScore",
    "score",
    "reserve",
    "permit",
    "preBind",
    "bind",
    "postBind",
    "placementGenerate",
    "placementScore",
];

fn apply_point(path: &str, point: &str, lists: &PluginLists, profile: &mut Profile) -> Result<(), ConfigProblem> {
    if !POINTS.contains(&point) {
        return Err(problem(path, "there is no such extension point"));
    }
    let everywhere = point == "multiPoint";
    let mut switch = |plugin: Plugin, on: bool, weight: Option<i64>| {
        let mut done = false;
        if (everywhere || point == "filter" || point == "preFilter") && Plugin::FILTERS.contains(&plugin) {
            profile.filters.set(plugin, on);
            done = true;
        }
        if (everywhere || point == "score" || point == "preScore")
            && let Some(at) = Plugin::SCORES.iter().position(|score| *score == plugin)
        {
            let weight = weight.filter(|weight| *weight != 0).unwrap_or(plugin.default_weight());
            profile.weights[at] = if on { weight } else { 0 };
            done = true;
        }
        if (everywhere || point == "postFilter") && plugin == Plugin::DefaultPreemption {
            profile.preempts = on;
            done = true;
        }
        done
    };
    for (at, named) in lists.disabled.iter().enumerate() {
        if named.name == "*" {
            for plugin in Plugin::ALL {
                switch(plugin, false, None);
            }
            continue;
        }
        let path = format!("{path}.disabled[{at}].name");
        let plugin = plugin(&path, &named.name)?;
        if !switch(plugin, false, None) {
            return Err(problem(path, format!("{} cannot be switched off here", named.name)));
        }
    }
    for (at, named) in lists.enabled.iter().enumerate() {
        let path = format!("{path}.enabled[{at}]");
        if named.weight.is_some_and(|weight| !(0..=100).contains(&weight)) {
            return Err(problem(format!("{path}.weight"), "must be between 0 and 100"));
        }
        // What is always on may be named as well.
        switch(plugin(&format!("{path}.name"), &named.name)?, true, named.weight);
    }
    Ok(())
}

fn plugin(path: &str, name: &str) -> Result<Plugin, ConfigProblem> {
    Plugin::parse(name).ok_or_else(|| problem(path, format!("there is no plugin {name:?}")))
}

fn resources(path: &str, given: Vec<Weighted>) -> Result<Vec<(ResourceName, i64)>, ConfigProblem> {
    given
        .into_iter()
        .enumerate()
        .map(|(at, resource)| match resource.weight.filter(|weight| *weight != 0).unwrap_or(1) {
            weight @ 1..=100 => Ok((ResourceName::from(resource.name.as_str()), weight)),
            _ => Err(problem(format!("{path}[{at}].weight"), "must be between 1 and 100")),
        })
        .collect()
}

fn apply_args(
    path: &str,
    config: PluginConfig,
    profile: &mut Profile,
    without_effect: &mut WithoutEffect,
) -> Result<(), ConfigProblem> {
    fn args<T: serde::de::DeserializeOwned>(path: &str, name: &str, mut args: Value) -> Result<T, ConfigProblem> {
        if args.is_null() {
            args = Map::new().into();
        }
        if let Some(map) = args.as_object_mut() {
            let kind = map.remove("kind");
            map.remove("apiVersion");
            if kind.is_some_and(|kind| kind != format!("{name}Args")) {
                return Err(problem(format!("{path}.args.kind"), format!("must be {name}Args")));
            }
        }
        barque_input::from_value(args).map_err(|error| {
            let error = error.within(&format!("{path}.args"));
            problem(error.option, error.message)
        })
    }
    let name = config.name.as_str();
    match plugin(&format!("{path}.name"), name)? {
        Plugin::NodeResourcesFit => {
            let args: FitArgs = args(path, name, config.args)?;
            profile.ignored_resources = args.ignored_resources;
            profile.ignored_resource_groups = args.ignored_resource_groups;
            if let Some(strategy) = args.scoring_strategy {
                apply_strategy(&format!("{path}.args.scoringStrategy"), strategy, profile)?;
            }
        }
        Plugin::NodeResourcesBalancedAllocation => {
            let args: BalancedArgs = args(path, name, config.args)?;
            if args.resources.len() > MAX_BALANCED {
                return Err(problem(format!("{path}.args.resources"), format!("more than {MAX_BALANCED}")));
            }
            if !args.resources.is_empty() {
                profile.balanced_resources = resources(&format!("{path}.args.resources"), args.resources)?;
            }
        }
        Plugin::PodTopologySpread => {
            let args: SpreadArgs = args(path, name, config.args)?;
            profile.spreads_siblings = match args.defaulting_type.as_deref() {
                None | Some("System") => true,
                Some("List") => false,
                Some(_) => return Err(problem(format!("{path}.args.defaultingType"), "must be System or List")),
            };
            let given = &args.default_constraints;
            if profile.spreads_siblings && !given.is_empty() {
                return Err(problem(format!("{path}.args.defaultingType"), "must be List with defaultConstraints"));
            }
            for (at, constraint) in given.iter().enumerate() {
                if let Some(flaw) = flaw(constraint, &given[..at]) {
                    return Err(problem(format!("{path}.args.defaultConstraints[{at}]"), flaw));
                }
            }
            profile.default_spread = args.default_constraints;
        }
        Plugin::InterPodAffinity => {
            let args: AffinityArgs = args(path, name, config.args)?;
            let weight = args.hard_pod_affinity_weight.unwrap_or(1);
            if !(0..=100).contains(&weight) {
                return Err(problem(format!("{path}.args.hardPodAffinityWeight"), "must be between 0 and 100"));
            }
            profile.hard_pod_affinity_weight = weight;
            profile.ignore_preferred_of_existing = args.ignore_preferred_terms_of_existing_pods.unwrap_or(false);
        }
        Plugin::NodeAffinity => {
            let added = args::<NodeAffinityArgs>(path, name, config.args)?.added_affinity.unwrap_or_default();
            let required = added.required_during_scheduling_ignored_during_execution;
            profile.added_required =
                required.map(|required| required.node_selector_terms.iter().map(NodeTerm::of).collect());
            let preferred = added.preferred_during_scheduling_ignored_during_execution;
            profile.added_preferred =
                preferred.iter().flatten().map(|term| (term.weight, NodeTerm::of(&term.preference))).collect();
        }
        Plugin::DefaultPreemption => {
            let args: PreemptionArgs = args(path, name, config.args)?;
            let percent = args.min_candidate_nodes_percentage.unwrap_or(profile.min_candidate_percent);
            let absolute = args.min_candidate_nodes_absolute.unwrap_or(profile.min_candidates);
            if percent > 100 || (percent == 0 && absolute == 0) {
                return Err(problem(
                    format!("{path}.args"),
                    "at least one node must be considered, and at most 100 percent",
                ));
            }
            (profile.min_candidate_percent, profile.min_candidates) = (percent, absolute);
        }
        Plugin::VolumeBinding => {
            let args: VolumeArgs = args(path, name, config.args)?;
            let (timeout, shape) = (args.bind_timeout_seconds.as_ref(), args.shape.as_ref());
            let why = "a Pod waits for its claims without a timeout";
            without_effect.note(&format!("{path}.args.bindTimeoutSeconds"), timeout, why);
            without_effect.note(&format!("{path}.args.shape"), shape, "storage capacity is not scored");
        }
        Plugin::DynamicResources => {
            let args: DeviceArgs = args(path, name, config.args)?;
            let why = "device allocation is limited by attempts, not by time";
            without_effect.note(&format!("{path}.args.filterTimeout"), args.filter_timeout.as_ref(), why);
            if let Some(timeout) = args.binding_timeout {
                let seconds = go_duration(&timeout).and_then(|nanos| i64::try_from(nanos / NANOS_PER_SECOND).ok());
                let seconds = seconds.filter(|seconds| *seconds >= 1);
                let refused = || problem(format!("{path}.args.bindingTimeout"), "must be a duration of at least 1s");
                profile.devices_ready_within = seconds.ok_or_else(refused)?;
            }
        }
        _ => return Err(problem(format!("{path}.name"), format!("{name} takes no arguments"))),
    }
    Ok(())
}

/// What is wrong with a default constraint, if anything.
fn flaw(constraint: &TopologySpreadConstraint, before: &[TopologySpreadConstraint]) -> Option<&'static str> {
    let (key, when) = (&constraint.topology_key, &constraint.when_unsatisfiable);
    if constraint.label_selector.is_some() {
        Some("must not define a selector: it is deduced for each Pod")
    } else if constraint.max_skew < 1 {
        Some("maxSkew must be greater than zero")
    } else if key.is_empty() {
        Some("topologyKey must not be empty")
    } else if !matches!(when.as_str(), "DoNotSchedule" | "ScheduleAnyway") {
        Some("whenUnsatisfiable must be DoNotSchedule or ScheduleAnyway")
    } else if before.iter().any(|other| (&other.topology_key, &other.when_unsatisfiable) == (key, when)) {
        Some("is listed twice")
    } else {
        None
    }
}

fn apply_strategy(path: &str, strategy: ScoringStrategy, profile: &mut Profile) -> Result<(), ConfigProblem> {
    if !strategy.resources.is_empty() {
        profile.fit_resources = resources(&format!("{path}.resources"), strategy.resources)?;
    }
    let shape = strategy.requested_to_capacity_ratio.map(|ratio| ratio.shape);
    profile.strategy = match (strategy.kind.as_deref(), shape) {
        (None | Some("LeastAllocated"), None) => Strategy::LeastAllocated,
        (Some("MostAllocated"), None) => Strategy::MostAllocated,
        (Some("RequestedToCapacityRatio"), Some(shape)) => {
            let rising = shape.windows(2).all(|pair| pair[0].utilization < pair[1].utilization);
            let sane = |point: &RatioPoint| (0..=100).contains(&point.utilization) && (0..=10).contains(&point.score);
            if shape.is_empty() || !rising || !shape.iter().all(sane) {
                let why =
                    "utilization must increase from point to point within 0 to 100, and score must be between 0 and 10";
                return Err(problem(format!("{path}.requestedToCapacityRatio.shape"), why));
            }
            Strategy::RequestedToCapacityRatio(shape.iter().map(|point| (point.utilization, point.score)).collect())
        }
        (Some("RequestedToCapacityRatio"), None) => {
            return Err(problem(format!("{path}.requestedToCapacityRatio"), "must be given for this type"));
        }
        (_, Some(_)) => {
            return Err(problem(
                format!("{path}.requestedToCapacityRatio"),
                "is for type RequestedToCapacityRatio only",
            ));
        }
        (Some(other), None) => return Err(problem(format!("{path}.type"), format!("there is no type {other:?}"))),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(profiles: Value) -> Result<Configuration, ConfigProblem> {
        let kind = "KubeSchedulerConfiguration";
        Configuration::parse(json!({"apiVersion": API_VERSION, "kind": kind, "profiles": profiles}))
    }

    #[test]
    fn profiles_weights_and_arguments() {
        let packing = json!({
            "schedulerName": "packing",
            "plugins": {
                "multiPoint": {"disabled": [{"name": "ImageLocality"}]},
                "score": {"enabled": [{"name": "NodeResourcesFit", "weight": 50}], "disabled": [{"name": "*"}]},
                "filter": {"disabled": [{"name": "NodePorts"}]},
                "postFilter": {"disabled": [{"name": "DefaultPreemption"}]},
            },
            "pluginConfig": [
                {"name": "NodeResourcesFit", "args": {
                    "kind": "NodeResourcesFitArgs",
                    "scoringStrategy": {"type": "MostAllocated", "resources": [{"name": "cpu", "weight": 2}]},
                }},
                {"name": "PodTopologySpread", "args": {"defaultingType": "List"}},
            ],
        });
        let read = parse(json!([packing, {}])).unwrap();
        let profile = read.profiles.get(read.profiles.position("packing").unwrap());
        assert_eq!(profile.weights, [0, 0, 50, 0, 0, 0, 0, 0]);
        assert!(!profile.filters.has(Plugin::NodePorts) && profile.filters.has(Plugin::NodeAffinity));
        assert!(!profile.preempts && !profile.spreads_siblings);
        assert_eq!((&profile.strategy, profile.fit_resources.len()), (&Strategy::MostAllocated, 1));
        assert_eq!(read.profiles.position(SCHEDULER_NAME), Some(1));
        assert_eq!(read.profiles.get(1).weights, Profile::default().weights);
    }

    #[test]
    fn timeouts_of_volumes_and_devices() {
        let with = |name: &str, args: Value| parse(json!([{"pluginConfig": [{"name": name, "args": args}]}]));
        let read = with("DynamicResources", json!({"filterTimeout": "10s", "bindingTimeout": "1m30s"})).unwrap();
        assert_eq!(read.profiles.get(0).devices_ready_within, 90);
        assert!(read.without_effect[0].starts_with("profiles[0].pluginConfig[0].args.filterTimeout ("));
        let wrong = with("DynamicResources", json!({"bindingTimeout": "10ms"})).unwrap_err();
        assert!(wrong.to_string().ends_with("bindingTimeout: must be a duration of at least 1s"));
        let read = with("VolumeBinding", json!({"bindTimeoutSeconds": 300})).unwrap();
        assert_eq!((read.profiles, read.without_effect.len()), (Profiles::default(), 1));
    }

    #[test]
    fn what_is_left_out_is_as_usual() {
        let resources = json!([{"name": "cpu", "weight": 0}, {"name": "memory"}]);
        let read = parse(json!([{
            "plugins": {"filter": {"disabled": [{"name": "NodeName"}]}, "placementScore": {}},
            "pluginConfig": [
                {"name": "NodeAffinity"},
                {"name": "InterPodAffinity", "args": null},
                {"name": "NodeResourcesBalancedAllocation", "args": {"resources": resources}},
            ],
        }]));
        let mut expected = Profile::default();
        expected.filters.set(Plugin::NodeName, false);
        assert_eq!(read.unwrap().profiles, Profiles::new(vec![expected]));
    }

    #[test]
    fn default_constraints() {
        let spread = |args: Value| parse(json!([{"pluginConfig": [{"name": "PodTopologySpread", "args": args}]}]));
        let constraint = json!({"topologyKey": "zone", "maxSkew": 2, "whenUnsatisfiable": "ScheduleAnyway"});
        let read = spread(json!({"defaultingType": "List", "defaultConstraints": [constraint]})).unwrap();
        let profile = read.profiles.get(0);
        assert_eq!((profile.default_spread.len(), profile.spreads_siblings), (1, false));
        let wrong = |args: Value| spread(args).unwrap_err().to_string();
        assert!(wrong(json!({"defaultConstraints": [constraint]})).ends_with("must be List with defaultConstraints"));
        let twice = json!({"defaultingType": "List", "defaultConstraints": [constraint, constraint]});
        assert!(wrong(twice).ends_with("defaultConstraints[1]: is listed twice"));
        let mut own = constraint.clone();
        own["labelSelector"] = json!({});
        assert!(wrong(json!({"defaultingType": "List", "defaultConstraints": [own]})).contains("selector"));
    }

    #[test]
    fn what_makes_no_sense_is_named() {
        let wrong = |profiles: Value| parse(profiles).unwrap_err().to_string();
        let score = |named: Value| json!([{"plugins": {"score": {"enabled": [named]}}}]);
        assert_eq!(
            wrong(score(json!({"name": "Magic"}))),
            "profiles[0].plugins.score.enabled[0].name: there is no plugin \"Magic\""
        );
        assert!(wrong(score(json!({"name": "ImageLocality", "weight": 101}))).contains("between 0 and 100"));
        assert!(wrong(json!([{}, {}])).ends_with("\"default-scheduler\" is listed twice"));
        assert!(wrong(json!([{"plugins": {"filter": {"disabled": [{"name": "DefaultBinder"}]}}}])).contains("cannot"));
        let file = json!({"apiVersion": API_VERSION, "kind": "KubeSchedulerConfiguration", "parallelism": 4});
        assert_eq!(
            Configuration::parse(file).unwrap().without_effect,
            ["parallelism (scheduling runs in a single pass)"]
        );
        let other = json!({"apiVersion": "v1", "kind": "Pod"});
        assert!(Configuration::parse(other).is_err());
    }
}
