//! Staging against fake programs. A file stands for the device.

use std::fs;
use std::path::Path;

use super::*;
use crate::csi::builtin::mounter::Mounter;
use crate::csi::builtin::system;
use crate::csi::rbd::device::{Devices, Mapping};
use crate::csi::rbd::{Disk, Stage};

/// Later versions must read this.
const STORED: &str = r#"{"monitors": ["mon"], "pool": "rbd", "image": "i", "imageId": "1f", "user": "u", "keyring": "/k",
    "secret": ["n", "s"], "fsType": "ext4", "readOnly": false, "shared": false, "volume": "pv"}"#;

#[derive(Default)]
struct Programs {
    has_signature: bool,
    commands: Mutex<Vec<String>>,
}

#[async_trait]
impl system::Runner for Programs {
    async fn output(&self, program: &str, arguments: &[&str], _: Duration) -> Result<String, RunError> {
        let listed = |id: &str| json!({"id": id, "pool": "rbd", "name": "i", "device": format!("/dev/rbd{id}")});
        let command = match (program, arguments) {
            ("blkid", _) if self.has_signature => return Ok("TYPE=ext4".to_owned()),
            ("blkid", _) => return Err(failed(2, "")),
            ("rbd", ["device", "list", ..]) => return Ok(json!([listed("0"), listed("1")]).to_string()),
            ("rbd", _) => arguments[1..3].join(" "),
            _ => program.to_owned(),
        };
        self.commands.lock().push(command);
        Ok(String::new())
    }
}

fn disk() -> Disk {
    serde_json::from_str(STORED).unwrap()
}

fn stage(root: &Path, programs: &Arc<Programs>, block: bool) -> Stage {
    let mounter = Mounter { block, runner: Arc::<Programs>::clone(programs) };
    let devices = Devices { disk: disk(), mounter, sysfs: root.to_owned(), tag: "lock_timeout=1".to_owned() };
    Stage { devices, path: root.join("staging/globalmount") }
}

#[test]
fn fields_are_checked() {
    let secret = Strings::from([("key".to_owned(), KEY.to_owned()), ("monitors".to_owned(), "a, b".to_owned())]);
    assert!(disk().open(&secret).is_ok() && disk().open(&Strings::new()).is_err());
    assert_eq!(disk().current_monitors(&secret), ["a", "b"]);
    for invalid in [
        Disk { image: "i@snapshot".to_owned(), ..disk() },
        Disk { fs_type: "ntfs".to_owned(), ..disk() },
        Disk { secret: None, keyring: "/a,/b".to_owned(), ..disk() },
    ] {
        assert!(invalid.open(&secret).is_err(), "{invalid:?}");
    }
}

#[tokio::test]
async fn only_a_blank_image_or_an_unfinished_mkfs_is_formatted() {
    for (content, has_signature, is_marked, block, expected) in [
        ("\0", false, false, false, "blockdev mkfs.ext4 mount"),
        ("data", false, false, false, "blockdev"),
        ("XFSB", false, false, false, "blockdev"),
        ("data", false, true, false, "blockdev mkfs.ext4 mount"),
        ("XFSB", false, true, false, "blockdev wipefs mkfs.ext4 mount"),
        ("data", true, true, false, "blockdev fsck.ext4 mount"),
        ("data", false, true, true, "blockdev mount"),
    ] {
        let (root, access) = (tempfile::tempdir().unwrap(), Ceph::new(State::default()).access("a", None));
        let mapping = Mapping { device: root.path().join("device"), address: "192.0.2.1:0/1".to_owned() };
        fs::write(&mapping.device, content.repeat(8192)).unwrap();
        access.image.add_writer("1f", &mapping.address, &access.writer).await.unwrap();
        if is_marked {
            access.image.set_formatting("192.0.2.2:0/1").await.unwrap();
        }

        let programs = Arc::new(Programs { has_signature, ..Programs::default() });
        let result = stage(root.path(), &programs, block).mount(&access, &mapping, is_marked, true, &[]).await;
        assert_eq!(programs.commands.lock().join(" "), expected);
        assert_eq!(result.is_ok(), expected.ends_with("mount"));
        assert_eq!(access.metadata().await.unwrap().formatter, None);
    }
}

#[tokio::test]
async fn the_mapping_of_an_administrator_stays() {
    let (root, programs) = (tempfile::tempdir().unwrap(), Arc::new(Programs::default()));
    for (id, options) in [("0", "lock_timeout=10,noshare"), ("1", "lock_timeout=1,noshare")] {
        let directory = root.path().join(id);
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("config_info"), format!("192.0.2.9:6789 name=u,{options} rbd i -\n")).unwrap();
        fs::write(directory.join("client_addr"), format!("192.0.2.1:0/7{id}\n")).unwrap();
    }
    let stage = stage(root.path(), &programs, false);
    assert_eq!(stage.devices.only().await.unwrap().address, "192.0.2.1:0/71");
    stage.unstage().await.unwrap();
    assert_eq!(*programs.commands.lock(), ["unmap /dev/rbd1"]);
}
