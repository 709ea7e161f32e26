//! Replacing the certificate authority. Everybody learns to trust the next one
//! before it signs, and the former one is trusted until nothing that it has signed
//! is in use. Masters take changed files while they run: nobody restarts.
//!
//! People have kubeconfigs to renew in between, so the command ends after each of
//! the three steps. Each request does what is missing of the step under way. That
//! is stored with the next authority's certificate: whoever is asked next goes on
//! with it. The keys go from master to master.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use barque_admin::authority::AuthorityStep;
use barque_admin::messages::{CaCommand as Order, CaState as Held, Kubeconfig, Rotation};
use barque_admin::routes::{RotateCa, RotateOwnCa};
use barque_api::{Reason, StatusError};
use barque_apiserver::User;
use barque_pki::certificates::have_one_in_common;
use barque_pki::{PkiError, Subject, inspect};
use barque_process::errors::chain;
use barque_process::files;
use barque_raft::{MASTER_PREFIX, Member, MemberRole};
use barque_store::Store;
use barque_store::tables::{Table, registry};
use serde::{Deserialize, Serialize};

use super::ClusterPaths;
use super::orders::{finished, progress, refused};

const ROTATIONS: Table<Stored> = Table::new(registry::CA_ROTATIONS);
const CURRENT: &str = "current";
const STEPS: [AuthorityStep; 3] = [AuthorityStep::Prepare, AuthorityStep::Switch, AuthorityStep::Finish];
/// Of those that are waited for, so many are named.
const MAX_NAMED: usize = 3;

#[derive(Serialize, Deserialize)]
struct Stored {
    replacement: Replacement,
}

/// How far the replacement is.
#[derive(Clone, Serialize, Deserialize)]
struct Replacement {
    /// Certificate of the next authority, PEM.
    next: String,
    /// What is under way, or was done last.
    step: AuthorityStep,
    /// It was done, and people were told what is left for them.
    done: bool,
}

/// Takes a step in an authority's directory, unless it was taken there: masters
/// may share one.
fn take(directory: &Path, order: &Order) -> Result<(), PkiError> {
    let signs = barque_pki::signs(directory, &order.next);
    let trusted = inspect::all(&files::read_text(&directory.join("ca.crt"))?).len();
    match (order.step, &order.key) {
        (AuthorityStep::Prepare, Some(key)) if !signs => barque_pki::take_next(directory, &order.next, key),
        (AuthorityStep::Switch, _) if !signs => barque_pki::switch_to_next(directory),
        (AuthorityStep::Finish, _) if trusted > 1 => barque_pki::forget_former(directory),
        _ => Ok(()),
    }
}

/// Agents and witnesses that are ready. The last word counts: one master may have
/// undone what another one had told them.
fn ready(all: &[Held]) -> BTreeSet<&str> {
    let mut last: BTreeMap<&str, (u64, bool)> = BTreeMap::new();
    for (name, heard) in all.iter().flat_map(|held| &held.heard) {
        let known = last.entry(name).or_insert(*heard);
        *known = (*heard).min(*known);
    }
    last.into_iter().filter(|(_, (_, ready))| *ready).map(|(name, _)| name).collect()
}

/// Whether a node's agent is among them, or a process that poses as such nodes.
fn speaks_for(ready: &BTreeSet<&str>, node: &str) -> bool {
    let group = node.rsplit_once('-').map_or("", |(group, _)| group);
    let subjects = [Subject::node(node, &[]), Subject::node_group(group, &[])];
    subjects.iter().any(|subject| ready.contains(subject.name.as_str()))
}

fn waiting(step: AuthorityStep, late: &BTreeSet<String>) -> String {
    let what = match step {
        AuthorityStep::Prepare => "distributing the new CA",
        AuthorityStep::Switch => "reissuing certificates with the new CA",
        AuthorityStep::Finish => "removing the old CA",
    };
    let named: Vec<&str> = late.iter().take(MAX_NAMED).map(String::as_str).collect();
    let more = if late.len() > MAX_NAMED { " and others" } else { "" };
    format!("{what}: waiting for {}{more}", named.join(", "))
}

/// The end of a step, and what people have to do before the next one.
fn end_of(step: AuthorityStep) -> Rotation {
    let (text, left): (_, &[&str]) = match step {
        AuthorityStep::Prepare => (
            "masters, agents and witnesses trust the new CA",
            &[
                "masters update their own kubeconfigs: replace all copies, and give the masters' new ca.crt to load \
                 balancers, Prometheus and other clients: they must trust both CAs",
                "then run this again to sign with the new CA",
            ],
        ),
        AuthorityStep::Switch => (
            "masters, agents and witnesses have certificates from the new CA",
            &[
                "replace the copies of kubeconfigs once more: those from the old CA will be rejected",
                "then run this again to remove the old CA",
            ],
        ),
        AuthorityStep::Finish => ("only the new CA is trusted", &[]),
    };
    finished(text, left)
}

impl ClusterPaths {
    /// Does what is missing of the step under way; begins the next one only if it
    /// shall.
    pub(super) async fn replace_authority(&self, _: &User, request: RotateCa) -> Result<Rotation, StatusError> {
        let RotateCa { begin, body: kubeconfig } = request;
        self.barrier().await?;
        let known = ROTATIONS.get(&self.store.view().snapshot(), CURRENT)?.map(|stored| stored.replacement);
        // One of which nothing is left was gone on with by hand.
        let known = known.filter(|known| !begin || have_one_in_common(&known.next, &self.certificates.authorities()));
        let mut current = match known {
            Some(Replacement { next, step, done: true }) if begin => {
                let step = if step == AuthorityStep::Prepare { AuthorityStep::Switch } else { AuthorityStep::Finish };
                Replacement { next, step, done: false }
            }
            Some(known) => known,
            None if begin => {
                let next = barque_pki::prepare_anew(self.authority_directory()?, self.world.now());
                let next = next.map_err(|error| refused(chain(&error)))?;
                Replacement { next, step: AuthorityStep::Prepare, done: false }
            }
            // The answer to the last step was lost.
            None => return Ok(end_of(AuthorityStep::Finish)),
        };
        if begin {
            self.check_kubeconfig(&current, &kubeconfig)?;
            self.remember(&current).await?;
        }

        let members = self.store.status().members.into_iter().map(|status| status.member);
        let (witnesses, masters): (Vec<Member>, Vec<Member>) =
            members.partition(|member| member.role == MemberRole::Witness);
        // Earlier steps, too: somebody may have joined since.
        for step in STEPS.into_iter().filter(|step| *step <= current.step) {
            let late = self.take_step(step, &current.next, &masters, &witnesses).await?;
            if !late.is_empty() {
                return progress(waiting(step, &late));
            }
        }
        if current.step == AuthorityStep::Finish {
            self.write(Vec::new(), vec![ROTATIONS.delete(CURRENT)]).await?;
        } else if !current.done {
            current.done = true;
            self.remember(&current).await?;
        }
        Ok(end_of(current.step))
    }

    async fn remember(&self, current: &Replacement) -> Result<(), StatusError> {
        self.write(Vec::new(), vec![ROTATIONS.put(CURRENT, &Stored { replacement: current.clone() })]).await.map(drop)
    }

    /// Whoever gives the command must be able to follow it to its end.
    fn check_kubeconfig(&self, current: &Replacement, kubeconfig: &Kubeconfig) -> Result<(), StatusError> {
        let fits = match current.step {
            AuthorityStep::Prepare => true,
            // A load balancer may have a certificate of somebody else.
            AuthorityStep::Switch => kubeconfig.authority.as_ref().is_none_or(|trusted| {
                have_one_in_common(trusted, &current.next) || !have_one_in_common(trusted, &self.authority())
            }),
            AuthorityStep::Finish => kubeconfig
                .certificate
                .as_ref()
                .is_none_or(|own| inspect::is_signed_by_first(own, &current.next, self.world.now())),
        };
        let text = "your kubeconfig uses only the old CA: make a new one first \
                    (barque certs kubeconfig, on a master), and replace those of other users";
        if fits { Ok(()) } else { Err(refused(text)) }
    }

    /// Lets all masters take a step; gives the names of those that are not ready.
    async fn take_step(
        &self,
        step: AuthorityStep,
        next: &str,
        masters: &[Member],
        witnesses: &[Member],
    ) -> Result<BTreeSet<String>, StatusError> {
        let mut order = Order { step, next: next.to_owned(), key: None };
        let mut all: BTreeMap<&str, Held> = BTreeMap::new();
        let mut late: BTreeSet<String> = masters.iter().map(|master| master.name.clone()).collect();
        // Twice around: the second time the key is known that somebody may lack.
        for master in masters.iter().chain(masters) {
            if !late.contains(&master.name) {
                continue;
            }
            match self.instruct(master, &order).await {
                Ok(held) => {
                    order.key = order.key.or_else(|| held.key.clone());
                    if held.ready {
                        late.remove(&master.name);
                    }
                    all.insert(&master.name, held);
                }
                Err(error) if error.reason == Reason::ServiceUnavailable => {}
                Err(error) => return Err(error),
            }
        }
        if !late.is_empty() {
            return Ok(late);
        }
        let all: Vec<Held> = all.into_values().collect();
        let ready = ready(&all);
        late.extend(self.agents.registered_nodes().into_iter().filter(|node| !speaks_for(&ready, node)));
        let is_late = |witness: &&Member| !ready.contains(format!("{MASTER_PREFIX}{}", witness.id).as_str());
        late.extend(witnesses.iter().filter(is_late).map(|witness| witness.name.clone()));
        Ok(late)
    }

    async fn instruct(&self, master: &Member, order: &Order) -> Result<Held, StatusError> {
        if master.id == self.store.id() {
            return self.obey(order);
        }
        self.order(master, RotateOwnCa { body: order.clone() }).await
    }

    /// Answers another master.
    pub(super) async fn own_authority(&self, _: &User, request: RotateOwnCa) -> Result<Held, StatusError> {
        self.obey(&request.body)
    }

    /// Does what this master is told; gives what it has then.
    fn obey(&self, order: &Order) -> Result<Held, StatusError> {
        let next = inspect::first(&order.next).ok_or_else(|| refused("the new CA has no certificate"))?;
        let directory = self.authority_directory()?;
        take(directory, order).map_err(|error| refused(chain(&error)))?;
        let key = barque_pki::next_authority(directory).filter(|(held, _)| *held == order.next).map(|(_, key)| key);
        // The files are taken a moment later.
        let used = self.certificates.current();
        let trusted = inspect::all(&used.authority);
        let ready = match order.step {
            AuthorityStep::Prepare => {
                trusted.contains(&next) && (key.is_some() || barque_pki::signs(directory, &order.next))
            }
            AuthorityStep::Switch => inspect::is_signed_by_first(&used.certificate, &order.next, self.world.now()),
            AuthorityStep::Finish => trusted.len() == 1,
        };
        // Who has only opened a session has told nothing.
        let shown = self.agents.agents_certificates().into_iter().chain(self.agents.witnesses_certificates());
        let shown = shown.filter(|shown| !shown.trusts.is_empty());
        let heard = shown.map(|shown| {
            let is_ready = match order.step {
                AuthorityStep::Prepare => shown.trusts.contains(&next.name),
                _ => shown.issuer == next.name,
            };
            (shown.subject, (shown.seen.elapsed().as_millis() as u64, is_ready))
        });
        Ok(Held { ready, key, heard: heard.collect() })
    }

    /// Where this master has the authority and its key.
    fn authority_directory(&self) -> Result<&Path, StatusError> {
        let ca = &self.config.tls.ca;
        let has_key = ca.ends_with("ca.crt") && ca.with_file_name("ca.key").is_file();
        ca.parent().filter(|_| has_key).ok_or_else(|| {
            let name = &self.config.name;
            refused(format!("{name} has no ca.key beside its ca.crt: rotate the CA manually"))
        })
    }
}

#[cfg(test)]
mod tests {
    use barque_api::world::World;
    use barque_pki::Authority;

    use super::*;

    /// Keeps out: masters that share a directory and take a step twice, and those
    /// that have one of their own and get to another authority.
    #[test]
    fn all_directories_get_to_the_new_authority() {
        let (now, own, other) = (World::system().now(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        Authority::open_or_create(own.path(), now).unwrap();
        for file in ["ca.crt", "ca.key"] {
            std::fs::copy(own.path().join(file), other.path().join(file)).unwrap();
        }
        let next = barque_pki::prepare_next(own.path(), now).unwrap();
        let (_, key) = barque_pki::next_authority(own.path()).unwrap();
        for (step, trusted, signs) in
            [(AuthorityStep::Prepare, 2, false), (AuthorityStep::Switch, 2, true), (AuthorityStep::Finish, 1, true)]
        {
            let order = Order { step, next: next.clone(), key: Some(key.clone()) };
            for directory in [own.path(), own.path(), other.path(), other.path()] {
                take(directory, &order).unwrap();
                let bundle = std::fs::read_to_string(directory.join("ca.crt")).unwrap();
                assert_eq!(
                    (inspect::all(&bundle).len(), barque_pki::signs(directory, &next)),
                    (trusted, signs),
                    "{step:?}"
                );
            }
        }
    }

    #[test]
    fn the_last_word_of_agents_and_witnesses_counts() {
        let held = |heard: &[(&str, u64, bool)]| Held {
            heard: heard.iter().map(|(name, ago, ready)| ((*name).to_owned(), (*ago, *ready))).collect(),
            ..Held::default()
        };
        let all = [
            held(&[("system:node:a", 900, false), ("system:node:b-1", 10, false), ("barque:master:4", 50, true)]),
            held(&[("system:node:a", 20, true), ("system:node:b-1", 800, true), ("system:node-group:sim", 7, true)]),
        ];
        let ready = ready(&all);
        assert!(ready.contains("barque:master:4"));
        for (node, expected) in [("a", true), ("b-1", false), ("sim-0", true), ("sim", false), ("c", false)] {
            assert_eq!(speaks_for(&ready, node), expected, "{node}");
        }
    }

    #[test]
    fn of_many_that_are_late_some_are_named() {
        let late =
            |names: &[&str]| waiting(AuthorityStep::Finish, &names.iter().map(|name| (*name).to_owned()).collect());
        assert!(late(&["m2"]).ends_with("waiting for m2"));
        assert!(late(&["a", "b", "c", "d"]).ends_with("waiting for a, b, c and others"));
    }
}
