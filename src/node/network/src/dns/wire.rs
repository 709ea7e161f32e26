//! Messages as bytes: decoding, size limits, truncation, and framing on TCP.

use std::io;

use hickory_proto::ProtoError;
use hickory_proto::op::{Header, Message, Query, emit_message_parts};
use hickory_proto::rr::rdata::NULL;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder, BinEncodable, BinEncoder, DecodeError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The largest datagram that is received or sent.
pub const MAX_DATAGRAM_BYTES: u16 = 4_096;
/// A compression pointer to the name in the question, which follows the 12-byte header.
const QUESTION_POINTER: u16 = 0xC00C;

/// How a request arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// As [`Message::from_vec`], but the data of DNSSEC records stays as it is. The masters need hickory's DNSSEC
/// feature for TSIG, and with it hickory rejects a whole message for one unknown hash algorithm or flag.
pub fn decode(bytes: &[u8]) -> Result<Message, DecodeError> {
    let mut decoder = BinDecoder::new(bytes);
    let Header { metadata, counts } = Header::read(&mut decoder)?;
    let mut message = Message::response(metadata.id, metadata.op_code);
    message.metadata = metadata;
    for _ in 0..counts.queries {
        message.queries.push(Query::read(&mut decoder)?);
    }
    for (records, count, is_additional) in [
        (&mut message.answers, counts.answers, false),
        (&mut message.authorities, counts.authorities, false),
        (&mut message.additionals, counts.additionals, true),
    ] {
        for _ in 0..count {
            if let Some(record) = read_dnssec(&mut decoder)? {
                records.push(record);
                continue;
            }
            let (read, edns, _) = Message::read_records(&mut decoder, 1, is_additional, metadata.op_code)?;
            records.extend(read);
            if let Some(edns) = edns {
                message.metadata.merge_response_code(edns.rcode_high());
                if message.edns.replace(edns).is_some() {
                    return Err(DecodeError::DuplicateEdns);
                }
            }
        }
    }
    Ok(message)
}

/// Takes the next record if it is one of DNSSEC, whose data has no compression pointers (RFC 4034).
fn read_dnssec(decoder: &mut BinDecoder<'_>) -> Result<Option<Record>, DecodeError> {
    let mut ahead = BinDecoder::clone(decoder, decoder.index() as u16);
    let (name, code) = (Name::read(&mut ahead)?, RecordType::read(&mut ahead)?);
    if !code.is_dnssec() || code == RecordType::TSIG {
        return Ok(None);
    }
    let (class, ttl) = (DNSClass::read(&mut ahead)?, ahead.read_u32()?.unverified());
    let length = ahead.read_u16()?.unverified();
    if length == 0 {
        return Ok(None);
    }
    let rdata = NULL::with(ahead.read_vec(length.into())?.unverified());
    let mut record = Record::from_rdata(name, ttl, RData::Unknown { code, rdata });
    record.dns_class = class;
    *decoder = ahead;
    Ok(Some(record))
}

/// Encodes a response in at most `limit` bytes. Additional records are dropped
/// first, which is no truncation (RFC 2181, section 9). A truncated response keeps
/// the answers that fit, for clients that never retry over TCP.
pub fn encode(message: &Message, limit: u16) -> Result<Vec<u8>, ProtoError> {
    let (bytes, truncated) = encode_with(message, &message.additionals, limit)?;
    if truncated && !message.additionals.is_empty() {
        return Ok(encode_with(message, &[], limit)?.0);
    }
    Ok(bytes)
}

fn encode_with(message: &Message, additionals: &[Record], limit: u16) -> Result<(Vec<u8>, bool), ProtoError> {
    let question = message.queries.first().map(|query| query.name());
    let answers: Vec<_> =
        message.answers.iter().map(|record| Answer { record, at_question: Some(&record.name) == question }).collect();
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(limit);
    let header = emit_message_parts(
        &message.metadata,
        &mut message.queries.iter(),
        &mut answers.iter(),
        &mut message.authorities.iter(),
        &mut additionals.iter(),
        message.edns.as_ref(),
        None,
        &mut encoder,
    )?;
    Ok((bytes, header.metadata.truncation))
}

/// hickory compresses only the first 120 names of a message, which leaves room for
/// a third of the addresses that CoreDNS returns for a large headless Service.
struct Answer<'a> {
    record: &'a Record,
    at_question: bool,
}

impl BinEncodable for Answer<'_> {
    fn emit(&self, encoder: &mut BinEncoder<'_>) -> Result<(), ProtoError> {
        let record = self.record;
        // The data of these types has no compression pointers, so it can be encoded on its own.
        if !(self.at_question && matches!(record.data, RData::A(_) | RData::AAAA(_) | RData::SRV(_))) {
            return record.emit(encoder);
        }
        let data = BinEncodable::to_bytes(&record.data)?;
        encoder.emit_u16(QUESTION_POINTER)?;
        record.record_type().emit(encoder)?;
        record.dns_class.emit(encoder)?;
        encoder.emit_u32(record.ttl)?;
        encoder.emit_u16(data.len() as u16)?;
        encoder.emit_vec(&data)
    }
}

/// Reads one length-prefixed message.
pub async fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes one length-prefixed message.
pub async fn send(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
