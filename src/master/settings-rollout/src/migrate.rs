//! Takes a cluster's settings over from masters of 0.6.0.
//!
//! A file with `defaults: 2` or more turns on the options of [`IMPLIED`]. A new master's file has no `defaults`, so
//! the cluster's settings must come to say so. A master of 0.6.0 would restart for that change. It is therefore made
//! once every master reports that it would change nothing there, and that no rollback can bring 0.6.0 back.
//! Nothing records that it was made, so it is made again after the restore of an older backup.

use std::collections::BTreeMap;

use barque_config::ServerConfig;
use barque_config::cluster_settings::ClusterSettings;
use barque_config::migrate::IMPLIED;
use barque_raft::RaftStore;
use serde_json::Value;

use super::active::Active;
use super::reports::{self, Report};

/// The note of the version that writes the options down.
pub const NOTE: &str = "record what `defaults` in the masters' files implied";

fn value(config: &ServerConfig, option: &str) -> Option<bool> {
    ClusterSettings::of(config).get(option)?.as_bool()
}

/// The options that the settings lack, and that this master would not run differently with if they were true there.
pub fn settled(config: &ServerConfig, settings: &ClusterSettings) -> Vec<String> {
    let is_settled = |option: &&str| settings.get(option).is_none() && value(config, option).is_some();
    IMPLIED.into_iter().filter(is_settled).map(str::to_owned).collect()
}

/// Those of them that this master's file implies. Unlike a value in the file, such a one yields to the settings.
pub fn implied(active: &Active, settings: &ClusterSettings) -> Vec<String> {
    let yields = |option: &String| {
        let mut off = settings.clone();
        off.set(option, Value::Bool(false));
        value(&active.config, option) == Some(true)
            && active.validate(&off).is_ok_and(|loaded| value(&loaded.config, option) == Some(false))
    };
    settled(&active.config, settings).into_iter().filter(yields).collect()
}

/// The settings with those of the `implied` options that all masters are ready for, if there are any.
pub fn written_down(
    settings: &ClusterSettings,
    version: u64,
    implied: &[String],
    masters: &[Option<Report>],
) -> Option<ClusterSettings> {
    let mut new = settings.clone();
    for option in implied {
        let is_ready = |report: &Report| report.progress.version == version && report.settled.contains(option);
        if masters.iter().all(|report| report.as_ref().is_some_and(is_ready)) {
            new.set(option, Value::Bool(true));
        }
    }
    (new != *settings).then_some(new)
}

/// What to publish as [`Report::digests`]. Masters of 0.6.0 would take any other digests than their own for a
/// difference, so they are shown those of the first of them.
pub fn digests_for_old_masters(store: &RaftStore) -> BTreeMap<String, String> {
    let masters = reports::all(store).into_iter().filter(|(status, _)| status.member.id != store.id());
    let mut others = masters.filter_map(|(_, report)| report);
    let mut digests = others.find(|report| report.sections.is_none()).map(|report| report.digests).unwrap_or_default();
    // They compare no such section. It makes a master that is rolled back replace this report with its own.
    digests.insert("borrowed".to_owned(), String::new());
    digests
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use barque_admin::settings::Progress;
    use serde_json::json;

    use super::*;
    use crate::Loaded;

    fn master(data_dir: &Path, mut file: Value) -> Active {
        let machine = json!({
            "id": 1, "name": "m1", "dataDir": data_dir, "api": {"listen": "0.0.0.0:1"},
            "cluster": {"listen": "0.0.0.0:2", "advertise": "m1:2"}, "tls": {"ca": "a", "certificate": "b", "key": "c"},
        });
        file.as_object_mut().unwrap().extend(machine.as_object().unwrap().clone());
        let (config, data_dir) = (ServerConfig::parse(file.clone()).unwrap(), data_dir.to_owned());
        let reload = move |settings: &ClusterSettings| {
            let mut document = file.clone();
            settings.underlay(&mut document, &data_dir);
            Ok(Loaded { config: ServerConfig::parse(document).unwrap(), overridden: Vec::new() })
        };
        Active::open(config, Box::new(reload))
    }

    #[test]
    fn only_what_a_file_implies_is_written_down_and_no_master_restarts() {
        let (dir, none) = (tempfile::tempdir().unwrap(), ClusterSettings::default());
        assert!(implied(&master(dir.path(), json!({"defaults": 1})), &none).is_empty());
        let explicit = master(dir.path(), json!({"defaults": 4, "ingress": {"enabled": true}}));
        assert_eq!(implied(&explicit, &none), ["loadBalancers.enabled"]);

        let active = master(dir.path(), json!({"defaults": 4}));
        let options = implied(&active, &none);
        let ready = Report { settled: settled(&explicit.config, &none), ..Report::default() };
        let new = written_down(&none, 0, &options, &[Some(ready.clone())]).unwrap();
        assert_eq!(json!(new), json!({"ingress": {"enabled": true}, "loadBalancers": {"enabled": true}}));
        assert_eq!(active.adopt(1, &new), Ok(Some(Vec::new())));
        assert!(implied(&active, &new).is_empty());

        let behind = Report { progress: Progress { version: 7, ..Progress::default() }, ..ready.clone() };
        for other in [None, Some(Report::default()), Some(behind)] {
            assert!(written_down(&none, 0, &options, &[Some(ready.clone()), other]).is_none());
        }
    }
}
