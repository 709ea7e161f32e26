//! Order, restarts, names and confinement.

use super::*;

fn with_waivers(text: &str, waived: &[&str]) -> Result<Conversion, Error> {
    let sources = vec![("compose.yaml".to_owned(), text.to_owned())];
    let input = Input { sources, directory_name: "shop".to_owned(), ..Input::default() };
    let options = Options { waived: waived.iter().map(|key| (*key).to_owned()).collect(), ..Options::default() };
    convert(&input, &Memory(&[]), &options)
}

fn converted(text: &str) -> Conversion {
    with_waivers(text, &[]).unwrap()
}

fn has_policy(converted: &Conversion) -> bool {
    converted.objects.iter().any(|object| object["kind"] == "NetworkPolicy")
}

#[test]
fn dependencies_gate_a_pod_and_a_new_job_leaves_it_alone() {
    let text = "services:
  web:
    image: i
    links: ['cache:redis']
    depends_on:
      my_db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
      absent: {required: false}
  my_db: {image: i, healthcheck: {test: a}}
  cache: {image: i}
  migrate: {image: first}";
    let (first, second) = (converted(text), converted(&text.replace("first", "second")));
    assert_eq!(first.warnings, vec![]);
    assert_eq!(first.template()["spec"]["schedulingGates"], json!([{"name": "barque.dev/depends-on"}]));
    let conditions = &first.template()["metadata"]["annotations"]["barque.dev/depends-on"];
    assert_eq!(conditions, "cache=started,migrate=completed,my-db=healthy");
    assert_eq!(first.template(), second.template());
    let workload = second.find("Service", "migrate")["metadata"]["annotations"]["barque.dev/workload"].as_str();
    let job = &second.find("Job", workload.unwrap().strip_prefix("job/").unwrap())["spec"];
    assert_eq!(job["template"]["spec"]["restartPolicy"], "Never");
    assert_eq!(job["podFailurePolicy"]["rules"][1]["onExitCodes"]["values"], json!([137, 143, 255]));
    let waived = with_waivers(text, &["depends_on"]).unwrap();
    assert!(waived.template()["spec"]["schedulingGates"].is_null());
}

#[test]
fn impossible_dependencies_are_errors() {
    for (text, expected) in [
        (web("depends_on: [db]"), "services.web.depends_on.db: there is no active service"),
        (web("links: [db]"), "services.web.links[0]: there is no active service"),
        (
            "services: {a: {image: i, depends_on: [b]}, b: {image: i, depends_on: [c]}, c: {image: i, links: [b]}}"
                .to_owned(),
            "services.b.depends_on: services depend on each other: b -> c -> b",
        ),
    ] {
        let error = with_waivers(&text, &[]).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn the_default_restart_policy_is_that_of_compose_or_of_swarm() {
    for (keys, expected) in [
        ("", Some("no")),
        ("restart: unless-stopped", None),
        ("restart: 'on-failure:3'", Some("on-failure:3")),
        ("deploy: {resources: {limits: {cpus: 1}}}", Some("no")),
        ("deploy: {replicas: 2}", None),
        ("deploy: {restart_policy: {condition: none}}", Some("no")),
        ("deploy: {restart_policy: {condition: on-failure, max_attempts: 2}}", Some("on-failure:2")),
    ] {
        let converted = converted(&web(keys));
        let policy = converted.template()["metadata"]["annotations"]["barque.dev/restart"].as_str();
        assert_eq!((policy, converted.warned()), (expected, vec![]), "{keys}");
    }
}

#[test]
fn the_longest_monitor_decides_a_rollback() {
    let rollback = |text: &str| with_waivers(text, &[]).unwrap().rollback;
    assert_eq!(rollback(&web("deploy: {update_config: {failure_action: pause}}")), None);
    let text = "services:
  a: {image: i, deploy: {update_config: {failure_action: rollback, monitor: 1m}}}
  b: {image: i, deploy: {update_config: {failure_action: rollback}}}";
    assert_eq!(rollback(text), Some(60));
}

#[test]
fn every_name_of_docker_is_listed_once() {
    let converted = converted(
        "services:
  my_db: {image: i, hostname: sql, networks: {default: {aliases: [store, db.local, web]}}}
  web: {image: i, container_name: box, links: ['my_db:old']}",
    );
    let names = |service: &str| -> Vec<String> {
        let listed = converted.find("Service", service)["metadata"]["annotations"]["barque.dev/dns-names"].as_str();
        listed.unwrap().split(',').map(str::to_owned).collect()
    };
    for name in ["my_db", "sql", "db.local", "old", "shop-my_db-1", "shop_my_db", "tasks.my_db", "my_db.shop_default"] {
        assert!(names("my-db").iter().any(|listed| listed == name), "{name}");
    }
    assert!(names("web").iter().any(|listed| listed == "box.shop_default"));
    assert_eq!([names("store"), names("box")], [[""], [""]]);
    assert_eq!(converted.warned(), ["services.my_db.networks.default.aliases[2]"]);
}

#[test]
fn networks_become_policies_without_an_open_rule() {
    let text = "services:
  web: {image: i, networks: [back, proxy], ports: ['8080:81']}
  db: {image: i, networks: [back], ports: ['5432:5432']}
  offline: {image: i, network_mode: none}
networks: {back: {internal: true}, proxy: {external: true}}";
    let project = converted(text);
    let policy = |name: &str| project.find("NetworkPolicy", name)["spec"].clone();
    let back = json!({"podSelector": {"matchLabels": {"network.barque.dev/shop_back": "true"}}});
    let proxy = json!({"podSelector": {"matchLabels": {"network.barque.dev/proxy": "true"}}, "namespaceSelector": {}});
    assert_eq!(
        policy("web")["ingress"],
        json!([{"from": [back, proxy]}, {"ports": [{"port": 81, "protocol": "TCP"}]}])
    );
    assert_eq!(policy("web")["policyTypes"], json!(["Ingress"]));
    assert_eq!(policy("db")["ingress"], json!([{"from": [back]}]));
    assert_eq!(policy("db")["egress"][0], json!({"to": [back]}));
    let offline = policy("offline");
    assert_eq!(offline["policyTypes"], json!(["Ingress", "Egress"]));
    assert!(offline["ingress"].is_null() && offline["egress"].is_null());
    assert_eq!(project.template()["metadata"]["labels"]["barque.dev/confined"], "true");
    assert_eq!(project.warned(), ["services.db.ports[0]"]);

    let waived = with_waivers(text, &["networks", "network_mode"]).unwrap();
    assert!(!has_policy(&waived) && waived.template()["metadata"]["labels"]["barque.dev/confined"].is_null());
    assert!(!has_policy(&converted(&web(""))));
}

#[test]
fn one_error_lists_what_must_be_waived() {
    let text = web("network_mode: 'service:vpn', runtime: runsc");
    let error = with_waivers(&text, &["mode"]).unwrap_err().to_string();
    let waivers: Vec<&str> = error.lines().filter_map(|line| Some(line.split_once("--waive ")?.1)).collect();
    let keys = ["services.web.network_mode", "services.web.runtime"];
    assert_eq!(waivers[..2], keys);
    assert_eq!(waivers[2].trim_matches('\''), keys.join(","));
    let waived = with_waivers(&text, &["network_mode", "services.web.runtime"]).unwrap();
    assert_eq!(waived.warned(), ["network_mode", "runtime"]);
}

#[test]
fn a_job_of_an_earlier_release_does_not_run_again() {
    // What that release named the Job of this file.
    let released = "migrate-699a7c1079";
    let text = "name: shop
services:
  db: {image: i, networks: [back]}
  migrate:
    image: first
    deploy: {mode: replicated-job}
    restart: 'no'
    depends_on: [db]
    networks: [back]
    volumes: ['./b:/b', './a:/a', 'v:/v', '/srv/x:/x']
volumes: {v: {}}
networks: {back: {}}";
    let is_kept = |text: &str, existing: &str| {
        let input = Input { sources: vec![("compose.yaml".to_owned(), text.to_owned())], ..Input::default() };
        let mut options = Options::default();
        options.existing.jobs.insert(existing.to_owned());
        let converted = convert(&input, &Memory(&[("./a", "1\n"), ("./b", "2\n")]), &options).unwrap();
        let workload = converted.find("Service", "migrate")["metadata"]["annotations"]["barque.dev/workload"].as_str();
        converted.find("Job", workload.unwrap().strip_prefix("job/").unwrap())["metadata"]["name"] == released
    };
    assert!(is_kept(text, released));
    assert!(is_kept(&text.replace("first", "first\n    stop_signal: SIGINT"), released));
    assert!(!is_kept(text, "other"));
    assert!(!is_kept(&text.replace("first", "second"), released));
    assert!(!is_kept(&text.replace("first", "first\n    user: app"), released));
}
