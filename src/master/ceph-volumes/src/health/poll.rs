//! The leader's loop that keeps the record current.

use std::time::Duration;

use barque_ceph::{Client, Error};
use barque_master_core::ceph::Ceph;
use barque_process::errors::chain;
use barque_runtime::DutyContext;
use barque_runtime::loops::{Loop, LoopError, Pass, drive};
use tokio::time::timeout;

use super::orphans::Search;
use super::output::{Maps, Status};
use super::record::{Failure, NAME, OBSERVATIONS, Observation, State};

/// The pause between rounds. With [`ROUND_TIMEOUT`], it makes the 30 s of promise 12.
const PERIOD: Duration = Duration::from_secs(10);
const ROUND_TIMEOUT: Duration = Duration::from_secs(20);

/// Polls until the term ends. Without the setting it returns at once.
pub(crate) async fn run(ceph: Option<&Ceph>, context: &DutyContext) {
    if let Some(ceph) = ceph {
        let poll = Poll { client: ceph.client.clone(), maps: None };
        tokio::join!(drive(poll, context), drive(Search(ceph.clone()), context));
    }
}

struct Poll {
    client: Client,
    /// Cached, because each run of `ceph` costs about 0.3 s of CPU time.
    maps: Option<Maps>,
}

impl Poll {
    async fn observe(&mut self) -> Result<State, Error> {
        let status: Status = self.client.ceph_json(&["status"]).await?;
        let maps = match self.maps.take().filter(|maps| maps.are_current(&status)) {
            Some(maps) => maps,
            // Those with an epoch come first, so that the next round notices a change in between.
            None => Maps {
                mon: self.client.ceph_json(&["mon", "dump"]).await?,
                osd: self.client.ceph_json(&["osd", "dump"]).await?,
                crush: self.client.ceph_json(&["osd", "crush", "dump"]).await?,
                hosts: self.client.ceph_json(&["node", "ls"]).await?,
            },
        };
        Ok(self.maps.insert(maps).state(&status))
    }
}

impl Loop for Poll {
    const NAME: &'static str = "ceph-health";
    const WATCHES: &'static [&'static str] = &[];

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let outcome = match timeout(ROUND_TIMEOUT, self.observe()).await {
            Ok(Ok(state)) => Ok(state),
            Ok(Err(Error::Unreachable(_))) => Err(Failure::Unreachable),
            Ok(Err(error @ Error::Denied { .. })) => Err(Failure::Refused(error.to_string())),
            Ok(Err(error)) => Err(Failure::NotChecked(chain(&error))),
            Err(_) => Err(Failure::NotChecked(format!("`ceph` did not finish in {} s", ROUND_TIMEOUT.as_secs()))),
        };
        let seen = Observation { term: pass.context.token.term(), outcome };
        // A record that cannot be decoded is replaced.
        let stored = OBSERVATIONS.get(&pass.context.store.view().snapshot(), NAME).ok().flatten();
        if stored.as_ref() != Some(&seen) {
            let put = OBSERVATIONS.put(NAME, &seen);
            pass.context.commit(Vec::new(), vec![put]).await?;
        }
        pass.again_after(PERIOD);
        Ok(())
    }
}
