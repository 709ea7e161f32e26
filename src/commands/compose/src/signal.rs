//! `stop_signal`, from the spellings that Docker accepts to the one that Kubernetes does.

use serde_json::{Value, json};

use crate::Error;
use crate::node::Node;

/// Linux's signals 1 to 31, as x86 and ARM number them.
const STANDARD: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE", "ALRM", "TERM",
    "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO",
    "PWR", "SYS",
];
/// Other names of `CHLD`, `ABRT` and `IO`.
const ALIASES: [&str; 3] = ["CLD", "IOT", "POLL"];
/// The C library reserves 32 and 33, which have no names.
const RTMIN: usize = 34;
/// The last real-time signal that is named after `RTMIN`; the rest are named after `RTMAX`.
const RTMID: usize = 49;
const RTMAX: usize = 64;

/// The service's signal as a value of `lifecycle.stopSignal`.
pub fn read(service: &Node<'_>) -> Result<Option<String>, Error> {
    let signal = service.get("stop_signal");
    // Docker takes an empty one, which an unset variable leaves, for the image's.
    if signal.text()? == Some("") {
        return Ok(None);
    }
    signal.parse("a signal such as SIGINT, SIGRTMIN+3 or 15", canonical)
}

/// Sets the signal in the Pod template of a workload's spec.
pub fn set(spec: &mut Value, signal: &str) {
    let pod = &mut spec["template"]["spec"];
    // The API refuses a stop signal in a Pod that names no operating system.
    pod["os"] = json!({"name": "linux"});
    pod["containers"][0]["lifecycle"]["stopSignal"] = json!(signal);
}

fn canonical(text: &str) -> Option<String> {
    let name = match text.parse::<usize>() {
        Ok(number) => name_of(number)?,
        Err(_) => {
            let upper = text.to_ascii_uppercase();
            let bare = upper.strip_prefix("SIG").unwrap_or(&upper);
            (1..=RTMAX).filter_map(name_of).chain(ALIASES.map(str::to_owned)).find(|name| name == bare)?
        }
    };
    Some(format!("SIG{name}"))
}

fn name_of(number: usize) -> Option<String> {
    match number {
        RTMIN => Some("RTMIN".to_owned()),
        RTMAX => Some("RTMAX".to_owned()),
        _ if (RTMIN..=RTMID).contains(&number) => Some(format!("RTMIN+{}", number - RTMIN)),
        _ if (RTMID..RTMAX).contains(&number) => Some(format!("RTMAX-{}", RTMAX - number)),
        _ => STANDARD.get(number.checked_sub(1)?).copied().map(str::to_owned),
    }
}
