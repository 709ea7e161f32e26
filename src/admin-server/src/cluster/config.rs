//! `/barque/v1/cluster/config`: reads the cluster's settings, and commits a change
//! once every master that is up has validated it.

use std::sync::Arc;

use barque_admin::messages::Verdict;
use barque_admin::routes::{ChangeSettings, CheckSettings, ConfirmSettings, GetSettings, invalid_body};
use barque_admin::settings::{Accepted, Change, Confirmation, Overview, Progress};
use barque_api::{Reason, StatusError};
use barque_apiserver::User;
use barque_cluster_settings::{reports, versions};
use barque_config::cluster_settings::ClusterSettings;
use barque_raft::{MASTERS_GROUP, Member, MemberRole};
use barque_store::Store;
use serde_json::{Value, json};
use tracing::info;

use super::ClusterPaths;
use super::orders::refused;

const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
const MAX_NOTE_BYTES: usize = 200;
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
        settings.check().map_err(|problem| StatusError::bad_request(problem.to_string()))?;
        let mut new = versions::next(&snapshot, &self.world, &user.name, &note, settings)?;
        new.unconfirmed = may_lock_out(user, &new.changed);
        let accepted = self.validate_everywhere(&new).await?;
        if !dry_run {
            let (preconditions, ops) = versions::append(&snapshot, &new);
            if !self.write(preconditions, ops).await? {
                return Err(refused(CHANGED_MEANWHILE));
            }
            info!(version = new.version, user = user.name, changed = ?new.changed, "the cluster's settings were changed");
        }
        Ok(accepted)
    }

    async fn validate_everywhere(&self, new: &versions::Version) -> Result<Accepted, StatusError> {
        let (mut masters, mut warnings, mut vip_problems) = (Vec::new(), Vec::new(), Vec::new());
        let (mut members, mut shadowed) = (self.store.members(), new.changed.clone());
        members.retain(|member| member.role != MemberRole::Witness);
        for member in members {
            let name = &member.name;
            let verdict = match self.verdict_of(&member, &new.settings).await {
                Ok(verdict) => verdict,
                Err(error) if error.reason == Reason::ServiceUnavailable => {
                    warnings.push(format!("{name} does not respond; it applies the change when it is back"));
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
            masters.push(member.name);
        }
        if !vip_problems.is_empty() && vip_problems.len() == masters.len() {
            return Err(StatusError::bad_request(vip_problems.join("; ")));
        }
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

    async fn verdict_of(&self, master: &Member, settings: &ClusterSettings) -> Result<Verdict, StatusError> {
        if master.id == self.store.id() {
            return self.own_verdict(settings.clone()).await;
        }
        self.order(master, CheckSettings { body: json!(settings) }).await
    }

    /// Answers another master.
    pub(super) async fn check_settings(&self, _: &User, request: CheckSettings) -> Result<Verdict, StatusError> {
        self.own_verdict(serde_json::from_value(request.body).map_err(invalid_body)?).await
    }

    async fn own_verdict(&self, settings: ClusterSettings) -> Result<Verdict, StatusError> {
        let active = Arc::clone(&self.settings);
        let validated = tokio::task::spawn_blocking(move || active.validate(&settings)).await;
        let loaded = match validated.map_err(|error| StatusError::internal(error.to_string()))? {
            Ok(loaded) => loaded,
            Err(error) => return Ok(Verdict { error: Some(error), ..Verdict::default() }),
        };
        let new_vip = loaded.config.vip.filter(|vip| Some(*vip) != self.config.vip);
        let vip_problem = barque_config::check_vip_segment(new_vip).await.err().map(|error| error.to_string());
        Ok(Verdict { error: None, overridden: loaded.overridden, vip_problem })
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
