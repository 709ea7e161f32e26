//! Transfers between ConfigMaps by atomic apply, with `resourceVersion`
//! preconditions. A transfer without a response is retried on any master under
//! its `Idempotency-Key`.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::bank::{self, ACCOUNTS, Account, History, OPENING_BALANCE, Read, Status, Transfer};
use http::Method;
use serde_json::{Value, json};

use super::{Answer, Run};
use crate::failure::violation;

/// Attempts at one transfer.
const ATTEMPTS: usize = 3;
/// Between two transfers of a client.
const PAUSE: Duration = Duration::from_millis(20);

/// What the clients saw.
#[derive(Default)]
pub struct Seen {
    namespace: String,
    history: Mutex<History>,
    unexpected: Mutex<Vec<Violation>>,
}

impl Seen {
    /// Each part of a run has its own accounts.
    pub fn of(part: usize) -> Self {
        Self { namespace: format!("jepsen-bank-{part}"), ..Self::default() }
    }

    /// The history so far.
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no panic while it is held")
    }

    /// How much there was to check.
    pub fn summary(&self) -> String {
        let history = self.history();
        let count = |status: Status| history.transfers.values().filter(|transfer| transfer.status == status).count();
        let (rejected, unknown, reads) = (count(Status::Rejected), count(Status::Unknown), history.reads.len());
        let committed = history.transfers.len() - rejected - unknown;
        format!("bank: {committed} transfers committed, {rejected} rejected, {unknown} unknown; {reads} reads")
    }
}

fn encode(index: usize, account: Account) -> Value {
    let data = json!({
        "balance": account.balance.to_string(),
        "version": account.version.to_string(),
        "transfer": account.transfer.to_string(),
    });
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("account-{index}")}, "data": data})
}

fn decode(object: &Value) -> Option<Account> {
    let field = |name: &str| object["data"][name].as_str();
    Some(Account {
        balance: field("balance")?.parse().ok()?,
        version: field("version")?.parse().ok()?,
        transfer: field("transfer")?.parse().ok()?,
    })
}

async fn ensure(run: &Run, path: &str, object: &Value) {
    while !run.over() {
        match run.call(&run.any(), Method::POST, path, Some(object)).await {
            Answer::Done(_) | Answer::Present => return,
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// One client, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>, number: usize) {
    let path = format!("/api/v1/namespaces/{}/configmaps", seen.namespace);
    ensure(&run, "/api/v1/namespaces", &json!({"metadata": {"name": seen.namespace}})).await;
    for index in 0..ACCOUNTS {
        ensure(&run, &path, &encode(index, Account { balance: OPENING_BALANCE, version: 0, transfer: 0 })).await;
    }
    while !run.over() {
        let call = run.now();
        if let Answer::Done(list) = run.call(&run.of(number), Method::GET, &path, None).await {
            let items = list["items"].as_array().into_iter().flatten();
            let (accounts, revisions): (Vec<Account>, Vec<u64>) =
                items.filter_map(|item| Some((decode(item)?, super::revision(item)))).unzip();
            seen.history().reads.push(Read { call, accounts: accounts.clone() });
            if accounts.len() == ACCOUNTS {
                transfer(&run, &seen, &accounts, &revisions).await;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn transfer(run: &Run, seen: &Seen, accounts: &[Account], revisions: &[u64]) {
    let below = |limit: usize| rand::random::<u32>() as usize % limit;
    let (id, from, amount) = (run.value(), below(ACCOUNTS), 1 + below(20) as i64);
    let to = (from + 1 + below(ACCOUNTS - 1)) % ACCOUNTS;
    let writes = [(from, -amount), (to, amount)].map(|(index, change)| {
        let Account { balance, version, .. } = accounts[index];
        (index, Account { balance: balance + change, version: version + 1, transfer: id })
    });
    let items = writes.map(|(index, account)| {
        let mut object = encode(index, account);
        object["metadata"]["resourceVersion"] = json!(revisions[index].to_string());
        object
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let path = format!("/barque/v1/apply?fieldManager=bank&force=true&namespace={}", seen.namespace);
    let key = format!("transfer-{id}");
    seen.history().transfers.insert(id, Transfer { writes, status: Status::Unknown });
    for attempt in 0..ATTEMPTS {
        let status = match run
            .call_with(&run.any(), Method::POST, &path, Some(&list), &[("idempotency-key", key.as_str())])
            .await
        {
            Answer::Done(_) => Status::Committed(run.now()),
            // Also after a lost response: had that attempt committed, it would be replayed.
            Answer::Conflict => Status::Rejected,
            // A master of the previous version may not have the route.
            Answer::Refused | Answer::Absent if attempt == 0 => Status::Rejected,
            Answer::Odd(what) => {
                seen.unexpected.lock().expect("no panic while it is held").push(violation("odd-answer", what));
                return;
            }
            _ if run.over() => return,
            _ => continue,
        };
        seen.history().transfers.insert(id, Transfer { writes, status });
        return;
    }
}

/// Checks the history so far.
pub fn check(seen: &Seen) -> Vec<Violation> {
    let mut found = bank::check(&seen.history());
    found.extend(seen.unexpected.lock().expect("no panic while it is held").iter().cloned());
    found
}
