//! The routes with which `barque apply` pins a tag.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_admin::images::{ImageDefaults, Resolution, TagQuery, TagSource};
use barque_admin::routes::{GetImageDefaults, ResolveTag};
use barque_api::StatusError;
use barque_api::validation::Fields as _;
use barque_images::Reference;
use barque_images::keyring::PullSecret;
use barque_images::shipped::Name;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::Consistency;
use barque_proto::v1::{RegistryLogin, ResolveImageRequest};
use barque_runtime::ingress::Addon;
use barque_store::{Snapshot, aside};
use futures::future::{join, join_all};
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::pin::{self, Choice, Seen};
use super::{Copies, acquire};
use crate::agents::{Agent, NodeError};
use crate::nodes::{self, Nodes};
use crate::placement::few;
use crate::{pods, rights, search};

/// Less than the API's timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// More than a node waits for the registry.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(17);
/// For the registry, if there is a digest to fall back on.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Nodes differ in their credentials and their routes.
const MAX_RESOLVERS: usize = 3;
const MAX_LOGINS: usize = 32;

/// One request.
struct Lookup<'a> {
    copies: &'a Copies,
    snapshot: &'a Snapshot,
    nodes: Nodes,
    namespace: String,
    image: Reference,
    logins: Vec<PullSecret>,
    deadline: Instant,
}

fn parse(image: &str) -> Result<Reference, StatusError> {
    image.parse::<Reference>().map_err(|error| StatusError::bad_request(format!("image {image:?}: {error}")))
}

fn secret_names(snapshot: &Snapshot, namespace: &str, query: &TagQuery) -> Vec<String> {
    let account = if query.service_account.is_empty() { "default" } else { query.service_account.as_str() };
    match snapshot.find("serviceaccounts", namespace, account).filter(|_| query.pull_secrets.is_empty()) {
        Some(account) => pods::secret_names(account.object().list("imagePullSecrets")),
        None => query.pull_secrets.clone(),
    }
}

impl Copies {
    pub(super) async fn image_defaults(&self, _: &User, _: GetImageDefaults) -> Result<ImageDefaults, StatusError> {
        let snapshot = self.master.pipeline.snapshot(Consistency::Any).await?;
        Ok(ImageDefaults {
            pin_compose_projects: self.master.config.pins(),
            all_addresses: self.master.all_addresses,
            serves_middlewares: Addon::of(&snapshot).is_some_and(|addon| addon.serves_middlewares()),
        })
    }

    pub(super) async fn resolve_tag(&self, user: &User, request: ResolveTag) -> Result<Resolution, StatusError> {
        let (ResolveTag { namespace, body: query }, deadline) = (request, Instant::now() + REQUEST_TIMEOUT);
        if namespace.is_empty() {
            return Err(StatusError::bad_request("the namespace is missing"));
        }
        rights::may_ship(&self.master.pipeline, user, &namespace).await?;
        let snapshot = self.master.pipeline.snapshot(Consistency::Linearizable).await?;
        let nodes = aside(|| nodes::all(&snapshot));
        if nodes::are_simulated(&nodes) {
            return Ok(Resolution::Simulated);
        }
        let image = parse(&query.image)?;
        if image.has_digest() || image.is_id() || Name::is_claimed_by(&image) {
            return Err(StatusError::bad_request(format!("{} already names one image", query.image)));
        }
        let names = secret_names(&snapshot, &namespace, &query);
        let mut logins = aside(|| pods::logins(&snapshot, &namespace, &names, &query.new_secrets, &image));
        logins.truncate(MAX_LOGINS);
        let lookup = Lookup { copies: self, snapshot: &snapshot, nodes, namespace, image, logins, deadline };
        let resolution = lookup.resolve(&query).await?;
        // A node's word goes into a Pod template.
        if let Resolution::Digest(digest) = &resolution {
            parse(&format!("{}@{digest}", query.image)).map_err(|error| StatusError::internal(error.message))?;
        }
        Ok(resolution)
    }
}

impl Lookup<'_> {
    async fn resolve(&self, query: &TagQuery) -> Result<Resolution, StatusError> {
        if query.source == TagSource::Always {
            return self.ask_registry(&self.image, REQUEST_TIMEOUT).await;
        }
        let (pinned, never_pulls) = (query.pinned.as_deref(), query.source == TagSource::Never);
        let seen = self.ask_nodes(pinned).await?;
        let silent = few(seen.silent.iter().map(String::as_str));
        let obstacle = pin::obstacle(&self.nodes, self.copies.master.config.copies());
        let resolution = match seen.choose(pinned) {
            Choice::Pulled(digest) if !never_pulls => match self.ask_registry(&self.image, SHORT_TIMEOUT).await? {
                found @ Resolution::Digest(_) => found,
                _ => Resolution::Digest(digest.to_owned()),
            },
            Choice::Missing(pin) if !never_pulls => {
                match self.ask_registry(&self.with_digest(pin)?, SHORT_TIMEOUT).await? {
                    Resolution::Digest(_) => Resolution::Digest(pin.to_owned()),
                    // Only a refusal gives the pin up. After a failure, the command keeps it and warns.
                    Resolution::Unavailable(_) => self.ask_registry(&self.image, SHORT_TIMEOUT).await?,
                    unknown => unknown,
                }
            }
            Choice::Digest(digest) | Choice::Pulled(digest) => match obstacle {
                Some(why) if seen.needs_copies(digest, pinned) => {
                    Resolution::Unpinnable(format!("no registry is known to have it, and {why}"))
                }
                _ if never_pulls && pinned != Some(digest) && seen.tagged.values().any(|it| it.digest != digest) => {
                    let why = "the nodes have different images under this tag, and its pull policy forbids a copy";
                    Resolution::Unpinnable(why.to_owned())
                }
                _ => Resolution::Digest(digest.to_owned()),
            },
            Choice::Unknown => Resolution::Unknown(format!(
                "the tag's image may be older than the pinned one, which only {silent} could tell"
            )),
            Choice::Absent if !never_pulls => self.ask_registry(&self.image, REQUEST_TIMEOUT).await?,
            Choice::Absent | Choice::Missing(_) => Resolution::Unavailable("its pull policy forbids a pull".to_owned()),
        };
        Ok(match resolution {
            Resolution::Unavailable(why) if !silent.is_empty() => {
                Resolution::Unavailable(format!("{why}; {silent} may have the image, but could not be asked"))
            }
            resolution => resolution,
        })
    }

    fn with_digest(&self, digest: &str) -> Result<Reference, StatusError> {
        parse(&format!("{}@{digest}", self.image.repository()))
    }

    fn running(&self) -> Vec<pods::Started> {
        let (mut active, tag) = (pods::active(self.snapshot, Some(self.namespace.as_str())), self.image.to_string());
        active.retain(|(record, pod)| pod.phase == "Running" && pods::may_name(record, &self.image));
        active
            .iter()
            .flat_map(|(record, _)| pods::started(&record.object_once()))
            .filter(|it| it.image == tag)
            .collect()
    }

    async fn ask_nodes(&self, pinned: Option<&str>) -> Result<Seen, StatusError> {
        let pinned = pinned.map(|digest| self.with_digest(digest)).transpose()?;
        let _permit = acquire(&self.copies.user_searches).await?;
        let asked = aside(|| search::candidates(self.snapshot, &self.nodes, &self.namespace, &self.image));
        let (mut tag_calls, mut pin_calls) = (Vec::new(), Vec::new());
        for node in &asked {
            tag_calls.push(search::ask(&self.copies.master, node.clone(), &self.image));
            if let Some(pinned) = &pinned {
                pin_calls.push(search::ask(&self.copies.master, node.clone(), pinned));
            }
        }
        let (of_tag, of_pin) = join(join_all(tag_calls), join_all(pin_calls)).await;
        let unasked = self.nodes.values().filter(|node| node.is_real() && !asked.contains(&node.name));
        let running = if pinned.is_none() { aside(|| self.running()) } else { Vec::new() };
        let mut seen = Seen { running, silent: unasked.map(|node| node.name.clone()).collect(), ..Seen::default() };
        for (responses, copies) in [(of_tag, &mut seen.tagged), (of_pin, &mut seen.pinned)] {
            for (node, response) in responses {
                if let Ok(copy) = response {
                    copies.extend(copy.filter(|copy| copy.allows(&self.logins, true)).map(|copy| (node, copy)));
                } else {
                    seen.silent.insert(node);
                }
            }
        }
        Ok(seen)
    }

    /// They get the namespace's logins and use their own, so each must be one that its Pods may run on.
    fn resolvers(&self) -> Result<Vec<String>, StatusError> {
        let allowed = self.copies.master.selected_nodes(self.snapshot, &self.namespace)?;
        let active = pods::active(self.snapshot, Some(self.namespace.as_str()));
        let used: BTreeSet<&str> = active.iter().map(|(_, pod)| pod.node_name.as_str()).collect();
        let mut usable: Vec<_> = self.nodes.values().filter(|node| node.is_usable()).collect();
        usable.sort_by_key(|node| (!used.contains(node.name.as_str()), !node.is_schedulable));
        let selected = usable.into_iter().filter(|node| allowed.contains(&node.name));
        Ok(selected.take(MAX_RESOLVERS).map(|node| node.name.clone()).collect())
    }

    async fn ask_registry(&self, image: &Reference, limit: Duration) -> Result<Resolution, StatusError> {
        let (mut refusal, deadline) = (None, self.deadline.min(Instant::now() + limit));
        let mut failure = "no ready node that the namespace may use can resolve tags".to_owned();
        for node in aside(|| self.resolvers())? {
            match timeout_at(deadline, self.ask_through(&node, image)).await {
                Ok(Ok(digest)) => return Ok(Resolution::Digest(digest)),
                Ok(Err(error)) if matches!(error.code, Code::FailedPrecondition | Code::DeadlineExceeded) => {
                    refusal = refusal.or(Some(error.message));
                }
                Ok(Err(error)) => failure = error.to_string(),
                Err(_) => {
                    failure = format!("node {node}: the request timed out");
                    break;
                }
            }
        }
        Ok(refusal.map_or(Resolution::Unknown(failure), Resolution::Unavailable))
    }

    async fn ask_through(&self, node: &str, image: &Reference) -> Result<String, NodeError> {
        let logins = self.logins.iter().map(|PullSecret { credentials, .. }| RegistryLogin {
            username: credentials.username.clone(),
            password: credentials.password.clone(),
            identity_token: credentials.identity_token.clone(),
        });
        let request = ResolveImageRequest { image: image.to_string(), logins: logins.collect() };
        // A new connection shows sooner than a pooled one that the node has just died.
        let agent = Agent::connect(&self.copies.master.streams, node).await?;
        Ok(agent.within(RESOLVE_TIMEOUT, agent.cached_images().resolve(request)).await?.into_inner().digest)
    }
}
