//! Transactions that write several objects: a Service and its `IPAddress` come
//! and go together. Who reads both collections at one revision, from whichever
//! masters, sees both or neither.

use std::sync::{Arc, Mutex};

use barque_chaos::history::Violation;
use http::Method;
use serde_json::{Value, json};

use super::once::SERVICES;
use super::{Answer, Run, revision};
use crate::failure::violation;

const ADDRESSES: &str = "/apis/networking.k8s.io/v1/ipaddresses";

/// What the clients saw.
#[derive(Default)]
pub struct Seen(Mutex<Vec<Violation>>);

/// One client, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>) {
    while !run.over() {
        let name = format!("t{}", run.value());
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"ports": [{"port": 80}]},
        });
        let master = run.any();
        let create = run.call(&master, Method::POST, SERVICES, Some(&service));
        let (created, ()) = tokio::join!(create, look(&run, &seen, &name, None));
        // Whether it exists is a matter of what is seen, not of this answer.
        let address = match &created {
            Answer::Done(service) => service["spec"]["clusterIP"].as_str(),
            _ => None,
        };
        look(&run, &seen, &name, address).await;
        let (master, path) = (run.any(), format!("{SERVICES}/{name}"));
        let delete = run.call(&master, Method::DELETE, &path, None);
        tokio::join!(delete, look(&run, &seen, &name, address), look(&run, &seen, &name, address));
        look(&run, &seen, &name, address).await;
    }
}

/// The only object of a list that asks for one by its name; `None` if it is not
/// there.
fn only(list: &Value) -> Option<&Value> {
    list["items"].as_array()?.first()
}

/// Reads a Service, and at the same revision the address that it has, or had.
async fn look(run: &Run, seen: &Seen, name: &str, known: Option<&str>) {
    let path = format!("{SERVICES}?fieldSelector=metadata.name%3D{name}");
    let Answer::Done(services) = run.call(&run.any(), Method::GET, &path, None).await else { return };
    let service = only(&services);
    let shown = service.and_then(|service| service["spec"]["clusterIP"].as_str());
    let Some(address) = shown.or(known) else { return };
    let at = revision(&services);
    let path =
        format!("{ADDRESSES}?fieldSelector=metadata.name%3D{address}&resourceVersion={at}&resourceVersionMatch=Exact");
    let Answer::Done(addresses) = run.call(&run.any(), Method::GET, &path, None).await else { return };
    if let Some(what) = half(name, service, only(&addresses)) {
        let found = violation("half-seen", format!("at {at}, {address}: {what}"));
        seen.0.lock().expect("no panic while it is held").push(found);
    }
}

/// What is wrong if only one of two objects is there that were written together.
/// An address that is free again may belong to another Service.
fn half(name: &str, service: Option<&Value>, address: Option<&Value>) -> Option<String> {
    let holder = address.map(|address| &address["spec"]["parentRef"]["name"]);
    match (service.is_some(), holder.is_some_and(|holder| holder == name)) {
        (true, false) => Some(format!("{name} is there, its IPAddress is not: that belongs to {holder:?}")),
        (false, true) => Some(format!("{name} is not there, its IPAddress is")),
        _ => None,
    }
}

/// What was found while it ran.
pub fn check(seen: &Seen) -> Vec<Violation> {
    seen.0.lock().expect("no panic while it is held").clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_without_the_other_is_seen() {
        let service = json!({"metadata": {"name": "a"}});
        let of = |holder: &str| json!({"spec": {"parentRef": {"name": holder}}});
        let (own, other) = (of("a"), of("b"));
        assert_eq!(half("a", Some(&service), Some(&own)), None);
        assert_eq!(half("a", None, None), None);
        assert_eq!(half("a", None, Some(&other)), None, "somebody else has the address now");
        assert!(half("a", Some(&service), None).is_some());
        assert!(half("a", Some(&service), Some(&other)).is_some());
        assert!(half("a", None, Some(&own)).is_some());
    }
}
