//! The state's files against a model, with power cuts, failed writes and downgrades.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::writer::SLACK_BYTES;
use super::*;

fn place(resource: &str, name: &str) -> Key {
    Key { resource: resource.into(), namespace: "ns".into(), name: name.into() }
}

/// Stores an object at the next version.
fn put(state: &mut Assignments, place: &Key, spec: Value, status: Value) {
    state.version += 1;
    let json = json!({"metadata": {"resourceVersion": state.version.to_string()}, "spec": spec, "status": status});
    let held = Held { uid: place.name.clone(), revision: state.version, json: json.to_string().into() };
    state.objects.insert(place.clone(), held);
}

fn key() -> StateKey {
    StateKey::open(None, &tempfile::tempdir().unwrap().path().join("key")).unwrap()
}

/// A node's assignments and their writer.
struct Node {
    state: Assignments,
    writer: Writer,
    key: StateKey,
}

impl Node {
    fn new() -> Self {
        let state = Assignments { cluster_id: "c".into(), ..Assignments::default() };
        Self { state, writer: Writer::default(), key: key() }
    }

    fn plan(&mut self, places: Option<Vec<Key>>, flush: Flush) -> Vec<Step> {
        let mut staged = Staged::default();
        staged.add(&self.state, places);
        self.writer.plan(staged, flush, &self.key)
    }

    fn put(&mut self, place: &Key, spec: Value, status: Value) -> Vec<Step> {
        put(&mut self.state, place, spec, status);
        self.plan(Some(vec![place.clone()]), Flush::Changes)
    }
}

#[derive(Clone, Default)]
struct Disk {
    state_file: Vec<u8>,
    journal: Vec<u8>,
    /// How much of the journal survives a power cut for certain.
    synced: usize,
}

impl Disk {
    fn write(&mut self, step: &Step) {
        match step {
            Step::ReplaceStateFile(text) => self.state_file.clone_from(text),
            Step::ReplaceJournal(line) => (self.journal, self.synced) = (line.clone().into_bytes(), line.len()),
            Step::RemoveJournal => (self.journal, self.synced) = (Vec::new(), 0),
            Step::Append { line, needs_sync } => {
                self.journal.extend(line.bytes());
                if *needs_sync {
                    self.synced = self.journal.len();
                }
            }
        }
    }

    fn write_all(&mut self, steps: &[Step]) {
        for step in steps {
            self.write(step);
        }
    }

    fn load(&self, key: &StateKey) -> Assignments {
        match decode(&self.state_file, key).unwrap() {
            (header, Objects::InJournal) => with_header(journal::replay(&self.journal, key).unwrap().unwrap(), &header),
            (state, _) => state,
        }
    }

    /// What is left if the journal is lost.
    fn load_without_journal(&self, key: &StateKey) -> Assignments {
        decode(&self.state_file, key).unwrap().0
    }

    /// Of what was not synced, the end and a piece from the middle are lost.
    fn after_power_cut(&self, random: &mut StdRng) -> Self {
        let mut disk = self.clone();
        disk.journal.truncate(random.random_range(self.synced..=self.journal.len()));
        let from = random.random_range(self.synced..=disk.journal.len());
        let to = if random.random_bool(0.5) { from } else { random.random_range(from..=disk.journal.len()) };
        disk.journal[from..to].fill(0);
        disk
    }
}

/// Changes something; returns where, and whether a power cut may undo it.
fn change(state: &mut Assignments, random: &mut StdRng) -> (Vec<Key>, bool) {
    let at = place(if random.random_bool(0.7) { "pods" } else { "secrets" }, &random.random_range(0..2_u8).to_string());
    let old = state.objects.get(&at).map(|held| serde_json::from_slice::<Value>(&held.json).unwrap());
    let running = json!({"phase": "Running", "message": state.version.to_string()});
    match (random.random_range(0..10_u8), old) {
        (0, _) => state.highest_term += 1,
        (1, _) => state.fenced = !state.fenced,
        (2, Some(_)) => drop(state.objects.remove(&at)),
        (3, Some(old)) => put(state, &at, old["spec"].clone(), json!({"phase": "Failed"})),
        (4..=8, Some(old)) => {
            put(state, &at, old["spec"].clone(), running);
            let may_be_lost = at.resource == "pods" && old["status"]["phase"] != "Failed";
            return (vec![at], may_be_lost);
        }
        _ => put(state, &at, json!({"n": random.random_range(0..u64::MAX)}), running),
    }
    (vec![at], false)
}

#[test]
fn a_power_cut_at_any_write_loses_at_most_the_latest_statuses() {
    for seed in 0..20 {
        let (mut random, mut node, mut disk) = (StdRng::seed_from_u64(seed), Node::new(), Disk::default());
        disk.write_all(&node.plan(None, Flush::Whole));
        // The states since the last one that had to be synced and was.
        let mut allowed = vec![node.state.clone()];
        for _ in 0..40 {
            let (places, may_be_lost) = change(&mut node.state, &mut random);
            let flushes = [Flush::Whole, Flush::Purge];
            let flush = flushes.get(random.random_range(0..12_usize)).copied().unwrap_or(Flush::Changes);
            let steps = node.plan(random.random_bool(0.8).then_some(places), flush);
            allowed.push(node.state.clone());
            let done = if random.random_bool(0.1) { random.random_range(0..=steps.len()) } else { usize::MAX };
            let mut check = |disk: &Disk, allowed: &[Assignments]| {
                let found = disk.after_power_cut(&mut random).load(&node.key);
                // The fence is lifted in two writes, and holds until the second.
                let is_fenced = found.fenced && disk.load_without_journal(&node.key).fenced;
                let matches = |it: &Assignments| Assignments { fenced: it.fenced || is_fenced, ..it.clone() } == found;
                assert!(allowed.iter().any(matches), "seed {seed}: {found:?}");
            };
            for step in steps.iter().take(done) {
                if let Step::Append { line, .. } = step {
                    let mut unsynced = disk.clone();
                    unsynced.journal.extend(line.bytes());
                    check(&unsynced, &allowed);
                }
                disk.write(step);
                check(&disk, &allowed);
            }
            if done != usize::MAX {
                disk.journal.extend(b"torn".iter().filter(|_| matches!(steps.get(done), Some(Step::Append { .. }))));
                node.writer.failed();
                continue;
            }
            if !may_be_lost {
                allowed = vec![node.state.clone()];
            }
            check(&disk, &allowed);
            assert_eq!(disk.load(&node.key), node.state, "seed {seed}: a crash of the agent loses nothing");
            let header = Assignments { version: 0, objects: [].into(), ..node.state.clone() };
            let expected = if flush == Flush::Whole { &node.state } else { &header };
            assert_eq!(&disk.load_without_journal(&node.key), expected, "seed {seed}");
        }
    }
}

#[test]
fn a_tail_cut_at_any_byte_is_ignored_and_corruption_before_it_is_not() {
    let (mut node, mut disk) = (Node::new(), Disk::default());
    let mut states = Vec::new();
    for name in ["a", "b", "c"] {
        disk.write_all(&node.put(&place("pods", name), json!({}), json!({})));
        // A record is complete without its newline.
        states.push((disk.journal.len() - 1, node.state.clone()));
    }
    for length in 0..=disk.journal.len() {
        let expected = states.iter().rfind(|(end, _)| *end <= length).map(|(_, state)| state);
        assert_eq!(journal::replay(&disk.journal[..length], &node.key).unwrap().as_ref(), expected, "{length}");
    }
    for (end, _) in &states[..2] {
        let mut corrupt = disk.journal.clone();
        corrupt[end - 20] ^= 1;
        assert_eq!(journal::replay(&corrupt, &node.key).unwrap(), None);
    }
}

/// The bytes of an append, and whether it is synced.
fn appended(steps: &[Step]) -> (usize, bool) {
    let [Step::Append { line, needs_sync }] = steps else { panic!("{} steps, and not one append", steps.len()) };
    (line.len(), *needs_sync)
}

/// Keeps out a state file that is rewritten whole for each Pod.
#[test]
fn a_change_costs_its_own_size_and_a_status_no_sync() {
    let (mut node, pod) = (Node::new(), place("pods", "a"));
    node.put(&place("configmaps", "large"), json!("x".repeat(200_000)), json!({}));
    let spec = json!({"args": "x".repeat(3000), "readinessGates": [{"conditionType": "gate"}]});
    let (bytes, is_synced) = appended(&node.put(&pod, spec.clone(), json!({"phase": "Pending"})));
    assert!(bytes < 5000 && is_synced, "{bytes}");
    let with = |kind: &str| json!({"phase": "Running", "conditions": [{"type": kind, "status": "True"}]});
    for (status, expected) in [(with("Ready"), false), (with("gate"), true), (json!({"phase": "Failed"}), true)] {
        let (bytes, is_synced) = appended(&node.put(&pod, spec.clone(), status.clone()));
        assert!(bytes < 600 && is_synced == expected, "{bytes} bytes for {status}");
    }
    node.state.version += 1;
    assert!(node.plan(None, Flush::Purge).is_empty(), "nothing has changed but the version");
}

#[test]
fn compaction_bounds_the_journal_and_drops_old_secrets() {
    let (mut node, mut disk) = (Node::new(), Disk::default());
    let (large, secret) = (place("configmaps", "large"), place("secrets", "s"));
    for _ in 0..8 {
        disk.write_all(&node.put(&large, json!("x".repeat(SLACK_BYTES / 4)), json!({})));
        assert!(disk.journal.len() <= 2 * SLACK_BYTES + 4096, "{}", disk.journal.len());
    }
    disk.write_all(&node.put(&secret, json!("password"), json!({})));
    node.state.objects.clear();
    for flush in [Flush::Changes, Flush::Purge] {
        disk.write_all(&node.plan(None, flush));
    }
    let records = String::from_utf8(disk.journal).unwrap();
    let [record] = records.lines().collect::<Vec<_>>()[..] else { panic!("not compacted") };
    assert!(!String::from_utf8(node.key.decrypt(record).unwrap()).unwrap().contains("password"));
}

/// A running agent's files with two Pods, the second one appended.
fn running(dir: &Path) -> (StateFile, Assignments) {
    let file = StateFile::new(dir, "n").unwrap();
    let mut state = Assignments { cluster_id: "c".into(), highest_term: 3, fenced: true, ..Assignments::default() };
    for name in ["a", "b"] {
        put(&mut state, &place("pods", name), json!({}), json!({}));
        file.stage(&state, Some(vec![place("pods", name)]));
        file.flush(Flush::Changes).unwrap();
    }
    (file, state)
}

fn load(dir: &Path) -> Assignments {
    StateFile::new(dir, "n").unwrap().load().unwrap()
}

#[test]
fn a_journal_counts_until_another_release_writes_the_state_file() {
    let dir = tempfile::tempdir().unwrap();
    let (file, state) = running(dir.path());
    assert_eq!((load(dir.path()), stored_cluster_id(dir.path(), "n")), (state, Some("c".to_owned())));
    let released = Assignments { cluster_id: "c".into(), highest_term: 4, ..Assignments::default() };
    fs::write(&file.path, encode(&released, &file.key)).unwrap();
    assert_eq!(load(dir.path()), released);
}

#[test]
fn a_failed_write_is_made_up_for_and_a_clean_stop_leaves_no_journal() {
    let dir = tempfile::tempdir().unwrap();
    let (file, mut state) = running(dir.path());
    fs::remove_file(journal_of(&file.path)).unwrap();
    state.objects.remove(&place("pods", "a"));
    file.stage(&state, None);
    assert!(file.flush(Flush::Changes).is_err());
    file.flush(Flush::Changes).unwrap();
    assert_eq!(load(dir.path()), state);
    file.flush(Flush::Whole).unwrap();
    assert_eq!((load(dir.path()), journal_of(&file.path).exists()), (state, false));
}

#[test]
fn term_and_fence_outlive_the_journal_and_its_key() {
    for lost in ["agent/n.journal", "agent/n.secret"] {
        let dir = tempfile::tempdir().unwrap();
        let (_, state) = running(dir.path());
        fs::remove_file(dir.path().join(lost)).unwrap();
        let expected = Assignments { version: 0, objects: [].into(), ..state };
        assert_eq!((load(dir.path()), load(dir.path())), (expected.clone(), expected), "{lost}");
    }
}

#[test]
fn what_is_kept_comes_back_and_damage_is_set_aside() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = StateFile::new(dir.path(), "n").expect("made");
    assert_eq!(file.load().expect("loads"), Assignments::default());
    let key = Key { resource: "pods".into(), namespace: "ns".into(), name: "a".into() };
    let held = Held { uid: "u".into(), revision: 7, json: Bytes::from_static(br#"{"a":1.50,"b":"x"}"#) };
    let objects = [(key, held)].into();
    let kept = Assignments { cluster_id: "c".into(), highest_term: 3, version: 9, fenced: true, objects };
    file.save(2, &kept).expect("saves");
    file.save(1, &Assignments::default()).expect("is too late");
    assert_eq!(file.load().expect("loads"), kept);
    let path = dir.path().join("agent/n.json");
    let text = fs::read(&path).expect("there");
    fs::write(&path, &text[..text.len() / 2]).expect("cut");
    assert_eq!(file.load().expect("loads"), Assignments::default());
    assert!(dir.path().join("agent/n.damaged").exists());
}

#[test]
fn an_object_with_a_reserved_key_is_kept_in_every_format() {
    let (dir, at) = (tempfile::tempdir().unwrap(), place("pods", "a"));
    let (file, mut state) = running(dir.path());
    // The first change is journaled whole, and the second as a status.
    for phase in ["Pending", "Running"] {
        put(&mut state, &at, json!({"options": {"$serde_json::private::RawValue": "1"}}), json!({"phase": phase}));
        file.stage(&state, Some(vec![at.clone()]));
        file.flush(Flush::Changes).unwrap();
        assert_eq!(load(dir.path()), state);
    }
    file.flush(Flush::Whole).unwrap();
    assert_eq!(load(dir.path()), state);

    let mut envelope: Value = serde_json::from_slice(&fs::read(&file.path).unwrap()).unwrap();
    let objects = file.key.decrypt(envelope["encryptedObjects"].take().as_str().unwrap()).unwrap();
    let objects = String::from_utf8(objects).unwrap();
    assert!(objects.contains(str::from_utf8(&state.objects[&at].json).unwrap()), "{objects}");
    // As the first release wrote it.
    fs::write(&file.path, envelope.to_string().replace("[]", &objects)).unwrap();
    assert_eq!((stored_cluster_id(dir.path(), "n"), load(dir.path())), (Some("c".to_owned()), state));
}

#[test]
fn an_unknown_format_is_an_error_and_is_left_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, path) = (StateFile::new(dir.path(), "n").expect("made"), dir.path().join("agent/n.json"));
    for text in [r#"{"format":2,"clusterId":"c","highestTerm":1,"version":1,"objects":[]}"#, r#"{"format":1}"#] {
        fs::write(&path, text).expect("written");
        assert!(matches!(file.load(), Err(AgentError::File { action: "decode", .. })));
        assert_eq!(fs::read_to_string(&path).expect("there"), text);
    }
}
