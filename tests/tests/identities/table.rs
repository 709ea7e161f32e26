//! Every identity against every port: the table in `docs/operate/threat-model.md`.

use std::net::SocketAddr;

use barque_tests::kubeconfig::Access;
use barque_tests::{Client, Cluster, workspace_root};
use http::Method;
use serde_json::Value;

use super::credentials::{Credential, grpc_admits, read};
use super::{NODE, bind};

enum Call {
    Get(&'static str),
    Post(&'static str, &'static str),
    /// A method and a path, for an image that nobody has shipped.
    Image(&'static str, &'static str),
    ClusterPort(&'static str, &'static [u8]),
    AgentPort(&'static str),
    Kubelet(&'static str),
}

use Call::{AgentPort, ClusterPort, Get, Image, Kubelet, Post};

// Membership commands that change nothing, because there is no member 99. The bytes are
// the protobuf tag and length, the format version, a timeout, the variant and its fields.
const REMOVE_MEMBER: &[u8] = &[10, 5, 1, 100, 3, 99, 0];
const MOVE_MEMBER: &[u8] = &[10, 7, 1, 100, 1, 99, 0, 0, 0];
const TOKENS: &str = "/barque/v1/cluster/tokens";
// Lease requests: the node's name (field 1), the generation (3) and `wait_ms` (5). A wait of 0
// is invalid, which a master notices only after it has authorized the request.
const OWN_LEASE: &[u8] = b"\n\x05sim-0\x28\x00";
const FOREIGN_LEASE: &[u8] = b"\n\x05sim-1\x28\x00";
const SHORTEN_LEASE: &[u8] = b"\n\x05sim-0\x18\x09\x28\x01";
const END_LEASE: &[u8] = b"\n\x05sim-0\x18\x0a";
const IMAGE: &str = "shipped.barque.internal/default/none:000000000000000000000000";
/// It can be decoded, and so is authorized, but has no platform.
const NEW_IMAGE: &str = r#"{"sourceId": "", "command": "", "contents": {
    "name": "shipped.barque.internal/default/none:000000000000000000000000", "platform": "", "layers": [],
    "config": {"digest": "0000000000000000000000000000000000000000000000000000000000000000", "size": 1}}}"#;

/// The calls behind rows of the table.
type Rows = &'static [(&'static str, &'static [Call])];

/// Most writes are invalid, so that they have no effect once admitted.
const ROWS: Rows = &[
    ("health, version, CA certificate", &[Get("/readyz"), Get("/version"), Get("/barque/v1/ca")]),
    ("its own Node", &[Get("/api/v1/nodes/sim-0")]),
    (
        "all Secrets, RBAC",
        &[Get("/api/v1/secrets"), Post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", "{}")],
    ),
    (
        "status, metrics",
        &[
            Get("/barque/v1/cluster"),
            Get("/barque/v1/certificates"),
            Get("/barque/v1/leadership"),
            Get("/metrics"),
            Get(TOKENS),
        ],
    ),
    (
        "change members or the leader",
        &[Post("/barque/v1/cluster/members", "{}"), Post("/barque/v1/cluster/leader", "?")],
    ),
    (
        "rotate the CA or encryption keys",
        &[Post("/barque/v1/cluster/authority", "?"), Post("/barque/v1/cluster/keys?begin=invalid", "{}")],
    ),
    ("create a node token", &[Post(TOKENS, r#"{"role":"node","minutes":0}"#)]),
    (
        "create a voter, learner or witness token",
        &[
            Post(TOKENS, r#"{"minutes":0}"#),
            Post(TOKENS, r#"{"role":"learner","minutes":0}"#),
            Post(TOKENS, r#"{"role":"witness","minutes":0}"#),
        ],
    ),
    (
        "backup, undelete, revoke",
        &[
            Get("/barque/v1/backup?rate=invalid"),
            Post("/barque/v1/undelete", "{}"),
            Post("/barque/v1/revocations", "?"),
        ],
    ),
    (
        "list and move node-local volumes",
        &[
            Get("/barque/v1/volumes"),
            Post("/barque/v1/volumes/none/check", "?"),
            Post("/barque/v1/volumes/none/copy", "?"),
            Post("/barque/v1/volumes/none/cleanup", "?"),
        ],
    ),
    (
        "list, ship, delete and resolve images",
        &[
            Get("/barque/v1/images"),
            Get("/barque/v1/images?namespace=default"),
            Post("/barque/v1/images", NEW_IMAGE),
            Image("PUT", "/barque/v1/images/chunks"),
            Image("POST", "/barque/v1/images/commit"),
            Image("DELETE", "/barque/v1/images"),
            Post("/barque/v1/images/resolve?namespace=default", "{}"),
        ],
    ),
    ("upgrade the cluster", &[Post("/barque/v1/upgrade/masters/none/status", "")]),
    ("upgrade a member", &[ClusterPort("Upgrades/Call", &[])]),
    (
        "exchange keys during a rotation",
        &[Post("/barque/v1/cluster/authority/own", "?"), Post("/barque/v1/cluster/keys/own", "?")],
    ),
    (
        "Raft votes and appends",
        &[
            ClusterPort("Peers/Vote", &[]),
            ClusterPort("Peers/Append", &[]),
            ClusterPort("Peers/TransferLeader", &[]),
            ClusterPort("Peers/Describe", &[]),
        ],
    ),
    ("forward writes, send snapshots", &[ClusterPort("Peers/Propose", &[]), ClusterPort("Peers/InstallSnapshot", &[])]),
    (
        "membership commands",
        &[ClusterPort("Peers/Administer", REMOVE_MEMBER), ClusterPort("Peers/Administer", MOVE_MEMBER)],
    ),
    (
        "node liveness and usage",
        &[ClusterPort("Peers/Gossip", &[]), ClusterPort("Sessions/Usage", &[]), ClusterPort("Probes/Probe", &[])],
    ),
    ("agent session", &[ClusterPort("Sessions/Open", &[]), ClusterPort("Relay/Tunnel", &[])]),
    ("renew or change its own fencing lease", &[ClusterPort("Sessions/RenewLease", OWN_LEASE)]),
    ("renew or change another node's fencing lease", &[ClusterPort("Sessions/RenewLease", FOREIGN_LEASE)]),
    ("review access to its own node", &[ClusterPort("NodeAccess/Review", b"\n\x05sim-0")]),
    // The node's name (field 1), and the image (2). A master checks the caller, then the image's name, then the Pods.
    (
        "request images for its own node",
        &[ClusterPort("ImageSupply/Deliver", b"\n\x05sim-0"), ClusterPort("ImageSupply/Fetch", b"\n\x05sim-0")],
    ),
    (
        "request an image for another node, or one that none of its Pods names",
        &[
            ClusterPort("ImageSupply/Deliver", b"\n\x05sim-1"),
            ClusterPort("ImageSupply/Fetch", b"\n\x05sim-1"),
            ClusterPort(
                "ImageSupply/Deliver",
                b"\n\x05sim-0\x12\x3dshipped.barque.internal/default/none:000000000000000000000000",
            ),
            ClusterPort("ImageSupply/Fetch", b"\n\x05sim-0\x12\x04none"),
        ],
    ),
    ("kubelet endpoints", &[Kubelet("/healthz")]),
    ("renew its own certificate", &[ClusterPort("Sessions/Renew", &[])]),
    (
        "logs, exec, port-forward",
        &[AgentPort("AgentStreams/Logs"), AgentPort("AgentStreams/Exec"), AgentPort("AgentStreams/PortForward")],
    ),
];

/// Simulated nodes do not serve these. The empty messages name no volume or image.
const DOCKER_ROWS: Rows = &[
    ("upgrade an agent", &[AgentPort("Upgrades/Call")]),
    (
        "inspect, copy and delete node-local volumes",
        &[
            AgentPort("AgentVolumes/Inspect"),
            AgentPort("AgentVolumes/CheckSource"),
            AgentPort("AgentVolumes/CheckTarget"),
            AgentPort("AgentVolumes/Export"),
            AgentPort("AgentVolumes/Import"),
            AgentPort("AgentVolumes/RemoveSource"),
            AgentPort("AgentVolumes/DiscardCopy"),
        ],
    ),
    (
        "list, write, read and delete shipped images",
        &[
            AgentPort("ShippedImages/List"),
            AgentPort("ShippedImages/Prepare"),
            AgentPort("ShippedImages/Write"),
            AgentPort("ShippedImages/Commit"),
            AgentPort("ShippedImages/Read"),
            AgentPort("ShippedImages/Remove"),
        ],
    ),
    (
        "find, resolve and read cached images",
        &[AgentPort("CachedImages/Find"), AgentPort("CachedImages/Resolve"), AgentPort("CachedImages/Save")],
    ),
];

struct Ports {
    api: String,
    cluster: SocketAddr,
    agent: SocketAddr,
}

impl Ports {
    async fn of(cluster: &Cluster, node: &str) -> Self {
        let leader = cluster.leader().await;
        let config: Value = serde_yaml::from_str(&read(leader.data_dir.join("server.yaml"))).unwrap();
        let listen: SocketAddr = config["cluster"]["listen"].as_str().unwrap().parse().unwrap();
        let node = cluster.client().get(&format!("/api/v1/nodes/{node}")).await.unwrap().expect(200).json();
        let agent = node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64().unwrap();
        // An agent on Docker listens on an address that containers can reach.
        let options: Value = serde_yaml::from_str(&read(cluster.agents()[0].data_dir.join("agent.yaml"))).unwrap();
        let agent = SocketAddr::new(options["address"].as_str().unwrap().parse().unwrap(), agent.try_into().unwrap());
        Self { api: leader.url.unwrap(), cluster: listen, agent }
    }

    async fn admit(&self, access: &Access, call: &Call) -> bool {
        let client = Client::at(access, &self.api);
        let response = match *call {
            Get(path) => client.get(path).await,
            Post(path, body) => client.request(Method::POST, path).body("application/json", body).send().await,
            Image(method, path) => {
                let path = format!("{path}?image={IMAGE}");
                let response = client.request(method.parse::<Method>().unwrap(), &path).send().await.unwrap();
                // The image is missing, not the route.
                if response.status.as_u16() == 404 && response.json().to_string().contains("has not been shipped") {
                    return true;
                }
                Ok(response)
            }
            ClusterPort(method, message) => return grpc_admits(access, self.cluster, method, message).await,
            Kubelet(path) => Client::at(access, &format!("https://{}", self.agent)).get(path).await,
            AgentPort(method) => return grpc_admits(access, self.agent, method, &[]).await,
        };
        let response = response.unwrap();
        assert!(!matches!(response.status.as_u16(), 404 | 405), "no such route: {}", response.asked);
        !matches!(response.status.as_u16(), 401 | 403)
    }
}

/// The role exactly as the manual gives it.
async fn grant_documented_role(client: &Client) {
    let manual = read(workspace_root().join("docs/reference/admin-api.md"));
    let block = manual.split("```").find(|block| block.contains("name: cluster-operator")).unwrap();
    let role: Value = serde_yaml::from_str(block.trim_start_matches("yaml")).unwrap();
    let _ = client.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role).await.unwrap().expect(201);
    bind(client, "operators", "cluster-operator").await;
}

pub async fn check(cluster: &Cluster) {
    check_rows(cluster, NODE, ROWS).await;
    only_its_node_changes_a_lease(cluster).await;
}

/// For a cluster whose only node runs on Docker.
pub async fn check_docker(cluster: &Cluster) {
    let nodes = cluster.client().get("/api/v1/nodes").await.unwrap().expect(200).json();
    check_rows(cluster, nodes["items"][0]["metadata"]["name"].as_str().unwrap(), DOCKER_ROWS).await;
}

/// Valid requests for an existing node. Either would let the leader release its Pods too early.
async fn only_its_node_changes_a_lease(cluster: &Cluster) {
    let ports = Ports::of(cluster, NODE).await;
    for (node, allowed) in [(NODE, true), ("sim-1", false), ("sim", false), ("sim-00", false)] {
        let access = Credential::issue(cluster, &format!("system:node:{node}"), "system:nodes", &[]).access(cluster);
        for request in [SHORTEN_LEASE, END_LEASE] {
            let call = ClusterPort("Sessions/RenewLease", request);
            assert_eq!(ports.admit(&access, &call).await, allowed, "{node}: {request:?}");
        }
    }
}

async fn check_rows(cluster: &Cluster, node: &str, rows: Rows) {
    grant_documented_role(&cluster.client()).await;
    bind(&cluster.client(), "admins", "cluster-admin").await;
    let issue = |name: &str, group: &str| Credential::issue(cluster, name, group, &["barque-master"]).access(cluster);
    let load = |stem: &str| Credential::load(cluster, stem).access(cluster);
    let identities = [
        ("anyone", Access { tls: cluster.access().anonymous_tls.clone(), ..cluster.access().clone() }),
        ("anyone", issue("barque:master:1", "users")),
        ("node", issue(&format!("system:node:{node}"), "system:nodes")),
        ("witness", load("m3/pki/master")),
        // As version 0.1.0 issued it.
        ("witness", issue("barque:master:3", "system:masters")),
        ("operator", issue("operator", "operators")),
        ("admin", load("pki/admin")),
        ("admin", issue("admin", "admins")),
        ("master", load("m2/pki/master")),
    ];
    let page = read(workspace_root().join("docs/operate/threat-model.md"));
    let lines = page.lines().skip_while(|line| !line.starts_with("| port |")).take_while(|line| !line.is_empty());
    let table: Vec<Vec<&str>> = lines.map(|line| line.split('|').map(str::trim).collect()).collect();
    assert_eq!(table.len(), ROWS.len() + DOCKER_ROWS.len() + 2, "each documented row is tested");
    let ports = Ports::of(cluster, node).await;
    for (row, calls) in rows {
        let cells = table.iter().find(|cells| cells.contains(row)).expect(row);
        for (identity, access) in &identities {
            let allowed = cells[table[0].iter().position(|title| title == identity).unwrap()] == "yes";
            for (index, call) in calls.iter().enumerate() {
                assert_eq!(ports.admit(access, call).await, allowed, "{identity}: {row}, call {index}");
            }
        }
    }
}
