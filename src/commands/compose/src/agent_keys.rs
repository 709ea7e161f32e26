//! `init`, and `host-gateway` in `extra_hosts`. Kubernetes has no fields for them, so the agent reads annotations.
//!
//! Versions up to 0.5.0 dropped both. A service that they applied is not restarted for them unless its file agrees.

use barque_api::compose::{HOST_GATEWAY, INIT};
use barque_api::names::dns_subdomain;

use crate::Error;
use crate::network::{GATEWAY, host_entries};
use crate::node::Node;
use crate::project::object_name;

/// The key of a service with which it agrees.
pub const MAY_RESTART: &str = "x-may-restart";

/// The annotations of a service's Pods. If it `is_held`, there are none, and its keys get warnings.
pub fn annotations(name: &str, service: &Node<'_>, is_held: bool) -> Result<Vec<(&'static str, String)>, Error> {
    let held = format!(
        "it would restart the service, so it waits for the next image; to restart now, add `{MAY_RESTART}: true` to \
         the service. A finished Job does not run again for it"
    );
    let (mut found, mut hosts) = (Vec::new(), Vec::new());
    let init = service.get("init");
    match init.flag() {
        Ok(Some(true)) if is_held => init.skip(&held),
        Ok(Some(true)) => found.push((INIT, object_name(name))),
        Ok(_) => {}
        // Earlier versions accepted any value, such as that of an unset variable.
        Err(error) => init.skip(error.message),
    }
    for (host, address, item) in host_entries(&service.get("extra_hosts"))? {
        let host = host.to_ascii_lowercase();
        match address {
            GATEWAY if !dns_subdomain(&host).is_empty() => item.skip(format!("{host:?} is not a DNS name")),
            GATEWAY if is_held => item.skip(&held),
            GATEWAY => hosts.push(host),
            _ => {}
        }
    }
    if !hosts.is_empty() {
        found.push((HOST_GATEWAY, hosts.join(",")));
    }
    Ok(found)
}
