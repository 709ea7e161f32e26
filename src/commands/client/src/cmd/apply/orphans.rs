//! What an apply of a Compose project says about the workloads that it leaves in the namespace. Pure.

use std::collections::BTreeSet;

use barque_api::validation::Fields as _;
use serde_json::Value;

use super::error::ApplyError;
use super::writers::blocked_by;

/// An apply, and the namespace that it goes to.
pub struct Survey<'a> {
    pub project: &'a str,
    /// The project's objects.
    pub objects: &'a [Value],
    /// The namespace's workloads that the files do not have.
    pub others: &'a [&'a Value],
    /// The services that only a profile leaves out.
    pub inactive: &'a BTreeSet<String>,
    pub prunes: bool,
}

/// Whether a workload is a service of the project. A manifest may have the project's label too.
pub fn is_service(workload: &Value, project: &str) -> bool {
    let pod = &workload["spec"]["template"]["spec"];
    workload["metadata"]["labels"].text("app.kubernetes.io/part-of") == project
        && pod["enableServiceLinks"] == false
        && pod["automountServiceAccountToken"] == false
}

impl Survey<'_> {
    /// Fails if a service would wait for one that the project leaves behind.
    pub fn warnings(&self) -> Result<Vec<String>, ApplyError> {
        let (mut warnings, mut orphans) = (Vec::new(), Vec::new());
        for other in self.others {
            let (name, is_own) = (other["metadata"].text("name"), is_service(other, self.project));
            if is_own && self.prunes {
                continue;
            }
            match blocked_by(self.objects, other) {
                Some((service, data)) if is_own => {
                    return Err(ApplyError::SecondWriter { service, orphan: name.to_owned(), data });
                }
                Some((service, data)) => warnings.push(format!(
                    "{service} waits while the Deployment {name} runs, because both write to {data}. Remove {name}, or \
                     set x-shares-data: true on {service} to run both"
                )),
                None if is_own && !self.inactive.contains(name) => orphans.push(name),
                None => {}
            }
        }
        if !orphans.is_empty() {
            let names = orphans.join(", ");
            warnings
                .push(format!("the files no longer have these services, which stay until you pass --prune: {names}"));
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use barque_api::uniqueness::ANNOTATION;
    use barque_api::uniqueness::writers::WRITERS;
    use serde_json::json;

    use super::*;

    fn service(project: &str, name: &str, path: &str) -> Value {
        let spec = json!({
            "enableServiceLinks": false, "automountServiceAccountToken": false,
            "volumes": [{"name": "v", "hostPath": {"path": path}}], "containers": [{"volumeMounts": [{"name": "v"}]}],
        });
        let template = json!({"metadata": {"annotations": {ANNOTATION: name}}, "spec": spec});
        let metadata = json!({"name": name, "labels": {"app.kubernetes.io/part-of": project}});
        json!({"kind": "Deployment", "metadata": metadata, "spec": {"template": template}})
    }

    #[test]
    fn an_apply_names_what_it_leaves_behind_and_what_it_would_wait_for() {
        let mut objects = [service("shop", "pg", "/srv/db")];
        objects[0]["metadata"]["annotations"][WRITERS] = json!(r#"{"/srv/db":[]}"#);
        let mut stopped = service("shop", "db", "/srv/db");
        stopped["spec"]["replicas"] = json!(0);
        let inactive = BTreeSet::from(["debug".to_owned()]);
        for (other, prunes, expected) in [
            (service("shop", "db", "/srv/db"), false, "nothing was applied: pg would wait for db"),
            (service("shop", "db", "/srv/db"), true, ""),
            (stopped, false, "--prune: db"),
            (service("shop", "web", "/srv/web"), false, "--prune: web"),
            (service("shop", "debug", "/srv/web"), false, ""),
            (service("blog", "web", "/srv/web"), false, ""),
            (service("blog", "files", "/srv"), true, "pg waits while the Deployment files runs"),
        ] {
            let survey = Survey { project: "shop", objects: &objects, others: &[&other], inactive: &inactive, prunes };
            let said = survey.warnings().map_or_else(|error| error.to_string(), |warnings| warnings.concat());
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{expected}: {said}");
        }
    }
}
