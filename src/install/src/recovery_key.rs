//! Shows a new cluster's recovery key at the end of its installation.

use barque_admin::remote::Remote;
use barque_process::errors::chain;
use barque_process::outln;
use reqwest::Method;

/// The machine is installed by now, so a failure is only a warning.
pub async fn print(admin: &Remote) {
    match admin.json(Method::POST, "/barque/v1/recovery-key", None).await {
        Ok(answer) => outln!(
            "\nThis recovery key and a backup restore the cluster. Keep it secret, and off these machines:\n\n  {}\n\n\
             `barque cluster recovery-key` prints it again while the cluster runs.",
            answer["key"].as_str().unwrap_or_default()
        ),
        Err(error) => {
            eprintln!(
                "warning: run `barque cluster recovery-key`, and keep the key; it failed here: {}",
                chain(&error)
            );
        }
    }
}
