//! What receivers get.

use barque_api::k8s_openapi::jiff::Timestamp;
use serde_json::json;

use super::*;
use crate::{alertmanager, text};

fn mixed() -> Message {
    let mut down = finding("MasterDown", Severity::Critical, "m1 is down");
    down.impact.push_str("shop/db has 0 of 1");
    Message {
        cluster: "prod".into(),
        group: "findings".into(),
        escalation: None,
        opened: vec![finding("Slow", Severity::Warning, "m1 is slow"), down],
        ongoing: vec![finding("Old", Severity::Info, "m1 is old")],
        resolved: vec![(finding("Full", Severity::Critical, "m1 is full"), "2026-01-01T04:00:00Z".parse().unwrap())],
    }
}

#[test]
fn a_text_begins_with_the_worst() {
    assert_eq!(text::title(&mixed()), "Barque prod: CRITICAL MasterDown and 1 more");
    let expected = "\
        CRITICAL: m1 is down\nImpact: shop/db has 0 of 1\nSince: 2026-01-01T03:00:00Z\nRemedy: run `barque doctor`\n\n\
        WARNING: m1 is slow\nSince: 2026-01-01T03:00:00Z\nRemedy: run `barque doctor`\n\n\
        RESOLVED (critical): m1 is full\nSince: 2026-01-01T03:00:00Z\nUntil: 2026-01-01T04:00:00Z\n\n\
        1 still open: see barque cluster status";
    assert_eq!(text::plain(&mixed(), text::PUSH_BYTES), expected);
    let over = Message { opened: Vec::new(), ..mixed() };
    assert_eq!((text::title(&over).as_str(), text::priority(&over)), ("Barque prod: RESOLVED Full", "low"));
}

#[test]
fn hostile_text_stays_text() {
    let chat = text::chat(&message_of(HOSTILE, 1));
    for active in ["\r", "\nBcc", "<", ">", "@here", "://", "\u{202e}"] {
        assert!(!chat.contains(active), "{active:?} in {chat}");
    }
    assert_eq!(chat.matches('`').count(), 6);
    assert!(chat.contains("größe") && chat.contains("&lt;!channel&gt;"), "{chat}");
}

#[test]
fn huge_messages_are_bounded() {
    let message = message_of(&"&€".repeat(600), 250);
    for (text, limit) in [(text::chat(&message), 2000), (text::plain(&message, text::PUSH_BYTES), 4096)] {
        assert!(text.len() < limit && text.contains("Remedy: ") && text.contains("... and 24"), "{text}");
    }
    assert_eq!(alertmanager::payload(&message, "r", Timestamp::UNIX_EPOCH)["truncatedAlerts"], 50);
}

#[test]
fn a_webhooks_group_fires_until_its_last_alert_is_resolved() {
    let payload = |message: Message| alertmanager::payload(&message, "pager", Timestamp::UNIX_EPOCH);
    let first = payload(mixed());
    assert_eq!(first["groupKey"], r#"{}/{group="findings"}:{cluster="prod"}"#);
    let expected = json!({
        "status": "firing", "startsAt": "2026-01-01T03:00:00Z", "endsAt": "0001-01-01T00:00:00Z",
        "labels": {
            "alertname": "MasterDown", "severity": "critical", "area": "masters", "subject": "m1", "cluster": "prod",
        },
        "annotations": {
            "summary": "m1 is down", "description": "Impact: shop/db has 0 of 1. Remedy: run `barque doctor`",
        },
        "generatorURL": "", "fingerprint": "82f594bcf659b48c",
    });
    assert_eq!((&first["alerts"][0], first["alerts"].as_array().unwrap().len()), (&expected, 4));
    assert_eq!(first["commonLabels"], json!({"area": "masters", "subject": "m1", "cluster": "prod"}));
    assert_eq!(payload(Message { opened: Vec::new(), ..mixed() })["status"], "firing");

    let resolved = vec![(finding("MasterDown", Severity::Warning, "other words"), mixed().resolved[0].1)];
    let last = payload(Message { opened: Vec::new(), ongoing: Vec::new(), resolved, ..mixed() });
    assert_eq!((&last["status"], &last["groupKey"]), (&json!("resolved"), &first["groupKey"]));
    assert_eq!(last["alerts"][0]["fingerprint"], expected["fingerprint"]);
    assert_eq!(last["alerts"][0]["endsAt"], "2026-01-01T04:00:00Z");
}

#[test]
fn both_keys_of_an_alert_follow_its_labels() {
    let keys = |code: &str, severity: Severity, escalation: u32, text: &str| {
        let opened = vec![finding(code, severity, text)];
        let message = Message { opened, escalation: Some(escalation), ..Message::default() };
        let payload = alertmanager::payload(&message, "pager", Timestamp::UNIX_EPOCH);
        (payload["groupKey"].clone(), payload["alerts"][0]["fingerprint"].clone())
    };
    let first = keys("A", Severity::Warning, 0, "");
    assert_eq!(keys("A", Severity::Warning, 0, "other words"), first);
    for (code, severity, escalation) in
        [("B", Severity::Warning, 0), ("A", Severity::Critical, 0), ("A", Severity::Warning, 1)]
    {
        let other = keys(code, severity, escalation, "");
        assert!(other.0 != first.0 && other.1 != first.1, "{other:?}");
    }
}
