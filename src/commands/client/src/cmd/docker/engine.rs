//! What the user's Docker has, wherever it runs, and which node its machine is.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use barque_admin::pace::Pace;
use barque_api::validation::Fields as _;
use serde::Deserialize;
use serde_json::Value;

use super::{DockerError, Mount, QUERY_TIMEOUT, describe, docker, printed};

/// The label of the containers that an agent creates.
const NODE_LABEL: &str = "barque.io/node";

#[derive(Default)]
pub struct Engine {
    pub info: Info,
    /// All of them, also of other projects.
    pub containers: Vec<Container>,
    pub volumes: BTreeSet<String>,
    /// This machine's, if the engine runs here.
    pub machine_id: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Info {
    /// Its machine's host name.
    pub name: String,
    kernel_version: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    name: String,
    /// The id.
    pub image: String,
    pub state: State,
    pub config: Config,
    host_config: HostConfig,
    pub mounts: Vec<Mounted>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct State {
    /// Also while it is paused, or waits for a restart.
    pub running: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Config {
    /// As the Compose file named it.
    pub image: String,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig {
    restart_policy: RestartPolicy,
    port_bindings: Option<BTreeMap<String, Option<Vec<PortBinding>>>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PortBinding {
    host_port: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RestartPolicy {
    name: String,
    maximum_retry_count: u64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mounted {
    #[serde(rename = "Type")]
    kind: String,
    name: String,
    source: String,
    pub destination: String,
    #[serde(rename = "RW")]
    pub is_writable: bool,
}

async fn containers() -> Result<Vec<Container>, DockerError> {
    let mut attempts = 0..Pace::MAX_CONFLICTS;
    loop {
        let listed = docker("ps", &["--all", "--quiet"], QUERY_TIMEOUT).await?;
        let ids: Vec<&str> = listed.split_whitespace().collect();
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        match docker("container inspect", &ids, QUERY_TIMEOUT).await {
            // One may have been removed since it was listed.
            Err(_) if attempts.next().is_some() => {}
            json => return Ok(serde_json::from_str(&json?)?),
        }
    }
}

fn name(node: &Value) -> &str {
    node["metadata"].text("name")
}

/// Empty where the system has no such file, as on macOS.
fn line_of(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

impl Engine {
    pub async fn read() -> Result<Self, DockerError> {
        let (info, containers, volumes) = tokio::try_join!(
            docker("info", &["--format={{json .}}"], QUERY_TIMEOUT),
            containers(),
            docker("volume ls", &["--quiet"], QUERY_TIMEOUT),
        )?;
        let info: Info = serde_json::from_str(&info)?;
        let machine_id = (info.name == line_of("/proc/sys/kernel/hostname")).then(|| line_of("/etc/machine-id"));
        Ok(Self { info, containers, volumes: volumes.lines().map(str::to_owned).collect(), machine_id })
    }

    /// The containers of a project's services, without those of `docker compose run`.
    pub fn of_project(&self, project: &str) -> Vec<&Container> {
        let is_member = |container: &&Container| {
            container.compose_label("project") == project && container.compose_label("oneoff") != "True"
        };
        self.containers.iter().filter(is_member).collect()
    }

    /// Fails if a running container can write to the source, unless that container `is_excused`. One that only reads
    /// cannot corrupt a copy.
    pub fn check_unused(&self, source: &Mount, is_excused: impl Fn(&Container) -> bool) -> Result<(), DockerError> {
        let writes = |container: &&Container| {
            container.state.running
                && !is_excused(container)
                && container.mounts.iter().any(|mounted| mounted.is_writable && mounted.overlaps(source))
        };
        let Some(writer) = self.containers.iter().find(writes) else { return Ok(()) };
        let (container, stop) = (writer.name().to_owned(), printed("stop", &[writer.name()]));
        Err(DockerError::InUse { container, origin: describe(source), stop })
    }

    /// The node that is this engine's machine.
    ///
    /// No Node names its engine. Host names repeat and cloned machines share their id, so each sign counts only if
    /// nothing contradicts it, and the strongest comes first.
    pub fn node<'a>(&self, nodes: &'a [Value]) -> Option<&'a str> {
        let own_id = self.machine_id.as_deref().filter(|id| !id.is_empty());
        let is_possible = |node: &&Value| {
            let info = &node["status"]["nodeInfo"];
            let id = info.text("machineID");
            info.text("kernelVersion") == self.info.kernel_version
                && own_id.is_none_or(|own| id.is_empty() || id == own)
        };
        let possible: Vec<&Value> = nodes.iter().filter(is_possible).collect();
        let host = self.info.name.to_ascii_lowercase();
        let has_pods = |node: &str| self.containers.iter().any(|container| container.label(NODE_LABEL) == node);
        let is_named = |node: &str| node == host || host.split('.').next() == Some(node);
        let names = || possible.iter().copied().map(name);
        let by_id = match possible[..] {
            [only] if own_id == Some(only["status"]["nodeInfo"].text("machineID")) => Some(name(only)),
            _ => None,
        };
        names().find(|node| has_pods(node)).or_else(|| names().find(|node| is_named(node))).or(by_id)
    }
}

impl Container {
    pub fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    fn label(&self, key: &str) -> &str {
        self.config.labels.as_ref().and_then(|labels| labels.get(key)).map_or("", String::as_str)
    }

    pub fn compose_label(&self, key: &str) -> &str {
        self.label(&format!("com.docker.compose.{key}"))
    }

    /// Its service, as the conversion names that service's container.
    pub fn service(&self) -> String {
        let lowercase = self.compose_label("service").to_ascii_lowercase();
        lowercase.replace(|c: char| !c.is_ascii_alphanumeric(), "-").trim_matches('-').to_owned()
    }

    /// Whether it publishes a port that the ingress add-on needs.
    pub fn has_web_port(&self) -> bool {
        let mut bindings = self.host_config.port_bindings.iter().flat_map(BTreeMap::values).flatten().flatten();
        bindings.any(|binding| matches!(binding.host_port.as_str(), "80" | "443"))
    }

    /// As `docker update --restart` takes it. `None` if Docker never restarts it.
    pub fn restart_policy(&self) -> Option<String> {
        let RestartPolicy { name, maximum_retry_count } = &self.host_config.restart_policy;
        match (name.as_str(), *maximum_retry_count) {
            ("" | "no", _) => None,
            ("on-failure", count @ 1..) => Some(format!("{name}:{count}")),
            _ => Some(name.clone()),
        }
    }
}

impl Mounted {
    /// `None` for what keeps no data, such as a tmpfs.
    pub fn source(&self) -> Option<Mount> {
        match self.kind.as_str() {
            "volume" => Some(Mount::Volume(self.name.clone())),
            "bind" => Some(Mount::Bind(self.source.clone())),
            _ => None,
        }
    }

    /// A mount of the whole machine is a tool's, and says nothing about one directory.
    fn overlaps(&self, source: &Mount) -> bool {
        match source {
            Mount::Volume(volume) => self.name == *volume,
            Mount::Bind(path) => {
                let (own, path) = (Path::new(&self.source), Path::new(path));
                own.parent().is_some() && (own.starts_with(path) || path.starts_with(own))
            }
        }
    }
}

#[cfg(test)]
impl Container {
    /// A running one of the project `shop`, with `restart: always`.
    pub fn example(service: &str, depends_on: &str, mounts: &Value) -> Self {
        let labels = serde_json::json!({
            "com.docker.compose.project": "shop", "com.docker.compose.service": service,
            "com.docker.compose.depends_on": depends_on,
        });
        let container = serde_json::json!({
            "Name": format!("/shop-{service}-1"), "Image": "sha256:1", "State": {"Running": true}, "Mounts": mounts,
            "Config": {"Image": "i", "Labels": labels}, "HostConfig": {"RestartPolicy": {"Name": "always"}},
        });
        serde_json::from_value(container).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_machine_is_a_node_only_if_nothing_contradicts_that() {
        let info = json!({"kernelVersion": "6.1", "machineID": "a"});
        let nodes = [json!({"metadata": {"name": "one"}, "status": {"nodeInfo": info}})];
        for (host, kernel, id, expected) in [
            ("One.example.com", "6.1", None, Some("one")),
            ("renamed", "6.1", Some("a"), Some("one")),
            ("laptop", "6.1", None, None),
            ("one", "6.8", None, None),
            ("one", "6.1", Some("b"), None),
        ] {
            let info = Info { name: host.to_owned(), kernel_version: kernel.to_owned() };
            let engine = Engine { info, machine_id: id.map(str::to_owned), ..Engine::default() };
            assert_eq!(engine.node(&nodes), expected, "{host} {kernel} {id:?}");
        }
    }

    #[test]
    fn whoever_can_write_above_or_below_a_directory_uses_it() {
        for (source, is_writable, is_used) in [
            ("/srv/shop", true, true),
            ("/srv/shop/data/sub", true, true),
            ("/srv/shop/data", false, false),
            ("/srv/shop/database", true, false),
            ("/", true, false),
        ] {
            let mounts = json!([{"Type": "bind", "Source": source, "RW": is_writable}]);
            let engine = Engine { containers: vec![Container::example("a", "", &mounts)], ..Engine::default() };
            let checked = engine.check_unused(&Mount::Bind("/srv/shop/data".to_owned()), |_| false);
            assert_eq!(checked.is_err(), is_used, "{source}");
        }
    }
}
