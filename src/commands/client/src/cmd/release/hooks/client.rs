//! Reads, applies and deletes objects of any kind, outside a release's history.

use barque_admin::call::CallError;
use barque_admin::remote::{Remote, RemoteError};
use barque_admin::routes::escape;
use barque_admin::routes::releases::{Applied, Apply};
use barque_api::upstream_wording;
use barque_api::validation::Fields as _;
use reqwest::Method;
use serde_json::{Value, json};

use super::inputs::namespace_of;

#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub remote: &'a Remote,
    /// For objects that name none.
    pub namespace: &'a str,
    pub manager: &'a str,
    pub force: bool,
}

impl Client<'_> {
    async fn get(&self, path: &str) -> Result<Option<Value>, RemoteError> {
        match self.remote.json(Method::GET, path, None).await {
            Err(RemoteError::Refused { code: 404, .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// `None` if its kind is not served.
    pub async fn path(&self, object: &Value) -> Result<Option<String>, RemoteError> {
        let mut path = match object.text("apiVersion").split_once('/') {
            Some((group, version)) => format!("/apis/{}/{}", escape(group), escape(version)),
            None => "/api/v1".to_owned(),
        };
        let Some(served) = self.get(&path).await? else { return Ok(None) };
        let mut rows = served.list("resources").iter().filter(|row| !row.text("name").contains('/'));
        let Some(row) = rows.find(|row| row["kind"] == object["kind"]) else { return Ok(None) };
        if row.flag("namespaced") {
            path.push_str(&format!("/namespaces/{}", escape(namespace_of(object, self.namespace))));
        }
        Ok(Some(format!("{path}/{}/{}", row.text("name"), escape(object["metadata"].text("name")))))
    }

    pub async fn live(&self, object: &Value) -> Result<Option<Value>, RemoteError> {
        let Some(path) = self.path(object).await? else { return Ok(None) };
        self.get(&path).await
    }

    /// The Pods of a live task.
    pub async fn pods(&self, task: &Value) -> Result<Vec<Value>, RemoteError> {
        if task["kind"] == "Pod" {
            return Ok(vec![task.clone()]);
        }
        let path = format!("/api/v1/namespaces/{}/pods", namespace_of(task, self.namespace));
        let all = self.remote.json(Method::GET, &path, None).await?;
        let is_task = |owner: &Value| owner["uid"] == task["metadata"]["uid"];
        let own = all.list("items").iter().filter(|pod| pod["metadata"].list("ownerReferences").iter().any(is_task));
        Ok(own.cloned().collect())
    }

    pub async fn apply(&self, objects: &[Value], dry_run: bool) -> Result<Applied, CallError> {
        if objects.is_empty() {
            return Ok(Applied::default());
        }
        let mut options =
            vec![("fieldManager", self.manager), ("fieldValidation", "Strict"), ("namespace", self.namespace)];
        options.extend(dry_run.then_some(("dryRun", "All")));
        options.extend(self.force.then_some(("force", "true")));
        let options = options.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let body = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        Ok(self.remote.call(Apply { options, body }).await?.body)
    }

    /// Whether the live object differs from a manifest. Of a Job, only what cannot be updated counts.
    pub async fn differs(&self, object: &Value) -> Result<bool, CallError> {
        let (forced, is_job) = (Self { force: true, ..*self }, object["kind"] == "Job");
        match forced.apply(std::slice::from_ref(object), true).await {
            Err(CallError::Refused { code: 422, message, .. })
                if !is_job || upstream_wording::is_immutable(&message) =>
            {
                Ok(true)
            }
            applied => Ok(applied?.items.iter().any(|item| !is_job && item.result != "unchanged")),
        }
    }

    pub async fn delete(&self, live: &Value, propagation: &str) -> Result<(), RemoteError> {
        let Some(path) = self.path(live).await? else { return Ok(()) };
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": propagation,
                             "preconditions": {"uid": live["metadata"]["uid"]}});
        match self.remote.json(Method::DELETE, &path, Some(&options)).await {
            Ok(_) | Err(RemoteError::Refused { code: 404, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
