//! What claims have of devices: whole ones, or parts of those that several may
//! have.

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::k8s_openapi::api::resource::v1::{AllocationResult, DeviceRequestAllocationResult};
use barque_api::quantity::Quantity;

use super::capacity::{Amounts, amount};
use super::inventory::DeviceId;

/// See the module's documentation.
#[derive(Debug, Clone, Default)]
pub struct Holdings(HashMap<DeviceId, Held>);

/// What claims have of one device.
#[derive(Debug, Clone, Default, PartialEq)]
struct Held {
    /// How many have it alone: more than one by mistake only.
    alone: u32,
    /// How many have a part of it.
    parts: u32,
    /// What these parts are together.
    amounts: Amounts,
}

/// The devices of an allocation that count: with administrative access a device
/// is used beside those who have it.
fn held(allocation: &AllocationResult) -> impl Iterator<Item = (DeviceId, &DeviceRequestAllocationResult)> {
    let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    results.filter(|result| result.admin_access != Some(true)).map(|result| {
        let id = DeviceId {
            driver: Arc::from(result.driver.as_str()),
            pool: Arc::from(result.pool.as_str()),
            name: Arc::from(result.device.as_str()),
        };
        (id, result)
    })
}

/// Whether others may have the device as well. Its id is only given when the
/// allocation is written.
fn is_part(result: &DeviceRequestAllocationResult) -> bool {
    result.share_id.is_some() || result.consumed_capacity.is_some()
}

impl Holdings {
    /// A claim gets devices.
    pub fn add(&mut self, allocation: &AllocationResult) {
        for (id, result) in held(allocation) {
            let held = self.0.entry(id).or_default();
            if is_part(result) {
                held.parts += 1;
                for (name, taken) in result.consumed_capacity.iter().flatten() {
                    let sum = held.amounts.entry(name.clone()).or_default();
                    *sum = sum.plus(amount(taken));
                }
            } else {
                held.alone += 1;
            }
        }
    }

    /// A claim gives them back.
    pub fn remove(&mut self, allocation: &AllocationResult) {
        for (id, result) in held(allocation) {
            let Some(held) = self.0.get_mut(&id) else { continue };
            if is_part(result) {
                held.parts = held.parts.saturating_sub(1);
                for (name, taken) in result.consumed_capacity.iter().flatten() {
                    if let Some(sum) = held.amounts.get_mut(name) {
                        *sum = sum.minus(amount(taken));
                    }
                }
            } else {
                held.alone = held.alone.saturating_sub(1);
            }
            if held.alone == 0 && held.parts == 0 {
                self.0.remove(&id);
            }
        }
    }

    /// Whether a claim has the device, or a part of it.
    #[must_use]
    pub fn has(&self, device: &DeviceId) -> bool {
        self.0.contains_key(device)
    }

    /// Whether a claim has all of the device.
    #[must_use]
    pub fn has_alone(&self, device: &DeviceId) -> bool {
        self.0.get(device).is_some_and(|held| held.alone > 0)
    }

    /// How much of a capacity claims have.
    #[must_use]
    pub fn amount(&self, device: &DeviceId, capacity: &str) -> Quantity {
        self.0.get(device).and_then(|held| held.amounts.get(capacity)).copied().unwrap_or_default()
    }
}
