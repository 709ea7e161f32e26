//! Closed-loop creates, patches, gets and lists of ConfigMaps.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::{Args, ValueEnum};
use http::Method;
use prost::bytes::Bytes;
use serde_json::{Value, json};

use super::Servers;
use super::codec::List;
use super::connection::Connection;
use crate::kube::{namespace, prepare};
use crate::measure::{Caller, closed_loop};

/// ConfigMaps in a list.
const LISTED: usize = 500;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Verb {
    Create,
    Patch,
    Get,
    List,
}

#[derive(Debug, Clone, Copy, Args)]
pub struct Arguments {
    #[arg(value_enum)]
    verb: Verb,
    /// Clients, each with one connection and one request in flight.
    #[arg(long, default_value = "64")]
    clients: NonZeroUsize,
    /// Duration.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Bytes of a value.
    #[arg(long, default_value_t = 1024)]
    bytes: usize,
}

struct Worker {
    connection: Connection,
    arguments: Arguments,
    path: String,
    index: usize,
    /// Objects that only this worker uses, so that patches never conflict.
    share: usize,
    /// Length of its first list.
    list_bytes: Option<usize>,
}

impl Worker {
    /// Decoding every list would cost as much as serving it: later ones are compared by length.
    async fn list(&mut self) -> Result<(), String> {
        let (encoding, body) = self.connection.fetch(Method::GET, &self.path, None).await?;
        let complete = if let Some(first) = self.list_bytes {
            body.len() >= first
        } else {
            self.list_bytes = Some(body.len());
            let list: List = encoding.object(body)?;
            list.items.iter().filter(|item| item.metadata.name.starts_with("c-")).count() == LISTED
        };
        if complete { Ok(()) } else { Err(format!("a list of {} bytes is incomplete", body.len())) }
    }

    /// Name and path of the object for a request.
    fn target(&self, number: u64) -> (String, String) {
        let name = format!("c-{}", self.index * self.share + number as usize % self.share);
        let path = format!("{}/{name}", self.path);
        (name, path)
    }

    async fn patch(&mut self, number: u64) -> Result<(), String> {
        let (name, path) = self.target(number);
        let value = number.to_string();
        let patch = Bytes::from(json!({"metadata": {"annotations": {"n": value}}}).to_string());
        let body = Some(("application/merge-patch+json", patch));
        let object = self.connection.object(Method::PATCH, &path, body, &name).await?;
        if object.metadata.annotations.get("n") == Some(&value) {
            Ok(())
        } else {
            Err(format!("{path} was not patched"))
        }
    }
}

impl Caller for Worker {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        match self.arguments.verb {
            Verb::Create => {
                let name = format!("w{}-{number}", self.index);
                self.connection.create(&self.path, &name, self.arguments.bytes).await
            }
            Verb::Patch => self.patch(number).await,
            Verb::Get => {
                let (name, path) = self.target(number);
                self.connection.object(Method::GET, &path, None, &name).await.map(drop)
            }
            Verb::List => self.list().await,
        }
    }
}

/// Measures in a new namespace. Any failed request fails the measurement.
pub(super) async fn run(servers: &Servers, arguments: Arguments) -> Result<Value, String> {
    let time = Duration::try_from_secs_f64(arguments.seconds).map_err(|error| format!("--seconds: {error}"))?;
    let clients = arguments.clients.get();
    let share = LISTED.div_ceil(clients);
    let objects = match arguments.verb {
        Verb::Create => 0,
        Verb::Patch | Verb::Get => share * clients,
        Verb::List => LISTED,
    };
    let path = namespace(&servers.targets).await?;
    prepare(&servers.targets, &path, objects, arguments.bytes).await?;
    let mut connections = servers.connect(clients).await?;
    let encoding = connections[0].fetch(Method::GET, &path, None).await?.0;

    let before = servers.cpu_seconds()?;
    let worker = |index: usize| Worker {
        connection: connections[index].clone(),
        arguments,
        path: path.clone(),
        index,
        share,
        list_bytes: None,
    };
    let sample = closed_loop(clients, time, worker).await;
    let cpu = servers.cpu_seconds()? - before;
    if let Some(first) = &sample.first_error {
        return Err(format!("{} requests failed; the first: {first}", sample.errors));
    }
    // The sample omits each client's first request.
    let requests = sample.answered + clients as u64;
    Ok(json!({
        "per_second": sample.per_second,
        "cpu_us": cpu * 1e6 / requests as f64,
        "p50_ms": sample.p50_us as f64 / 1e3,
        "p99_ms": sample.p99_us as f64 / 1e3,
        "requests": requests,
        "encoding": encoding,
    }))
}
