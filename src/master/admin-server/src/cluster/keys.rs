//! Rotating the keys of what masters store. A master reads its file of keys
//! when it starts, and encrypts anew whatever is not under the first one. So it
//! is given other keys and restarts, one master after another: first all get to
//! know the new key, then all write with it, and at last the former ones leave
//! the files.
//!
//! Each request takes one step, which follows from what the masters have. Only
//! the name of the new key is stored: whoever is asked next goes on with it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use barque_admin::messages::{KeyCommand as Order, KeyState as Held, Rotation};
use barque_admin::operations::Kind;
use barque_admin::routes::{RotateKeys, RotateOwnKeys};
use barque_api::{Reason, StatusError, hex};
use barque_master_core::restart_lock;
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_process::errors::chain;
use barque_process::files::{self, FileError};
use barque_process::run::{Run, RunError};
use barque_raft::MemberStatus;
use barque_raft_model::options::Member;
use barque_raft_model::vault::KeyRing;
use barque_store::Store;
use barque_store::tables::{Table, registry};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tracing::{debug, info};

use super::ClusterPaths;
use super::orders::{finished, progress, refused};

const ROTATIONS: Table<Stored> = Table::new(registry::KEY_ROTATIONS);
const CURRENT: &str = "current";
/// Log entries that a master may lack when the next one restarts.
const NEAR: u64 = 1_000;
/// Former keys that are kept: as many as one file may have.
const MAX_FORMER: usize = 32;
const LOCK_PURPOSE: &str = "key rotation";
/// How long an interrupted rotation keeps others from restarting a master.
const LOCK_TTL: Duration = Duration::from_mins(2);
const CHECK_TIMEOUT: Duration = Duration::from_mins(1);

/// The keys of a file, as [`KeyRing::parse`] finds them.
pub(super) fn lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(ToOwned::to_owned).collect()
}

/// A name for a key that does not give it away.
fn name_of(key: &str) -> String {
    hex::encode(&Sha256::digest(key)[..4])
}

/// Who is told what next, so that in the end all have the new key and no other.
fn next(all: &[Held], new: &str, keep_former: bool) -> Option<(usize, Order)> {
    let ring = |first: &str| {
        let mut keys = vec![first.to_owned()];
        for key in all.iter().flat_map(|held| &held.file) {
            if !keys.contains(key) {
                keys.push(key.clone());
            }
        }
        keys
    };
    let writes_with_new = |held: &Held| held.uses.first().is_some_and(|first| first == new);
    if let Some(late) = all.iter().position(|held| !writes_with_new(held)) {
        // Snapshots go from master to master as they are stored: nobody may write
        // with a key that somebody does not know.
        let every = ring(new);
        let ignorant = all.iter().position(|held| every.iter().any(|key| !held.uses.contains(key)));
        let (at, keys) = match ignorant {
            Some(at) => (at, ring(all[at].uses.first().map_or(new, String::as_str))),
            None => (late, every),
        };
        return Some((at, Order { keys, restart: true }));
    }
    let only = vec![new.to_owned()];
    let late = all.iter().position(|held| held.file != only).filter(|_| !keep_former)?;
    Some((late, Order { keys: only, restart: false }))
}

/// Replaces a file of keys. Those that go are kept in a file beside it: earlier
/// backups need them.
fn keep(path: &Path, keys: &[String]) -> Result<(), FileError> {
    let text = |keys: &[String]| format!("{}\n", keys.join("\n"));
    let mut former = lines(&files::read_text(path)?);
    former.retain(|key| !keys.contains(key));
    if !former.is_empty() {
        let beside = path.with_extension("keys.former");
        let earlier = if beside.exists() { lines(&files::read_text(&beside)?) } else { Vec::new() };
        let earlier: Vec<String> = earlier.into_iter().filter(|key| !former.contains(key)).collect();
        former.extend(earlier);
        former.truncate(MAX_FORMER);
        files::write_secret(&beside, text(&former).as_bytes())?;
    }
    files::write_secret(path, text(keys).as_bytes())
}

/// Whether this master would start again as it was started; if not, why.
async fn would_start() -> Result<(), String> {
    let checking = async {
        let mut command = Command::new(barque_process::program::path()?);
        command.args(std::env::args_os().skip(1)).arg("--check");
        Run::new(&mut command, CHECK_TIMEOUT).output().await
    };
    match checking.await {
        Ok(_) => Ok(()),
        Err(RunError::Failed { stderr, .. }) => Err(format!("it would not start again: {stderr}")),
        Err(error) => Err(format!("cannot validate its configuration: {error}")),
    }
}

#[derive(Serialize, Deserialize)]
struct Stored {
    /// The name of the new key.
    key: String,
}

impl ClusterPaths {
    /// Takes the next step; begins a rotation only if it shall. Members may be
    /// left out: then the former keys stay in the files.
    pub(super) async fn rotate_keys(&self, user: &User, request: RotateKeys) -> Result<Rotation, StatusError> {
        let step = self.key_step(user, request).await?;
        if !step.done {
            self.operations.report(Kind::KeyRotation, &step.progress).await;
        }
        Ok(step)
    }

    /// Every key that is in use is in every file, so a rotation can stop anywhere.
    pub(super) async fn cancel_key_rotation(&self, user: &User) -> Result<&'static str, StatusError> {
        self.operations.cancel(Kind::KeyRotation, &user.name, Vec::new(), vec![ROTATIONS.delete(CURRENT)]).await?;
        for member in self.store.status().members.iter().filter(|it| it.connected) {
            self.release_restart_lock(&member.member).await;
        }
        Ok("the rotation is cancelled. The masters keep both keys, and some data may still be under the former one")
    }

    async fn key_step(&self, user: &User, request: RotateKeys) -> Result<Rotation, StatusError> {
        let RotateKeys { begin, without } = request;
        let without: Vec<&str> = without.split(',').filter(|name| !name.is_empty()).collect();
        self.barrier().await?;
        if begin {
            self.operations.admit(&self.store.view().snapshot(), Kind::KeyRotation)?;
        } else {
            self.operations.check(Kind::KeyRotation)?;
        }
        let left_out = without.iter().map(|name| self.find(name).map(|status| status.member));
        let mut left_out = left_out.collect::<Result<Vec<Member>, _>>()?;
        if left_out.iter().any(|member| member.id == self.store.id()) {
            return Err(refused(format!("{} is reachable: it cannot be skipped", self.config.name)));
        }
        let overview = self.overview().await;
        let status = self.store.status();
        let mut members = status.members;
        members.retain(|status| left_out.iter().all(|member| member.id != status.member.id));
        // Witnesses have keys of their own in any case.
        left_out.retain(|member| member.role != MemberRole::Witness);
        let is_well = |status: &MemberStatus| {
            let view = overview.members.iter().find(|view| view.id == status.member.id.0);
            let is_near = view.is_some_and(|view| view.reachable && view.lag.is_some_and(|lag| lag <= NEAR));
            is_near && (status.voter || !status.member.role.votes())
        };
        let missing: Vec<&str> =
            members.iter().filter(|status| !is_well(status)).map(|status| status.member.name.as_str()).collect();
        if !missing.is_empty() {
            let who = missing.join(",");
            if !begin {
                return progress(format!("waiting for {who}"));
            }
            return Err(refused(format!(
                "{who} cannot be reached or is not up to date, and all masters restart one after another: \
                 wait for it, or leave it out (--skip {who})"
            )));
        }

        let (witnesses, mut masters): (Vec<Member>, Vec<Member>) =
            members.into_iter().map(|status| status.member).partition(|member| member.role == MemberRole::Witness);
        // The leader last: then it hands over once.
        masters.sort_by_key(|member| Some(member.id) == status.leader);
        let mut all = Vec::new();
        for master in &masters {
            match self.tell(master, &Order::default()).await {
                Ok(held) if held.uses.is_empty() => {
                    let text = format!("{} does not encrypt what it stores: set storage.encryptionKeys", master.name);
                    return Err(refused(text));
                }
                Ok(held) if held.restarts => return progress(format!("waiting for {}", master.name)),
                Ok(held) => all.push(held),
                // It has just started.
                Err(error) if error.reason == Reason::ServiceUnavailable && !begin => {
                    return progress(format!("waiting for {}", master.name));
                }
                Err(error) => return Err(error),
            }
        }

        for master in &masters {
            self.release_restart_lock(master).await;
        }

        if begin {
            self.operations.begin(Kind::KeyRotation, "", &user.name, "making a new key", Vec::new()).await?;
        }
        let known = ROTATIONS.get(&self.store.view().snapshot(), CURRENT)?.map(|stored| stored.key);
        let new = all.iter().flat_map(|held| &held.file).find(|key| Some(name_of(key)) == known).cloned();
        let told = match &new {
            Some(new) => next(&all, new, !left_out.is_empty()),
            None if begin || known.is_some() => return self.make_key().await,
            // The answer to the last step was lost.
            None => None,
        };
        let Some((at, order)) = told else {
            let record = left_out.is_empty().then(|| ROTATIONS.delete(CURRENT));
            self.operations.end(Kind::KeyRotation, "", record.into_iter().collect()).await?;
            return Ok(done(&left_out, &witnesses));
        };
        self.take_key_step(&masters[at], &order, new.as_ref(), !without.is_empty()).await
    }

    async fn take_key_step(
        &self,
        master: &Member,
        order: &Order,
        new: Option<&String>,
        skips_members: bool,
    ) -> Result<Rotation, StatusError> {
        if order.restart {
            let (store, world) = (&self.store, &self.world);
            let locked = if skips_members {
                // Whoever skips a member accepts a pause of the API.
                restart_lock::acquire_without_quorum_check(store, world, master.id, LOCK_PURPOSE, LOCK_TTL).await
            } else {
                let requested_at = self.operations.check(Kind::KeyRotation)?;
                restart_lock::acquire(store, world, master.id, LOCK_PURPOSE, LOCK_TTL, requested_at).await
            };
            if let Err(blocked) = locked {
                return progress(format!("waiting: {blocked}"));
            }
        }
        if let Err(error) = self.tell(master, order).await {
            if error.reason == Reason::Conflict {
                self.release_restart_lock(master).await;
            }
            return Err(error);
        }
        let name = &master.name;
        progress(match (order.restart, order.keys.first() == new) {
            (true, false) => format!("{name} restarts to load the new key"),
            (true, true) => format!("{name} restarts, and encrypts everything with the new key"),
            (false, _) => format!("{name} drops the former key"),
        })
    }

    /// If that fails, the next step tries again, or the lock expires.
    async fn release_restart_lock(&self, master: &Member) {
        if let Err(error) = restart_lock::release(&self.store, &self.world, master.id, LOCK_PURPOSE).await {
            debug!(%error, "releasing the restart lock failed");
        }
    }

    /// Makes the new key. It is in this master's file before anybody hears of it.
    async fn make_key(&self) -> Result<Rotation, StatusError> {
        let key = KeyRing::new_line().trim().to_owned();
        let name = name_of(&key);
        let mut keys = self.take(&Order::default()).await?.file;
        keys.push(key);
        self.take(&Order { keys, restart: false }).await?;
        self.write(Vec::new(), vec![ROTATIONS.put_as(CURRENT, &name, &Stored { key: name.clone() })]).await?;
        progress(format!("there is a new key, {name}"))
    }

    /// Tells a master something about its keys; gives what it has then.
    async fn tell(&self, master: &Member, order: &Order) -> Result<Held, StatusError> {
        if master.id == self.store.id() {
            return self.take(order).await;
        }
        self.order(master, RotateOwnKeys { body: order.clone() }).await
    }

    /// Answers another master.
    pub(super) async fn own_keys(&self, _: &User, request: RotateOwnKeys) -> Result<Held, StatusError> {
        self.take(&request.body).await
    }

    /// Does what this master is told; gives what it has then.
    async fn take(&self, order: &Order) -> Result<Held, StatusError> {
        let Some(path) = &self.config.storage.encryption_keys else { return Ok(Held::default()) };
        let failed = |error: FileError| refused(chain(&error));
        if !order.keys.is_empty() {
            KeyRing::parse(&order.keys.join("\n")).map_err(|error| refused(error.to_string()))?;
            if self.keys.first().is_some_and(|key| !order.keys.contains(key)) {
                return Err(refused("its data is encrypted with a key that would be removed"));
            }
            if order.restart {
                would_start().await.map_err(refused)?;
            }
            keep(path, &order.keys).map_err(failed)?;
            if order.restart {
                info!("restarting to load new encryption keys");
                self.restart.cancel();
            }
        }
        let file = lines(&files::read_text(path).map_err(failed)?);
        Ok(Held { file, uses: self.keys.clone(), restarts: self.restart.is_cancelled() })
    }
}

/// The end, and what is left for people.
fn done(left_out: &[Member], witnesses: &[Member]) -> Rotation {
    let mut left = Vec::new();
    if left_out.is_empty() {
        left.push(
            "backups from before need the former key: each master keeps it next to its key file, with the \
             suffix .former; move it to where you keep your backup keys. The recovery key opens them too \
             (--recovery-key), if the cluster had one"
                .to_owned(),
        );
    } else {
        left.push(format!(
            "{} does not know the new key: give it another master's key file before it starts, then rotate \
             again; the former key stays in the files until then",
            left_out.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
        ));
    }
    left.extend(witnesses.iter().map(|witness| {
        format!("{} is a witness and has keys of its own: change its key file, and restart it", witness.name)
    }));
    finished("everything is encrypted with the new key", &left)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn held(file: &[&str], uses: &[&str]) -> Held {
        Held { file: keys(file), uses: keys(uses), restarts: false }
    }

    /// Goes all the way; gives how often each master restarted.
    fn rotate(all: &mut [Held], new: &str, keep_former: bool) -> Vec<usize> {
        let mut restarts = vec![0; all.len()];
        while let Some((at, order)) = next(all, new, keep_former) {
            assert!(order.keys.contains(&all[at].uses[0]), "its data could not be read: {order:?} for {:?}", all[at]);
            all[at].file.clone_from(&order.keys);
            if order.restart {
                all[at].uses = order.keys;
                restarts[at] += 1;
            }
            assert!(restarts[at] <= 2, "it never ends: {all:?}");
            for writer in all.iter().map(|held| &held.uses[0]).filter(|first| *first == new) {
                assert!(all.iter().all(|held| held.uses.contains(writer)), "a snapshot could not be read: {all:?}");
            }
        }
        restarts
    }

    #[test]
    fn all_masters_get_the_new_key_and_lose_the_former_one() {
        for (mut all, expected) in [
            (vec![held(&["a", "b"], &["a"]), held(&["a"], &["a"]), held(&["a"], &["a"])], [2, 2, 2]),
            // An earlier rotation by hand left a key behind.
            (vec![held(&["a", "z", "b"], &["a", "z"]), held(&["a"], &["a"]), held(&["a"], &["a"])], [2, 2, 2]),
            // Interrupted at several places.
            (vec![held(&["a", "b"], &["a", "b"]), held(&["a", "b"], &["a"]), held(&["a"], &["a"])], [1, 2, 2]),
            (
                vec![held(&["b", "a"], &["b", "a"]), held(&["b", "a"], &["a", "b"]), held(&["a", "b"], &["a", "b"])],
                [0, 1, 1],
            ),
            (vec![held(&["b"], &["b", "a"]), held(&["b", "a"], &["b", "a"]), held(&["b"], &["b"])], [0, 0, 0]),
        ] {
            let before = format!("{all:?}");
            assert_eq!(rotate(&mut all, "b", false), expected, "{before}");
            assert!(all.iter().all(|held| held.file == ["b"] && held.uses[0] == "b"), "{before}: {all:?}");
        }
    }

    /// Keeps out a member that comes back and can neither read nor be read.
    #[test]
    fn with_somebody_left_out_the_former_key_stays() {
        let mut all = [held(&["a", "b"], &["a"]), held(&["a"], &["a"])];
        rotate(&mut all, "b", true);
        assert!(all.iter().all(|held| held.file == ["b", "a"]), "{all:?}");
        // It was not given the file, and is there again.
        let mut all = [&all[..], &[held(&["a"], &["a"])][..]].concat();
        rotate(&mut all, "b", false);
        assert!(all.iter().all(|held| held.file == ["b"]), "{all:?}");
    }

    #[test]
    fn former_keys_are_kept_beside_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("encryption.keys");
        std::fs::write(&path, "# ours\n\na\n").unwrap();
        let former = || std::fs::read_to_string(directory.path().join("encryption.keys.former")).unwrap();
        keep(&path, &keys(&["b", "a"])).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "b\na\n");
        keep(&path, &keys(&["b"])).unwrap();
        assert_eq!(former(), "a\n");
        keep(&path, &keys(&["c"])).unwrap();
        assert_eq!((former().as_str(), lines("# ours\n c \n\n")), ("b\na\n", keys(&["c"])));
    }
}
