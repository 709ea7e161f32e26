//! Projects of several files.

use super::*;

fn env(converted: &Conversion, service: &str) -> String {
    let env = &converted.find("Deployment", service)["spec"]["template"]["spec"]["containers"][0]["env"];
    let pair = |item: &Value| format!("{}={}", item["name"].as_str().unwrap(), converted.value_of(item));
    let mut pairs: Vec<String> = env.as_array().into_iter().flatten().map(pair).collect();
    pairs.sort();
    pairs.join(" ")
}

#[test]
fn tags_keep_keys_from_being_merged() {
    let base = web("environment: [A=1, B.C=2], expose: [1], working_dir: /a, ports: ['8:8']");
    let over = "---\n---
x-before: [{a: &a b}, [*a]]
services:
  web:
    environment:
      B.C: !reset
      D: *a
    expose: !override [2]
    working_dir: !override null
    ports: !reset ['${NONE:?not read}']";
    let converted = run(&[&base, over], &[]).unwrap();
    assert_eq!(env(&converted, "web"), "A=1 D=b");
    assert_eq!(converted.container()["ports"], json!([{"containerPort": 2, "protocol": "TCP"}]));
    assert_eq!((&converted.container()["workingDir"], converted.warned()), (&Value::Null, vec![]));
}

#[test]
fn a_mount_replaces_the_one_at_its_target() {
    let base = web("volumes: ['old:/data/'], secrets: [a]") + "secrets: {a: {content: a}, b: {content: b}}";
    let over = web("volumes: [{source: new, target: /data}], secrets: [{source: b, target: a}]") + "volumes: {new: }";
    let converted = run(&[&base, &over], &[]).unwrap();
    converted.find("PersistentVolumeClaim", "new");
    converted.find("Secret", "b");
    assert!(converted.objects.iter().all(|object| object["metadata"]["name"] != "a"));
}

#[test]
fn a_service_extends_one_in_another_directory() {
    let text = "services: {web: {extends: {file: lib/base.yaml, service: app}, environment: {B: !reset null}}}";
    let base = "services: {app: {extends: {file: ../root.yaml, service: root}, env_file: a.env, environment: [B=1]}}";
    let files = [
        ("lib/base.yaml", base),
        ("./lib/a.env", "C=1"),
        ("./root.yaml", "services: {root: {image: i, environment: {A: $SET}}, other: {image: j}}"),
    ];
    let converted = run(&[text], &files).unwrap();
    assert_eq!(env(&converted, "web"), "A=shell");
    assert_eq!(converted.find("Secret", "web-env")["data"], json!({"C": "MQ=="}));
    assert!(converted.objects.iter().all(|object| object["metadata"]["name"] != "other"));
}

#[test]
fn an_included_project_has_its_own_directory_and_variables() {
    let db = "name: other
include: [../shared.yaml]
services: {db: {image: i, environment: [OWN, A=$SET, B=1], secrets: [key, token]}}
secrets: {key: {file: key}, token: {environment: OWN}}";
    let files = [
        ("./db/compose.yaml", db),
        ("./db/.env", "OWN=1\nSET=file"),
        ("./db/key", "1"),
        ("./shared.yaml", "services: {cache: {image: i}}"),
    ];
    let main = web("environment: {A: '${OWN-none}'}") + "include: [db/compose.yaml, {path: shared.yaml, typo: 1}]";
    let converted = run(&[&main, "services: {db: {environment: {B: 2}}}"], &files).unwrap();
    assert_eq!([env(&converted, "web"), env(&converted, "db")], ["A=none", "A=shell B=2 OWN=1"]);
    for name in ["key", "token"] {
        assert_eq!(converted.find("Secret", name)["data"][name], "MQ==");
    }
    converted.find("Deployment", "cache");
    assert_eq!((converted.namespace.as_str(), converted.warned()), ("my-shop", vec!["include[1].typo"]));
}

#[test]
fn paths_are_rebased_lexically() {
    let document = |volumes: [&str; 4], source: &str, context: &str| {
        let [a, b, c, d] = volumes;
        json!({"services": {"s": {"volumes": [a, b, c, d, {"type": "bind", "source": source}],
            "build": {"context": context}}}})
    };
    let mut written = document(["./d/:/d:ro", "../../../x:/x", "v:/v", "/h:/h"], "e", "../..");
    crate::paths::rebase(&mut written, "./a/b").unwrap();
    assert_eq!(written, document(["./a/b/d:/d:ro", "../x:/x", "v:/v", "/h:/h"], "./a/b/e", "."));
}

#[test]
fn errors_name_the_file_or_key() {
    let files = [
        ("./loop.yaml", "include: [loop.yaml]"),
        ("./a.yaml", "services: {db: {image: a}}"),
        ("./b.yaml", "services: {db: {image: b}}"),
        ("/far/c.yaml", "services: {db: {image: c, volumes: ['./d:/d']}}"),
        ("./list.yaml", "[a]"),
    ];
    for (text, expected) in [
        ("include: [loop.yaml]", "include: files include each other in a cycle"),
        ("include: [a.yaml, b.yaml]", "services.db: ./b.yaml and another included file"),
        ("include: [gone.yaml]", "include: ./gone.yaml: "),
        ("include: [list.yaml]", "./list.yaml: expected a mapping"),
        ("include: ['oci://registry.test/a']", "include: only local files"),
        ("include: [/far/c.yaml]", "services.db.volumes: ./d would become a path on the nodes"),
        ("services: {web: {extends: {file: ./a.yaml, service: x}}}", "services.web.extends: no such service"),
        ("services: {web: {ports: [!reset 1]}}", "compose.yaml: line 1: !reset and !override must follow"),
        ("x-a: &a {ports: !reset []}", "compose.yaml: line 1: !reset and !override must follow"),
    ] {
        let error = run(&[text], &files).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}

#[test]
fn a_small_project_cannot_expand_without_bounds() {
    let many = |entry: &dyn Fn(usize) -> String| (0..800).map(entry).collect::<Vec<_>>().concat();
    let services = |keys: &str| format!("services:\n{}", many(&|number| format!("  s{number}: {{{keys}}}\n")));
    let big = format!("BIG={}\n", "x".repeat(500_000));
    let wide =
        format!("{}  base: {{image: i, expose: [{}]}}\n", services("extends: base"), many(&|port| format!("{port}, ")));
    for (source, dotenv) in [
        (wide, String::new()),
        (format!("{}  base: {{image: i, expose: [1000-1999]}}\n", services("extends: base")), String::new()),
        (web(""), format!("{big}{}", many(&|number| format!("V{number}=$BIG\n")))),
        (services("image: i, environment: [A=$BIG]"), big.clone()),
        (services("image: i, environment: [BIG]"), big.clone()),
        (services("image: i, env_file: .env"), big.clone()),
    ] {
        let error = run(&[&source], &[(".env", &dotenv)]).map(drop).unwrap_err().to_string();
        assert!(error.ends_with("make the project larger than 32 MiB"), "{error}");
    }
}
