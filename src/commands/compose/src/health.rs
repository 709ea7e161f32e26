//! `healthcheck`, over the image's `HEALTHCHECK`. It becomes a readiness probe only: Compose does not restart
//! an unhealthy container either.

use barque_api::compose::Image;
use serde_json::{Value, json};

use crate::Error;
use crate::node::Node;
use crate::private::{Private, unmark};

/// Docker's default interval and timeout.
const DEFAULT_SECONDS: u64 = 30;
/// The variable that holds a check's script or, with a position, one of its words.
const VARIABLE: &str = "BARQUE_HEALTHCHECK";

/// A container's readiness probe.
#[derive(Default)]
pub struct Probe {
    pub value: Value,
    /// Its command names variables from a Secret, which only Barque's agents expand there.
    pub has_variables: bool,
}

/// `image` is `None` if no node has described it, and so none is known to expand such variables.
pub fn probe(check: &Node<'_>, image: Option<&Image>, private: &mut Private) -> Result<Probe, Error> {
    let test = check.get("test");
    let words: Vec<String> = test.texts()?.into_iter().map(str::to_owned).collect();
    let kind = words.first().map(|kind| unmark(kind)).unwrap_or_default();
    if check.get("disable").flag()? == Some(true) || (kind == "NONE" && words.len() == 1) {
        check.ignore();
        return Ok(Probe::default());
    }
    let inherited = image.and_then(|image| image.healthcheck.clone()).unwrap_or_default();
    let command = match (kind.as_str(), words.as_slice()) {
        (_, []) if inherited.command.is_empty() => {
            if check.value.is_object() {
                check.skip("it has no test, and the image has no known HEALTHCHECK");
            }
            return Ok(Probe::default());
        }
        (_, []) => inherited.command,
        (_, [script]) if test.value.is_string() => in_shell(script, &[], private),
        ("CMD-SHELL", [_, script, rest @ ..]) => in_shell(script, rest, private),
        ("CMD", [_, command @ ..]) if !command.is_empty() => command.to_vec(),
        _ => return Err(test.error("expected CMD or CMD-SHELL with a command, or NONE")),
    };
    let has_private = command.iter().any(|word| private.hides(word));
    let has_variables = has_private && image.is_some();
    let command: Vec<String> = if has_variables {
        private.words(VARIABLE, &command)
    } else {
        command.iter().map(|word| private.leave(word)).collect()
    };
    if has_private && !has_variables {
        test.warn("the role view can read the values of its variables; use CMD-SHELL to hide them");
    }
    // A container is not ready until its first success, however long that takes.
    check.get("start_period").seconds()?;
    let first_set = |own: Option<u64>, inherited: u64| own.into_iter().chain([inherited]).find(|value| *value > 0);
    let value = json!({
        "exec": {"command": command},
        "periodSeconds": first_set(check.get("interval").seconds()?, inherited.interval_seconds).unwrap_or(DEFAULT_SECONDS),
        "timeoutSeconds": first_set(check.get("timeout").seconds()?, inherited.timeout_seconds).unwrap_or(DEFAULT_SECONDS),
        "failureThreshold": first_set(check.get("retries").number::<u32>()?.map(u64::from), inherited.retries),
    });
    Ok(Probe { value, has_variables })
}

fn in_shell(script: &str, arguments: &[String], private: &mut Private) -> Vec<String> {
    let script = if private.hides(script) {
        private.set(VARIABLE, script);
        format!("eval \"${VARIABLE}\"")
    } else {
        script.to_owned()
    };
    [&["/bin/sh".to_owned(), "-c".to_owned(), script], arguments].concat()
}
