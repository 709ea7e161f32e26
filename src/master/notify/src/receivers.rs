//! The validated receivers, ready to send.

use std::path::Path;
use std::time::Duration;

use barque_admin::findings::Severity;
use barque_api::world::World;
use barque_config::Source;
use barque_input::{Problem, from_value};
use barque_outbound::{OutboundError, client_also_trusting, read_ca_file};
use reqwest::{Client, Method};
use serde_json::json;

use crate::email::Mailer;
use crate::error::{ReceiversError, SendError};
use crate::file::{File, HttpConfig, ReceiverConfig, describe};
use crate::http::{self, Endpoint};
use crate::message::Message;
use crate::{alertmanager, text};

const MAX_RECEIVERS: usize = 8;
const MAX_NAME_BYTES: usize = 63;
/// For a whole attempt.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What a receivers file declares. The default has nothing.
#[derive(Default)]
pub struct Receivers {
    cluster: Option<String>,
    heartbeat: Option<Endpoint>,
    all: Vec<Receiver>,
}

impl Receivers {
    /// Reads and validates the files, and contacts nobody. The CAs are trusted besides the machine's.
    pub fn read(file: &Path, ca_file: Option<&Path>) -> Result<Self, ReceiversError> {
        let ca_pem = ca_file.map(read_ca_file).transpose()?;
        let client = client_also_trusting(ca_pem.as_deref(), TIMEOUT)?
            .user_agent(concat!("barque/", env!("CARGO_PKG_VERSION")))
            // An idle connection may have died in the very fault that is to be reported.
            .pool_max_idle_per_host(0)
            .build()
            .map_err(|error| OutboundError::broken(&error))?;
        let read = Source::read(file, &[]).and_then(|source| {
            source.strict(true).parse_with(|document| Self::new(from_value(document)?, &client, ca_pem.as_deref()))
        });
        read.map_err(|error| ReceiversError::File(describe(&error)))
    }

    fn new(file: File, client: &Client, ca_pem: Option<&str>) -> Result<Self, Problem> {
        if file.receivers.is_empty() && file.heartbeat.is_none() {
            return Err(Problem::new("", "the file has neither `receivers` nor a `heartbeat`"));
        }
        if file.receivers.len() > MAX_RECEIVERS {
            return Err(Problem::new("receivers", format!("at most {MAX_RECEIVERS} are allowed")));
        }
        if let Some(cluster) = &file.cluster {
            check_name("cluster", cluster)?;
        }
        let heartbeat = file.heartbeat.map(|url| Endpoint::new(HttpConfig { url, bearer_token: None }, client));
        let heartbeat = heartbeat.transpose().map_err(|problem| Problem::new("heartbeat", problem.message))?;
        let mut all = Vec::<Receiver>::new();
        for (index, config) in file.receivers.into_iter().enumerate() {
            let place = format!("receivers[{index}]");
            if all.iter().any(|earlier| earlier.name == config.name) {
                return Err(Problem::new("name", "an earlier receiver has the same name").within(&place));
            }
            all.push(Receiver::new(config, client, ca_pem).map_err(|problem| problem.within(&place))?);
        }
        Ok(Self { cluster: file.cluster, heartbeat, all })
    }

    /// In the file's order.
    pub fn all(&self) -> &[Receiver] {
        &self.all
    }

    /// The cluster's name for messages.
    pub fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// Whether there is a heartbeat URL.
    pub fn has_heartbeat(&self) -> bool {
        self.heartbeat.is_some()
    }

    /// Requests the heartbeat URL once, if there is one, for at most 10 s.
    pub async fn heartbeat(&self) -> Result<(), SendError> {
        let Some(endpoint) = &self.heartbeat else { return Ok(()) };
        in_time(http::send(endpoint.request(Method::GET))).await
    }
}

/// One destination of messages.
pub struct Receiver {
    name: String,
    min_severity: Severity,
    applications: bool,
    grouped: bool,
    channel: Channel,
}

enum Channel {
    Webhook(Endpoint),
    Slack(Endpoint),
    Text(Endpoint),
    Email(Box<Mailer>),
}

impl Receiver {
    fn new(config: ReceiverConfig, client: &Client, ca_pem: Option<&str>) -> Result<Self, Problem> {
        let ReceiverConfig { name, min_severity, applications, grouped, webhook, slack, text, email } = config;
        check_name("name", &name)?;
        if grouped && webhook.is_none() {
            return Err(Problem::new("grouped", "only a `webhook` has this option"));
        }
        let (key, channel) = match (webhook, slack, text, email) {
            (Some(it), None, None, None) => ("webhook", Endpoint::new(it, client).map(Channel::Webhook)),
            (None, Some(it), None, None) => ("slack", Endpoint::new(it, client).map(Channel::Slack)),
            (None, None, Some(it), None) => ("text", Endpoint::new(it, client).map(Channel::Text)),
            (None, None, None, Some(it)) => ("email", Mailer::new(it, ca_pem).map(Box::new).map(Channel::Email)),
            _ => return Err(Problem::new("", "expected exactly one of `webhook`, `slack`, `text` and `email`")),
        };
        let channel = channel.map_err(|problem| problem.within(key))?;
        Ok(Self { name, min_severity: min_severity.severity(), applications, grouped, channel })
    }

    /// Unique in its file, and safe in keys, labels and logs.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether it gets Alertmanager's payload, and so tells problems apart by their keys.
    pub fn is_webhook(&self) -> bool {
        matches!(self.channel, Channel::Webhook(_))
    }

    /// Whether it is a webhook that gets all findings in one group, each with one fingerprint for as long as it lasts.
    pub fn is_grouped(&self) -> bool {
        self.grouped
    }

    /// Whether it takes such a finding.
    pub fn wants(&self, severity: Severity, is_application: bool) -> bool {
        severity >= self.min_severity && (self.applications || !is_application)
    }

    /// Makes one attempt of at most 10 s. The caller filters with [`Self::wants`].
    pub async fn send(&self, message: &Message) -> Result<(), SendError> {
        let request = match &self.channel {
            Channel::Webhook(endpoint) => {
                endpoint.request(Method::POST).json(&alertmanager::payload(message, &self.name, World::system().now()))
            }
            Channel::Slack(endpoint) => endpoint.request(Method::POST).json(&json!({"text": text::chat(message)})),
            Channel::Text(endpoint) => endpoint
                .request(Method::POST)
                .header("Content-Type", "text/plain; charset=utf-8")
                .header("Title", text::title(message))
                .header("Priority", text::priority(message))
                .body(text::plain(message, text::PUSH_BYTES)),
            Channel::Email(mailer) => {
                return in_time(mailer.send(text::title(message), text::plain(message, text::MAIL_BYTES))).await;
            }
        };
        in_time(http::send(request)).await
    }
}

fn check_name(option: &str, name: &str) -> Result<(), Problem> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(Problem::new(option, format!("expected 1 to {MAX_NAME_BYTES} ASCII letters, digits, `-`, `_` or `.`")))
}

async fn in_time(attempt: impl Future<Output = Result<(), SendError>>) -> Result<(), SendError> {
    tokio::time::timeout(TIMEOUT, attempt).await.unwrap_or(Err(SendError::Timeout(TIMEOUT)))
}
