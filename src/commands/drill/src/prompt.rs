//! Asks a person to inject and heal each fault.

use barque_process::outln;
use tokio::io::AsyncBufReadExt;
use tokio::time::Instant;

use super::DrillError;
use super::place::{Injection, Place};
use super::victims::Master;

/// The place of masters that only a person can hit.
#[derive(Debug, Default)]
pub struct Prompt;

#[async_trait::async_trait]
impl Place for Prompt {
    async fn begin(&self, injection: Injection, victims: &[Master]) -> Result<Instant, DrillError> {
        guide(injection.fault().instructions().0, injection, victims).await?;
        Ok(Instant::now())
    }

    async fn end(&self, injection: Injection, victims: &[Master]) -> Result<(), DrillError> {
        guide(injection.fault().instructions().1, injection, victims).await
    }
}

async fn guide(what: &str, injection: Injection, victims: &[Master]) -> Result<(), DrillError> {
    let mut names: Vec<_> = victims.iter().map(|victim| format!("{} ({})", victim.name, victim.url)).collect();
    if injection.hits_zone() {
        names.push(format!("the nodes of zone {:?}", victims[0].zone));
    }
    outln!("Now {what} {}, and press Enter at the same moment.", names.join(" and "));
    let mut line = String::new();
    let read = tokio::io::BufReader::new(tokio::io::stdin()).read_line(&mut line).await;
    match read {
        Ok(0) | Err(_) => {
            let instead = "give --dir or --docker, or --inject and --heal";
            Err(DrillError::Fault(format!("standard input is closed; {instead}")))
        }
        Ok(_) => Ok(()),
    }
}
