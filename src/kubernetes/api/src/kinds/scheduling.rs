//! Rows of `scheduling.k8s.io`.

use super::row::Group;
use super::{defaults, prepare};
use crate::object::Object;
use crate::resource::{ALL_METADATA, Resource, Strategy};
use crate::table::{columns, rows, storage, workloads};
use crate::validation::{cluster, groups};

const V1: Group = Group::v1("scheduling.k8s.io");
const V1_ALPHA2: Group = Group::at("scheduling.k8s.io", "v1alpha2");

/// Fields of a PodGroup, or of a template of one, that upstream knows behind
/// further switches; off, it drops them like this.
const SWITCHED_OFF: [&str; 4] = ["disruptionMode", "priority", "priorityClassName", "resourceClaims"];

/// All rows, by name.
pub(super) fn rows() -> Vec<Resource> {
    let priority = Strategy {
        default: defaults::priority_class,
        validate: cluster::validate_priority_class,
        validate_update: cluster::validate_priority_class_update,
        // Every class is of the first generation, whatever becomes of it.
        changes_generation: |_, _| false,
        row: rows::priority_class,
        ..Strategy::default()
    };
    let group = Strategy {
        prepare_create: |group| {
            prepare::empty_status(group);
            for field in SWITCHED_OFF {
                group.remove(&["spec", field]);
            }
        },
        validate: groups::validate_group,
        validate_update: groups::validate_group_update,
        validate_status_update: groups::validate_group_status,
        status_keeps: ALL_METADATA,
        row: workloads::pod_group,
        ..Strategy::default()
    };
    let workload = Strategy {
        prepare_create: drop_from_templates,
        validate: groups::validate_workload,
        validate_update: groups::validate_workload_update,
        row: storage::plain,
        ..Strategy::default()
    };
    vec![
        V1.cluster("PriorityClass", "priorityclasses", &["pc"], columns::priority_class, priority).with_generation(),
        V1_ALPHA2.namespaced("PodGroup", "podgroups", &[], workloads::pod_group_columns, group).with_status(),
        V1_ALPHA2.namespaced("Workload", "workloads", &[], storage::plain_columns, workload),
    ]
}

fn drop_from_templates(workload: &mut Object) {
    let templates = workload.0.get_mut("spec").and_then(|spec| spec.get_mut("podGroupTemplates"));
    for template in templates.and_then(|templates| templates.as_array_mut()).into_iter().flatten() {
        if let Some(template) = template.as_object_mut() {
            template.retain(|field, _| !SWITCHED_OFF.contains(&field.as_str()));
        }
    }
}
