//! Mail over SMTP, with one connection for each message.

use std::net::IpAddr;

use barque_input::Problem;
use lettre::message::header::ContentType;
use lettre::message::{Mailbox, MessageBuilder};
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};
use rustls::pki_types::ServerName;

use crate::error::SendError;
use crate::file::{EmailConfig, TlsMode};

const MAX_RECIPIENTS: usize = 20;

pub struct Mailer {
    transport: AsyncSmtpTransport<Tokio1Executor>,
    headers: MessageBuilder,
}

impl Mailer {
    /// Trusts the CAs in `ca_pem` besides the machine's.
    pub fn new(config: EmailConfig, ca_pem: Option<&str>) -> Result<Self, Problem> {
        let (host, port) = split_server(&config.server)
            .ok_or_else(|| Problem::new("server", "expected HOST:PORT, such as smtp.example.com:587"))?;
        if !(1..=MAX_RECIPIENTS).contains(&config.to.len()) {
            return Err(Problem::new("to", format!("expected 1 to {MAX_RECIPIENTS} addresses")));
        }
        let from = mailbox("from", &config.from)?;
        // Relays refuse lettre's default, 127.0.0.1.
        let hello = ClientId::Domain(from.email.domain().to_owned());
        let mut headers = MessageBuilder::new().from(from).header(ContentType::TEXT_PLAIN);
        for (index, address) in config.to.iter().enumerate() {
            headers = headers.to(mailbox(&format!("to[{index}]"), address)?);
        }

        let parameters = || tls_parameters(host, ca_pem).map_err(|error| Problem::new("tls", error));
        let tls = match config.tls {
            TlsMode::Starttls => Tls::Required(parameters()?),
            TlsMode::Implicit => Tls::Wrapper(parameters()?),
            TlsMode::None => Tls::None,
        };
        let builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(port).tls(tls);
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let builder = match (config.username, config.password) {
            (None, None) => builder,
            (_, Some(_)) if config.tls == TlsMode::None && !is_loopback => {
                return Err(Problem::new("tls", "a password needs `starttls` or `implicit`, except on loopback"));
            }
            (Some(username), Some(password)) => builder.credentials(Credentials::new(username, password)),
            _ => return Err(Problem::new("", "set both `username` and `password`, or neither")),
        };
        Ok(Self { transport: builder.hello_name(hello).build(), headers })
    }

    pub async fn send(&self, subject: String, body: String) -> Result<(), SendError> {
        let mail = self.headers.clone().message_id(None).subject(subject).body(body);
        let mail = mail.map_err(|error| SendError::Transport(error.to_string()))?;
        self.transport.send(mail).await.map(drop).map_err(|error| match error.status() {
            Some(code) => SendError::Smtp { code: code.into() },
            None if error.is_response() => SendError::Transport("no valid SMTP reply; check the port and `tls`".into()),
            None => SendError::Transport(error.to_string().trim_start_matches("internal client error: ").to_owned()),
        })
    }
}

fn split_server(server: &str) -> Option<(&str, u16)> {
    let (host, port) = server.rsplit_once(':')?;
    let (host, port) = (host.trim_matches(['[', ']']), port.parse::<u16>().ok()?);
    (port != 0 && ServerName::try_from(host).is_ok()).then_some((host, port))
}

fn mailbox(option: &str, address: &str) -> Result<Mailbox, Problem> {
    address.parse().map_err(|_| Problem::new(option, "expected one mail address, such as ops@example.com"))
}

/// lettre takes no `ClientConfig`, so it cannot use the verifier of `barque-outbound`.
fn tls_parameters(host: &str, ca_pem: Option<&str>) -> Result<TlsParameters, smtp::Error> {
    // lettre panics without one. This fails only if there is one already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let mut builder = TlsParameters::builder(host.to_owned());
    if let Some(pem) = ca_pem {
        builder = builder.add_root_certificate(Certificate::from_pem(pem.as_bytes())?);
    }
    builder.build_rustls()
}
