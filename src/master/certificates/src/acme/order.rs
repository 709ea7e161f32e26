//! One attempt to get a certificate: places an order or resumes the stored one, and records the outcome.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::world::format_time;
use barque_config::{AcmeConfig, DnsUpdateConfig};
use barque_model::backoff::Backoff;
use barque_pki::{inspect, request};
use barque_process::errors::chain;
use barque_publish::dns_update::{DnsClient, DnsError};
use barque_runtime::{DutyContext, EventType, record_event};
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus,
};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::account::Accounts;
use super::challenges::CHALLENGES;
use super::error::{Error, describe};
use super::state::{Certificate, OpenOrder, State};
use super::wanted::{Method, Wanted, domain};
use super::{challenges, dns, metrics, secrets};

/// Not counting the wait for DNS propagation.
const ATTEMPT_TIMEOUT: Duration = Duration::from_mins(5);
/// Between two reads of an order.
const POLL: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));
/// Stands in for a backoff that could not be stored.
const UNSAVED_PAUSE: Duration = Duration::from_mins(1);

/// What the attempts of one term share.
pub struct Issuer {
    context: DutyContext,
    config: AcmeConfig,
    dns: Option<DnsUpdateConfig>,
    accounts: Accounts,
    /// Held while records are planned and added.
    pub adding: tokio::sync::Mutex<()>,
}

impl Issuer {
    pub fn new(context: DutyContext, config: AcmeConfig, dns: Option<DnsUpdateConfig>) -> Self {
        Self { context, config, dns, accounts: Accounts::default(), adding: tokio::sync::Mutex::default() }
    }

    /// A client with the current content of the key file.
    pub fn dns(&self) -> Result<DnsClient, Error> {
        Ok(DnsClient::new(self.dns.as_ref().ok_or(Error::NoDns)?, self.context.world.clone())?)
    }

    /// Leaves a certificate or the time of the next attempt in the state. It may be dropped at any point.
    pub async fn attempt(self: Arc<Self>, wanted: Wanted) {
        let limit = ATTEMPT_TIMEOUT + self.config.dns_propagation();
        let outcome = timeout(limit, self.obtain(&wanted)).await.unwrap_or(Err(Error::Timeout));
        // Also if the order stays open: the next attempt may be hours away. The controller repeats a failed removal.
        if let Err(error) = self.remove_records(&wanted.state, State::load(&self.context, &wanted)).await {
            warn!(error = chain(&error), "cannot remove the TXT records of an ACME order");
        }
        metrics::count_attempt(outcome.as_ref().err().map(Error::failure));
        if let Err(error) = outcome {
            self.record_failure(&wanted, error).await;
        }
    }

    async fn obtain(&self, wanted: &Wanted) -> Result<(), Error> {
        let account = self.accounts.open(&self.context, &self.config, &wanted.server).await?;
        let outcome = self.complete(&account, wanted).await;
        if outcome.as_ref().is_err_and(Error::is_unknown_account) {
            self.accounts.forget(&self.context, &wanted.server, account.id()).await?;
        }
        outcome
    }

    async fn complete(&self, account: &Account, wanted: &Wanted) -> Result<(), Error> {
        // First, so that a wrong delegation costs no order.
        let mut targets = BTreeMap::new();
        if wanted.method == Method::Dns01 {
            let client = self.dns()?;
            for host in &wanted.hosts {
                targets.insert(domain(host), dns::target(&client, domain(host)).await?);
            }
        }
        let (mut order, mut open) = match State::load(&self.context, wanted).order {
            Some(open) => (account.order(open.url.clone()).await?, open),
            None => self.place(account, wanted).await?,
        };
        if order.state().status == OrderStatus::Pending {
            self.publish_responses(&mut order, &mut open, wanted, &targets).await?;
            start_validations(&mut order, wanted.method).await?;
        }
        let pem = finish(&mut order, &open.key, &wanted.hosts).await?;
        // A CA may have given the same order to another namespace with the same hosts, which finalized it first.
        let is_ours = inspect::is_pair(pem.as_bytes(), open.key.as_bytes());
        let inspected = inspect::first(&pem).filter(|_| is_ours).ok_or(Error::WrongKey)?;

        let (expires, mut state) = (inspected.not_after, State::load(&self.context, wanted));
        state.succeed(Certificate { chain: pem, key: open.key }, inspected, self.context.world.now());
        state.save(&self.context, wanted).await?;
        info!(namespace = wanted.namespace, hosts = ?wanted.hosts, %expires, "got a certificate by ACME");
        Ok(())
    }

    async fn place(&self, account: &Account, wanted: &Wanted) -> Result<(Order, OpenOrder), Error> {
        // Counted first: a former leader, or one that cannot write, orders nothing.
        let mut state = State::load(&self.context, wanted);
        state.count_order(self.context.world.now());
        state.save(&self.context, wanted).await?;

        let key = request::new_key()?;
        let identifiers: Vec<Identifier> = wanted.hosts.iter().cloned().map(Identifier::Dns).collect();
        let order = account.new_order(&NewOrder::new(&identifiers)).await?;
        let open = OpenOrder { url: order.url().to_owned(), key, ..OpenOrder::default() };
        self.save_order(&open, wanted).await?;
        Ok((order, open))
    }

    async fn save_order(&self, open: &OpenOrder, wanted: &Wanted) -> Result<(), Error> {
        let mut state = State::load(&self.context, wanted);
        if state.order.replace(open.clone()).is_none() {
            state.interruptions = 0;
        }
        Ok(state.save(&self.context, wanted).await?)
    }

    /// Puts the response to each open challenge where the CA will look for it.
    async fn publish_responses(
        &self,
        order: &mut Order,
        open: &mut OpenOrder,
        wanted: &Wanted,
        targets: &BTreeMap<&str, String>,
    ) -> Result<(), Error> {
        let (mut ops, mut txt_records) = (Vec::new(), Vec::new());
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let host = authorization.identifier().to_string();
            // The CA does not get to choose which names are written.
            let target = targets.get(domain(&host)).cloned();
            let Some(challenge) = authorization.challenge(challenge_type(wanted.method)) else {
                return Err(Error::NoChallenge(host));
            };
            let response = challenge.key_authorization();
            match (wanted.method, target) {
                (Method::Http01, _) if challenges::is_token(&challenge.token) => {
                    open.tokens.insert(challenge.token.clone());
                    ops.push(CHALLENGES.put(&challenge.token, &response.as_str().to_owned()));
                }
                (Method::Dns01, Some(target)) => txt_records.push((target, response.dns_value())),
                _ => return Err(Error::NoChallenge(host)),
            }
        }
        // Listed in the state first, so that whoever leads later can remove them.
        self.save_order(open, wanted).await?;
        if !self.context.commit(Vec::new(), ops).await? {
            return Err(Error::NotLeader);
        }
        if !txt_records.is_empty() {
            self.add_records(&txt_records, wanted).await?;
            sleep(self.config.dns_propagation()).await;
        }
        Ok(())
    }

    async fn add_records(&self, responses: &[(String, String)], wanted: &Wanted) -> Result<(), Error> {
        let (client, _one) = (self.dns()?, self.adding.lock().await);
        let mut others = State::all(&self.context.store.view().snapshot());
        others.remove(&wanted.state);
        let taken: Vec<dns::Record> = others.into_values().flat_map(|state| state.dns_records).collect();
        let records = dns::plan(&client, responses, &taken).await?;
        let mut state = State::load(&self.context, wanted);
        let before = state.dns_records.clone();
        state.dns_records.extend(records.iter().cloned());
        state.save(&self.context, wanted).await?;
        match dns::add(&client, &records).await {
            // Nothing was added, and the server would refuse the removal too.
            Err(error @ DnsError::Rejected(_)) => {
                State { dns_records: before, ..State::load(&self.context, wanted) }.save(&self.context, wanted).await?;
                Err(match records.last() {
                    Some(record) if record.is_stand_in() => Error::Wildcard(record.name().to_owned(), error),
                    _ => error.into(),
                })
            }
            outcome => Ok(outcome?),
        }
    }

    /// Removes what the state in the Secret `name` lists from DNS, and then from the list.
    pub async fn remove_records(&self, name: &str, mut state: State) -> Result<(), Error> {
        let records = std::mem::take(&mut state.dns_records);
        if records.is_empty() {
            return Ok(());
        }
        if self.dns.is_some() {
            dns::remove(&self.dns()?, &records).await.map_err(|error| Error::Leftovers(name.to_owned(), error))?;
        } else {
            warn!(?records, "publish.dns is no longer set; remove these records of an ACME order yourself");
        }
        Ok(state.store(&self.context, name).await?)
    }

    async fn record_failure(&self, wanted: &Wanted, error: Error) {
        let (now, mut state) = (self.context.world.now(), State::load(&self.context, wanted));
        let retry_at = format_time(state.fail(error.failure(), error.retry_after(now), now));
        let cause = chain(&error);
        warn!(namespace = wanted.namespace, hosts = ?wanted.hosts, error = cause, retry_at, "an ACME order failed");
        let mut message = format!("{}: {cause}. The next attempt is at {retry_at}", wanted.title());
        // Otherwise the Secret has the only list of what must be removed from DNS.
        if state.dns_records.is_empty() {
            message.push_str(&format!(", or when Secret {}/{} is deleted", secrets::SYSTEM, wanted.state));
        }
        // The controller repeats the Event from the state, because the wait can outlast it.
        state.last_failure = Some(message.clone());
        if let Err(error) = state.save(&self.context, wanted).await {
            warn!(secret = wanted.state, %error, "cannot store the backoff of an ACME order");
            for note in wanted.events(EventType::Warning, "CertificateFailed", &message) {
                record_event(&self.context, secrets::NAME, note).await;
            }
            sleep(UNSAVED_PAUSE).await;
        }
    }
}

fn challenge_type(method: Method) -> ChallengeType {
    match method {
        Method::Http01 => ChallengeType::Http01,
        Method::Dns01 => ChallengeType::Dns01,
    }
}

async fn start_validations(order: &mut Order, method: Method) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let Some(mut challenge) = authorization.challenge(challenge_type(method)) else { continue };
        if challenge.status == ChallengeStatus::Pending {
            // Some CAs refuse this once a former leader has started it. So it does not end the order: the
            // next attempt reads the order again.
            challenge.set_ready().await.map_err(|error| match Error::from(error) {
                Error::Refused(refusal) => Error::Start(refusal),
                other => other,
            })?;
        }
    }
    Ok(())
}

/// Follows an order from any status to its certificate chain. The caller bounds the time.
async fn finish(order: &mut Order, key: &str, hosts: &[String]) -> Result<String, Error> {
    let mut pause = Duration::ZERO;
    loop {
        let status = order.state().status;
        match status {
            OrderStatus::Pending | OrderStatus::Processing => {}
            OrderStatus::Ready => {
                let csr = request::for_names(key, hosts)?;
                order.finalize_csr(&csr).await?;
            }
            OrderStatus::Valid => {
                if let Some(pem) = order.certificate().await? {
                    return Ok(pem);
                }
            }
            OrderStatus::Invalid => return Err(why_invalid(order).await),
        }
        pause = POLL.next(pause);
        sleep(pause).await;
        order.refresh().await?;
    }
}

/// CAs put the cause into the failed challenge, and not always into the order.
async fn why_invalid(order: &mut Order) -> Error {
    let fallback =
        order.state().error.as_ref().map_or_else(|| "it has expired, or the CA gives no reason".to_owned(), describe);
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        if let Some(problem) = authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
            return Error::Validation { host: authorization.identifier().to_string(), detail: describe(problem) };
        }
    }
    Error::InvalidOrder(fallback)
}
