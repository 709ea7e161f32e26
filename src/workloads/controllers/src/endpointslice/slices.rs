//! Fits endpoints into EndpointSlices, touching as few of the existing ones as
//! it can.

use std::collections::BTreeMap;

use barque_api::Object;
use barque_api::k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use barque_runtime::{ObjectName, Planned, ReconcileContext, WriteKind};
use serde_json::{Value, json};

use super::SLICES;
use crate::indexes::Typed;
use crate::{owners, patch};

/// Most endpoints in one slice.
const MAX_ENDPOINTS: usize = 100;

/// Whose slices they are.
pub struct Owner {
    /// The object after which the slices are named, in its namespace.
    pub name: ObjectName,
    pub reference: OwnerReference,
    pub labels: BTreeMap<String, String>,
    /// Annotations that the slices have, and no others; `None` leaves them alone.
    pub annotations: Option<BTreeMap<String, String>>,
}

/// Name, protocol, number, application protocol.
pub type Port = (String, String, i32, Option<String>);

/// What distinguishes the slices of a Service: address type and ports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub address_type: String,
    pub ports: Vec<Port>,
}

impl Group {
    fn of_slice(slice: &EndpointSlice) -> Self {
        let ports = slice.ports.iter().flatten().map(|port| {
            (
                port.name.clone().unwrap_or_default(),
                port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                port.port.unwrap_or(0),
                port.app_protocol.clone(),
            )
        });
        Self { address_type: slice.address_type.clone(), ports: ports.collect() }
    }

    fn ports(&self) -> Vec<EndpointPort> {
        let port = |(name, protocol, number, app): &Port| EndpointPort {
            name: Some(name.clone()),
            protocol: Some(protocol.clone()),
            port: Some(*number),
            app_protocol: app.clone(),
        };
        self.ports.iter().map(port).collect()
    }
}

/// Fits the endpoints of each group into slices, touching as few of the
/// existing ones as it can.
pub fn plan(
    context: &ReconcileContext,
    owner: &Owner,
    existing: Vec<Typed<EndpointSlice>>,
    groups: BTreeMap<Group, Vec<Endpoint>>,
) -> Vec<Planned> {
    let mut by_group: BTreeMap<Group, Vec<Typed<EndpointSlice>>> = BTreeMap::new();
    // Those of an earlier object of the same name go when the garbage collector
    // finds them.
    let (existing, foreign): (Vec<_>, Vec<_>) = existing.into_iter().partition(|slice| {
        owners::controller_of(&slice.value.metadata).is_some_and(|it| it.uid == owner.reference.uid)
    });
    // What is of no use as it is becomes another one: whoever watches sees one
    // change, and never none or two.
    let mut spare = Vec::new();
    for slice in existing {
        let group = Group::of_slice(&slice.value);
        if groups.contains_key(&group) {
            by_group.entry(group).or_default().push(slice);
        } else {
            spare.push(slice);
        }
    }
    let mut writes: Vec<Planned> = Vec::new();
    for (group, endpoints) in groups {
        let slices = by_group.remove(&group).unwrap_or_default();
        let mut wanted: BTreeMap<String, Endpoint> =
            endpoints.into_iter().map(|endpoint| (identity(&endpoint), endpoint)).collect();
        let empty = wanted.is_empty();
        // Endpoints stay in the slice where they are.
        let mut kept: Vec<(Typed<EndpointSlice>, Vec<Endpoint>)> = Vec::new();
        for slice in slices {
            let stay: Vec<Endpoint> =
                slice.value.endpoints.iter().flatten().filter_map(|old| wanted.remove(&identity(old))).collect();
            kept.push((slice, stay));
        }
        let mut left = wanted.into_values().collect::<Vec<_>>().into_iter();
        for (_, stay) in &mut kept {
            stay.extend(left.by_ref().take(MAX_ENDPOINTS.saturating_sub(stay.len())));
        }
        let mut has_slice = false;
        for (slice, endpoints) in kept {
            if endpoints.is_empty() && (!empty || has_slice) {
                writes.push(patch::delete(SLICES, &slice.record).into());
                continue;
            }
            has_slice = true;
            writes.extend(update(&slice, owner, &group, &endpoints));
        }
        let rest: Vec<Endpoint> = left.collect();
        let fresh: Vec<&[Endpoint]> =
            if empty && !has_slice { vec![&[]] } else { rest.chunks(MAX_ENDPOINTS).collect() };
        for endpoints in fresh {
            let other = spare.iter().position(|slice| slice.value.address_type == group.address_type);
            writes.extend(match other {
                Some(at) => update(&spare.swap_remove(at), owner, &group, endpoints),
                None => new_slice(context, owner, &group, endpoints),
            });
        }
    }
    writes.extend(spare.into_iter().chain(foreign).map(|slice| Planned::from(patch::delete(SLICES, &slice.record))));
    writes
}

/// Sets or removes an annotation of all slices that are written.
pub fn annotate(writes: &mut [Planned], key: &str, value: Option<&str>) {
    for planned in writes {
        if let WriteKind::Create(slice) | WriteKind::Update(slice) = &mut planned.write.kind {
            patch::annotate(slice, key, value);
        }
    }
}

/// What an endpoint is known by: its addresses and its Pod.
pub fn identity(endpoint: &Endpoint) -> String {
    let uid = endpoint.target_ref.as_ref().and_then(|reference| reference.uid.as_deref()).unwrap_or_default();
    format!("{}/{uid}", endpoint.addresses.join(","))
}

fn update(slice: &Typed<EndpointSlice>, owner: &Owner, group: &Group, endpoints: &[Endpoint]) -> Option<Planned> {
    let metadata = &slice.value.metadata;
    let annotated = owner.annotations.as_ref().is_none_or(|wanted| {
        metadata.annotations.as_ref().map_or(wanted.is_empty(), |annotations| annotations == wanted)
    });
    let regrouped = Group::of_slice(&slice.value) != *group;
    let same = !regrouped && slice.value.endpoints.as_deref().unwrap_or_default() == endpoints;
    if same && annotated && metadata.labels.as_ref() == Some(&owner.labels) {
        return None;
    }
    let mut object = Object::clone(slice.record.object());
    object.set(&["endpoints"], json!(endpoints));
    if regrouped {
        object.set(&["ports"], json!(group.ports()));
    }
    object.set(&["metadata", "labels"], json!(owner.labels));
    match &owner.annotations {
        Some(annotations) if annotations.is_empty() => drop(object.remove(&["metadata", "annotations"])),
        Some(annotations) => object.set(&["metadata", "annotations"], json!(annotations)),
        None => {}
    }
    Some(patch::write_to(SLICES, &slice.record, WriteKind::Update(object)).into())
}

fn new_slice(context: &ReconcileContext, owner: &Owner, group: &Group, endpoints: &[Endpoint]) -> Option<Planned> {
    let name = &owner.name.name;
    let head = &name[..name.floor_char_boundary(name.len().min(57))];
    let mut metadata = json!({
        "name": format!("{head}-{}", context.world.random_suffix(5)),
        "generateName": format!("{name}-"),
        "namespace": &*owner.name.namespace,
        "labels": owner.labels,
        "ownerReferences": [owner.reference],
    });
    if let Some(annotations) = owner.annotations.as_ref().filter(|annotations| !annotations.is_empty()) {
        metadata["annotations"] = json!(annotations);
    }
    let object: Value = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": metadata,
        "addressType": group.address_type,
        "endpoints": endpoints,
        "ports": group.ports(),
    });
    Some(patch::create(SLICES, Object::from_value(object).ok()?).into())
}
