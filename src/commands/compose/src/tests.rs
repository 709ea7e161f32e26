//! Compose text in; objects, warnings or an error out.

mod build;
mod ceph;
mod copies;
mod files;
mod images;
mod ingress;
mod keys;
mod middlewares;
mod migrate;
mod private;
mod recipes;
mod running;
mod stopping;
mod storage;

use serde_json::json;

use super::*;

struct Memory<'a>(&'a [(&'a str, &'a str)]);

impl Files for Memory<'_> {
    fn read(&self, path: &Path) -> io::Result<File> {
        match self.0.iter().find(|(name, _)| Path::new(name).starts_with(path)) {
            Some((name, text)) if Path::new(name) == path => {
                Ok(File { content: text.as_bytes().to_vec(), executable: text.starts_with("#!") })
            }
            Some(_) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let below = self.0.iter().filter_map(|(name, _)| Path::new(name).strip_prefix(path).ok()?.iter().next());
        Ok(below.map(|name| name.to_string_lossy().into_owned()).collect())
    }
}

fn run(sources: &[&str], files: &[(&str, &str)]) -> Result<Conversion, Error> {
    let input = Input {
        sources: sources.iter().map(|text| ("compose.yaml".to_owned(), (*text).to_owned())).collect(),
        directory_name: "My_Shop".to_owned(),
        environment: [("SET", "shell"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..Input::default()
    };
    convert(&input, &Memory(files), &Options::default())
}

fn web(keys: &str) -> String {
    format!("services: {{web: {{image: i, {keys}}}}}\n")
}

impl Conversion {
    fn find(&self, kind: &str, name: &str) -> &Value {
        let found = self.objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
        found.unwrap_or_else(|| panic!("no {kind} {name} in {self:#?}"))
    }

    fn template(&self) -> &Value {
        &self.find("Deployment", "web")["spec"]["template"]
    }

    fn container(&self) -> &Value {
        &self.template()["spec"]["containers"][0]
    }

    /// What the container gets for a variable, wherever that is stored.
    fn variable(&self, name: &str) -> String {
        let env = self.container()["env"].as_array().unwrap();
        let entry = env.iter().find(|entry| entry["name"] == name).unwrap_or_else(|| panic!("no {name} in {env:?}"));
        self.value_of(entry)
    }

    fn value_of(&self, entry: &Value) -> String {
        let source = &entry["valueFrom"]["secretKeyRef"];
        let Some(secret) = source["name"].as_str() else { return entry["value"].as_str().unwrap().replace("$$", "$") };
        let encoded = self.find("Secret", secret)["data"][source["key"].as_str().unwrap()].as_str().unwrap();
        String::from_utf8(base64::Engine::decode(&base64::engine::general_purpose::STANDARD, encoded).unwrap()).unwrap()
    }

    fn warned(&self) -> Vec<&str> {
        self.warnings.iter().map(|warning| warning.key.trim_start_matches("services.web.")).collect()
    }
}

#[test]
fn values_reach_the_container_as_compose_passes_them() {
    let dotenv = "\u{feff}SET=file\r\nexport A = one # note\r\nB=\"${A}\\n\\$A\" # note\nC='$A\n#'\nD=a#b=c\n";
    for (written, expected) in [
        ("yes", "yes"),
        ("1.10", "1.10"),
        ("0123", "0123"),
        ("'$SET/${SET}x'", "shell/shellx"),
        ("'${EMPTY:-a}|${EMPTY-b}|${NONE-${SET}}|${SET:+c}|${NONE+d}|${SET:?e}'", "a||shell|c||shell"),
        ("'$$SET costs 5$ or $1'", "$SET costs 5$ or $1"),
        ("'$$(SET) $$$$'", "$(SET) $$"),
        ("'$A|$B|$C|$D'", "one|one\n$A|$A\n#|a#b=c"),
        ("$COMPOSE_PROJECT_NAME", "my_shop"),
    ] {
        let converted = run(&[&web(&format!("environment: {{V: {written}}}"))], &[(".env", dotenv)]).unwrap();
        assert_eq!(converted.variable("V"), expected, "{written}");
        assert_eq!((converted.namespace.as_str(), converted.warnings), ("my-shop", vec![]));
    }
}

#[test]
fn keys_become_container_fields() {
    for (keys, pointer, expected) in [
        (r#"command: "echo 'a b' #c""#, "/args", json!(["echo", "a b", "#c"])),
        ("entrypoint: [], command: [run]", "/command", json!(["run"])),
        ("environment: [SET]", "/env/0/valueFrom/secretKeyRef", json!({"name": "web-variables", "key": "SET"})),
        ("environment: {V: '$$(SET) $$$$'}", "/env/0/value", json!("$$(SET) $$$$")),
        ("user: '1000:50'", "/securityContext/runAsGroup", json!(50)),
        ("user: 9, cap_drop: [all], security_opt: [no-new-privileges]", "/securityContext/runAsNonRoot", json!(true)),
        ("cap_add: [cap_net_admin]", "/securityContext/capabilities/add", json!(["NET_ADMIN"])),
        ("mem_limit: 1.5gb, cpus: 0.5", "/resources/limits", json!({"memory": "1536Mi", "cpu": "500m"})),
        ("mem_limit: 1g", "/resources/requests", json!({"memory": "0"})),
        ("healthcheck: {test: a b}", "/readinessProbe/exec/command", json!(["/bin/sh", "-c", "a b"])),
        ("healthcheck: {test: [CMD, a], interval: 1m500ms}", "/readinessProbe/periodSeconds", json!(61)),
        ("ports: [{target: 1, published: 2, mode: host}]", "/ports/0/hostPort", json!(2)),
    ] {
        let converted = run(&[&web(keys)], &[]).unwrap();
        assert_eq!((converted.container().pointer(pointer), converted.warned()), (Some(&expected), vec![]), "{keys}");
    }
}

#[test]
fn a_loopback_port_is_not_published() {
    let converted = run(&[&web("ports: ['22:22', '53-54:63-64/udp', '127.0.0.1:5:5', '[::1]:6:6', 7]")], &[]).unwrap();
    let ports = |name: &str| -> Value {
        let ports = converted.find("Service", name)["spec"]["ports"].as_array().unwrap();
        ports.iter().map(|port| json!([port["name"], port["targetPort"]])).collect()
    };
    assert_eq!(ports("web-published"), json!([["tcp-22", 22], ["udp-53", 63], ["udp-54", 64]]));
    assert_eq!(ports("web-nodeport"), json!([["tcp-7", 7]]));
    assert_eq!(converted.warned(), ["ports[2]", "ports[3]"]);
}

#[test]
fn a_loopback_port_gets_a_service_of_its_own_where_nodes_serve_it() {
    let ports = "'127.0.0.1:5:50', '[::1]:5:50', '[::1]:6-7:6-7/udp', '10.0.0.1:8:8', '127.0.0.1::9', '[::1]:5:51'";
    let sources = vec![("compose.yaml".to_owned(), web(&format!("ports: [{ports}]")))];
    let input = Input { sources, directory_name: "shop".to_owned(), ..Input::default() };
    let options = Options { publishes_at_loopback: true, ..Options::default() };
    let converted = convert(&input, &Memory(&[]), &options).unwrap();
    let service = converted.find("Service", "web-loopback");
    let annotation = &service["metadata"]["annotations"][barque_api::published::LOOPBACK_PORTS];
    assert_eq!(annotation, "127.0.0.1:5,[::1]:5,[::1]:6/udp,[::1]:7/udp");
    assert_eq!(service["spec"]["ports"][0], json!({"name": "tcp-5", "port": 5, "protocol": "TCP", "targetPort": 50}));
    assert!(converted.objects.iter().all(|object| object["spec"]["type"].is_null()));
    assert_eq!(converted.warned(), ["ports[3]", "ports[4]", "ports[5]"]);
}

#[test]
fn every_unused_key_is_named_at_any_depth() {
    let service = web("ulimits: {nofile: 1}, imagee: x, restart: no, healthcheck: x, working_dir: $NONE, \
        deploy: {resources: {limits: {pids: 1}}}, ports: [{target: 1, name: a}], volumes: ['v:/v:z']");
    let converted =
        run(&[&format!("{service}volumes: {{v: {{driver: nfs}}, w: }}\nmodels: {{}}\nx-a: 1")], &[]).unwrap();
    let expected = "models deploy.resources.limits.pids healthcheck imagee ports[0].name ulimits volumes[0] \
        working_dir volumes.v.driver volumes.w";
    assert_eq!(converted.warned().join(" "), expected);
}

#[test]
fn later_files_override_and_services_extend() {
    let base =
        "services:\n  base: {image: i, command: [a], environment: [A=1, B=1], expose: [1]}\n  web: {extends: base}";
    let converted = run(&[base, &web("command: [b], environment: {B: 2}, expose: [2]")], &[]).unwrap();
    let container = converted.container();
    assert_eq!((&container["args"], container["ports"].as_array().unwrap().len()), (&json!(["b"]), 2));
    assert_eq!(container["env"], json!([{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]));
}

#[test]
fn files_are_copied_and_a_change_restarts_the_pods() {
    let text = web("volumes: ['./site:/www:ro', './data:/data'], secrets: [db_key]") + "secrets: {db_key: {file: key}}";
    let with = |key: &str| run(&[&text], &[("./site/bin/run", "#!/bin/sh"), ("key", key)]).unwrap();
    let converted = with("a\r\n");
    assert_eq!(converted.find("Secret", "db-key")["data"], json!({"db_key": "YQ0K"}));
    assert_eq!(converted.container()["volumeMounts"][1]["mountPath"], "/run/secrets/db_key");
    let script = &converted.template()["spec"]["volumes"][2]["secret"]["items"][0];
    assert_eq!((&script["path"], &script["mode"]), (&json!("bin/run"), &json!(0o555)));
    assert_eq!(converted.find("Deployment", "web")["spec"]["strategy"], json!({"type": "Recreate"}));
    assert_ne!(converted.template(), with("b").template());
}

#[test]
fn modes_and_profiles_choose_the_workloads() {
    let text = "services:
  a: {image: i, deploy: {mode: global}, depends_on: {b: {condition: service_completed_successfully}}}
  b: {image: i}
  c: {image: i, profiles: [debug]}";
    let kinds = |dotenv: &str| -> Value {
        let objects = run(&[text], &[(".env", dotenv)]).unwrap().objects;
        objects.iter().filter(|object| object["apiVersion"] != "v1").map(|object| object["kind"].clone()).collect()
    };
    assert_eq!(kinds(""), json!(["DaemonSet", "Job"]));
    assert_eq!(kinds("COMPOSE_PROFILES=debug"), json!(["DaemonSet", "Job", "Deployment"]));
}

#[test]
fn errors_name_the_key() {
    for (text, expected) in [
        (web("command: '${NONE:?set it}'"), "services.web.command: the variable NONE is required: set it"),
        (web("command: '${SET'"), "services.web.command: malformed"),
        (web("ports: ['1-3:1-2']"), "services.web.ports[0]: the two port ranges differ"),
        (web("ports: [70000]"), "services.web.ports[0]: expected a port"),
        (web("volumes: ['v:/v']"), "services.web.volumes[0]: \"v\" is not defined"),
        (web("env_file: bad"), "services.web.env_file[0]: bad:2: the quote is not closed"),
        (web("env_file: gone"), "services.web.env_file[0]: gone: "),
        (web("") + "name: café", "name: \"café\" cannot name a project"),
        (web("user: 'no body'"), "services.web.user: expected USER[:GROUP]"),
        (web("extends: web"), "services.web.extends: services extend each other"),
        (web("image: j"), "compose.yaml: line 1: key \"image\" already set"),
        (web("ports: !clear []"), "compose.yaml: line 1: unknown tag"),
        (web("volumes: ['a_b:/a', 'a-b:/b']") + "volumes: {a_b: , a-b: }", "services.web.volumes[1]: the Persistent"),
        ("services: {web: {build: .}}".to_owned(), "services.web: no image"),
    ] {
        let error = run(&[&text], &[("bad", "A=1\nB='2")]).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}
