//! `/barque/v1/cluster/config`: reads the cluster's settings, and commits a change
//! once every master that is up has validated it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::messages::Verdict;
use barque_admin::operations::Kind;
use barque_admin::routes::{ChangeSettings, CheckSettings, ConfirmSettings, GetSettings, invalid_body};
use barque_admin::settings::{Accepted, Change, Confirmation, Overview, Progress};
use barque_api::{Reason, StatusError};
use barque_backup::{Bucket, S3Error};
use barque_config::ServerConfig;
use barque_config::cluster_settings::ClusterSettings;
use barque_master_core::vip;
use barque_model::member::MemberRole;
use barque_network::vip::{check_unused, gateways};
use barque_pipeline::auth::User;
use barque_process::errors::chain;
use barque_raft_model::options::Member;
use barque_raft_model::tls::MASTERS_GROUP;
use barque_runtime::ingress::flag_problems;
use barque_settings_rollout::{Loaded, reports, versions};
use barque_store::Store;
use serde_json::{Value, json};
use tracing::info;

use super::ClusterPaths;
use super::orders::refused;

const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
const MAX_NOTE_BYTES: usize = 200;
/// Less than a master waits for another's verdict.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(6);
const SKIP_CHECKS: &str = "--skip-checks overrides this";
const CHANGED_MEANWHILE: &str = "the cluster's settings were changed meanwhile: look at them, and try again";

/// Whether a change could take a user's access away. Only `auth.requestHeader` affects the
/// certificates of `system:masters`, which the masters' own kubeconfigs have.
fn may_lock_out(user: &User, changed: &[String]) -> bool {
    let has_certificate = user.extra.get(CREDENTIAL_ID).into_iter().flatten().any(|id| id.starts_with("X509SHA256="));
    let is_privileged = has_certificate && user.groups.iter().any(|group| group == MASTERS_GROUP);
    let risky = if is_privileged { "auth.requestHeader" } else { "auth" };
    changed.iter().any(|option| option.starts_with(risky))
}

impl ClusterPaths {
    pub(super) async fn read_settings(&self, _: &User, request: GetSettings) -> Result<Overview<Value>, StatusError> {
        self.barrier().await?;
        let snapshot = self.store.view().snapshot();
        let mut versions: Vec<versions::Version> = if request.history {
            versions::all(&snapshot)?
        } else {
            versions::latest(&snapshot)?.into_iter().collect()
        };
        if !request.secrets {
            for version in &mut versions {
                version.settings = version.settings.without_secrets();
            }
        }
        let masters = reports::all(&self.store)
            .into_iter()
            .map(|(status, published)| Progress { name: status.member.name, ..published.unwrap_or_default().progress });
        let versions =
            serde_json::from_value(json!(versions)).map_err(|error| StatusError::internal(error.to_string()))?;
        Ok(Overview { versions, masters: masters.collect() })
    }

    pub(super) async fn change_settings(&self, user: &User, request: ChangeSettings) -> Result<Accepted, StatusError> {
        let Change { base, settings, note, dry_run } = request.body;
        let mut settings: ClusterSettings = serde_json::from_value(settings).map_err(invalid_body)?;
        if note.len() > MAX_NOTE_BYTES {
            return Err(StatusError::bad_request(format!("the note is longer than {MAX_NOTE_BYTES} bytes")));
        }
        self.barrier().await?;
        let snapshot = self.store.view().snapshot();
        let history = versions::all(&snapshot)?;
        if history.last().map_or(0, |latest| latest.version) != base || self.settings.local().1.is_some() {
            return Err(refused(CHANGED_MEANWHILE));
        }
        // A second change would keep the first from being undone.
        if history.last().is_some_and(|latest| latest.unconfirmed && may_lock_out(user, &latest.changed)) {
            return Err(refused(format!("version {base} is not confirmed yet: wait until it is, or has been undone")));
        }
        for earlier in &history {
            settings.take_secrets_from(&earlier.settings);
        }
        let current = history.last().map(|latest| latest.settings.clone()).unwrap_or_default();
        settings.follow(&current).map_err(|problem| StatusError::bad_request(problem.to_string()))?;
        settings.check().map_err(|problem| StatusError::bad_request(problem.to_string()))?;
        let mut new = versions::next(&snapshot, &self.world, &user.name, &note, settings)?;
        new.unconfirmed = may_lock_out(user, &new.changed);
        self.operations.admit(&snapshot, Kind::Settings)?;
        let mut accepted = self.validate_everywhere(&new, request.skip_checks).await?;
        if new.changed.iter().any(|option| option.starts_with("ingress")) {
            let flags = new.settings.get("ingress.extraArgs").and_then(Value::as_array).into_iter().flatten();
            let problems = flag_problems(&snapshot, flags.filter_map(Value::as_str));
            accepted.warnings.extend(problems.iter().map(|problem| format!("ingress.extraArgs: {problem}")));
        }
        if !dry_run {
            let (mut preconditions, ops) = versions::append(&snapshot, &new);
            preconditions.extend(self.operations.admit(&self.store.view().snapshot(), Kind::Settings)?);
            if !self.write(preconditions, ops).await? {
                return Err(refused(CHANGED_MEANWHILE));
            }
            info!(version = new.version, user = user.name, changed = ?new.changed, "the cluster's settings were changed");
        }
        Ok(accepted)
    }

    async fn validate_everywhere(
        &self,
        new: &versions::Version,
        skip_checks: Option<bool>,
    ) -> Result<Accepted, StatusError> {
        let mut bucket_problems = Vec::new();
        let (mut masters, mut warnings, mut vip_problems) = (Vec::new(), Vec::new(), Vec::new());
        let (mut members, mut shadowed) = (self.store.members(), new.changed.clone());
        members.retain(|member| member.role != MemberRole::Witness);
        for member in members {
            let name = &member.name;
            let verdict = match self.verdict_of(&member, &new.settings, skip_checks).await {
                Ok(verdict) => verdict,
                Err(error) if error.reason == Reason::ServiceUnavailable => {
                    let is_refused = barque_process::errors::is_tls_refusal(&error.message);
                    let state = if is_refused { "fails the TLS handshake" } else { "does not respond" };
                    warnings.push(format!("{name} {state}; it applies the change when it is back"));
                    continue;
                }
                Err(error) => {
                    let text = format!("{}; if it runs an older version, upgrade it first", error.message);
                    return Err(refused(text));
                }
            };
            if let Some(error) = verdict.error {
                return Err(StatusError::bad_request(format!("{name} cannot use these settings: {error}")));
            }
            shadowed.retain(|option| verdict.overridden.contains(option));
            if !verdict.overridden.is_empty() {
                warnings.push(format!("the file or flags of {name} override {}", verdict.overridden.join(", ")));
            }
            vip_problems.extend(verdict.vip_problem.map(|why| format!("{name} cannot hold the virtual IP: {why}")));
            bucket_problems.extend(verdict.bucket_problem.map(|why| (name.clone(), why)));
            masters.push(member.name);
        }
        if !vip_problems.is_empty() && vip_problems.len() == masters.len() {
            return Err(StatusError::bad_request(vip_problems.join("; ")));
        }
        if let Some((_, why)) = bucket_problems.first().filter(|_| bucket_problems.len() == masters.len()) {
            return Err(StatusError::bad_request(format!("no master can use the bucket: {why}; {SKIP_CHECKS}")));
        }
        warnings.extend(bucket_problems.iter().map(|(name, why)| format!("{name} cannot use the bucket: {why}")));
        warnings.extend(vip_problems);
        Ok(Accepted {
            version: new.version,
            changed: new.changed.clone(),
            unconfirmed: new.unconfirmed,
            masters,
            shadowed,
            warnings,
        })
    }

    async fn verdict_of(
        &self,
        master: &Member,
        settings: &ClusterSettings,
        skip_checks: Option<bool>,
    ) -> Result<Verdict, StatusError> {
        if master.id == self.store.id() {
            return self.own_verdict(settings.clone(), skip_checks).await;
        }
        self.order(master, CheckSettings { skip_checks, body: json!(settings) }).await
    }

    /// Answers another master.
    pub(super) async fn check_settings(&self, _: &User, request: CheckSettings) -> Result<Verdict, StatusError> {
        self.own_verdict(serde_json::from_value(request.body).map_err(invalid_body)?, request.skip_checks).await
    }

    async fn own_verdict(&self, settings: ClusterSettings, skip_checks: Option<bool>) -> Result<Verdict, StatusError> {
        let (active, probes) = (Arc::clone(&self.settings), skip_checks != Some(true));
        let running = self.config.backups().s3;
        let open_new_bucket = move |loaded: Loaded| {
            let new = loaded.config.backups().s3.filter(|s3| probes && Some(s3) != running.as_ref());
            (loaded, new.map(|s3| Bucket::open(&s3)))
        };
        let validated = tokio::task::spawn_blocking(move || active.validate_then(&settings, open_new_bucket)).await;
        let (loaded, bucket) = match validated.map_err(|error| StatusError::internal(error.to_string()))? {
            Ok(validated) => validated,
            Err(error) => return Ok(Verdict { error: Some(error), ..Verdict::default() }),
        };
        let new_vip = loaded.config.vip.filter(|vip| Some(*vip) != self.config.vip);
        let vip_problem = barque_config::check_vip_segment(new_vip).await.err().map(|error| error.to_string());
        let (mut error, mut bucket_problem) = (None, None);
        if probes {
            let taken = self.check_addresses(new_vip.filter(|_| vip_problem.is_none()), &loaded.config).await;
            error = taken.err().map(|why| format!("{why}; {SKIP_CHECKS}"));
        }
        if let Some(bucket) = bucket {
            let listing = async { bucket?.list(Some(self.store.cluster_id())).await };
            let listed = tokio::time::timeout(BUCKET_TIMEOUT, listing).await.unwrap_or(Err(S3Error::Timeout));
            bucket_problem = listed.err().map(|error| chain(&error));
        }
        Ok(Verdict { error, overridden: loaded.overridden, vip_problem, bucket_problem })
    }

    /// Fails if a new virtual IP or a changed pool would take another machine's address.
    async fn check_addresses(&self, new_vip: Option<IpAddr>, config: &ServerConfig) -> Result<(), String> {
        // Another master may hold it already.
        let held = vip::addresses(&self.store.view().snapshot());
        if let Some(address) = new_vip.filter(|address| !held.contains(address)) {
            check_unused(address).await.map_err(|error| chain(&error))?;
        }
        let pools = &config.load_balancers.pools;
        if *pools != self.config.load_balancers.pools {
            let gateways = gateways().await.map_err(|error| chain(&error))?;
            if let Some(gateway) = gateways.into_iter().find(|it| pools.iter().any(|pool| pool.contains(*it))) {
                return Err(format!("loadBalancers.pools contain its gateway {gateway}"));
            }
        }
        Ok(())
    }

    /// That the request got here shows access, provided this master runs with the version.
    pub(super) async fn confirm_settings(
        &self,
        _: &User,
        request: ConfirmSettings,
    ) -> Result<Confirmation, StatusError> {
        let version = request.body.version;
        self.barrier().await?;
        let snapshot = self.store.view().snapshot();
        let latest = versions::latest(&snapshot)?.filter(|latest| latest.version == version);
        let latest = latest.ok_or_else(|| refused(CHANGED_MEANWHILE))?;
        if reports::of(&snapshot, self.store.id()).is_none_or(|own| own.progress.version != version) {
            let text = format!("{} does not run with version {version}", self.config.name);
            return Err(StatusError::new(Reason::ServiceUnavailable, text));
        }
        let (preconditions, ops) = versions::confirm(&snapshot, latest);
        if !self.write(preconditions, ops).await? {
            return Err(refused(CHANGED_MEANWHILE));
        }
        Ok(Confirmation { version })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certificate_of_the_masters_group_is_safe_from_changes_of_auth() {
        let with_token = User::master("bob");
        let mut with_certificate = with_token.clone();
        with_certificate.extra.insert(CREDENTIAL_ID.to_owned(), vec!["X509SHA256=00".to_owned()]);
        for (option, expected) in [
            ("audit.policyFile", [false, false]),
            ("auth.tokenFile", [true, false]),
            ("auth.requestHeader.ca", [true, true]),
        ] {
            let found = [&with_token, &with_certificate].map(|user| may_lock_out(user, &[option.to_owned()]));
            assert_eq!(found, expected, "{option}");
        }
    }
}
