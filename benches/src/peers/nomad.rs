//! Nomad: one agent on each host is server and client, and a workload is a job for the Docker driver. `web` is in
//! Nomad's own service catalog, which a template writes into its client's container.

use std::process::Command;

use barque_tests::docker::IMAGE;
use barque_tests::hosts::Hosts;
use barque_tests::wait::{DEADLINE, wait_for};
use serde_json::{Value, json};

use super::docker::boot;
use super::system::{HOSTS, PORT, Program, Settings, System, Workload};
use super::{Arguments, markers};
use crate::plain_http::Server;

const HTTP_PORT: u16 = 4646;
/// Durations in jobs are in nanoseconds.
const MILLISECOND: u64 = 1_000_000;
/// The fingerprints that would contact something other than Docker.
const UNWANTED_FINGERPRINTS: &str = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault";

pub struct Nomad {
    hosts: Hosts,
    settings: Settings,
}

impl Nomad {
    fn api(&self, host: &str) -> Server {
        Server::Tcp((self.hosts.ipv4(host), HTTP_PORT).into())
    }

    fn config(&self, host: &str, data: &str) -> String {
        let address = self.hosts.ipv4(host);
        let peers = json!(HOSTS.map(|host| self.hosts.ipv4(host).to_string()));
        let (agent, server, driver) = match self.settings {
            Settings::Defaults => ("", "", ""),
            Settings::Tuned => (
                // Otherwise requests wait up to 40 s on connections to a dead leader.
                "rpc {\nkeep_alive_interval = \"1s\"\nconnection_write_timeout = \"2s\"\n}\n\
                 telemetry { collection_interval = \"10s\" }",
                "failover_heartbeat_ttl = \"5s\"",
                // Two processes for each task collect its logs, which Docker keeps anyway.
                "disable_log_collection = true",
            ),
        };
        format!(
            r#"name = "{host}"
            data_dir = "{data}"
            bind_addr = "{address}"
            disable_update_check = true
            {agent}
            consul {{
              auto_advertise = false
              server_auto_join = false
              client_auto_join = false
            }}
            server {{
              enabled = true
              bootstrap_expect = 3
              server_join {{
                retry_join = {peers}
                retry_interval = "1s"
              }}
              {server}
            }}
            client {{
              enabled = true
              servers = {peers}
              options = {{
                "fingerprint.denylist" = "{UNWANTED_FINGERPRINTS}"
                "driver.allowlist" = "docker"
              }}
            }}
            plugin "docker" {{
              config {{
                volumes {{ enabled = true }}
                gc {{ image = false }}
                {driver}
              }}
            }}
            "#
        )
    }

    fn job(&self, workload: &Workload) -> Value {
        let [command, arguments @ ..] = workload.command("$(shuf -n 1 /local/web)");
        let volume = format!("{}:/markers", markers::DIRECTORY);
        let mut task = json!({
            "Name": "main", "Driver": "docker", "Resources": {"CPU": 10, "MemoryMB": 64},
            "Config": {"image": IMAGE, "command": command, "args": arguments, "volumes": [volume]},
        });
        let mut group = json!({"Name": "main", "Count": workload.replicas, "EphemeralDisk": {"SizeMB": 101}});
        // The others spread by default, and a power cut must cost each the same share.
        group["Spreads"] = json!([{"Attribute": "${node.unique.name}", "Weight": 100}]);
        let is_tuned = self.settings == Settings::Tuned;
        match workload.program {
            Program::Sleep => {}
            Program::Web => {
                let period = 1000 * MILLISECOND;
                let check = json!({"Type": "http", "Path": "/", "Interval": period, "Timeout": period});
                group["Networks"] = json!([{"DynamicPorts": [{"Label": "http", "To": PORT}]}]);
                task["Config"]["ports"] = json!(["http"]);
                task["Services"] =
                    json!([{"Name": "web", "Provider": "nomad", "PortLabel": "http", "Checks": [check]}]);
                if is_tuned {
                    task["ShutdownDelay"] = json!(500 * MILLISECOND);
                    let all = workload.replicas;
                    group["Update"] =
                        json!({"MaxParallel": all, "Canary": all, "AutoPromote": true, "MinHealthyTime": 0});
                }
            }
            Program::Client => {
                let text = "{{range nomadService \"web\"}}{{.Address}}:{{.Port}}\n{{end}}";
                task["Templates"] = json!([{"EmbeddedTmpl": text, "DestPath": "local/web", "ChangeMode": "noop"}]);
                if is_tuned {
                    task["Templates"][0]["Wait"] = json!({"Min": 10 * MILLISECOND, "Max": 50 * MILLISECOND});
                }
            }
        }
        if is_tuned {
            task["LogConfig"] = json!({"Disabled": true});
            // The shortest delay that Nomad accepts.
            let delay = 5000 * MILLISECOND;
            group["ReschedulePolicy"] = json!({"Delay": delay, "DelayFunction": "constant", "Unlimited": true});
        }
        group["Tasks"] = json!([task]);
        json!({"Job": {"ID": workload.name, "Type": "service", "TaskGroups": [group]}})
    }
}

impl System for Nomad {
    async fn launch(settings: Settings, arguments: &Arguments) -> Result<Self, String> {
        let version = Command::new(&arguments.nomad).arg("version").output();
        version.map_err(|error| format!("{}: {error}", arguments.nomad.display()))?;
        let nomad = Self { hosts: boot().await?, settings };
        for name in HOSTS {
            let bed = nomad.hosts.bed();
            let (host, disk) =
                bed.host(name).and_then(|host| Ok((host, bed.disk(name)?))).map_err(|it| it.to_string())?;
            let config = disk.join("nomad.hcl");
            let text = nomad.config(name, &disk.join("nomad").to_string_lossy());
            std::fs::write(&config, text).map_err(|error| format!("{}: {error}", config.display()))?;
            let mut agent = Command::new(&arguments.nomad);
            agent.args(["agent", "-config"]).arg(config);
            host.spawn(&agent, &disk.join("nomad.log")).map_err(|error| error.to_string())?;
        }
        wait_for(DEADLINE, || async {
            let nodes = nomad.api("h1").call("GET /v1/nodes", None).await?;
            let raft = nomad.api("h1").call("GET /v1/operator/raft/configuration", None).await?;
            let count =
                |all: &Value, test: fn(&&Value) -> bool| all.as_array().into_iter().flatten().filter(test).count();
            let ready = count(&nodes, |node| node["Status"] == "ready" && node["Drivers"]["docker"]["Healthy"] == true);
            let voters = count(&raft["Servers"], |server| server["Voter"] == true);
            if ready.min(voters) == HOSTS.len() { Ok(()) } else { Err(format!("{ready} clients, {voters} voters")) }
        })
        .await?;
        Ok(nomad)
    }

    fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    async fn deploy(&self, workload: &Workload) -> Result<(), String> {
        self.api("h1").call("POST /v1/jobs", Some(self.job(workload))).await.map(drop)
    }

    async fn await_deployed(&self, workload: &Workload) -> Result<(), String> {
        wait_for(DEADLINE, || async {
            let deployment = self.api("h1").call(&format!("GET /v1/job/{}/deployment", workload.name), None).await?;
            if deployment["Status"] == "successful" { Ok(()) } else { Err(deployment.to_string()) }
        })
        .await
    }

    async fn remove(&self, workload: &Workload) -> Result<(), String> {
        self.api("h1").call(&format!("DELETE /v1/job/{}?purge=true", workload.name), None).await.map(drop)
    }

    async fn leader(&self) -> Result<String, String> {
        let leader = self.api("h1").call("GET /v1/status/leader", None).await?;
        let is_at =
            |host: &&str| leader.as_str().is_some_and(|it| it.starts_with(&format!("{}:", self.hosts.ipv4(host))));
        Ok(HOSTS.into_iter().find(is_at).ok_or("Nomad has no leader")?.to_owned())
    }

    async fn write(&self, host: &str, name: &str) -> Result<(), String> {
        self.api(host).call(&format!("PUT /v1/var/{name}"), Some(json!({"Items": {"key": "value"}}))).await.map(drop)
    }
}
