//! The keys that a Compose file may have. Any other is a mistake, such as `volume` for `volumes`, which loses data.
//!
//! Source: `schema/compose-spec.json` of the specification, with Compose 2's `volume_driver` and Swarm's `cluster`.

use serde_json::Value;

use crate::node::{Log, join};

/// The least Jaro similarity of a key that is suggested.
const SIMILAR: f64 = 0.7;
/// Stands for a name that the user chooses.
const NAME: &str = "*";

/// Each mapping that has fixed keys, and those keys. The items of a list have the list's path.
const KEYS: &[(&str, &str)] = &[
    ("", "configs include models name networks secrets services version volumes"),
    ("configs.*", "content environment external file labels name template_driver"),
    ("include", "env_file path project_directory"),
    ("models.*", "context_size model name runtime_flags"),
    ("networks.*", "attachable driver driver_opts enable_ipv4 enable_ipv6 external internal ipam labels name"),
    ("networks.*.external", "name"),
    ("networks.*.ipam", "config driver options"),
    ("networks.*.ipam.config", "aux_addresses gateway ip_range subnet"),
    ("secrets.*", "driver driver_opts environment external file labels name template_driver"),
    (
        "services.*",
        "annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs container_name \
         cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset \
         credential_spec depends_on deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname \
         entrypoint env_file environment expose extends external_links extra_hosts gpus group_add healthcheck \
         hostname image init ipc isolation label_file labels links logging mac_address mem_limit mem_reservation \
         mem_swappiness memswap_limit models network_mode networks oom_kill_disable oom_score_adj pid pids_limit \
         platform ports post_start pre_stop privileged profiles provider pull_policy pull_refresh_after read_only \
         restart runtime scale secrets security_opt shm_size stdin_open stop_grace_period stop_signal storage_opt \
         sysctls tmpfs tty ulimits use_api_socket user userns_mode uts volume_driver volumes volumes_from \
         working_dir",
    ),
    (
        "services.*.blkio_config",
        "device_read_bps device_read_iops device_write_bps device_write_iops weight weight_device",
    ),
    ("services.*.blkio_config.device_read_bps", "path rate"),
    ("services.*.blkio_config.device_read_iops", "path rate"),
    ("services.*.blkio_config.device_write_bps", "path rate"),
    ("services.*.blkio_config.device_write_iops", "path rate"),
    ("services.*.blkio_config.weight_device", "path weight"),
    (
        "services.*.build",
        "additional_contexts args cache_from cache_to context dockerfile dockerfile_inline entitlements extra_hosts \
         isolation labels network no_cache platforms privileged provenance pull sbom secrets shm_size ssh tags \
         target ulimits",
    ),
    ("services.*.build.secrets", "gid mode source target uid"),
    ("services.*.build.ulimits.*", "hard soft"),
    ("services.*.configs", "gid mode source target uid"),
    ("services.*.credential_spec", "config file registry"),
    ("services.*.depends_on.*", "condition required restart"),
    (
        "services.*.deploy",
        "endpoint_mode labels mode placement replicas resources restart_policy rollback_config update_config",
    ),
    ("services.*.deploy.placement", "constraints max_replicas_per_node preferences"),
    ("services.*.deploy.placement.preferences", "spread"),
    ("services.*.deploy.resources", "limits reservations"),
    ("services.*.deploy.resources.limits", "cpus memory pids"),
    ("services.*.deploy.resources.reservations", "cpus devices generic_resources memory"),
    ("services.*.deploy.resources.reservations.devices", "capabilities count device_ids driver options"),
    ("services.*.deploy.resources.reservations.generic_resources", "discrete_resource_spec"),
    ("services.*.deploy.resources.reservations.generic_resources.discrete_resource_spec", "kind value"),
    ("services.*.deploy.restart_policy", "condition delay max_attempts window"),
    ("services.*.deploy.rollback_config", "delay failure_action max_failure_ratio monitor order parallelism"),
    ("services.*.deploy.update_config", "delay failure_action max_failure_ratio monitor order parallelism"),
    ("services.*.develop", "watch"),
    ("services.*.develop.watch", "action exec ignore include initial_sync path target"),
    ("services.*.develop.watch.exec", "command environment privileged user working_dir"),
    ("services.*.devices", "permissions source target"),
    ("services.*.env_file", "format path required"),
    ("services.*.extends", "file service"),
    ("services.*.healthcheck", "disable interval retries start_interval start_period test timeout"),
    ("services.*.logging", "driver options"),
    ("services.*.models.*", "endpoint_var model_var"),
    (
        "services.*.networks.*",
        "aliases driver_opts gw_priority interface_name ipv4_address ipv6_address link_local_ips mac_address \
         priority",
    ),
    ("services.*.ports", "app_protocol host_ip mode name protocol published target"),
    ("services.*.post_start", "command environment privileged user working_dir"),
    ("services.*.pre_stop", "command environment privileged user working_dir"),
    ("services.*.provider", "options type"),
    ("services.*.secrets", "gid mode source target uid"),
    ("services.*.ulimits.*", "hard soft"),
    ("services.*.volumes", "bind cluster consistency image read_only source target tmpfs type volume"),
    ("services.*.volumes.bind", "create_host_path propagation recursive selinux"),
    ("services.*.volumes.image", "subpath"),
    ("services.*.volumes.tmpfs", "mode size"),
    ("services.*.volumes.volume", "labels nocopy subpath"),
    ("volumes.*", "driver driver_opts external labels name"),
    ("volumes.*.external", "name"),
];

/// Notes the unknown keys of a document, or of a part that is laid out like one.
pub fn find_unknown(document: &Value, log: &Log) {
    visit(document, "", "", log);
}

/// `pattern` is the `path` as [`KEYS`] has it.
fn visit(value: &Value, pattern: &str, path: &str, log: &Log) {
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        visit(item, pattern, &format!("{path}[{index}]"), log);
    }
    let Some(map) = value.as_object() else { return };
    let known = KEYS.iter().find(|(mapping, _)| *mapping == pattern).map(|(_, keys)| *keys);
    let named = join(pattern, NAME);
    for (key, child) in map.iter().filter(|(key, _)| !key.starts_with("x-")) {
        let path = join(path, key);
        match known {
            Some(known) if known.split(' ').any(|name| name == key) => {
                visit(child, &join(pattern, key), &path, log);
            }
            Some(known) => log.note_unknown(path, nearest(key, known)),
            None if KEYS.iter().any(|(mapping, _)| *mapping == named) => {
                visit(child, &named, &path, log);
            }
            None => {}
        }
    }
}

fn nearest(key: &str, known: &'static str) -> Option<&'static str> {
    let key = key.to_lowercase();
    let scored = known.split(' ').map(|name| (strsim::jaro(&key, name), name));
    scored.filter(|(score, _)| *score >= SIMILAR).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name)
}
