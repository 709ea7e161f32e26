//! Plays a scenario: does what its steps say and writes down what comes of it.

mod availability;
pub mod script;
pub mod sight;
mod stage;
pub mod timeline;

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

use self::script::{Field, Script, Step};
use self::sight::Hardship;
use self::stage::Stage;
use self::timeline::Timeline;
use crate::office::RESTLESS;

/// Steps happen at the beginning of a second; this long after it people look
/// what has happened.
const LOOK: Duration = Duration::from_millis(900);
/// For nodes to join before the first step.
const PRELUDE: Duration = Duration::from_secs(5);
/// The same when leaders have it hard.
const LONG_PRELUDE: Duration = Duration::from_mins(5);
/// How long things go on after the last step when leaders have it hard: longer
/// than a Deployment may be without progress before that is written down.
const EPILOGUE: Duration = Duration::from_mins(15);
/// In the end nothing happens for so long.
const QUIET: Duration = Duration::from_mins(1);

/// What came of a scenario.
#[derive(Debug, Serialize, Deserialize)]
pub struct Played {
    /// Every change, second by second.
    pub timeline: String,
    /// What there was in the end.
    pub end: Vec<String>,
    /// What duties wrote, and how often, while nothing happened any more.
    pub restless: BTreeMap<String, u32>,
}

/// Plays a scenario, and may make it hard for leaders, or have them leave out a
/// duty.
///
/// # Errors
/// When the cluster cannot be set up, a former leader gets its way, or too many Pods
/// are deleted.
pub async fn play(script: Script, hardship: Option<Hardship>, left_out: Option<String>) -> Result<Played, String> {
    let mut switched_off: HashSet<String> = left_out.into_iter().collect();
    if !script.duties.iter().any(|duty| duty == RESTLESS) {
        switched_off.insert(RESTLESS.to_owned());
    }
    let stage = Stage::set(script.nodes, script.scheduler, switched_off, hardship).await;
    let mut stage = stage.map_err(|error| error.to_string())?;
    let begun = Instant::now() + if hardship.is_some() { LONG_PRELUDE } else { PRELUDE };
    sleep_until(begun).await;
    let kinds: Result<Vec<_>, _> =
        script.show.iter().map(|kind| stage.target(&format!("{kind}/any")).map(|target| target.resource)).collect();
    let mut timeline = Timeline::new(kinds.map_err(|error| error.to_string())?, stage.view());
    let first_revision = stage.view().revision();
    let mut second = 0;
    let epilogue = hardship.map(|_| Step::Wait(EPILOGUE));
    let steps: Vec<Step> = script.steps.into_iter().chain(epilogue).chain([Step::Wait(QUIET)]).collect();
    let last = steps.len() - 1;
    for (number, step) in steps.into_iter().enumerate() {
        if number == last {
            stage.take_writes();
        }
        let done = match step {
            Step::Wait(time) => {
                for _ in 0..time.as_secs() {
                    sleep_until(begun + Duration::from_secs(second) + LOOK).await;
                    timeline.look(second, stage.view())?;
                    second += 1;
                }
                sleep_until(begun + Duration::from_secs(second)).await;
                continue;
            }
            Step::Apply(object) => stage.apply(object).await.map(|name| format!("apply {name}")),
            Step::Patch { object, part, merge } => {
                let place = part.iter().fold(object.clone(), |object, part| format!("{object}/{part}"));
                let text = format!("patch {place} {merge}");
                stage.patch(&object, part.as_deref(), merge).await.map(|()| text)
            }
            Step::Read { object, field } => {
                stage.read(&object, &field).map(|value| format!("{object}{field} is {value}"))
            }
            Step::Measure { metric, pod, value } => {
                let of = pod.as_ref().map(|pod| format!(" of {pod}")).unwrap_or_default();
                let text = format!("{metric}{of} is measured as {value}");
                stage.measure(metric, pod, value);
                Ok(text)
            }
            Step::Delete { object, propagation, grace } => {
                let done = stage.delete(&object, propagation.as_deref(), grace).await;
                done.map(|()| format!("delete {object}"))
            }
            Step::Evict(object) => stage.evict(&object).await.map(|()| format!("evict {object}")),
            Step::Lose(machine) => stage.lose(&machine).map(|()| format!("{machine} loses power")),
            Step::StopAgent(node) => stage.stop_agent(&node).map(|()| format!("the agent of {node} stops")),
            Step::DropProbes(node) => stage.drop_probes(&node).map(|()| format!("probes of {node} are dropped")),
            Step::LoseQuorum {} => {
                stage.lose_quorum();
                Ok("no master leads".to_owned())
            }
            Step::Start(machine) => stage.start(&machine).await.map(|()| format!("{machine} starts")),
            Step::Erase(record) => stage.erase(&record).await.map(|()| format!("{record} is lost")),
            Step::ChangeLeader {} => {
                stage.change_leader();
                Ok("another master leads".to_owned())
            }
        };
        timeline.say(&match done {
            Ok(text) => format!("> {text}"),
            Err(error) => format!("> refused: {error}"),
        });
    }
    stage.check_refusals()?;
    if let Some(min_available) = script.min_available {
        availability::check(stage.view(), first_revision, min_available)?;
    }
    let (mut end, restless) = (timeline.end(), stage.take_writes());
    for Field { object, field } in &script.end {
        let value = stage.read(object, field).unwrap_or_else(|error| error.to_string());
        end.push(format!("{object}{field} is {value}"));
    }
    Ok(Played { end, restless, timeline: timeline.text().to_owned() })
}
