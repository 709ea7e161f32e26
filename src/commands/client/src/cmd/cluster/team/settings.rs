//! The flags of `barque cluster team create` that shape a team's objects. [`barque_teams::advice`] names them.

use barque_api::names;
use barque_api::quantity::Quantity;
use barque_teams::hosts;
use clap::Args;
use serde_json::json;

#[derive(Debug, Args)]
pub struct Settings {
    /// The host names that it may route, publish and get certificates for, such as shop.example.com,*.shop.example.com.
    #[arg(long, value_delimiter = ',', value_name = "HOST", value_parser = host)]
    pub hosts: Option<Vec<String>>,
    /// How many host names, certificates and published objects it may have; 50 for a new team.
    #[arg(long, value_name = "COUNT")]
    pub max_hosts: Option<u16>,
    /// The CPUs that its Pods may request together; 4 for a new team.
    #[arg(long, value_parser = quantity)]
    pub cpu: Option<String>,
    /// The sum of its Pods' memory limits; 8Gi for a new team.
    #[arg(long, value_parser = quantity)]
    pub memory: Option<String>,
    /// The memory limit of a container that sets none; 512Mi for a new team.
    #[arg(long, value_name = "SIZE", value_parser = quantity)]
    pub default_memory: Option<String>,
    /// The sum of its claims' sizes; 50Gi for a new team.
    #[arg(long, value_parser = quantity)]
    pub storage: Option<String>,
    /// The size of its shipped images together; 10Gi for a new team.
    #[arg(long, value_name = "SIZE", value_parser = quantity)]
    pub image_storage: Option<String>,
    /// How many LoadBalancer Services it may have, each with at least 4 node ports; 5 for a new team.
    #[arg(long, value_name = "COUNT")]
    pub load_balancers: Option<u16>,
    /// How many node ports it may have, with those of its load balancers; 30 for a new team.
    #[arg(long, value_name = "COUNT")]
    pub node_ports: Option<u16>,
    /// Any other entry of its ResourceQuota, such as count/pods=200.
    #[arg(long, value_delimiter = ',', value_name = "NAME=LIMIT", value_parser = entry)]
    pub quota: Vec<(String, String)>,
    /// How many of its Pods may have a system priority class, and so preempt other teams' Pods; none for a new team.
    #[arg(long, value_name = "COUNT")]
    pub critical_pods: Option<u16>,
    /// The Pod Security level to enforce; baseline for a new team. With privileged, it is root on the nodes.
    #[arg(long, value_parser = ["baseline", "restricted", "privileged"])]
    pub pod_security: Option<String>,
}

fn host(text: &str) -> Result<String, &'static str> {
    let host = text.trim().to_ascii_lowercase();
    if hosts::is_pattern(&host) { Ok(host) } else { Err("expected a host name, or a wildcard such as *.example.com") }
}

fn quantity(text: &str) -> Result<String, &'static str> {
    let is_valid = Quantity::from_json(&json!(text)).is_ok_and(|quantity| quantity.signum() >= 0);
    if is_valid { Ok(text.to_owned()) } else { Err("expected a quantity such as 2, 500m or 8Gi") }
}

fn entry(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').filter(|(name, _)| names::qualified_name(name).is_empty());
    let (name, limit) = parts.ok_or("expected NAME=LIMIT, such as count/pods=200")?;
    Ok((name.to_owned(), quantity(limit)?))
}
