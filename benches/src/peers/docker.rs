//! The engines alone: what `docker run` asks of them, for all containers at once.

use barque_tests::docker::IMAGE;
use barque_tests::hosts::{Hosts, Plan, Role};
use futures::future::try_join_all;
use serde_json::json;

use super::system::{HOSTS, Settings, System, Workload};
use super::{Arguments, markers};
use crate::plain_http::Server;

pub struct Docker {
    hosts: Hosts,
}

/// Three hosts with Docker and nothing else.
pub async fn boot() -> Result<Hosts, String> {
    Ok(Hosts::bare(Plan::new(&[Role::Spare; 3])).await.ok_or("test hosts cannot run here")?)
}

pub fn engine(hosts: &Hosts, host: &str) -> Result<Server, String> {
    Ok(Server::Unix(hosts.bed().host(host).map_err(|error| error.to_string())?.docker_socket()))
}

/// The hosts and names of a workload's containers.
fn containers(workload: &Workload) -> impl Iterator<Item = (&'static str, String)> {
    HOSTS.into_iter().cycle().zip((0..workload.replicas).map(|number| format!("{}-{number}", workload.name)))
}

impl System for Docker {
    const IS_CLUSTER: bool = false;

    async fn launch(_: Settings, _: &Arguments) -> Result<Self, String> {
        Ok(Self { hosts: boot().await? })
    }

    fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    async fn deploy(&self, workload: &Workload) -> Result<(), String> {
        let run = |(host, name): (&'static str, String)| async move {
            let config = json!({"Binds": [format!("{}:/markers", markers::DIRECTORY)], "AutoRemove": true});
            let container = json!({"Image": IMAGE, "Cmd": workload.command(""), "HostConfig": config});
            let engine = engine(&self.hosts, host)?;
            engine.call(&format!("POST /containers/create?name={name}"), Some(container)).await?;
            engine.call(&format!("POST /containers/{name}/start"), None).await
        };
        try_join_all(containers(workload).map(run)).await.map(drop)
    }

    async fn remove(&self, workload: &Workload) -> Result<(), String> {
        for (host, name) in containers(workload) {
            engine(&self.hosts, host)?.call(&format!("POST /containers/{name}/stop"), None).await?;
        }
        Ok(())
    }

    async fn leader(&self) -> Result<String, String> {
        Err("Docker alone has no leader".to_owned())
    }

    async fn write(&self, _: &str, _: &str) -> Result<(), String> {
        Err("Docker alone has no store".to_owned())
    }
}
