//! The store without an API server: three replicas, each a process with its
//! log on the same disk, and writers in all of them. What an acknowledgement
//! means is the same as behind the API: synced by a majority.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use barque_raft::{Bounds, MEMBERS, Options, RaftStore, Role, incoming};
use barque_raft_model::options::Member;
use barque_raft_model::tls::{MASTER_PREFIX, MASTERS_GROUP, PeerTls};
use barque_store::{MasterId, Store, TxnOutcome};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::paths::creation;

const MEMBER_COUNT: u64 = 3;
/// For anything to come true that must.
const PATIENCE: Duration = Duration::from_mins(1);
/// Part of the time that is thrown away at the beginning.
const WARM_UP: f64 = 0.15;
/// Read barriers that are timed after the writes.
const BARRIERS: usize = 500;

/// Measures a group and prints one line of JSON; with several values for
/// [`Bounds::prompt_entries`], a group and a line for each, in turns. A lone
/// writer has two: on the leader, and on a follower.
pub fn measure(options: &[&str]) {
    let number = |at: usize, default: f64| options.get(at).map_or(default, |text| text.parse().expect("a number"));
    let (writers, seconds) = (number(0, 512.0) as usize, number(1, 5.0));
    let parent = options.get(2).map_or_else(std::env::temp_dir, Into::into);
    let mut prompt: Vec<usize> = options.iter().skip(3).map(|text| text.parse().expect("a number")).collect();
    if prompt.is_empty() {
        prompt.push(Bounds::default().prompt_entries);
    }
    let roles: &[Role] = if writers == 1 { &[Role::Leader, Role::Follower] } else { &[Role::Leader] };
    for prompt_entries in prompt {
        for first in roles {
            println!("{}", measure_one(writers, *first, seconds, &parent, prompt_entries));
        }
    }
}

/// Starts the replicas and lets them write for a while: writes a second,
/// latencies, processor time of a write. The writers are dealt out in turn,
/// beginning with a replica whose role is `first`.
fn measure_one(writers: usize, first: Role, seconds: f64, parent: &Path, prompt_entries: usize) -> Value {
    let directory = tempfile::Builder::new().prefix("barque-store-").tempdir_in(parent).expect("a directory");
    issue(directory.path());
    let start = |id| Replica::start(directory.path(), id, prompt_entries);
    let mut members: Vec<Replica> = (1..=MEMBER_COUNT).map(start).collect();
    // Each says where it listens, and is told of the others.
    let addresses: Vec<String> = members.iter_mut().map(Replica::hear).collect();
    for member in &mut members {
        member.tell(&addresses.join(" "));
    }
    // Each says its role when it is ready.
    let first = first.as_str();
    let roles: Vec<String> = members.iter_mut().map(Replica::hear).collect();
    members.rotate_left(roles.iter().position(|role| role == first).expect("a leader and followers"));
    for (index, member) in members.iter_mut().enumerate() {
        let share = writers / 3 + usize::from(index < writers % 3);
        member.tell(&format!("{share} {seconds}"));
    }
    let mut latencies: Vec<u64> = Vec::new();
    let (mut processor_us, mut entries) = (0, 0);
    let mut count = 0_u64;
    for (index, member) in members.iter_mut().enumerate() {
        let report: Value = serde_json::from_str(&member.hear()).expect("a report");
        assert!(writers > 1 || index > 0 || report["role"] == first, "the writer's replica is no {first} any more");
        count += report["count"].as_u64().unwrap_or_default();
        processor_us += report["processor_us"].as_u64().unwrap_or_default();
        // All have the same log, but see slightly different parts of it.
        entries = entries.max(report["entries"].as_u64().unwrap_or_default());
        latencies.extend(report["latencies_us"].as_array().into_iter().flatten().filter_map(Value::as_u64));
    }
    members[0].tell("read");
    let barrier_p50_us: f64 = members[0].hear().parse().expect("a number");
    for member in &mut members {
        member.tell("stop");
    }
    latencies.sort_unstable();
    let at = |part: f64| latencies.get((latencies.len() as f64 * part) as usize).copied().unwrap_or_default();
    let counted = seconds * (1.0 - WARM_UP);
    json!({
        "writers": writers, "per_second": count as f64 / counted, "p50_us": at(0.5), "p99_us": at(0.99),
        "processor_us_each": processor_us as f64 / count.max(1) as f64,
        "writes_per_entry": count as f64 / (entries as f64 * (1.0 - WARM_UP)).max(1.0),
        "prompt_entries": prompt_entries, "first_writer_on": first, "barrier_p50_us": barrier_p50_us,
    })
}

/// A replica's process; ended when dropped.
struct Replica {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Replica {
    fn start(directory: &Path, id: u64, prompt_entries: usize) -> Self {
        let program = std::env::current_exe().expect("this program");
        let mut process = Command::new(program)
            .arg("member")
            .arg(directory)
            .args([id.to_string(), prompt_entries.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a process");
        let output = BufReader::new(process.stdout.take().expect("piped"));
        Self { process, output }
    }

    fn hear(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("a line");
        assert!(!line.is_empty(), "a replica has ended");
        line.trim_end().to_owned()
    }

    fn tell(&mut self, line: &str) {
        let input = self.process.stdin.as_mut().expect("piped");
        writeln!(input, "{line}").expect("it listens");
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        // It has ended by itself, unless something went wrong.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Takes the steps of a measurement of one replica, each in a process of its own:
/// `barque-paths NAME-step`, which calls [`step`]. They share an amount, and a new
/// directory below `parent` or the temporary one.
pub fn in_steps(name: &str, steps: &[&str], amount: &str, parent: Option<&str>) {
    let parent = parent.map_or_else(std::env::temp_dir, Into::into);
    let prefix = format!("barque-{name}-");
    let directory = tempfile::Builder::new().prefix(&prefix).tempdir_in(parent).expect("a directory");
    issue(directory.path());
    for step in steps {
        let program = std::env::current_exe().expect("this program");
        let mut child = Command::new(program);
        child.arg(format!("{name}-step")).arg(directory.path()).args([*step, amount]);
        assert!(child.status().expect("a process").success(), "{step} failed");
    }
}

/// One of those steps: `run` is given the directory, the amount and the step's
/// name. Prints its report.
pub fn step(options: &[&str], run: impl AsyncFnOnce(&Path, usize, &str) -> Value) {
    let [directory, step, amount] = *options else { panic!("started by `barque-paths` itself only") };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let work = run(Path::new(directory), amount.parse().expect("a number"), step);
    println!("{}", runtime.block_on(work));
}

/// Writes an authority and a certificate for each master.
pub fn issue(directory: &Path) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "store");
    let write = |name: String, text: String| std::fs::write(directory.join(name), text).expect("written");
    write("ca.crt".to_owned(), params.self_signed(&key).expect("signed").pem());
    let issuer = Issuer::new(params, key);
    for id in 1..=MEMBER_COUNT {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, format!("{MASTER_PREFIX}{id}"));
        params.distinguished_name.push(DnType::OrganizationName, MASTERS_GROUP);
        write(format!("{id}.crt"), params.signed_by(&key, &issuer).expect("signed").pem());
        write(format!("{id}.key"), key.serialize_pem());
    }
}

/// One replica, as [`measure`] starts it.
pub fn member(options: &[&str]) {
    let [directory, id, prompt_entries] = options else { panic!("started by `barque-paths store` only") };
    let (directory, id) = (Path::new(directory), id.parse().expect("an id"));
    let bounds = Bounds { prompt_entries: prompt_entries.parse().expect("a number"), ..Bounds::default() };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    runtime.block_on(run(directory, id, bounds));
}

fn hear() -> String {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).expect("a line");
    line.trim_end().to_owned()
}

async fn run(directory: &Path, id: u64, bounds: Bounds) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    println!("{}", listener.local_addr().expect("bound"));
    let members: Vec<Member> = (1..)
        .zip(hear().split(' '))
        .map(|(id, address)| Member {
            id: MasterId(id),
            name: format!("m{id}"),
            address: address.to_owned(),
            ..Member::default()
        })
        .collect();
    let store = open(directory, id, &members, listener, bounds).await;
    println!("{}", store.status().role.as_str());
    let order = tokio::task::spawn_blocking(hear).await.expect("a line");
    let (writers, seconds) = order.split_once(' ').expect("two numbers");
    let time = Duration::from_secs_f64(seconds.parse().expect("a number"));
    println!("{}", write(&store, id, writers.parse().expect("a number"), time).await);
    while tokio::task::spawn_blocking(hear).await.expect("a line") == "read" {
        println!("{}", barrier_p50_us(&store).await);
    }
    store.halt().await;
}

/// The median time that a linearizable read waits for its barrier in an idle group.
async fn barrier_p50_us(store: &RaftStore) -> f64 {
    let mut times = Vec::new();
    for _ in 0..BARRIERS {
        let started = Instant::now();
        store.read_barrier(PATIENCE).await.expect("a quorum");
        times.push(started.elapsed());
    }
    times.sort_unstable();
    times[BARRIERS / 2].as_secs_f64() * 1e6
}

/// Opens a replica and waits until its group has come into being.
pub async fn open(directory: &Path, id: u64, members: &[Member], listener: TcpListener, bounds: Bounds) -> RaftStore {
    open_with(directory, id, members, listener, |options| options.bounds = bounds).await
}

/// The same with any options.
pub async fn open_with(
    directory: &Path,
    id: u64,
    members: &[Member],
    listener: TcpListener,
    tune: impl FnOnce(&mut Options),
) -> RaftStore {
    let read = |name: String| std::fs::read(directory.join(name)).expect("issued before");
    let tls = PeerTls::from_pem(&read("ca.crt".to_owned()), &read(format!("{id}.crt")), &read(format!("{id}.key")))
        .expect("certificates");
    let mut options =
        Options::new(MasterId(id), format!("m{id}"), "store", directory.join(id.to_string()), tls.clone());
    tune(&mut options);
    options.peers = members.iter().filter(|member| member.id.0 != id).cloned().collect();
    let store = RaftStore::open(options).await.expect("a replica");
    let server = tonic::transport::Server::builder().add_service(store.peer_service());
    tokio::spawn(server.serve_with_incoming(incoming(listener, tls)));
    store.initialize(members).await.expect("a group");
    let settled = async {
        let mut revisions = store.view().subscribe();
        while store.view().snapshot().count(MEMBERS) < members.len() {
            revisions.changed().await.expect("the replica runs");
        }
    };
    tokio::time::timeout(PATIENCE, settled).await.expect("the group comes into being");
    store
}

/// Writers that each have one write under way.
async fn write(store: &RaftStore, id: u64, writers: usize, time: Duration) -> Value {
    let shared = Arc::new(store.clone());
    let (begin, end) = (Instant::now() + time.mul_f64(WARM_UP), Instant::now() + time);
    let entries = || store.status().last_log_index.unwrap_or_default();
    let (processor, before) = (processor_us(), entries());
    let all: Vec<_> = (0..writers)
        .map(|writer| {
            let store = Arc::clone(&shared);
            tokio::spawn(async move {
                let (mut latencies, mut count) = (Vec::new(), 0_u64);
                for number in 0_u32.. {
                    let request = (u128::from(id) << 96) | ((writer as u128) << 64) | u128::from(number);
                    let txn = creation("default", &format!("w{id}-{writer}-{number}"), request);
                    let started = Instant::now();
                    if started >= end {
                        break;
                    }
                    let outcome = store.propose(txn, PATIENCE).await.expect("written");
                    assert!(matches!(outcome, TxnOutcome::Committed { .. }), "{outcome:?}");
                    let now = Instant::now();
                    if now >= begin {
                        // An answer after the end is no part of the rate, but may be the slowest.
                        latencies.push((now - started).as_micros() as u64);
                        count += u64::from(now <= end);
                    }
                }
                (latencies, count)
            })
        })
        .collect();
    let (mut latencies, mut count): (Vec<u64>, u64) = (Vec::new(), 0);
    for writer in all {
        let (more, in_time) = writer.await.expect("a writer does not panic");
        latencies.extend(more);
        count += in_time;
    }
    // A replica without writers works for those of the others.
    tokio::time::sleep_until(end).await;
    let used = (processor_us() - processor) as f64 * (1.0 - WARM_UP);
    json!({
        "latencies_us": latencies, "count": count, "processor_us": used as u64, "entries": entries() - before,
        "role": store.status().role.as_str(),
    })
}

/// Processor time of this process, in microseconds.
fn processor_us() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("Linux");
    // Behind the name, which may hold anything: state is the first field.
    let fields: Vec<&str> = stat.rsplit_once(") ").map_or(Vec::new(), |(_, rest)| rest.split(' ').collect());
    let ticks = |at: usize| fields.get(at).and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
    // Hundredths of a second, on every Linux there is.
    (ticks(11) + ticks(12)) * 10_000
}
