//! Serves the routes that [`barque_api::routes`] declares: matches the path and method, checks the right,
//! decodes the request and encodes the response. Handlers are async functions, and may be in any crate.

use std::sync::Arc;

use barque_api::routes::{Pairs, Right, Route, Spec};
use barque_api::{Reason, StatusError};
use barque_pipeline::auth::{Attributes, Decision, User};
use barque_pipeline::pipeline::Pipeline;
use futures::future::BoxFuture;
use http::{Method, StatusCode};
use serde::Serialize;

use super::own::{OwnAnswer, OwnPaths, OwnRequest};

type Answer = Result<OwnAnswer, StatusError>;
type Endpoint = Box<dyn Fn(OwnRequest, Pairs) -> BoxFuture<'static, Answer> + Send + Sync>;

/// An `async fn(&S, &User, R) -> Result<T, StatusError>`, such as a method of `S`.
pub trait Handler<'a, S: 'a, R, T>: Copy + Send + Sync + 'static {
    /// Calls it.
    fn handle(self, state: &'a S, user: &'a User, request: R) -> BoxFuture<'a, Result<T, StatusError>>;
}

impl<'a, S: 'a, R, T, F, Fut> Handler<'a, S, R, T> for F
where
    F: Fn(&'a S, &'a User, R) -> Fut + Copy + Send + Sync + 'static,
    Fut: Future<Output = Result<T, StatusError>> + Send + 'a,
{
    fn handle(self, state: &'a S, user: &'a User, request: R) -> BoxFuture<'a, Result<T, StatusError>> {
        Box::pin(self(state, user, request))
    }
}

/// Whether a user may do everything to every resource, as with the role `cluster-admin`.
pub async fn is_cluster_admin(pipeline: &Pipeline, user: &User) -> bool {
    let any = || "*".to_owned();
    let everything = Attributes { verb: any(), group: any(), resource: any(), ..Attributes::default() };
    matches!(pipeline.decide_finally(user, &everything).await, Decision::Allow)
}

/// See the module.
pub struct Router {
    pipeline: Arc<Pipeline>,
    is_master: Box<dyn Fn(&User) -> bool + Send + Sync>,
    routes: Vec<(&'static Spec, Endpoint)>,
}

impl Router {
    /// `is_master` decides [`Right::Master`].
    pub fn new(pipeline: Arc<Pipeline>, is_master: impl Fn(&User) -> bool + Send + Sync + 'static) -> Self {
        Self { pipeline, is_master: Box::new(is_master), routes: Vec::new() }
    }

    /// Serves the route that the handler takes.
    pub fn route<S, R, T, H>(&mut self, state: &Arc<S>, handler: H)
    where
        S: Send + Sync + 'static,
        R: Route<Response = T>,
        T: Serialize + Send + 'static,
        H: for<'a> Handler<'a, S, R, T>,
    {
        self.insert::<S, R, T, H>(state, handler, |response| {
            let code = StatusCode::from_u16(R::SPEC.status).expect("a route declares a valid status code");
            let json = serde_json::to_value(response).map_err(|error| StatusError::internal(error.to_string()))?;
            Ok(OwnAnswer::Json(code, json))
        });
    }

    /// As [`Router::route`], for a handler that encodes its own response, such as a stream.
    pub fn route_raw<S, R, H>(&mut self, state: &Arc<S>, handler: H)
    where
        S: Send + Sync + 'static,
        R: Route,
        H: for<'a> Handler<'a, S, R, OwnAnswer>,
    {
        self.insert::<S, R, OwnAnswer, H>(state, handler, Ok);
    }

    fn insert<S, R, T, H>(&mut self, state: &Arc<S>, handler: H, encode: fn(T) -> Answer)
    where
        S: Send + Sync + 'static,
        R: Route,
        T: Send + 'static,
        H: for<'a> Handler<'a, S, R, T>,
    {
        let state = Arc::clone(state);
        let endpoint = move |request: OwnRequest, parameters: Pairs| -> BoxFuture<'static, Answer> {
            let state = Arc::clone(&state);
            Box::pin(async move {
                let decoded = R::decode(&parameters, &request.body)?;
                encode(handler.handle(state.as_ref(), request.user.as_ref(), decoded).await?)
            })
        };
        self.routes.push((R::SPEC, Box::new(endpoint)));
    }

    /// Panics unless each of these routes has exactly one handler.
    pub fn assert_serves(&self, declared: &[&Spec]) {
        for spec in declared {
            let handlers = self.routes.iter().filter(|(served, _)| **served == **spec).count();
            assert_eq!(handlers, 1, "handlers of {spec:?}");
        }
    }

    /// The route of a request, and the parameters in its path.
    fn find(&self, method: &Method, path: &[String], query: &[(String, String)]) -> Option<(&Spec, &Endpoint, Pairs)> {
        let accepting = self.routes.iter().filter(|(spec, _)| spec.accepts(method, query));
        let matching = accepting.filter_map(|(spec, endpoint)| Some((*spec, endpoint, spec.captures(path)?)));
        matching.max_by_key(|(spec, ..)| spec.selector.is_some())
    }

    /// The API server has checked the URL already, unless the route [is open](OwnPaths::is_open).
    async fn authorize(&self, right: Right, user: &User) -> Result<(), StatusError> {
        let (is_allowed, reason, text) = match right {
            Right::Anyone | Right::JoinToken | Right::Url => return Ok(()),
            Right::Authenticated => (user.is_authenticated(), Reason::Unauthorized, "Unauthorized".to_owned()),
            Right::Master => ((self.is_master)(user), Reason::Forbidden, "only masters may use this route".to_owned()),
            Right::ClusterAdmin(action) => {
                let text = format!("user {:?} cannot {action}: that requires cluster-admin", user.name);
                (is_cluster_admin(&self.pipeline, user).await, Reason::Forbidden, text)
            }
            Right::PerObject => return Err(StatusError::internal("the router cannot check the right PerObject")),
        };
        if is_allowed { Ok(()) } else { Err(StatusError::new(reason, text)) }
    }
}

impl OwnPaths for Router {
    fn serves(&self, path: &[String]) -> bool {
        self.routes.iter().any(|(spec, _)| spec.captures(path).is_some())
    }

    fn is_open(&self, method: &Method, path: &[String]) -> bool {
        let right = self.find(method, path, &[]).map(|(spec, ..)| spec.right);
        matches!(right, Some(Right::Anyone | Right::JoinToken | Right::Authenticated))
    }

    fn answer(&self, request: OwnRequest) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            let Some((spec, endpoint, mut parameters)) = self.find(&request.method, &request.path, &request.query)
            else {
                return Ok(OwnAnswer::WrongMethod);
            };
            self.authorize(spec.right, &request.user).await?;
            parameters.extend_from_slice(&request.query);
            endpoint(request, parameters).await
        })
    }
}
