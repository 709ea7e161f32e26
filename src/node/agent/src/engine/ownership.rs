//! Tells the agent's containers from copies of them.
//!
//! Dashboards and `docker commit` copy labels, and may reuse the name. No copy has the id. So the agent writes the id
//! of each container that it creates to a *record*, a file that the container's labels name. A copy names the same
//! record, and is not in it.
//!
//! A container has no record if an earlier release created it, if the agent crashed before the write, or if the data
//! directory is lost. Then its name decides, which Docker gives to one container only. That errs toward adoption,
//! because disowning a running container would start a second one.

use std::collections::{BTreeSet, HashMap};
use std::fs::OpenOptions;
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use barque_process::blocking;
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, ContainerInspectResponse, ContainerSummary, ContainerSummaryStateEnum};
use bollard::query_parameters::ListContainersOptionsBuilder;

use super::{Engine, labels};
use crate::volumes::pod_dir;

/// In the data directory. A record must outlive its Pod's directory, as a copy can.
const RECORDS: &str = "agent/containers";

type Labels = HashMap<String, String>;

/// Who created a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An agent, for a Pod.
    Agent,
    /// Someone else, with a Pod's labels.
    Copy,
    /// It does not claim to be a Pod's.
    Unrelated,
}

/// A container in the engine's list.
pub(crate) struct Listed {
    pub id: String,
    pub name: String,
    pub labels: Labels,
    pub state: Option<ContainerSummaryStateEnum>,
    pub origin: Origin,
    /// The paths of the host that it has mounted for writing.
    pub writable: Vec<PathBuf>,
}

impl Listed {
    fn new(data_dir: &Path, summary: ContainerSummary) -> Option<Self> {
        let (id, labels) = (summary.id?, summary.labels.unwrap_or_default());
        // A link adds a name of the form `/other/alias`.
        let mut names = summary.names.iter().flatten().map(|name| name.trim_start_matches('/'));
        let name = names.find(|name| !name.contains('/')).unwrap_or_default().to_owned();
        let mounts = summary.mounts.into_iter().flatten().filter(|mount| mount.rw != Some(false));
        let writable = mounts.filter_map(|mount| mount.source).map(PathBuf::from).collect();
        let origin = origin(data_dir, &id, &name, &labels);
        Some(Self { id, name, labels, state: summary.state, origin, writable })
    }

    pub fn is_running(&self) -> bool {
        use ContainerSummaryStateEnum as State;
        matches!(self.state, Some(State::RUNNING | State::PAUSED | State::RESTARTING))
    }

    /// The Pod's container that it runs again: a dashboard's "recreate" keeps the name, and a copy for debugging has
    /// another.
    pub fn recreates(&self) -> Option<&str> {
        let has_its_name = labels::name_from(&self.labels).is_some_and(|expected| expected == self.name);
        let container = self.labels.get(labels::CONTAINER).map(String::as_str);
        container.filter(|_| self.origin == Origin::Copy && self.is_running() && has_its_name)
    }

    /// Whether it can write to this path, or below it.
    pub fn writes_in(&self, directory: &Path) -> bool {
        self.is_running() && self.writable.iter().any(|path| path.starts_with(directory))
    }
}

/// How the name of a container's record begins. `None` if it is no Pod's container.
fn stem(labels: &Labels) -> Option<String> {
    let [uid, container, attempt] = [labels::UID, labels::CONTAINER, labels::RESTART].map(|key| labels.get(key));
    Some(format!("{}_{}_{}.", uid?, container?, attempt?)).filter(|stem| !stem.contains('/'))
}

/// The label has the whole path, for whoever does not know the data directory. A container of an earlier release has
/// none, or has inherited another container's from its image.
fn record(data_dir: &Path, labels: &Labels) -> Option<PathBuf> {
    let stem = stem(labels)?;
    let is_valid = |path: &&Path| {
        path.parent().is_some_and(|parent| parent.ends_with(RECORDS))
            && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&stem))
    };
    let named = labels.get(labels::RECORD).map(Path::new).filter(is_valid);
    Some(named.map_or_else(|| data_dir.join(RECORDS).join(format!("{stem}adopted")), Path::to_owned))
}

/// A record that cannot be read is like a lost one: fencing must work on a failing disk. For the same reason the read
/// writes no access time.
fn recorded_id(record: &Path) -> Option<String> {
    let file = OpenOptions::new().read(true).custom_flags(nix::libc::O_NOATIME).open(record);
    file.and_then(io::read_to_string).ok().filter(|id| !id.is_empty())
}

/// Blocks.
fn origin(data_dir: &Path, id: &str, name: &str, labels: &Labels) -> Origin {
    let Some(uid) = labels.get(labels::UID) else { return Origin::Unrelated };
    // The containers that fill a Pod's image volumes never run.
    let is_own = name.starts_with(&format!("barque_{uid}_"))
        || match record(data_dir, labels).as_deref().and_then(recorded_id) {
            Some(recorded) => recorded == id,
            None => labels::name_from(labels).is_some_and(|expected| expected == name),
        };
    if is_own { Origin::Agent } else { Origin::Copy }
}

/// Without the record the container's name still decides, so a failure stops nothing.
pub(super) async fn write_record(record: &Path, id: &str) {
    let write = async {
        tokio::fs::create_dir_all(record.parent().unwrap_or(record)).await?;
        tokio::fs::write(record, id).await
    };
    if let Err(error) = write.await {
        tracing::warn!(container = id, %error, "cannot record a container; a copy with its name would be adopted");
    }
}

impl Engine {
    /// All containers with these labels, whoever created them.
    pub(crate) async fn list_all(&self, wanted: &[(&str, &str)]) -> Result<Vec<Listed>, Error> {
        let filters: Vec<String> = wanted.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let filters = HashMap::from([("label".to_owned(), filters)]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let summaries = self.docker.list_containers(Some(options)).await?;
        if summaries.is_empty() {
            return Ok(Vec::new());
        }
        let listed = summaries.into_iter().filter_map(|summary| Listed::new(&self.data_dir, summary));
        Ok(blocking::in_place(|| listed.collect()))
    }

    /// A Pod's containers, and the copies that run with its mounts. Any of them may write to its data.
    pub(crate) async fn list_with_twins(&self, uid: &str) -> Result<Vec<Listed>, Error> {
        let (mut listed, directory) = (self.list_all(&[(labels::UID, uid)]).await?, pod_dir(&self.data_dir, uid));
        listed.retain(|container| container.origin == Origin::Agent || container.writes_in(&directory));
        Ok(listed)
    }

    pub(crate) fn origin_of(&self, container: &ContainerInspectResponse) -> Origin {
        let Some(labels) = container.config.as_ref().and_then(|config| config.labels.as_ref()) else {
            return Origin::Unrelated;
        };
        let [id, name] = [&container.id, &container.name].map(|text| text.as_deref().unwrap_or_default());
        blocking::in_place(|| origin(&self.data_dir, id, name.trim_start_matches('/'), labels))
    }

    /// Gives a Pod's container that is about to be created a record of its own. `None` for any other container.
    pub(super) fn assign_record(&self, body: &mut ContainerCreateBody) -> Option<PathBuf> {
        let labels = body.labels.as_mut()?;
        let record = self.data_dir.join(RECORDS).join(format!("{}{:016x}", stem(labels)?, rand::random::<u64>()));
        labels.insert(labels::RECORD.to_owned(), record.display().to_string());
        Some(record)
    }

    /// Writes the missing records of the containers that an earlier agent has reported as a Pod's.
    pub(crate) async fn adopt(&self, uid: &str, ids: &BTreeSet<String>) -> Result<(), Error> {
        let mut listed = self.list_all(&[(labels::UID, uid)]).await?;
        listed.retain(|container| ids.contains(&container.id));
        // An earlier release may have taken a container and its copy for one attempt.
        listed.sort_by_key(|container| !container.is_running());
        for container in listed {
            if let Some(record) = record(&self.data_dir, &container.labels)
                && record.parent() == Some(self.data_dir.join(RECORDS).as_path())
                && blocking::in_place(|| recorded_id(&record)).is_none()
            {
                write_record(&record, &container.id).await;
            }
        }
        Ok(())
    }

    /// Removes the records that no container names now, nor did at the last call, which returned `unused`.
    /// A dashboard may remove a container before it creates the copy.
    pub(crate) async fn sweep_records(&self, unused: &BTreeSet<PathBuf>) -> Result<BTreeSet<PathBuf>, Error> {
        let listed = self.list_all(&[]).await?;
        let named: BTreeSet<PathBuf> =
            listed.iter().filter_map(|container| record(&self.data_dir, &container.labels)).collect();
        let mut found = BTreeSet::new();
        let mut entries = match tokio::fs::read_dir(self.data_dir.join(RECORDS)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(found),
            entries => entries?,
        };
        while let Some(entry) = entries.next_entry().await? {
            let record = entry.path();
            if named.contains(&record) {
                continue;
            }
            if unused.contains(&record) {
                tokio::fs::remove_file(&record).await?;
            } else {
                found.insert(record);
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::world::World;
    use parking_lot::Mutex;
    use serde_json::{Value, json};
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

    use super::*;
    use crate::engine::is_status;
    use crate::pods::testing::desired;

    /// An engine that lists and inspects `containers`, has every name in use, and notes removals.
    struct Fake {
        engine: Engine,
        containers: Arc<Mutex<Vec<Value>>>,
        removed: Arc<Mutex<Vec<String>>>,
        name: String,
        labels: Labels,
        _dir: tempfile::TempDir,
    }

    fn respond(request: &str, containers: &[Value], removed: &mut Vec<String>) -> (u16, Value) {
        let path = request.split([' ', '?']).nth(1).unwrap();
        let target = path.split_once("/containers/").unwrap().1.trim_end_matches("/json");
        if request.starts_with("DELETE") {
            removed.push(target.to_owned());
            return (200, Value::Null);
        }
        match target {
            "json" => (200, json!(containers)),
            "create" => (409, json!({"message": "the name is in use"})),
            name => {
                let found = containers.iter().find(|container| container["Names"][0] == format!("/{name}")).unwrap();
                (200, json!({"Id": found["Id"], "Name": found["Names"][0], "Config": {"Labels": found["Labels"]}}))
            }
        }
    }

    impl Fake {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let socket = dir.path().join("engine");
            let listener = tokio::net::UnixListener::bind(&socket).unwrap();
            let (containers, removed) = (Arc::<Mutex<Vec<Value>>>::default(), Arc::<Mutex<Vec<String>>>::default());
            let (served, noted) = (Arc::clone(&containers), Arc::clone(&removed));
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let (mut stream, mut head) = (BufReader::new(stream), String::new());
                    while !head.ends_with("\r\n\r\n") {
                        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
                    }
                    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
                    let mut content = vec![0; length.map_or(0, |length| length.parse().unwrap())];
                    stream.read_exact(&mut content).await.unwrap();
                    let (status, body) = respond(&head, &served.lock(), &mut noted.lock());
                    stream.write_all(format!("HTTP/1.0 {status} X\r\n\r\n{body}\n").as_bytes()).await.unwrap();
                }
            });
            let docker = bollard::Docker::connect_with_unix(socket.to_str().unwrap(), 60, bollard::API_DEFAULT_VERSION);
            let engine = Engine { docker: docker.unwrap(), data_dir: dir.path().to_owned(), world: World::system() };
            let pod = desired(json!({"containers": [{"name": "a", "image": "i"}]}));
            let (name, labels) = (labels::container_name(&pod, "a", 0), labels::common(&pod, "c", "n", "a", 0));
            Self { engine, containers, removed, name, labels, _dir: dir }
        }

        fn body(&self) -> ContainerCreateBody {
            ContainerCreateBody { labels: Some(self.labels.clone()), ..ContainerCreateBody::default() }
        }

        /// The record that the containers name from now on.
        fn assign_record(&mut self) -> PathBuf {
            let mut body = self.body();
            let record = self.engine.assign_record(&mut body).unwrap();
            self.labels = body.labels.unwrap();
            record
        }

        /// By id and name.
        fn has(&self, containers: &[(&str, &str)]) {
            let summary = |(id, name): &(&str, &str)| {
                let names = [format!("/{name}")];
                json!({"Id": id, "Names": names, "Labels": self.labels, "State": "running"})
            };
            *self.containers.lock() = containers.iter().map(summary).collect();
        }

        async fn own(&self) -> Vec<String> {
            self.engine.find(&[(labels::UID, "u")]).await.unwrap().into_iter().map(|found| found.id).collect()
        }
    }

    #[tokio::test]
    async fn a_copy_is_neither_adopted_nor_removed_even_under_the_name_of_its_original() {
        let mut fake = Fake::new();
        write_record(&fake.assign_record(), "original").await;
        fake.has(&[("copy", &fake.name), ("original", "renamed"), ("committed", "debug")]);
        assert_eq!(fake.own().await, ["original"]);
        let listed = fake.engine.list_all(&[]).await.unwrap();
        assert_eq!(listed.iter().map(Listed::recreates).collect::<Vec<_>>(), [Some("a"), None, None]);
        assert!(is_status(&fake.engine.create(&fake.name, fake.body()).await.unwrap_err(), 409));
        assert!(fake.removed.lock().is_empty());
    }

    #[tokio::test]
    async fn without_a_record_the_name_decides() {
        let mut fake = Fake::new();
        fake.assign_record();
        fake.has(&[("committed", "debug"), ("original", &fake.name)]);
        assert_eq!(fake.own().await, ["original"]);
        fake.engine.create(&fake.name, fake.body()).await.unwrap_err();
        assert_eq!(*fake.removed.lock(), ["original"], "what a crash has left makes room");
    }

    #[tokio::test]
    async fn a_container_of_an_earlier_release_is_adopted_and_its_record_outlives_its_copies() {
        let fake = Fake::new();
        fake.has(&[("original", "renamed")]);
        fake.engine.adopt("u", &["original".to_owned()].into()).await.unwrap();
        assert_eq!(fake.own().await, ["original"]);

        fake.has(&[]);
        let unused = fake.engine.sweep_records(&BTreeSet::new()).await.unwrap();
        fake.has(&[("copy", &fake.name)]);
        assert!(fake.engine.sweep_records(&unused).await.unwrap().is_empty());
        assert!(fake.own().await.is_empty());

        fake.has(&[]);
        fake.engine.sweep_records(&unused).await.unwrap();
        assert!(unused.len() == 1 && unused.iter().all(|record| !record.exists()));
    }
}
