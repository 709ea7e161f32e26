//! The workloads and their manifests. Each has one process, which exits with 0 on SIGTERM, and survives SIGQUIT.

use barque_tests::docker;
use serde_json::{Value, json};

/// In a process's arguments, before the name of its workload.
pub const MARK: &str = "workload=";
/// On the host. A Job's work is done when it has removed the file with its name here.
pub const WORK: &str = "/var/lib/kubelet/work";
/// In the container of [`Kind::Database`]. Each process appends lines with an id of its own.
pub const LOG: &str = "/data/log";
/// Where [`Kind::Web`] serves its `/etc`.
pub const PORT: u16 = 8080;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A StatefulSet that appends to a ReadWriteOncePod claim.
    Database,
    /// A Deployment with exec probes and an init container.
    Web,
    /// A Compose service with this restart policy.
    Service(&'static str),
    /// A Job with this restart policy.
    Job(&'static str),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    pub kind: Kind,
    /// Otherwise it has mounted namespaces.
    pub has_sandbox_container: bool,
    /// How many such Jobs came before it.
    pub generation: u32,
    /// Whether a Job has done its work.
    pub is_finished: bool,
}

impl Workload {
    /// Each kind, in both kinds of sandbox.
    pub fn all() -> Vec<Self> {
        let kinds = [
            Kind::Database,
            Kind::Web,
            Kind::Service("no"),
            Kind::Service("on-failure"),
            Kind::Job("Never"),
            Kind::Job("OnFailure"),
        ];
        let new = |kind, has_sandbox_container| Self { kind, has_sandbox_container, generation: 0, is_finished: false };
        kinds.into_iter().flat_map(|kind| [new(kind, false), new(kind, true)]).collect()
    }

    pub fn name(&self) -> String {
        let sandbox = if self.has_sandbox_container { "sandbox" } else { "mounted" };
        match self.kind {
            Kind::Database => format!("db-{sandbox}"),
            Kind::Web => format!("web-{sandbox}"),
            Kind::Service(policy) => format!("service-{policy}-{sandbox}"),
            Kind::Job(policy) => format!("job-{}-{sandbox}-{}", policy.to_lowercase(), self.generation),
        }
    }

    /// Whether the Pod of that name is one of its own.
    pub fn owns(&self, pod: &str) -> bool {
        pod.strip_prefix(self.name().as_str()).is_some_and(|rest| rest.starts_with('-'))
    }

    pub fn is_running_job(&self) -> bool {
        matches!(self.kind, Kind::Job(_)) && !self.is_finished
    }

    fn script(&self) -> String {
        let pause = "sleep 0.2 & wait";
        match self.kind {
            Kind::Database => {
                format!("read id </proc/sys/kernel/random/uuid; while :; do echo $id >>{LOG}; {pause}; done")
            }
            Kind::Web => format!("httpd -f -p {PORT} -h /etc & wait"),
            Kind::Service(_) => "sleep 1000000 & wait".to_owned(),
            Kind::Job(_) => format!("until rm /work/{} 2>/dev/null; do {pause}; done", self.name()),
        }
    }

    pub fn manifest(&self) -> Value {
        let name = self.name();
        let labels = json!({"workload": name});
        let command =
            json!(["sh", "-c", format!("trap 'exit 0' TERM; trap : QUIT; {}", self.script()), format!("{MARK}{name}")]);
        let mut main = json!({"name": "main", "image": docker::IMAGE, "command": command});
        let mut template = json!({"metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 5}});
        if self.has_sandbox_container {
            let sysctl = json!({"name": "net.ipv4.tcp_syncookies", "value": "1"});
            template["spec"]["securityContext"] = json!({"sysctls": [sysctl]});
        }
        let mut spec = json!({"selector": {"matchLabels": labels}});
        let (api_version, kind) = match self.kind {
            Kind::Database => {
                let claim = json!({"accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": "1Gi"}}});
                spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
                main["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
                ("apps/v1", "StatefulSet")
            }
            Kind::Web => {
                for probe in ["readinessProbe", "livenessProbe"] {
                    main[probe] = json!({"exec": {"command": ["true"]}, "periodSeconds": 2, "timeoutSeconds": 5});
                }
                let init = json!({"name": "init", "image": docker::IMAGE, "command": ["sleep", "1"]});
                template["spec"]["initContainers"] = json!([init]);
                ("apps/v1", "Deployment")
            }
            Kind::Service(policy) => {
                template["metadata"]["annotations"] = json!({"barque.dev/restart": policy});
                ("apps/v1", "Deployment")
            }
            Kind::Job(policy) => {
                spec = json!({"backoffLimit": 100});
                let directory = json!({"path": WORK, "type": "DirectoryOrCreate"});
                template["spec"]["restartPolicy"] = json!(policy);
                template["spec"]["volumes"] = json!([{"name": "work", "hostPath": directory}]);
                main["volumeMounts"] = json!([{"name": "work", "mountPath": "/work"}]);
                ("batch/v1", "Job")
            }
        };
        template["spec"]["containers"] = json!([main]);
        spec["template"] = template;
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
    }
}
