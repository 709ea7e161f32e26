//! Rows of `resource.k8s.io`.

use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use super::defaults::{Fields, each, fill, fill_number, spec, sub};
use super::prepare;
use super::row::Group;
use crate::object::Object;
use crate::resource::{ALL_METADATA, Resource, Strategy};
use crate::table::storage as table;
use crate::validation::{Fields as _, devices};
use crate::world::format_time;

const V1: Group = Group::v1("resource.k8s.io");

/// All rows, by name.
pub(super) fn rows() -> Vec<Resource> {
    let class = Strategy { validate: devices::validate_class, row: table::plain, ..Strategy::default() };
    let claim = Strategy {
        default: |claim| {
            if let Some(spec) = spec(claim) {
                default_claim(spec);
            }
            let allocation = sub(&mut claim.0, "status").and_then(|status| sub(status, "allocation"));
            if let Some(devices) = allocation.and_then(|allocation| sub(allocation, "devices")) {
                for result in each(devices, "results") {
                    tolerations(result);
                }
            }
        },
        prepare_create: prepare::empty_status,
        prepare_status: |new, old, _| drop_released(new, old),
        validate: devices::validate_claim,
        validate_update: devices::validate_claim_update,
        validate_status_update: devices::validate_claim_status,
        status_keeps: ALL_METADATA,
        row: table::claim,
        ..Strategy::default()
    };
    let template = Strategy {
        default: |template| {
            if let Some(spec) = spec(template).and_then(|spec| sub(spec, "spec")) {
                default_claim(spec);
            }
        },
        validate: devices::validate_template,
        validate_update: devices::validate_template_update,
        row: table::plain,
        ..Strategy::default()
    };
    let slice = Strategy {
        default_times: date_taints,
        validate: devices::validate_slice,
        validate_update: devices::validate_slice_update,
        row: table::slice,
        fields: |slice: &Object| {
            let spec = slice.at("spec");
            vec![("spec.driver", spec.text("driver").to_owned()), ("spec.nodeName", spec.text("nodeName").to_owned())]
        },
        field_names: &["spec.driver", "spec.nodeName"],
        ..Strategy::default()
    };
    let rows = vec![
        V1.cluster("DeviceClass", "deviceclasses", &[], table::plain_columns, class).with_generation(),
        V1.namespaced("ResourceClaim", "resourceclaims", &[], table::claim_columns, claim).with_status(),
        V1.namespaced("ResourceClaimTemplate", "resourceclaimtemplates", &[], table::plain_columns, template),
        V1.cluster("ResourceSlice", "resourceslices", &[], table::slice_columns, slice).with_generation(),
    ];
    rows.into_iter().map(Resource::returned_when_deleted).collect()
}

/// A device that is no longer allocated has no status.
fn drop_released(new: &mut Object, old: &Object) {
    let id = |device: &Value| ["driver", "pool", "device", "shareID"].map(|field| device.text(field).to_owned());
    let allocated = |object: &Object| -> Vec<[String; 4]> {
        object.at("status").at("allocation").at("devices").list("results").iter().map(id).collect()
    };
    let (now, before) = (allocated(new), allocated(old));
    let Some(Value::Array(devices)) = new.0.get_mut("status").and_then(|status| status.get_mut("devices")) else {
        return;
    };
    devices.retain(|device| !before.contains(&id(device)) || now.contains(&id(device)));
    if devices.is_empty() {
        new.remove(&["status", "devices"]);
    }
}

/// A device has its taints since now unless somebody says since when.
fn date_taints(slice: &mut Object, now: Timestamp) {
    let Some(spec) = spec(slice) else { return };
    for device in each(spec, "devices") {
        for taint in each(device, "taints") {
            fill(taint, "timeAdded", format_time(now));
        }
    }
}

/// Who says nothing wants exactly one device.
fn wanted(request: &mut Fields) {
    fill(request, "allocationMode", "ExactCount");
    if request.text("allocationMode") == "ExactCount" {
        fill_number(request, "count", 1);
    }
    tolerations(request);
}

fn tolerations(owner: &mut Fields) {
    for toleration in each(owner, "tolerations") {
        fill(toleration, "operator", "Equal");
    }
}

fn default_claim(spec: &mut Fields) {
    let Some(devices) = sub(spec, "devices") else { return };
    for request in each(devices, "requests") {
        if let Some(exactly) = sub(request, "exactly") {
            wanted(exactly);
        }
        for alternative in each(request, "firstAvailable") {
            wanted(alternative);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn taints_of_devices_are_dated() {
        let rows = rows();
        let row = rows.iter().find(|row| row.kind == "ResourceSlice").expect("served");
        let devices = json!([{"name": "plain"}, {"name": "bad", "taints": [
            {"key": "a", "effect": "NoExecute"},
            {"key": "b", "effect": "NoSchedule", "timeAdded": "2026-01-01T00:00:00Z"},
        ]}]);
        let mut slice = Object::from_value(json!({"spec": {"devices": devices}})).expect("an object");
        let now = "2026-11-01T10:00:00.5Z".parse().expect("a time");
        (row.strategy.default_times)(&mut slice, now);
        let taints = slice.at("spec").list("devices")[1].list("taints");
        let times: Vec<_> = taints.iter().map(|taint| taint.text("timeAdded")).collect();
        assert_eq!(times, ["2026-11-01T10:00:00Z", "2026-01-01T00:00:00Z"]);
    }
}
