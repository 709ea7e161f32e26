//! The findings of the checks.

use std::fmt;

use serde::Serialize;

use crate::error::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    /// Works badly, or could not be checked.
    Warn,
    Fail,
}

/// The result of one check. The constructors ensure that each problem has a remedy.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub(super) check: &'static str,
    pub(super) level: Level,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<String>,
}

impl Finding {
    /// A check that passed.
    pub fn ok(check: &'static str, message: impl Into<String>) -> Self {
        Self { check, level: Level::Ok, message: message.into(), remedy: None }
    }

    /// A problem that does not fail the report.
    pub fn warn(check: &'static str, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, level: Level::Warn, message: message.into(), remedy: Some(remedy.into()) }
    }

    /// A problem that fails the report.
    pub fn fail(check: &'static str, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { level: Level::Fail, ..Self::warn(check, message, remedy) }
    }
}

/// All findings.
#[derive(Debug, Serialize)]
pub struct Report {
    pub(super) findings: Vec<Finding>,
}

impl Report {
    /// The names of the checks that failed, if any did.
    pub fn failures(&self) -> Option<String> {
        let mut failed: Vec<_> = self.findings.iter().filter(|it| it.level == Level::Fail).map(|it| it.check).collect();
        failed.dedup();
        (!failed.is_empty()).then(|| failed.join(", "))
    }

    pub(crate) fn into_preflight_result(self) -> Result<(), Error> {
        self.failures().map_or(Ok(()), |failed| Err(Error::Preflight(failed)))
    }

    /// As [`Self::into_preflight_result`], with each failure's message in the error.
    pub(crate) fn into_detailed_result(self) -> Result<(), Error> {
        let failures = self.findings.into_iter().filter(|finding| finding.level == Level::Fail);
        let messages: Vec<String> = failures.map(|finding| finding.message).collect();
        if messages.is_empty() { Ok(()) } else { Err(Error::Preflight(messages.join("; "))) }
    }
}

impl FromIterator<Finding> for Report {
    fn from_iter<I: IntoIterator<Item = Finding>>(findings: I) -> Self {
        Self { findings: findings.into_iter().collect() }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding { check, level, message, remedy } in &self.findings {
            let level = match level {
                Level::Ok => "ok",
                Level::Warn => "WARN",
                Level::Fail => "FAIL",
            };
            writeln!(f, "  {level:<4}  {check:<9} {message}")?;
            if let Some(remedy) = remedy {
                writeln!(f, "{:18}fix: {remedy}", "")?;
            }
        }
        Ok(())
    }
}
