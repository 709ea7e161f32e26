//! Reads the backups that earlier releases wrote.
//!
//! In those, the master's `defaults: N` and not the cluster's settings say whether the ingress add-on, load balancers
//! and upgrades are on. Backups without a recovery key are still written, so [`barque_backup::Backup`] reads both formats.

use barque_api::validation::Fields as _;
use barque_backup::Bundle;
use barque_config::migrate::IMPLIED;
use barque_model::load_balancer::CONDITION;
use barque_runtime::ingress::Addon;
use barque_settings_rollout::versions;
use barque_store::Snapshot;
use barque_store::tables::DecodeError;
use serde_json::{Value, json};

/// The lowest `defaults` under which a restored master allowed upgrades.
const WITH_UPGRADES: u64 = 3;

/// Puts the options that `defaults` stands for in its place. Retired keys go too.
pub fn bundle(mut bundle: Bundle) -> Bundle {
    if bundle.settings["defaults"].as_u64() >= Some(WITH_UPGRADES) {
        bundle.settings["upgrades"] = json!({"enabled": true});
    }
    barque_config::migrate::master(&mut bundle.settings);
    bundle
}

/// Writes into a backup's latest settings that the ingress add-on and load balancers were on, if they were, and the
/// settings do not say so. Without the [`bundle`], the objects tell.
pub(crate) fn settings(snapshot: &mut Snapshot, bundle: Option<&Bundle>) -> Result<(), DecodeError> {
    let Some(mut latest) = versions::latest(snapshot)? else { return Ok(()) };
    let were_on = match bundle {
        Some(bundle) => IMPLIED
            .map(|option| bundle.settings.pointer(&format!("/{}", option.replace('.', "/"))) == Some(&json!(true))),
        None => [Addon::of(snapshot).is_some(), has_load_balancer(snapshot)],
    };
    let before = latest.settings.clone();
    for (option, was_on) in IMPLIED.into_iter().zip(were_on) {
        if was_on && before.get(option).is_none() {
            latest.settings.set(option, Value::Bool(true));
        }
    }
    if latest.settings != before {
        for op in versions::append(snapshot, &latest).1 {
            snapshot.stage(&op);
        }
    }
    Ok(())
}

/// Whether a Service has its addresses from Barque.
fn has_load_balancer(snapshot: &Snapshot) -> bool {
    let is_served = |status: &Value| status.list("conditions").iter().any(|condition| condition["type"] == CONDITION);
    snapshot.list("services", None).any(|service| is_served(service.object().at("status")))
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_settings_rollout::read_settings;
    use barque_store::{Draft, Key, Op};

    use super::*;

    fn migrated(settings: Value) -> Bundle {
        bundle(Bundle { settings, ..Bundle::default() })
    }

    #[test]
    fn defaults_become_the_options_that_they_stood_for() {
        let on = json!({"enabled": true});
        assert_eq!(migrated(json!({"traefik": {"strict": true}})).settings, json!({}));
        assert_eq!(migrated(json!({"defaults": 2})).settings, json!({"ingress": on, "loadBalancers": on}));
        let off = json!({"enabled": false});
        let expected = json!({"ingress": off, "loadBalancers": on, "upgrades": on});
        assert_eq!(migrated(json!({"defaults": 4, "ingress": off})).settings, expected);
    }

    #[test]
    fn restored_settings_switch_on_exactly_what_was_on() {
        let restored = |stored: Value, bundle: Option<Bundle>, conditions: Value| {
            let mut snapshot = Snapshot::default();
            let version = versions::Version { settings: serde_json::from_value(stored).unwrap(), ..Default::default() };
            let service = Object::from_value(json!({"metadata": {}, "status": {"conditions": conditions}})).unwrap();
            snapshot.stage(&Op::Put(Key::new("services", "shop", "web"), Draft::encode(&service)));
            for op in versions::append(&snapshot, &version).1 {
                snapshot.stage(&op);
            }
            settings(&mut snapshot, bundle.as_ref()).unwrap();
            json!(read_settings(&snapshot).unwrap())
        };
        let (on, off) = (json!({"enabled": true}), json!({"enabled": false}));
        let of = |defaults: u8| Some(migrated(json!({"defaults": defaults})));
        assert_eq!(restored(json!({}), of(1), json!([])), json!({}));
        assert_eq!(restored(json!({"ingress": off}), of(4), json!([])), json!({"ingress": off, "loadBalancers": on}));
        assert_eq!(restored(json!({}), None, json!([])), json!({}));
        assert_eq!(restored(json!({}), None, json!([{"type": CONDITION}])), json!({"loadBalancers": on}));
    }
}
