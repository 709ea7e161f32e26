//! A client for dynamic DNS updates (RFC 2136). Every message is signed with TSIG (RFC 8945)
//! and has a TCP connection of its own. Names are in lower case, without a final dot.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use barque_api::world::World;
use barque_config::DnsUpdateConfig;
use barque_process::files::{self, FileError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::op::{Message, OpCode, Query, ResponseCode, UpdateMessage};
pub use hickory_proto::rr::RecordType;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::rdata::{CNAME, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, TSigner};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(5);
/// How far the clocks of master and server may differ.
const FUDGE_SECONDS: u16 = 300;

/// Why a query or an update failed.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    /// The key file cannot be read.
    #[error("option publish.dns.keyFile")]
    KeyFile(#[from] FileError),
    /// The key file has another format. It is not quoted: it holds a secret.
    #[error("option publish.dns.keyFile: expected one line, hmac-sha256:NAME:BASE64 (or hmac-sha384, hmac-sha512)")]
    Key,
    /// A name or a value does not fit into a message.
    #[error("cannot encode a DNS message: {0}")]
    Encode(String),
    /// The connection failed, or timed out.
    #[error("no response from the DNS server {0}")]
    Connection(String, #[source] io::Error),
    /// The response is malformed, or not signed with the key.
    #[error("invalid response from the DNS server: {0}")]
    Response(String),
    /// The server does not accept the signature.
    #[error("the DNS server rejected the TSIG key ({0}); check publish.dns.keyFile and the clocks")]
    Signature(String),
    /// The name is delegated, or the server is a resolver.
    #[error("the DNS server is not authoritative for {0}; check publish.dns.server")]
    NotAuthoritative(String),
    /// A [`Prerequisite::Absent`] does not hold.
    #[error("the name already has records")]
    Exists,
    /// A [`Prerequisite::Txt`] does not hold.
    #[error("the records changed during the update")]
    Changed,
    /// Any other response code.
    #[error("the DNS server responded \"{0}\"; check that it serves publish.dns.zone and lets the key update it")]
    Rejected(ResponseCode),
}

/// What must hold on the server for an update to be applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Prerequisite {
    /// The name has no record of this type.
    Absent(String, RecordType),
    /// The name has this TXT value, and only those that the other prerequisites list.
    Txt(String, String),
}

/// One change to a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Deletes all records of a type.
    Delete(String, RecordType),
    /// Deletes one TXT value.
    DeleteTxt(String, String),
    /// Adds an A or AAAA record.
    AddAddress(String, IpAddr),
    /// Adds a TXT value.
    AddTxt(String, String),
    /// Deletes one A or AAAA record.
    DeleteAddress(String, IpAddr),
    /// Adds a CNAME.
    AddCname(String, String),
    /// Deletes a CNAME, if it has this target.
    DeleteCname(String, String),
}

/// Queries and updates one zone.
pub struct DnsClient {
    config: DnsUpdateConfig,
    signer: TSigner,
    world: World,
}

impl DnsClient {
    /// Reads the key file.
    pub fn new(config: &DnsUpdateConfig, world: World) -> Result<Self, DnsError> {
        let signer = parse_key(&files::read_text(&config.key_file)?).ok_or(DnsError::Key)?;
        Ok(Self { config: config.clone(), signer, world })
    }

    /// Whether a name is in the zone.
    pub fn contains(&self, name: &str) -> bool {
        self.config.contains(name)
    }

    /// Whether the name itself has such a record. Wildcards match queries, but no prerequisite (RFC 2136, section 1.1.3).
    pub async fn has(&self, name: &str, kind: RecordType) -> Result<bool, DnsError> {
        match self.update(&[Prerequisite::Absent(name.to_owned(), kind)], &[]).await {
            Err(DnsError::Exists) => Ok(true),
            outcome => outcome.map(|()| false),
        }
    }

    /// The target of a CNAME that does not come from a wildcard.
    pub async fn own_cname(&self, name: &str) -> Result<Option<String>, DnsError> {
        let Some(target) = cname_in(&self.query(name, RecordType::CNAME).await?, &fqdn(name)?) else { return Ok(None) };
        Ok(self.has(name, RecordType::CNAME).await?.then_some(target))
    }

    /// Whether a name exists, or a wildcard covers it.
    pub async fn resolves(&self, name: &str) -> Result<bool, DnsError> {
        Ok(self.ask(name, RecordType::CNAME).await?.metadata.response_code == ResponseCode::NoError)
    }

    /// A name's TXT values, which may come from a wildcard.
    pub async fn txt(&self, name: &str) -> Result<Vec<String>, DnsError> {
        let records = self.query(name, RecordType::TXT).await?;
        Ok(records
            .iter()
            .filter_map(|it| if let RData::TXT(txt) = &it.data { Some(txt.to_string()) } else { None })
            .collect())
    }

    /// A name's addresses with their TTLs, which may come from a wildcard.
    pub async fn addresses(&self, name: &str) -> Result<Vec<(IpAddr, u32)>, DnsError> {
        let (v4, v6) = tokio::try_join!(self.query(name, RecordType::A), self.query(name, RecordType::AAAA))?;
        Ok(v4.iter().chain(&v6).filter_map(|record| Some((record.data.ip_addr()?, record.ttl))).collect())
    }

    /// Makes all changes in order, or none.
    pub async fn update(&self, prerequisites: &[Prerequisite], changes: &[Change]) -> Result<(), DnsError> {
        let response = self.exchange(update_message(&self.config, prerequisites, changes)?).await?;
        match response.metadata.response_code {
            ResponseCode::NoError => Ok(()),
            ResponseCode::YXRRSet | ResponseCode::YXDomain => Err(DnsError::Exists),
            ResponseCode::NXRRSet => Err(DnsError::Changed),
            code => Err(DnsError::Rejected(code)),
        }
    }

    /// The name's own records: not those of a CNAME's target.
    async fn query(&self, name: &str, kind: RecordType) -> Result<Vec<Record>, DnsError> {
        let owner = fqdn(name)?;
        Ok(self.ask(name, kind).await?.answers.into_iter().filter(|record| record.name == owner).collect())
    }

    async fn ask(&self, name: &str, kind: RecordType) -> Result<Message, DnsError> {
        let mut message = Message::query();
        message.add_query(Query::query(fqdn(name)?, kind));
        let response = self.exchange(message).await?;
        match response.metadata.response_code {
            ResponseCode::NoError | ResponseCode::NXDomain if response.metadata.authoritative => Ok(response),
            ResponseCode::NoError | ResponseCode::NXDomain => Err(DnsError::NotAuthoritative(name.to_owned())),
            code => Err(DnsError::Rejected(code)),
        }
    }

    /// Returns only a response whose signature is valid.
    async fn exchange(&self, mut message: Message) -> Result<Message, DnsError> {
        let verifier = message.finalize(&self.signer, self.world.now().as_second() as u64).map_err(encode_error)?;
        let (response, bytes) = round_trip(&self.config.server, &message).await?;
        // The response to a wrong key has no valid signature.
        if let Some(error) = response.signature.as_ref().and_then(|record| record.data.error) {
            return Err(DnsError::Signature(format!("{error:?}")));
        }
        let code = response.metadata.response_code;
        match verifier.map(|mut verifier| verifier.verify(&bytes)) {
            Some(Ok(_)) => Ok(response),
            _ if code != ResponseCode::NoError => Err(DnsError::Rejected(code)),
            _ => Err(DnsError::Response("it is not signed with the key".to_owned())),
        }
    }
}

/// The response, decoded and as it was sent.
async fn round_trip(server: &str, message: &Message) -> Result<(Message, Vec<u8>), DnsError> {
    let request = message.to_vec().map_err(encode_error)?;
    let length = u16::try_from(request.len()).map_err(encode_error)?;
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&[&length.to_be_bytes()[..], &request[..]].concat()).await?;
        let mut bytes = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut bytes).await?;
        Ok::<_, io::Error>(bytes)
    };
    let received = timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let bytes = received.map_err(|error| DnsError::Connection(server.to_owned(), error))?;
    Ok((Message::from_vec(&bytes).map_err(|error| DnsError::Response(error.to_string()))?, bytes))
}

fn cname_in(records: &[Record], owner: &Name) -> Option<String> {
    records.iter().filter(|record| record.name == *owner).find_map(|record| match &record.data {
        RData::CNAME(CNAME(to)) => Some(to.to_lowercase().to_ascii().trim_end_matches('.').to_owned()),
        _ => None,
    })
}

/// The target of a CNAME in any zone, from the machine's resolvers. The query is not signed.
pub async fn resolve_cname(name: &str) -> Result<Option<String>, DnsError> {
    let unknown = |error: io::Error| DnsError::Connection("of /etc/resolv.conf".to_owned(), error);
    let config = tokio::fs::read_to_string("/etc/resolv.conf").await.map_err(unknown)?;
    let address = |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok();
    let servers: Vec<IpAddr> = config.lines().filter_map(address).collect();
    let (owner, mut message) = (fqdn(name)?, Message::query());
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(owner.clone(), RecordType::CNAME));
    let mut failure = unknown(io::ErrorKind::NotFound.into());
    for server in servers {
        failure = match round_trip(&SocketAddr::new(server, 53).to_string(), &message).await {
            Ok((response, _)) => match response.metadata.response_code {
                ResponseCode::NoError | ResponseCode::NXDomain => return Ok(cname_in(&response.answers, &owner)),
                code => DnsError::Response(format!("{server} says \"{code}\"")),
            },
            Err(error) => error,
        };
    }
    Err(failure)
}

/// Reads a key in the format of `nsupdate -y`.
fn parse_key(text: &str) -> Option<TSigner> {
    let (algorithm, rest) = text.trim().split_once(':')?;
    let (name, secret) = rest.split_once(':')?;
    let algorithm = match algorithm {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => return None,
    };
    let secret = STANDARD.decode(secret).ok().filter(|secret| !secret.is_empty() && !name.is_empty())?;
    TSigner::new(secret, algorithm, fqdn(name).ok()?.to_lowercase(), FUDGE_SECONDS).ok()
}

fn encode_error(error: impl std::fmt::Display) -> DnsError {
    DnsError::Encode(error.to_string())
}

fn fqdn(name: &str) -> Result<Name, DnsError> {
    let mut name = Name::from_ascii(name).map_err(encode_error)?;
    name.set_fqdn(true);
    Ok(name)
}

/// The class and an empty value select the operation (RFC 2136, sections 2.4 and 2.5).
fn update_message(
    config: &DnsUpdateConfig,
    prerequisites: &[Prerequisite],
    changes: &[Change],
) -> Result<Message, DnsError> {
    let txt = |value: &str| TXT::try_from(value.to_owned()).map(RData::TXT).map_err(encode_error);
    let record = |name: &str, class: DNSClass, ttl: u32, data: RData| -> Result<Record, DnsError> {
        let mut record = Record::from_rdata(fqdn(name)?, ttl, data);
        record.dns_class = class;
        Ok(record)
    };
    let mut message = Message::query();
    message.metadata.op_code = OpCode::Update;
    message.add_zone(Query::query(fqdn(&config.zone)?, RecordType::SOA));
    for prerequisite in prerequisites {
        message.add_pre_requisite(match prerequisite {
            Prerequisite::Absent(name, kind) => record(name, DNSClass::NONE, 0, RData::Update0(*kind))?,
            Prerequisite::Txt(name, value) => record(name, DNSClass::IN, 0, txt(value)?)?,
        });
    }
    for change in changes {
        message.add_update(match change {
            Change::Delete(name, kind) => record(name, DNSClass::ANY, 0, RData::Update0(*kind))?,
            Change::DeleteTxt(name, value) => record(name, DNSClass::NONE, 0, txt(value)?)?,
            Change::DeleteAddress(name, address) => record(name, DNSClass::NONE, 0, RData::from(*address))?,
            Change::DeleteCname(name, to) => record(name, DNSClass::NONE, 0, RData::CNAME(CNAME(fqdn(to)?)))?,
            Change::AddCname(name, to) => {
                record(name, DNSClass::IN, config.ttl_seconds, RData::CNAME(CNAME(fqdn(to)?)))?
            }
            Change::AddAddress(name, address) => record(name, DNSClass::IN, config.ttl_seconds, RData::from(*address))?,
            Change::AddTxt(name, value) => record(name, DNSClass::IN, config.ttl_seconds, txt(value)?)?,
        });
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const KEY: &str = "hmac-sha256:barque:c2VjcmV0\n";

    #[test]
    fn a_key_has_an_algorithm_a_name_and_a_secret() {
        assert_eq!(parse_key(KEY).unwrap().key(), b"secret");
        for text in ["", "barque:c2VjcmV0", "hmac-md5:barque:c2VjcmV0", "hmac-sha256::c2VjcmV0", "hmac-sha256:barque:!"]
        {
            assert!(parse_key(text).is_none(), "{text}");
        }
    }

    #[tokio::test]
    async fn an_unsigned_success_is_a_failure() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap().to_string();
        let config = DnsUpdateConfig { server, zone: "example.test".to_owned(), ..DnsUpdateConfig::default() };
        let client = DnsClient { config, signer: parse_key(KEY).unwrap(), world: World::system() };
        let respond = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut bytes = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut bytes).await.unwrap();
            let request = Message::from_vec(&bytes).unwrap();
            let response = Message::response(request.metadata.id, OpCode::Update).to_vec().unwrap();
            stream.write_u16(response.len() as u16).await.unwrap();
            stream.write_all(&response).await.unwrap();
        };
        let (outcome, ()) = tokio::join!(client.update(&[], &[]), respond);
        assert!(matches!(outcome, Err(DnsError::Response(_))), "{outcome:?}");
    }
}
