//! The server's side of a join's port check: this master connects to the joining machine.
//!
//! The caller chooses the addresses, so this must be useless as a port scanner. The master sends nothing, and
//! reports only where it read the caller's greeting. An open port of another service, a closed port and
//! a missing host all give the same response, after the same time.

use std::io;
use std::time::Duration;

use barque_admin::ports::{CALL_TIMEOUT, MemberPorts, PortReport};
use barque_admin::routes::CheckJoinPorts;
use barque_api::StatusError;
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_store::Store;
use futures::future::join_all;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::{ClusterPaths, check_address, token};

/// A master's two ports, and a node's at its name and at its internal and external addresses.
const MAX_ADDRESSES: usize = 5;
const MAX_NONCE_BYTES: usize = 64;

async fn read_greeting(address: &str, length: usize) -> io::Result<Vec<u8>> {
    let mut received = vec![0; length];
    TcpStream::connect(address).await?.read_exact(&mut received).await?;
    Ok(received)
}

/// `address`, if its listener sends `greeting`. Every failure takes the whole `timeout`.
async fn call(address: &str, greeting: &str, timeout: Duration) -> Option<String> {
    let attempt = async {
        if !read_greeting(address, greeting.len()).await.is_ok_and(|received| received == greeting.as_bytes()) {
            std::future::pending::<()>().await;
        }
    };
    tokio::time::timeout(timeout, attempt).await.ok().map(|()| address.to_owned())
}

impl ClusterPaths {
    pub(super) async fn check_join_ports(&self, _: &User, request: CheckJoinPorts) -> Result<PortReport, StatusError> {
        let check = request.body;
        self.barrier().await?;
        let token =
            token::check(&self.store.view().snapshot(), &check.token_id, &check.token_secret, self.world.now())?;
        if check.addresses.len() > MAX_ADDRESSES || check.nonce.len() > MAX_NONCE_BYTES {
            let text = format!("more than {MAX_ADDRESSES} addresses, or a nonce of more than {MAX_NONCE_BYTES} bytes");
            return Err(StatusError::bad_request(text));
        }
        let greeting = check.greeting();
        let mut calls = Vec::new();
        for address in &check.addresses {
            check_address(address)?;
            calls.push(call(address, &greeting, CALL_TIMEOUT));
        }
        let (reached, descriptions) = tokio::join!(join_all(calls), self.store.describe_all());
        let members = self.store.members().into_iter().map(|member| {
            let responds = descriptions.get(&member.id).is_some_and(Option::is_some);
            let witness = member.role == MemberRole::Witness;
            MemberPorts { name: member.name, address: member.address, url: member.url, witness, responds }
        });
        let reached = reached.into_iter().flatten().collect();
        Ok(PortReport { role: token.role, answered_by: self.config.name.clone(), reached, members: members.collect() })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    /// Whether a listener that sends `banner` counts as reached, and what it received.
    async fn call_listener(banner: &str, timeout: Duration) -> (bool, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let banner = banner.to_owned();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(banner.as_bytes()).await.unwrap();
            let mut received = Vec::new();
            // A caller that has given up resets the connection.
            let _ = stream.read_to_end(&mut received).await;
            received
        });
        let reached = call(&address, "hello", timeout).await;
        (reached.is_some(), server.await.unwrap())
    }

    #[tokio::test]
    async fn only_the_greeting_counts_and_nothing_is_sent() {
        assert_eq!(call_listener("hello", Duration::from_mins(1)).await, (true, Vec::new()));
        assert_eq!(call_listener("other", Duration::from_secs(1)).await, (false, Vec::new()));
    }
}
