//! Images that go from the user's Docker to the nodes without a registry.

use barque_chaos::{Fault, Program, inject};
use barque_tests::Client;
use barque_tests::hosts::Plan;
use barque_tests::kubeconfig::Kubeconfig;
use barque_tests::kubectl::Output;
use barque_tests::site::assert_has;
use barque_tests::wait::eventually_by_command;
use http::Method;
use regex::Regex;
use serde_json::{Value, json};

use super::workstation::{NODES, Workstation, on};

const IMAGES: &str = "/barque/v1/images";
const DEPOT: &str = "/var/lib/barque-agent/shipped-images";
const AS_TEAM: &str = "export KUBECONFIG=$PWD/blog.kubeconfig";
/// Docker 20.10 ignores the architecture in `import --platform`.
const LOAD_FOREIGN_IMAGE: &str = r#"mkdir /run/foreign; tar -cf /run/foreign/layer page; cd /run/foreign
printf '{"os": "linux", "architecture": "s390x", "config": {}, "rootfs": {"type": "layers", "diff_ids": ["sha256:%.64s"]}}' \
  "$(sha256sum layer)" >config
echo '[{"Config": "config", "RepoTags": ["foreign:1"], "Layers": ["layer"]}]' >manifest.json
tar -c config layer manifest.json | docker load"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_built_image_is_shipped_kept_in_two_zones_and_private_to_its_namespace() {
    let Some(user) = Workstation::launch(Plan { data_disks: true, ..Plan::default() }).await else { return };
    let first = apply_builds_and_ships(&user).await;
    a_second_apply_changes_nothing(&user).await;
    let second = a_change_shows_in_the_diff_and_sends_little(&user).await;
    a_rollback_survives_a_prune(&user, &first).await;
    a_third_node_gets_the_image(&user, &second).await;
    a_manifest_names_a_local_image(&user).await;
    a_forgotten_ship_stops_nothing(&user).await;
    an_image_without_a_tag_is_saved(&user).await;
    a_team_ships_within_its_limit(&user).await;
    a_team_cannot_touch_anothers_image(&user, &second).await;
    a_team_cannot_run_anothers_image(&user, &second).await;
    a_lost_copy_is_replaced(&user, [first.as_str(), second.as_str()]).await;
    the_loss_of_all_copies_names_the_apply_that_heals_it(&user, &second).await;
    a_wrong_architecture_is_refused(&user).await;
    a_corrupt_upload_is_refused(&user).await;
    a_full_disk_is_refused(&user).await;
}

/// The steps that depend on how Docker pushes, saves, loads and identifies an image.
#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_shipped_between_classic_stores() {
    let Some(user) = Workstation::launch(Plan { old_docker: true, ..Plan::default() }).await else { return };
    let first = apply_builds_and_ships(&user).await;
    a_second_apply_changes_nothing(&user).await;
    a_change_shows_in_the_diff_and_sends_little(&user).await;
    a_rollback_survives_a_prune(&user, &first).await;
    an_image_without_a_tag_is_saved(&user).await;
}

fn write_shop(user: &Workstation, page: &str, node: &str) {
    user.write("page", page);
    user.write_project("shop", json!({"build": ".", "ports": ["8080:8080"], "deploy": on(node)}));
}

/// Without `--env-file prod.env`, it has other settings.
fn write_staged_shop(user: &Workstation) {
    user.write("page", "two");
    user.write("prod.env", "STAGE=production\n");
    let environment = json!({"STAGE": "${STAGE:-development}"});
    user.write_project(
        "shop",
        json!({"build": ".", "ports": ["8080:8080"], "deploy": on("h4"), "environment": environment}),
    );
}

/// Runs a script, and returns its output and what the user's Docker has done with images meanwhile.
async fn with_events(user: &Workstation, script: &str) -> (Output, Vec<String>) {
    let start = user.sh("date +%s.%N").await.ok();
    let output = user.sh(script).await;
    let range = format!("--since {} --until $(date +%s.%N)", start.trim());
    let events = user.sh(&format!("docker events {range} --filter type=image --format '{{{{.Action}}}}'")).await.ok();
    (output, events.lines().map(str::to_owned).collect())
}

async fn records(user: &Workstation, namespace: &str) -> Vec<Value> {
    let list = user.hosts().get(&format!("{IMAGES}?namespace={namespace}")).await.unwrap();
    list["items"].as_array().unwrap().clone()
}

async fn record(user: &Workstation, image: &str) -> Value {
    records(user, "shop").await.into_iter().find(|it| it["contents"]["name"] == image).expect(image)
}

/// The checksums of the layers and configurations that a node has for a namespace.
async fn files(user: &Workstation, node: &str, namespace: &str) -> String {
    let find = format!("find {DEPOT}/{namespace} -type f ! -name '*.json' -exec sha256sum {{}} +");
    user.hosts().sh(node, &format!("{find} | cut -c-64")).await.ok()
}

/// The nodes that have all files of an image of `shop` on their disks, if the cluster lists just those.
async fn holders(user: &Workstation, image: &str) -> Result<Vec<&'static str>, String> {
    let (record, mut nodes) = (record(user, image).await, Vec::new());
    for node in NODES {
        let (found, contents) = (files(user, node, "shop").await, &record["contents"]);
        let mut blobs = contents["layers"].as_array().unwrap().iter().chain([&contents["config"]]);
        nodes.extend(blobs.all(|blob| found.contains(blob["digest"].as_str().unwrap())).then_some(node));
    }
    if record["nodes"] == json!(nodes) { Ok(nodes) } else { Err(format!("{nodes:?} have the files of {record}")) }
}

fn delete_files(user: &Workstation, node: &str) {
    std::fs::remove_dir_all(user.hosts().bed().host(node).unwrap().path(DEPOT).join("shop")).unwrap();
}

/// Checks the namespace `refused`.
async fn nothing_is_left(user: &Workstation) {
    assert_eq!(json!(records(user, "refused").await), json!([]));
    for node in NODES {
        assert_eq!(files(user, node, "refused").await, "", "{node}");
    }
}

async fn apply_builds_and_ships(user: &Workstation) -> String {
    write_shop(user, "one", "h2");
    user.sh("kubectl cordon h4; barque apply").await.ok();
    let image = user.image("shop").await;
    assert!(image.starts_with("shipped.barque.internal/shop/web:"), "{image}");
    assert_eq!(holders(user, &image).await.unwrap(), ["h2", "h3"]);
    assert_eq!(user.until(&format!("timeout 2 busybox wget -qO- {}:8080", user.hosts().ipv4("h2"))).await, "one");
    let listed = user.sh("barque image list -n shop").await.ok();
    assert!([image.as_str(), "h2,h3", "deployment/web"].iter().all(|part| listed.contains(*part)), "{listed}");
    image
}

async fn a_second_apply_changes_nothing(user: &Workstation) {
    let output = user.sh("barque apply").await;
    assert_has(&output.stderr, "sent 0 B of");
    let lines = output.ok();
    assert!(lines.contains("/web ") && lines.lines().all(|line| line.ends_with(" unchanged")), "{lines}");
}

async fn a_change_shows_in_the_diff_and_sends_little(user: &Workstation) -> String {
    write_shop(user, "two", "h2");
    let additions = user.additions().await;
    assert_eq!(records(user, "shop").await.len(), 1, "diff has shipped the image");
    let (output, events) = with_events(user, "barque apply").await;
    let little = Regex::new(r"sent (\d+ B|\d\d?\.\d KiB) of (\d{3,}\.\d KiB|\S+ MiB)").unwrap();
    assert!(little.is_match(&output.stderr), "{output:?}");
    assert!(!events.iter().any(|it| it == "save"), "{events:?}");
    assert!(!user.sh("docker images").await.ok().contains("barque-ship"));
    assert_has(&output.ok(), "deployment.apps/web configured");
    let image = user.image("shop").await;
    assert_has(&additions, &image);
    user.serves("shop", "h2", "two").await;
    user.hosts().assert_engine("h2", "namespace=shop").await;
    image
}

async fn a_rollback_survives_a_prune(user: &Workstation, image: &str) {
    assert_has(&user.sh(&format!("barque image remove {image}")).await.fails(), "is needed by");
    user.hosts().until("h2", &format!("docker image prune --all --force; ! docker image inspect {image}")).await;
    user.sh("barque rollback shop").await.ok();
    user.serves("shop", "h2", "one").await;
}

async fn a_third_node_gets_the_image(user: &Workstation, image: &str) {
    assert_eq!(holders(user, image).await.unwrap(), ["h2", "h3"]);
    write_staged_shop(user);
    let output = user.sh("kubectl uncordon h4; barque apply --env-file prod.env").await;
    assert_has(&output.stderr, "sent 0 B of");
    output.ok();
    user.serves("shop", "h4", "two").await;
    assert_eq!(holders(user, image).await.unwrap(), NODES);
}

async fn a_manifest_names_a_local_image(user: &Workstation) {
    user.build("tool:1", "tool").await;
    user.write_manifest("tool:1", "h3");
    // For the next step. Without a pull, the node tells at once that it lacks an image.
    let mut web: Value = serde_json::from_slice(&std::fs::read(user.path("web.json")).unwrap()).unwrap();
    web["spec"]["strategy"] = json!({"type": "Recreate"});
    web["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = json!("Never");
    user.write("web.json", &web.to_string());
    user.sh("barque apply -f web.json --ship tool:1").await.ok();
    assert_eq!(user.sh("barque image ship tool:1").await.ok(), user.image("default").await + "\n");
    user.serves("default", "h3", "tool").await;
}

async fn a_forgotten_ship_stops_nothing(user: &Workstation) {
    let list = "kubectl get pods -o 'jsonpath={.items[*].metadata.uid}'";
    let (image, pod) = (user.image("default").await, user.sh(list).await.ok());
    assert_has(&user.sh("barque apply -f web.json").await.fails(), "--ship tool:1");
    assert_eq!(user.image("default").await, image);
    // The Pods that checked the image go too.
    let is_alone = format!("test \"$({list})\" = '{}'", pod.trim());
    user.until(&is_alone).await;

    // Neither does a quota without room for a probe's memory, or for any Pod, let an absent image through.
    let absent = "sed s/tool:1/tool:2/ web.json | barque apply --release web -f -";
    for hard in ["limits.memory=0", "count/pods=1"] {
        user.sh(&format!("kubectl create quota full --hard {hard}")).await.ok();
        user.until("kubectl get quota full -o 'jsonpath={.status.used}' | grep .").await;
        assert_has(&user.sh(absent).await.fails(), "cannot get tool:2");
        user.sh("kubectl delete quota full").await.ok();
        user.until(&is_alone).await;
    }
}

/// The removal of a push's temporary tag would delete it.
async fn an_image_without_a_tag_is_saved(user: &Workstation) {
    user.write("page", "untagged");
    let id = user.sh("docker build --quiet .").await.ok();
    let (output, events) = with_events(user, &format!("barque image ship -n untagged {id}")).await;
    let image = output.ok();
    assert!(events.iter().any(|it| it == "save"), "{events:?}");
    user.sh(&format!("barque image remove {} && docker rmi --no-prune {id}", image.trim())).await.ok();
}

async fn a_team_ships_within_its_limit(user: &Workstation) {
    user.until("barque cluster team create blog --existing --image-storage 5Mi --to blog.kubeconfig").await;
    let apply = format!("{AS_TEAM}; barque apply -n blog");
    user.write_project("blog", json!({"build": ".", "deploy": on("h3")}));
    user.write("page", "blog");
    user.sh(&apply).await.ok();
    let image = user.image("blog").await;
    // Layers count as they are stored, so it must not shrink.
    user.sh("head -c 5M /dev/urandom >page").await.ok();
    assert_has(&user.sh(&apply).await.fails(), "--image-storage");
    assert_eq!((user.image("blog").await, records(user, "blog").await.len()), (image, 1));
    user.serves("blog", "h3", "blog").await;
}

async fn a_team_cannot_touch_anothers_image(user: &Workstation, image: &str) {
    let team = Client::new(&Kubeconfig::read(&user.path("blog.kubeconfig")).unwrap().access(None).unwrap());
    let _ = team.get(&format!("{IMAGES}?namespace=blog")).await.unwrap().expect(200);
    let record = record(user, image).await;
    let file = record["contents"]["config"]["digest"].as_str().unwrap();
    for request in [
        team.request(Method::GET, IMAGES),
        team.request(Method::GET, &format!("{IMAGES}?namespace=shop")),
        team.request(Method::POST, IMAGES).json(&record),
        team.request(Method::PUT, &format!("{IMAGES}/chunks?image={image}&node=h2&file={file}&offset=0")).body("", "x"),
        team.request(Method::POST, &format!("{IMAGES}/commit?image={image}&node=h2")),
        team.request(Method::DELETE, &format!("{IMAGES}?image={image}")),
    ] {
        request.send().await.unwrap().expect_reason(403, "Forbidden");
    }
}

async fn a_team_cannot_run_anothers_image(user: &Workstation, image: &str) {
    let id = user.hosts().sh("h4", &format!("docker image inspect --format '{{{{.Id}}}}' {image}")).await.ok();
    for (name, image, why) in
        [("by-name", image, "only Pods of that namespace can use it"), ("by-id", id.trim(), "ErrImageNeverPull")]
    {
        let container = json!({"image": image, "imagePullPolicy": "Never"});
        user.refused("blog", name, json!({"nodeSelector": {"kubernetes.io/hostname": "h4"}}), container, why).await;
    }
}

async fn a_lost_copy_is_replaced(user: &Workstation, images: [&str; 2]) {
    delete_files(user, "h2");
    // A change of a node spares the wait for the leader's next check. It also leaves only h2 for the copies.
    user.sh("kubectl cordon h4").await.ok();
    for image in images {
        eventually_by_command(&format!("h2 holds {image} again"), || async {
            let nodes = holders(user, image).await?;
            if nodes.contains(&"h2") { Ok(()) } else { Err(nodes.join(" ")) }
        })
        .await;
    }
}

async fn the_loss_of_all_copies_names_the_apply_that_heals_it(user: &Workstation, image: &str) {
    let lost = || async {
        let status = user.hosts().get("/barque/v1/cluster?full=true").await.unwrap();
        status["findings"].as_array().unwrap().iter().find(|it| it["code"] == "ImageLost").cloned()
    };
    for node in NODES {
        delete_files(user, node);
    }
    user.sh("kubectl uncordon h4").await.ok();
    let finding = eventually_by_command("the loss is found", || async { lost().await.ok_or("no finding") }).await;
    assert_eq!(finding["severity"], "critical", "{finding}");
    assert_has(finding["problem"].as_str().unwrap(), "deployment/web in namespace shop");
    assert_has(finding["remedy"].as_str().unwrap(), "barque apply --env-file prod.env in the project shop");

    write_staged_shop(user);
    let status = user.sh(r#"barque cluster status --kubeconfig "$KUBECONFIG""#).await.stdout;
    let remedy = Regex::new("(barque apply .*?) in the project shop").unwrap().captures(&status).expect(&status);
    let output = user.sh(&format!("unset KUBECONFIG; {}", &remedy[1])).await;
    assert_has(&output.ok(), "deployment.apps/web unchanged");
    assert_eq!(holders(user, image).await.unwrap().len(), 2);
    eventually_by_command("the finding ends", || async { lost().await.map_or(Ok(()), Err) }).await;
    // The earlier image stays lost.
    assert_has(&user.sh("barque rollback shop").await.fails(), "gone from all nodes");
}

async fn a_wrong_architecture_is_refused(user: &Workstation) {
    user.sh(LOAD_FOREIGN_IMAGE).await.ok();
    let refusal = user.sh("barque image ship foreign:1 -n refused").await.fails();
    assert!(refusal.contains("is for linux/s390x") && refusal.contains("--platform linux/"), "{refusal}");
    nothing_is_left(user).await;
}

async fn a_corrupt_upload_is_refused(user: &Workstation) {
    let (client, file) = (user.cluster.client(), "a".repeat(64));
    let image = format!("shipped.barque.internal/refused/web:{}", &file[..24]);
    let platform = user.hosts().get(IMAGES).await.unwrap()["platforms"][0].take();
    let contents = json!({"name": image, "platform": platform, "config": {"digest": file, "size": 2}, "layers": []});
    let begun = client.post(IMAGES, &json!({"contents": contents, "sourceId": "", "command": ""})).await;
    let upload = format!("image={image}&node={}", begun.unwrap().expect(200).json()["node"].as_str().unwrap());
    let write = |offset: u8| {
        client.request(Method::PUT, &format!("{IMAGES}/chunks?{upload}&file={file}&offset={offset}")).body("", "x")
    };
    assert_eq!(write(0).send().await.unwrap().expect(200).json()["offset"], 1);
    assert_has(&write(1).send().await.unwrap().expect(422).text(), "does not match its digest");
    let commit = client.request(Method::POST, &format!("{IMAGES}/commit?{upload}")).send().await.unwrap();
    assert_ne!(commit.json()["isDone"], true);
    // As the command does after a failure.
    let _ = client.delete(&format!("{IMAGES}?image={image}&incomplete=true")).await.unwrap().expect(200);
    nothing_is_left(user).await;
}

async fn a_full_disk_is_refused(user: &Workstation) {
    let ship = "barque image ship tool:1 -n refused";
    let fill = |nodes: &[&str]| inject(user.hosts(), Fault::FullDisk(Program::Agent), nodes).unwrap();
    // Full nodes are no greater obstacle than dead ones.
    let others = fill(&["h3", "h4"]);
    let output = user.sh(ship).await;
    assert_has(&output.stderr, "is only on node h2");
    user.sh(&format!("barque image remove {}", output.ok())).await.ok();
    let last = fill(&["h2"]);
    assert_has(&user.sh(ship).await.fails(), "not enough disk space");
    nothing_is_left(user).await;
    others.heal(user.hosts()).unwrap();
    last.heal(user.hosts()).unwrap();
    let image = user.until(ship).await;
    user.sh(&format!("barque image remove {image}")).await.ok();
    nothing_is_left(user).await;
}
