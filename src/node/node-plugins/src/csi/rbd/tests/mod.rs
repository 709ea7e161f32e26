//! A fake Ceph with one image, behind the real client.

mod staging;
mod writers;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::rbd::{Owner, Ownership};
use barque_ceph::{Client, Credential, Image, Runner, Writer};
use barque_process::run::RunError;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::writers::Access;
use crate::csi::Strings;

const KEY: &str = "c2VjcmV0IGtleQ==";

#[derive(Default)]
struct State {
    metadata: Strings,
    watchers: Vec<String>,
    locker: Option<String>,
    blocklist: BTreeSet<String>,
    ignores_blocklist: bool,
    /// Every command fails, and prints the key.
    is_failing: bool,
    /// The first two words of each command that changes something.
    changes: Vec<String>,
}

struct Ceph(Mutex<State>);

fn info() -> Value {
    json!({"id": "1f", "size": 1 << 20, "features": []})
}

fn failed(status: i32, stderr: &str) -> RunError {
    RunError::Failed { status: ExitStatus::from_raw(status << 8), stdout: String::new(), stderr: stderr.to_owned() }
}

/// A point at which a node can freeze or crash.
async fn pause() {
    let mut has_paused = false;
    poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl State {
    fn run(&mut self, words: &[&str]) -> Value {
        let client = |address: &String| json!({"address": address, "id": "auto 1", "locker": "client.1"});
        match *words {
            ["info", ..] => return info(),
            ["status", ..] => return json!({"watchers": self.watchers.iter().map(client).collect::<Value>()}),
            ["lock", "list", ..] => return self.locker.iter().map(client).collect(),
            ["image-meta", "list", ..] => return json!(self.metadata),
            ["diff", ..] => return json!([{"offset": 4096, "length": 4096, "exists": "true"}]),
            ["image-meta", "set", _, key, value, ..] => drop(self.metadata.insert(key.to_owned(), value.to_owned())),
            ["image-meta", "remove", _, key, ..] => drop(self.metadata.remove(key)),
            ["lock", "remove", _, _, _, "--rbd_blocklist_on_break_lock=false", ..] => self.locker = None,
            ["osd", "blocklist", ..] if self.ignores_blocklist => {}
            ["osd", "blocklist", "add", address, ..] => {
                self.blocklist.insert(address.to_owned());
            }
            _ => panic!("unexpected command {words:?}"),
        }
        self.changes.push(words[..2].join(" "));
        Value::Null
    }
}

#[async_trait]
impl Runner for Ceph {
    async fn output(&self, _: &str, arguments: &[String], input: &str, _: Duration) -> Result<String, RunError> {
        assert!(input == KEY && !arguments.concat().contains(KEY));
        pause().await;
        let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let mut state = self.0.lock();
        if state.is_failing { Err(failed(22, KEY)) } else { Ok(state.run(&words).to_string()) }
    }
}

impl Ceph {
    fn new(state: State) -> Arc<Self> {
        Arc::new(Self(Mutex::new(state)))
    }

    /// For a node of cluster `c` in epoch 0.
    fn access(self: &Arc<Self>, node: &str, volume: Option<&str>) -> Access {
        let client = Client::new(&["mon".to_owned()], "u", Credential::Key(KEY.to_owned())).unwrap();
        Access {
            image: Image::new(client.with_runner(Arc::<Self>::clone(self)), "rbd", "i").unwrap(),
            info: serde_json::from_value(info()).unwrap(),
            ownership: Ownership::new(Owner::new("c", 0), false),
            writer: Writer::new(node, volume.map(str::to_owned)),
            shared: false,
            is_unmounting: Box::new(|| false),
        }
    }
}
