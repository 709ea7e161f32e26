//! What holds after any history of applies and updates by several managers.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::schema::builtin;
use crate::testing::object;

const MANAGERS: [&str; 3] = ["ann", "bob", "kim"];
/// Fields that get another value from each manager: no two can own them.
const DISPUTED: [&str; 5] = ["f:image", "f:minReadySeconds", "f:progressDeadlineSeconds", "f:replicas", "f:team"];

/// One write.
#[derive(Debug, Clone)]
struct Step {
    manager: usize,
    /// By server-side apply; else by an update.
    applies: bool,
    /// Which disputed fields it has, besides the images of containers.
    fields: [bool; 4],
    containers: usize,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = (0..MANAGERS.len(), any::<bool>(), any::<[bool; 4]>(), 0..3_usize)
        .prop_map(|(manager, applies, fields, containers)| Step { manager, applies, fields, containers });
    prop::collection::vec(step, 1..8)
}

impl Step {
    fn write(&self, minute: usize) -> Write<'static> {
        Write {
            manager: MANAGERS[self.manager],
            subresource: "",
            typedef: builtin().kind("apps", "v1", "Deployment"),
            has_status: true,
            status_keeps: &[],
            now: format!("2026-11-24T08:{minute:02}:00Z").parse().expect("a time"),
        }
    }

    fn configuration(&self) -> Object {
        let own = self.manager + 1;
        let metadata = json!({"name": "web", "labels": {"app": "web"}});
        let mut config = object(json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata}));
        let [team, numbers @ ..] = self.fields;
        if team {
            config.set(&["metadata", "labels", "team"], json!(MANAGERS[self.manager]));
        }
        for (field, given) in ["minReadySeconds", "progressDeadlineSeconds", "replicas"].into_iter().zip(numbers) {
            if given {
                config.set(&["spec", field], json!(own));
            }
        }
        if self.containers > 0 {
            let container = |at: usize| json!({"name": format!("c{at}"), "image": format!("i{own}")});
            config.set(&["spec", "template", "spec", "containers"], (0..self.containers).map(container).collect());
        }
        config
    }

    /// The object after the write, which takes from others what it must.
    fn take(&self, live: Option<&Object>, minute: usize) -> Object {
        let (config, write) = (self.configuration(), self.write(minute));
        if self.applies {
            return apply(live, &config, &write, true).expect("forced");
        }
        let mut new = match live {
            Some(live) => merge_configuration(live.clone(), &config, write.typedef),
            None => config,
        };
        update(live, &mut new, &write);
        new
    }
}

/// Fields that two managers own and cannot share.
fn quarrel(one: &Entry, other: &Entry) -> Vec<String> {
    let mut shared = Vec::new();
    if one.manager != other.manager {
        set::paths(&set::intersection(&one.fields, &other.fields), &mut |path| shared.extend(path.last().cloned()));
    }
    shared.retain(|field| DISPUTED.contains(&field.as_str()));
    shared
}

proptest! {
    #[test]
    fn histories_end_in_order(history in steps()) {
        let mut live: Option<Object> = None;
        for (minute, step) in history.iter().enumerate() {
            let new = step.take(live.as_ref(), minute);
            let given = merge_configuration(new.clone(), &step.configuration(), step.write(minute).typedef);
            prop_assert_eq!(&given, &new, "everything that was given is there");
            prop_assert_eq!(&step.take(Some(&new), minute + 30), &new, "the same once more changes nothing");

            let written = new.get(&["metadata", "managedFields"]).cloned().expect("somebody owns the label");
            let entries = decode(written.clone()).expect("in order");
            prop_assert_eq!(encode(entries.clone()), written, "what is read is what was written");
            for (at, one) in entries.iter().enumerate() {
                for other in &entries[at + 1..] {
                    prop_assert_eq!(quarrel(one, other), Vec::<String>::new());
                }
            }
            live = Some(new);
        }
    }
}
