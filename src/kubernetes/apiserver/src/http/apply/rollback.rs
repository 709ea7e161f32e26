//! `POST /barque/v1/releases/NAMESPACE/NAME/rollback` and `/remove`, each in one transaction.

use axum::body::Body;
use barque_api::StatusError;
use barque_pipeline::pipeline::Consistency;
use http::Response;

use super::Caller;
use super::options::{number, refuse_unknown};
use crate::http::Api;
use crate::http::handle::Call;
use crate::http::negotiate::{Offer, accepted};

const PARAMETERS: [&str; 5] = ["revision", "to", "dryRun", "timeout", "pretty"];

fn revision(call: &Call, parameter: &str) -> Result<u64, StatusError> {
    number(&call.query, parameter, 0..=u64::from(u32::MAX))?
        .ok_or_else(|| StatusError::bad_request(format!("the query parameter {parameter} is required")))
}

impl Api {
    pub(super) async fn remove(
        &self,
        call: &Call,
        caller: &Caller,
        namespace: &str,
        name: &str,
    ) -> Result<Response<Body>, StatusError> {
        refuse_unknown(&call.query, &["revision", "dryRun", "timeout", "pretty"])?;
        let latest = revision(call, "revision")?;
        let accepted = accepted(&call.headers, &call.query, Offer::Any)?;
        let request = call.writer("PatchOptions", true)?;
        self.pipeline.snapshot(Consistency::Linearizable).await?;
        let (items, intent) = self.pipeline.prepare_removal(&request, namespace, name, latest).await?;
        self.commit_items(call, caller, &accepted, &request, items, Some(&intent)).await
    }

    pub(super) async fn roll_back(
        &self,
        call: &Call,
        caller: &Caller,
        namespace: &str,
        name: &str,
    ) -> Result<Response<Body>, StatusError> {
        refuse_unknown(&call.query, &PARAMETERS)?;
        let (latest, to) = (revision(call, "revision")?, revision(call, "to")?);
        let accepted = accepted(&call.headers, &call.query, Offer::Any)?;
        let request = call.writer("PatchOptions", true)?;
        self.pipeline.snapshot(Consistency::Linearizable).await?;
        let reason = format!("rolled back by {}", call.user.name);
        let (items, intent) = self.pipeline.prepare_rollback(&request, namespace, name, latest, to, &reason).await?;
        self.commit_items(call, caller, &accepted, &request, items, Some(&intent)).await
    }
}
