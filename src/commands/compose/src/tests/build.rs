//! Services with `build`.

use super::*;

const PROJECT: &str = "name: shop
include: [api/compose.yaml]
services:
  web:
    image: app
    pull_policy: never
    build: {context: web, target: prod, args: [A=1, SET, NONE]}
  worker: {image: 'app:latest'}";

fn built(text: &str, registry: &str, images: &[(&str, &str)]) -> Result<Conversion, Error> {
    let input = Input {
        sources: vec![("compose.yaml".to_owned(), text.to_owned())],
        directory_name: "shop".to_owned(),
        environment: [("SET".to_owned(), "shell".to_owned())].into(),
        ..Input::default()
    };
    let options = Options {
        registry: Some(registry.to_owned()),
        built_images: images.iter().map(|(name, image)| ((*name).to_owned(), (*image).to_owned())).collect(),
        ..Options::default()
    };
    convert(&input, &Memory(&[("./api/compose.yaml", "services: {api: {build: {no_cache: true}}}")]), &options)
}

#[test]
fn the_first_conversion_lists_builds_and_the_second_uses_them() {
    let mut builds = built(PROJECT, "r.test/team/", &[]).unwrap().builds;
    builds.sort_by(|a, b| a.service.cmp(&b.service));
    let build = |service: &str, context: &str| Build {
        service: service.to_owned(),
        context: context.to_owned(),
        repository: format!("r.test/team/shop-{service}"),
        ..Build::default()
    };
    let args = [("A", "1"), ("SET", "shell")].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let web = Build { target: Some("prod".to_owned()), args, ..build("web", "web") };
    assert_eq!(builds, [Build { no_cache: true, ..build("api", "./api") }, web]);

    let second = built(PROJECT, "r.test/team/", &[("api", "a:1"), ("web", "w:1")]).unwrap();
    assert_eq!((second.builds.len(), second.warned()), (0, vec![]));
    for name in ["web", "worker"] {
        let container = &second.find("Deployment", name)["spec"]["template"]["spec"]["containers"][0];
        assert_eq!([&container["image"], &container["imagePullPolicy"]], ["w:1", "IfNotPresent"]);
    }
}

#[test]
fn without_a_registry_the_named_image_is_pulled() {
    let converted = run(&[&web("build: .")], &[]).unwrap();
    assert_eq!((&converted.container()["image"], converted.warned()), (&json!("i"), vec!["build"]));
}

#[test]
fn what_would_build_or_publish_something_else_is_an_error() {
    for (keys, registry, expected) in [
        ("build: .", "team", "--registry: expected a host"),
        ("build: .", "https://r.test", "--registry: expected a host"),
        ("build: {dockerfile: a, dockerfile_inline: b}", "r.test", "services.web.build: set dockerfile or"),
    ] {
        let error = built(&web(keys), registry, &[]).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{keys}: {error}");
    }
}

/// For a cluster that has these claims.
fn chosen(text: &str, files: &[(&str, &str)], claims: &[Value], options: &Options) -> Result<Conversion, Error> {
    let sources = vec![("compose.yaml".to_owned(), text.to_owned())];
    let input = Input { sources, directory_name: "shop".to_owned(), ..Input::default() };
    let waived = text.ends_with("# waived").then(|| "source-mounts".to_owned()).into_iter().collect();
    let options = Options { existing: Existing::of(claims, &[], &[]), waived, ..options.clone() };
    convert(&input, &Memory(files), &options)
}

#[test]
fn a_service_with_an_image_is_shipped_only_by_choice() {
    let text = "services: {api: {build: .}, db: {build: ., image: i}, web: {image: i, pull_policy: always}}";
    for (builds, count, expected) in
        [(None, 1, ["i", "Always"]), (Some("db".to_owned()), 2, ["localhost/barque-build/shop/db", "IfNotPresent"])]
    {
        let options = Options { ships: true, builds: builds.into_iter().collect(), ..Options::default() };
        let conversion = chosen(text, &[], &[], &options).unwrap();
        let container = conversion.container();
        assert_eq!(conversion.builds.len(), count);
        assert_eq!([&container["image"], &container["imagePullPolicy"]], expected);
    }
}

#[test]
fn a_new_pin_makes_a_new_job() {
    let [first, second] = ["i:1@a", "i:1@b"].map(|pin| {
        let options = Options { chosen_images: [("web".to_owned(), pin.to_owned())].into(), ..Options::default() };
        let objects = chosen(&web("deploy: {mode: replicated-job}"), &[], &[], &options).unwrap().objects;
        objects.iter().find(|it| it["kind"] == "Job").unwrap()["metadata"]["name"].clone()
    });
    assert_ne!(first, second);
}

#[test]
fn sources_and_configuration_need_no_claim_but_data_is_refused() {
    let options = Options { ships: true, adapts_bind_mounts: true, ..Options::default() };
    let volume = |mount: &str, file: &str, claims: &[Value]| {
        let text = format!("services: {{web: {{build: app, volumes: ['{mount}']}}}} # waived");
        let files = [("./app/Dockerfile", "FROM a\nCOPY . /code"), (file, "x")];
        chosen(&text, &files, claims, &options).map(|it| it.template()["spec"]["volumes"][0].clone())
    };
    assert_eq!(volume("./app:/code", "./app/main.py", &[]), Ok(Value::Null));
    assert_eq!(volume("./app/src:/code/src", "./app/src/main.py", &[]), Ok(Value::Null));
    assert!(volume("./etc:/etc/app", "./etc/app.yml", &[]).unwrap()["secret"].is_object());
    let claim = json!({"metadata": {"name": mounts::name_in_project("./app")}});
    assert!(volume("./app:/code", "./app/main.py", &[claim]).unwrap()["persistentVolumeClaim"].is_object());
    for (mount, file) in [
        ("./app:/elsewhere", "./app/main.py"),
        ("./app:/code", "./app/db/app.sqlite3"),
        ("./app:/code", "./app/uploads/a.png"),
        ("./app/state:/code/state", "./app/state/a"),
        ("./etc:/etc/app", "./etc/gravity.db"),
    ] {
        assert!(volume(mount, file, &[]).unwrap_err().message.contains("are not copied"), "{mount} {file}");
    }
}

#[test]
fn the_mount_of_a_whole_context_is_left_out_only_on_request() {
    let options = Options { ships: true, adapts_bind_mounts: true, ..Options::default() };
    let files = [("./app/Dockerfile", "FROM a\nCOPY . /code"), ("./app/src/main.py", "x")];
    let convert = |mount: &str| {
        chosen(&format!("services: {{web: {{build: app, volumes: ['{mount}']}}}}"), &files, &[], &options)
    };
    assert!(convert("./app:/code").unwrap_err().message.contains("--waive source-mounts"));
    assert!(convert("./app/src:/code/src").is_ok());
}
