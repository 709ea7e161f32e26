//! Both versions and both drivers, against ordinary directories and a recording of systemd's clients.

use std::fs;
use std::sync::mpsc;
use std::time::Duration;

use super::*;

const NODE: Resources = Resources { cpu_request: 4000, cpu_quota: None, memory: Some(8192), pids: Some(500) };
const POD: Resources = Resources { cpu_request: 1000, cpu_quota: Some(12_300), memory: Some(4096), pids: Some(50) };

struct Machine {
    dir: tempfile::TempDir,
    hierarchy: Hierarchy,
    calls: Arc<Mutex<Vec<String>>>,
}

impl Machine {
    /// v1 is a hybrid machine with CPU controllers mounted together.
    fn new(version: Version) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let base = dir.path().display();
        let v1 = ["cpuset", "cpu,cpuacct", "memory", "pids"]
            .map(|name| format!("2 1 0:2 / {base}/{name} rw - cgroup cgroup rw,{name}\n"));
        let mountinfo = match version {
            Version::V1 => format!("{}3 1 0:3 / {base}/unified rw - cgroup2 cgroup2 rw", v1.concat()),
            Version::V2 => format!("3 1 0:3 / {base} rw shared:9 - cgroup2 cgroup2 rw,nsdelegate"),
        };
        let hierarchy = Hierarchy::parse(&mountinfo, dir.path()).unwrap();
        let machine = Self { dir, hierarchy, calls: Arc::default() };
        machine.write("cgroup.controllers", "cpuset cpu io memory pids\n");
        machine
    }

    fn open(&self, driver: Driver, parent: &str) -> Result<Arc<Tree>, Error> {
        Tree::with(self.systemd(), &driver.parent(&self.hierarchy, parent)?, driver, 1, NODE)
    }

    /// With the systemd driver, whose calls `respond` gets too.
    fn open_with(&self, respond: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) -> Arc<Tree> {
        let Systemd { client: record, runtime } = self.systemd();
        let client: crate::cgroups::systemd::Run = Box::new(move |line| record(line).and(respond(&line.join(" "))));
        Tree::with(Systemd { client, runtime }, &self.hierarchy.group("/"), Driver::Systemd, 1, NODE).unwrap()
    }

    fn systemd(&self) -> Systemd {
        let calls = Arc::clone(&self.calls);
        let client: crate::cgroups::systemd::Run = Box::new(move |line| {
            calls.lock().push(line.join(" "));
            Ok(())
        });
        Systemd { client, runtime: self.dir.path().join("run") }
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.dir.path().join(path)).unwrap()
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn mkdir(&self, path: &str) -> std::path::PathBuf {
        let path = self.dir.path().join(path);
        fs::create_dir_all(&path).unwrap();
        path
    }

    fn called(&self, end: &str) -> bool {
        self.calls.lock().iter().any(|line| line.ends_with(end))
    }
}

fn start(tree: &Arc<Tree>, qos: Qos, uid: &str) -> Arc<PodCgroup> {
    let pod = tree.claim(qos, uid).unwrap();
    pod.apply(POD).unwrap();
    pod
}

#[test]
fn v1_has_a_directory_for_each_controller() {
    let machine = Machine::new(Version::V1);
    let tree = machine.open(Driver::Cgroupfs, "/top").unwrap();
    assert_eq!(start(&tree, Qos::Guaranteed, "a-b").parent(), "/top/kubepods_00000001/poda-b");
    for (mount, file, value) in [
        ("cpu,cpuacct", "cpu.shares", "4096"),
        ("cpu,cpuacct", "cpu.cfs_quota_us", "-1"),
        ("cpu,cpuacct", "besteffort/cpu.shares", "2"),
        ("cpu,cpuacct", "poda-b/cpu.cfs_quota_us", "12300"),
        ("memory", "memory.limit_in_bytes", "8192"),
        ("memory", "poda-b/memory.limit_in_bytes", "4096"),
        ("pids", "poda-b/pids.max", "50"),
    ] {
        assert_eq!(machine.read(&format!("{mount}/top/kubepods_00000001/{file}")), value, "{file}");
    }
    assert!(machine.calls.lock().is_empty());
}

#[test]
fn v2_enables_controllers_from_the_top() {
    let machine = Machine::new(Version::V2);
    let pod = start(&machine.open(Driver::Cgroupfs, "/").unwrap(), Qos::Burstable, "a");
    machine.mkdir("kubepods_00000001/burstable/poda/running");
    pod.group_oom_kills("running").unwrap();
    pod.group_oom_kills("exited").unwrap();
    for (file, value) in [
        ("../cgroup.subtree_control", "+cpu +memory +pids"),
        ("burstable/cgroup.subtree_control", "+cpu +memory +pids"),
        ("cpu.max", "max 100000"),
        ("besteffort/cpu.weight", "1"),
        ("besteffort/memory.max", "max"),
        ("burstable/poda/cpu.weight", "39"),
        ("burstable/poda/cpu.max", "12300 100000"),
        ("burstable/poda/memory.max", "4096"),
        ("burstable/poda/running/memory.oom.group", "1"),
    ] {
        assert_eq!(machine.read(&format!("kubepods_00000001/{file}")), value, "{file}");
    }
    machine.write("cgroup.controllers", "cpu pids\n");
    assert!(matches!(machine.open(Driver::Cgroupfs, "/"), Err(Error::Controller("memory"))));
}

#[test]
fn systemd_gets_transient_slices_with_the_same_limits() {
    for (version, count, cpu, weight, memory) in [
        (Version::V1, 7, "CPUAccounting b true ", "CPUShares t 1024", "MemoryLimit"),
        (Version::V2, 6, "", "CPUWeight t 39", "MemoryMax"),
    ] {
        let machine = Machine::new(version);
        let tree = machine.open(Driver::Systemd, "x-y.slice").unwrap();
        machine.calls.lock().clear();
        let pod = start(&tree, Qos::Guaranteed, "a-b");
        let unit = "x-y-kubepods_00000001-poda_b.slice";
        assert_eq!(pod.parent(), unit);
        assert_eq!(pod.group.path(), format!("/x.slice/x-y.slice/x-y-kubepods_00000001.slice/{unit}"));
        assert_eq!(pod.group.memory_limit(), Some(4096));
        let limits = format!(
            "{cpu}MemoryAccounting b true TasksAccounting b true \
             {weight} CPUQuotaPerSecUSec t 130000 {memory} t 4096 TasksMax t 50"
        );
        assert!(machine.called(&format!("{unit} replace {} {limits} DefaultDependencies b false 0", count + 1)));
        assert_eq!(machine.calls.lock().len(), 1, "a start is one call");
        pod.apply(POD).unwrap();
        assert!(machine.called(&format!("SetUnitProperties sba(sv) {unit} true {count} {limits}")));
    }
}

#[test]
fn a_slice_that_cannot_be_transient_gets_its_limits() {
    let machine = Machine::new(Version::V2);
    let tree = machine.open_with(|line| {
        if line.contains("StartTransientUnit") { Err("Unit already exists.".to_owned()) } else { Ok(()) }
    });
    machine.calls.lock().clear();
    start(&tree, Qos::Guaranteed, "a");
    assert!(machine.called("start kubepods_00000001-poda.slice") && machine.called("TasksMax t 50"));
}

/// Keeps out a lock that is held for all Pods while systemd works for one.
#[test]
fn a_start_waits_for_no_other_call_to_systemd() {
    const DEADLINE: Duration = Duration::from_secs(30);
    let others: [(&str, fn(&Arc<Tree>)); 3] = [
        ("podslow.slice replace", |tree| drop(start(tree, Qos::Burstable, "slow"))),
        ("burstable.slice true", |tree| tree.balance().unwrap()),
        ("stop kubepods_00000001-podstale.slice", |tree| assert_eq!(tree.sweep().unwrap(), 0)),
    ];
    for (call, other) in others {
        let machine = Machine::new(Version::V1);
        let ((enter, entered), (release, released)) = (mpsc::channel(), mpsc::channel());
        let released = Mutex::new(released);
        let tree = machine.open_with(move |line| {
            if line.contains(call) {
                enter.send(()).unwrap();
                assert_eq!(released.lock().recv_timeout(DEADLINE), Ok(()), "the start waited for {call}");
            }
            Ok(())
        });
        machine.mkdir("memory/kubepods_00000001.slice/kubepods_00000001-podstale.slice");
        std::thread::scope(|scope| {
            scope.spawn(|| other(&tree));
            entered.recv_timeout(DEADLINE).unwrap();
            start(&tree, Qos::Burstable, "quick");
            release.send(()).unwrap();
        });
    }
}

/// Keeps out containers that systemd stops before their preStop hooks have run.
#[test]
fn slices_are_exempt_from_shutdown_after_one_reload() {
    let machine = Machine::new(Version::V2);
    for uid in ["a", "b"] {
        start(&machine.open(Driver::Systemd, "x.slice").unwrap(), Qos::Burstable, uid);
    }
    for unit in ["x", "x-kubepods_00000001", "x-kubepods_00000001-"] {
        let text = machine.read(&format!("run/system/{unit}.slice.d/10-x-kubepods_00000001.conf"));
        assert!(text.ends_with("\n[Unit]\nDefaultDependencies=no\n"), "{unit}");
    }
    let calls = machine.calls.lock();
    assert_eq!(calls.iter().rposition(|line| line.ends_with("daemon-reload")), Some(0));
}

#[test]
fn a_failed_drop_in_is_reported_and_retried() {
    let machine = Machine::new(Version::V2);
    machine.write("run", "not a directory");
    let tree = machine.open(Driver::Systemd, "/").unwrap();
    assert!(tree.balance().is_err());
    fs::remove_file(machine.dir.path().join("run")).unwrap();
    tree.balance().unwrap();
    assert!(machine.called("daemon-reload"));
}

#[test]
fn drop_ins_are_removed_with_an_abandoned_tree() {
    let machine = Machine::new(Version::V1);
    let root = machine.hierarchy.group("/x.slice/x-kubepods_00000002.slice");
    machine.systemd().exempt_from_shutdown(&root).unwrap();
    machine.write("run/system/x.slice.d/own.conf", "");
    for unit in ["x", "x-kubepods_00000002", "x-kubepods_00000002-poda"] {
        machine.write(&format!("run/system.control/{unit}.slice.d/50-TasksMax.conf"), "");
    }
    remove_if_abandoned(Driver::Systemd, &machine.systemd(), &root).unwrap();
    for directory in ["run/system", "run/system/x.slice.d", "run/system.control"] {
        assert_eq!(fs::read_dir(machine.dir.path().join(directory)).unwrap().count(), 1, "{directory}");
    }
}

/// Keeps out Pods without a memory limit that fill the node's swap.
#[test]
fn pods_do_not_swap() {
    let machine = Machine::new(Version::V2);
    machine.open(Driver::Systemd, "/").unwrap().balance().unwrap();
    assert!(!machine.called("MemorySwapMax t 0"), "the kernel has no swap accounting");
    machine.write("kubepods_00000001.slice/memory.swap.max", "max\n");
    machine.open(Driver::Systemd, "/").unwrap();
    assert_eq!(machine.read("kubepods_00000001.slice/memory.swap.max"), "0");
    assert!(machine.called("kubepods_00000001.slice true 1 MemorySwapMax t 0"));

    let machine = Machine::new(Version::V1);
    let files = ["", "/poda/running"].map(|path| format!("memory/kubepods_00000001{path}/memory.swappiness"));
    for file in &files {
        machine.write(file, "60\n");
    }
    machine.open(Driver::Cgroupfs, "/").unwrap();
    assert_eq!(files.map(|file| machine.read(&file)), ["0", "0"]);
}

#[test]
fn the_burstable_class_weighs_as_much_as_its_pods() {
    let machine = Machine::new(Version::V1);
    let tree = machine.open(Driver::Cgroupfs, "/").unwrap();
    let _guaranteed = start(&tree, Qos::Guaranteed, "g");
    let mut pods = vec![start(&tree, Qos::Burstable, "a"), start(&tree, Qos::Burstable, "b")];
    for shares in ["2048", "1024", "2"] {
        tree.balance().unwrap();
        assert_eq!(machine.read("cpu,cpuacct/kubepods_00000001/burstable/cpu.shares"), shares);
        pods.pop();
    }
}

#[test]
fn widening_lowers_no_limit() {
    for (version, file, quota) in [(Version::V1, "cpu.cfs_quota_us", "12300"), (Version::V2, "cpu.max", "12300 100000")]
    {
        let machine = Machine::new(version);
        let pod = start(&machine.open(Driver::Cgroupfs, "/").unwrap(), Qos::Burstable, "a");
        pod.widen(Resources { cpu_quota: Some(1000), memory: Some(5000), ..POD }).unwrap();
        assert_eq!((pod.group.read(file).as_deref(), pod.group.memory_limit()), (Some(quota), Some(5000)));
    }
}

#[test]
fn a_new_reservation_waits_until_pods_fit() {
    let machine = Machine::new(Version::V2);
    machine.write("kubepods_00000001/memory.current", "10000\n");
    machine.write("kubepods_00000001/memory.stat", "inactive_file 1000\n");
    let tree = machine.open(Driver::Cgroupfs, "/").unwrap();
    assert!(matches!(tree.balance(), Err(Error::BelowUsage { limit: 8192, used: 9000 })));
    assert_eq!(tree.root().memory_limit(), None);
    machine.write("kubepods_00000001/memory.stat", "inactive_file 2000\n");
    tree.balance().unwrap();
    assert_eq!(tree.root().memory_limit(), Some(8192));
}

#[test]
fn caches_of_ended_containers_do_not_block_a_lower_limit() {
    for (version, usage, stat) in [
        (Version::V1, "memory.usage_in_bytes", "active_file 0\ntotal_inactive_file 500\ntotal_active_file 2500\n"),
        (Version::V2, "memory.current", "inactive_file 500\nactive_file 2000\nslab_reclaimable 500\n"),
    ] {
        let machine = Machine::new(version);
        let pod = start(&machine.open(Driver::Cgroupfs, "/").unwrap(), Qos::Burstable, "a");
        pod.group.write(usage, "4000\n").unwrap();
        pod.group.write("memory.stat", stat).unwrap();
        let lower = |bytes| pod.apply(Resources { memory: Some(bytes), ..POD });
        assert!(matches!(lower(999), Err(Error::BelowUsage { limit: 999, used: 1000 })));
        lower(1000).unwrap();
        assert_eq!((pod.group.memory_limit(), pod.group.working_set()), (Some(1000), Some(3500)));
    }
}

#[test]
fn only_empty_unclaimed_pod_cgroups_are_removed() {
    let machine = Machine::new(Version::V1);
    let tree = machine.open(Driver::Systemd, "/").unwrap();
    let path = |mount: &str, name: &str| format!("{mount}/kubepods_00000001.slice/kubepods_00000001-{name}.slice");
    let _claim = tree.claim(Qos::Guaranteed, "claimed").unwrap();
    let kept = ["podclaimed", "podbusy", "other"].map(|name| machine.mkdir(&path("memory", name)));
    let stale = ["cpuset", "unified"].map(|mount| machine.mkdir(&path(mount, "podstale")));
    fs::create_dir(stale[0].join("container")).unwrap();
    machine.write(&format!("{}/pids.current", path("pids", "podbusy")), "1\n");
    machine.calls.lock().clear();
    assert_eq!(tree.sweep().unwrap(), 1);
    assert!(kept.iter().all(|path| path.exists()) && !stale.iter().any(|path| path.exists()));
    assert_eq!(*machine.calls.lock(), ["systemctl --no-ask-password stop kubepods_00000001-podstale.slice"]);
}

#[test]
fn a_slice_with_containers_is_never_stopped() {
    let machine = Machine::new(Version::V2);
    let tree = machine.open(Driver::Systemd, "/").unwrap();
    tree.close().unwrap();
    machine.write("kubepods_00000001.slice/cgroup.events", "populated 1\nfrozen 0\n");
    tree.close().unwrap();
    assert!(!machine.called("stop kubepods_00000001.slice"));
}

#[test]
fn trees_of_running_agents_and_kubelets_are_not_abandoned() {
    let machine = Machine::new(Version::V1);
    let _tree = machine.open(Driver::Cgroupfs, "/").unwrap();
    let roots =
        ["kubepods", "kubepods_00000001", "kubepods_00000002"].map(|name| machine.mkdir(&format!("memory/{name}")));
    remove_abandoned(&machine.hierarchy, Driver::Cgroupfs, "/").unwrap();
    assert_eq!(roots.map(|root| root.exists()), [true, true, false]);
}

#[test]
fn names_cannot_leave_the_tree() {
    let machine = Machine::new(Version::V2);
    for (driver, parent) in [(Driver::Cgroupfs, "/a/../b"), (Driver::Systemd, "/a"), (Driver::Systemd, "-a.slice")] {
        assert!(matches!(machine.open(driver, parent), Err(Error::Name(_))), "{parent}");
    }
    assert!(machine.open(Driver::Cgroupfs, "/").unwrap().claim(Qos::Guaranteed, "a/../b").is_err());
}

#[test]
fn a_process_is_found_below_the_mount_point() {
    let find = |mount: &str, memberships: &str| {
        let hierarchy = Hierarchy::parse(mount, "/cg".as_ref()).unwrap();
        hierarchy.group_in(memberships).map(|group| group.path().to_owned())
    };
    let (v1, v2) = ("2 1 0:2 /outer /cg/m rw - cgroup cgroup rw,memory", "2 1 0:2 / /cg rw - cgroup2 cgroup2 rw");
    assert_eq!(find(v1, "2:cpu:/x\n1:memory:/outer/a\n0::/y").as_deref(), Some("/a"));
    assert_eq!(find(v2, "1:name=systemd:/x\n0::/a/b").as_deref(), Some("/a/b"));
    assert_eq!([find(v1, "1:memory:/other"), find(v2, "0::/../a")], [None, None]);
}

#[test]
fn closing_unlocks_an_inherited_descriptor() {
    let machine = Machine::new(Version::V2);
    let tree = machine.open(Driver::Cgroupfs, "/").unwrap();
    let _inherited = tree.lock.read().as_ref().unwrap().try_clone().unwrap();
    tree.close().unwrap();
    open_directory(tree.root()).unwrap().try_lock().unwrap();
}

#[test]
fn v2_limits_huge_pages_if_it_has_the_controller() {
    let machine = Machine::new(Version::V2);
    let pod = start(&machine.open(Driver::Cgroupfs, "/").unwrap(), Qos::Guaranteed, "a");
    let limits = BTreeMap::from([(64 << 10, 0), (2 << 20, 4 << 20), (1 << 30, 0)]);
    assert!(!pod.limit_huge_pages(None, &limits).unwrap());
    machine.write("cgroup.controllers", "cpu hugetlb memory pids\n");
    machine.write("kubepods_00000001/poda/running/hugetlb.2MB.rsvd.max", "max");
    for container in [None, Some("running"), Some("exited")] {
        assert!(pod.limit_huge_pages(container, &limits).unwrap());
    }
    for (file, value) in [
        ("../../cgroup.subtree_control", "+hugetlb"),
        ("../cgroup.subtree_control", "+hugetlb"),
        ("cgroup.subtree_control", "+hugetlb"),
        ("hugetlb.64KB.max", "0"),
        ("hugetlb.2MB.max", "4194304"),
        ("hugetlb.1GB.max", "0"),
        ("running/hugetlb.2MB.max", "4194304"),
        ("running/hugetlb.2MB.rsvd.max", "4194304"),
    ] {
        assert_eq!(machine.read(&format!("kubepods_00000001/poda/{file}")), value, "{file}");
    }
}

#[test]
fn v1_limits_huge_pages_if_the_controller_is_mounted() {
    let mut machine = Machine::new(Version::V1);
    let limit = |machine: &Machine| {
        let pod = start(&machine.open(Driver::Cgroupfs, "/").unwrap(), Qos::Guaranteed, "a");
        pod.limit_huge_pages(None, &BTreeMap::from([(2 << 20, 4 << 20)])).unwrap()
    };
    assert!(!limit(&machine));
    let base = machine.dir.path().display().to_string();
    let mounts = ["cpu", "memory", "pids", "hugetlb"]
        .map(|name| format!("2 1 0:2 / {base}/{name} rw - cgroup cgroup rw,{name}\n"));
    machine.hierarchy = Hierarchy::parse(&mounts.concat(), machine.dir.path()).unwrap();
    assert!(limit(&machine));
    assert_eq!(machine.read("hugetlb/kubepods_00000001/poda/hugetlb.2MB.limit_in_bytes"), "4194304");
}
