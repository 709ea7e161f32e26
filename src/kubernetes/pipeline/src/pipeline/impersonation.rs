//! Asks the authorizers whether one user may act as another, by the rules of [`crate::auth::impersonate`].

use std::sync::Arc;

use barque_api::StatusError;

use super::{Pipeline, judge};
use crate::auth::impersonate::{self, Attempt, Check};
use crate::auth::{Attributes, User};

impl Pipeline {
    /// The first way in which `asker` may make a request as another user.
    ///
    /// # Errors
    /// 403 if there is none.
    pub async fn act_as(&self, asker: &Arc<User>, wanted: &User, asked: &Attributes) -> Result<Attempt, StatusError> {
        let mut first = None;
        for attempt in impersonate::attempts(asker, wanted, asked) {
            match self.check_attempt(&attempt).await {
                Ok(()) => return Ok(attempt),
                Err(error) => first = first.or(Some(error)),
            }
        }
        Err(first.unwrap_or_else(|| StatusError::internal("all impersonation modes failed")))
    }

    async fn check_attempt(&self, Attempt { asker, checks, .. }: &Attempt) -> Result<(), StatusError> {
        for check in checks {
            match check {
                Check::Allowed(asked) => judge(asker, asked, self.decide_fully(asker, asked).await)?,
                Check::AllOrEach(all, each) => {
                    if judge(asker, all, self.decide_fully(asker, all).await).is_err() {
                        for asked in each {
                            judge(asker, asked, self.decide_fully(asker, asked).await)?;
                        }
                    }
                }
                Check::Refused(error) => return Err(error.clone()),
            }
        }
        Ok(())
    }
}
