//! Shows a new cluster's recovery key at the end of its installation.

use barque_admin::remote::Remote;
use barque_admin::routes::ExportRecoveryKey;
use barque_process::errors::chain;
use barque_process::{errln, outln};

/// The machine is installed by now, so a failure is only a warning.
pub async fn print(admin: &Remote) {
    match admin.call(ExportRecoveryKey {}).await {
        Ok(answer) => outln!(
            "\nThis recovery key and a backup restore the cluster. Keep it secret, and off these machines:\n\n  {}\n\n\
             `barque cluster recovery-key` prints it again while the cluster runs.",
            answer.body.key
        ),
        Err(error) => {
            errln!("warning: run `barque cluster recovery-key`, and keep the key; it failed here: {}", chain(&error));
        }
    }
}
