//! What the identities of copies say to a move. Its steps ask the two nodes themselves, because they delete data.

use barque_api::volume_copies::{Current, Identity, Relation};
use barque_api::volume_move::Move;
use barque_api::{Object, Reason, StatusError, node_volumes};
use barque_master_core::nodes::NodeStreams;
use barque_proto::v1::CopyCommand;
use barque_proto::v1::copy_command::Action;

use super::nodes::{self, command, with_identity};
use crate::inventory::Copy;

/// Whether the directory on a move's target is the volume's current copy. `None` if no identity says.
pub(crate) fn is_current(volume: &Object, source: Option<&Copy>, target: &Copy) -> Option<bool> {
    let current = Current::of(volume);
    let Some(identity) = target.stored_identity() else { return current.map(|_| false) };
    let is_recorded = current.is_none_or(|current| match identity.relation_to(&current.identity) {
        Relation::Same => current.is_up_to_date(node_volumes::node(volume).unwrap_or_default()),
        relation => relation == Relation::Newer,
    });
    let is_behind = source.and_then(Copy::stored_identity).is_some_and(|source| source.is_at_least(identity));
    Some(is_recorded && !is_behind && !target.is_staged)
}

/// The two directories of a move.
pub struct MoveCopies<'a> {
    nodes: &'a NodeStreams,
    volume: &'a Object,
    moving: &'a Move,
}

impl<'a> MoveCopies<'a> {
    /// Reaches agents through `nodes`.
    pub fn new(nodes: &'a NodeStreams, volume: &'a Object, moving: &'a Move) -> Self {
        Self { nodes, volume, moving }
    }

    /// What is in the volume's place after the command.
    async fn in_place(&self, node: &str, command: Option<CopyCommand>) -> Result<Option<Copy>, StatusError> {
        let failed =
            |why: &dyn std::fmt::Display| StatusError::new(Reason::ServiceUnavailable, format!("node {node}: {why}"));
        let report = nodes::sync(self.nodes, node, nodes::request(Vec::from_iter(command))).await;
        let report = report.map_err(|error| failed(&error))?;
        if let Some(why) = report.failures.iter().find(|why| !why.is_empty()) {
            return Err(failed(why));
        }
        if report.unreadable.iter().any(|name| name == self.volume.name()) {
            return Err(failed(&"the volume cannot be read; see its agent's log"));
        }
        let mut copies = report.copies.iter().map(Copy::reported);
        Ok(copies.find(|copy| copy.volume == self.volume.name() && copy.is_in_place()))
    }

    /// Whether the target has the current copy already, so that nothing may be copied over it. `None` if no identity
    /// says. The source is not asked unless it `is_source_up`.
    pub async fn has_arrived(&self, is_source_up: bool) -> Result<Option<bool>, StatusError> {
        let Some(target) = self.in_place(&self.moving.to, None).await? else { return Ok(None) };
        let source = if is_source_up { self.in_place(&self.moving.from, None).await? } else { None };
        Ok(is_current(self.volume, source.as_ref(), &target))
    }

    /// Refuses to copy a directory that is not the current copy.
    pub async fn check_source(&self) -> Result<(), StatusError> {
        let (from, source) = (&self.moving.from, self.in_place(&self.moving.from, None).await?);
        let identity = source.as_ref().and_then(Copy::stored_identity);
        if Current::of(self.volume).is_none_or(|current| current.admits(from, identity)) {
            return Ok(());
        }
        Err(StatusError::bad_request(format!(
            "node {from} does not have the current copy; see `barque cluster status`"
        )))
    }

    /// Gives the target's new directory the identity `id`, which replaces the source's.
    pub async fn identify_target(&self, id: String) -> Result<(), StatusError> {
        let Some(target) = self.in_place(&self.moving.to, None).await? else { return Ok(()) };
        let (source, current) = (self.in_place(&self.moving.from, None).await?, Current::of(self.volume));
        let predecessors = source.iter().map(|source| &source.identity).chain(current.iter().map(|it| &it.identity));
        let claim = ["namespace", "name"].map(|field| self.volume.text(&["spec", "claimRef", field])).join("/");
        let identify = command(Action::Identify, &target.volume, target.id());
        let mut identify = with_identity(identify, &Identity::new(id, predecessors), claim);
        identify.move_id.clone_from(&self.moving.id);
        self.in_place(&self.moving.to, Some(identify)).await.map(drop)
    }

    /// Whether the target has another copy than the one that this move has written. The source may then have writes
    /// that the target lacks.
    pub async fn is_overtaken(&self) -> Result<bool, StatusError> {
        let target = self.in_place(&self.moving.to, None).await?;
        Ok(target.is_some_and(|target| target.is_identified && target.move_id != self.moving.id))
    }
}
