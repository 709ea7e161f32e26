//! Finds the closed port that keeps a service from becoming ready, for a join whose ports were not checked.

use barque_config::ServerConfig;
use futures::future::join_all;

use super::ports::closed_towards;
use crate::{api, master};

/// The closed ports between a joined master and the other members. Its own view of them is missing or
/// one-sided, so the server that admitted it is asked. Empty if that does not respond.
pub(crate) async fn master(config: &ServerConfig) -> Vec<String> {
    let Some(Ok(Some(admin))) = master::join_server(config).map(|url| api::as_admin(config, &url)) else {
        return Vec::new();
    };
    let Ok(status) = api::status(&admin).await else { return Vec::new() };
    let others = status.members.iter().filter(|member| member.id != config.id && member.reachable);
    let outbound = join_all(others.map(|member| closed_towards(&member.name, &member.address))).await;
    let mut problems: Vec<String> = outbound.into_iter().flatten().collect();
    let own = status.members.iter().find(|member| member.id == config.id && !member.reachable);
    if let Some(own) = own
        && super::peers::connect(config.cluster.listen).await.is_ok()
    {
        problems.push(format!("{} gets no response from this machine at {}", status.answered_by, own.address));
    }
    problems
}

/// The masters' closed cluster ports, if a node reaches none of them. One is enough for its session.
pub(crate) async fn node(masters: &[String]) -> Vec<String> {
    let problems = join_all(masters.iter().map(|address| closed_towards("a master", address))).await;
    problems.into_iter().collect::<Option<Vec<String>>>().unwrap_or_default()
}
