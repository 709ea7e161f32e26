//! Masters that return with empty disks do not start a second cluster.

use std::fs;

use barque_tests::{Cluster, Options, eventually, process};
use serde_json::json;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test]
async fn two_empty_masters_wait_until_the_third_is_recovered() {
    let cluster = Cluster::start(Options::default()).await;
    let masters = cluster.masters();
    let (empty, survivor) = (&masters[..2], &masters[2]);
    let object = json!({"metadata": {"name": "precious"}});
    let _ = cluster.client_of(survivor).post(CONFIG_MAPS, &object).await.unwrap().expect(201);
    for master in &masters {
        cluster.kill(master).await;
    }
    for master in empty {
        for directory in ["log", "state"] {
            fs::remove_dir_all(master.data_dir.join(directory)).unwrap();
        }
        for file in ["log.tail", "identity.json"] {
            fs::remove_file(master.data_dir.join(file)).unwrap();
        }
        assert!(cluster.try_restart(&master.name).await.status.success());
    }

    let client = cluster.client_of(&empty[0]);
    let path = format!("{CONFIG_MAPS}/precious");
    for asked in ["/readyz/group".to_owned(), format!("{path}?resourceVersion=0")] {
        eventually("the response explains the wait", || async {
            let response = client.get(&asked).await.map_err(|error| error.to_string())?;
            let text = response.text();
            assert!(response.status.is_server_error(), "{asked}: {text}");
            if text.contains("master 3 does not respond") && text.contains("barque recover") {
                Ok(())
            } else {
                Err(text)
            }
        })
        .await;
    }

    let mut recover = tokio::process::Command::new(process::barque());
    let output =
        recover.args(["recover", "--config"]).arg(survivor.data_dir.join("server.yaml")).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(cluster.try_restart(&survivor.name).await.status.success());
    for master in &masters {
        cluster.await_ready(master).await;
        let _ = cluster.client_of(master).get(&path).await.unwrap().expect(200);
    }
}
