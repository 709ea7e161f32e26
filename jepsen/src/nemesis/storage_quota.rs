//! A runaway client fills the storage quota. Growth must be refused without effect,
//! while reads, deletions and failover go on, and deleting must end the refusals.

use std::time::Duration;

use barque_chaos::history::Violation;
use barque_tests::Client;
use http::Method;

use super::{Begun, Nemesis};
use crate::cluster::{Cluster, STORAGE_QUOTA_MIB};
use crate::failure::{Harness, violation};
use crate::workload::large::{SECRETS, secret};
use crate::workload::{Answer, Run, is_over_storage_quota, until};

/// Sizes of the filling objects. The small ones use up the rest, so that the
/// workloads meet the quota too.
const SIZES: [usize; 3] = [512 << 10, 32 << 10, 2 << 10];
/// Bytes accepted beyond which the quota counts as not enforced.
const MAX_ACCEPTED: usize = (STORAGE_QUOTA_MIB + 2) << 20;
/// For each step.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The runaway client.
struct Filler<'a> {
    run: &'a Run,
    created: Vec<String>,
    bytes: usize,
}

fn unavailable(why: String) -> Violation {
    violation("not-available", format!("at the storage quota: {why}"))
}

/// Creates a Secret; false if the quota refuses it.
async fn create(client: &Client, name: &str, bytes: usize) -> Result<bool, String> {
    let request = client.request(Method::POST, SECRETS).json(&secret(name, rand::random(), bytes));
    let response = request.timeout(TIMEOUT).send().await.map_err(|error| error.to_string())?;
    match response.status.as_u16() {
        // 409: an earlier attempt took effect.
        201 | 409 => Ok(true),
        _ if is_over_storage_quota(&response) => Ok(false),
        status => Err(format!("{} answered {status}: {}", response.asked, response.text())),
    }
}

impl Filler<'_> {
    /// Reads or deletes a Secret; whether it existed.
    async fn call(&self, client: &Client, method: Method, name: &str) -> Result<bool, Violation> {
        let path = format!("{SECRETS}/{name}");
        let attempt = || async {
            match self.run.call(client, method.clone(), &path, None).await {
                Answer::Done(_) => Ok(true),
                Answer::Absent => Ok(false),
                other => Err(format!("{method} {path} at {}: {other:?}", client.address())),
            }
        };
        until(TIMEOUT, attempt).await.map_err(unavailable)
    }

    /// Writes until every one of these masters refuses objects of every size.
    async fn fill(&mut self, clients: &[Client]) -> Result<(), Violation> {
        for client in clients {
            for bytes in SIZES {
                while self.grow(client, bytes).await? {}
            }
        }
        Ok(())
    }

    /// Tries to add one object, and reads it back; whether it was accepted.
    async fn grow(&mut self, client: &Client, bytes: usize) -> Result<bool, Violation> {
        let name = format!("filler-{}", self.run.value());
        let response = create(client, &name, bytes).await;
        let accepted = match response {
            Ok(accepted) => accepted,
            Err(_) => until(TIMEOUT, || create(client, &name, bytes)).await.map_err(unavailable)?,
        };
        let exists = self.call(client, Method::GET, &name).await?;
        if exists {
            self.created.push(name.clone());
            self.bytes += bytes;
        }
        if accepted && !exists {
            Err(violation("lost-write", format!("{name} was created and does not exist")))
        } else if response == Ok(false) && exists {
            Err(violation("refused-write-applied", format!("{name} was over the storage quota and exists")))
        } else if self.bytes > MAX_ACCEPTED {
            let what = format!("{} bytes were accepted under a quota of {STORAGE_QUOTA_MIB} MiB", self.bytes);
            Err(violation("over-storage-quota", what))
        } else {
            Ok(accepted)
        }
    }

    /// Deletes what it created. Then each master has to accept growth again.
    async fn drain(&self, clients: &[Client]) -> Result<(), Violation> {
        for (name, client) in self.created.iter().zip(clients.iter().cycle()) {
            self.call(client, Method::DELETE, name).await?;
        }
        for client in clients {
            let name = format!("filler-{}", self.run.value());
            let accepted = until(TIMEOUT, || async {
                let refusal = format!("{} still refuses growth after the deletions", client.address());
                create(client, &name, SIZES[0]).await?.then_some(()).ok_or(refusal)
            });
            accepted.await.map_err(unavailable)?;
            self.call(client, Method::DELETE, &name).await?;
        }
        Ok(())
    }
}

impl Nemesis {
    /// Runs [`super::Scenario::StorageQuota`] to its end.
    pub(super) async fn exhaust_quota(&mut self, cluster: &mut Cluster) -> Harness<Begun> {
        let mut filler = Filler { run: &self.run, created: Vec::new(), bytes: 0 };
        self.found.extend(filler.fill(&self.run.clients()).await.err());

        let victims: Vec<_> = cluster.leader().filter(|_| cluster.minority() > 0).into_iter().collect();
        cluster.kill(&victims)?;
        let all = cluster.servers().into_iter().zip(self.run.clients());
        let survivors: Vec<_> = all.filter(|(name, _)| cluster.runs(name)).map(|(_, client)| client).collect();
        self.found.extend(filler.fill(&survivors).await.err());

        self.found.extend(filler.drain(&survivors).await.err());
        Ok(Begun { victims, detail: format!("{} KiB accepted", filler.bytes >> 10), ..Begun::default() })
    }
}
