//! Barque: a master and an agent on each host.

use barque_tests::eventually;
use barque_tests::hosts::{Hosts, Plan, Role};

use super::Arguments;
use super::api::{Api, CORE};
use super::system::{HOSTS, Settings, System, Workload};

const TUNED_MASTER: &str = "timings: {nodeGraceMs: 4000}";
const TUNED_CLUSTER: [&str; 2] = ["failover.replaceAfterSeconds=5", "failover.terminationDelayMs=500"];

pub struct Barque {
    hosts: Hosts,
    api: Api,
}

impl System for Barque {
    async fn launch(settings: Settings, _: &Arguments) -> Result<Self, String> {
        let is_tuned = settings == Settings::Tuned;
        let plan = Plan {
            master_config: is_tuned.then(|| TUNED_MASTER.to_owned()),
            agent_config: Some(crate::agent::CONFIG.to_owned()),
            ..Plan::new(&[Role::MasterAndNode; 3])
        };
        let hosts = Hosts::launch(plan).await.ok_or("test hosts cannot run here")?;
        if is_tuned {
            hosts.barque("h1", &[&["cluster", "config", "set"][..], &TUNED_CLUSTER].concat()).await.ok();
        }
        let account = format!("{CORE}/serviceaccounts/default");
        eventually("the namespace takes Pods", || hosts.get(&account)).await;
        let api = Api { clients: HOSTS.map(|host| hosts.client(host)), settings, web_host: "web", pre_stop: None };
        Ok(Self { hosts, api })
    }

    fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    async fn deploy(&self, workload: &Workload) -> Result<(), String> {
        self.api.deploy(workload).await
    }

    async fn remove(&self, workload: &Workload) -> Result<(), String> {
        self.api.remove(workload).await
    }

    async fn leader(&self) -> Result<String, String> {
        Ok(self.hosts.leader().await)
    }

    async fn write(&self, host: &str, name: &str) -> Result<(), String> {
        self.api.write(host, name).await
    }
}
