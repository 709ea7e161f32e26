//! What a leader does for its group by itself: it completes what an earlier one
//! left half done, makes voters of members that have caught up, keeps the
//! records of members, and hands over to a master that should rather lead. And
//! what each master does: it sees to it that the membership describes it
//! rightly.

use std::sync::Arc;
use std::time::Duration;

use barque_raft_model::options::Member;
use barque_store::Term;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::store::Core;
use crate::store::administer::Order;
use crate::store::beginning::Stage;
use crate::store::placer::Placer;
use crate::store::register::rows;
use crate::store::status::MemberStatus;

/// How often a leader looks.
const PERIOD: Duration = Duration::from_millis(250);
/// How often a witness looks while it leads, which shall not be for long.
const WITNESS_PERIOD: Duration = Duration::from_millis(25);
/// How often the records of members are looked at.
const REGISTER_PERIOD: Duration = Duration::from_secs(2);
/// How often a leader of a group below its own feature level looks whether all
/// others are new enough.
const LEVEL_PERIOD: Duration = Duration::from_millis(500);
/// Between two attempts to correct the own entry.
const ENTRY_PERIOD: Duration = Duration::from_secs(2);
/// For one change.
const WAIT: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub(crate) async fn run(core: Arc<Core>) {
    let witness = core.own.witness;
    let (mut tick, mut changes) = (core.schedule.every(PERIOD), core.leadership.subscribe());
    let mut entry_due = Instant::now();
    let mut register_due = Instant::now();
    let mut level_due = Instant::now();
    let mut leads: Option<(Term, Placer)> = None;
    loop {
        tokio::select! {
            biased;
            () = tick.tick() => {}
            () = core.schedule.tick(WITNESS_PERIOD), if witness && leads.is_some() => {}
            Ok(()) = changes.changed(), if witness => {}
        }
        if Instant::now() >= entry_due
            && let Some(order) = core.correction()
        {
            entry_due = Instant::now() + ENTRY_PERIOD;
            if let Err(error) = core.administer(order, WAIT).await {
                debug!(%error, "this master's membership record is not up to date yet");
            }
        }
        let leadership = *core.leadership.borrow();
        if leadership.leader != Some(core.id) || !leadership.established {
            leads = None;
            continue;
        }
        leads.take_if(|(term, _)| *term != leadership.term);
        let (_, placer) = leads.get_or_insert_with(|| (leadership.term, Placer::new()));
        if !witness {
            let idle = core.turns.try_lock().is_ok();
            if idle {
                core.complete_removals().await;
            }
            if idle
                && core.is_joint()
                && let Err(error) = core.finish_change().await
            {
                debug!(%error, "a previous membership change is still in progress");
            }
            core.welcome_blank().await;
            // A planned learner may hold another cluster's data, and needs the id to tell.
            if core.ensure_bootstrap_id(leadership.term).await {
                core.add_planned().await;
            }
            core.promote_next().await;
            if Instant::now() >= register_due {
                register_due = Instant::now() + REGISTER_PERIOD;
                if let Err(error) = core.keep_register(leadership.term, WAIT).await {
                    debug!(%error, "cannot update the member records yet");
                }
            }
            if Instant::now() >= level_due {
                level_due = Instant::now() + LEVEL_PERIOD;
                if let Err(error) = core.raise_level(leadership.term, WAIT).await {
                    debug!(%error, "the feature level could not be raised yet");
                }
            }
        }
        placer.place(&core).await;
    }
}

impl Core {
    /// Lets masters in that have no data.
    async fn welcome_blank(self: &Arc<Self>) {
        let blank = self.observed.fresh().into_iter().find(|(_, told)| told.stage == Stage::Blank);
        if let Some((id, _)) = blank {
            self.welcome(id).await;
        }
    }

    /// Removes members whose removal an earlier leader began.
    async fn complete_removals(self: &Arc<Self>) {
        for id in self.leaving() {
            match self.administer(Order::Remove { id, force: false }, WAIT).await {
                Ok(()) => info!(%id, "completed a member removal started by a previous leader"),
                Err(error) => debug!(%id, %error, "cannot yet complete a member removal started by a previous leader"),
            }
        }
    }

    /// The order that lets the membership say what this master's configuration says
    /// of it; `None` if it does, or does not name this master yet. Until then
    /// commands do not know where a new member serves clients.
    fn correction(&self) -> Option<Order> {
        let entry = self.membership_node(self.id)?;
        let own = &self.own;
        let same = |wanted: &Option<String>, found: &str| wanted.as_ref().is_none_or(|wanted| wanted == found);
        if own.zone == entry.zone && same(&own.address, &entry.address) && same(&own.url, &entry.url) {
            return None;
        }
        let (zone, address, url) = (own.zone.clone(), own.address.clone(), own.url.clone());
        Some(Order::Describe { id: self.id, zone, address, url })
    }

    /// Adds members without a vote that the cluster was founded with.
    async fn add_planned(self: &Arc<Self>) {
        let planned: Vec<Member> = self.planned.lock().clone();
        if planned.is_empty() {
            return;
        }
        let (status, rows) = match rows(&self.view.snapshot()) {
            Ok(rows) => (self.status(), rows),
            Err(error) => return warn!(%error, "members cannot be added"),
        };
        for member in planned {
            let known =
                status.members.iter().any(|m| m.member.id == member.id) || rows.iter().any(|row| row.id == member.id);
            if known {
                self.planned.lock().retain(|other| other.id != member.id);
            } else if let Err(error) = self.administer(Order::Add(member.clone()), WAIT).await {
                warn!(member = member.name, %error, "a member could not be added yet");
            }
        }
    }

    /// Gives one member its vote, if it is ready for it.
    async fn promote_next(self: &Arc<Self>) {
        let leaving = self.leaving();
        let mut waiting = self.status().members;
        waiting.retain(|m| !m.voter && m.member.role.votes() && !leaving.contains(&m.member.id));
        for MemberStatus { member, .. } in waiting {
            match self.promotion_obstacle(member.id).await {
                Ok(None) => {}
                Ok(Some(_)) | Err(_) => continue,
            }
            match self.administer(Order::Promote { id: member.id }, WAIT).await {
                Ok(()) => info!(member = member.name, "promoted a learner to voter"),
                Err(error) => debug!(member = member.name, %error, "cannot promote a learner yet"),
            }
            return;
        }
    }
}
