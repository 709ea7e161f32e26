//! What a caller needs to build as Compose does.

use super::*;

/// The recipes of a project, and its conversion.
fn read(text: &str, files: &[(&str, &str)], waived: &[&str]) -> (Vec<Recipe>, Conversion) {
    let input = Input {
        sources: vec![("compose.yaml".to_owned(), text.to_owned())],
        directory_name: "My_Shop".to_owned(),
        environment: [("TOKEN".to_owned(), "hunter2".to_owned())].into(),
        ..Input::default()
    };
    let waived = waived.iter().map(|it| (*it).to_owned()).collect();
    let options = Options { registry: Some("r.test".to_owned()), waived, ..Options::default() };
    let files = Memory(files);
    (recipes(&input, &files, &options).unwrap(), convert(&input, &files, &options).unwrap())
}

#[test]
fn a_base_is_built_before_its_users() {
    let from = |base: &str, keys: &str| format!("{{build: {{dockerfile_inline: 'FROM {base}'}}, {keys}}}");
    let named = "{build: {dockerfile_inline: FROM base, additional_contexts: ['base=service:b']}}".to_owned();
    for (a, b, expected) in [
        (from("x", ""), from("x", ""), "a[] b[]"),
        (from("x", "depends_on: [b]"), from("x", ""), "b[] a[]"),
        (from("docker.io/library/app", ""), from("x", "image: 'app:latest'"), "b[] a[b]"),
        (from("my_shop-b", ""), from("x", "depends_on: [a]"), "b[] a[b]"),
        (named, from("x", ""), "b[] a[b]"),
        (from("my_shop-b", ""), from("my_shop-a", ""), "a[b] b[a]"),
        (from("x", "image: x"), from("x", ""), "a[] b[]"),
    ] {
        let (found, _) = read(&format!("services: {{a: {a}, b: {b}}}"), &[], &[]);
        let order: Vec<String> = found.iter().map(|it| format!("{}[{}]", it.container, it.after.concat())).collect();
        assert_eq!(order.join(" "), expected, "{a} {b}");
        assert!(found.iter().all(|it| it.inputs.images.is_empty() != it.after.is_empty()), "{a} {b}");
    }
}

#[test]
fn a_service_can_decline_to_keep_its_image() {
    for (keys, is_partial) in [("", false), ("x-keep-image: true", false), ("x-keep-image: false", true)] {
        let text = format!("services: {{a: {{build: {{dockerfile_inline: FROM x}}, {keys}}}}}");
        let (found, converted) = read(&text, &[], &[]);
        assert_eq!(found[0].inputs.is_partial, is_partial, "{keys}");
        assert!(converted.warnings.iter().all(|warning| !warning.to_string().contains("x-keep-image")), "{keys}");
    }
}

#[test]
fn the_keys_of_a_build_carry_over() {
    let included = "secrets: {key: {file: key.pem}, token: {environment: TOKEN}}
services:
  web:
    build:
      tags: [extra]
      platforms: [linux/arm64]
      cache_from: [old]
      cache_to: [type=inline]
      extra_hosts: ['db=host-gateway']
      shm_size: 1g
      ulimits: {nofile: {soft: 1, hard: 2}}
      secrets: [key, {source: token, target: npm}]
      ssh: [default, deploy=id_rsa]
      additional_contexts: {lib: ../lib, tools: 'docker-image://t'}";
    let files = [("./web/compose.yaml", included), ("./web/Dockerfile", "FROM tools\nCOPY --from=lib . /")];
    let (found, converted) = read("include: [web/compose.yaml]", &files, &[]);
    let Recipe { build, tags, flags, cache_from, cache_to, inputs, .. } = &found[0];
    assert_eq!(
        json!([build.platform, tags, flags, cache_from, cache_to, inputs.images]),
        json!([
            "linux/arm64",
            ["my_shop-web", "extra"],
            ["--add-host=db:host-gateway", "--shm-size=1g", "--ulimit=nofile=1:2"],
            ["old"],
            ["type=inline"],
            ["t"]
        ])
    );
    let Recipe { secret_files, secret_values, ssh, directories, .. } = &found[0];
    assert_eq!(json!([secret_files, secret_values]), json!([{"key": "./web/key.pem"}, {"npm": "hunter2"}]));
    assert_eq!(json!([ssh, directories]), json!([{"default": null, "deploy": "./web/id_rsa"}, {"lib": "./lib"}]));
    assert!(converted.warnings.is_empty(), "{:?}", converted.warnings);
    assert!(converted.objects.iter().all(|it| it["kind"] != "Secret"), "a build's secret is in the cluster");

    let (found, converted) = read("include: [web/compose.yaml]", &files, &["ssh"]);
    assert_eq!((found[0].ssh.len(), converted.warned()), (0, vec!["build.ssh"]));
}

#[test]
fn a_waiver_leaves_its_ports_to_the_ingress_controller() {
    let (_, converted) = read(&web("ports: ['80:8080', '81:81']"), &[], &["ingress-ports"]);
    let targets = ["web-nodeport", "web-published"].map(|name| {
        let ports = converted.find("Service", name)["spec"]["ports"].as_array().unwrap();
        ports.iter().map(|it| it["targetPort"].clone()).collect::<Vec<_>>()
    });
    assert_eq!((json!(targets), converted.warned()), (json!([[8080], [81]]), vec!["ports[0]"]));
}

#[test]
fn an_architecture_holds_for_a_service_and_the_pod_that_inspects_its_image() {
    let text = "services: {a: {image: a}, b: {image: b}}";
    let input = Input {
        sources: vec![("compose.yaml".to_owned(), text.to_owned())],
        directory_name: "shop".to_owned(),
        ..Input::default()
    };
    let options = Options { architectures: [("a".to_owned(), "arm64".to_owned())].into(), ..Options::default() };
    let conversion = convert(&input, &Memory(&[]), &options).unwrap();
    let selected = |spec: &Value| spec["nodeSelector"][ARCHITECTURE_LABEL].clone();
    let workloads = conversion.objects.iter().filter(|object| object["kind"] == "Deployment");
    let found: Vec<Value> = workloads.map(|workload| selected(&workload["spec"]["template"]["spec"])).collect();
    assert_eq!(json!(found), json!(["arm64", null]));
    assert_eq!(selected(&options.images.inspections(&conversion)[0].pod["spec"]), "arm64");
}
