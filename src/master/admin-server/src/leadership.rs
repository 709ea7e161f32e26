//! Who leads, and who led: for the web console (`/barque/v1/leadership`), and
//! as Events, which outlive the masters that saw it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use barque_admin::messages::LeadershipReport;
use barque_admin::routes::GetLeadership;
use barque_api::StatusError;
use barque_master_core::LEADER_LEASE;
use barque_master_core::readiness::{OUTAGE_AFTER, Readiness};
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_raft::{Description, LeaderChange, RaftStore, Status};
use barque_runtime::{Duty, DutyContext, EventNote, EventType, ObjectName, record_event};
use barque_store::{Leadership, MasterId, Store, Term};
use serde_json::{Value, json};
use tokio::time::Instant;

/// The name of a member, or its id if it is none any more.
fn name_of(status: &Status, id: MasterId) -> String {
    let member = status.members.iter().find(|member| member.member.id == id);
    member.map_or_else(|| id.to_string(), |member| member.member.name.clone())
}

/// Serves `/barque/v1/leadership`.
pub struct LeadershipPage {
    store: RaftStore,
    readiness: Arc<Readiness>,
}

impl LeadershipPage {
    /// Of a replica.
    pub fn new(store: RaftStore, readiness: Arc<Readiness>) -> Self {
        Self { store, readiness }
    }

    /// The handler.
    pub async fn report(&self, _: &User, _: GetLeadership) -> Result<LeadershipReport, StatusError> {
        let status = self.store.status();
        let leadership = *self.store.leadership().borrow();
        let (told, changes) = (self.store.descriptions(), self.store.leader_changes());
        let mut page = document(&status, leadership, &told, &changes, &self.store.write_gaps());
        let verdicts = self.store.recent_survey().verdicts;
        for (master, member) in page.masters.iter_mut().zip(&status.members) {
            master["unfit"] = json!(verdicts.get(&member.member.id).map(ToString::to_string));
        }
        Ok(LeadershipReport { quorum: Some(self.quorum()), ..page })
    }

    /// Whether a quorum confirms this master's state, and when none did. A quorum can
    /// be lost and regained without an election.
    fn quorum(&self) -> Value {
        let staleness = self.readiness.staleness();
        let outages: Vec<Value> = self.readiness.outages().iter()
            .map(|outage| json!({"agoMs": millis(outage.end.elapsed()), "durationMs": millis(outage.end - outage.start)}))
            .collect();
        json!({
            "confirmed": staleness.is_some_and(|age| age < OUTAGE_AFTER),
            "confirmedAgoMs": staleness.map(millis),
            "outages": outages,
        })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// What members say of themselves is missing for those that are silent.
fn document(
    status: &Status,
    leadership: Leadership,
    told: &BTreeMap<MasterId, Description>,
    changes: &[LeaderChange],
    write_gaps: &BTreeMap<Term, Duration>,
) -> LeadershipReport {
    let masters: Vec<Value> = status
        .members
        .iter()
        .map(|member| {
            let leads = leadership.leader == Some(member.member.id);
            let role = if leads {
                "leader"
            } else if member.member.role == MemberRole::Witness {
                "witness"
            } else if member.voter {
                "follower"
            } else {
                "learner"
            };
            let told = told.get(&member.member.id);
            json!({
                "id": member.member.id.0,
                "name": member.member.name,
                "zone": member.member.zone,
                "role": role,
                "voter": member.voter,
                "connected": member.connected,
                "lag": member.lag,
                "syncMs": told.and_then(|told| told.sync).map(|sync| sync.mean.as_secs_f64() * 1e3),
                "diskFreeBytes": told.map(|told| told.disk_free),
                "version": told.map(|told| &told.version),
            })
        })
        .collect();
    let changes: Vec<Value> = changes
        .iter()
        .map(|change| {
            json!({
                "agoMs": millis(change.age),
                "term": change.term.0,
                "leader": name_of(status, change.leader),
                "previous": change.previous.map(|id| name_of(status, id)),
                "withoutLeaderMs": millis(change.without),
                "writeGapMs": write_gaps.get(&change.term).copied().map(millis),
            })
        })
        .collect();
    let (answered_by, leader) = (name_of(status, status.id), leadership.leader.map(|id| name_of(status, id)));
    LeadershipReport { answered_by, term: leadership.term.0, leader, masters, changes, quorum: None }
}

/// Records an Event for each new leader.
pub struct LeaderEvents {
    store: RaftStore,
    readiness: Arc<Readiness>,
    /// A leader that regains its quorum runs its controllers again in the same term.
    last_term: AtomicU64,
}

impl LeaderEvents {
    /// `readiness` tells of a stall of writes whether this master saw only its end.
    pub fn new(store: RaftStore, readiness: Arc<Readiness>) -> Self {
        Self { store, readiness, last_term: AtomicU64::new(0) }
    }
}

#[async_trait]
impl Duty for LeaderEvents {
    fn name(&self) -> &'static str {
        "leader-events"
    }

    async fn run(&self, context: DutyContext) {
        let term = context.token.term();
        let is_new = self.last_term.swap(term.0, Ordering::Relaxed) != term.0;
        if is_new && let Some(note) = election(&self.store, &self.readiness, term) {
            record_event(&context, "barque", note).await;
        }
        context.token.revoked().await;
    }
}

/// How this master came to lead in a term.
pub(crate) fn election(store: &RaftStore, readiness: &Readiness, term: Term) -> Option<EventNote> {
    let change =
        store.leader_changes().into_iter().rfind(|change| change.leader == store.id() && change.term == term)?;
    // A gap counts from the former leader's last message, which that also sends without a quorum.
    let is_whole = |gap: &Duration| {
        let start = Instant::now().checked_sub(change.age + *gap);
        start.is_some_and(|start| readiness.had_quorum_until(start))
    };
    let mut event = note(&store.status(), &change, store.write_gaps().get(&term).copied().filter(is_whole));
    if let Some(reason) = store.transfer_reason(term) {
        event.message.push_str(&format!("; the former leader resigned because {reason}"));
    }
    Some(event)
}

fn note(status: &Status, change: &LeaderChange, write_gap: Option<Duration>) -> EventNote {
    let name = name_of(status, change.leader);
    let term = change.term;
    let mut message = format!("{name} leads in term {term}");
    if let Some(previous) = change.previous {
        message.push_str(&format!(
            ", after {}; it knew no leader for {} ms",
            name_of(status, previous),
            change.without.as_millis()
        ));
    }
    if let Some(gap) = write_gap {
        message.push_str(&format!("; writes stalled for {} ms", gap.as_millis()));
    }
    EventNote {
        resource: "leases.coordination.k8s.io",
        object: ObjectName::new("kube-system", LEADER_LEASE),
        uid: String::new(),
        kind: EventType::Normal,
        reason: "LeaderElection",
        message,
        field_path: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use barque_raft::{Digest, Measured, MemberStatus, Role};
    use barque_raft_model::options::Member;
    use barque_store::Revision;

    use super::*;

    fn status() -> Status {
        let member = |id: u64, connected| MemberStatus {
            member: Member { id: MasterId(id), name: format!("m{id}"), ..Member::default() },
            voter: id != 3,
            connected,
            lag: Some(0),
        };
        Status {
            id: MasterId(1),
            role: Role::Follower,
            term: Term(7),
            leader: Some(MasterId(2)),
            members: vec![member(1, true), member(2, true), member(3, false)],
            last_log_index: None,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            revision: Revision(0),
            digest: Digest::default(),
            diverged: false,
            disk_full: false,
            failure: None,
        }
    }

    fn change(leader: u64, previous: Option<u64>) -> LeaderChange {
        LeaderChange {
            age: Duration::from_secs(2),
            term: Term(7),
            leader: MasterId(leader),
            previous: previous.map(MasterId),
            without: Duration::from_millis(120),
        }
    }

    #[test]
    fn the_page_names_masters_and_changes() {
        let leadership = Leadership { term: Term(7), leader: Some(MasterId(2)), established: false };
        let gaps = BTreeMap::from([(Term(7), Duration::from_millis(470))]);
        let page =
            json!(document(&status(), leadership, &BTreeMap::new(), &[change(9, None), change(2, Some(9))], &gaps));
        assert_eq!(page["answeredBy"], "m1");
        assert_eq!(page["leader"], "m2");
        let roles: Vec<_> = page["masters"].as_array().unwrap().iter().map(|m| m["role"].as_str().unwrap()).collect();
        assert_eq!(roles, ["follower", "leader", "learner"]);
        assert_eq!(page["changes"][0]["leader"], "9", "a master that is no member any more");
        assert_eq!(
            page["changes"][1],
            json!({"agoMs": 2000, "term": 7, "leader": "m2", "previous": "9", "withoutLeaderMs": 120, "writeGapMs": 470})
        );
    }

    /// Keeps out cards whose rows stay empty, and witnesses that pass for followers.
    #[test]
    fn the_page_says_how_members_are() {
        let mut status = status();
        "east".clone_into(&mut status.members[0].member.zone);
        status.members[1].member.role = MemberRole::Witness;
        let sync = Measured { last: Duration::ZERO, mean: Duration::from_micros(2_500), age: Duration::ZERO };
        let told =
            Description { disk_free: 7 << 30, version: "1.2.3".to_owned(), sync: Some(sync), ..Description::default() };
        let page =
            document(&status, Leadership::default(), &BTreeMap::from([(MasterId(1), told)]), &[], &BTreeMap::new());
        let (first, second) = (&page.masters[0], &page.masters[1]);
        assert_eq!(
            (&first["zone"], &first["version"], &first["syncMs"]),
            (&json!("east"), &json!("1.2.3"), &json!(2.5))
        );
        assert_eq!((&first["diskFreeBytes"], &first["role"]), (&json!(7_u64 << 30), &json!("follower")));
        assert_eq!(
            (&second["role"], &second["voter"], &second["version"]),
            (&json!("witness"), &json!(true), &Value::Null)
        );
    }

    #[test]
    fn events_say_after_whom_and_how_long_it_took() {
        assert_eq!(note(&status(), &change(1, None), None).message, "m1 leads in term 7");
        let message = note(&status(), &change(1, Some(2)), Some(Duration::from_millis(470))).message;
        assert_eq!(message, "m1 leads in term 7, after m2; it knew no leader for 120 ms; writes stalled for 470 ms");
    }
}
