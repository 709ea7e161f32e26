//! The restart lock for `barque install`, which restarts a master itself to give it another zone.

use std::time::Duration;

use barque_admin::messages::ChangedMember;
use barque_admin::routes::{ReleaseRestartLock, TakeRestartLock};
use barque_api::{Reason, StatusError};
use barque_master_core::restart_lock;
use barque_pipeline::auth::User;
use barque_process::errors::chain;

use super::ClusterPaths;

const PURPOSE: &str = "install";
/// As long as the command waits for a master by default.
const TTL: Duration = Duration::from_mins(5);

impl ClusterPaths {
    pub(super) async fn lock_for_restart(
        &self,
        _: &User,
        request: TakeRestartLock,
    ) -> Result<ChangedMember, StatusError> {
        let member = self.find(&request.member)?.member;
        let locked = restart_lock::acquire(&self.store, &self.world, member.id, PURPOSE, TTL, None).await;
        locked.map_err(|blocked| StatusError::new(Reason::TooManyRequests, chain(&blocked)))?;
        Ok(ChangedMember { id: member.id.0, name: member.name, role: None })
    }

    pub(super) async fn unlock_after_restart(
        &self,
        _: &User,
        request: ReleaseRestartLock,
    ) -> Result<ChangedMember, StatusError> {
        let member = self.find(&request.member)?.member;
        let released = restart_lock::release(&self.store, &self.world, member.id, PURPOSE).await;
        released.map_err(|error| StatusError::new(Reason::ServiceUnavailable, error.to_string()))?;
        Ok(ChangedMember { id: member.id.0, name: member.name, role: None })
    }
}
