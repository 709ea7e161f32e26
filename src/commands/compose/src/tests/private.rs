//! The values of variables are only in Secrets.

use super::*;

const DOTENV: [(&str, &str); 1] = [(".env", "PW='hunter2 $(x)'\nLINE=KEY=hunter2\nPAIR=-a hunter2")];

fn is_readable(converted: &Conversion) -> bool {
    assert!(!json!(converted.objects).to_string().contains(crate::private::MARK));
    converted.objects.iter().any(|object| object["kind"] != "Secret" && object.to_string().contains("hunter2"))
}

#[test]
fn every_spelling_of_a_variable_goes_into_the_secret() {
    for (keys, variable, expected) in [
        ("environment: {URL: 'db://u:${PW}@db'}", "URL", "db://u:hunter2 $(x)@db"),
        ("environment: ['A:b=${PW:-none}']", "A:b", "hunter2 $(x)"),
        ("environment: [PW]", "PW", "hunter2 $(x)"),
        ("environment: ['${LINE}']", "KEY", "hunter2"),
        ("command: 'serve ${PAIR} last'", "BARQUE_COMMAND_2", "hunter2"),
        ("entrypoint: [serve, '--pass=${PW}']", "BARQUE_ENTRYPOINT_1", "--pass=hunter2 $(x)"),
        ("healthcheck: {test: 'ping ${PAIR}'}", "BARQUE_HEALTHCHECK", "ping -a hunter2"),
    ] {
        let converted = run(&[&web(keys)], &DOTENV).unwrap();
        assert_eq!((converted.variable(variable).as_str(), converted.warned()), (expected, vec![]), "{keys}");
        assert!(!is_readable(&converted), "{keys}");
    }
    let converted = run(&[&web("command: 'serve ${PAIR} ${NONE:-last}'")], &DOTENV).unwrap();
    assert_eq!(converted.container()["args"], json!(["serve", "$(BARQUE_COMMAND_1)", "$(BARQUE_COMMAND_2)", "last"]));
}

#[test]
fn included_and_extended_files_and_configs_hide_them_too() {
    let main = "include: [other.yaml]\nservices: {web: {extends: {file: base.yaml, service: base}}}";
    let other = "services: {db: {image: i, environment: [PW], configs: [a, b]}}
configs: {a: {content: 'password ${PW}'}, b: {environment: PW}}";
    let files =
        [DOTENV[0], ("./other.yaml", other), ("base.yaml", "services: {base: {image: i, environment: ['V=$PW']}}")];
    let converted = run(&[main], &files).unwrap();
    assert!(!is_readable(&converted));
    let db = &converted.find("Deployment", "db")["spec"]["template"]["spec"];
    assert_eq!(db["containers"][0]["volumeMounts"][0]["mountPath"], "/a");
    assert_eq!(db["volumes"][0]["secret"]["secretName"], "a-config");
}

#[test]
fn a_changed_value_restarts_the_service() {
    let template = |dotenv: &str| run(&[&web("environment: [PW]")], &[(".env", dotenv)]).unwrap().template().clone();
    assert_eq!(template("PW=a\nOTHER=1"), template("PW=a\nOTHER=2"));
    assert_ne!(template("PW=a"), template("PW=b"));
}

#[test]
fn a_job_that_has_run_with_its_password_in_plain_does_not_run_again() {
    let text = web("deploy: {mode: replicated-job}, environment: {PW: hunter2}");
    let job = |converted: &Conversion| converted.objects.iter().find(|it| it["kind"] == "Job").unwrap().clone();
    let earlier = job(&run(&[&text], &[]).unwrap());
    let mut options = Options::default();
    options.existing.jobs.insert(earlier["metadata"]["name"].as_str().unwrap().to_owned());
    let with = |dotenv: &str| {
        let sources = vec![("compose.yaml".to_owned(), text.replace("hunter2", "$PW"))];
        let input = Input { sources, directory_name: "My_Shop".to_owned(), ..Input::default() };
        convert(&input, &Memory(&[(".env", dotenv)]), &options).unwrap()
    };
    let same = with("PW=hunter2");
    assert_eq!((job(&same), same.warned()), (earlier, vec!["services.web"]));
    assert!(!is_readable(&with("PW=hunter22")));
}
