//! Decides for agents who may read their kubelet endpoints, with the API's own
//! authenticators, revocations and authorizers.

use std::sync::{Arc, OnceLock};

use barque_pipeline::auth::authn::user_of_certificate;
use barque_pipeline::auth::{Attributes, Authenticator, Decision, Identity as _, User};
use barque_pipeline::pipeline::Pipeline;
use barque_pki::revocation::Credential;
use barque_proto::v1::access_request::Credential as Presented;
use barque_proto::v1::node_access_server::{NodeAccess, NodeAccessServer};
use barque_proto::v1::{AccessReply, AccessRequest};
use tonic::{Request, Response, Status};

/// Each may cost a call to an authorization webhook.
const MAX_SUBRESOURCES: usize = 4;

/// See the module.
pub struct Reviewer {
    pipeline: Arc<Pipeline>,
    authenticator: OnceLock<Arc<Authenticator>>,
}

impl Reviewer {
    /// Unavailable until [`Self::start`]: the cluster port opens before authentication is set up.
    pub fn new(pipeline: Arc<Pipeline>) -> Arc<Self> {
        Arc::new(Self { pipeline, authenticator: OnceLock::new() })
    }

    /// The gRPC service.
    pub fn service(self: &Arc<Self>) -> NodeAccessServer<Self> {
        NodeAccessServer::from_arc(Arc::clone(self))
    }

    /// Call once the pipeline has its authorizers.
    pub fn start(&self, authenticator: Arc<Authenticator>) {
        self.authenticator.get_or_init(|| authenticator);
    }

    /// Whether a certificate (DER) is that of the node's agent, and not revoked.
    pub(crate) fn is_agent_of(&self, certificate: &[u8], node: &str) -> bool {
        let snapshot = self.pipeline.store().view().snapshot();
        barque_sessions::Identity::from_certificate(certificate).is_some_and(|agent| agent.may_open(node))
            && Credential::from_der(certificate).is_some_and(|agent| agent.check(&snapshot).is_ok())
    }

    async fn authenticate(&self, authenticator: &Authenticator, presented: Option<Presented>) -> Option<Arc<User>> {
        match presented? {
            Presented::Certificate(der) => {
                Credential::from_der(&der)?.check(&self.pipeline.store().view().snapshot()).ok()?;
                user_of_certificate(&der.to_vec().into()).map(Arc::new)
            }
            Presented::BearerToken(token) => authenticator.review(&token, &[]).await.ok().map(|bearer| bearer.user),
        }
    }
}

#[tonic::async_trait]
impl NodeAccess for Reviewer {
    async fn review(&self, request: Request<AccessRequest>) -> Result<Response<AccessReply>, Status> {
        let chain = request.peer_certs().unwrap_or_default();
        let AccessRequest { node_name, credential, subresources } = request.into_inner();
        if !chain.first().is_some_and(|caller| self.is_agent_of(caller, &node_name)) {
            return Err(Status::permission_denied("only a node's agent may review access to it"));
        }
        if subresources.len() > MAX_SUBRESOURCES {
            return Err(Status::invalid_argument("too many subresources"));
        }
        let authenticator = self.authenticator.get().ok_or_else(|| Status::unavailable("the master is starting"))?;
        let Some(user) = self.authenticate(authenticator, credential).await else {
            return Ok(Response::new(AccessReply::default()));
        };
        let mut allowed = false;
        for subresource in subresources {
            let attributes = Attributes {
                verb: "get".to_owned(),
                version: "v1".to_owned(),
                resource: "nodes".to_owned(),
                subresource,
                name: node_name.clone(),
                ..Attributes::default()
            };
            allowed = allowed || self.pipeline.decide_fully(&user, &attributes).await == Decision::Allow;
        }
        Ok(Response::new(AccessReply { authenticated: true, allowed, user: user.name.clone() }))
    }
}
