//! The first apply with pins, `init` and `host-gateway`, to a project that has run without them.

use barque_api::compose::{HOST_GATEWAY, INIT};

use super::*;

const PROJECT: &str = "name: shop
x-common: &common {image: 'app:1', init: true, extra_hosts: ['Host.Docker.Internal:host-gateway'], environment: [PW]}
services:
  migrate: {<<: *common, command: [migrate]}
  seed: {<<: *common, command: [seed], restart: 'no', tty: false, cpus: 1}
  web: {<<: *common, depends_on: {migrate: {condition: service_completed_successfully}}}";
const FIRST: &str = "app:1@sha256:1";
const SECOND: &str = "app:1@sha256:2";

/// A cluster with the workloads of [`PROJECT`]. The Job and `seed` have ended, and `web` runs.
#[derive(Clone)]
struct Cluster {
    /// The oldest comes first.
    workloads: Vec<Value>,
    pods: Vec<Value>,
}

fn service(workload: &Value) -> &str {
    workload["spec"]["template"]["spec"]["containers"][0]["name"].as_str().unwrap()
}

fn workloads(text: &str, options: &Options) -> (Vec<Value>, Vec<Warning>) {
    let sources = vec![("compose.yaml".to_owned(), text.to_owned())];
    let input = Input { sources, environment: [("PW".to_owned(), "hunter2".to_owned())].into(), ..Input::default() };
    let Conversion { mut objects, warnings, .. } = convert(&input, &Memory(&[]), options).unwrap();
    objects.retain(|object| object["spec"]["template"].is_object());
    (objects, warnings)
}

impl Cluster {
    /// As a release without pins, `init` and `host-gateway` left it. Its Pods have the image of [`FIRST`].
    fn without_pins(text: &str) -> Self {
        let (workloads, _) = workloads(text, &Options::default());
        let pod = |workload: &Value| {
            let mut pod = workload["spec"]["template"].clone();
            let state = if service(workload) == "web" { "running" } else { "terminated" };
            let status = json!({"imageID": "docker-pullable://app@sha256:1", "state": {state: {}}});
            pod["status"] = json!({"phase": "Running", "containerStatuses": [status]});
            pod
        };
        Self { pods: workloads.iter().map(pod).collect(), workloads }
    }

    fn convert(&self, text: &str, pin: &str, pulls: bool) -> (Vec<Value>, Vec<Warning>) {
        let mut live = self.workloads.clone();
        for workload in &mut live {
            // As the API stores it.
            let container = &mut workload["spec"]["template"]["spec"]["containers"][0];
            container.as_object_mut().unwrap().remove("tty");
            container["terminationMessagePath"] = json!("/dev/termination-log");
            container["resources"]["limits"]["cpu"] = json!("1");
        }
        let jobs = live.iter().filter(|it| it["kind"] == "Job").filter_map(|job| job["metadata"]["name"].as_str());
        let options = Options {
            existing: Existing { jobs: jobs.map(str::to_owned).collect(), ..Existing::default() },
            images: Images::of(&live, &self.pods, &[]),
            chosen_images: ["migrate", "seed", "web"].map(|name| (name.to_owned(), pin.to_owned())).into(),
            pulls,
            checks_keys: true,
            records_keys: true,
            ..Options::default()
        };
        workloads(text, &options)
    }

    /// Returns the services that start. Each of them must have the pin, `init` and `host-gateway`.
    fn apply(&mut self, text: &str, pin: &str, pulls: bool) -> String {
        let mut started = Vec::new();
        for new in self.convert(text, pin, pulls).0 {
            let old = self.workloads.iter().position(|old| old["metadata"]["name"] == new["metadata"]["name"]);
            if old.is_none_or(|at| self.workloads[at]["spec"] != new["spec"]) {
                let template = &new["spec"]["template"];
                assert_eq!(template["spec"]["containers"][0]["image"], pin);
                assert_eq!(template["metadata"]["annotations"][INIT], service(&new));
                assert_eq!(template["metadata"]["annotations"][HOST_GATEWAY], "host.docker.internal");
                assert!(new["metadata"]["annotations"][DEFERRED_PIN].is_null());
                started.push(service(&new).to_owned());
            }
            match old {
                Some(at) => self.workloads[at] = new,
                None => self.workloads.push(new),
            }
        }
        started.sort();
        started.join(" ")
    }
}

#[test]
fn what_has_ended_runs_again_only_with_another_image() {
    let mut cluster = Cluster::without_pins(PROJECT);
    let warned = |cluster: &Cluster| -> Vec<String> {
        let warnings = cluster.convert(PROJECT, FIRST, false).1;
        warnings
            .into_iter()
            .filter_map(|warning| Some(warning.key.strip_prefix("services.seed.")?.to_owned()))
            .collect()
    };
    assert_eq!(warned(&cluster), ["extra_hosts[0]", "image", "init"]);
    assert_eq!(cluster.apply(PROJECT, FIRST, false), "web");
    assert_eq!(warned(&cluster), ["extra_hosts[0]", "init"]);
    assert_eq!(cluster.apply(PROJECT, FIRST, true), "");
    assert_eq!(cluster.apply(PROJECT, SECOND, false), "migrate seed web");
    assert_eq!(cluster.apply(PROJECT, SECOND, false), "");
    // The first Job is still there, and has run with this image.
    assert_eq!(cluster.apply(PROJECT, FIRST, false), "seed web");
}

#[test]
fn a_first_pin_is_a_new_image_only_if_that_was_asked_for() {
    let always = PROJECT.replace("depends_on", "pull_policy: always, depends_on");
    for (text, pin, pulls, expected) in [
        (PROJECT, SECOND, false, "web"),
        (PROJECT, FIRST, true, "web"),
        (PROJECT, SECOND, true, "migrate seed web"),
        (always.as_str(), FIRST, false, "web"),
        (always.as_str(), SECOND, false, "migrate seed web"),
    ] {
        assert_eq!(Cluster::without_pins(text).apply(text, pin, pulls), expected, "{pin} {pulls} {text}");
    }
    let mut unlisted = Cluster { pods: Vec::new(), ..Cluster::without_pins(PROJECT) };
    assert_eq!(unlisted.apply(PROJECT, SECOND, true), "", "without Pods, any of them may have ended");
}

#[test]
fn what_starts_anyway_gets_the_present_form() {
    for (from, to, expected) in [
        ("[migrate]", "[migrate, all]", "migrate web"),
        ("[seed]", "[seed, all]", "seed web"),
        ("'no'", "always", "seed web"),
        ("init: true", "init: true, x-may-restart: true", "seed web"),
    ] {
        assert_eq!(Cluster::without_pins(PROJECT).apply(&PROJECT.replace(from, to), FIRST, false), expected, "{to}");
    }
}

#[test]
fn an_unpinned_job_does_not_stand_in_for_a_later_pinned_one() {
    let mut cluster = Cluster { workloads: Vec::new(), pods: Vec::new() };
    assert_eq!(cluster.apply(PROJECT, FIRST, false), "migrate seed web");
    let earlier = Cluster::without_pins(PROJECT).workloads.into_iter().find(|it| it["kind"] == "Job").unwrap();
    cluster.workloads.insert(0, earlier);
    assert_eq!(cluster.apply(PROJECT, FIRST, false), "");
    assert_eq!(cluster.apply(PROJECT, SECOND, false), "migrate seed web");
}

#[test]
fn a_job_of_the_first_releases_keeps_its_name_under_a_pin() {
    // What such a release named the Job of this file.
    let name = "migrate-699a7c1079";
    let text = "name: shop
services:
  migrate: {image: first, deploy: {mode: replicated-job}, volumes: ['./b:/b', './a:/a', 'v:/v', '/srv/x:/x']}
volumes: {v: {}}";
    let template = json!({
        "metadata": {"labels": {"app.kubernetes.io/name": "migrate"}},
        "spec": {"containers": [{"name": "migrate", "image": "first"}]},
    });
    let options = Options {
        existing: Existing { jobs: [name.to_owned()].into(), ..Existing::default() },
        images: Images::of(&[json!({"metadata": {"name": name}, "spec": {"template": template}})], &[], &[]),
        chosen_images: [("migrate".to_owned(), "first:latest@sha256:1".to_owned())].into(),
        records_keys: true,
        ..Options::default()
    };
    let input = Input { sources: vec![("compose.yaml".to_owned(), text.to_owned())], ..Input::default() };
    let converted = convert(&input, &Memory(&[("./a", "1\n"), ("./b", "2\n")]), &options).unwrap();
    assert_eq!(converted.find("Job", name)["metadata"]["annotations"][DEFERRED_PIN], "first:latest@sha256:1");
}
