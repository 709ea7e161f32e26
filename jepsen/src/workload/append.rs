//! Lists that are appended to, one object each, and read all at once: a list
//! of the collection is a transaction that reads several objects. What writes
//! several is in [`super::pair`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::cycles::Transaction;
use http::Method;
use serde_json::{Value, json};

use super::{Answer, CONFIGMAPS, Run};

const KEYS: u64 = 4;
/// Elements after which a list is full and another one is begun.
const FULL: usize = 60;

/// What the clients saw.
#[derive(Default)]
pub struct Seen {
    /// Their transactions.
    pub transactions: Mutex<Vec<Transaction>>,
    /// Elements that were certainly not appended.
    pub failed: Mutex<BTreeSet<u64>>,
}

fn elements(object: &Value) -> Vec<u64> {
    let text = object["data"]["elements"].as_str().unwrap_or_default();
    text.split_ascii_whitespace().filter_map(|element| element.parse().ok()).collect()
}

/// One client, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>, number: usize) {
    let mut round = 0;
    while !run.over() {
        if rand::random::<u32>().is_multiple_of(3) {
            read(&run, &seen, number).await;
            continue;
        }
        let key = format!("a{}-{round}", rand::random::<u64>() % KEYS);
        if append(&run, &seen, number, &key).await >= FULL {
            round += 1;
        }
    }
}

async fn read(run: &Run, seen: &Seen, number: usize) {
    let path = format!("{CONFIGMAPS}?labelSelector=workload%3Dappend");
    let call = run.now();
    let Answer::Done(list) = run.call(&run.of(number), Method::GET, &path, None).await else { return };
    let read: BTreeMap<_, _> = list["items"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|item| Some((item["metadata"]["name"].as_str()?.to_owned(), elements(item))))
        .collect();
    let transaction = Transaction { call, back: Some(run.now()), appended: BTreeMap::new(), read };
    seen.transactions.lock().expect("no panic while it is held").push(transaction);
    tokio::time::sleep(Duration::from_millis(20)).await;
}

/// Reads a list and writes it back with one more element; returns its length.
async fn append(run: &Run, seen: &Seen, number: usize, key: &str) -> usize {
    let path = format!("{CONFIGMAPS}/{key}");
    let element = run.value();
    let call = run.now();
    let (before, answer) = match run.call(&run.of(number), Method::GET, &path, None).await {
        Answer::Done(mut object) => {
            let before = elements(&object);
            object["data"]["elements"] = Value::String(joined(&before, element));
            (before, run.call(&run.of(number), Method::PUT, &path, Some(&object)).await)
        }
        Answer::Absent => {
            let object = json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": key, "labels": {"workload": "append"}},
                "data": {"elements": element.to_string()},
            });
            (Vec::new(), run.call(&run.of(number), Method::POST, CONFIGMAPS, Some(&object)).await)
        }
        _ => return 0,
    };
    let back = match answer {
        Answer::Done(_) => Some(run.now()),
        Answer::Unknown => None,
        _ => {
            seen.failed.lock().expect("no panic while it is held").insert(element);
            return before.len();
        }
    };
    let length = before.len() + 1;
    // What it saw before its own element was there is a read in the same
    // transaction only if it took effect.
    let read = if back.is_some() { BTreeMap::from([(key.to_owned(), before)]) } else { BTreeMap::new() };
    let appended = BTreeMap::from([(key.to_owned(), vec![element])]);
    let transaction = Transaction { call, back, appended, read };
    seen.transactions.lock().expect("no panic while it is held").push(transaction);
    length
}

fn joined(before: &[u64], element: u64) -> String {
    let mut text: Vec<_> = before.iter().map(u64::to_string).collect();
    text.push(element.to_string());
    text.join(" ")
}
