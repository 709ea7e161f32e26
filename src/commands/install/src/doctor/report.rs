//! Turns failed checks into the error that stops an installation.

pub(super) use barque_admin::checks::Level;
use barque_admin::checks::Report;

use crate::error::Error;

pub(crate) trait Preflight {
    /// The error names the checks.
    fn into_preflight_result(self) -> Result<(), Error>;
    /// The error has each failure's message.
    fn into_detailed_result(self) -> Result<(), Error>;
}

impl Preflight for Report {
    fn into_preflight_result(self) -> Result<(), Error> {
        self.failures().map_or(Ok(()), |failed| Err(Error::Preflight(failed)))
    }

    fn into_detailed_result(self) -> Result<(), Error> {
        let failures = self.findings.into_iter().filter(|finding| finding.level == Level::Fail);
        let messages: Vec<String> = failures.map(|finding| finding.message).collect();
        if messages.is_empty() { Ok(()) } else { Err(Error::Preflight(messages.join("; "))) }
    }
}
