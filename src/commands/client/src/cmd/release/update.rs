//! Changes one live object.

use barque_admin::call::{CallError, Options};
use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteError};
use reqwest::Method;
use serde_json::Value;

/// Changes an object as a field manager. `edit` must be idempotent.
pub async fn update(remote: &Remote, path: &str, manager: &str, edit: impl Fn(&mut Value)) -> Result<(), RemoteError> {
    let (target, mut conflicts) = (format!("{path}?fieldManager={manager}"), 0);
    loop {
        let mut object = remote.json(Method::GET, path, None).await?;
        edit(&mut object);
        match remote.json_with(Method::PUT, &target, Some(&object), Options::DEFAULT.repeatable()).await {
            Ok(_) => return Ok(()),
            Err(CallError::Refused { code: 409, .. }) if conflicts < Pace::MAX_CONFLICTS => conflicts += 1,
            Err(error) => return Err(error.into()),
        }
    }
}
