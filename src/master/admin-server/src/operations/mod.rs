//! The record of the cluster's operations. Each asks here before it begins, and reports its progress.

pub(crate) mod ca_record;
mod list;
mod rules;

use barque_admin::operations::{Kind, Operation};
use barque_api::world::{World, format_time};
use barque_api::{Reason, StatusError};
use barque_master_core::records;
use barque_pki::certificates::Certificates;
use barque_pki::inspect;
use barque_raft::RaftStore;
use barque_settings_rollout::versions;
use barque_store::tables::DecodeError;
use barque_store::{Event, EventKind, Op, Precondition, Revision, Snapshot, Store};
use tracing::info;

use self::list::{ENTRIES, Entry, Unfinished};

const MAX_TEXT_CHARS: usize = 300;

fn bounded(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(MAX_TEXT_CHARS).collect()
}

fn contended() -> StatusError {
    StatusError::new(Reason::TooManyRequests, "another operation changed at the same time")
}

/// A line for the timeline about a change of the record; `None` for mere progress.
pub(crate) fn describe(event: &Event) -> Result<Option<String>, DecodeError> {
    let running = event.previous.as_deref().map(|old| ENTRIES.decode(old)).transpose()?.filter(|old| !old.is_cancelled);
    let Entry { kind, subject, user, requested_at, progress, is_cancelled, rollback, .. } =
        ENTRIES.decode(&event.record)?;
    let what = match kind {
        Kind::Replacement => format!("{kind} of {subject}"),
        Kind::CaRotation if !is_cancelled => format!("{kind} step"),
        _ => kind.to_string(),
    };
    Ok(match running {
        None => (!is_cancelled).then(|| format!("{what} begun by {user}: {progress}")),
        Some(_) if is_cancelled => Some(format!("{what} cancelled by {user}")),
        Some(_) if event.kind == EventKind::Deleted => Some(format!("{what} by {user} ended")),
        Some(old) if rollback.is_some() && old.rollback != rollback => rollback,
        Some(old) => (old.requested_at != requested_at).then(|| format!("{what} resumed by {user}: {progress}")),
    })
}

/// See the module. Callers have passed a read barrier before they ask for a change.
#[derive(Clone)]
pub struct Operations {
    store: RaftStore,
    world: World,
    /// Absent without the CA's key: an operator's own PKI may have several CAs for good.
    certificates: Option<Certificates>,
}

impl Operations {
    /// `certificates` are this master's, if it can rotate the CA.
    pub fn new(store: RaftStore, world: World, certificates: Option<Certificates>) -> Self {
        Self { store, world, certificates }
    }

    fn unfinished(&self, snapshot: &Snapshot) -> Result<Vec<Unfinished>, DecodeError> {
        let cas = self.certificates.as_ref().map_or(1, |own| inspect::all(&own.authorities()).len());
        list::unfinished(snapshot, &self.store.status().members, cas)
    }

    pub(crate) fn list(&self) -> Result<Vec<Operation>, DecodeError> {
        Ok(self.unfinished(&self.store.view().snapshot())?.into_iter().map(|it| it.operation).collect())
    }

    pub(crate) fn is_listed(&self, kind: Kind, subject: &str) -> bool {
        !matches!(ENTRIES.get(&self.store.view().snapshot(), &Entry::name(kind, subject)), Ok(None))
    }

    fn entry(snapshot: &Snapshot, kind: Kind) -> Result<Option<Entry>, DecodeError> {
        ENTRIES.get(snapshot, &Entry::name(kind, ""))
    }

    /// Fails if an operation of this kind may not begin: with 429 if it only has to wait. The transaction that
    /// begins it needs the returned preconditions. One that is under way may always be resumed.
    pub(crate) fn admit(&self, snapshot: &Snapshot, kind: Kind) -> Result<Vec<Precondition>, StatusError> {
        if Self::entry(snapshot, kind)?.is_some_and(|entry| !entry.is_cancelled) {
            return Ok(Vec::new());
        }
        let blockers = rules::blockers(kind);
        let mut all = self.unfinished(snapshot)?;
        all.retain(|it| it.excludes_others && blockers.contains(&it.operation.kind));
        if let Some(Unfinished { operation, .. }) = all.iter().min_by_key(|it| rules::ends_by_itself(it.operation.kind))
        {
            let reason = if rules::ends_by_itself(operation.kind) { Reason::TooManyRequests } else { Reason::Conflict };
            return Err(StatusError::new(reason, format!("{operation}; {}", operation.remedy())));
        }
        let mut unchanged: Vec<_> =
            blockers.iter().map(|it| ENTRIES.unchanged(snapshot, &Entry::name(*it, ""))).collect();
        if blockers.contains(&Kind::Settings) {
            unchanged.extend(versions::is_latest(snapshot)?);
        }
        Ok(unchanged)
    }

    async fn commit(&self, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Result<(), StatusError> {
        let committed = records::commit(&self.store, &self.world, preconditions, ops).await;
        let committed = committed.map_err(|error| barque_pipeline::pipeline::store_error(&error))?;
        if committed { Ok(()) } else { Err(contended()) }
    }

    /// Begins or resumes an operation that a command drives, in one transaction with `ops`.
    pub(crate) async fn begin(
        &self,
        kind: Kind,
        subject: &str,
        user: &str,
        progress: &str,
        mut ops: Vec<Op>,
    ) -> Result<(), StatusError> {
        let preconditions = self.admit(&self.store.view().snapshot(), kind)?;
        ops.push(self.put(kind, subject, user, progress));
        self.commit(preconditions, ops).await?;
        info!(%kind, subject = bounded(subject), user, "an operation has begun");
        Ok(())
    }

    /// Records one that is under way already, whatever else is.
    pub(crate) async fn adopt(&self, kind: Kind, subject: &str, user: &str, progress: &str) -> Result<(), StatusError> {
        self.commit(Vec::new(), vec![self.put(kind, subject, user, progress)]).await
    }

    fn put(&self, kind: Kind, subject: &str, user: &str, progress: &str) -> Op {
        let entry = Entry {
            kind,
            subject: bounded(subject),
            user: bounded(user),
            requested_at: self.store.view().snapshot().revision().0,
            updated: format_time(self.world.now()),
            progress: bounded(progress),
            is_cancelled: false,
            rollback: None,
        };
        ENTRIES.put(&Entry::name(kind, subject), &entry)
    }

    /// Fails if the operation has been cancelled. Returns when it was asked for, if it has a record.
    pub(crate) fn check(&self, kind: Kind) -> Result<Option<Revision>, StatusError> {
        match Self::entry(&self.store.view().snapshot(), kind)? {
            Some(Entry { is_cancelled: true, user, .. }) => {
                Err(StatusError::new(Reason::Conflict, format!("this operation was cancelled by {user}")))
            }
            entry => Ok(entry.map(|entry| Revision(entry.requested_at))),
        }
    }

    /// Records how far it is. Progress that is lost in a race is reported again by the next step.
    pub(crate) async fn report(&self, kind: Kind, progress: &str) {
        let (snapshot, progress, name) = (self.store.view().snapshot(), bounded(progress), Entry::name(kind, ""));
        if let Ok(Some(entry)) = Self::entry(&snapshot, kind)
            && !entry.is_cancelled
            && entry.progress != progress
        {
            let entry = Entry { progress, updated: format_time(self.world.now()), ..entry };
            let _ = self.commit(vec![ENTRIES.unchanged(&snapshot, &name)], vec![ENTRIES.put(&name, &entry)]).await;
        }
    }

    /// Records that a service has returned to its old binary, if the upgrade has a record.
    pub(crate) async fn report_rollback(&self, text: &str) -> Result<(), StatusError> {
        let (snapshot, name) = (self.store.view().snapshot(), Entry::name(Kind::Upgrade, ""));
        let Some(entry) = Self::entry(&snapshot, Kind::Upgrade)? else { return Ok(()) };
        let entry = Entry { rollback: Some(bounded(text)), ..entry };
        self.commit(vec![ENTRIES.unchanged(&snapshot, &name)], vec![ENTRIES.put(&name, &entry)]).await
    }

    /// Ends it, in one transaction with `ops`.
    pub(crate) async fn end(&self, kind: Kind, subject: &str, mut ops: Vec<Op>) -> Result<(), StatusError> {
        ops.push(ENTRIES.delete(&Entry::name(kind, subject)));
        self.commit(Vec::new(), ops).await
    }

    /// Cancels those of a kind, in one transaction with `ops`.
    pub(crate) async fn cancel(
        &self,
        kind: Kind,
        user: &str,
        preconditions: Vec<Precondition>,
        mut ops: Vec<Op>,
    ) -> Result<(), StatusError> {
        for (name, entry) in ENTRIES.all(&self.store.view().snapshot())?.into_iter().filter(|(_, it)| it.kind == kind) {
            ops.push(ENTRIES.put(name, &Entry { is_cancelled: true, user: bounded(user), ..entry }));
            // Its command does not come back. The timeline reads from the history who cancelled it.
            ops.extend((kind == Kind::Replacement).then(|| ENTRIES.delete(name)));
        }
        self.commit(preconditions, ops).await?;
        info!(%kind, user, "an operation was cancelled");
        Ok(())
    }
}
