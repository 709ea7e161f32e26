//! Paths below `/barque/`, which the binary hooks in.

use std::sync::Arc;

use axum::body::Body;
use barque_api::StatusError;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Method, StatusCode};
use serde_json::json;

use crate::http::{Api, OwnAnswer, OwnPaths, OwnRequest};
use crate::testing::{Cluster, request};

struct Echo;

impl OwnPaths for Echo {
    fn serves(&self, path: &[String]) -> bool {
        path.first().is_some_and(|version| version == "v1")
    }

    fn is_open(&self, method: &Method, path: &[String]) -> bool {
        method == Method::POST && path.get(1).is_some_and(|name| name == "open")
    }

    fn answer(&self, request: OwnRequest) -> BoxFuture<'_, Result<OwnAnswer, StatusError>> {
        async move {
            if request.path.get(1).is_some_and(|name| name == "missing") {
                return Ok(OwnAnswer::NotFound);
            }
            let force = request.flag("force")?;
            let answer = json!({"user": request.user.name, "path": request.path, "force": force,
                                "body": String::from_utf8_lossy(&request.body)});
            Ok(OwnAnswer::Json(StatusCode::OK, answer))
        }
        .boxed()
    }
}

async fn start() -> Cluster {
    let cluster = Cluster::start().await.with_roles().await;
    let tokens = barque_pipeline::auth::TokenFile::parse("guest-token,guest,7").expect("valid");
    let identity = Arc::new(barque_pipeline::auth::Authenticator::new(tokens));
    let api = Api::builder(Arc::clone(&cluster.pipeline)).identity(identity).own_paths(Arc::new(Echo)).build();
    Cluster { api, ..cluster }
}

#[tokio::test]
async fn roles_decide_who_may_use_them_unless_they_are_open() {
    let cluster = start().await;
    let admin =
        cluster.send(request(Method::GET, "/barque/v1/a/b%2Fc?force=true", &[], Body::empty())).await.expect(200);
    assert_eq!(admin, json!({"user": "admin", "path": ["v1", "a", "b/c"], "force": true, "body": ""}));
    let guest = [("authorization", "Bearer guest-token")];
    let nobody = [("x-anonymous", "true")];
    let refused = cluster.send(request(Method::GET, "/barque/v1/a", &guest, Body::empty())).await;
    refused.expect(403);
    assert_eq!(refused.message(), "forbidden: User \"guest\" cannot get path \"/barque/v1/a\"");
    cluster.send(request(Method::GET, "/barque/v1/a", &nobody, Body::empty())).await.expect(401);
    cluster.send(request(Method::GET, "/barque/v1/open", &nobody, Body::empty())).await.expect(401);
    let open = cluster.send(request(Method::POST, "/barque/v1/open", &nobody, Body::from("x"))).await.expect(200);
    assert_eq!((open["user"].as_str(), open["body"].as_str()), (Some("system:anonymous"), Some("x")));
}

#[tokio::test]
async fn what_nobody_serves_is_not_found() {
    let cluster = start().await;
    let code = |path: &str| cluster.send(request(Method::GET, path, &[], Body::empty()));
    code("/barque/v1/missing").await.expect(404);
    code("/barque/v2/a").await.expect(404);
    code("/barque").await.expect(404);
    code("/barque/v1/a?force=perhaps").await.expect(400);
}
