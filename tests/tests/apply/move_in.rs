//! A project that Docker runs moves in with its data, and runs in Docker again if that fails.

use barque_tests::docker;
use barque_tests::hosts::Role::MasterAndNode;
use barque_tests::hosts::{Hosts, Plan};

fn compose(script: &str) -> String {
    let image = docker::IMAGE;
    format!(
        "name: wiki
services:
  web:
    image: {image}
    restart: always
    stop_grace_period: 1s
    command: [sh, -c, '{script}']
    volumes: ['pages:/pages', '/cache']
volumes: {{pages: {{}}}}
"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_moves_in_or_runs_on() {
    let Some(hosts) = Hosts::launch(Plan::new(&[MasterAndNode])).await else { return };
    let directory = hosts.bed().shared_dir().join("wiki");
    std::fs::create_dir_all(&directory).unwrap();
    let path = directory.join("compose.yaml");
    let file = path.to_str().unwrap();
    let start = format!(
        "docker run -d --name wiki-web-1 --network none --restart always --stop-timeout 1 -v wiki_pages:/pages \
         -v /cache -l com.docker.compose.project=wiki -l com.docker.compose.service=web {} sleep 3600
         docker exec wiki-web-1 sh -c 'echo first >/pages/index; echo cached >/cache/entry'",
        docker::IMAGE
    );
    hosts.sh("h1", &start).await.ok();
    let state = "docker inspect -f '{{.State.Running}} {{.HostConfig.RestartPolicy.Name}}' wiki-web-1";
    let move_in = ["apply", "-f", file, "--move-in", "--yes", "--stable-for", "5s", "--timeout", "20s"];

    std::fs::write(&path, compose("exit 1")).unwrap();
    let refusal = hosts.barque("h1", &["apply", "-f", file]).await.fails();
    assert!(refusal.contains("wiki_pages") && refusal.contains("--move-in"), "{refusal}");
    hosts.barque("h1", &move_in).await.fails();
    assert_eq!(hosts.sh("h1", state).await.ok().trim(), "true always");

    // The first copy is stale from here on.
    hosts.sh("h1", "docker exec wiki-web-1 sh -c 'echo second >/pages/index'").await.ok();
    std::fs::write(&path, compose("exec sleep 3600")).unwrap();
    for arguments in [&move_in[..3], &move_in[..]] {
        let refusal = hosts.barque("h1", arguments).await.fails();
        assert!(refusal.contains("kubectl -n wiki delete pvc"), "{refusal}");
    }
    hosts.sh("h1", "kubectl -n wiki delete pvc --all").await.ok();
    hosts.barque("h1", &move_in).await.ok();
    assert_eq!(hosts.sh("h1", state).await.ok().trim(), "false no");
    let files = hosts.sh("h1", "kubectl -n wiki exec deploy/web -- cat /pages/index /cache/entry").await.ok();
    assert_eq!(files, "second\ncached\n");

    let lines = hosts.barque("h1", &move_in[..3]).await.ok();
    assert!(lines.lines().all(|line| line.ends_with(" unchanged")), "{lines}");
    assert!(hosts.barque("h1", &move_in).await.fails().contains("barque remove wiki"));
}
