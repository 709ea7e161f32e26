//! Lets a master learn whether this node can call its cluster port. A node holds a session only with
//! the leader, so a firewall between it and another master would go unnoticed until that one leads.

use std::sync::Arc;
use std::time::Duration;

use barque_proto::v1::probes_server::{Probes, ProbesServer};
use barque_proto::v1::{ProbeReply, ProbeRequest};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::masters::Masters;
use crate::tls::CONNECT_TIMEOUT;

/// Probes masters on their request.
pub struct MasterProbes {
    masters: Arc<Masters>,
}

impl MasterProbes {
    /// The gRPC service. It connects only to the addresses that `masters` knows.
    pub fn server(masters: Arc<Masters>) -> ProbesServer<Self> {
        ProbesServer::new(Self { masters })
    }

    async fn can_call(&self, address: &str, limit: Duration) -> Result<bool, Status> {
        if !self.masters.known().iter().any(|known| known == address) {
            return Err(Status::not_found("no known master has this address"));
        }
        Ok(matches!(timeout(limit, TcpStream::connect(address)).await, Ok(Ok(_))))
    }
}

#[tonic::async_trait]
impl Probes for MasterProbes {
    async fn probe(&self, request: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        self.masters.allowed.admit(&request)?;
        let answered = self.can_call(&request.get_ref().address, CONNECT_TIMEOUT).await?;
        Ok(Response::new(ProbeReply { answered }))
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;
    use tonic::Code;

    use super::*;
    use crate::Tls;

    #[tokio::test]
    async fn only_known_masters_are_probed_and_only_for_masters() {
        let limit = Duration::from_mins(1);
        let port = TcpSocket::new_v4().unwrap();
        port.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = port.local_addr().unwrap().to_string();
        let probes = MasterProbes { masters: Arc::new(Masters::new(Tls::default(), Vec::new(), 1)) };
        assert_eq!(probes.can_call(&address, limit).await.unwrap_err().code(), Code::NotFound);

        probes.masters.learn(None, std::slice::from_ref(&address));
        assert!(!probes.can_call(&address, limit).await.unwrap());
        let _listener = port.listen(1).unwrap();
        assert!(probes.can_call(&address, limit).await.unwrap());

        let anonymous = probes.probe(Request::new(ProbeRequest { address })).await;
        assert_eq!(anonymous.unwrap_err().code(), Code::PermissionDenied);
    }
}
