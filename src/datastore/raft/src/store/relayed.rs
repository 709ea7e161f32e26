//! Descriptions of the members that a master cannot call.
//!
//! Behind a firewall a master would take such a member for dead, while the others see it run. So a
//! `Describe` request and its response also carry the descriptions that the receiver cannot get itself.
//! All masters then judge the same links, as long as any call works between them. While all
//! links work, nothing is added.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_proto::v1::{MemberGossip, RelayedDescription};
use barque_store::MasterId;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::fitness::verdict::Unfit;
use crate::store::Core;
use crate::store::describe::{Description, FRESH};

const HEADER: &str = "barque-members-bin";
/// Older descriptions are not passed on. A link to a machine that lost power ends later than
/// this after its last response, so the dead never pass for running.
const MAX_AGE: Duration = Duration::from_secs(2);
/// A report seems newer than it is, by the time that it spent in transit.
const MAX_TRANSIT: Duration = Duration::from_millis(250);
/// Keeps the header far below HTTP/2's limit.
const MAX_DESCRIPTIONS: usize = 8;

/// What a member said of itself, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub description: Description,
    pub unfit: Option<Unfit>,
    pub at: Instant,
}

impl Report {
    /// A refused port is either firewalled or left by a process that has ended. Only a later report tells which.
    fn shows_life(&self, refused_since: Option<Instant>) -> bool {
        refused_since.is_none_or(|since| self.at > since + MAX_TRANSIT)
    }

    fn encode(&self, now: Instant) -> Option<RelayedDescription> {
        let age = Some(now.saturating_duration_since(self.at)).filter(|age| *age < MAX_AGE)?;
        let mut reply = self.description.reply("", Vec::new());
        (reply.unreachable_nodes, reply.relayed_nodes) = (Vec::new(), Vec::new());
        Some(RelayedDescription {
            description: Some(reply),
            verdict: serde_json::json!(self.unfit).to_string(),
            age_ms: u64::try_from(age.as_millis()).ok()?,
        })
    }

    fn decode(relayed: RelayedDescription, now: Instant) -> Option<Self> {
        Some(Self {
            description: Description::of(relayed.description?),
            unfit: Unfit::from_json(relayed.verdict.as_bytes()),
            at: now.checked_sub(Duration::from_millis(relayed.age_ms))?,
        })
    }
}

/// The newest report on each such member, with the peer that passed it on.
#[derive(Default)]
pub(crate) struct Relayed(Mutex<BTreeMap<MasterId, (MasterId, Report)>>);

impl Relayed {
    fn add(&self, relay: MasterId, reports: impl Iterator<Item = Report>) {
        let mut known = self.0.lock();
        known.retain(|_, (_, report)| report.at.elapsed() < FRESH);
        for report in reports {
            if known.get(&report.description.id).is_none_or(|(_, other)| other.at <= report.at) {
                known.insert(report.description.id, (relay, report));
            }
        }
    }

    /// A peer's response replaces what was known of it, and what it passed on: it omits a member that it has lost too.
    pub fn forget(&self, peer: MasterId) {
        self.0.lock().retain(|member, (relay, _)| *member != peer && *relay != peer);
    }

    pub fn get(&self, member: MasterId) -> Option<Report> {
        self.0.lock().get(&member).map(|(_, report)| report.clone()).filter(|report| report.at.elapsed() < FRESH)
    }
}

impl Core {
    /// The members that this master cannot call.
    fn unreachable_members(&self) -> impl Iterator<Item = MasterId> {
        self.links.all().into_iter().filter(|(_, link)| !link.is_up()).map(|(id, _)| id)
    }

    /// What others have passed on about them.
    pub(crate) fn relayed_reports(&self) -> impl Iterator<Item = Report> {
        self.unreachable_members().filter_map(|id| self.relayed_report(id))
    }

    fn relayed_report(&self, id: MasterId) -> Option<Report> {
        let refused_since = self.links.get(id)?.refused_since();
        self.relayed.get(id).filter(|report| report.shows_life(refused_since))
    }

    /// Adds to a request the members that this master lacks, and those that the peer lacked when it last responded.
    pub(crate) fn request_relayed(&self, peer: MasterId, headers: &mut MetadataMap) {
        let members = self.links.all().into_iter().map(|(id, _)| id).chain([self.id]);
        let lacking = members.filter(|id| self.observed.lacks(peer, *id));
        self.send_relayed(self.unreachable_members().map(|id| id.0).collect(), lacking, headers);
    }

    /// Takes in a request, and adds to the response what its sender wants.
    pub(crate) fn respond_relayed(&self, sender: MasterId, request: &MetadataMap, response: &mut MetadataMap) {
        let wanted = self.receive_relayed(sender, request);
        self.send_relayed(Vec::new(), wanted.into_iter().map(MasterId), response);
    }

    /// Takes in a request or a response, and returns the members that its sender wants.
    pub(crate) fn receive_relayed(&self, sender: MasterId, headers: &MetadataMap) -> Vec<u64> {
        let bytes = headers.get_bin(HEADER).and_then(|value| value.to_bytes().ok());
        let gossip = bytes.and_then(|bytes| MemberGossip::decode(bytes).ok()).unwrap_or_default();
        let now = Instant::now();
        let reports = gossip.descriptions.into_iter().filter_map(|relayed| Report::decode(relayed, now));
        self.relayed.add(sender, reports.filter(|report| self.links.get(report.description.id).is_some()));
        gossip.wanted
    }

    fn send_relayed(&self, wanted: Vec<u64>, members: impl Iterator<Item = MasterId>, headers: &mut MetadataMap) {
        let now = Instant::now();
        let descriptions = members.filter_map(|id| self.report_on(id)?.encode(now)).take(MAX_DESCRIPTIONS).collect();
        let gossip = MemberGossip { wanted, descriptions };
        if gossip != MemberGossip::default() {
            headers.insert_bin(HEADER, MetadataValue::from_bytes(&gossip.encode_to_vec()));
        }
    }

    fn report_on(&self, id: MasterId) -> Option<Report> {
        if id == self.id {
            Some(Report { description: self.describe(), unfit: self.unfit(), at: Instant::now() })
        } else if self.links.get(id)?.is_up() {
            self.observed.report(id)
        } else {
            self.relayed_report(id)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(id: u64, at: Instant) -> Report {
        let description = Description { id: MasterId(id), reaches: vec![MasterId(id)], ..Description::default() };
        Report { description, unfit: Some(Unfit::OutOfSync), at }
    }

    /// Keeps out a killed master that shows as running behind a firewall.
    #[test]
    fn a_report_from_before_a_refusal_shows_no_life() {
        let refused = Instant::now();
        assert!(report(3, refused).shows_life(None));
        assert!(!report(3, refused + Duration::from_millis(20)).shows_life(Some(refused)));
        assert!(report(3, refused + Duration::from_secs(1)).shows_life(Some(refused)));
    }

    /// Keeps out a dead member's description that circulates among the others.
    #[test]
    fn a_report_keeps_its_age_and_an_old_one_is_not_passed_on() {
        let start = Instant::now();
        let (original, later) = (report(3, start), start + MAX_AGE / 2);
        assert_eq!(Report::decode(original.encode(later).unwrap(), later).as_ref(), Some(&original));
        assert_eq!(original.encode(start + MAX_AGE), None);
    }

    #[test]
    fn the_newest_report_counts_until_its_relay_responds_again() {
        let (relayed, member) = (Relayed::default(), MasterId(3));
        let newer = report(3, Instant::now() + Duration::from_hours(1));
        relayed.add(MasterId(1), [newer.clone()].into_iter());
        relayed.add(MasterId(2), [report(3, Instant::now())].into_iter());
        relayed.forget(MasterId(2));
        relayed.add(MasterId(1), std::iter::empty());
        assert_eq!(relayed.get(member), Some(newer));
        relayed.forget(MasterId(1));
        assert_eq!(relayed.get(member), None);
    }
}
