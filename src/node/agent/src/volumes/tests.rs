//! Volumes as an agent without privileges sets them up.

use std::os::unix::fs::{MetadataExt as _, symlink};
use std::sync::Arc;

use super::*;
use crate::pods::files::{File, Files};
use crate::pods::testing::{desired, with_config_map};
use barque_api::typed;
use serde_json::json;

fn content(pairs: &[(&str, &str)]) -> Files {
    let file = |data: &str| File { data: data.as_bytes().to_vec(), mode: 0o640 };
    pairs.iter().map(|(name, data)| ((*name).to_owned(), file(data))).collect()
}

#[test]
fn a_new_version_replaces_the_old_in_one_step() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("v");
    replace(&path, &content(&[("a", "1"), ("sub/b", "2")]), None).expect("written");
    assert_eq!(fs::read_to_string(path.join("a")).expect("there"), "1");
    assert_eq!(fs::read_to_string(path.join("sub/b")).expect("there"), "2");
    assert_eq!(fs::read_link(path.join("a")).expect("a link"), Path::new("..data/a"));
    let mode = fs::metadata(path.join("a")).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o640);
    let before = fs::read_link(path.join("..data")).expect("a link");
    replace(&path, &content(&[("a", "1"), ("sub/b", "2")]), None).expect("written");
    assert_eq!(fs::read_link(path.join("..data")).expect("a link"), before, "nothing to do");
    replace(&path, &content(&[("a", "3"), ("c", "4")]), None).expect("written");
    assert_eq!(fs::read_to_string(path.join("a")).expect("there"), "3");
    assert_eq!(fs::read_to_string(path.join("c")).expect("there"), "4");
    assert!(fs::symlink_metadata(path.join("sub")).is_err(), "gone");
    assert_eq!(fs::read_dir(&path).expect("a directory").count(), 4, "no old version is left");
}

#[test]
fn all_volumes_of_a_pod() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut pod = desired(json!({"containers": [], "volumes": [
            {"name": "e", "emptyDir": {}}, {"name": "m", "emptyDir": {"medium": "Memory"}},
            {"name": "i", "image": {"reference": "i"}}, {"name": "c", "configMap": {"name": "cm"}}]}));
    let missing = write(dir.path(), &pod, &Runtime::default()).expect_err("not there");
    assert_eq!(missing.to_string(), r#"MountVolume.SetUp failed for volume "c" : configmap "cm" not found"#);
    with_config_map(&mut pod, "cm", &[("k", "v")]);
    write(dir.path(), &pod, &Runtime::default()).expect("written");
    let root = dir.path().join("pods/u/volumes");
    assert_eq!(fs::read_to_string(root.join("c/k")).expect("there"), "v");
    assert_eq!(fs::metadata(root.join("e")).expect("there").permissions().mode() & 0o777, 0o777);
    let sources = sources(dir.path(), &pod);
    assert_eq!(sources["m"], Source::Named("barque_u_m".into()));
    assert_eq!(sources["e"], Source::Path(root.join("e")));
    assert_eq!(sources["i"], Source::Path(root.join("i")));
    assert!(!root.join("i").exists(), "its image is not here yet");
}

#[test]
fn other_volumes_are_mounted_within_configuration() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut pod = desired(json!({
            "containers": [{"name": "a", "volumeMounts": [
                {"name": "c", "mountPath": "/etc/app"}, {"name": "e", "mountPath": "/etc/app/cache/"},
                {"name": "e", "mountPath": "/etc/app/../out"}, {"name": "e", "mountPath": "/etc/apples"}]}],
            "volumes": [{"name": "c", "configMap": {"name": "cm"}}, {"name": "e", "emptyDir": {}}]}));
    let places = || {
        let entries = fs::read_dir(dir.path().join("pods/u/volumes/c")).expect("there");
        let mut names: Vec<_> = entries.map(|entry| entry.expect("readable").file_name()).collect();
        names.sort();
        names
    };
    with_config_map(&mut pod, "cm", &[("k", "v")]);
    write(dir.path(), &pod, &Runtime::default()).expect("written");
    assert_eq!(places(), ["..data", "..v0", "cache", "k"]);
    with_config_map(&mut pod, "cm", &[("l", "w")]);
    write(dir.path(), &pod, &Runtime::default()).expect("written anew");
    assert_eq!(places(), ["..data", "..v1", "cache", "l"]);
    let volumes = pod.spec().volumes.as_deref().expect("some");
    assert!(is_read_only(&volumes[0]) && !is_read_only(&volumes[1]));
}

/// Keeps out containers that have directories of the host deleted.
#[test]
fn links_that_somebody_else_laid_are_not_followed() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("v");
    let precious = dir.path().join("precious");
    fs::create_dir(&precious).expect("made");
    replace(&path, &content(&[("a", "1")]), None).expect("written");
    fs::remove_file(path.join("..data")).expect("was there");
    symlink("../precious", path.join("..data")).expect("linked");
    replace(&path, &content(&[("a", "2")]), None).expect("written");
    assert_eq!(fs::read_to_string(path.join("a")).expect("there"), "2");
    assert!(precious.exists());
}

#[test]
fn exports_of_servers_are_mounted_by_the_engine() {
    let mut pod = desired(json!({"containers": [], "volumes": [
            {"name": "a", "nfs": {"server": "files", "path": "/a", "readOnly": true}},
            {"name": "b", "persistentVolumeClaim": {"claimName": "c"}}]}));
    let export = json!({"server": "10.0.0.1", "path": "/b"});
    let volume = json!({"spec": {"nfs": export, "mountOptions": ["nfsvers=3", "nolock"]}});
    pod.volumes.insert("c".to_owned(), Arc::new(typed::from_value(volume).expect("a volume")));
    let dir = tempfile::tempdir().expect("a directory");
    write(dir.path(), &pod, &Runtime::default()).expect("nothing to do");
    let mounted: Vec<_> = mounted_by_engine(&pod).into_iter().map(|(_, [_, device, o])| (device.1, o.1)).collect();
    let expected = [(":/a", "addr=files,nfsvers=4,ro"), (":/b", "addr=10.0.0.1,nfsvers=3,nolock")];
    assert_eq!(mounted, expected.map(|(device, options)| (device.to_owned(), options.to_owned())));
    assert_eq!(sources(dir.path(), &pod)["b"], Source::Named("barque_u_b".into()));
}

#[test]
fn sub_paths_stay_inside() {
    let dir = tempfile::tempdir().expect("a directory");
    let volume = dir.path().join("v");
    fs::create_dir(&volume).expect("made");
    fs::set_permissions(&volume, fs::Permissions::from_mode(0o1777)).expect("ours");
    symlink("/etc", volume.join("out")).expect("linked");
    let outside = dir.path().join("outside");
    fs::create_dir(&outside).expect("made");
    symlink(&outside, volume.join("beside")).expect("linked");
    symlink("nowhere", volume.join("broken")).expect("linked");
    let made = sub_path(&volume, "./a/b").expect("made");
    assert!(made.ends_with("v/a/b"));
    assert_eq!(fs::metadata(&made).expect("there").permissions().mode() & 0o7777, 0o1777, "as the volume");
    assert!(sub_path(&volume, "beside/new").is_err());
    assert_eq!(fs::read_dir(&outside).expect("a directory").count(), 0, "nothing is made outside");
    assert!(sub_path(&volume, "broken").is_err());
    assert!(sub_path(&volume, "../x").is_err());
    assert!(sub_path(&volume, "out/passwd").is_err());
    assert!(sub_path(&volume, "/etc").is_err());
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

#[test]
fn an_interrupted_update_is_completed() {
    let dir = tempfile::tempdir().unwrap();
    replace(dir.path(), &content(&[("a", "1")]), None).unwrap();
    fs::remove_file(dir.path().join("a")).unwrap();
    fs::create_dir(dir.path().join("..v7")).unwrap();
    replace(dir.path(), &content(&[("a", "1")]), None).unwrap();
    assert!(dir.path().join("a").exists() && !dir.path().join("..v7").exists());
}

#[test]
fn a_volume_that_cannot_be_refreshed_blocks_neither_restarts_nor_other_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let mut pod = desired(json!({"containers": [], "volumes": [
        {"name": "a", "configMap": {"name": "a"}}, {"name": "b", "configMap": {"name": "b"}}]}));
    let run = |desired: &Desired| {
        let outcome = SetUp { data_dir: dir.path(), desired, runtime: &Runtime::default(), can_mount: false }.run();
        (outcome.error.map(|error| error.volume), outcome.incomplete)
    };
    with_config_map(&mut pod, "a", &[("k", "1")]);
    assert_eq!(run(&pod), (Some("b".to_owned()), true));
    pod.config_maps.clear();
    with_config_map(&mut pod, "b", &[("k", "2")]);
    assert_eq!(run(&pod), (Some("a".to_owned()), false));
    assert!(dir.path().join("pods/u/volumes/b/k").exists());
}

#[test]
fn running_pods_of_an_earlier_agent_keep_their_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let pod = desired(json!({"containers": [], "volumes": [{"name": "m", "emptyDir": {"medium": "Memory"}},
        {"name": "s", "secret": {"secretName": "s", "optional": true}}]}));
    replace(&dir.path().join("pods/u/volumes/s"), &Files::new(), None).unwrap();
    fs::create_dir(dir.path().join("pods/u/containers")).unwrap();
    let outcome = SetUp { data_dir: dir.path(), desired: &pod, runtime: &Runtime::default(), can_mount: true }.run();
    assert!(outcome.error.is_none());
    assert_eq!(barque_mounts::mount_points(dir.path()).unwrap(), Vec::<PathBuf>::new());
    assert_eq!(sources(dir.path(), &pod)["m"], Source::Named("barque_u_m".into()));
    assert_eq!(mode(&dir.path().join("pods")) & 0o007, 0);
}

#[test]
fn a_token_is_private_if_all_containers_can_still_read_it() {
    let (user, group) = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
    let tokens = [(crate::pods::files::wish(None, None), "token".to_owned())].into();
    let runtime = Runtime { tokens, ..Runtime::default() };
    for (of_pod, of_init, expected) in [
        (json!({}), json!({"runAsUser": user}), 0o644),
        (json!({"runAsUser": user}), json!({}), 0o600),
        (json!({"runAsUser": user}), json!({"runAsUser": user + 1}), 0o644),
        (json!({"fsGroup": group}), json!({}), 0o640),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let pod = desired(json!({"securityContext": of_pod, "containers": [{"name": "a"}],
            "initContainers": [{"name": "i", "securityContext": of_init}],
            "volumes": [{"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "./a/t"}}]}}]}));
        write(dir.path(), &pod, &runtime).unwrap();
        assert_eq!(mode(&dir.path().join("pods/u/volumes/v/a/t")), expected, "{of_pod} {of_init}");
    }
}

#[test]
fn fs_group_is_applied_only_when_no_pod_has_the_volume_mounted() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = disk.path().join("key");
    fs::write(&file, "").unwrap();
    let mode_after = |uid: &str| {
        let mut pod =
            desired(json!({"containers": [], "securityContext": {"fsGroup": nix::unistd::getegid().as_raw()},
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}));
        Arc::make_mut(&mut pod.pod).metadata.uid = Some(uid.to_owned());
        let volume = typed::from_value(json!({"spec": {"local": {"path": disk.path()}}})).unwrap();
        pod.volumes.insert("c".to_owned(), Arc::new(volume));
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        write(dir.path(), &pod, &Runtime::default()).unwrap();
        mode(&file)
    };
    fs::create_dir_all(dir.path().join("pods/adopted/containers")).unwrap();
    assert_eq!(["adopted", "second"].map(mode_after), [0o600, 0o600]);
    for uid in ["adopted", "second"] {
        release(dir.path(), uid).unwrap();
    }
    assert_eq!(["next", "next"].map(mode_after), [0o660, 0o600]);
}
