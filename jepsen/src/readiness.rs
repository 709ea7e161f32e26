//! Whether a master is ready.

use std::time::Duration;

use barque_tests::Client;
use http::Method;

/// Whether a master is ready.
///
/// # Errors
/// Says why not.
pub async fn serves(client: &Client) -> Result<(), String> {
    match client.request(Method::GET, "/readyz").timeout(Duration::from_secs(2)).send().await {
        Ok(answer) if answer.status == 200 => Ok(()),
        Ok(answer) => Err(format!("{}: {}", client.address(), answer.text())),
        Err(error) => Err(format!("{}: {error}", client.address())),
    }
}
