//! The last steps before the engine creates a container: its cgroup and its security profiles.

use std::io::Read as _;
use std::path::{Component, Path};

use bollard::models::ContainerCreateBody;

use super::*;
use crate::docker::create::security::{Context, Modules};

/// The largest seccomp profile, in bytes. Docker's default has 13 KB.
const MAX_PROFILE: u64 = 1 << 20;
/// The kernel's list of AppArmor profiles, each as `NAME (MODE)`.
const APPARMOR_PROFILES: &str = "/sys/kernel/security/apparmor/profiles";

impl Worker {
    /// Creates a container or sandbox in the Pod's cgroup. The engine's warnings become events.
    pub(in crate::docker) async fn create(
        &self,
        desired: &Desired,
        name: &str,
        attempt: u32,
        mut body: ContainerCreateBody,
    ) -> Result<String, bollard::errors::Error> {
        let (host, support) = (body.host_config.get_or_insert_default(), self.shared.cgroups.support());
        host.cgroup_parent = self.resources.cgroup.as_ref().map(|cgroup| cgroup.parent().to_owned());
        // Also holds without a Pod cgroup, and programs can read it.
        host.pids_limit = support.pod_pids.map(u64::cast_signed);
        host.memory_swappiness = support.swappiness.then_some(0);
        if !support.negative_oom_scores {
            host.oom_score_adj = host.oom_score_adj.map(|score| score.max(0));
        }
        let socket = self.shared.site.read().docker.socket.clone();
        host.ulimits = self.shared.open_files.ulimits(socket).await;
        // Earlier kills cannot be this container's.
        self.shared.cgroups.oom_log.refresh(self.shared.engine.world.now());
        let created =
            self.shared.engine.create_with_warnings(&labels::container_name(desired, name, attempt), body).await?;
        let path = desired.container(name).map(|(kind, _)| kind.field_path(name)).unwrap_or_default();
        // The engine checks forwarding once, and the agent may have enabled it since.
        // No Pod asks for a swappiness.
        let is_relevant =
            |warning: &&String| !warning.starts_with("IPv4 forwarding") && !warning.contains("swappiness");
        for warning in created.warnings.iter().filter(is_relevant) {
            self.tell(desired, "Warning", "EngineWarning", warning, &path);
        }
        Ok(created.id)
    }

    /// Whether the lease lets a created container start. If so, [`Self::start_created`] must follow.
    pub(in crate::docker) fn may_start(&self, desired: &Desired, id: &str) -> bool {
        let ledger = &self.shared.processes.ledger;
        ledger.begin(desired.uid(), id, self.resources.cgroup.is_some());
        let holds_lease = self.holds_lease(desired);
        if !holds_lease {
            ledger.settle(desired.uid(), id);
        }
        holds_lease
    }

    /// Starts a container or sandbox. Without a response, the engine may still do so later.
    pub(in crate::docker) async fn start_created(
        &self,
        desired: &Desired,
        id: &str,
    ) -> Result<(), bollard::errors::Error> {
        self.shared.own_starts.lock().insert(id.to_owned());
        let started = self.shared.engine.start(id).await;
        if started.is_err() {
            self.shared.own_starts.lock().remove(id);
        }
        if matches!(started, Ok(()) | Err(bollard::errors::Error::DockerResponseServerError { .. })) {
            self.shared.processes.ledger.settle(desired.uid(), id);
        }
        started
    }

    /// Completes the security options that depend on the node. `sandbox_label` is the SELinux
    /// label of the sandbox's process. An error keeps the container from starting.
    pub(in crate::docker) async fn confine(
        &self,
        desired: &Desired,
        container: &Container,
        path: &str,
        sandbox_label: &str,
        body: &mut ContainerCreateBody,
    ) -> Result<(), String> {
        let context = Context::of(desired.spec(), container);
        let docker = self.shared.site.read().docker.clone();
        let modules = self.shared.security_modules.get_or_try_init(|| async {
            let info = self.shared.engine.docker.info().await.map_err(|error| message(&error))?;
            Ok::<_, String>(Modules::parse(&info.security_options.unwrap_or_default()))
        });
        for warning in context.check(*modules.await?, docker.seccomp_default)? {
            self.tell(desired, "Warning", "SecurityContextIgnored", warning, path);
        }
        // The engine would fail only at the start, which counts as a run and can end the Pod.
        if let Some(name) = context.apparmor_profile().filter(|_| self.shared.cgroups.support().shares_kernel)
            && let Ok(profiles) = tokio::fs::read_to_string(APPARMOR_PROFILES).await
            && !is_loaded(&profiles, name)
        {
            return Err(format!("AppArmor profile {name:?} is not loaded on the node"));
        }
        let options = body.host_config.get_or_insert_default().security_opt.get_or_insert_default();
        options.extend(context.inherited_level(sandbox_label));
        if let Some(name) = context.seccomp_file().map(str::to_owned) {
            let profile = tokio::task::spawn_blocking(move || {
                let root = &docker.seccomp_profile_root;
                load_profile(root, &name)
                    .map_err(|error| format!("cannot load seccomp profile \"{}\": {error}", root.join(&name).display()))
            });
            options.push(format!("seccomp={}", profile.await.map_err(|error| error.to_string())??));
        }
        Ok(())
    }

    /// On cgroup v2, makes an OOM kill end the whole container, as the kubelet does.
    pub(in crate::docker) fn group_oom_kills(&self, id: &str) {
        let cgroup = self.resources.cgroup.as_ref().filter(|_| !self.shared.site.read().docker.single_process_oom_kill);
        if let Some(Err(error)) = cgroup.map(|cgroup| cgroup.group_oom_kills(id)) {
            tracing::warn!(container = id, %error, "cannot set memory.oom.group");
        }
    }
}

fn is_loaded(profiles: &str, name: &str) -> bool {
    // The engine loads its own profile on demand, and `//&` stacks several.
    name.split("//&").all(|part| {
        part == "docker-default"
            || profiles.lines().any(|line| line.rsplit_once(" (").is_some_and(|(it, _)| it == part))
    })
}

/// A seccomp profile as compact JSON: the engine takes the content, not a path.
fn load_profile(root: &Path, name: &str) -> std::io::Result<String> {
    let path = root.join(name);
    let descends = Path::new(name).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    if !descends || !path.metadata().map(|file| file.is_file() && file.len() <= MAX_PROFILE)? {
        return Err(std::io::Error::other("not a file of at most 1 MiB in the profile directory"));
    }
    let mut text = Vec::new();
    std::fs::File::open(path)?.take(MAX_PROFILE).read_to_end(&mut text)?;
    let profile: serde_json::Value = serde_json::from_str(&barque_input::text::decode(&text)?)?;
    // The engine would run the container unconfined.
    if profile["defaultAction"].as_str().is_none_or(str::is_empty) {
        return Err(std::io::Error::other("it has no defaultAction"));
    }
    Ok(profile.to_string())
}

#[cfg(test)]
mod tests {
    use super::{is_loaded, load_profile};

    #[test]
    fn an_apparmor_profile_must_be_loaded_under_its_whole_name() {
        let profiles = "web-strict (enforce)\nmy app (complain)\n";
        let names = ["web-strict", "my app", "docker-default", "web", "web-strict//&db"];
        assert_eq!(names.map(|name| is_loaded(profiles, name)), [true, true, true, false, false]);
    }

    #[test]
    fn only_profiles_in_the_directory_are_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let (root, valid) = (dir.path().join("profiles"), r#"{"defaultAction":"SCMP_ACT_LOG"}"#);
        std::fs::create_dir(&root).unwrap();
        for (name, text) in [("valid", valid), ("../outside", valid), ("empty", "{}"), ("word", "unconfined")] {
            std::fs::write(root.join(name), text).unwrap();
        }
        assert_eq!(load_profile(&root, "valid").unwrap(), valid);
        for name in ["../outside", dir.path().join("outside").to_str().unwrap(), "empty", "word", "missing", ""] {
            assert!(load_profile(&root, name).is_err(), "{name}");
        }
    }
}
