//! What a request takes of a device's capacities, where several claims may have
//! parts of the device.
//!
//! Source: `consumable_capacity.go` of `k8s.io/dynamic-resource-allocation`.

use std::collections::BTreeMap;

use barque_api::k8s_openapi::api::resource::v1::{CapacityRequestPolicy, CapacityRequestPolicyRange, DeviceCapacity};
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use barque_api::quantity::{Format, Quantity};

use super::inventory::Device;

/// Amounts by capacity or counter.
pub type Amounts = BTreeMap<String, Quantity>;

/// An amount as it is stored: validation lets only well-formed ones in.
pub fn amount(text: &Text) -> Quantity {
    Quantity::parse(&text.0).unwrap_or_default()
}

/// What a request takes of each capacity of a device; `None` if the device does
/// not have so much, or does not give such amounts.
pub fn taken(device: &Device, requested: &Amounts) -> Option<Amounts> {
    let capacities = device.spec.capacity.iter().flatten();
    let mut wanted = BTreeMap::new();
    for (name, amount) in requested {
        wanted.insert(listed(device, name)?, *amount);
    }
    let take = |(name, capacity): (&String, &DeviceCapacity)| {
        let taken = part(wanted.get(name).copied(), capacity)?;
        (taken <= amount(&capacity.value)).then(|| (name.clone(), taken))
    };
    capacities.map(take).collect()
}

/// The name under which a device lists a capacity: its own driver's need no
/// domain.
fn listed<'a>(device: &'a Device, name: &str) -> Option<&'a String> {
    let (capacities, driver) = (device.spec.capacity.as_ref()?, &*device.id.driver);
    let find = |name: &str| capacities.get_key_value(name).map(|(name, _)| name);
    find(name).or_else(|| match name.split_once('/') {
        Some((domain, short)) => find(short).filter(|_| domain == driver),
        None => find(&format!("{driver}/{name}")),
    })
}

/// What is taken of one capacity.
fn part(requested: Option<Quantity>, capacity: &DeviceCapacity) -> Option<Quantity> {
    let policy = capacity.request_policy.as_ref();
    let Some(requested) = requested else {
        return Some(amount(policy.and_then(|policy| policy.default.as_ref()).unwrap_or(&capacity.value)));
    };
    match policy {
        Some(CapacityRequestPolicy { valid_range: Some(range), .. }) => in_range(requested, range),
        Some(CapacityRequestPolicy { valid_values: Some(values), .. }) if !values.is_empty() => {
            values.iter().map(amount).find(|value| requested <= *value)
        }
        _ => Some(requested),
    }
}

/// The least amount of a range that is enough.
fn in_range(requested: Quantity, range: &CapacityRequestPolicyRange) -> Option<Quantity> {
    let least = amount(&range.min);
    let enough = match range.step.as_ref().map(amount) {
        _ if requested <= least => least,
        None => requested,
        Some(step) => {
            let (size, above) = (step.value().max(1), requested.minus(least).value());
            let steps = above / size + i64::from(above % size != 0);
            let total = least.value().saturating_add(steps.saturating_mul(size));
            if step.format() == Format::BinarySi { Quantity::from_bytes(total) } else { Quantity::from_units(total) }
        }
    };
    range.max.as_ref().is_none_or(|most| enough <= amount(most)).then_some(enough)
}
