//! How a cluster is founded: its network, certificates and configurations.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use barque_chaos::network::Network;
use serde_json::{Value, json};

use super::authority::{self, Replacement, certs};
use super::encryption::Rotation;
use super::{API_PORT, CLUSTER_PORT, Cluster, FENCE_AFTER, Member, Role, STORAGE_QUOTA_MIB, Shape, put};
use crate::disk::Disk;
use crate::failure::Harness;

/// Where Debian's package `faketime` puts its library.
const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1";
/// Label of nodes that says what they run, for Pods to choose by.
pub const RUNS: &str = "jepsen.barque.io/runs";
/// The member that poses as all simulated nodes.
pub const SIMULATED_AGENT: &str = "nodes";

/// Masters take turns over three zones.
fn zone(id: u64) -> String {
    format!("zone-{}", (id - 1) % 3 + 1)
}

fn members(shape: &Shape) -> Vec<Member> {
    let mut members: Vec<_> = (1..=shape.masters).map(|id| Member::new(format!("m{id}"), Role::Master(id))).collect();
    if shape.nodes > 0 {
        members.push(Member::new(SIMULATED_AGENT.to_owned(), Role::Simulated));
    }
    members.extend((1..=shape.docker).map(|number| Member::new(format!("d{number}"), Role::Docker)));
    for (index, member) in (0_u64..).zip(&mut members) {
        member.witness = matches!(member.role, Role::Master(id) if id > shape.masters - shape.witnesses);
        member.old = match (member.role, shape.mixed) {
            (Role::Master(_), true) => index.is_multiple_of(2),
            (Role::Master(_), false) => shape.old,
            // The first agent is always old: nodes are upgraded after the masters.
            (_, mixed) => mixed && (index - shape.masters).is_multiple_of(2),
        };
    }
    members
}

impl Cluster {
    /// Founds a cluster in a directory and starts it.
    ///
    /// # Errors
    /// When the network, the disks or the certificates cannot be made, or a
    /// process not be started.
    pub fn start(directory: &Path, shape: &Shape) -> Harness<Self> {
        let members = members(shape);
        let names: Vec<_> = members.iter().map(|member| member.name.clone()).collect();
        let network = Network::build(&names)?;
        certs(directory, &["init"])?;
        let server = format!("https://{}:{API_PORT}", network.address("m1"));
        let access = authority::administrator(directory, &server)?;
        let faketime = Some(PathBuf::from(FAKETIME)).filter(|path| path.is_file());
        let mut cluster = Self {
            directory: directory.to_path_buf(),
            delays: BTreeMap::new(),
            network,
            members,
            access,
            replacement: Replacement::default(),
            rotation: Rotation::default(),
            balancer: None,
            faketime,
            mixed: shape.mixed,
            previous: shape.previous.clone(),
            bugs: shape.bugs.clone(),
        };
        cluster.make_encryption_key()?;
        for index in 0..cluster.members.len() {
            if shape.disks && matches!(cluster.members[index].role, Role::Master(_)) {
                let disk = Disk::mount(&directory.join(&cluster.members[index].name))?;
                cluster.members[index].disk = Some(disk);
            }
            let member = &cluster.members[index];
            cluster.issue(member)?;
            let config = cluster.config(member, shape);
            std::fs::write(directory.join(format!("{}.yaml", member.name)), serde_json::to_vec_pretty(&config)?)?;
            cluster.spawn(index)?;
        }
        Ok(cluster)
    }

    /// Starts a master that was removed as the member that it is to be now:
    /// with nothing but another id, of which all masters' files know.
    ///
    /// # Errors
    /// When its files cannot be written, or it cannot be started.
    pub async fn begin_anew(&mut self, name: &str, id: u64) -> Harness<()> {
        self.kill(&[name.to_owned()])?;
        let index = self.index(name);
        self.members[index].role = Role::Master(id);
        if let Some(disk) = self.disk(name) {
            disk.released().await;
            // They are those of another machine.
            disk.forget_copies();
            disk.wipe();
        } else {
            std::fs::remove_dir_all(self.directory.join(name))?;
        }
        for master in self.masters() {
            let path = self.directory.join(format!("{master}.yaml"));
            let mut config: Value = serde_json::from_slice(&std::fs::read(&path)?)?;
            if master == name {
                config["id"] = json!(id);
            }
            let members = config["members"].as_array_mut().into_iter().flatten();
            for member in members.filter(|member| member["name"] == name) {
                member["id"] = json!(id);
            }
            put(&path, &serde_json::to_vec_pretty(&config)?)?;
        }
        self.issue(&self.members[index])?;
        self.revive(name)
    }

    fn config(&self, member: &Member, shape: &Shape) -> Value {
        let (name, address) = (&member.name, self.network.address(&member.name).to_string());
        let (data, keys) = (self.directory.join(name), self.keys_of(name));
        let log = json!({"level": "info", "json": true});
        let masters: Vec<Value> = (1..=shape.masters)
            .map(|id| {
                let name = format!("m{id}");
                let role = self.role_of(&name);
                json!({"id": id, "name": name, "address": self.peers_at(&name), "zone": zone(id), "role": role})
            })
            .collect();
        if let Role::Master(id) = member.role {
            let encryption = shape.encrypted.then(|| self.encryption_keys());
            let mut config = json!({
                "id": id, "name": name, "dataDir": data,
                "api": {"listen": format!("{address}:{API_PORT}")},
                "cluster": {"listen": format!("{address}:{CLUSTER_PORT}")},
                "members": masters,
                "tls": {"ca": keys.join("ca.crt"), "certificate": keys.join("own.crt"), "key": keys.join("own.key")},
                "log": log,
                "connections": {"drainDelayMs": 200, "drainTimeoutMs": 2000},
                "storage": {"snapshotEntries": 2000, "reserveMib": 8, "encryptionKeys": encryption},
            });
            if shape.storage_quota {
                config["storage"]["quotaMib"] = json!(STORAGE_QUOTA_MIB);
            }
            return config;
        }
        let addresses: Vec<_> = self.servers().iter().map(|name| self.peers_at(name)).collect();
        let mut config = json!({
            "dataDir": data, "masters": addresses, "address": address, "logsListen": format!("{address}:0"),
            "tls": {"ca": keys.join("ca.crt"), "cert": keys.join("own.crt"), "key": keys.join("own.key")},
            "certificateCheckSeconds": 3, "fenceAfterSeconds": FENCE_AFTER, "log": log,
        });
        if member.role == Role::Docker {
            config["nodeName"] = json!(self.node(name));
            config["labels"] = json!({RUNS: "containers"});
            config["runtime"] = json!({"docker": {}});
            // The agent would install its shim on this machine.
            config["mountNamespaces"] = json!(false);
        } else {
            config["nodeName"] = json!("sim");
            config["labels"] = json!({RUNS: "nothing"});
            config["runtime"] = json!({"simulated": {"count": shape.nodes, "keepState": true, "cpu": "4"}});
        }
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mixed_cluster_has_masters_and_agents_of_both_versions() {
        let old_members = |old, mixed| {
            let shape = Shape { masters: 3, nodes: 6, docker: 3, old, mixed, ..Shape::default() };
            members(&shape).into_iter().filter(|member| member.old).map(|member| member.name).collect::<Vec<_>>()
        };
        assert_eq!(old_members(true, true), ["m1", "m3", "nodes", "d2"]);
        assert_eq!(old_members(true, false), ["m1", "m2", "m3"]);
        assert_eq!(old_members(false, false), [""; 0]);
    }
}
