//! Findings about what makes API requests fail: webhooks, aggregated APIs, and users' limits. No I/O.

use barque_admin::findings::{Area, Finding, Severity};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_pipeline::outbound::API_SERVICES;
use barque_pipeline::pipeline::FailingWebhook;
use barque_store::Snapshot;

pub fn of_webhook(webhook: FailingWebhook, now: Timestamp) -> Finding {
    let FailingWebhook { name, source, error, duration, blocks_requests, .. } = webhook;
    let (severity, effect) =
        if blocks_requests { (Severity::Critical, ", and blocks requests") } else { (Severity::Warning, "") };
    let remedy = format!("repair its server, or change {source}");
    Finding::new(Area::Api, format!("the webhook {name} fails{effect}: {error}"), remedy)
        .coded("WebhookFailing", severity)
        .about(name)
        .began(now.checked_sub(duration).ok())
}

pub fn of_user(limit: &str, user: &str) -> Finding {
    let problem = format!("users have reached their share of a master's {limit}");
    Finding::new(Area::Api, problem, format!("repair or restart the client that leaks {limit}"))
        .coded("UserAtLimit", Severity::Warning)
        .about(limit)
        .shared_by([user])
}

pub fn of_api_services(snapshot: &Snapshot) -> Vec<Finding> {
    let unavailable = snapshot.list(API_SERVICES, None).filter_map(|record| {
        let service = record.object();
        let conditions = service.get(&["status"])?.list("conditions");
        let condition = conditions.iter().find(|it| it["type"] == "Available" && it["status"] != "True")?;
        let name = service.name();
        let problem = format!("the APIService {name} is not available: {}", condition.text("message"));
        let finding = Finding::new(Area::Api, problem, "repair its server, or delete the APIService");
        let since = condition.text("lastTransitionTime").parse().ok();
        Some(finding.coded("ApiServiceUnavailable", Severity::Warning).about(name).began(since))
    });
    unavailable.collect()
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unavailable_api_service_is_named_with_its_cause() {
        let mut snapshot = Snapshot::default();
        for (name, status) in [("v1.a", "True"), ("v1.b", "False")] {
            let conditions = json!([{"type": "Available", "status": status, "message": "no endpoints"}]);
            let service = Object::from_value(json!({"metadata": {"name": name}, "status": {"conditions": conditions}}));
            snapshot.stage(&Op::Put(Key::new(API_SERVICES, "", name), Draft::encode(&service.unwrap())));
        }
        let problems: Vec<_> = of_api_services(&snapshot).into_iter().map(|it| it.problem).collect();
        assert_eq!(problems, ["the APIService v1.b is not available: no endpoints"]);
    }
}
