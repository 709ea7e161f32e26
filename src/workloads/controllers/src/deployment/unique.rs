//! Rollouts of Pods that must be unique: a new Pod takes the place of an old one only once that has ended.

use barque_api::k8s_openapi::api::core::v1::PodTemplateSpec;
use barque_api::uniqueness;

use super::Pass;
use super::history::Set;
use crate::pods;

pub fn forbids_surge(template: &PodTemplateSpec) -> bool {
    uniqueness::forbids_surge(template.metadata.as_ref().and_then(|it| it.annotations.as_ref()))
}

fn runs_one(template: &PodTemplateSpec) -> bool {
    uniqueness::key(template.metadata.as_ref().and_then(|it| it.annotations.as_ref())).is_some()
}

impl Pass<'_> {
    /// The old Pods count too, because a rollout or a rollback can add or remove the annotations.
    pub fn respect_uniqueness(&mut self) {
        let old = self.old.iter().filter_map(|set| {
            let template = set.existing.as_ref()?.value.spec.as_ref()?.template.as_ref()?;
            (forbids_surge(template) && self.places_of(set) > 0).then_some(template)
        });
        let new = self.deployment.value.spec.as_ref().map(|spec| &spec.template).filter(|it| forbids_surge(it));
        if let Some(runs_one) = old.chain(new).map(runs_one).max() {
            self.spec.stop_first(runs_one);
        }
    }

    /// The places that are not free for new Pods.
    pub fn occupied(&self) -> i32 {
        if self.spec.stops_first {
            let new = self.new.as_ref().map_or(0, |set| set.replicas);
            self.old.iter().map(|set| self.places_of(set)).fold(new, i32::saturating_add)
        } else {
            self.total()
        }
    }

    /// Until an old set's size is observed, Pods may still be created for it.
    fn places_of(&self, set: &Set) -> i32 {
        let all = self.indexes.outlines_managed_by(self.context, set.uid());
        let running = all.iter().filter(|pod| !pods::is_terminal(&pod.value)).count();
        if set.is_observed() { set.replicas.max(i32::try_from(running).unwrap_or(i32::MAX)) } else { i32::MAX }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{cluster, create, patch, template};

    #[test]
    fn a_fenced_pod_and_its_replacement_never_exist_together() {
        let with = |image: &str, failover: Option<&str>| {
            let mut template = template(image);
            template["metadata"]["annotations"] = json!({"barque.dev/failover": failover.unwrap_or("no")});
            json!({"template": template})
        };
        for (old, new) in [(Some("fence"), Some("fence")), (None, Some("fence")), (Some("fence"), None)] {
            let mut cluster = cluster();
            create(&mut cluster, 1, "one", with("one", old));
            cluster.settle_with_pods();
            patch(&mut cluster, with("two", new));
            cluster.settle();
            let ending: Vec<bool> = cluster.objects("pods").iter().map(barque_api::Object::is_terminating).collect();
            assert_eq!(ending, [true], "{old:?} {new:?}");
            cluster.settle_with_pods();
            let pods = cluster.objects("pods");
            assert_eq!(pods.iter().map(|pod| &pod.0["spec"]["containers"][0]["image"]).collect::<Vec<_>>(), ["two"]);
        }
    }
}
