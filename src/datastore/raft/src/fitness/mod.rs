//! The one verdict on a master's fitness, from its log, its disk and its links. Each master judges itself, and
//! sends the verdict with its description. Readiness, metrics, the status, restarts and leader placement use it.

pub(crate) mod contact;
pub(crate) mod cpu;
pub(crate) mod disks;
pub(crate) mod pressure;
pub(crate) mod survey;
#[cfg(test)]
mod tests;
pub(crate) mod verdict;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use barque_raft_model::majority;
use barque_store::MasterId;
use tokio::time::{Instant, sleep};
use tonic::metadata::MetadataMap;

use self::cpu::CpuTime;
use self::disks::{Disks, MAX_WRITE};
use self::pressure::Pressure;
use self::survey::Survey;
use self::verdict::{Signs, Unfit};
use crate::store::Core;
use crate::store::beginning::Stage;
use crate::store::describe::Description;
use crate::store::relayed::Report;
use crate::store::status::MemberStatus;

/// The header of a description that holds the verdict.
const HEADER: &str = "barque-unfit";
/// Between two requests for the members' synced indexes.
const SYNC_POLL: Duration = Duration::from_millis(50);

/// A peer's verdict, from the headers of its description.
pub(crate) fn of_peer(headers: &MetadataMap) -> Option<Unfit> {
    Unfit::from_json(headers.get(HEADER)?.as_bytes())
}

fn lacks_data(stage: Stage) -> Option<Unfit> {
    matches!(stage, Stage::Blank | Stage::Incomplete).then_some(Unfit::NoData)
}

impl Core {
    /// Why this master is unfit; `None` if it is fit.
    pub(crate) fn unfit(&self) -> Option<Unfit> {
        let defect = lacks_data(self.beginning.stage())
            .or_else(|| self.doubt().map(|_| Unfit::Untrusted))
            .or(self.disk.is_exhausted().then_some(Unfit::DiskFull))
            .or(self.log.has_failed().then_some(Unfit::DiskFailed))
            .or_else(|| self.disks().is_stalled().then_some(Unfit::DiskStalled));
        let (silence, reads_failing) = {
            let (contact, now) = (self.contact.lock(), Instant::now());
            (contact.silence(now), contact.reads_failing(now))
        };
        Signs { defect, silence, reads_failing }.verdict(self.timeouts().leader_change())
    }

    /// The same for any member, as it last reported.
    pub(crate) fn verdict_on(&self, id: MasterId) -> Option<Unfit> {
        if id == self.id { self.unfit() } else { self.observed.unfit(id) }
    }

    pub(crate) fn disks(&self) -> Disks {
        let voters = self.voters();
        Disks {
            writing_for: self.log.writing_for(),
            sync: self.log.sync_time().unwrap_or_default(),
            peers: voters.iter().filter_map(|id| self.observed.disk(*id)).collect(),
            quorum: majority(voters.len()),
        }
    }

    pub(crate) fn is_short_of_cpu(&self) -> bool {
        self.cpu.lock().is_short(Instant::now())
    }

    /// For any member, as it last reported.
    pub(crate) fn cpu_time_of(&self, id: MasterId) -> CpuTime {
        if id == self.id { self.cpu.lock().time(Instant::now()) } else { self.observed.cpu_time(id) }
    }

    pub(crate) fn send_verdict(&self, headers: &mut MetadataMap) {
        Pressure { peak_sync: self.log.peak_sync(), short_of_cpu: self.is_short_of_cpu() }.write(headers);
        headers.insert(HEADER, serde_json::json!(self.unfit()).to_string().parse().expect("the names are ASCII"));
    }

    /// From what the members reported within the last seconds.
    pub(crate) fn recent_survey(&self) -> Survey {
        let mut descriptions = self.observed.fresh();
        let own = self.describe();
        descriptions.retain(|id, _| own.reaches.contains(id));
        descriptions.insert(self.id, own);
        self.survey_of(descriptions)
    }

    /// Asks all members.
    pub(crate) async fn survey(&self) -> Survey {
        let responses = self.describe_all().await;
        self.survey_of(responses.into_iter().filter_map(|(id, it)| Some((id, it?))).collect())
    }

    /// A survey in which a voter is fit only once it has synced all that was committed at the call.
    pub(crate) async fn synced_survey(&self) -> Survey {
        let committed = self.describe().next_committed_index;
        let deadline = Instant::now() + self.timeouts().durable(MAX_WRITE);
        loop {
            let mut survey = self.survey().await;
            let synced = |id: &MasterId| survey.descriptions.values().filter_map(|it| it.acknowledged.get(id)).max();
            let fit = survey.fit_members().into_iter().filter(|it| it.voter && it.connected).map(|it| it.member.id);
            let late: Vec<MasterId> = fit.filter(|id| synced(id) < Some(&committed)).collect();
            if late.is_empty() || Instant::now() >= deadline {
                survey.verdicts.extend(late.into_iter().map(|id| (id, Unfit::DiskStalled)));
                return survey;
            }
            sleep(SYNC_POLL).await;
        }
    }

    /// See [`RaftStore::serving_members`](crate::RaftStore::serving_members).
    pub(crate) fn serving_members(&self) -> Vec<MemberStatus> {
        let survey = self.recent_survey();
        let mut members = survey.members.clone();
        for it in &mut members {
            it.connected &= !(survey.verdicts.contains_key(&it.member.id) && survey.may_serve_without(it.member.id));
        }
        members
    }

    /// Adds what others have passed on about the members that this master cannot call.
    fn survey_of(&self, mut descriptions: BTreeMap<MasterId, Description>) -> Survey {
        let mut verdicts: BTreeMap<_, _> =
            descriptions.keys().filter_map(|id| Some((*id, self.verdict_on(*id)?))).collect();
        let is_short = |id: &MasterId| matches!(self.cpu_time_of(*id), CpuTime::Short | CpuTime::Limited);
        let short_of_cpu = descriptions.keys().copied().filter(is_short).collect();
        for Report { description, unfit, .. } in self.relayed_reports() {
            if let Entry::Vacant(entry) = descriptions.entry(description.id) {
                verdicts.extend(unfit.map(|why| (description.id, why)));
                entry.insert(description);
            }
        }
        Survey { members: self.status().members, descriptions, verdicts, short_of_cpu }
    }
}
