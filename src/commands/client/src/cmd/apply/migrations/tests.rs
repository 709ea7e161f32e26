use serde_json::json;

use super::*;

/// A workload and its Service. `uses` lists claims, `/paths` of the node and `$secrets`; `:ro` may follow each.
fn service(kind: &str, name: &str, depends_on: &str, uses: &str) -> Vec<Value> {
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    for word in uses.split_whitespace() {
        let source = word.trim_end_matches(":ro");
        volumes.push(match source.strip_prefix('$') {
            Some(secret) => json!({"name": source, "secret": {"secretName": secret}}),
            None if source.starts_with('/') => json!({"name": source, "hostPath": {"path": source}}),
            None => json!({"name": source, "persistentVolumeClaim": {"claimName": source}}),
        });
        mounts.push(json!({"name": source, "readOnly": source != word}));
    }
    let (labels, pod) = (json!({"name": name}), json!({"volumes": volumes, "containers": [{"volumeMounts": mounts}]}));
    let template = json!({"metadata": {"labels": labels, "annotations": {DEPENDS_ON: depends_on}}, "spec": pod});
    let (version, reference) = (if kind == "Job" { "batch/v1" } else { "apps/v1" }, format!("{kind}/{name}"));
    let spec = json!({"strategy": {"type": "Recreate"}, "template": template});
    let metadata = json!({"name": name, "annotations": {WORKLOAD: reference.to_lowercase()}});
    vec![
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"selector": labels}}),
    ]
}

/// A database, a migration that needs it, and a web service with uploads that awaits the migration.
fn shop(migration_uses: &str) -> Vec<Value> {
    let plain = |kind: &str, name: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
    let claims = ["data", "uploads"].map(|name| plain(inputs::CLAIM, name));
    let secrets = ["password", "own", "code"].map(|name| plain("Secret", name));
    [
        [&claims[..], &secrets[..]].concat(),
        service("Deployment", "db", "", "data $password"),
        service("Job", "migrate", "db=healthy", migration_uses),
        service(
            "Deployment",
            "web",
            "migrate=completed",
            "uploads /srv/media /etc/localtime:ro /run/a.sock $password $code",
        ),
    ]
    .concat()
}

/// `changes` has `+NAME` for what is created, and `~NAME` for what is updated. A Service is `svc/NAME`.
fn steps(objects: &[Value], changes: &str, rolls_back: bool) -> String {
    steps_from(objects, objects, changes, rolls_back)
}

/// `live` has the earlier version of each object.
fn steps_from(live: &[Value], objects: &[Value], changes: &str, rolls_back: bool) -> String {
    let title = |at: usize| {
        let prefix = if objects[at]["kind"] == "Service" { "svc/" } else { "" };
        format!("{prefix}{}", objects[at]["metadata"].text("name"))
    };
    let mut graph = Graph::of(objects, "shop");
    for word in changes.split_whitespace() {
        let at = (0..objects.len()).find(|at| title(*at) == word[1..]).unwrap();
        graph.changes[at] = if word.starts_with('+') { Change::Created } else { Change::Updated };
        graph.previous.extend(word.starts_with('~').then_some((at, &live[at])));
    }
    let shown = |step: Vec<usize>| step.into_iter().map(title).collect::<Vec<_>>().join(" ");
    graph.steps(rolls_back).into_iter().map(shown).collect::<Vec<_>>().join(", ")
}

#[test]
fn a_job_runs_first_unless_it_needs_what_the_old_version_holds() {
    let update = "+migrate ~svc/migrate ~web";
    for (uses, changes, expected) in [
        ("", update, "migrate"),
        ("data /srv/other /etc/localtime:ro", update, "migrate"),
        ("/run/a.sock /etc/localtime", update, "migrate"),
        ("uploads", update, ""),
        ("uploads:ro", update, ""),
        ("/srv/media/old", update, ""),
        ("uploads", "+migrate +web", ""),
        ("uploads", "+migrate", "migrate"),
        ("uploads", "+migrate ~web +uploads", "uploads migrate"),
        ("", "~web ~db", ""),
        ("", "+data +db +svc/db +migrate +svc/migrate +uploads +web", ""),
    ] {
        assert_eq!(steps(&shop(uses), changes, false), expected, "{uses}: {changes}");
    }
}

#[test]
fn what_a_job_needs_precedes_it() {
    for (changes, rolls_back, expected) in [
        ("+migrate ~own ~code ~web", false, "own migrate"),
        ("+migrate +code ~web", true, "code migrate"),
        ("+migrate ~password ~db ~web", false, "password db, migrate"),
        ("+migrate ~password ~db ~web", true, ""),
        ("+migrate +data +db +svc/db", true, "data db svc/db, migrate"),
        // A renamed database.
        ("+migrate +db +svc/db", false, ""),
    ] {
        assert_eq!(steps(&shop("$password $own $code"), changes, rolls_back), expected, "{changes}");
    }
}

#[test]
fn data_changes_hands_only_in_the_transaction() {
    let project = |[db, migrate, web]: [&str; 3]| {
        let db = service("Deployment", "db", "", db);
        [db, service("Job", "migrate", "db=healthy", migrate), service("Deployment", "web", "migrate=completed", web)]
            .concat()
    };
    for (before, after, changes, expected) in [
        (["/srv/db", "", ""], ["/srv/db", "", ""], "~db +migrate ~web", "db, migrate"),
        (["", "", ""], ["/srv/db", "", ""], "+db +migrate ~web", ""),
        (["", "", "data"], ["data", "", ""], "~db +migrate ~web", ""),
        (["", "", "uploads"], ["", "uploads", ""], "+migrate ~web", ""),
    ] {
        assert_eq!(steps_from(&project(before), &project(after), changes, false), expected, "{before:?} to {after:?}");
    }
}

#[test]
fn a_chain_runs_first_as_far_as_it_can() {
    let chain = |condition: &str, first_uses: &str, second_uses: &str| {
        let objects = [
            service("Job", "schema", "", first_uses),
            service("Job", "seed", &format!("schema={condition}"), second_uses),
            service("Deployment", "web", "seed=completed", "uploads"),
        ];
        steps(&objects.concat(), "+schema ~svc/schema +seed ~svc/seed ~web", false)
    };
    assert_eq!(chain("completed", "", ""), "schema, svc/schema seed");
    assert_eq!(chain("completed", "", "uploads"), "schema");
    assert_eq!(chain("completed", "uploads", ""), "");
    // Its failure must not stop the apply.
    assert_eq!(chain("finished", "", ""), "");
}

#[test]
fn a_workload_changes_only_with_its_spec() {
    let workload = |replicas: u32| Some(json!({"spec": {"replicas": replicas, "template": {}}}));
    let configured = |previous, object| Item { result: "configured".to_owned(), previous, object, ..Item::default() };
    assert_eq!(Change::of(&configured(workload(1), workload(1))), Change::Unchanged);
    assert_eq!(Change::of(&configured(workload(1), workload(2))), Change::Updated);
    assert_eq!(Change::of(&configured(Some(json!({})), Some(json!({})))), Change::Updated);
}
