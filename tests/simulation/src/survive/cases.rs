//! One workload for each kind of constraint, volume and controller. The seed chooses their sizes, and which nodes
//! are equipped with the labels, clients, drivers, volumes and devices that they need. Workloads of equal priority
//! never compete for room, since a race would decide between them.

use barque_api::volume_properties::NodeStorage;
use barque_api::{fencing, uniqueness};
use barque_scheduler::pod::SURVIVORS;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::cluster::only_on;

const ZONE: &str = "topology.kubernetes.io/zone";
const HOST: &str = "kubernetes.io/hostname";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

pub struct Case {
    pub name: &'static str,
    pub resource: &'static str,
    /// With one replica.
    pub object: Value,
    pub replicas: u64,
    /// What the report says when the case keeps a Pod from running; "" if it never does.
    pub why: &'static str,
}

impl Case {
    fn owned_by(&mut self, resource: &'static str) -> &mut Value {
        self.resource = resource;
        &mut self.object["spec"]
    }

    fn container(&mut self) -> &mut Value {
        &mut self.object["spec"]["template"]["spec"]["containers"][0]
    }

    fn annotate(&mut self, key: &str, value: &str) {
        self.object["spec"]["template"]["metadata"]["annotations"] = json!({key: value});
    }
}

#[derive(Default)]
pub struct Setup {
    /// Those of zone `a` come first.
    pub nodes: Vec<(&'static str, Value)>,
    pub objects: Vec<(&'static str, Value)>,
    pub cases: Vec<Case>,
}

fn claim(class: &str, mode: &str) -> Value {
    json!({"storageClassName": class, "accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}})
}

fn selector(app: &str) -> Value {
    json!({"matchLabels": {"app": app}})
}

impl Setup {
    pub fn new(seed: u64, equips_other_zones: bool) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut setup = Self::default();
        setup.add("namespaces", "default", json!({}));
        setup.add("serviceaccounts", "default", json!({}));
        for name in ["a0", "a1", "b0", "b1", "c0", "c1"] {
            setup.node(name, name.starts_with('a') || (equips_other_zones && random.random_bool(0.5)));
        }
        setup.node_constraints();
        setup.pod_constraints();
        setup.volumes();
        setup.new_volumes();
        setup.devices();
        setup.controllers();
        for case in setup.cases.iter_mut().filter(|case| case.resource != "pods") {
            case.replicas += u64::from(random.random_bool(0.5));
        }
        setup
    }

    fn add(&mut self, resource: &'static str, name: &str, mut object: Value) {
        object["metadata"]["name"] = json!(name);
        self.objects.push((resource, object));
    }

    fn case(&mut self, name: &'static str, replicas: u64, why: &'static str, mut spec: Value) -> &mut Case {
        spec["containers"] = json!([{"name": "c", "image": "i"}]);
        spec["automountServiceAccountToken"] = json!(false);
        if spec["tolerations"].is_null() {
            spec["tolerations"] = json!([{"key": "plain", "operator": "Exists"}]);
        }
        let template = json!({"metadata": {"labels": {"app": name}}, "spec": spec});
        let object = json!({"metadata": {"name": name}, "spec": {"selector": selector(name), "template": template}});
        self.cases.push(Case { name, resource: "replicasets.apps", object, replicas, why });
        self.cases.last_mut().expect("the case just added")
    }

    fn mounting(&mut self, name: &'static str, replicas: u64, why: &'static str, mut volume: Value) -> &mut Case {
        volume["name"] = json!("v");
        let case = self.case(name, replicas, why, json!({"volumes": [volume]}));
        case.container()["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        case
    }

    fn volume(&mut self, name: &str, mode: &str, mut volume: Value) {
        volume["spec"]["accessModes"] = json!([mode]);
        volume["spec"]["capacity"] = json!({"storage": "1Gi"});
        self.add("persistentvolumes", name, volume);
    }

    fn node(&mut self, name: &str, is_equipped: bool) {
        let room = json!({"cpu": "1", "memory": "1Gi", "pods": "200", "example.com/slot": "1"});
        let mut node = json!({
            "metadata": {"name": name, "labels": {ZONE: &name[..1], HOST: name, "site": "one"}},
            "status": {"capacity": room, "allocatable": room},
        });
        let mut storage = json!({});
        let mut drivers = vec![
            json!({"name": "dynamic.test", "nodeID": name}),
            json!({"name": "topology.test", "nodeID": name}),
            json!({"name": "capacity.test", "nodeID": name}),
            json!({"name": "limit.test", "nodeID": name, "allocatable": {"count": 1}}),
        ];
        if is_equipped {
            node["metadata"]["labels"]["equipped"] = json!("yes");
            node["status"]["declaredFeatures"] = json!(["RestartAllContainersOnContainerExits"]);
            storage = json!({"clients": ["glusterfs", "iscsi", "rbd", "cephfs"], "shares": {"/mnt": "nfs:f:/a"}});
            drivers.push(json!({"name": "rare.test", "nodeID": name}));
            let spec =
                json!({"storageClassName": "static", "local": {"path": "/d"}, "nodeAffinity": only_on(HOST, name)});
            self.volume(name, "ReadWriteOnce", json!({"spec": spec}));
            let pool = json!({"name": name, "generation": 1, "resourceSliceCount": 1});
            for driver in ["own-device", "shared-device"] {
                let spec = json!({"driver": driver, "nodeName": name, "pool": pool, "devices": [{"name": "d"}]});
                self.add("resourceslices.resource.k8s.io", &format!("{driver}-{name}"), json!({"spec": spec}));
            }
        } else {
            node["spec"] = json!({"taints": [{"key": "plain", "effect": "NoSchedule"}]});
        }
        node["metadata"]["annotations"] = json!({(NodeStorage::ANNOTATION): storage.to_string()});
        self.add("csinodes.storage.k8s.io", name, json!({"spec": {"drivers": drivers}}));
        self.nodes.push(("nodes", node));
    }

    fn node_constraints(&mut self) {
        self.case("selector", 1, "node affinity/selector", json!({"nodeSelector": {"equipped": "yes"}}));
        let affinity = json!({"nodeAffinity": {REQUIRED: only_on("equipped", "yes")["required"]}});
        self.case("node-affinity", 1, "node affinity/selector", json!({"affinity": affinity}));
        self.case("taint", 1, "6 node(s) had untolerated", json!({"tolerations": []}));
        self.case("toleration", 1, "without a time limit", json!({"tolerations": [{"operator": "Exists"}]}));
        self.case("cpu", 5, "Insufficient cpu", json!({})).container()["resources"] = json!({"requests": {"cpu": "1"}});
        let ports = json!([{"containerPort": 8000, "hostPort": 8000}]);
        self.case("port", 5, "free ports", json!({})).container()["ports"] = ports;
        let container = self.case("feature", 1, "declared features", json!({})).container();
        container["restartPolicy"] = json!("Never");
        container["restartPolicyRules"] =
            json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [1]}}]);
    }

    fn pod_constraints(&mut self) {
        for (name, replicas, why, key, when, taints) in [
            ("zone-spread", 3, "spread constraints", ZONE, "DoNotSchedule", "Ignore"),
            ("host-spread", 5, "spread constraints", HOST, "DoNotSchedule", "Ignore"),
            ("live-spread", 3, "", ZONE, "DoNotSchedule", "Honor"),
            ("soft-spread", 2, "", ZONE, "ScheduleAnyway", "Ignore"),
        ] {
            let spread = json!({
                "maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": when, "nodeTaintsPolicy": taints,
                "labelSelector": selector(name),
            });
            self.case(name, replicas, why, json!({"topologySpreadConstraints": [spread]}));
        }
        for (name, replicas, why, kind, key, app) in [
            ("affinity", 1, "pod affinity", "podAffinity", ZONE, "bare"),
            ("zone-anti-affinity", 3, "anti-affinity", "podAntiAffinity", ZONE, "zone-anti-affinity"),
            ("site-anti-affinity", 1, "anti-affinity", "podAntiAffinity", "site", "site-anti-affinity"),
        ] {
            let term = json!({"topologyKey": key, "labelSelector": selector(app)});
            self.case(name, replicas, why, json!({"affinity": {kind: {REQUIRED: [term]}}}));
        }
        self.case("survivors", 3, "too few pods would survive", json!({})).annotate(SURVIVORS, "9");
        self.case("unique", 1, "", json!({})).annotate(uniqueness::ANNOTATION, "one");
        let group = json!({
            "schedulingPolicy": {"gang": {"minCount": 1}}, "schedulingConstraints": {"topology": [{"key": ZONE}]},
        });
        self.add("podgroups.scheduling.k8s.io", "gang", json!({"spec": group}));
        self.case("gang", 2, "", json!({"schedulingGroup": {"podGroupName": "gang"}}));
        self.add("priorityclasses.scheduling.k8s.io", "high", json!({"value": 10}));
        let slot = json!({"limits": {"example.com/slot": "1"}});
        self.case("preemptor", 1, "", json!({"priorityClassName": "high"})).container()["resources"] = slot.clone();
        self.case("victim", 5, "Insufficient example.com/slot", json!({})).container()["resources"] = slot;
    }

    fn volumes(&mut self) {
        let csi = |driver: &str, handle: &str| json!({"csi": {"driver": driver, "volumeHandle": handle}});
        let iscsi = json!({"iscsi": {"targetPortal": "t", "iqn": "iqn.2026-01.test.example:d", "lun": 0}});
        let local = json!({"local": {"path": "/l"}, "nodeAffinity": only_on(HOST, "a0")});
        for (name, why, mode, spec) in [
            ("local", "PersistentVolume's node affinity", "ReadWriteOnce", local),
            ("zonal", "volume zone", "ReadWriteOnce", csi("dynamic.test", "zonal")),
            ("one-node", "", "ReadWriteOnce", csi("dynamic.test", "one-node")),
            ("one-pod", "", "ReadWriteOncePod", csi("dynamic.test", "one-pod")),
            ("csi", "CSI driver", "ReadWriteMany", csi("rare.test", "csi")),
            ("nfs", "", "ReadWriteMany", json!({"nfs": {"server": "f", "path": "/"}})),
            ("rbd", "client", "ReadWriteOnce", json!({"rbd": {"monitors": ["m"], "image": "i"}})),
            ("cephfs", "client", "ReadWriteMany", json!({"cephfs": {"monitors": ["m"]}})),
            ("glusterfs", "client", "ReadWriteMany", json!({"glusterfs": {"endpoints": "e", "path": "p"}})),
        ] {
            let labels = if name == "zonal" { json!({ZONE: "a"}) } else { json!({}) };
            self.volume(name, mode, json!({"metadata": {"labels": labels}, "spec": spec}));
            let mut spec = claim("", mode);
            spec["volumeName"] = json!(name);
            self.add("persistentvolumeclaims", name, json!({"spec": spec}));
            self.mounting(name, 1, why, json!({"persistentVolumeClaim": {"claimName": name}}));
        }
        self.mounting("iscsi", 2, "client", iscsi);
        self.mounting("empty-dir", 1, "", json!({"emptyDir": {}}));
        self.mounting("host-path", 1, "", json!({"hostPath": {"path": "/cache"}}));
        let share = json!({"hostPath": {"path": "/mnt/db"}});
        self.mounting("share", 1, "share", share).annotate(fencing::ANNOTATION, fencing::FENCE);
    }

    /// Each replacement needs a volume of its own.
    fn new_volumes(&mut self) {
        for (name, replicas, why) in [
            ("dynamic", 1, ""),
            ("static", 2, "available persistent volumes"),
            ("topology", 1, "available persistent volumes"),
            ("capacity", 1, "enough free storage"),
            ("limit", 5, "max volume count"),
        ] {
            let mut class = json!({"provisioner": format!("{name}.test"), "volumeBindingMode": "WaitForFirstConsumer"});
            if name == "static" {
                class["provisioner"] = json!("kubernetes.io/no-provisioner");
            } else if name == "topology" {
                class["allowedTopologies"] =
                    json!([{"matchLabelExpressions": [{"key": "equipped", "values": ["yes"]}]}]);
            }
            self.add("storageclasses.storage.k8s.io", name, class);
            let template = json!({"spec": claim(name, "ReadWriteOnce")});
            self.mounting(name, replicas, why, json!({"ephemeral": {"volumeClaimTemplate": template}}));
        }
        self.add("csidrivers.storage.k8s.io", "capacity.test", json!({"spec": {"storageCapacity": true}}));
        let nodes = json!({"matchLabels": {"equipped": "yes"}});
        let capacity = json!({"storageClassName": "capacity", "capacity": "9Gi", "nodeTopology": nodes});
        self.add("csistoragecapacities.storage.k8s.io", "capacity", capacity);
    }

    fn devices(&mut self) {
        for (name, why, field) in [
            ("own-device", "cannot allocate", "resourceClaimTemplateName"),
            ("shared-device", "resourceclaim not available", "resourceClaimName"),
        ] {
            let selectors = json!([{"cel": {"expression": format!("device.driver == '{name}'")}}]);
            self.add("deviceclasses.resource.k8s.io", name, json!({"spec": {"selectors": selectors}}));
            let claim =
                json!({"spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": name}}]}}});
            if name == "own-device" {
                self.add("resourceclaimtemplates.resource.k8s.io", name, json!({"spec": claim}));
            } else {
                self.add("resourceclaims.resource.k8s.io", name, claim);
            }
            self.case(name, 1, why, json!({"resourceClaims": [{"name": "d", field: name}]}));
        }
    }

    fn controllers(&mut self) {
        self.case("deployment", 2, "", json!({})).owned_by("deployments.apps");
        self.case("rc", 1, "", json!({})).owned_by("replicationcontrollers")["selector"] = json!({"app": "rc"});
        self.case("ordered", 3, "", json!({})).owned_by("statefulsets.apps");
        let set = self.case("database", 2, "PersistentVolume's node affinity", json!({})).owned_by("statefulsets.apps");
        set["podManagementPolicy"] = json!("Parallel");
        set["volumeClaimTemplates"] = json!([{"metadata": {"name": "v"}, "spec": claim("dynamic", "ReadWriteOnce")}]);
        for (name, why, policy, limit) in [
            ("job", "", "TerminatingOrFailed", 6),
            ("waiting-job", "known to have ended", "Failed", 6),
            ("failing-job", "backoffLimit", "TerminatingOrFailed", 0),
        ] {
            let job = self.case(name, 1, why, json!({"restartPolicy": "Never"})).owned_by("jobs.batch");
            *job = json!({
                "template": job["template"], "completions": 9, "podReplacementPolicy": policy, "backoffLimit": limit,
            });
        }
        let bare = self.case("bare", 1, "no controller", json!({}));
        bare.object = bare.owned_by("pods")["template"].take();
        bare.object["metadata"]["name"] = json!("bare");
    }
}
