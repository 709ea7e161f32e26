//! The node condition `PodTrafficUnencrypted`, which also publishes the node's WireGuard keys. Pure.

use barque_api::k8s_openapi::api::core::v1::NodeCondition;
use barque_model::pod_network::WireGuard;
use barque_network::EncryptionStatus;
use barque_network::records::{ENCRYPTED, ENCRYPTION, SWITCHING, encryption_message};

/// Peers that the message names. Every node has one, so it must not grow with the cluster.
const MAX_NAMED: usize = 5;

/// The condition, without its times. `None` while there is nothing to report.
pub fn condition(settings: Option<WireGuard>, status: Option<&EncryptionStatus>) -> Option<NodeCondition> {
    let settings = settings?;
    let (reason, message) = if settings.enabled {
        let status = status?;
        let is_done = status.keys.is_some() && status.clear.is_empty() && !status.is_unsaved;
        let reason = if is_done { ENCRYPTED } else { SWITCHING };
        (reason, encryption_message(status.keys.as_ref(), &detail(settings, status)))
    } else {
        ("Disabled", encryption_message(None, "wireguard.enabled is false"))
    };
    Some(NodeCondition {
        type_: ENCRYPTION.to_owned(),
        status: if reason == ENCRYPTED { "False" } else { "True" }.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        ..NodeCondition::default()
    })
}

fn detail(settings: WireGuard, status: &EncryptionStatus) -> String {
    let [first, second] = settings.ports();
    let mut parts: Vec<String> = status.error.iter().cloned().collect();
    if !status.clear.is_empty() {
        parts.push(format!(
            "still in clear text with {}: if this lasts, check their condition, and allow UDP {first} and {second}",
            named(&status.clear)
        ));
    }
    for (port, peers) in [first, second].iter().zip(&status.blocked).filter(|(_, peers)| !peers.is_empty()) {
        parts.push(format!("no handshake with {} on UDP {port}, so keys are not replaced", named(peers)));
    }
    if parts.is_empty() { "Pod traffic to other nodes is encrypted".to_owned() } else { parts.join("; ") }
}

fn named(peers: &[String]) -> String {
    let more = if peers.len() > MAX_NAMED { " and others" } else { "" };
    format!("{}{more}", peers[..peers.len().min(MAX_NAMED)].join(", "))
}

#[cfg(test)]
mod tests {
    use barque_network::records::PublicKey;

    use super::*;

    #[test]
    fn only_a_node_with_keys_and_without_clear_peers_is_encrypted() {
        let on = WireGuard { enabled: true, ..WireGuard::default() };
        let text = |settings: WireGuard, status: &EncryptionStatus| {
            let found = condition(Some(settings), Some(status)).unwrap();
            format!("{} {}: {}", found.status, found.reason.unwrap(), found.message.unwrap())
        };
        let mut status = EncryptionStatus { error: Some("no wg".into()), ..EncryptionStatus::default() };
        assert_eq!(text(on, &status), "True Switching: keys: none; no wg");

        let key = PublicKey::try_from(format!("{}=", "A".repeat(43))).unwrap();
        status.keys = Some([key.clone(), key.clone()]);
        status.error = None;
        status.clear = (1..=9).map(|number| format!("n{number}")).collect();
        let expected =
            format!("True Switching: keys: {key} {key}; still in clear text with n1, n2, n3, n4, n5 and others");
        assert!(text(on, &status).starts_with(&expected));

        status.clear.clear();
        assert!(text(on, &EncryptionStatus { is_unsaved: true, ..status.clone() }).starts_with("True Switching"));
        status.blocked[1].push("n1".into());
        let found = text(on, &status);
        assert!(found.starts_with("False Encrypted") && found.contains("n1 on UDP 8474"), "{found}");
        assert!(text(WireGuard::default(), &status).starts_with("True Disabled: keys: none"));
        assert_eq!((condition(None, None), condition(Some(on), None)), (None, None));
    }
}
