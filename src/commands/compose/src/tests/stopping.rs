//! How a service stops, and which services stop before their replacement starts.

use barque_api::uniqueness::ANNOTATION;

use super::*;

const START_FIRST: &str = "update_config: {order: start-first}";

fn converted(keys: &str) -> Conversion {
    run(&[&format!("{}volumes: {{v: {{}}}}", web(keys))], &[]).unwrap()
}

/// The Job of the service `web`, in a cluster that has these Jobs.
fn job(keys: &str, existing: &[&Value]) -> Value {
    let text = web(&format!("volumes: ['/srv/x:/x'], deploy: {{mode: replicated-job}}, {keys}"));
    let sources = vec![("compose.yaml".to_owned(), text)];
    let input = Input { sources, directory_name: "shop".to_owned(), ..Input::default() };
    let mut options = Options::default();
    options.existing.jobs.extend(existing.iter().map(|job| job["metadata"]["name"].as_str().unwrap().to_owned()));
    let objects = convert(&input, &Memory(&[]), &options).unwrap().objects;
    objects.into_iter().find(|object| object["kind"] == "Job").unwrap()
}

#[test]
fn a_single_service_that_writes_data_is_unique() {
    for (keys, expected) in [
        ("volumes: ['v:/v']", Some("my-shop/web")),
        ("volumes: ['/v']", Some("my-shop/web")),
        ("volumes: ['./data:/v']", Some("my-shop/web")),
        ("volumes: ['/srv/db:/v'], deploy: {replicas: 1}", Some("my-shop/web")),
        ("volumes: ['v:/v'], deploy: {replicas: 0}", Some("my-shop/web")),
        ("volumes: ['v:/v'], annotations: {barque.dev/unique: mine}", Some("mine")),
        ("volumes: ['v:/v'], deploy: {replicas: 2}", None),
        ("volumes: ['v:/v:ro', '/srv/db:/db:ro'], tmpfs: /tmp", None),
        ("volumes: ['/var/run/docker.sock:/var/run/docker.sock', '/etc/localtime:/etc/localtime']", None),
    ] {
        assert_eq!(converted(keys).template()["metadata"]["annotations"][ANNOTATION].as_str(), expected, "{keys}");
    }
    let global = converted("volumes: ['v:/v'], deploy: {mode: global}");
    for workload in [global.find("DaemonSet", "web"), &job("", &[])] {
        assert!(workload["spec"]["template"]["metadata"]["annotations"][ANNOTATION].is_null());
    }
}

#[test]
fn sharing_data_restarts_nothing() {
    let (plain, sharing) = (converted("volumes: ['v:/v']"), converted("volumes: ['v:/v'], x-shares-data: true"));
    assert_eq!(sharing.template(), plain.template());
    assert_eq!(sharing.find("Deployment", "web")["metadata"]["annotations"]["barque.dev/shares-data"], "true");
}

#[test]
fn a_unique_service_never_starts_first() {
    for (volume, replicas, expected) in
        [("v:/v", 1, "Recreate"), ("v:/v", 2, "RollingUpdate"), ("/run/a.sock:/a.sock", 1, "RollingUpdate")]
    {
        let keys = format!("volumes: ['{volume}'], deploy: {{replicas: {replicas}, {START_FIRST}}}");
        let converted = converted(&keys);
        assert_eq!(converted.find("Deployment", "web")["spec"]["strategy"]["type"], expected, "{keys}");
        assert_eq!(converted.warned().contains(&"deploy.update_config.order"), expected == "Recreate", "{keys}");
    }
}

#[test]
fn a_stop_signal_is_spelled_as_in_docker() {
    for (written, expected) in [
        ("SIGINT", "SIGINT"),
        ("INT", "SIGINT"),
        ("sigquit", "SIGQUIT"),
        ("iot", "SIGIOT"),
        ("RTMIN+3", "SIGRTMIN+3"),
        ("1", "SIGHUP"),
        ("15", "SIGTERM"),
        ("31", "SIGSYS"),
        ("34", "SIGRTMIN"),
        ("49", "SIGRTMIN+15"),
        ("50", "SIGRTMAX-14"),
        ("64", "SIGRTMAX"),
    ] {
        let converted = run(&[&web(&format!("stop_signal: '{written}'"))], &[]).unwrap();
        assert_eq!(converted.container()["lifecycle"], json!({"stopSignal": expected}), "{written}");
        assert_eq!(converted.template()["spec"]["os"], json!({"name": "linux"}));
        assert_eq!(converted.warnings, vec![]);
    }
    assert_eq!(converted("stop_signal: ''").template(), converted("").template());
    for written in ["0", "-1", "32", "65", "SIG", "SIG15", "SIGSIGINT", "RTMIN+16", "stop it"] {
        let error = run(&[&web(&format!("stop_signal: '{written}'"))], &[]).unwrap_err().to_string();
        assert!(error.starts_with("services.web.stop_signal: expected a signal"), "{written}: {error}");
    }
}

#[test]
fn a_job_that_was_created_without_its_stop_signal_does_not_run_again() {
    let (without, with) = (job("", &[]), job("stop_signal: INT", &[]));
    assert_eq!(with["spec"]["template"]["spec"]["containers"][0]["lifecycle"]["stopSignal"], "SIGINT");
    assert_ne!(with["metadata"]["name"], without["metadata"]["name"]);
    assert_eq!(job("stop_signal: INT", &[&without]), without);
    assert_eq!(job("stop_signal: INT", &[&with]), with);
}
