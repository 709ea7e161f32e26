//! `init`, and `host-gateway` in `extra_hosts`. Kubernetes has no fields for them, so the agent reads annotations.

use barque_api::compose::{HOST_GATEWAY, INIT};
use barque_api::names::dns_subdomain;

use crate::Error;
use crate::network::{GATEWAY, host_entries};
use crate::node::Node;
use crate::project::object_name;

/// The annotations of a service's Pods. With an `obstacle` there are none, and its keys get that as a warning.
pub fn annotations(
    name: &str,
    service: &Node<'_>,
    obstacle: Option<&str>,
) -> Result<Vec<(&'static str, String)>, Error> {
    let (mut found, mut hosts) = (Vec::new(), Vec::new());
    let init = service.get("init");
    match init.flag() {
        Ok(Some(true)) if let Some(why) = obstacle => init.skip(why),
        Ok(Some(true)) => found.push((INIT, object_name(name))),
        Ok(_) => {}
        // Such as the value of an unset variable.
        Err(error) => init.skip(error.message),
    }
    for (host, address, item) in host_entries(&service.get("extra_hosts"))? {
        let host = host.to_ascii_lowercase();
        match address {
            GATEWAY if !dns_subdomain(&host).is_empty() => item.skip(format!("{host:?} is not a DNS name")),
            GATEWAY if let Some(why) = obstacle => item.skip(why),
            GATEWAY => hosts.push(host),
            _ => {}
        }
    }
    if !hosts.is_empty() {
        found.push((HOST_GATEWAY, hosts.join(",")));
    }
    Ok(found)
}
