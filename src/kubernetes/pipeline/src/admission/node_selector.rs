//! `PodNodeSelector`: Pods of a namespace run on the nodes that it names.
//!
//! Source: `plugin/pkg/admission/podnodeselector`.

use std::collections::BTreeMap;

use barque_api::{Object, StatusError, names};
use serde_json::{Map, Value, json};

use super::is_new_pod;
use crate::request::{Admission, AdmissionRequest, Admitted};

/// Annotation of namespaces with the labels of their nodes.
const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
/// Among the namespaces of the configuration: what holds in those without the
/// annotation.
pub const CLUSTER_DEFAULT: &str = "clusterDefaultNodeSelector";

/// Labels, as in `disk=ssd,zone=a`.
pub type Labels = BTreeMap<String, String>;

/// Reads labels as an annotation writes them.
///
/// # Errors
/// Says what is no label.
pub fn parse_labels(text: &str) -> Result<Labels, String> {
    let mut labels = Labels::new();
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let (key, value) = part.split_once('=').ok_or_else(|| format!("invalid selector: {part}"))?;
        let (key, value) = (key.trim(), value.trim());
        let problems = [names::qualified_name(key), names::label_value(value)].concat();
        if let Some(problem) = problems.first() {
            return Err(format!("invalid selector: {part}: {problem}"));
        }
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}

/// See the module's documentation.
pub(super) struct PodNodeSelector {
    /// By namespace: the labels its Pods may ask for; and the cluster's
    /// default.
    clusters: BTreeMap<String, Labels>,
}

impl PodNodeSelector {
    pub(super) fn new(clusters: BTreeMap<String, Labels>) -> Self {
        Self { clusters }
    }

    /// The labels that all Pods of the request's namespace ask for.
    fn of_namespace(&self, request: &AdmissionRequest<'_>) -> Result<Labels, StatusError> {
        let name = &request.target.namespace;
        let namespace = request.snapshot.find("namespaces", "", name);
        let namespace = namespace.ok_or_else(|| StatusError::not_found("", "namespaces", name))?;
        match namespace.object().annotation(ANNOTATION) {
            Some(text) => parse_labels(text).map_err(StatusError::internal),
            None => Ok(self.clusters.get(CLUSTER_DEFAULT).cloned().unwrap_or_default()),
        }
    }
}

fn wanted(pod: &Object) -> Option<&Map<String, Value>> {
    pod.get(&["spec", "nodeSelector"]).and_then(Value::as_object)
}

impl Admission for PodNodeSelector {
    fn name(&self) -> &'static str {
        "PodNodeSelector"
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        is_new_pod(request)
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let all = self.of_namespace(request)?;
        self.validate(request, object)?;
        for (key, value) in all {
            object.set(&["spec", "nodeSelector", &key], json!(value));
        }
        Ok(())
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        let all = self.of_namespace(request)?;
        let given = |key: &String| wanted(object).and_then(|wanted| wanted.get(key)).and_then(Value::as_str);
        if all.iter().any(|(key, value)| given(key).is_some_and(|given| given != value)) {
            let why = "pod node label selector conflicts with its namespace node label selector";
            return Err(super::forbidden(request, object, why));
        }
        let allowed = self.clusters.get(&request.target.namespace).filter(|labels| !labels.is_empty());
        if let Some(allowed) = allowed {
            let fits = |(key, value): (&String, &Value)| allowed.get(key).is_some_and(|allowed| value == allowed);
            if !wanted(object).into_iter().flatten().all(fits) {
                let why = "pod node label selector labels conflict with its namespace whitelist";
                return Err(super::forbidden(request, object, why));
            }
        }
        Ok(Admitted::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_read_as_annotations_write_them() {
        let labels = parse_labels("disk=ssd, example.com/zone=a,empty=").expect("valid");
        let pairs: Vec<_> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(pairs, ["disk=ssd", "empty=", "example.com/zone=a"]);
        assert_eq!(parse_labels(""), Ok(Labels::new()));
        for wrong in ["disk", "disk=ssd,", "a b=c", "a=b c", "=x"] {
            assert!(parse_labels(wrong).expect_err(wrong).starts_with("invalid selector: "), "{wrong}");
        }
    }
}
