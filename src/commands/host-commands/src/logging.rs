//! Log output: to standard error, text or JSON.

mod spans;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io;
use std::panic::PanicHookInfo;

use barque_config::LogConfig;
use barque_process::journal::{self, Priority};
use tracing::{Dispatch, Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use self::spans::{Deferred, Line};

/// These log an error for every call that a shutdown interrupts. A real failure of Raft is logged where it occurs.
/// netlink warns of each remaining entry of a dump that is interrupted and repeated.
const QUIET: &str = "openraft::raft::raft_inner=off,openraft::raft::stream_append=off,netlink_proto=error";

/// A later directive for the same module wins, so a user can still name them.
fn with_quiet_targets(filter: &str) -> String {
    // tungstenite traces every payload, which includes the input of `kubectl exec`.
    format!("{QUIET},tungstenite=off,{filter}")
}

/// Standard error, with a priority for the journal. The formatter writes each event in one call.
struct Stderr(Priority);

impl MakeWriter<'_> for Stderr {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self(match *event.level() {
            Level::ERROR => Priority::Error,
            Level::WARN => Priority::Warning,
            Level::INFO => Priority::Info,
            _ => Priority::Debug,
        })
    }
}

impl io::Write for Stderr {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        journal::write(self.0, lines).map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The default hook's message, with a priority.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
    journal::print(Priority::Critical, &format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>")));
    if backtrace.status() == BacktraceStatus::Captured {
        journal::print(Priority::Critical, &format!("stack backtrace:\n{backtrace}"));
    }
}

/// Installs the process's log output.
///
/// # Errors
/// When the filter cannot be parsed.
pub fn install(log: &LogConfig) -> Result<(), ParseError> {
    if journal::is_connected() {
        std::panic::set_hook(Box::new(report_panic));
    }
    subscriber(log, Stderr(Priority::Info))?.init();
    Ok(())
}

fn subscriber<W>(log: &LogConfig, writer: W) -> Result<Dispatch, ParseError>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let directives = with_quiet_targets(&log.level);
    // Also a filter that names only some modules gets their lines with the spans of others.
    let filter = EnvFilter::builder().parse(format!("{}=error,{directives}", spans::TARGET))?;
    // A line that cannot be written (its file is on a full disk, say) is lost. To complain about it on standard
    // error, which is what failed, would panic, and take whichever thread had something to say with it.
    let output = tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(false).log_internal_errors(false);
    let registry = tracing_subscriber::registry();
    Ok(if log.json {
        Dispatch::new(registry.with(Deferred(output.json().event_format(Line::Json))).with(filter))
    } else {
        Dispatch::new(registry.with(Deferred(output.event_format(Line::Text))).with(filter))
    })
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::filter::{LevelFilter, Targets};

    use super::*;

    /// Three lines without their times: one before a span, and two in it.
    fn lines(level: &str, json: bool) -> Vec<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = LogConfig { level: level.to_owned(), json };
        tracing::dispatcher::with_default(&subscriber(&log, file.reopen().unwrap()).unwrap(), || {
            tracing::warn!(target: "app", "outside");
            let late = tracing::field::Empty;
            let span = tracing::error_span!(target: "barque_span", parent: None, "work", id = "a\"\n", late);
            let _entered = span.enter();
            tracing::warn!(target: "app", count = 1, "work: failed");
            span.record("late", "b");
            tracing::warn!(target: "app", id = 2, "own");
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        text.lines().map(|line| line.split_once('Z').unwrap().1.to_owned()).collect()
    }

    #[test]
    fn lines_keep_their_shape_and_end_with_the_fields_of_their_span() {
        for level in ["info", "warn", "app=warn", "barque=off,app=warn"] {
            assert_eq!(
                lines(level, false),
                [
                    "  WARN app: outside",
                    r#"  WARN app: work: failed count=1 id="a\"\n""#,
                    r#"  WARN app: own id=2 late="b""#,
                ]
            );
            assert_eq!(
                lines(level, true),
                [
                    r#"","level":"WARN","fields":{"message":"outside"},"target":"app"}"#,
                    r#"","level":"WARN","fields":{"message":"work: failed","count":1,"id":"a\"\n"},"target":"app"}"#,
                    r#"","level":"WARN","fields":{"message":"own","id":2,"late":"b"},"target":"app"}"#,
                ]
            );
        }
    }

    #[test]
    fn websocket_payloads_are_not_traced() {
        let filter: Targets = with_quiet_targets("trace").parse().unwrap();
        let traces = |target| filter.would_enable(target, &LevelFilter::TRACE.into_level().unwrap());
        assert!(traces("barque_apiserver::http") && !traces("tungstenite::protocol::frame"));
    }

    #[test]
    fn calls_that_a_shutdown_interrupts_are_not_errors() {
        let logs = |filter: &str, target| {
            let filter: Targets = with_quiet_targets(filter).parse().unwrap();
            filter.would_enable(target, &LevelFilter::ERROR.into_level().unwrap())
        };
        let default = LogConfig::default().level;
        assert!(logs(&default, "openraft::core::raft_core") && !logs(&default, "openraft::raft::raft_inner"));
        assert!(logs("openraft::raft::raft_inner=error", "openraft::raft::raft_inner"));
    }
}
