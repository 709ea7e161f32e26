//! What must hold before a running machine gets another zone.
//!
//! A master reads its zone when it starts, so it takes the cluster's restart lock. A node's label follows
//! its agent's option, unless somebody else has set it: that is an administrator's decision, and stays theirs.

use barque_admin::remote::Remote;
use barque_admin::routes::{ReleaseRestartLock, TakeRestartLock};
use barque_agent::Options;
use barque_agent::node::ZONE;
use barque_config::ServerConfig;
use barque_process::errors::chain;
use barque_process::{errln, pidfile};
use reqwest::Method;
use serde_json::Value;

use crate::api;
use crate::error::Error;
use crate::installed::Installed;

/// The right to restart this master, which the cluster grants only if the others keep a quorum.
pub struct RestartLock {
    pub admin: Remote,
    member: String,
}

impl RestartLock {
    /// `None` if the master does not run.
    pub async fn take(config: &ServerConfig) -> Result<Option<Self>, Error> {
        if pidfile::running(&config.data_dir).is_none() {
            return Ok(None);
        }
        let refused = |why: &str| Error::Preflight(format!("another zone needs a restart of this master: {why}"));
        let url = barque_master_core::announce::client_url(config);
        let admin = url.map_or(Ok(None), |url| api::as_admin(config, &url))?.ok_or_else(|| {
            refused("without the CA key it cannot ask whether that is safe, which `barque cluster status` shows")
        })?;
        let member = config.name.clone();
        admin.call(TakeRestartLock { member: member.clone() }).await.map_err(|error| refused(&chain(&error)))?;
        Ok(Some(Self { admin, member }))
    }

    pub async fn release(self) {
        if let Err(error) = self.admin.call(ReleaseRestartLock { member: self.member.clone() }).await {
            errln!("warning: other masters cannot restart until this one's lock expires: {}", chain(&error));
        }
    }
}

/// The zone that an agent with these options reports, or "".
pub fn of_node(options: &Options) -> &str {
    options.labels.get(ZONE).or(options.zones.first()).map_or("", String::as_str)
}

/// Refuses a zone that the Node's label would not follow, or that the volumes of its Pods exclude.
pub async fn check_node(installed: &Installed, server: Option<&str>, zone: &str) -> Result<(), Error> {
    let Some(options) = &installed.node else { return Ok(()) };
    let mut reason = "no master is known".to_owned();
    for url in server.map(str::to_owned).into_iter().chain(installed.api_urls()) {
        match obstacle(&api::as_node(options, &url)?, options, zone).await {
            Ok(obstacle) => return obstacle.map_or(Ok(()), |obstacle| Err(Error::Preflight(obstacle))),
            Err(error) => reason = chain(&error),
        }
    }
    Err(Error::Preflight(format!("cannot check this node's label and volumes: {reason}")))
}

async fn obstacle(remote: &Remote, options: &Options, zone: &str) -> Result<Option<String>, Error> {
    let get = async |path: String| remote.json(Method::GET, &path, None).await;
    let name = &options.node_name;
    // A node may read only the volumes of its own Pods.
    let pods = get(format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}")).await?;
    for pod in items(&pods["items"]).iter().filter(|pod| pod["status"]["phase"] == "Running") {
        let namespace = text(&pod["metadata"]["namespace"]);
        for volume in items(&pod["spec"]["volumes"]) {
            let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str() else { continue };
            let bound = get(format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}")).await?;
            let Some(volume) = bound["spec"]["volumeName"].as_str() else { continue };
            if !allows(&get(format!("/api/v1/persistentvolumes/{volume}")).await?, zone) {
                return Ok(Some(format!(
                    "the volume of the claim {namespace}/{claim} is tied to another zone than {zone}, so its Pod could \
                     not be scheduled here again: drain this node first"
                )));
            }
        }
    }
    let node = get(format!("/api/v1/nodes/{name}")).await?;
    let label = text(&node["metadata"]["labels"][ZONE]);
    Ok((label != of_node(options) && label != zone).then(|| {
        format!(
            "the Node's zone {label:?} was not set by its agent, and would stay: \
             run `kubectl label node {name} {ZONE}={zone} --overwrite` first"
        )
    }))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether a PersistentVolume's zone label and node affinity leave a node in `zone` eligible.
fn allows(volume: &Value, zone: &str) -> bool {
    let matches = |rule: &Value| {
        let is_listed = items(&rule["values"]).iter().any(|value| value == zone);
        match text(&rule["operator"]) {
            _ if rule["key"] != ZONE => true,
            "In" => is_listed,
            "NotIn" => !is_listed,
            operator => operator == "Exists",
        }
    };
    let terms = items(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]);
    // Kubernetes joins the zones in a volume's label with two underscores.
    volume["metadata"]["labels"][ZONE].as_str().is_none_or(|zones| zones.split("__").any(|listed| listed == zone))
        && (terms.is_empty() || terms.iter().any(|term| items(&term["matchExpressions"]).iter().all(matches)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_that_names_other_zones_is_in_the_way() {
        let tied = |key: &str, operator: &str| {
            let term = json!({"matchExpressions": [{"key": key, "operator": operator, "values": ["a"]}]});
            json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}})
        };
        for (volume, expected) in [
            (json!({}), [true, true]),
            (tied("kubernetes.io/hostname", "In"), [true, true]),
            (tied(ZONE, "In"), [true, false]),
            (tied(ZONE, "NotIn"), [false, true]),
            (json!({"metadata": {"labels": {ZONE: "c__a"}}}), [true, false]),
        ] {
            assert_eq!(["a", "b"].map(|zone| allows(&volume, zone)), expected, "{volume}");
        }
    }
}
