//! The protocol of the last release is still understood; see `docs/internals/packaging.md`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use prost::Message;

use crate::v1;

/// Declarations of the last release that its members do not need among themselves.
const DELETED: [&str; 6] = [
    "service AgentBackups { rpc Sync(SyncBackupsRequest) returns (SyncBackupsResponse);",
    "message SyncBackupsRequest { uint64 term = 1;",
    "message SyncBackupsRequest { repeated BackupTask tasks = 2;",
    "message SyncBackupsResponse { repeated BackupTaskState states = 1;",
    // It sends 0, which makes agents ignore the next one.
    "message TakeVolumeBackup { uint64 keep = 3;",
    "message TakeVolumeBackup { uint64 keep_days = 4;",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn last_release() -> PathBuf {
    root().join("tests/data/releases/f5d49ed")
}

/// prost drops fields that it does not know, so equal bytes mean that all were read.
#[test]
fn recorded_messages_decode_and_encode_to_the_same_bytes() {
    for line in fs::read_to_string(last_release().join("messages.txt")).unwrap().lines() {
        let (name, hex) = line.split_once(':').unwrap();
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        macro_rules! recode {
                ($($message:ident)*) => {
                    match name {
                        $(stringify!($message) => v1::$message::decode(&bytes[..]).unwrap().encode_to_vec(),)*
                        _ => panic!("{name} is not listed here"),
                    }
                };
            }
        let again = recode!(
            Envelope Question Answer SnapshotChunk ReadIndexRequest ReadIndexReply FollowsRequest FollowsReply
            SuspectRequest SuspectReply GossipRequest GossipReply DescribeRequest DescribeReply
            AgentMessage MasterMessage PodTokenRequest PodToken RenewRequest RenewReply UsageRequest NodeUsage
        );
        assert_eq!(again, bytes, "{name}");
    }
}

/// The fields and methods of a `.proto` file, each after the blocks that it is in.
fn declarations(file: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(file).unwrap();
    let (mut blocks, mut found) = (Vec::new(), BTreeSet::new());
    for line in text.lines().filter_map(|line| line.split("//").next()).map(str::trim) {
        if line.ends_with('{') {
            blocks.push(line);
        } else if line == "}" {
            blocks.pop();
        } else if !line.is_empty() {
            found.insert(format!("{} {line}", blocks.join(" ")));
        }
    }
    found
}

/// Covers what no recorded message has set, and numbers that were swapped.
#[test]
fn fields_and_methods_keep_their_numbers_and_types() {
    let release = last_release();
    let names = fs::read_dir(&release).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut gone = BTreeSet::new();
    for name in names.filter(|name| name.ends_with(".proto")) {
        let now = declarations(&root().join("proto/barque/v1").join(&name));
        gone.extend(&declarations(&release.join(&name)) - &now);
    }
    assert_eq!(gone, BTreeSet::from(DELETED.map(str::to_owned)));
}
