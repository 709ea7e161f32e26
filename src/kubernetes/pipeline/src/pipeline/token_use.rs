//! Labels the Secret of a legacy service account token with the day of its last use.

use barque_api::StatusError;
use barque_api::patch::PatchType;
use futures::future::BoxFuture;
use serde_json::json;

use super::{Door, Patch, Pipeline};
use crate::auth::token::service_account::{LAST_USED, LastUseWriter};

impl LastUseWriter for Pipeline {
    fn write_last_use<'a>(
        &'a self,
        namespace: &'a str,
        secret: &'a str,
        day: &'a str,
    ) -> BoxFuture<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let target = self.target("secrets", namespace, secret)?;
            let context = self.context_of("apiserver", None);
            let change = Patch { kind: PatchType::Merge, body: json!({"metadata": {"labels": {LAST_USED: day}}}) };
            self.patch(&context, &target, Door::Main, &change).await.map(drop)
        })
    }
}
