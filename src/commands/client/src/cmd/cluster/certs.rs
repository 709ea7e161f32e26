//! `barque cluster certs`: what expires when, of all masters, witnesses and agents.

use std::collections::BTreeMap;

use barque_admin::clients::ClusterClient;
use barque_admin::expiry::NOTICE_DAYS;
use barque_admin::remote::RemoteArgs;
use barque_admin::routes::{GetCertificates, GetStatus};
use barque_process::{errln, out, outln};
use clap::Args;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::cmd::output::Output;

/// Options of `barque cluster certs`.
#[derive(Debug, Args)]
pub struct CertsReportArgs {
    /// URLs of the masters; discovered by default.
    #[arg(long, value_delimiter = ',')]
    pub masters: Vec<String>,
    /// Same as `-o json`.
    #[arg(long)]
    pub json: bool,
}

/// Runs it.
///
/// # Errors
/// When there is no usable kubeconfig, or no master answers.
pub async fn run(args: CertsReportArgs, remote: RemoteArgs, output: Output) -> Result<(), Box<dyn std::error::Error>> {
    let client = ClusterClient::open(&remote)?;
    let servers = client.masters(&args.masters).await;
    let answers = join_all(servers.iter().map(|server| client.call(server, GetCertificates {}))).await;
    let mut masters = BTreeMap::new();
    let (mut answered, mut failure) = (None, None);
    let reasons = answers.iter().filter_map(|it| it.as_ref().err()).map(|error| barque_process::errors::chain(error));
    let refusals: Vec<String> = reasons.filter(|why| barque_process::errors::is_tls_refusal(why)).collect();
    for (server, answer) in servers.iter().zip(answers) {
        match answer {
            Ok(reply) => {
                masters.insert(reply.body.answered_by, reply.json);
                answered = Some(server);
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    if let Some(error) = failure.filter(|_| masters.is_empty()) {
        return Err(error.into());
    }
    // Who may not ask for the members still sees what there is.
    if let Some(server) = answered.filter(|_| args.masters.is_empty())
        && let Ok(status) = client.call(server, GetStatus {}).await
    {
        for name in silent(&status.json, &masters) {
            if refusals.is_empty() {
                errln!("{name} does not respond; its certificates are not shown");
            } else {
                errln!("the certificates of {name} are not shown; {}", refusals.join("; "));
            }
        }
    }
    if args.json || output == Output::Json {
        outln!("{:#}", json!(masters));
    } else {
        out!("{}", table(&masters));
    }
    Ok(())
}

/// Members that have certificates to tell of, and did not.
fn silent<'a>(status: &'a Value, masters: &BTreeMap<String, Value>) -> Vec<&'a str> {
    let members = status["members"].as_array().into_iter().flatten().filter(|member| member["role"] != "witness");
    members.filter_map(|member| member["name"].as_str()).filter(|name| !masters.contains_key(*name)).collect()
}

fn table(masters: &BTreeMap<String, Value>) -> String {
    let mut rows = vec![["WHERE", "WHAT", "SUBJECT", "EXPIRES", "DAYS", ""].map(str::to_owned).to_vec()];
    let mut keys = Vec::new();
    // Who has asked for a new certificate has asked one master: its word is the last.
    let age = |told: &Value| told["secondsAgo"].as_u64().unwrap_or_default();
    let mut youngest: BTreeMap<&str, u64> = BTreeMap::new();
    let others = masters.values().flat_map(|document| [&document["agents"], &document["witnesses"]]);
    for told in others.filter_map(Value::as_array).flatten() {
        let known = youngest.entry(told["subject"].as_str().unwrap_or_default()).or_insert(u64::MAX);
        *known = age(told).min(*known);
    }
    for (name, document) in masters {
        for (place, list) in [(name.as_str(), "certificates"), ("agent", "agents"), ("witness", "witnesses")] {
            for certificate in document[list].as_array().into_iter().flatten() {
                let text = |key: &str| certificate[key].as_str().unwrap_or_default().to_owned();
                if youngest.get(text("subject").as_str()).is_some_and(|youngest| *youngest < age(certificate)) {
                    continue;
                }
                let days = certificate["daysLeft"].as_i64().unwrap_or_default();
                let note = match days {
                    ..0 => "EXPIRED",
                    0..NOTICE_DAYS => "soon",
                    _ if certificate["due"] == true && !text("role").ends_with("authority") => "is due for renewal",
                    _ => "",
                };
                let row = vec![
                    place.to_owned(),
                    text("role").replace("authority", "ca"),
                    text("subject"),
                    text("notAfter"),
                    days.to_string(),
                    note.to_owned(),
                ];
                // An agent is known to the masters that it has had sessions with, a
                // witness to those that it has asked.
                if !rows.contains(&row) {
                    rows.push(row);
                }
            }
        }
        for key in document["keys"].as_array().into_iter().flatten() {
            let text = |name: &str| key[name].as_str().unwrap_or_default();
            keys.push(format!("{name}: key of {}: {} (does not expire)", text("role"), text("path")));
        }
        if document["signs"] == false {
            keys.push(format!("{name}: does not have the CA key and cannot renew certificates"));
        }
    }
    let mut text = crate::cmd::output::table(&rows);
    text.push('\n');
    for key in keys {
        text.push_str(&key);
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_that_are_missing_are_named() {
        let member = |name: &str, role: &str| json!({"name": name, "role": role});
        let members = json!([member("m1", "leader"), member("m2", "follower"), member("m3", "witness")]);
        let told = BTreeMap::from([("m1".to_owned(), Value::Null)]);
        assert_eq!(silent(&json!({"members": members}), &told), ["m2"]);
    }

    #[test]
    fn what_is_over_or_nearly_so_is_marked() {
        let certificate = |role: &str, days: i64, due: bool| json!({"role": role, "subject": "s", "notAfter": "2027-01-01T00:00:00Z", "daysLeft": days, "due": due});
        let document = json!({
            "certificates": [certificate("authority", 3_000, true), certificate("master", 100, true),
                             certificate("front-proxy", -1, true)],
            "agents": [{"role": "agent", "subject": "system:node:a", "notAfter": "x", "daysLeft": 5}],
            "keys": [{"role": "service-accounts, signs", "path": "/k"}], "signs": false,
        });
        let mut masters = BTreeMap::from([("m1".to_owned(), document.clone()), ("m2".to_owned(), document)]);
        for (name, seconds, due) in [("m1", 300, true), ("m2", 20, false)] {
            let told = json!([{"role": "witness", "subject": "w", "notAfter": "x", "daysLeft": 90, "due": due,
                               "secondsAgo": seconds}]);
            masters.get_mut(name).unwrap()["witnesses"] = told;
        }
        let text = table(&masters);
        let line = |start: &[&str]| {
            let found: Vec<&str> = text
                .lines()
                .filter(|line| line.split_whitespace().take(start.len()).eq(start.iter().copied()))
                .collect();
            assert_eq!(found.len(), 1, "{start:?} in {text}");
            found[0].to_owned()
        };
        assert!(line(&["m1", "ca"]).ends_with("3000"), "{text}");
        assert!(line(&["m1", "master"]).ends_with("is due for renewal"));
        assert!(line(&["m2", "front-proxy"]).ends_with("EXPIRED"));
        assert!(line(&["agent", "agent", "system:node:a"]).ends_with("soon"), "both masters tell it, once is enough");
        assert!(line(&["witness", "witness", "w"]).ends_with("90"), "it was due when it asked m1: {text}");
        assert!(
            text.contains("m1: key of service-accounts, signs: /k") && text.contains("m2: does not have the CA key")
        );
    }
}
