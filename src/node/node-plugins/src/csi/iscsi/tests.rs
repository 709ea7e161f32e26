//! Staging against fake programs. A directory stands for the host, and a file for the disk.

use std::collections::BTreeMap;
use std::fs;
use std::future::ready;
use std::os::unix::fs::{FileExt as _, symlink};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::typed;
use barque_process::run::RunError;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::disk::Disk;
use super::lun::Lun;
use super::reservation::{Access, Notice, key_of};
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::mounter::Mounter;
use crate::csi::builtin::system::Runner;
use crate::csi::source::BuiltIn;
use crate::csi::{Error, Strings, Volume};

const IQN: &str = "iqn.2026-01.org.example:disk";
const PASSWORD: &str = "correct horse";
const OWN: u64 = 0x6271_0000_0000_0001;
const PEER: u64 = 0x6271_0000_0000_0002;
const PLAIN: Access = Access { key: OWN, write: true, fence: false };
const FENCED: Access = Access { fence: true, ..PLAIN };

/// A target that behaves like tgt.
#[derive(Default)]
struct Target {
    /// What blkid prints.
    signature: &'static str,
    no_reservations: bool,
    /// Commands that contain this text exit with this status.
    failing: Option<(&'static str, i32)>,
    /// The current session.
    nexus: u32,
    /// By session.
    keys: BTreeMap<u32, u64>,
    holder: Option<u32>,
    commands: Vec<String>,
}

impl Target {
    fn persist(&mut self, arguments: &[&str]) -> (i32, String) {
        let has = |flag: &str| arguments.contains(&flag);
        let victim = arguments.iter().find_map(|word| word.strip_prefix("--param-sark="));
        let victim = victim.map_or(0, |digits| u64::from_str_radix(digits, 16).unwrap());
        let (nexus, held) = (self.nexus, self.holder.map(|holder| self.keys[&holder]));
        if self.no_reservations || has("--param-aptpl") || has("--preempt-abort") {
            return (5, String::new());
        } else if has("--read-reservation") {
            return (
                0,
                held.map(|key| format!("  PR generation=0x1, Reservation follows:\n    Key={key:#x}\n"))
                    .unwrap_or_default(),
            );
        } else if has("--read-keys") {
            return (0, self.keys.values().map(|key| format!("    {key:#x}")).collect::<Vec<_>>().join("\n"));
        }
        if has("--register-ignore") && victim == 0 {
            self.keys.remove(&nexus);
            self.holder = self.holder.filter(|holder| *holder != nexus);
        } else if has("--register-ignore") {
            self.keys.insert(nexus, victim);
        } else if !self.keys.contains_key(&nexus) || (has("--reserve") && self.holder.is_some_and(|it| it != nexus)) {
            return (24, String::new());
        } else {
            if has("--reserve") || held == Some(victim) {
                self.holder = Some(nexus);
            }
            self.keys.retain(|session, key| *session == nexus || *key != victim);
        }
        (0, String::new())
    }
}

struct Fake {
    root: tempfile::TempDir,
    target: Mutex<Target>,
}

fn put(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

impl Fake {
    fn new(target: Target) -> Arc<Self> {
        let fake = Self { root: tempfile::tempdir().unwrap(), target: Mutex::new(target) };
        put(&fake.path("dev/sdx"), "");
        fake.device().set_len(1 << 20).unwrap();
        Arc::new(fake)
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn device(&self) -> fs::File {
        fs::File::options().write(true).open(self.path("dev/sdx")).unwrap()
    }

    /// Only the portal `up` responds, and it wants CHAP.
    fn iscsiadm(&self, arguments: &[&str]) -> (i32, String) {
        let has = |flag: &str| arguments.contains(&flag);
        let after = |flag: &str| arguments.iter().skip_while(|word| **word != flag).nth(1).copied().unwrap_or_default();
        let (name, portal) = (after("-I"), after("-p").replace(':', ","));
        let database = self.path(if self.path("var/lib/iscsi").exists() { "var/lib/iscsi" } else { "etc/iscsi" });
        let record = database.join(match after("-m") {
            "iface" => format!("ifaces/{name}"),
            "node" => format!("nodes/{IQN}/{portal}/{name}"),
            _ => format!("send_targets/{portal}/st_config"),
        });
        if has("new") {
            put(&record, "");
        } else if !matches!(name, "" | "default") && !database.join("ifaces").join(name).exists() {
            return (3, String::new());
        } else if has("delete") && has("node") {
            let content = fs::read_to_string(database.join(format!("nodes/{IQN}/up,3260,1/{name}")));
            if content.is_ok_and(|content| content.ends_with("= static\n")) {
                return (7, String::new());
            }
            let _ = fs::remove_dir_all(database.join("nodes"));
        } else if has("delete") {
            fs::remove_file(record).unwrap();
        } else if has("--logout") {
            fs::remove_dir_all(self.path("sys")).unwrap();
        } else if has("--login") || has("--discover") {
            if !portal.starts_with("up,") {
                return (8, String::new());
            } else if !fs::read_to_string(record).unwrap().contains(PASSWORD) {
                return (24, String::new());
            } else if has("--discover") {
                return (0, format!("192.0.2.1:3260,1 {IQN}\n"));
            }
            let session = self.path("sys/devices/host3/session7");
            put(&session.join("target3:0:0/3:0:0:1/block/sdx/size"), "");
            put(&session.join("target3:0:0/3:0:0:11/block/sdy/size"), "");
            put(&self.path("sys/class/scsi_host/host3/scan"), "");
            put(&self.path("sys/class/block/sdx/device/rescan"), "");
            put(&self.path("sys/class/iscsi_session/session7/ifacename"), &format!("{name}\n"));
            symlink(session, self.path("sys/class/iscsi_session/session7/device")).unwrap();
        }
        (0, String::new())
    }

    /// The programs that have run, without iscsiadm and repetitions.
    fn programs(&self) -> String {
        let target = self.target.lock();
        let mut programs: Vec<&str> = target.commands.iter().filter_map(|line| line.split(' ').next()).collect();
        programs.retain(|program| *program != "iscsiadm");
        programs.dedup();
        programs.join(" ")
    }

    fn holder(&self) -> Option<u32> {
        self.target.lock().holder
    }

    /// Another node's session gets the reservation.
    fn reserve_for(&self, key: u64) {
        let mut target = self.target.lock();
        target.keys = BTreeMap::from([(99, key)]);
        target.holder = Some(99);
    }
}

#[async_trait]
impl Runner for Fake {
    async fn output(&self, program: &str, arguments: &[&str], _: Duration) -> Result<String, RunError> {
        let mut target = self.target.lock();
        let command = format!("{program} {}", arguments.join(" "));
        let injected = target.failing.filter(|&(text, _)| command.contains(text)).map_or(0, |(_, status)| status);
        target.commands.push(command);
        let (status, stdout) = match program {
            _ if injected != 0 => (injected, String::new()),
            "iscsiadm" => self.iscsiadm(arguments),
            "sg_persist" => target.persist(arguments),
            "blkid" => (if target.signature.is_empty() { 2 } else { 0 }, target.signature.to_owned()),
            "fsck.ext4" => (1, String::new()),
            _ => (0, String::new()),
        };
        let status = ExitStatus::from_raw(status << 8);
        if status.success() { Ok(stdout) } else { Err(RunError::Failed { status, stdout, stderr: String::new() }) }
    }
}

/// An inline volume with these fields changed.
fn volume(fields: Value) -> Volume {
    let mut source = json!({"targetPortal": "down", "portals": ["up"], "iqn": IQN, "lun": 1,
        "chapAuthDiscovery": true, "chapAuthSession": true, "secretRef": {"name": "chap"}});
    source.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let pod = json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": {
        "containers": [{"name": "main", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
        "volumes": [{"name": "v", "iscsi": source}]}});
    Volume::of(&Arc::new(typed::from_value(pod).unwrap()), &BTreeMap::new()).remove(0)
}

fn disk(volume: Volume) -> Disk {
    let Some(BuiltIn::Iscsi(disk)) = volume.built_in else { panic!("not an iSCSI volume") };
    disk
}

fn lun(fake: &Arc<Fake>, fields: Value) -> Lun {
    Lun {
        disk: disk(volume(fields)),
        staging: fake.path("staging/globalmount"),
        marker: fake.path("reserved"),
        root: fake.root.path().to_owned(),
        mounter: Mounter { block: false, runner: Arc::<Fake>::clone(fake) },
    }
}

fn secret(password: &str) -> Strings {
    let mut secret = Strings::new();
    for prefix in ["node.session", "discovery.sendtargets"] {
        secret.insert(format!("{prefix}.auth.username"), "user".to_owned());
        secret.insert(format!("{prefix}.auth.password"), password.to_owned());
    }
    secret
}

async fn stage(lun: &Lun, access: Access) -> Result<Option<Notice>, Failure> {
    lun.stage(&secret(PASSWORD), &[], access, ready(Ok(()))).await
}

#[test]
fn fields_are_checked_and_the_secret_is_in_the_pods_namespace() {
    let inline = volume(json!({"readOnly": true}));
    assert!(inline.read_only);
    assert_eq!(inline.target(Path::new("/k")), Path::new("/k/pods/u/volumes/kubernetes.io~iscsi/v"));
    assert_eq!(disk(inline).secret, Some(("n".to_owned(), "chap".to_owned())));
    for (field, value) in [
        ("iqn", "iqn.2026-01.org.example:a/../b"),
        ("iscsiInterface", "-o"),
        ("initiatorName", "a b"),
        ("fsType", "ntfs"),
        ("targetPortal", "a:b"),
    ] {
        let failure = disk(volume(json!({field: value}))).check().unwrap_err().to_string();
        assert!(failure.starts_with(&format!("iscsi.{field} ")), "{failure}");
    }
    assert!(key_of("a") != key_of("b") && key_of("a") >> 48 == OWN >> 48);
}

#[tokio::test]
async fn a_blank_disk_is_reserved_formatted_and_mounted_and_nothing_stays_behind() {
    let fake = Fake::new(Target::default());
    let lun = lun(&fake, json!({}));
    assert_eq!(stage(&lun, FENCED).await.unwrap(), None);
    assert_eq!(fake.programs(), "sg_persist blkid mkfs.ext4 mount");
    assert_eq!(fake.holder(), Some(0));
    assert_eq!(fs::read_to_string(fake.path("sys/class/scsi_host/host3/scan")).unwrap(), "- - 1");
    let commands = fake.target.lock().commands.join("\n");
    assert!(commands.contains("-n node.startup -v manual") && !commands.contains(PASSWORD), "{commands}");
    assert!(!fake.path("etc/iscsi/send_targets/up,3260/st_config").exists());

    for _ in 0..2 {
        lun.unstage().await.unwrap();
        assert_eq!(fake.holder(), None);
        for left in ["sys", "etc/iscsi/nodes", "reserved", "staging"] {
            assert!(!fake.path(left).exists(), "{left}");
        }
    }
}

#[tokio::test]
async fn a_wrong_password_is_reported_for_each_portal() {
    let fake = Fake::new(Target::default());
    let lun = lun(&fake, json!({"chapAuthDiscovery": false}));
    let failure = lun.stage(&secret("hidden"), &[], PLAIN, ready(Ok(()))).await.unwrap_err().to_string();
    assert!(failure.contains("down:3260") && failure.contains("status 24") && !failure.contains("hidden"), "{failure}");
}

#[tokio::test]
async fn a_disk_that_holds_anything_is_never_formatted() {
    for (signature, byte, write, programs, refusal) in [
        ("TYPE=ext4", 1_u8, true, "sg_persist blkid fsck.ext4 mount", ""),
        ("TYPE=ext4", 1, false, "blockdev blkid mount", ""),
        ("TYPE=xfs", 1, true, "sg_persist blkid", "holds xfs"),
        ("PTTYPE=gpt", 1, true, "sg_persist blkid", "gpt partition table"),
        ("", 1, true, "sg_persist blkid", "data at byte 700000"),
        ("", 0, false, "blockdev blkid", "read-only"),
    ] {
        let fake = Fake::new(Target { signature, ..Target::default() });
        fake.device().write_all_at(&[byte], 700_000).unwrap();
        let result = stage(&lun(&fake, json!({"readOnly": !write})), Access { write, ..PLAIN }).await;
        let failure = result.err().map(|failure| failure.to_string()).unwrap_or_default();
        assert!(failure.contains(refusal) && failure.is_empty() == refusal.is_empty(), "{signature}: {failure}");
        assert_eq!(fake.programs(), programs, "{signature}");
    }
}

#[tokio::test]
async fn a_new_mount_takes_over_a_reservation_that_a_node_has_left() {
    for (left, access, holder) in [(PEER, FENCED, 0), (PEER, PLAIN, 0), (OWN, PLAIN, 0), (7, FENCED, 0), (7, PLAIN, 99)]
    {
        let fake = Fake::new(Target::default());
        fake.reserve_for(left);
        assert_eq!(stage(&lun(&fake, json!({})), access).await.is_ok(), holder == 0, "{left:x}");
        assert_eq!(fake.holder(), Some(holder), "{left:x}");
        assert_eq!(fake.target.lock().keys.len(), 1, "{left:x}");
        let rescan = fs::read_to_string(fake.path("sys/class/block/sdx/device/rescan")).unwrap();
        assert_eq!(rescan == "1", holder == 0, "the kernel must read the cache mode again");
    }
}

#[tokio::test]
async fn nothing_is_preempted_without_the_masters_confirmation() {
    let fake = Fake::new(Target::default());
    fake.reserve_for(PEER);
    let refused = ready(Err(Error::NotAttached(String::new())));
    assert!(lun(&fake, json!({})).stage(&secret(PASSWORD), &[], FENCED, refused).await.is_err());
    assert_eq!((fake.holder(), fake.programs().as_str()), (Some(99), "sg_persist"));
}

#[tokio::test]
async fn a_mount_keeps_its_reservation_through_a_reconnect_but_never_takes_it_back() {
    let fake = Fake::new(Target::default());
    let lun = lun(&fake, json!({}));
    stage(&lun, PLAIN).await.unwrap();
    assert_eq!(fake.holder(), None);
    for _ in 0..2 {
        assert_eq!(lun.keep(FENCED, ready(Ok(()))).await.unwrap(), None);
        assert_eq!(fake.holder(), Some(0), "the Pod has opted in since");
    }

    fake.target.lock().nexus = 1;
    assert_eq!(lun.keep(FENCED, ready(Ok(()))).await.unwrap(), Some(Notice::Restored));
    assert_eq!(fake.holder(), Some(1));

    fake.reserve_for(PEER);
    for holder in [Some(99), None] {
        fake.target.lock().holder = holder;
        assert!(matches!(lun.keep(FENCED, ready(Ok(()))).await, Err(Failure::ReservationLost)));
        assert_eq!(fake.holder(), holder);
    }
    fake.reserve_for(PEER);
    lun.unstage().await.unwrap();
    assert_eq!(fake.holder(), Some(99));
}

#[tokio::test]
async fn a_target_without_reservations_is_mounted_with_a_notice() {
    for access in [PLAIN, FENCED] {
        let fake = Fake::new(Target { no_reservations: true, ..Target::default() });
        let notice = stage(&lun(&fake, json!({})), access).await.unwrap();
        assert_eq!(matches!(notice, Some(Notice::Unprotected(_))), access.fence);
        assert!(fake.programs().ends_with("mount"));
    }
}

#[tokio::test]
async fn an_option_that_the_target_refuses_as_an_invalid_parameter_is_left_out() {
    for option in ["--param-aptpl", "--preempt-abort"] {
        let fake = Fake::new(Target { failing: Some((option, 19)), ..Target::default() });
        fake.reserve_for(PEER);
        assert_eq!(stage(&lun(&fake, json!({})), FENCED).await.unwrap(), None, "{option}");
        assert_eq!(fake.holder(), Some(0), "{option}");
    }
}

#[tokio::test]
async fn a_volume_outlasts_an_upgrade_that_moves_only_the_node_records() {
    for reboot in [false, true] {
        let fake = Fake::new(Target::default());
        let lun = lun(&fake, json!({}));
        stage(&lun, PLAIN).await.unwrap();
        put(&fake.path("etc/iscsi/send_targets/up,3260/st_config"), "");
        fs::create_dir_all(fake.path("var/lib/iscsi")).unwrap();
        fs::rename(fake.path("etc/iscsi/nodes"), fake.path("var/lib/iscsi/nodes")).unwrap();
        if reboot {
            fs::remove_dir_all(fake.path("sys")).unwrap();
            lun.connect(&secret(PASSWORD)).await.unwrap();
        }
        lun.unstage().await.unwrap();
        assert!(!fake.path("var/lib/iscsi/nodes").exists());
        for interfaces in ["etc/iscsi/ifaces", "var/lib/iscsi/ifaces"] {
            assert_eq!(fs::read_dir(fake.path(interfaces)).unwrap().count(), 0, "{interfaces}");
        }
    }
}

#[tokio::test]
async fn a_static_record_of_an_earlier_version_is_deleted() {
    let fake = Fake::new(Target::default());
    let lun = lun(&fake, json!({}));
    stage(&lun, PLAIN).await.unwrap();
    let record = fake.path(&format!("etc/iscsi/nodes/{IQN}/up,3260,1/{}", lun.disk.name()));
    put(&record, "node.discovery_type = static\n");
    lun.unstage().await.unwrap();
    assert!(!record.exists());
}

#[tokio::test]
async fn a_failed_logout_is_an_error_only_while_the_session_exists() {
    let fake = Fake::new(Target { failing: Some(("--logout", 22)), ..Target::default() });
    let lun = lun(&fake, json!({}));
    stage(&lun, PLAIN).await.unwrap();
    let session = lun.session().await.unwrap().unwrap();
    assert!(lun.log_out(&session).await.is_err());
    fs::remove_dir_all(fake.path("sys")).unwrap();
    lun.log_out(&session).await.unwrap();
}
