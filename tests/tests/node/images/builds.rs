//! Builds mean what they mean under Compose, and unchanged sources restart nothing.

use barque_tests::hosts::Plan;
use barque_tests::site::assert_has;
use barque_tests::{docker, tools};
use serde_json::{Value, json};

use super::workstation::{Workstation, on};

/// What a new CI runner lacks.
const FORGET: &str = "for name in seed web worker; do docker rmi shop-$name localhost/barque-build/shop/$name; done
docker rmi shop-app; docker image prune --force; docker builder prune --all --force; touch page";

#[tokio::test(flavor = "multi_thread")]
async fn a_project_is_built_in_order_and_only_its_changes_are_deployed() {
    let Some(user) = Workstation::launch(Plan::default()).await else { return };
    a_base_is_built_first(&user).await;
    a_runner_without_a_cache_changes_nothing(&user).await;
    a_change_and_a_new_base_are_deployed(&user).await;
    a_rebuilt_base_is_deployed_once_even_after_a_diff(&user).await;
    if tools::DOCKER_PLUGINS.available() {
        buildkit_gets_what_compose_gives_it(&user).await;
    }
}

/// `web` starts from the image of `worker`, which comes later by name and has no Pod.
fn write_shop(user: &Workstation, web: Value) {
    let job = json!({"mode": "replicated-job"});
    let services = json!({
        "seed": {"build": {"dockerfile": "Dockerfile.web"}, "command": ["true"], "deploy": job},
        "web": {"build": web, "restart": "always", "deploy": on("h2")},
        "worker": {"build": {"tags": ["shop-app"]}, "deploy": {"replicas": 0}},
    });
    let secrets = json!({"token": {"environment": "TOKEN"}});
    user.write("compose.yaml", &json!({"name": "shop", "services": services, "secrets": secrets}).to_string());
}

async fn a_base_is_built_first(user: &Workstation) {
    let dockerfile = std::fs::read_to_string(user.path("Dockerfile")).unwrap();
    user.write("Dockerfile", &dockerfile.replace(docker::IMAGE, "base:1"));
    user.write("Dockerfile.web", "FROM shop-app\nENV ROLE=web\n");
    user.sh(&format!("docker tag {} base:1", docker::IMAGE)).await.ok();
    write_shop(user, json!({"dockerfile": "Dockerfile.web"}));
    assert_has(&user.sh("barque apply --no-build").await.fails(), "apply without --no-build");
    user.build("shop-app", "stale").await;
    user.write("page", "one");
    user.sh("barque apply").await.ok();
    user.serves("shop", "h2", "one").await;
}

async fn a_runner_without_a_cache_changes_nothing(user: &Workstation) {
    user.sh(FORGET).await.ok();
    for (command, builds) in [("barque apply --no-build", 0), ("barque apply", 3), ("barque apply --no-build", 0)] {
        let output = user.sh(command).await;
        assert_eq!(output.stderr.lines().filter(|line| line.starts_with("Building ")).count(), builds, "{output:?}");
        assert_has(&output.stderr, "web keeps its image");
        let lines = output.ok();
        assert!(lines.contains("/seed-") && lines.lines().all(|line| line.ends_with(" unchanged")), "{lines}");
    }
}

async fn a_change_and_a_new_base_are_deployed(user: &Workstation) {
    user.write("page", "two");
    user.sh("barque apply").await.ok();
    user.serves("shop", "h2", "two").await;
    let before = user.image("shop").await;
    let patch = format!("printf 'FROM {}\\nENV PATCHED=1\\n' | docker build --quiet --tag base:1 -", docker::IMAGE);
    user.sh(&format!("{patch}; barque apply")).await.ok();
    assert_ne!(user.image("shop").await, before);
}

async fn a_rebuilt_base_is_deployed_once_even_after_a_diff(user: &Workstation) {
    let before = user.image("shop").await;
    user.sh("docker build --quiet --no-cache --tag shop-worker .").await.ok();
    user.additions().await;
    user.sh("barque apply").await.ok();
    let rebuilt = user.image("shop").await;
    assert_ne!(rebuilt, before);
    user.sh("barque apply").await.ok();
    assert_eq!(user.image("shop").await, rebuilt);
}

async fn buildkit_gets_what_compose_gives_it(user: &Workstation) {
    let plugins = tools::DOCKER_PLUGINS.path().join("cli-plugins");
    user.sh(&format!("mkdir /run/plugins; ln -s '{}' /run/plugins/", plugins.display())).await.ok();
    let setup = "export DOCKER_CONFIG=/run/plugins TOKEN=secret";
    user.write(
        "Dockerfile.secret",
        "FROM app\nRUN --mount=type=secret,id=token cat /run/secrets/token >>/www/index.html\n",
    );
    let contexts = json!({"app": "docker-image://shop-app"});
    let build = json!({
        "dockerfile": "Dockerfile.secret", "network": "none", "secrets": ["token"], "additional_contexts": contexts,
    });
    write_shop(user, build);
    let page = "docker run --rm --network none shop-web cat /www/index.html";
    let judged = user.sh(&format!("{setup}; docker compose build web >&2; {page}; docker rmi shop-web >&2")).await.ok();
    assert_eq!(judged, "twosecret");
    assert_eq!(user.sh(&format!("{setup}; barque apply >&2; {page}")).await.ok(), judged);
    user.serves("shop", "h2", &judged).await;
}
