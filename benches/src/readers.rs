//! Readers that ask for a list of everything and then take their time: what
//! they cost a master in memory, in quiet and while what they list is changed.

use std::time::Duration;

use barque_tests::{Cluster, Options};
use serde::Serialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::kube::{Targets, namespace, pod, prepare, prepare_pods};
use crate::measure::{Caller, closed_loop};
use crate::memory::{most_during, resident_mib, settled};
use crate::wire::Wire;

/// How long the readers are watched, without writes and then with them.
const WATCHED: Duration = Duration::from_secs(4);
/// Bytes of the head of an answer that each reader takes.
const TAKEN: usize = 4096;
/// Clients that patch what is listed.
const WRITERS: usize = 16;

/// Names and media types of the forms of a list.
const FORMS: [(&str, &str); 2] = [("json", "application/json"), ("protobuf", "application/vnd.kubernetes.protobuf")];

/// What the list consists of.
#[derive(Debug, Clone, Copy)]
pub enum Listed {
    /// ConfigMaps with a value of so many bytes, in all forms.
    ConfigMaps(usize),
    /// Pods that nobody schedules, as JSON.
    Pods,
}

/// One form of the list.
#[derive(Debug, Serialize)]
pub struct Readers {
    form: &'static str,
    readers: usize,
    objects: usize,
    list_mib: f64,
    /// Of the master before, and the most while all readers waited.
    pub before_mib: f64,
    pub most_mib: f64,
    /// Of listed objects after that, while the readers still waited.
    pub patches: u64,
    /// What the master grew by until their end, at most...
    pub grown_mib: f64,
    /// ... and a follower without readers: writes take memory by themselves.
    pub other_grown_mib: f64,
}

impl std::fmt::Display for Readers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "slow readers   {:>4} of a {:<8} list of {} objects ({:.1} MiB each): master {:.0} MiB before, {:.0} MiB at most",
            self.readers, self.form, self.objects, self.list_mib, self.before_mib, self.most_mib
        )?;
        write!(
            f,
            "; with {} patches it grows by {:.0} MiB, a follower without readers by {:.0}",
            self.patches, self.grown_mib, self.other_grown_mib
        )
    }
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Patches all over the list: a reader holds on to the versions that they replace.
struct Patches {
    wire: Wire,
    path: String,
    objects: usize,
    worker: usize,
    /// Makes them differ from those for another form.
    form: &'static str,
}

impl Caller for Patches {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        let turn = number as usize * WRITERS + self.worker;
        let path = format!("{}/c-{}", self.path, turn * 7_919 % self.objects);
        let body = json!({"metadata": {"annotations": {"n": format!("{}-{turn}", self.form)}}}).to_string();
        let answer = self.wire.send("PATCH", &path, "application/merge-patch+json", body.as_bytes()).await?;
        if answer.status == 200 { Ok(()) } else { Err(answer.text) }
    }
}

/// Fills a local cluster and lets readers wait on one master.
pub async fn run(objects: usize, listed: Listed, readers: usize) -> Result<Vec<Readers>, String> {
    let cluster = Cluster::start(Options::default()).await;
    let targets = Targets::of(&cluster);
    let path = namespace(&targets).await?;
    let (path, forms) = match listed {
        Listed::ConfigMaps(bytes) => {
            prepare(&targets, &path, objects, bytes).await?;
            (path, FORMS.as_slice())
        }
        Listed::Pods => (prepare_pods(&targets, &path, objects, pod).await?, &FORMS[..1]),
    };
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster.masters().into_iter().filter(|master| master.name != leader.name).collect();
    let [master, other] = followers.as_slice() else { return Err("there are not two followers".to_owned()) };
    let (leader, client) = (cluster.client_of(&leader), cluster.client_of(master));
    let pids = [master.pid(), other.pid()];
    let mut results = Vec::new();
    for &(form, accept) in forms {
        // From another master: memory that this list leaves behind would hide that of the readers.
        let whole = Wire::new(&leader, &format!("accept: {accept}\r\n")).send("GET", &path, "", b"").await?;
        if whole.status != 200 {
            return Err(whole.text);
        }
        let list_mib = mib(whole.length as u64);
        settled(&cluster).await;
        let before = pids.map(resident_mib);
        let mut held = Vec::new();
        for _ in 0..readers {
            let mut stream = client.open().await.map_err(|error| error.to_string())?;
            let head = format!("GET {path} HTTP/1.1\r\nhost: x\r\naccept: {accept}\r\n\r\n");
            stream.write_all(head.as_bytes()).await.map_err(|error| error.to_string())?;
            let mut taken = vec![0; TAKEN];
            stream.read_exact(&mut taken).await.map_err(|error| error.to_string())?;
            if !taken.starts_with(b"HTTP/1.1 200") {
                return Err(String::from_utf8_lossy(&taken).into_owned());
            }
            held.push(stream);
        }
        let ((), quiet) = most_during(&pids, tokio::time::sleep(WATCHED)).await;
        let writer =
            |worker: usize| Patches { wire: Wire::new(&leader, ""), path: path.clone(), objects, worker, form };
        let (written, busy) = most_during(&pids, closed_loop(WRITERS, WATCHED, writer)).await;
        if let Some(reason) = written.first_error {
            return Err(format!("patches have failed, the first: {reason}"));
        }
        results.push(Readers {
            form,
            readers,
            objects,
            list_mib,
            before_mib: before[0],
            most_mib: quiet[0],
            patches: written.answered,
            grown_mib: busy[0] - before[0],
            other_grown_mib: busy[1] - before[1],
        });
    }
    Ok(results)
}
