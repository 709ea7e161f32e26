//! The findings of `barque doctor` and of the production checklist.

use std::fmt;

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[doc(hidden)]
pub enum Level {
    Ok,
    /// Works badly, or could not be checked.
    Warn,
    Fail,
}

/// The result of one check. The constructors ensure that each problem has a remedy.
#[derive(Debug, Serialize)]
pub struct Finding {
    #[doc(hidden)]
    pub check: &'static str,
    #[doc(hidden)]
    pub level: Level,
    #[doc(hidden)]
    pub message: String,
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
    #[doc(hidden)]
    pub findings: Vec<Finding>,
}

impl Report {
    /// The names of the checks that failed, if any did.
    pub fn failures(&self) -> Option<String> {
        let mut failed: Vec<_> = self.findings.iter().filter(|it| it.level == Level::Fail).map(|it| it.check).collect();
        failed.dedup();
        (!failed.is_empty()).then(|| failed.join(", "))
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
