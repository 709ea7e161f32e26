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
use std::time::Duration;

use barque_admin::authority::{AuthorityStep, OLD_KUBECONFIG_CAUSE};
use barque_admin::messages::{CaCommand as Order, CaState as Held, CancelledCa, Kubeconfig, OwnCas, Rotation};
use barque_admin::operations::Kind;
use barque_admin::routes::{CancelOwnCa, RotateCa, RotateOwnCa};
use barque_api::{Reason, StatusError};
use barque_master_core::member_endpoint::member_endpoint;
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_pki::certificates::have_one_in_common;
use barque_pki::{PkiError, Subject, inspect};
use barque_process::errors::chain;
use barque_process::files;
use barque_proto::v1::PromptRequest;
use barque_proto::v1::certificate_checks_client::CertificateChecksClient;
use barque_raft_model::options::Member;
use barque_raft_model::tls::MASTER_PREFIX;
use barque_store::Store;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};

use super::ClusterPaths;
use super::orders::{finished, progress, refused};
use crate::operations::ca_record::{self, Replacement};

const STEPS: [AuthorityStep; 3] = [AuthorityStep::Prepare, AuthorityStep::Switch, AuthorityStep::Finish];
/// Of those that are waited for, so many are named.
const MAX_NAMED: usize = 3;
/// One request prompts so many agents and witnesses, and waits so long for them.
const MAX_PROMPTED: usize = 64;
const PROMPT_TIMEOUT: Duration = Duration::from_secs(2);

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

fn doing(step: AuthorityStep) -> &'static str {
    match step {
        AuthorityStep::Prepare => "distributing the new CA",
        AuthorityStep::Switch => "reissuing certificates with the new CA",
        AuthorityStep::Finish => "removing the old CA",
    }
}

fn waiting(step: AuthorityStep, late: &BTreeSet<String>) -> String {
    let what = doing(step);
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
    pub(super) async fn replace_authority(&self, user: &User, request: RotateCa) -> Result<Rotation, StatusError> {
        let RotateCa { begin, body: kubeconfig } = request;
        self.barrier().await?;
        if begin {
            self.operations.admit(&self.store.view().snapshot(), Kind::CaRotation)?;
        } else {
            self.operations.check(Kind::CaRotation)?;
        }
        let known = ca_record::read(&self.store.view().snapshot())?;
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
            let record = vec![ca_record::put(&current)];
            self.operations.begin(Kind::CaRotation, "", &user.name, doing(current.step), record).await?;
        }

        let members = self.store.status().members.into_iter().map(|status| status.member);
        let (witnesses, masters): (Vec<Member>, Vec<Member>) =
            members.partition(|member| member.role == MemberRole::Witness);
        // Earlier steps, too: somebody may have joined since.
        for step in STEPS.into_iter().filter(|step| *step <= current.step) {
            let late = self.take_step(step, &current.next, &masters, &witnesses).await?;
            if !late.is_empty() {
                return self.report_ca_step(waiting(current.step, &late)).await;
            }
        }
        // Nodes trust the CA of the newest off-site backup at every moment, so that it can restore them.
        if !current.done && self.backups.awaits_upload().await {
            return self.report_ca_step(format!("{}: waiting for a backup in the bucket", doing(current.step))).await;
        }
        self.operations.check(Kind::CaRotation)?;
        current.done = true;
        let record = if current.step == AuthorityStep::Finish { ca_record::delete() } else { ca_record::put(&current) };
        self.operations.end(Kind::CaRotation, "", vec![record]).await?;
        Ok(end_of(current.step))
    }

    async fn report_ca_step(&self, text: String) -> Result<Rotation, StatusError> {
        self.operations.report(Kind::CaRotation, &text).await;
        progress(text)
    }

    /// Drops a next CA that has signed nothing. Every master must respond.
    pub(super) async fn cancel_ca_rotation(&self, user: &User) -> Result<&'static str, StatusError> {
        let (snapshot, mut masters) = (self.store.view().snapshot(), self.store.members());
        masters.retain(|member| member.role != MemberRole::Witness);
        let mut all = Vec::new();
        for master in &masters {
            all.push(self.cancel_ca_on(master, None).await.map_err(|error| refused(error.message))?);
        }
        let prepared = match ca_record::read(&snapshot)? {
            Some(known) => (known.step == AuthorityStep::Prepare).then_some(known.next),
            None => all.iter().find_map(|it| it.next.clone()),
        };
        let is_unused = |next: &String| {
            let next = inspect::first(next).map(|ca| ca.fingerprint);
            all.iter().all(|it| it.signing == all[0].signing && Some(&it.signing) != next.as_ref())
        };
        let Some(next) = prepared.filter(is_unused) else {
            return Err(refused(
                "the new CA may have signed certificates, so the rotation cannot be cancelled: \
                 finish it with `barque cluster rotate-ca --all`",
            ));
        };
        let unchanged = vec![ca_record::unchanged(&snapshot)];
        self.operations.cancel(Kind::CaRotation, &user.name, unchanged, vec![ca_record::delete()]).await?;
        // Those that know the next CA come last, so that an interrupted call can be repeated.
        let mut order: Vec<(&Member, &OwnCas)> = masters.iter().zip(&all).collect();
        order.sort_by_key(|(_, own)| own.next.is_some());
        for (master, _) in order {
            self.cancel_ca_on(master, Some(next.clone())).await.map_err(|error| refused(error.message))?;
        }
        Ok("the rotation is cancelled, and the new CA is deleted")
    }

    async fn cancel_ca_on(&self, master: &Member, next: Option<String>) -> Result<OwnCas, StatusError> {
        if master.id == self.store.id() {
            self.drop_next_ca(next.as_deref())
        } else {
            self.order(master, CancelOwnCa { body: CancelledCa { next } }).await
        }
    }

    /// Responds to another master.
    pub(super) async fn cancel_own_ca(&self, _: &User, request: CancelOwnCa) -> Result<OwnCas, StatusError> {
        self.drop_next_ca(request.body.next.as_deref())
    }

    fn drop_next_ca(&self, cancelled: Option<&str>) -> Result<OwnCas, StatusError> {
        let directory = self.authority_directory()?;
        let signing = inspect::first(&self.certificates.authorities()).map(|ca| ca.fingerprint).unwrap_or_default();
        let next = barque_pki::next_authority(directory).map(|(certificate, _)| certificate);
        if let Some(cancelled) = cancelled {
            inspect::first(cancelled).ok_or_else(|| refused("the new CA has no certificate"))?;
            barque_pki::drop_next(directory, cancelled).map_err(|error| refused(chain(&error)))?;
        }
        Ok(OwnCas { signing, next })
    }

    /// Has late agents and witnesses check their certificates now. Those that miss it do so at their own time.
    async fn prompt(&self, late: &BTreeSet<String>, witnesses: &[Member]) {
        let mut calls: Vec<BoxFuture<'_, Option<()>>> = Vec::new();
        // From anywhere, so that nodes that are down do not take all turns.
        let first = self.world.new_request_id() as usize % late.len().max(1);
        for name in late.iter().cycle().skip(first).take(late.len().min(MAX_PROMPTED)) {
            let witness = witnesses.iter().find(|witness| witness.name == *name);
            let call = async move {
                let channel = match witness {
                    Some(witness) => member_endpoint(&self.certificates, witness).ok()?.connect().await.ok()?,
                    None => self.nodes.channel(name).await.ok()?,
                };
                CertificateChecksClient::new(channel).prompt(PromptRequest {}).await.ok().map(drop)
            };
            calls.push(call.boxed());
        }
        let _ = tokio::time::timeout(PROMPT_TIMEOUT, join_all(calls)).await;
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
        let problem = "your kubeconfig uses only the old CA";
        let text = format!(
            "{problem}: make a new one first (`barque certs kubeconfig --dir DIR --server URL`, on a master), \
             and replace those of other users"
        );
        if fits { Ok(()) } else { Err(refused(text).with_cause(OLD_KUBECONFIG_CAUSE, problem)) }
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
        self.prompt(&late, witnesses).await;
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
                AuthorityStep::Switch => shown.issuer == next.name,
                AuthorityStep::Finish => shown.issuer == next.name && shown.trusts.len() == 1,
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
